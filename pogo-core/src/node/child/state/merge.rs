//! Applies received state records, and repairs the backend if it holds a losing entry or none (R9, R15).

use super::{
    fence::{Fenced, fence_if_outdated},
    forks::{delete_forks_before, retain_fork},
    older_data::receive_state,
    record_write::{put, put_if_newer},
    stored::StoredState,
    undo::clear_store_error,
};
use crate::{
    history::{Entry, Replica, SpecPosition},
    id::BootId,
    membership::{Expect, Put},
    node::{
        child::{ChildView, Effect, Phase},
        send_queue::ChildWrite,
        wire::{RecordError, state_key},
    },
    record::{Record, Stamp},
};

/// A decoded state record.
#[derive(Debug)]
pub(in crate::node) struct Received<'a> {
    record: &'a Record,
    /// `None` is a tombstone.
    entry: Option<Entry>,
    /// The member whose instance should merge the state.
    recipient: Option<BootId>,
}

impl<'a> Received<'a> {
    pub(in crate::node) fn decode(record: &'a Record) -> Result<Self, RecordError> {
        let decoded = record.value.as_ref().map(|value| Entry::decode(record.stamp.version, value));
        let (entry, recipient) = decoded.transpose()?.unzip();
        Ok(Self { record, entry, recipient: recipient.flatten() })
    }

    pub(in crate::node) const fn recipient(&self) -> Option<BootId> {
        self.recipient
    }
}

/// Applies a state record from the change feed or from a backend response.
pub(in crate::node::child) fn merge(
    view: &mut ChildView<'_>,
    received: Received<'_>,
) -> Option<Fenced> {
    let Received { record, entry, recipient } = received;
    let bytes = record.value.as_ref().map_or(0, bytes::Bytes::len);
    if !observe_stored(view, record.stamp, entry, bytes, recipient.is_some()) {
        return None;
    }

    if recipient == Some(view.member.boot) {
        receive_state(view, record);
    }
    repair(view);
    fence_if_outdated(view)
}

/// Applies the stored entry and its size to the replica, and retains the loser. Returns whether the record is new.
pub(super) fn observe_stored(
    view: &mut ChildView<'_>,
    stamp: Stamp,
    entry: Option<Entry>,
    bytes: usize,
    is_addressed: bool,
) -> bool {
    // Every member sees every checkpoint, so those of a running child must not cause events.
    let may_change_status = view.child.suspension().is_some()
        || view.child.rare().alarm.is_some()
        || !view.child.is_ready();
    view.push(if may_change_status { Effect::Changed } else { Effect::Revisit });

    let observer = view.child.observer(view.member);
    let replica = view.child.stored_mut().replica_mut();
    let is_new = replica.stamp() < Some(stamp);
    if is_new {
        replica.stored_bytes = bytes;
    }

    let loser = replica.observe(stamp, entry, observer);
    let is_addressed_state = |loser: &Entry| is_addressed && loser.version == stamp.version;
    if let Some(loser) = loser.filter(|loser| is_new && !is_addressed_state(loser)) {
        retain_fork(view, &loser);
    }
    is_new
}

/// Writes this member's copy back if the backend holds something that the copy replaces.
pub(super) fn repair(view: &mut ChildView<'_>) {
    let has_cas = view.member.session.has_compare_and_set();
    if view.child.desired().is_some()
        && let Some(replica) = view.child.stored().replica()
        && let Some((record, expect)) = replica.repair(view.child.life(), has_cas)
    {
        put(view, Put { key: state_key(view.id), record, expect }, ChildWrite::Repair);
    }
}

pub(in crate::node) fn on_repaired(view: &mut ChildView<'_>) {
    clear_store_error(view, false);
    delete_if_ended(view);
}

/// Handles a repair that conflicted with the record `found`. If that record was new, merging it has already
/// repeated the repair.
pub(in crate::node) fn on_repair_conflict(
    view: &mut ChildView<'_>,
    put: &Put,
    found: Option<Stamp>,
) {
    if matches!(put.expect, Expect::Exactly(expected) if found < Some(expected)) {
        view.child.stored_mut().replica_mut().roll_back();
        repair(view);
    }
}

/// Handles a state record that the backend no longer has. If the child still needs it, writes back the copy or a
/// marker that the checkpoint is missing.
pub(in crate::node) fn on_absent(view: &mut ChildView<'_>, is_rolled_back: bool) {
    let child = &mut *view.child;
    let life = child.life();
    let exists = child.desired().is_some();
    let is_live = child.live_spec().is_some();
    let Some(replica) = child.stored_if_any().and_then(StoredState::replica_if_any) else {
        return;
    };

    // Without a rollback, the child may have been stopped, collected and created again.
    if (is_rolled_back && exists) || (is_live && replica.is_of_latest_start(life)) {
        replica.observe_absence();
        view.effects.extend([Effect::Changed, Effect::Revisit]);
        repair(view);
    } else {
        child.stored_mut().forget();
        child.tidy();
    }
}

/// Discards the state of a life that has just ended. If this member `is_responsible` or has a copy, it also deletes
/// the records.
pub(in crate::node) fn end_life(view: &mut ChildView<'_>, is_responsible: bool) {
    let life = view.child.life();
    if let Some(local) = view.child.local_mut()
        && life.has_outlived(SpecPosition::of(local.version()))
    {
        local.state.end_life();
    }

    if is_responsible || view.child.stored().replica().is_some_and(Replica::has_copy) {
        delete_if_ended(view);
    }
    if is_responsible {
        delete_forks_before(view, life);
    }

    if let Some(stored) = view.child.stored_if_any() {
        stored.holder_known();
        if let Some(replica) = stored.replica_if_any() {
            replica.end_life(life);
        }
    }
}

/// Deletes the stored state if its life has ended.
pub(in crate::node::child) fn delete_if_ended(view: &mut ChildView<'_>) {
    // Until the mark of a completion is stored, a successor needs the entry. Without it, the child would run again.
    if view.child.local().is_some_and(|local| matches!(local.phase(), Phase::Done { until: None }))
    {
        return;
    }

    let life = view.child.life();
    let replica = view.child.stored().replica();
    let has_ended = view.child.live_spec().is_none() && life == life.ended();
    if let Some(tombstone) = replica.and_then(|replica| replica.deletion(life, has_ended)) {
        put_if_newer(view, state_key(view.id), tombstone, ChildWrite::Background);
    }
}
