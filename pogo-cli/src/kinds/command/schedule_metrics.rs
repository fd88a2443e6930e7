//! The statistics that `Command::punctuality` returns. The supervisor has its own counters for `/metrics`.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use pogo::{
    monitor::Histogram,
    schedule::{Outcome, RunRecord},
};

/// A shared handle to the metrics of this member's scheduled runs. Cloning it is cheap.
#[derive(Debug, Clone, Default)]
pub struct ScheduleMetrics(Arc<Mutex<Tally>>);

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
        self.lock().clone()
    }

    pub(super) fn count(&self, run: &RunRecord) {
        let mut tally = self.lock();
        match (run.outcome, run.began) {
            (Outcome::Running, Some(began)) => {
                tally.delays.take(began.duration_since(run.due).unwrap_or_default());
            }
            (Outcome::Succeeded, _) => tally.ok += run.count,
            (Outcome::Failed | Outcome::TimedOut, _) => tally.failed += run.count,
            (Outcome::Skipped, _) => tally.skipped += run.count,
            _ => {}
        }
    }

    fn lock(&self) -> MutexGuard<'_, Tally> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
