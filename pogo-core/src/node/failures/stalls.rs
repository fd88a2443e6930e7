//! Counts the stalls of this process for which its peers have declared it failed (R11).
//!
//! Neither side can count them alone. Peers cannot distinguish a stall from a partition. The process notices that its
//! timers are late, but its backend may have kept sending heartbeats.

use std::time::Duration;

use crate::time::Timestamp;

/// Returns how late a timer must be to indicate a stall. Timers at this interval reveal every stall of half a
/// detection `window`.
pub(super) fn check_interval(window: Duration) -> Duration {
    (window / 4).max(Duration::from_millis(100))
}

/// One series of stalls.
#[derive(Debug, Clone, Default)]
pub(super) struct Stalls {
    /// The stalls that this process has noticed.
    noticed: usize,
    /// When the latest one ended.
    last: Timestamp,
    /// The highest number of evictions that a peer reports.
    evictions: usize,
}

impl Stalls {
    /// Adds a stall that ends `now`. It begins a new series if the previous one is at least `series_gap` old.
    pub(super) fn add(&mut self, now: Timestamp, series_gap: Duration) {
        if now.since(self.last) >= series_gap {
            self.noticed = 0;
        }
        self.noticed = self.noticed.saturating_add(1);
        self.last = now;
    }

    pub(super) const fn set_evictions(&mut self, evictions: usize) {
        self.evictions = evictions;
    }

    /// Returns the number of stalls that have led to an eviction.
    pub(super) fn count(&self) -> usize {
        self.noticed.min(self.evictions)
    }

    pub(super) const fn last(&self) -> Timestamp {
        self.last
    }
}
