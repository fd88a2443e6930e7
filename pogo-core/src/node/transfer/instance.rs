//! The application state that the local instance passes to each of its attempts.
//!
//! | State | `load` | `checkpoint` | `consume` |
//! |---|---|---|---|
//! | `Empty` | whatever was read | `Checkpoint` | `Empty` |
//! | `Handover` | whatever was read | `Checkpoint` | `Empty` |
//! | `Checkpoint` | whatever was read | `Checkpoint` | `Checkpoint` |
//!
//! If `load` does not find state that was announced, that state is *missing* until `consume`.
//! Older state is rejected meanwhile, and the loss is reported once.

use bytes::Bytes;

use crate::{id::Lineage, node::wire::StateRecord};

/// The application state of one instance, across its attempts on this member.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct InstanceState {
    value: Value,
    /// Sequence number of state that was announced but has not been read.
    missing: Option<Lineage>,
    has_unreported_loss: bool,
    /// Whether an attempt has become ready and so taken over its inherited state.
    has_consumed: bool,
}

#[derive(Debug, Clone, Default)]
enum Value {
    #[default]
    Empty,
    /// Offered to every attempt until one consumes it.
    Handover(Box<(Lineage, Bytes)>),
    /// Offered to every attempt until newer state replaces it.
    Checkpoint(Box<(Lineage, Bytes)>),
}

impl InstanceState {
    /// Creates the state of a new instance, given the sequence number that its predecessor announced.
    pub(in crate::node) fn expecting(announced: Option<Lineage>) -> Self {
        Self { missing: announced, ..Self::default() }
    }

    /// Returns the state that the next attempt inherits, and its sequence number.
    pub(in crate::node) fn latest(&self) -> Option<&(Lineage, Bytes)> {
        match &self.value {
            Value::Empty => None,
            Value::Handover(state) | Value::Checkpoint(state) => Some(state),
        }
    }

    pub(in crate::node) const fn missing(&self) -> Option<Lineage> {
        self.missing
    }

    pub(super) const fn has_checkpoint(&self) -> bool {
        matches!(self.value, Value::Checkpoint(_))
    }

    /// Returns whether the child's state exists only in the memory of its run.
    pub(super) const fn is_volatile(&self) -> bool {
        self.has_consumed && !self.has_checkpoint()
    }

    /// Returns whether the next attempt should inherit the stored state with this sequence number.
    pub(super) fn lacks(&self, lineage: Lineage) -> bool {
        let latest = self.latest().map(|(lineage, _)| *lineage);
        !self.has_consumed && Some(lineage) > latest && Some(lineage) >= self.missing
    }

    /// Applies the result of reading the state record.
    pub(super) fn load(&mut self, found: Option<StateRecord>, expected: Option<Lineage>) {
        self.missing = expected.filter(|_| found.is_none());
        self.has_unreported_loss = self.missing.is_some();
        self.value = match found {
            None => Value::Empty,
            Some(it) if it.is_kept => Value::Checkpoint(Box::new((it.lineage, it.state))),
            Some(it) => Value::Handover(Box::new((it.lineage, it.state))),
        };
    }

    pub(super) fn checkpoint(&mut self, lineage: Lineage, state: Bytes) {
        self.value = Value::Checkpoint(Box::new((lineage, state)));
    }

    /// Records that the run has taken over its inherited state.
    pub(super) fn consume(&mut self) {
        self.has_consumed = true;
        self.missing = None;
        if !self.has_checkpoint() {
            self.value = Value::Empty;
        }
    }

    /// Returns `true` once after a read that did not find the announced state.
    pub(in crate::node) fn take_unreported_loss(&mut self) -> bool {
        std::mem::take(&mut self.has_unreported_loss)
    }
}

#[cfg(test)]
mod tests {
    use super::{super::stored::tests::record, *};

    #[test]
    fn consuming_drops_a_handover_but_not_a_checkpoint() {
        for is_checkpoint in [false, true] {
            let mut state = InstanceState::default();
            state.load(Some(record(3, is_checkpoint)), None);
            assert!(state.lacks(Lineage::new(4)) && !state.lacks(Lineage::new(3)));
            state.consume();
            assert_eq!(state.latest().is_some(), is_checkpoint);
            assert_eq!(state.is_volatile(), !is_checkpoint);
            state.checkpoint(Lineage::new(4), "new".into());
            assert_eq!(state.latest(), Some(&(Lineage::new(4), "new".into())));
        }
    }

    #[test]
    fn missing_state_is_reported_once_and_rules_out_older_state() {
        let announced = Some(Lineage::new(3));
        let mut state = InstanceState::expecting(announced);
        assert!(!state.take_unreported_loss());
        state.load(None, announced);
        assert!(state.take_unreported_loss());
        assert!(!state.take_unreported_loss());
        assert!(state.lacks(Lineage::new(3)) && !state.lacks(Lineage::new(2)));
        state.consume();
        assert_eq!(state.missing(), None);
    }
}
