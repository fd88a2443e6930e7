//! Tracks whether a thread is executing a run, so that other threads can find a child that blocks.

use std::sync::atomic::{AtomicU32, Ordering};

/// The unit of the upper half of the counter.
const BEGUN: u32 = 1 << 16;

/// Counts the *steps* of one run, which are either its polls or its blocking closures.
///
/// The lower half has the number of steps that are executing. The upper half has the number that have begun, and wraps around.
#[derive(Debug, Default)]
pub(crate) struct Activity(AtomicU32);

impl Activity {
    /// Counts a step until the guard is dropped.
    pub(super) fn enter(&self) -> StepGuard<'_> {
        self.0.fetch_add(BEGUN + 1, Ordering::Relaxed);
        StepGuard(self)
    }

    pub(crate) fn any(&self) -> bool {
        self.executing().is_some()
    }

    /// Returns a number that changes whenever a step begins.
    pub(super) fn begun(&self) -> u32 {
        self.0.load(Ordering::Relaxed) / BEGUN
    }

    /// Returns [`begun`](Self::begun) if a step is executing.
    pub(crate) fn executing(&self) -> Option<u32> {
        let counter = self.0.load(Ordering::Relaxed);
        (!counter.is_multiple_of(BEGUN)).then_some(counter / BEGUN)
    }
}

pub(super) struct StepGuard<'a>(&'a Activity);

impl Drop for StepGuard<'_> {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}
