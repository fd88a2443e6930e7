//! Counts the scheduled runs on this member.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use pogo::{
    Histogram,
    schedule::{Outcome, RunRecord},
};

/// A shared handle to the metrics of this member's scheduled runs. Cloning it is cheap.
#[derive(Debug, Clone, Default)]
pub struct ScheduleMetrics(Arc<Mutex<Counters>>);

#[derive(Debug, Default)]
struct Counters {
    delays: Histogram,
    outcomes: BTreeMap<Outcome, u64>,
}

/// Statistics of scheduled runs since the member started.
#[derive(Debug, Clone, Default)]
pub struct Tally {
    /// Delay between each run's due time and its start.
    pub delays: Histogram,
    /// Number of successful runs.
    pub ok: u64,
    /// Number of runs that failed or timed out.
    pub failed: u64,
    /// Number of skipped runs.
    pub skipped: u64,
}

impl ScheduleMetrics {
    /// Returns a snapshot of the statistics.
    pub fn read(&self) -> Tally {
        let [ok, failed, skipped, ..] = self.outcomes().map(|(_, count)| count);
        Tally { delays: self.lock().delays.clone(), ok, failed, skipped }
    }

    /// Returns the number of runs for each `outcome` label. As in 0.1.0, `failed` includes timeouts.
    pub(crate) fn outcomes(&self) -> [(&'static str, u64); 6] {
        let counters = self.lock();
        let count = |outcome: Outcome| counters.outcomes.get(&outcome).copied().unwrap_or_default();
        [
            ("ok", count(Outcome::Succeeded)),
            ("failed", count(Outcome::Failed) + count(Outcome::TimedOut)),
            ("skipped", count(Outcome::Skipped)),
            ("timed_out", count(Outcome::TimedOut)),
            ("interrupted", count(Outcome::Interrupted)),
            ("delayed", count(Outcome::Delayed)),
        ]
    }

    pub(super) fn count(&self, run: &RunRecord) {
        let mut counters = self.lock();
        *counters.outcomes.entry(run.outcome).or_default() += run.count;
        if let (Outcome::Running, Some(began)) = (run.outcome, run.began) {
            counters.delays.take(began.duration_since(run.due).unwrap_or_default());
        }
    }

    fn lock(&self) -> MutexGuard<'_, Counters> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
