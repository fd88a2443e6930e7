//! What every member knows about a child's state record.

use crate::{
    history::{Entry, Inheritance, Life, Observer, Replica, SpecPosition},
    id::StateSequence,
    node::{
        child::{Child, Local, MemberFacts},
        register::Desired,
        wire::Report,
    },
    record::Stamp,
};

/// Why an idle or paused child is unhealthy if the backend has lost its checkpoint.
pub const STATE_WAS_LOST: &str = "the backend has lost its checkpoint: restore a snapshot, \
    or accept the loss with `pogo state ID --choose empty` (`current` if an older checkpoint remains)";

/// Why an idle or paused child is unhealthy if its latest run could not decode its state.
const STATE_IS_UNDECODABLE: &str = "its latest start could not decode its state: deploy a release \
    that can and restart the child, or replace the state with `pogo state ID --set FILE`";

/// This member's knowledge of the record `state/<id>`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::node) struct StoredState {
    /// Allocated on first use, because most children are stateless.
    replica: Option<Box<Replica>>,
    /// Whether the previous holder may have written state that this member has not heard of.
    may_be_unannounced: bool,
    /// Whether this member owned the child when it was woken, and has seen no holder since.
    is_woken_here: bool,
    /// The number of holders that crashed before this member knew of any state. One may have written the first entry.
    early_crashes: u8,
}

impl StoredState {
    pub(in crate::node) const NONE: Self =
        Self { replica: None, may_be_unannounced: false, is_woken_here: false, early_crashes: 0 };

    pub(in crate::node) fn replica(&self) -> Option<&Replica> {
        self.replica.as_deref()
    }

    pub(super) fn replica_mut(&mut self) -> &mut Replica {
        self.replica.get_or_insert_default()
    }

    pub(super) fn replica_if_any(&mut self) -> Option<&mut Replica> {
        self.replica.as_deref_mut()
    }

    pub(in crate::node) fn stamp(&self) -> Option<Stamp> {
        self.replica()?.stamp()
    }

    /// Returns the size of the record when this member last saw it.
    pub(in crate::node) fn stored_bytes(&self) -> usize {
        self.replica().map_or(0, |replica| replica.stored_bytes)
    }

    /// Returns whether the backend may have state of any life for the child.
    pub(in crate::node) fn has_state(&self) -> bool {
        self.replica().is_some_and(Replica::has_state)
    }

    /// Returns whether the last holder has given the child up without a release.
    pub(in crate::node) const fn may_be_unannounced(&self) -> bool {
        self.may_be_unannounced
    }

    /// Records that a holder gave up the child without announcing state to this member.
    pub(in crate::node) const fn holder_vanished(&mut self) {
        self.may_be_unannounced = true;
        self.is_woken_here = false;
    }

    /// Records that the child has a known holder, which will announce any state it hands over.
    pub(in crate::node) const fn holder_known(&mut self) {
        self.launched_here();
        self.early_crashes = 0;
    }

    /// Records that this member has launched a run, and so is the known holder.
    pub(super) const fn launched_here(&mut self) {
        self.may_be_unannounced = false;
        self.is_woken_here = false;
    }

    /// Records that a holder has crashed, perhaps with a checkpoint that only its own disk has.
    pub(in crate::node) fn holder_crashed(&mut self) {
        self.is_woken_here = false;
        match &mut self.replica {
            Some(replica) => replica.note_failover(),
            None => self.early_crashes = self.early_crashes.saturating_add(1),
        }
    }

    pub(super) const fn early_crashes(&self) -> u8 {
        self.early_crashes
    }

    /// Records that state was written, even if the change feed has not delivered it yet.
    pub(in crate::node) fn announce(&mut self, sequence: Option<StateSequence>) {
        if let Some(sequence) = sequence {
            self.replica_mut().announce(sequence);
        }
    }

    /// Drops this member's copy of the state, so that it can no longer write it back.
    pub(in crate::node) fn discard_copy(&mut self) {
        if let Some(replica) = &mut self.replica {
            replica.discard_copy();
        }
    }

    /// Forgets a record that the backend has garbage-collected.
    pub(in crate::node) fn forget(&mut self) {
        self.replica = None;
        self.is_woken_here = false;
    }

    pub(in crate::node) const fn is_woken_here(&self) -> bool {
        self.is_woken_here
    }

    pub(in crate::node) const fn set_woken_here(&mut self, is_woken_here: bool) {
        self.is_woken_here = is_woken_here;
    }

    /// Prepares for a snapshot in which the record may be older than the known one.
    ///
    /// For a tombstone, that needs no data loss. If it has been collected, the next life begins with low stamps (R19).
    pub(in crate::node) fn roll_back(&mut self, has_lost_data: bool) {
        if let Some(replica) = &mut self.replica
            && (has_lost_data || replica.deleted_until().is_some())
        {
            replica.roll_back();
        }
    }
}

impl Child {
    pub(in crate::node) fn life(&self) -> Life {
        self.desired().map_or_default(Desired::life)
    }

