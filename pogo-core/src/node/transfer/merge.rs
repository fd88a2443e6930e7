//! Applies received state records, and repairs the backend if it holds a losing entry or none (R9, R15).

use crate::{
    id::{BootId, ChildId},
    membership::{Expect, Put},
    node::{
        Node,
        child::Child,
        history::{Delivery, Entry, Life, Replica, Writer},
        outbox::Purpose,
        runs::{Local, Phase, StopCause},
        wire::{RecordError, state_key},
    },
    record::{Record, Stamp},
    spec::{Exclusivity, Handover},
};

impl Node {
    /// Applies a state record from the change feed or from a backend response.
    pub(in crate::node) fn merge_state(
        &mut self,
        id: &ChildId,
        record: &Record,
    ) -> Result<(), RecordError> {
        let Record { stamp, value } = record;
        let decoded = value.as_ref().map(|it| Entry::decode(stamp.version, it)).transpose()?;
        let (entry, recipient) = decoded.unzip();
        let recipient = recipient.flatten();
        let bytes = value.as_ref().map_or(0, bytes::Bytes::len);
        if !self.observe_stored(id, *stamp, (entry, bytes), recipient.is_some()) {
            return Ok(());
        }
        // A member of an older release sends a superseded instance's state through this record.
        if recipient == Some(self.boot)
            && let Some(entry) = Entry::read_addressed(record)
        {
            self.send_fork(id, &entry, self.boot, Delivery::ADDRESSED);
        }
        self.fence_if_outdated(id);
        self.repair_state(id);
        Ok(())
    }

    /// Applies the stored entry and its size to the replica, and retains the loser. Returns whether the record is new.
    pub(super) fn observe_stored(
        &mut self,
        id: &ChildId,
        stamp: Stamp,
        (entry, bytes): (Option<Entry>, usize),
        is_addressed: bool,
    ) -> bool {
        let Some(child) = self.children.entry(id) else { return false };
        let observer = child.observer();
        let replica = child.detail_mut().state.replica_mut();
        let is_new = replica.stamp() < Some(stamp);
        if is_new {
            replica.stored_bytes = bytes;
        }
        let loser = replica.observe(stamp, entry, observer);
        if let Some(loser) =
            loser.filter(|it| is_new && !(is_addressed && it.version == stamp.version))
        {
            self.retain_fork(id, &loser);
        }
        is_new
    }

    /// Writes this member's copy back if the backend holds something that the copy replaces.
    pub(super) fn repair_state(&mut self, id: &ChildId) {
        let Some(child) = self.children.get(id) else { return };
        let has_cas = self.session.has_compare_and_set();
        if child.desired().is_some()
            && let Some(replica) = child.detail().state.replica()
            && let Some((record, expect)) = replica.repair(child.life(), has_cas)
        {
            self.outbox
                .put(Put { key: state_key(id), record, expect }, Purpose::Repair(id.clone()));
        }
    }

    pub(in crate::node) fn on_repaired(&mut self, id: &ChildId) {
        if let Some(detail) = self.children.get_mut(id).and_then(Child::detail_if_any) {
            detail.state.is_repair_refused = false;
        }
        self.clear_store_error(id, false);
        self.delete_state_if_ended(id);
    }

    /// Handles a repair that conflicted with the record `found`. If that record was new, merging it has already
    /// repeated the repair.
    pub(in crate::node) fn on_repair_conflict(
        &mut self,
        id: &ChildId,
        put: &Put,
        found: Option<Stamp>,
    ) {
        if matches!(put.expect, Expect::Exactly(expected) if found < Some(expected))
            && let Some(child) = self.children.get_mut(id)
        {
            child.detail_mut().state.replica_mut().roll_back();
            self.repair_state(id);
        }
    }

    /// Records that the backend refused a repair. The outbox retries it.
    pub(in crate::node) fn on_repair_refused(&mut self, id: &ChildId) {
        if let Some(child) = self.children.get_mut(id) {
            child.detail_mut().state.is_repair_refused = true;
        }
    }

    /// Prepares for a snapshot in which state records may be older than the known ones.
    pub(in crate::node) fn roll_back_states(&mut self) {
        for id in self.children.ids() {
            let detail = self.children.get_mut(&id).and_then(Child::detail_if_any);
            if let Some(replica) = detail.and_then(|it| it.state.replica_if_any()) {
                replica.roll_back();
            }
        }
    }

