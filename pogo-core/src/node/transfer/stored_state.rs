//! This member's view of a child's state record.
//!
//! | Event | Available for the next start | Usage of the record |
//! |---|---|---|
//! | `replace`: a newer record arrives | its state, if a start may inherit it | `Unused` |
//! | `announce`: state is known to be written | the higher sequence number | |
//! | `consume`: the local instance took a handover (not a checkpoint) | nothing | `Consumed`, if state was available |
//! | `refuse_delete`: the backend rejects the tombstone | | `Consumed` becomes `DeleteRefused` |
//! | `roll_back`: the store shows an older record | | `Unused` becomes `Consumed` |
//! | `discard`: the child ended | nothing | |
//! | `forget`: the record was garbage-collected | nothing | `DeleteRefused` becomes `Consumed` |
//!
//! An empty cell means no change. The highest sequence number seen never decreases.

use crate::{
    id::{BootId, StateSequence},
    node::wire::StateRecord,
    record::{Record, Stamp, Version},
};

/// Metadata of the record `state/<id>`. Only the member that starts the child needs the value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::node) struct StoredState {
    stamp: Option<Box<Stamp>>,
    usage: Usage,
    /// Sequence number of the state that the next start should inherit.
    available: Option<StateSequence>,
    /// The highest sequence number seen or issued.
    highest: StateSequence,
    /// Whether the record is a checkpoint, which is never consumed.
    is_checkpoint: bool,
    /// Whether the previous holder may have written state that this member has not heard of.
    may_be_unannounced: bool,
    /// The record's value, if it is a checkpoint or a paused child's state that this member may have to
    /// write again, and the clock value at which its child was created.
    own_checkpoint: Option<Box<(StateRecord, u64)>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Usage {
    Unused,
    /// An instance has taken the state, so it must not be inherited again.
    Consumed,
    /// The state is consumed, but the backend refused to delete it.
    DeleteRefused,
}

impl StoredState {
    pub(in crate::node) const NONE: Self = Self {
        stamp: None,
        usage: Usage::Unused,
        available: None,
        highest: StateSequence::new(0),
        is_checkpoint: false,
        may_be_unannounced: false,
        own_checkpoint: None,
    };

    /// Returns the sequence number of the state that the next start should inherit.
    pub(in crate::node) const fn available(&self) -> Option<StateSequence> {
        self.available
    }

    pub(in crate::node) fn stamp(&self) -> Option<Stamp> {
        self.stamp.as_deref().copied()
    }

    pub(in crate::node) fn is_written_by(&self, author: BootId) -> bool {
        self.stamp().is_some_and(|stamp| stamp.version.author == author)
    }

    /// Returns whether a checkpoint has replaced the record with this stamp.
    pub(super) fn has_checkpoint_after(&self, stamp: Stamp) -> bool {
        self.is_checkpoint && self.stamp() > Some(stamp)
    }

    /// Returns whether the record with this stamp has been consumed or replaced.
    pub(super) fn is_obsolete(&self, stamp: Stamp) -> bool {
        self.stamp() > Some(stamp) || (self.stamp() == Some(stamp) && self.usage != Usage::Unused)
    }

    /// Returns an unwritten sequence number if consumed state could not be deleted. A release
    /// announces that number, so that the successor rejects the consumed state as too old.
    pub(super) fn above_consumed(&self) -> Option<StateSequence> {
        (self.usage == Usage::DeleteRefused).then(|| self.highest.next())
    }

    pub(super) const fn may_be_unannounced(&self) -> bool {
        self.may_be_unannounced
    }

    /// Records that a holder gave up the child without announcing state to this member.
    pub(in crate::node) const fn holder_vanished(&mut self) {
        self.may_be_unannounced = true;
    }

    /// Records that the child has a known holder, which will announce any state it hands over.
    pub(in crate::node) const fn holder_known(&mut self) {
        self.may_be_unannounced = false;
    }

    /// Records that state was written, even if the change feed has not delivered it yet.
    pub(in crate::node) fn announce(&mut self, lineage: Option<StateSequence>) {
        self.available = self.available.max(lineage);
    }

    pub(super) fn observe_lineage(&mut self, lineage: StateSequence) {
        self.highest = self.highest.max(lineage);
    }

    /// Issues the sequence number for a new write.
    pub(super) fn next_lineage(&mut self) -> StateSequence {
        self.highest = self.highest.next();
        self.highest
    }

    /// Applies a newer record. `None` is a tombstone.
    pub(super) fn replace(&mut self, stamp: Stamp, value: Option<&StateRecord>) {
        self.stamp = Some(Box::new(stamp));
        self.usage = Usage::Unused;
        self.is_checkpoint = value.is_some_and(|it| it.is_kept);
        self.available = value.filter(|it| it.is_inheritable()).map(|it| it.lineage);
        self.observe_lineage(value.map(|it| it.lineage).unwrap_or_default());
    }

