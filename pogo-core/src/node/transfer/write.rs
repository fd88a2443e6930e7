//! Writes an instance's checkpoints and its final state, one at a time.
//!
//! With compare-and-set, each write is conditional on the last record that this member saw. After a conflict the stored
//! record is merged, which makes the instance outdated if necessary. Otherwise the write is repeated.

use std::num::NonZeroU32;

use super::instance_state::Write;
use crate::{
    id::{ChildId, StateSequence},
    membership::{Expect, MembershipError, Put},
    node::{
        Feature, Node,
        child::Child,
        history::{Author, Draft, Entry, Step},
        outbox::Purpose,
        wire::state_key,
    },
    record::{Record, Stamp},
    spec::{ChildSpec, Exclusivity, limits::STATE_BYTES},
};

impl Node {
    /// Returns how many members must have a checkpoint of `spec`, if the backend does not decide that itself.
    pub(in crate::node) fn state_quorum(&self, spec: &ChildSpec) -> Option<NonZeroU32> {
        let Exclusivity::Quorum { size } = self.config.exclusivity_of(spec) else { return None };
        self.session.capabilities.as_ref()?.quorum_records.then_some(size)
    }

    /// Returns an error message if `state` is too large to store.
    pub(super) fn size_error(&self, state: &[u8]) -> Option<String> {
        let limit = self.session.capabilities.as_ref().map_or(STATE_BYTES, |it| it.max_value_bytes);
        let (len, limit) = (state.len(), limit.min(STATE_BYTES));
        (len > limit)
            .then(|| format!("the state has {len} bytes, but the backend allows at most {limit}"))
    }

    /// Issues the local instance's next entry, with a stamp above the known record and `found`.
    pub(super) fn append(
        &mut self,
        id: &ChildId,
        write: &Write,
        found: Option<Stamp>,
    ) -> Option<Entry> {
        let has_older_member = !self.members.all_support(Feature::StateHistory)
            || self.session.older_member_until > self.now.mono;
        let child = self.children.get_mut(id)?;
        let life = child.life_of(child.local()?);
        let detail = child.detail_mut();
        let (local, replica) = (detail.local.as_deref_mut()?, detail.state.replica_mut());
        let author = Author { boot: self.boot, launched: local.state.launched, has_older_member };
        let (kind, state) = (local.spec.kind.clone(), write.state.clone());
        let draft = Draft { kind, life, step: write.step, state };
        let stored = replica.stamp().max(found);
        let entry = local.state.progress_mut().writer.append(replica, draft, author, stored);
        entry.inspect_err(|_| self.bug("cannot serialize a child's state")).ok()
    }

    /// Sends `write` in place of the local instance's current one.
    pub(super) fn write_state(&mut self, id: &ChildId, write: Write) {
        let stored = self.children.get(id).and_then(|it| it.detail().state.stamp());
        self.write_state_over(id, write, stored);
    }

    fn write_state_over(&mut self, id: &ChildId, mut write: Write, stored: Option<Stamp>) {
        let Some(entry) = self.append(id, &write, stored) else { return };
        let record = write
            .legacy_recipient
            .map_or_else(|| entry.to_record(), |to| entry.to_legacy_record(to));
        let needs_quorum = write.step == Step::QuorumCheckpoint;
        let local = self.children.get(id).and_then(Child::local).filter(|_| needs_quorum);
        let quorum = local.and_then(|it| self.state_quorum(&it.spec));
        let expect = if self.session.has_compare_and_set() {
            stored.map_or(Expect::Absent, Expect::Exactly)
        } else {
            Expect::Newer
        };
        let Some((record, local)) =
            record.zip(self.children.get_mut(id).and_then(Child::local_mut))
        else {
            return;
        };
        write.sequence = entry.history.sequence();
        let purpose = Purpose::State { id: id.clone(), sequence: write.sequence, quorum };
        local.state.progress_mut().write = Some(write);
        self.outbox.put(Put { key: state_key(id), record, expect }, purpose);
    }

    /// Returns the local instance's write, unless a later one has replaced the attempt `sequence`.
    fn current_write(
        &mut self,
        id: &ChildId,
        sequence: StateSequence,
    ) -> Option<&mut Option<Write>> {
        let write = &mut self.children.get_mut(id)?.local_mut()?.state.progress_if_any()?.write;
        Some(write).filter(|it| it.as_ref().is_some_and(|it| it.sequence == sequence))
    }

