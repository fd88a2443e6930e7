//! Undoing: keeps the final state of a stop that was undone, and delays the next stop (R30).

use std::time::Duration;

use bytes::Bytes;

use crate::time::Timestamp;

/// The delay before a child is stopped again. It doubles with each undone stop.
const FIRST_DELAY: Duration = Duration::from_secs(5);

/// What remains of an instance's undone stops.
#[derive(Debug, Clone)]
pub(in crate::node::child) struct Undoing {
    /// The final state of an undone stop. Attempts inherit it until one is ready.
    retained: Option<Bytes>,
    /// `None` until a stop is undone.
    undone: Option<Box<Undone>>,
}

#[derive(Debug, Clone)]
struct Undone {
    phase: Phase,
    delay: Duration,
    next_attempt: Timestamp,
}

#[derive(Debug, Clone)]
enum Phase {
    /// The child is unhealthy until a write succeeds.
    Failing(StoreFailure),
    /// A write has succeeded. The delay still applies.
    Recovered,
}

/// Why a final state was not stored.
#[derive(Debug, Clone)]
pub(in crate::node::child) struct StoreFailure {
    /// The reason for which the child is unhealthy.
    pub(in crate::node::child) reason: String,
    pub(in crate::node::child) is_too_large: bool,
}

impl Undoing {
    pub(super) const fn new() -> Self {
        Self { retained: None, undone: None }
    }

    pub(in crate::node::child) const fn retained(&self) -> Option<&Bytes> {
        self.retained.as_ref()
    }

    /// Returns why the state of an undone stop has not been stored.
    pub(in crate::node::child) fn error(&self) -> Option<&String> {
        match &self.undone.as_ref()?.phase {
            Phase::Failing(failure) => Some(&failure.reason),
            Phase::Recovered => None,
        }
    }

    /// Returns when a voluntary stop may be tried again, if one was undone.
    pub(in crate::node::child) fn next_attempt(&self) -> Option<Timestamp> {
        Some(self.undone.as_ref()?.next_attempt)
    }

    /// Retains `state` for the next attempt, and delays the next stop by at most `longest_delay`.
    pub(in crate::node::child) fn undo(
        &mut self,
        state: Bytes,
        failure: StoreFailure,
        now: Timestamp,
        longest_delay: Duration,
    ) {
        let delay = self.undone.as_ref().map_or(FIRST_DELAY, |undone| undone.delay * 2);
        let delay = delay.min(longest_delay.max(FIRST_DELAY));
        let phase = Phase::Failing(failure);
        self.undone = Some(Box::new(Undone { phase, delay, next_attempt: now + delay }));
        self.retained = Some(state);
    }

    /// Handles a run that exited by itself with `state`. Returns whether the instance stays and retains that state,
    /// which it does after an undone stop.
    pub(in crate::node::child) fn stays_after_exit(&mut self, state: Option<&Bytes>) -> bool {
        let stays = self.undone.is_some();
        if stays && let Some(state) = state {
            self.retained = Some(state.clone());
        }
        stays
    }

    /// Removes the retained state, because it has been taken over, replaced or lost.
    pub(in crate::node::child) const fn release(&mut self) -> Option<Bytes> {
        self.retained.take()
    }

    /// Handles a successful write. Returns whether the child has become healthy.
    ///
    /// A write without state shows only that the backend works again. It says nothing about a state that was too large.
    pub(in crate::node::child) fn on_written(&mut self, has_state: bool) -> bool {
        let Some(undone) = &mut self.undone else { return false };
        let recovers =
            matches!(&undone.phase, Phase::Failing(failure) if has_state || !failure.is_too_large);
        if recovers {
            undone.phase = Phase::Recovered;
        }
        recovers
    }

    /// Ends the delay of the next stop.
    pub(in crate::node::child) fn allow_attempt(&mut self, now: Timestamp) {
        if let Some(undone) = &mut self.undone {
            undone.next_attempt = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn undo(undoing: &mut Undoing, is_too_large: bool) {
        let failure = StoreFailure { reason: "refused".to_owned(), is_too_large };
        undoing.undo("state".into(), failure, Timestamp::ZERO, Duration::from_secs(15));
    }

    #[test]
    fn delay_doubles_up_to_its_limit_also_after_a_recovery() {
        let mut undoing = Undoing::new();
        assert_eq!(undoing.next_attempt(), None);
        for seconds in [5, 10, 15, 15] {
            undo(&mut undoing, false);
            assert!(undoing.on_written(false));
            let due = Timestamp::ZERO + Duration::from_secs(seconds);
            assert_eq!(undoing.next_attempt(), Some(due));
        }
        undoing.allow_attempt(Timestamp::ZERO);
        assert_eq!(undoing.next_attempt(), Some(Timestamp::ZERO));
    }

    #[test]
    fn only_a_write_with_state_ends_the_error_of_a_large_state() {
        let mut undoing = Undoing::new();
        undo(&mut undoing, true);
        assert!(!undoing.on_written(false));
        assert_eq!(undoing.error().unwrap(), "refused");
        assert!(undoing.on_written(true));
        assert!(!undoing.on_written(true));
        assert_eq!(undoing.error(), None);
    }

    #[test]
    fn exit_retains_the_newest_state_only_after_an_undone_stop() {
        let mut undoing = Undoing::new();
        assert!(!undoing.stays_after_exit(Some(&"early".into())));
        assert_eq!(undoing.retained(), None);
        undo(&mut undoing, false);
        assert!(undoing.stays_after_exit(None));
        assert_eq!(undoing.retained().unwrap(), "state");
        assert!(undoing.stays_after_exit(Some(&"newer".into())));
        assert_eq!(undoing.release().unwrap(), "newer");
        assert_eq!(undoing.retained(), None);
    }
}