    /// Returns whether a later instance may inherit the final state of `local`. A rollback can bring back a pruned child.
    pub(in crate::node::child) fn keeps_state_of(&self, local: &Local) -> bool {
        let has_future =
            self.desired().is_some_and(|desired| desired.spec().is_some() || desired.is_pruned());
        has_future && !self.has_outlived(local)
    }

    /// Returns whether the child was stopped or has finished since `local` was created, even if it was started again.
    pub(in crate::node) fn has_outlived(&self, local: &Local) -> bool {
        local.state.has_life_ended()
            || self.desired().is_none()
            || self.life().has_outlived(SpecPosition::of(local.version()))
    }

    /// Returns the life in which `local` writes.
    pub(super) fn life_of(&self, local: &Local) -> Life {
        Life { at: SpecPosition::of(local.version()), ..self.life() }
    }

    pub(super) fn observer(&self, member: &MemberFacts<'_>) -> Observer {
        let keeps_value = self.local().is_some_and(Local::is_instance);
        let has_copy = self.stored().replica().is_some_and(Replica::has_copy);
        let spec = self.live_spec().map(|(spec, _)| spec);
        let defers_to_store = has_copy && spec.is_some_and(|spec| member.defers_to_store(spec));
        Observer { life: self.life(), is_live: spec.is_some(), keeps_value, defers_to_store }
    }

    /// Returns the newest known entry of the child's current life.
    pub(in crate::node) fn state_head(&self) -> Option<&Entry> {
        self.stored().replica()?.head(self.life())
    }

    /// Returns whether the history has the completion of the live spec version.
    pub(super) fn is_completion_unpublished(&self) -> bool {
        let head = self.state_head().filter(|head| head.history.is_completion);
        head.is_some_and(|head| head.history.life.at == self.life().at)
            && self.live_spec().is_some()
    }

    /// Returns the size of this member's copy of the state, if the child is suspended and the backend has that entry.
    pub(in crate::node) fn spare_copy_bytes(&self) -> Option<usize> {
        let head = self.state_head().filter(|_| self.local().is_none())?;
        let is_stored = self.stored().stamp().is_some_and(|stamp| stamp.version == head.version);
        self.suspension().filter(|_| is_stored)?;
        head.value_bytes()
    }

    /// Reports a lost or undecodable checkpoint of an idle or paused child. The start of any other child reports it.
    pub(in crate::node) fn state_problem(&self) -> Option<String> {
        let replica = self.stored().replica().filter(|_| self.suspension().is_some())?;
        if replica.is_lost(self.life(), &self.live_spec()?.0.kind) {
            return Some(STATE_WAS_LOST.to_owned());
        }

        // The mark says nothing about an entry that has replaced the one that it names.
        let marked =
            Some(self.activation()).filter(|activation| activation.is_undecodable)?.state?;
        (replica.head(self.life())?.history.sequence() == marked)
            .then(|| STATE_IS_UNDECODABLE.to_owned())
    }

    /// Returns whether the backend has gone back to an ancestor of a lost checkpoint, and no operator has accepted that.
    pub(in crate::node) fn is_rolled_back(&self) -> bool {
        let Some((replica, (spec, _))) = self.stored().replica().zip(self.live_spec()) else {
            return false;
        };
        replica.is_lost(self.life(), &spec.kind)
            && replica.rolled_back_from(self.life(), &spec.kind).is_some()
    }

    /// Returns the sequence number of a lost checkpoint that neither the state record nor the spec record shows.
    pub(in crate::node) fn unannounced_loss(&self) -> Option<StateSequence> {
        let replica = self.stored().replica()?;
        let lost = replica.rolled_back_from(self.life(), &self.live_spec()?.0.kind)?;

        // A temporary child would run again under a new version (R5).
        (Some(lost) > self.activation().state && !self.is_temporary()).then_some(lost)
    }

    /// Returns what the next attempt of `local` would inherit from the backend.
    pub(in crate::node) fn inheritance(&self, local: &Local) -> Inheritance {
        let Some(replica) = self.stored().replica() else { return Inheritance::default() };
        replica.inheritance(self.life(), &local.spec().kind)
    }

    /// Returns the highest sequence number that a release announces. Releases to other members
    /// count too: their receiver may be gone, and reports can arrive before the state record.
    /// The spec record of a child that has been idle counts as a release (R32).
    pub(in crate::node) fn released_state(&self) -> Option<StateSequence> {
        let is_current =
            |report: &&Report| !self.life().has_outlived(SpecPosition::of(report.version));
        let announced = self.releases().filter(is_current).filter_map(Report::released_state);
        announced.max().max(self.activation().state)
    }

    /// Returns whether this member has the entry that the child stored when it became idle, and no instance has run since.
    pub(super) fn has_current_state(&self) -> bool {
        let idle = self.activation().state;
        let stored = self.stored();
        stored.is_woken_here
            && !self.is_reported()
            && self.state_head().is_some_and(|head| Some(head.history.sequence()) == idle)
    }

    /// Returns the sequence number of the newest state that a start should inherit.
    pub(in crate::node) fn available_state(&self) -> Option<StateSequence> {
        self.stored().replica()?.available(self.life())
    }
}
