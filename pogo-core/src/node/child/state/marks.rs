//! Marks a child as started, complete, idle or woken in its spec record, and stores its crash count.
//!
//! The version of the spec orders these writes. A child with a history is marked as complete only after
//! `completion` has stored that in the history.

use std::sync::Arc;

use super::record_write::{merge_and_put, put, put_if_newer};
use crate::{
    history::History,
    id::{BootId, StateSequence},
    membership::{Expect, Put},
    node::{
        child::{ChildView, Effect, Local},
        register::{self, Desired},
        send_queue::ChildWrite,
        wire::{crashes_key, spec_key, to_json},
    },
    record::{Record, Stage, Stamp},
};

/// The maximum number of characters of a stored error.
const FAILURE_CHARS: usize = 1_024;

/// Writes the at-most-once start marker of a temporary child (R5).
pub(in crate::node::child) fn reserve_single_start(view: &mut ChildView<'_>) {
    let Some(record) = view.child.staged_record(Stage::Spent(view.member.boot)) else { return };
    let expect = if view.member.session.has_compare_and_set() {
        Expect::Exactly(Stamp { stage: Stage::Live, ..record.stamp })
    } else {
        Expect::Newer
    };
    put(view, Put { key: spec_key(view.id), record, expect }, ChildWrite::StartMarker);
}

/// Marks the desired spec version as complete (R4). Returns `false` if the child has no spec record.
pub(in crate::node::child) fn mark_complete(
    view: &mut ChildView<'_>,
    completion: Option<Arc<History>>,
) -> bool {
    let Some(record) = completion_record(view, completion) else { return false };
    merge_and_put(view, spec_key(view.id), record, ChildWrite::Completion);
    true
}

/// Returns the record that marks the child as finished, with the error that ended it.
fn completion_record(view: &ChildView<'_>, completion: Option<Arc<History>>) -> Option<Record> {
    // A run that ends by itself still has its instance.
    let is_interrupted = !view.child.has_instance();
    let failure = view.child.local().and_then(|local| local.extras().failure.as_deref());
    let failure = failure.or_else(|| is_interrupted.then_some("it was stopped before it finished"));
    let failure = failure.zip(view.member.session.me.as_ref()).map(|(text, me)| {
        Arc::new((me.name.clone(), text.chars().take(FAILURE_CHARS).collect::<String>()))
    });
    register::finished(view.child.desired()?, failure, completion)
}

/// Gives the spec version that the local instance has adopted the stage of its `former` version.
pub(in crate::node::child) fn copy_mark(
    view: &mut ChildView<'_>,
    former: Stage,
    completion: Option<Arc<History>>,
) {
    let key = spec_key(view.id);
    if view.child.local().is_some_and(Local::is_reserving_start)
        && former != Stage::Done
        && let Some(record) = view.child.desired().and_then(Desired::to_record)
    {
        return put_if_newer(view, key, record, ChildWrite::StartMarker);
    }

    let record = match former {
        Stage::Live => None,
        Stage::Spent(_) => view.child.staged_record(former),
        Stage::Done => completion_record(view, completion),
    };
    if let Some(record) = record {
        merge_and_put(view, key, record, ChildWrite::Background);
    }
}

/// Marks the child as idle. Its state is stored under the sequence number `state` (R32).
pub(in crate::node::child) fn mark_idle(
    view: &mut ChildView<'_>,
    state: Option<StateSequence>,
    is_undecodable: bool,
) {
    update_spec(view, |known, me, time| register::idle(known, state, is_undecodable, me, time));
}

/// Announces the checkpoint `lost`, so that every later start waits for it (R9).
pub(in crate::node) fn announce_loss(view: &mut ChildView<'_>, lost: StateSequence) {
    update_spec(view, |known, me, time| register::announcing(known, lost, me, time));
}

/// Removes the idle mark.
pub(super) fn wake(view: &mut ChildView<'_>) {
    update_spec(view, register::woken);
}

/// Resumes a child whose hold has expired (R41).
pub(in crate::node) fn end_hold(view: &mut ChildView<'_>) {
    update_spec(view, register::released);
}

fn update_spec(
    view: &mut ChildView<'_>,
    update: impl FnOnce(&Desired, BootId, u64) -> Option<Record>,
) {
    let time = view.generators.hlc.tick(view.member.now.wall);
    let known = view.child.desired();
    let Some(record) = known.and_then(|desired| update(desired, view.member.boot, time)) else {
        return view.bug("cannot serialize a stored spec");
    };

    // With the stamp, a store need not read the record first. If it has an older one, the write is repeated.
    let stamp = known.map(Desired::stamp).filter(|_| view.member.session.has_compare_and_set());
    let key = spec_key(view.id);
    let expect = stamp.map_or(Expect::Newer, Expect::Exactly);
    view.push(Effect::Merge(key.clone(), record.clone()));
    put(view, Put { key, record, expect }, ChildWrite::Background);
}

/// Writes the member crashes that are attributed to the child (R11).
pub(in crate::node) fn store_crashes(view: &mut ChildView<'_>) {
    let value = view.child.detail().crashes.to_record().and_then(|crashes| to_json(&crashes).ok());
    let record = view.generators.new_record(view.member.now, view.member.boot, value);
    put_if_newer(view, crashes_key(view.id), record, ChildWrite::Crashes);
}
