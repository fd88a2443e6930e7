//! Tracks a run's checkpoint requests and its handover.

use std::collections::VecDeque;

use bytes::Bytes;
use pogo_core::spec::limits;

use super::{context::CheckpointError, run::Run};
use crate::primitives::short_queue;

/// The checkpoint requests of one run, and the state that it hands over.
#[derive(Debug, Default)]
pub(crate) struct Checkpoints {
    /// The sequence number of the latest request.
    last: u64,
    /// The requests that a caller waits for, with their results. Sorted by sequence number.
    open: VecDeque<(u64, Option<Result<(), CheckpointError>>)>,
    handover: Option<Handover>,
    /// The requests without a result that only confirm the state.
    confirmations: Vec<u64>,
    has_checkpoint: bool,
    /// Whether the latest result shows that every successor will find the run's state.
    pub(super) is_confirmed: bool,
}

#[derive(Debug)]
struct Handover {
    state: Bytes,
    /// The sequence number of the latest request before it.
    after: u64,
    /// The number of later requests that have not been refused. Each of them replaces the handover.
    later: u64,
}

impl Checkpoints {
    /// Registers a request and returns its sequence number.
    pub(super) fn begin(&mut self) -> u64 {
        self.last += 1;
        short_queue::push(&mut self.open, (self.last, None));
        self.has_checkpoint = true;
        if let Some(handover) = &mut self.handover {
            handover.later += 1;
        }
        self.last
    }

    /// Like [`begin`](Self::begin), for a request that replaces no state.
    pub(super) fn begin_confirmation(&mut self) -> u64 {
        self.last += 1;
        short_queue::push(&mut self.open, (self.last, None));
        self.confirmations.push(self.last);
        self.last
    }

    pub(crate) fn finish(&mut self, number: u64, result: Result<(), CheckpointError>) {
        self.is_confirmed = result.is_ok();

        let confirmation = self.confirmations.iter().position(|pending| *pending == number);
        if let Some(index) = confirmation {
            self.confirmations.swap_remove(index);
        } else if let Some(handover) = &mut self.handover
            && handover.after < number
            && matches!(result, Err(CheckpointError::Refused { .. }))
        {
            handover.later = handover.later.saturating_sub(1);
        }

        if let Some(open) = self.result_of(number) {
            *open = Some(result);
        }
    }

    fn position(&self, number: u64) -> Option<usize> {
        self.open.binary_search_by_key(&number, |(open, _)| *open).ok()
    }

    /// Returns the place for the result of a request, unless the child has stopped waiting for it.
    fn result_of(&mut self, number: u64) -> Option<&mut Option<Result<(), CheckpointError>>> {
        let (_, result) = self.open.get_mut(self.position(number)?)?;
        Some(result)
    }

    fn close(&mut self, number: u64) {
        if let Some(index) = self.position(number) {
            short_queue::remove(&mut self.open, index);
        }
    }

    /// Returns whether the run has requested a checkpoint or set a handover.
    pub(super) const fn has_written(&self) -> bool {
        self.has_checkpoint || self.handover.is_some()
    }

    pub(super) fn hand_over(&mut self, state: Bytes) {
        self.handover = Some(Handover { state, after: self.last, later: 0 });
    }

    /// Sets a state that cannot be stored, unless the run has handed over one that can.
    pub(super) fn hand_over_oversized(&mut self, state: Bytes) {
        let is_usable = |handover: &Handover| {
            handover.later == 0 && handover.state.len() <= limits::STATE_BYTES
        };
        if !self.handover.as_ref().is_some_and(is_usable) {
            self.hand_over(state);
        }
    }

    /// Returns the state to hand over, unless a later checkpoint has replaced it.
    pub(super) fn take_handover(&mut self) -> Option<Bytes> {
        self.handover.take().filter(|handover| handover.later == 0).map(|handover| handover.state)
    }
}

/// A checkpoint request. Dropping it discards the result.
pub(super) struct Request<'a> {
    pub(super) run: &'a Run,
    pub(super) number: u64,
}

impl Request<'_> {
    pub(super) async fn result(self) -> Result<(), CheckpointError> {
        self.run.until(|control| control.states().checkpoints.result_of(self.number)?.take()).await
    }
}

impl Drop for Request<'_> {
    fn drop(&mut self) {
        self.run.control().states().checkpoints.close(self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoint_replaces_an_earlier_handover_unless_it_is_refused() {
        let reason = String::new;
        let results = [
            (Ok(()), false),
            (Err(CheckpointError::Unknown { reason: reason() }), false),
            (Err(CheckpointError::Refused { reason: reason() }), true),
        ];
        for (result, is_handed_over) in results {
            let mut checkpoints = Checkpoints::default();
            checkpoints.hand_over("first".into());
            let number = checkpoints.begin();
            checkpoints.finish(number, result);
            assert_eq!(checkpoints.take_handover().is_some(), is_handed_over);
        }
    }

    #[test]
    fn refusal_does_not_fail_an_earlier_request() {
        let mut checkpoints = Checkpoints::default();
        let first = checkpoints.begin();
        let second = checkpoints.begin();
        checkpoints.finish(second, Err(CheckpointError::Refused { reason: String::new() }));
        assert!(checkpoints.result_of(first).unwrap().is_none());
    }
}