    /// Handles a state record that the backend no longer has. If the child still needs it, writes back the copy or a
    /// marker that the checkpoint is missing.
    pub(in crate::node) fn on_state_absent(&mut self, id: &ChildId, is_rolled_back: bool) {
        let Some(child) = self.children.get_mut(id) else { return };
        let (life, exists) = (child.life(), child.desired().is_some());
        let is_live = child.live_spec().is_some();
        let Some(replica) = child.detail_if_any().and_then(|it| it.state.replica_if_any()) else {
            return;
        };
        // Without a rollback, the child may have been stopped, collected and created again.
        if (is_rolled_back && exists) || (is_live && replica.is_of_latest_start(life)) {
            replica.observe_absence();
            self.children.revisit(id);
            self.repair_state(id);
        } else {
            self.drop_shared(&state_key(id));
        }
    }

    /// Discards the state of a life that has just ended. `before` is the life that this member knew until now. If this
    /// member `is_responsible` or has a copy, it also deletes the records.
    pub(in crate::node) fn end_life(&mut self, id: &ChildId, before: Life, is_responsible: bool) {
        let Some(child) = self.children.get(id).filter(|it| it.life().after > before.after) else {
            return;
        };
        let life = child.life();
        let has_copy = child.detail().state.replica().is_some_and(Replica::has_copy);
        if is_responsible || has_copy {
            self.delete_state_if_ended(id);
        }
        if is_responsible {
            self.delete_forks_before(id, life);
        }
        if let Some(detail) = self.children.get_mut(id).and_then(Child::detail_if_any) {
            detail.state.holder_known();
            if let Some(replica) = detail.state.replica_if_any() {
                replica.end_life(life);
            }
        }
    }

    /// Deletes the stored state if its life has ended. No start would inherit it, except on an older release.
    pub(super) fn delete_state_if_ended(&mut self, id: &ChildId) {
        let Some(child) = self.children.get(id) else { return };
        let has_ended = child.live_spec().is_none() && child.life().after.is_some();
        let replica = child.detail().state.replica();
        if let Some(tombstone) = replica.and_then(|it| it.deletion(child.life(), has_ended)) {
            self.outbox.put_in_background(state_key(id), tombstone);
        }
    }

    /// Returns whether the child expects two instances to write, and merges their states itself.
    pub(super) fn allows_concurrent_writers(&self, local: &Local) -> bool {
        // A checkpoint found while rejoining comes from a failover, not from a start-first move.
        let overlaps = local.spec.handover == Handover::StartFirst && self.session.is_live();
        let can_diverge = !self.session.has_compare_and_set()
            && self.config.exclusivity_of(&local.spec) == Exclusivity::Available;
        let is_behind = local.state.progress().is_some_and(|it| it.is_behind);
        !is_behind && (overlaps || (can_diverge && local.state.merges()))
    }

    /// Stops the local run if another instance has stored state that replaces its own. The child then continues from
    /// that state.
    pub(super) fn fence_if_outdated(&mut self, id: &ChildId) {
        let Some(child) = self.children.get(id) else { return };
        let local = child.local().filter(|it| it.is_instance() && it.attempt > 0);
        let Some((local, head)) = local.zip(child.state_head()) else { return };
        let unused = Writer::default();
        let writer = local.state.progress().map_or(&unused, |it| &it.writer);
        let life = child.life_of(local);
        let may_continue =
            self.allows_concurrent_writers(local) && !writer.is_overruled(head, life);
        if may_continue || local.state.is_outdated() || !writer.is_outdated_by(head, life) {
            return;
        }
        let is_active = matches!(local.phase, Phase::Starting { .. } | Phase::Running { .. });
        let holder = child.reports().find(|it| it.is_holder()).map(|it| it.by);
        let by: BootId = holder.unwrap_or(head.version.author);
        if let Some(local) = self.children.get_mut(id).and_then(Child::local_mut) {
            local.state.progress_mut().is_outdated = true;
        }
        // Stop first, so that the error from `checkpoint` does not count as a failure of the child.
        if is_active {
            self.stop(id, StopCause::Superseded { by });
        }
        self.refuse_queued_checkpoint(id);
    }
}
