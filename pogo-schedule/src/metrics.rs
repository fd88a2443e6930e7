//! Adds the runs of a job to its member's metrics.

use std::time::SystemTime;

use pogo_runtime::internal::{OutcomeLabel, ScheduleMeter};

use crate::{Outcome, RunRecord, machine::is_missed};

/// Records that `run`, which was scheduled for `planned_start`, has started, is delayed or was skipped.
pub(crate) fn record_change(meter: &ScheduleMeter, run: &RunRecord, planned_start: SystemTime) {
    match (run.outcome, run.began) {
        (Outcome::Running, Some(began)) => {
            meter.record_start(began.duration_since(planned_start).unwrap_or_default());
        }
        (Outcome::Delayed, _) => meter.count(OutcomeLabel::Delayed, run.count),
        (Outcome::Skipped, _) if is_missed(run) => meter.count(OutcomeLabel::Missed, run.count),
        (Outcome::Skipped, _) => meter.count(OutcomeLabel::Skipped, run.count),
        _ => {}
    }
}

/// Records that `runs` runs have ended with `outcome`. `failed` includes the runs that timed out.
pub(crate) fn record_ends(meter: &ScheduleMeter, outcome: Outcome, runs: u64) {
    let labels: &[OutcomeLabel] = match outcome {
        Outcome::Succeeded => &[OutcomeLabel::Ok],
        Outcome::Failed => &[OutcomeLabel::Failed],
        Outcome::TimedOut => &[OutcomeLabel::Failed, OutcomeLabel::TimedOut],
        Outcome::Interrupted => &[OutcomeLabel::Interrupted],
        Outcome::Delayed | Outcome::Running | Outcome::Skipped => &[],
    };
    for label in labels {
        meter.count(*label, runs);
    }
}
