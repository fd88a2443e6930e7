//! Counts the runs of the scheduled jobs on one member.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use pogo_core::histogram::Histogram;

use super::registry::{MetricKind, MetricsRegistry};

/// A value of the label `outcome`. A run can count for several of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum OutcomeLabel {
    /// The run succeeded.
    Ok,
    /// The run failed or timed out.
    Failed,
    /// The run did not start, and was not missed.
    Skipped,
    /// The run exceeded its time limit.
    TimedOut,
    /// A crash or a stop ended the run.
    Interrupted,
    /// The run had to wait.
    Delayed,
    /// The run could not start in time.
    Missed,
}

const LABELS: [(OutcomeLabel, &str); 7] = [
    (OutcomeLabel::Ok, "ok"),
    (OutcomeLabel::Failed, "failed"),
    (OutcomeLabel::Skipped, "skipped"),
    (OutcomeLabel::TimedOut, "timed_out"),
    (OutcomeLabel::Interrupted, "interrupted"),
    (OutcomeLabel::Delayed, "delayed"),
    (OutcomeLabel::Missed, "missed"),
];

/// Records the scheduled runs of one member.
#[derive(Debug, Default)]
pub struct ScheduleMeter(Mutex<ScheduleTotals>);

impl ScheduleMeter {
    /// Counts `runs` runs with this outcome.
    pub fn count(&self, outcome: OutcomeLabel, runs: u64) {
        *self.lock().runs.entry(outcome).or_default() += runs;
    }

    /// Records that a run has started `delay` after its scheduled time.
    pub fn record_start(&self, delay: Duration) {
        self.lock().delays.take(delay);
    }

    pub(crate) fn totals(&self) -> ScheduleTotals {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, ScheduleTotals> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The scheduled runs since the member started.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ScheduleTotals {
    runs: BTreeMap<OutcomeLabel, u64>,
    delays: Histogram,
}

impl ScheduleTotals {
    pub(super) fn register(&self, registry: &MetricsRegistry) {
        // Prometheus misses the first increase of a series that does not begin at zero.
        let series = LABELS.map(|(outcome, label)| {
            ([label], self.runs.get(&outcome).copied().unwrap_or_default())
        });
        let name = "pogo_schedule_runs_total";
        let help = "Scheduled runs on this member, by outcome.";
        registry.add_counts(MetricKind::Counter, name, help, ["outcome"], series);

        let help = "Delay between the scheduled and actual start of a run.";
        registry.add_histogram("pogo_schedule_delay_seconds", help, &self.delays);
    }
}
