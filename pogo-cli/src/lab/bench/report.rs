//! Prints benchmark results as JSON lines or as a table with summary rows.

use std::{
    io::{self, Write},
    time::Duration,
};

use serde::Serialize;

use super::trial::float;

/// The parameters and results of one trial.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(super) struct Row {
    pub(super) scenario: String,
    pub(super) backend: String,
    pub(super) nodes: u16,
    pub(super) children: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) state_bytes: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) callers: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) max_load: Option<f64>,
    pub(super) trial: u32,
    #[serde(flatten)]
    pub(super) results: Measurements,
}

/// The results of one trial. Fields that do not apply to the scenario are `None`.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(super) struct Measurements {
    /// Time until the last affected child started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) all_running_ms: Option<f64>,
    /// Time until every agent listed all children as running.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) all_visible_ms: Option<f64>,
    /// Time from the kill until the first child restarted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) detected_ms: Option<f64>,
    /// Time between the first and the last restart after the kill.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) restarting_ms: Option<f64>,
    /// Number of children that ran on both the frozen agent and another agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) doubled: Option<usize>,
    /// Time from resuming the frozen agent until the last run started or ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) healed_ms: Option<f64>,
    /// Number of children that restarted on any agent because of the join.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) moved: Option<usize>,
    /// Number of children that placement assigns to the new agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) moved_minimum: Option<usize>,
    /// Idle children created per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) creations_per_s: Option<f64>,
    /// Calls to idle children per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) wakes_per_s: Option<f64>,
    /// Checkpoints of 100 B per second, over all writers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) checkpoints_per_s: Option<f64>,
    /// Plain writes of 100 B per second that the store accepts without Pogo.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) store_writes_per_s: Option<f64>,
    /// `checkpoints_per_s` divided by `store_writes_per_s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) checkpoint_ratio: Option<f64>,
    /// Bytes that one checkpoint of 10 kB moves, over all agents.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) bytes_per_checkpoint: Option<f64>,
    /// Time from spawning an agent with weight 0 until it is ready and all agents list it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) join_ms: Option<f64>,
    /// Bytes received during that join.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) join_bytes: Option<f64>,
    /// Mean number of moves per child in a rolling restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) moves_per_child: Option<f64>,
    /// Number of times that a child continued without its latest state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) state_lost: Option<usize>,
    /// Number of calls made since the rolling restart began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) calls: Option<usize>,
    /// Number of those calls that got no reply.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) calls_failed: Option<usize>,
    /// Number of children not running at the end of the trial; in `entities`, not listed as idle.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) lost: Option<usize>,
    /// Number of runs that started while another run of the same child was active.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) duplicates: Option<u64>,
    /// Time for one agent to list all children, measured inside the agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) list_ms: Option<f64>,
    /// The longest downtime of any child.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) max_gap_ms: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) cpu_percent_per_node: Option<f64>,
    /// Resident memory per agent, in millions of bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) rss_mb_per_node: Option<f64>,
    /// Bytes sent per second and agent, excluding transport headers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) bytes_per_s_per_node: Option<f64>,
    /// Bytes received per second and agent, excluding transport headers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) received_bytes_per_s_per_node: Option<f64>,
    /// Requests and lease renewals sent to the store per second and agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) messages_per_s_per_node: Option<f64>,
    #[serde(flatten)]
    pub(super) wallets: Option<WalletMeasurements>,
}

/// The results of real entities. The rates are sums over all callers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub(super) struct WalletMeasurements {
    /// Linearizable reads of running entities.
    #[serde(rename = "entity_reads_per_s")]
    pub(super) reads_per_s: f64,
    /// Acknowledged writes to running entities.
    #[serde(rename = "entity_writes_per_s")]
    pub(super) writes_per_s: f64,
    /// Reads of idle entities.
    #[serde(rename = "entity_wakes_per_s")]
    pub(super) wakes_per_s: f64,
    /// Transfers whose debit, credit and result are stored.
    #[serde(rename = "entity_transfers_per_s")]
    pub(super) transfers_per_s: f64,
    /// The difference between the sum of the balances and the sum of the deposits, in cents.
    #[serde(rename = "entity_total_error")]
    pub(super) total_error: u64,
}

