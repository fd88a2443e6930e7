//! Tracks whether a thread is executing a run, so that the watchdog can find a child that blocks its runtime.

use std::sync::atomic::{AtomicU32, Ordering};

/// Counts the futures of a run that threads are polling right now.
#[derive(Debug, Default)]
pub(in crate::runtime) struct ActivePolls(AtomicU32);

impl ActivePolls {
    /// Counts a poll until the guard is dropped.
    pub(super) fn enter(&self) -> PollGuard<'_> {
        self.0.fetch_add(1, Ordering::Relaxed);
        PollGuard(self)
    }

    pub(in crate::runtime) fn any(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }
}

pub(super) struct PollGuard<'a>(&'a ActivePolls);

impl Drop for PollGuard<'_> {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}
