//! Loading: reads the state before a start, and tracks what the run does with it.

use crate::node::StateUsage;

/// How far an instance has got with the state that it inherits.
#[derive(Debug, Clone)]
pub(in crate::node::child) struct Loading {
    read: Read,
    phase: Phase,
    /// Whether the latest attempt started without state that was written before it.
    is_behind: bool,
    /// The run's latest report about its inherited or final state.
    usage: Option<StateUsage>,
}

/// The progress of the latest read of the state record. A read can be repeated in any [`Phase`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Read {
    NotRequested,
    /// A start waits for the read with this number. Responses to earlier reads do not count.
    InFlight(u64),
    Finished,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The stored entry needs no action.
    Settled,
    /// The start waits for an operator, because the checkpoint is missing.
    AwaitsOperator,
    /// The latest state is missing, or its write has failed. A ready run must store the state that it has instead.
    Unstored,
}

/// What the start of an attempt must report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node::child) struct AttemptStart {
    /// Whether the instance's report must no longer say that it waits for an operator.
    pub(in crate::node::child) ends_wait: bool,
    pub(in crate::node::child) loss: Option<Loss>,
}

/// An attempt starts without the latest state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node::child) enum Loss {
    /// The member must report the loss.
    New,
    /// The previous attempt lacked the state too.
    Known,
}

impl Loading {
    pub(super) const fn new() -> Self {
        Self { read: Read::NotRequested, phase: Phase::Settled, is_behind: false, usage: None }
    }

    pub(in crate::node::child) fn has_requested_read(&self) -> bool {
        self.read != Read::NotRequested
    }

    pub(in crate::node::child) fn awaits_operator(&self) -> bool {
        self.phase == Phase::AwaitsOperator
    }

    pub(in crate::node::child) const fn is_behind(&self) -> bool {
        self.is_behind
    }

    pub(in crate::node::child) const fn usage(&self) -> Option<StateUsage> {
        self.usage
    }

    pub(in crate::node::child) const fn begin_read(&mut self, number: u64) {
        self.read = Read::InFlight(number);
    }

    /// Handles the response to the read `number`. Returns whether that is the awaited read.
    pub(in crate::node::child) fn finish_read(&mut self, number: u64) -> bool {
        let is_awaited = self.read == Read::InFlight(number);
        if is_awaited {
            self.read = Read::Finished;
        }
        is_awaited
    }

    pub(in crate::node::child) const fn await_operator(&mut self) {
        self.phase = Phase::AwaitsOperator;
    }

    /// Begins an attempt. `has_failed_handover` is whether it inherits a handover that the backend has not acknowledged.
    pub(in crate::node::child) fn begin_attempt(
        &mut self,
        is_behind: bool,
        has_failed_handover: bool,
    ) -> AttemptStart {
        let loss = if self.is_behind { Loss::Known } else { Loss::New };
        let start =
            AttemptStart { ends_wait: self.awaits_operator(), loss: is_behind.then_some(loss) };

        self.phase =
            if is_behind || has_failed_handover { Phase::Unstored } else { Phase::Settled };
        self.is_behind = is_behind;
        self.usage = None;
        start
    }

    /// Records that the instance cannot know whether it has the latest state.
    pub(in crate::node::child) const fn assume_behind(&mut self) {
        self.is_behind = true;
    }

    pub(in crate::node::child) const fn on_usage(&mut self, usage: StateUsage) {
        self.usage = Some(usage);
    }

    /// Records that the run has taken over its state. Returns whether the stored entry must now be replaced.
    pub(in crate::node::child) fn take_over(&mut self) -> bool {
        let must_replace = self.phase == Phase::Unstored;
        if must_replace {
            self.phase = Phase::Settled;
        }
        must_replace
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_read_counts_and_only_once() {
        let mut loading = Loading::new();
        assert!(!loading.has_requested_read());
        loading.begin_read(1);
        loading.begin_read(2);
        assert_eq!([1, 2, 2].map(|number| loading.finish_read(number)), [false, true, false]);
        assert!(loading.has_requested_read());
    }

    #[test]
    fn only_a_failed_handover_is_stored_again_and_only_once() {
        let mut loading = Loading::new();
        loading.begin_attempt(false, true);
        assert!(loading.take_over());
        assert!(!loading.take_over());
        loading.begin_attempt(false, false);
        assert!(!loading.take_over());
    }

    #[test]
    fn loss_is_new_only_for_the_first_of_successive_attempts() {
        let mut loading = Loading::new();
        let losses = [true, true, false, true].map(|it| loading.begin_attempt(it, false).loss);
        assert_eq!(losses, [Some(Loss::New), Some(Loss::Known), None, Some(Loss::New)]);
        assert!(loading.take_over(), "the marker of the missing state must be replaced");
    }

    #[test]
    fn wait_for_an_operator_outlasts_a_read_and_ends_with_an_attempt() {
        let mut loading = Loading::new();
        loading.on_usage(StateUsage::Undecodable);
        loading.await_operator();
        loading.begin_read(1);
        loading.finish_read(1);
        assert!(loading.begin_attempt(false, false).ends_wait);
        assert!(!loading.awaits_operator());
        assert_eq!(loading.usage(), None);
    }
}
