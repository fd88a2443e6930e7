//! The results of a trial, each beside its baseline.

use std::io::{self, Write};

use serde::Serialize;

use crate::lab::bench::report::rounded;

#[derive(Debug, Serialize)]
struct Comparison {
    measure: &'static str,
    sharded: f64,
    baseline: f64,
    /// `None` if the baseline is too small to measure.
    ratio: Option<f64>,
    against: &'static str,
}

#[derive(Debug, Serialize)]
pub(super) struct Table {
    scenario: &'static str,
    trial: u32,
    results: Vec<Comparison>,
}

impl Table {
    pub(super) const fn new(trial: u32) -> Self {
        Self { scenario: "sharded", trial, results: Vec::new() }
    }

    pub(super) fn add(
        &mut self,
        measure: &'static str,
        [sharded, baseline]: [f64; 2],
        against: &'static str,
    ) {
        let ratio = (baseline > 0.0).then(|| rounded(sharded / baseline));
        self.results.push(Comparison {
            measure,
            sharded: rounded(sharded),
            baseline: rounded(baseline),
            ratio,
            against,
        });
    }

    pub(super) fn print(&self, as_json: bool) -> io::Result<()> {
        let mut out = io::stdout().lock();
        if as_json {
            return writeln!(out, "{}", serde_json::to_string(self)?);
        }

        writeln!(out, "trial {:<24}   sharded  baseline  ratio  against", self.trial)?;
        for Comparison { measure, sharded, baseline, ratio, against } in &self.results {
            let ratio = ratio.map_or_default(|it| format!("{it:.2}"));
            writeln!(out, "{measure:<30}{sharded:>10.1}{baseline:>10.1}{ratio:>7}  {against}")?;
        }
        Ok(())
    }
}
