//! Decides how long a stopping child may work through its queued requests.

use std::time::Duration;

use tokio::time::Instant;

/// The time that a stopping run has for its backlog. The last quarter of the grace period is
/// reserved for cleanup and handover, because an aborted run loses its state.
#[derive(Debug, Default)]
pub(super) struct BacklogBudget {
    /// `None` if the grace period is unbounded.
    until: Option<Instant>,
    last_read: Option<Instant>,
    /// The longest time between two reads, as an estimate for the next request.
    slowest: Duration,
}

impl BacklogBudget {
    /// Applies a stop request. If there are several, the earliest deadline applies.
    pub(super) fn limit(&mut self, now: Instant, grace: Duration) {
        self.until = self.until.into_iter().chain(now.checked_add(grace / 4 * 3)).min();
        self.last_read.get_or_insert(now);
    }

    /// Records a read, and returns whether there is time for another request.
    pub(super) fn allows_read(&mut self, now: Instant) -> bool {
        let previous = self.last_read.replace(now).unwrap_or(now);
        self.slowest = self.slowest.max(now.duration_since(previous));
        self.until.is_none_or(|until| self.slowest < until.duration_since(now))
    }
}
