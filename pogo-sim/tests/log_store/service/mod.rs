//! Runs a service with a singleton, a scheduled job, workers and entities on the real runtime, and judges the promises of the manual.
//!
//! The checks use only what user code and clients see. `design/simulation.md` lists the promises.

mod clients;
mod cluster;
mod history;
mod journal;
mod plan;
mod process;
mod program;
mod recovery;

use std::mem;

use pogo_runtime::{MemoryOnly, Supervisor};

use self::{
    cluster::Cluster,
    journal::Journal,
    plan::{Mistake, Plan},
};
use crate::virtual_time::for_each_seed;

type Member = Supervisor<MemoryOnly>;

fn run(plan: Plan) -> Journal {
    let mut cluster = Cluster::new(plan);
    plan.execute(&mut cluster);
    let verdict = recovery::check(&mut cluster);

    let mut journal = mem::take(&mut *cluster.service.journal());
    journal.violations.extend(verdict.err());
    journal
}

#[track_caller]
fn assert_detects(mistake: Mistake, promise: &str) {
    let plans = (1..200).map(|seed| Plan { mistake: Some(mistake), ..Plan::new(seed) });
    let mut violations = plans.flat_map(|plan| run(plan).violations);
    assert!(violations.any(|violation| violation.starts_with(promise)));
}

#[test]
fn service_keeps_its_promises() {
    for_each_seed(16, |seed| {
        assert_eq!(run(Plan::new(seed)).violations.first(), None, "seed {seed}");
    });
}

#[test]
fn checker_detects_an_overlap_in_available_mode() {
    assert_detects(Mistake::AvailableMode, "P1");
}

#[test]
fn checker_detects_a_handover_that_is_used_as_a_checkpoint() {
    assert_detects(Mistake::HandoverAsCheckpoint, "P2");
}

#[test]
fn checker_detects_stale_reads() {
    assert_detects(Mistake::StaleReads, "P3");
}

#[test]
fn seed_reproduces_its_run() {
    let fingerprint = |seed| format!("{:?}", run(Plan::new(seed)));
    for seed in [1, 3, 6] {
        assert_eq!(fingerprint(seed), fingerprint(seed));
    }
}