    /// Replaces the copy of this member's own checkpoint. Returns the previous copy if it also
    /// belongs to the child that was created at the clock value `created`.
    pub(super) fn replace_own_checkpoint(
        &mut self,
        created: u64,
        value: Option<&StateRecord>,
    ) -> Option<StateRecord> {
        let copy = value.map(|it| Box::new((it.clone(), created)));
        let (previous, of_child) = *std::mem::replace(&mut self.own_checkpoint, copy)?;
        (of_child == created).then_some(previous)
    }

    /// Returns the current record, if this member has a copy of it for the child created at `created`.
    pub(super) fn copy(&self, created: u64) -> Option<Record> {
        let (value, _) = self.own_checkpoint.as_deref().filter(|(_, it)| *it == created)?;
        let (stamp, bytes) = (self.stamp()?, value.pack().ok()?);
        let is_current =
            stamp.version == Version::of(stamp.version.hlc, stamp.version.author, Some(&bytes));
        (is_current && self.usage == Usage::Unused).then_some(Record { stamp, value: Some(bytes) })
    }

    /// Accepts an older stamp from a restored store, without making its state available.
    pub(super) fn roll_back(&mut self, stamp: Stamp) {
        self.stamp = Some(Box::new(stamp));
        self.usage = self.usage.max(Usage::Consumed);
    }

    /// Marks the available state as consumed. Returns whether there is a record to delete.
    pub(super) fn consume(&mut self) -> bool {
        let was_available = !self.is_checkpoint && self.available.take().is_some();
        if was_available {
            self.usage = self.usage.max(Usage::Consumed);
        }
        was_available
    }

    pub(super) fn refuse_delete(&mut self) {
        if self.usage == Usage::Consumed {
            self.usage = Usage::DeleteRefused;
        }
    }

    /// Discards the state of a child that ended. Returns whether there is a record to delete.
    pub(in crate::node) fn discard(&mut self) -> bool {
        self.own_checkpoint = None;
        self.may_be_unannounced = false;
        self.available.take().is_some()
    }

    /// Forgets a record that the backend no longer has.
    pub(in crate::node) fn forget(&mut self) {
        self.stamp = None;
        self.own_checkpoint = None;
        self.is_checkpoint = false;
        self.available = None;
        self.usage = self.usage.min(Usage::Consumed);
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::{Usage::*, *};
    use crate::{
        id::Kind,
        record::{Stage, Version},
    };

    pub(in crate::node) fn stamp(hlc: u64) -> Stamp {
        Stamp { version: Version::of(hlc, BootId::from_random(1), None), stage: Stage::Live }
    }

    pub(in crate::node) fn record(lineage: u64, is_kept: bool) -> StateRecord {
        let (kind, state) = (Kind::new("k").unwrap(), lineage.to_string().into());
        StateRecord { kind, lineage: StateSequence::new(lineage), absorb_by: None, state, is_kept }
    }

    #[test]
    fn transitions_match_the_table() {
        let steps: [(fn(&mut StoredState), _, _); 10] = [
            (|it| it.replace(stamp(1), Some(&record(3, false))), Some(3), Unused),
            (|it| it.announce(Some(StateSequence::new(2))), Some(3), Unused),
            (StoredState::refuse_delete, Some(3), Unused),
            (|it| assert!(it.consume()), None, Consumed),
            (StoredState::refuse_delete, None, DeleteRefused),
            (StoredState::forget, None, Consumed),
            (|it| it.replace(stamp(2), None), None, Unused),
            (|it| it.announce(Some(StateSequence::new(4))), Some(4), Unused),
            (|it| assert!(it.discard()), None, Unused),
            (|it| it.roll_back(stamp(1)), None, Consumed),
        ];
        let mut stored = StoredState::NONE;
        for (step, (event, available, usage)) in steps.into_iter().enumerate() {
            event(&mut stored);
            assert_eq!(
                (stored.available, stored.usage),
                (available.map(StateSequence::new), usage),
                "{step}"
            );
        }
        assert_eq!(stored.next_lineage(), StateSequence::new(4));
    }

    #[test]
    fn consumed_state_is_not_inherited_again_even_if_it_cannot_be_deleted() {
        let mut stored = StoredState::NONE;
        stored.replace(stamp(2), Some(&record(3, false)));
        assert!(stored.is_obsolete(stamp(1)) && !stored.is_obsolete(stamp(2)));
        stored.consume();
        assert!(stored.is_obsolete(stamp(2)) && stored.above_consumed().is_none());
        stored.refuse_delete();
        assert_eq!(stored.above_consumed(), Some(StateSequence::new(4)));
    }
}