    /// Records an attempt that failed and can be retried. Returns whether the instance still waits for it.
    pub(in crate::node) fn on_state_write_failed(
        &mut self,
        id: &ChildId,
        sequence: StateSequence,
        (error, may_have_applied): (&str, bool),
    ) -> bool {
        let now = self.now.mono;
        let Some(Some(write)) = self.current_write(id, sequence) else { return false };
        write.may_have_applied |= may_have_applied;
        let overdue = (write.undo_at <= now).then(|| write.state.clone());
        let is_undone = |_: &_| self.exporting(id).is_some_and(|then| self.may_undo_stop(id, then));
        overdue.filter(is_undone).map(|state| self.undo_stop(id, state, error)).is_none()
    }

    /// Drops the unsent attempts of an instance that is about to be removed.
    pub(in crate::node) fn abandon_state_write(&mut self, id: &ChildId) {
        let progress =
            self.children.get(id).and_then(Child::local).and_then(|it| it.state.progress());
        if progress.is_some_and(|it| it.write.is_some()) {
            self.outbox.cancel_state_writes(id);
        }
    }

    /// Makes an entry of this member its copy, or retains the entry if it has already lost.
    pub(super) fn observe_own(&mut self, id: &ChildId, entry: Entry, is_acknowledged: bool) {
        let Some(child) = self.children.get_mut(id) else { return };
        let observer = child.observer();
        let replica = child.detail_mut().state.replica_mut();
        if let Some(loser) = replica.observe_own(entry, is_acknowledged, observer) {
            self.retain_fork(id, &loser);
        }
        self.repair_state(id);
    }

    /// Handles a write that the backend has acknowledged. Its record has already been merged.
    pub(in crate::node) fn on_state_written(
        &mut self,
        id: &ChildId,
        sequence: StateSequence,
        record: &Record,
    ) {
        let write = self.current_write(id, sequence).and_then(Option::take);
        let Some(entry) = Entry::read(record) else { return };
        if write.is_some() {
            self.clear_store_error(id, true);
        }
        match write {
            Some(write) if matches!(write.step, Step::Checkpoint | Step::QuorumCheckpoint) => {
                self.on_checkpoint_stored(id, write, entry);
            }
            Some(write) if write.legacy_recipient.is_some() => self.on_exported(id, sequence),
            write => {
                self.observe_own(id, entry, false);
                if write.is_some() {
                    self.on_exported(id, sequence);
                }
            }
        }
        self.delete_state_if_ended(id);
    }

    /// Handles a write that conflicted with the record `found`, which has already been merged.
    pub(in crate::node) fn on_state_conflict(
        &mut self,
        id: &ChildId,
        sequence: StateSequence,
        put: &Put,
        found: Option<Stamp>,
    ) {
        let head = self.children.get(id).and_then(Child::state_head);
        let is_inherited = head.zip(Entry::read(&put.record)).is_some_and(|(head, entry)| {
            head.version != entry.version && head.history.descends_from(&entry.history)
        });
        // An earlier attempt was applied, and another instance has continued from it.
        if is_inherited && self.session.has_compare_and_set() {
            return self.on_state_written(id, sequence, &put.record);
        }
        let Some(write) = self.current_write(id, sequence).and_then(Option::take) else { return };
        let Some((child, local)) = self.children.get(id).and_then(|it| Some((it, it.local()?)))
        else {
            return;
        };
        if !local.state.is_outdated() && !child.has_outlived(local) {
            self.write_state_over(id, write, found);
        } else if write.waiters.is_some() {
            self.on_checkpoint_overtaken(id, write);
        } else {
            self.export_again(id, write.state);
        }
    }

    /// Handles a write that the backend has rejected permanently.
    pub(in crate::node) fn on_state_refused(
        &mut self,
        id: &ChildId,
        sequence: StateSequence,
        error: &MembershipError,
    ) {
        match self.current_write(id, sequence).and_then(Option::take) {
            Some(write) if write.waiters.is_some() => {
                self.fail_checkpoint(id, write, &error.to_string());
            }
            Some(write) => self.on_export_refused(id, write, &error.to_string()),
            None => {}
        }
    }
}
