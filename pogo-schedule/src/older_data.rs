//! Reads the checkpoints of 0.1.0, which have no queue and no history.

use crate::{
    Outcome, RunRecord,
    record::from_millis,
    started::Started,
    state::{CUT_OFF, LastRun, OK, Origin, Pending, Progress},
};

/// Reconstructs the progress. No run is owed up to `until`, and `begun` is the due time of the active run.
pub(crate) fn progress(until: u64, begun: Option<u64>, last: Option<LastRun>) -> Progress {
    let running = |due| RunRecord { outcome: Outcome::Running, ..RunRecord::new(from_millis(due)) };
    let active = begun.map(|due| Pending::new(running(due), Origin::Due));
    let started = Started::all_until(until);

    let mut progress = Progress { cursor: until, active, started, ..Progress::default() };
    if let Some(run) = last.and_then(run_record) {
        progress.record(&run, Vec::new());
    }
    progress
}

fn run_record(last: LastRun) -> Option<RunRecord> {
    let outcome = match last.outcome.as_str() {
        OK => Outcome::Succeeded,
        CUT_OFF => Outcome::Interrupted,
        text if text.starts_with("took longer than") => Outcome::TimedOut,
        _ => Outcome::Failed,
    };
    Some(RunRecord {
        outcome,
        reason: (outcome != Outcome::Succeeded).then_some(last.outcome),
        began: humantime::parse_rfc3339(&last.began).ok(),
        took_ms: Some(last.took_ms),
        ..RunRecord::new(humantime::parse_rfc3339(&last.due).ok()?)
    })
}