impl WalletMeasurements {
    fn all(self) -> [(&'static str, f64); 5] {
        [
            ("entity_reads_per_s", self.reads_per_s),
            ("entity_writes_per_s", self.writes_per_s),
            ("entity_wakes_per_s", self.wakes_per_s),
            ("entity_transfers_per_s", self.transfers_per_s),
            ("entity_total_error", float(self.total_error)),
        ]
    }
}

impl Measurements {
    /// Returns `true` if no child, state or money was lost, no child ran twice and no call failed.
    pub(super) fn is_clean(&self) -> bool {
        [self.lost, self.state_lost, self.calls_failed].iter().all(|it| it.unwrap_or(0) == 0)
            && self.duplicates.unwrap_or(0) == 0
            && self.wallets.is_none_or(|it| it.total_error == 0)
    }

    /// Returns the measured values with their names, in column order.
    fn all(&self) -> Vec<(&'static str, f64)> {
        let count = |count: usize| f64::from(u32::try_from(count).unwrap_or(u32::MAX));
        let doubled = self.duplicates.and_then(|number| usize::try_from(number).ok());
        let all = [
            ("all_running_ms", self.all_running_ms),
            ("all_visible_ms", self.all_visible_ms),
            ("detected_ms", self.detected_ms),
            ("restarting_ms", self.restarting_ms),
            ("doubled", self.doubled.map(count)),
            ("healed_ms", self.healed_ms),
            ("moved", self.moved.map(count)),
            ("moved_minimum", self.moved_minimum.map(count)),
            ("creations_per_s", self.creations_per_s),
            ("wakes_per_s", self.wakes_per_s),
            ("checkpoints_per_s", self.checkpoints_per_s),
            ("store_writes_per_s", self.store_writes_per_s),
            ("checkpoint_ratio", self.checkpoint_ratio),
            ("bytes_per_checkpoint", self.bytes_per_checkpoint),
            ("join_ms", self.join_ms),
            ("join_bytes", self.join_bytes),
            ("moves_per_child", self.moves_per_child),
            ("state_lost", self.state_lost.map(count)),
            ("calls", self.calls.map(count)),
            ("calls_failed", self.calls_failed.map(count)),
            ("lost", self.lost.map(count)),
            ("duplicates", doubled.map(count)),
            ("list_ms", self.list_ms),
            ("max_gap_ms", self.max_gap_ms),
            ("cpu_percent_per_node", self.cpu_percent_per_node),
            ("rss_mb_per_node", self.rss_mb_per_node),
            ("bytes_per_s_per_node", self.bytes_per_s_per_node),
            ("received_bytes_per_s_per_node", self.received_bytes_per_s_per_node),
            ("messages_per_s_per_node", self.messages_per_s_per_node),
        ];
        let measured = all.into_iter().filter_map(|(name, value)| Some((name, value?)));
        measured.chain(self.wallets.into_iter().flat_map(WalletMeasurements::all)).collect()
    }
}

/// Converts a duration to milliseconds, with microsecond precision.
pub(super) fn ms(time: Duration) -> f64 {
    (time.as_secs_f64() * 1e6).round() / 1e3
}

/// Rounds to two decimal places.
pub(super) fn rounded(number: f64) -> f64 {
    (number * 100.0).round() / 100.0
}

/// Prints trials as they end.
#[derive(Debug)]
pub(super) struct Printer {
    json: bool,
    trials: Vec<Row>,
}

impl Printer {
    pub(super) const fn new(json: bool) -> Self {
        Self { json, trials: Vec::new() }
    }

