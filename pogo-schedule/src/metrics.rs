//! Adds the runs of a job to its member's metrics.

use std::time::SystemTime;

use pogo_core::runtime::internal::{OutcomeLabel, ScheduleMeter};

use crate::{Outcome, RunRecord, machine::is_missed};

/// Records a change of `run`, which was scheduled to start at `planned_start`.
pub(crate) fn record(meter: &ScheduleMeter, run: &RunRecord, planned_start: SystemTime) {
    if let (Outcome::Running, Some(began)) = (run.outcome, run.began) {
        meter.record_start(began.duration_since(planned_start).unwrap_or_default());
    }

    for label in labels(run) {
        meter.count(*label, run.count);
    }
}

/// Returns the series that count `run`. `failed` includes the runs that timed out.
fn labels(run: &RunRecord) -> &'static [OutcomeLabel] {
    match run.outcome {
        Outcome::Running => &[],
        Outcome::Delayed => &[OutcomeLabel::Delayed],
        Outcome::Succeeded => &[OutcomeLabel::Ok],
        Outcome::Failed => &[OutcomeLabel::Failed],
        Outcome::TimedOut => &[OutcomeLabel::Failed, OutcomeLabel::TimedOut],
        Outcome::Interrupted => &[OutcomeLabel::Interrupted],
        Outcome::Skipped if is_missed(run) => &[OutcomeLabel::Missed],
        Outcome::Skipped => &[OutcomeLabel::Skipped],
    }
}
