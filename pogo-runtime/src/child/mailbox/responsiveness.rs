//! Judges a run by how it reads its mailbox: whether it serves requests, and whether it hangs (R37).
//!
//! It needs no timer. A run is examined only when a caller stops waiting for it.

use std::time::Duration;

use tokio::time::Instant;

/// A run hangs if it leaves its mailbox alone for this long. This is below the default timeout of a call.
pub(crate) const HUNG_AFTER: Duration = Duration::from_secs(4);

#[derive(Debug, Default)]
pub(super) struct Responsiveness {
    /// The number of requests read, or `None` until the run first looks for one. The start timeout covers that time.
    reads: Option<usize>,
    /// Since when the run has had a request without looking for the next.
    occupied_since: Option<Instant>,
    /// Whether the run has finished a request and then looked for another.
    pub(super) has_served: bool,
    pub(super) is_hung: bool,
}

impl Responsiveness {
    /// Returns whether the run has ever looked for a request.
    pub(super) const fn has_begun(&self) -> bool {
        self.reads.is_some()
    }

    pub(super) fn on_arrival(&mut self, now: impl FnOnce() -> Instant) {
        if self.reads.is_some() {
            self.occupied_since.get_or_insert_with(now);
        }
    }

    /// Records that the run looks for a request while `unfinished` ones are in progress. `read_at` is the time if it
    /// has found one. Returns whether that ends a hang.
    pub(super) fn on_read(&mut self, unfinished: usize, read_at: Option<Instant>) -> bool {
        let reads = self.reads.get_or_insert(0);
        self.has_served |= *reads > unfinished;
        *reads = reads.saturating_add(read_at.is_some().into());
        self.occupied_since = read_at;
        std::mem::take(&mut self.is_hung)
    }

    /// Records that a caller has stopped waiting. Returns whether that reveals a hang.
    pub(super) fn on_withdrawal(&mut self, now: Instant) -> bool {
        let is_hung = self.occupied_since.is_some_and(|since| now - since >= HUNG_AFTER);
        is_hung && !std::mem::replace(&mut self.is_hung, true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_hangs_until_it_looks_for_a_request_again() {
        let mut run = Responsiveness::default();
        let now = Instant::now();
        run.on_read(0, Some(now));
        assert!(!run.on_withdrawal(now + HUNG_AFTER / 2));
        assert!(run.on_withdrawal(now + HUNG_AFTER) && !run.on_withdrawal(now + HUNG_AFTER));
        assert!(!run.has_served);
        assert!(run.on_read(0, None) && run.has_served);
    }

    #[test]
    fn slow_start_and_deferred_replies_are_no_hang() {
        let mut run = Responsiveness::default();
        let now = Instant::now();
        run.on_arrival(|| now);
        assert!(!run.on_withdrawal(now + HUNG_AFTER));
        run.on_read(0, Some(now));
        run.on_read(1, None);
        assert!(!run.on_withdrawal(now + HUNG_AFTER) && !run.has_served);
        run.on_arrival(|| now);
        assert!(run.on_withdrawal(now + HUNG_AFTER));
    }
}