    /// Prints a trial.
    pub(super) fn add(&mut self, trial: Row) -> io::Result<()> {
        let mut out = io::stdout().lock();
        if self.json {
            serde_json::to_writer(&mut out, &trial)?;
            writeln!(out)?;
        } else {
            if self.trials.is_empty() {
                writeln!(
                    out,
                    "{} on {}: {} agents, {} children",
                    trial.scenario, trial.backend, trial.nodes, trial.children
                )?;
                let names = trial.results.all().into_iter().map(|(name, _)| name);
                let cells = names.map(|name| (name.len(), name.to_owned()));
                writeln!(out, "{}", line("trial", cells))?;
            }
            let results = trial.results.all();
            let cells = results.iter().map(|(name, value)| (name.len(), value.to_string()));
            writeln!(out, "{}", line(&trial.trial.to_string(), cells))?;
        }
        out.flush()?;
        self.trials.push(trial);
        Ok(())
    }

    /// Prints the median and worst value of each column, unless the output is JSON.
    pub(super) fn close(&self) -> io::Result<()> {
        if self.json {
            return Ok(());
        }
        let mut out = io::stdout().lock();
        for (what, pick) in [("median", median as fn(&[f64]) -> Option<f64>), ("worst", worst)] {
            let results = self.trials.first().map_or_default(|trial| trial.results.all());
            let cells = results.into_iter().map(|(name, _)| {
                let found = pick(&self.column(name)).map(|number| number.to_string());
                (name.len(), found.unwrap_or_default())
            });
            writeln!(out, "{}", line(what, cells))?;
        }
        out.flush()
    }

    /// Returns the values of a column, sorted from best to worst.
    fn column(&self, name: &str) -> Vec<f64> {
        let number = |trial: &Row| {
            let results = trial.results.all();
            results.into_iter().find(|(other, _)| *other == name).map(|(_, value)| value)
        };
        let mut numbers: Vec<_> = self.trials.iter().filter_map(number).collect();
        numbers.sort_unstable_by(f64::total_cmp);
        if name.ends_with("_per_s") || name.ends_with("_ratio") {
            numbers.reverse();
        }
        numbers
    }
}

fn line(head: &str, cells: impl Iterator<Item = (usize, String)>) -> String {
    let cells = cells.map(|(width, text)| format!("  {text:>width$}"));
    format!("{head:>6}{}", cells.collect::<String>())
}

/// Returns the median of sorted numbers, or the first of the middle two for an even count.
fn median(numbers: &[f64]) -> Option<f64> {
    numbers.get(numbers.len().saturating_sub(1) / 2).copied()
}

fn worst(numbers: &[f64]) -> Option<f64> {
    numbers.last().copied()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn trial_json_omits_unmeasured_fields() {
        let results = Measurements {
            all_running_ms: Some(ms(Duration::from_nanos(12_345_678))),
            lost: Some(0),
            ..Measurements::default()
        };
        let scenario = "start".to_owned();
        let backend = "gossip".to_owned();
        let trial = Row {
            scenario,
            backend,
            nodes: 3,
            children: 10,
            state_bytes: None,
            callers: None,
            max_load: None,
            trial: 1,
            results,
        };
        assert_eq!(
            serde_json::to_value(&trial).unwrap(),
            json!({
                "scenario": "start", "backend": "gossip", "nodes": 3, "children": 10, "trial": 1,
                "all_running_ms": 12.346, "lost": 0,
            })
        );
        assert!(trial.results.is_clean());
        let wallets = Some(WalletMeasurements { total_error: 1, ..WalletMeasurements::default() });
        assert!(!Measurements { wallets, ..trial.results }.is_clean());
        assert!(!Measurements { duplicates: Some(1), ..trial.results }.is_clean());
    }

    #[test]
    fn medians_are_of_all_trials() {
        let mut printer = Printer::new(true);
        for all_running in [9.0, 1.0, 5.0] {
            let results =
                Measurements { all_running_ms: Some(all_running), ..Measurements::default() };
            printer.trials.push(Row { results, ..Row::default() });
        }
        let column = printer.column("all_running_ms");
        assert_eq!((median(&column), worst(&column)), (Some(5.0), Some(9.0)));
        assert_eq!(median(&printer.column("lost")), None);
    }
}
