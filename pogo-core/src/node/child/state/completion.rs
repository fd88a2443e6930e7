//! Completion as an entry, so that a run ends only the history that it has seen (R4, R9).
//!
//! The entry is written and acknowledged like a checkpoint, and replaces the state. The mark in the spec record follows.
//! If the two disagree, the history decides:
//!
//! | The winning entry | The spec record | Action |
//! |---|---|---|
//! | Completes this spec version | Is live | The next instance completes the child instead of running it |
//! | Survives the completion that the mark names | Is complete | Any member makes the record live again |

use std::sync::Arc;

use bytes::Bytes;

use super::{
    alarm::{AlarmChange, changed_alarm},
    export::Export,
    machines::{Write, WriteKind},
    record_write::merge_and_put,
    write::{append_unawaited, observe_own, send_over},
};
use crate::{
    history::{History, Step, Writer},
    membership::Guarantee,
    mutant::is_mutated,
    node::{
        child::{Child, ChildView, Local},
        register,
        send_queue::ChildWrite,
        wire::{spec_key, state_key},
    },
    record::Stamp,
};

/// Begins the completion of the local instance's spec version.
pub(in crate::node::child) fn store_completion(view: &mut ChildView<'_>) -> Export {
    if !view.child.local().is_some_and(|local| needs_entry(view, local)) {
        return Export::Completed(None);
    }
    write_completion(view, view.child.stored().stamp())
}

/// Returns whether another instance may have stored something that the completion must not end.
fn needs_entry(view: &ChildView<'_>, local: &Local) -> bool {
    let child = &*view.child;
    let has_history = local.state.is_stateful()
        || !local.state.writing().is_idle()
        || child.state_head().is_some()
        || child.latest_alarm().at.is_some();
    has_history
        && !is_mutated("completion is unconditional")
        && !child.is_temporary()
        && child.live_spec().is_some_and(|(_, version)| version == local.version())
}

/// Writes the entry over the record `stored`, unless the instance has not seen the whole history.
pub(super) fn write_completion(view: &mut ChildView<'_>, stored: Option<Stamp>) -> Export {
    if !has_seen_history(view.child) {
        return Export::Finished(None);
    }

    if let Some(machines) = view.child.machines() {
        machines.writing.take_queued();
        machines.undoing.release();
    }

    let alarm = Some(changed_alarm(view, AlarmChange::Cancel));
    let write = Write::new(WriteKind::Completion, Bytes::new(), Step::Completion);
    send_over(view, Write { alarm, ..write }, stored);
    Export::Writing
}

fn has_seen_history(child: &Child) -> bool {
    child.local().is_some_and(|local| {
        let knows = |head| local.state.writing().writer().knows(head);
        !local.state.is_outdated()
            && !child.has_outlived(local)
            && child.state_head().is_none_or(knows)
    })
}

/// Handles the acknowledgement of the entry. A store has no other branch unless it has lost data, so the life ends there.
pub(super) fn on_acknowledged(view: &mut ChildView<'_>, completion: History) -> Export {
    // Redis can have two primaries, and the other one may have a branch that must survive.
    let guarantee =
        view.member.session.capabilities.as_ref().map(|capabilities| capabilities.compare_and_set);
    let may_have_rival = guarantee == Some(Guarantee::BestEffort)
        && view.child.local().is_some_and(|local| view.member.defers_to_store(local.spec()));
    let is_final = view.member.session.has_central_store()
        && !may_have_rival
        && !view.child.local().is_some_and(|local| local.state.loading().is_behind());
    Export::Completed((!is_final).then(|| Arc::new(completion)))
}

/// Handles an entry that the backend has rejected. Running the child again would repeat its work, so the entry is retried
/// in the background, and any other branch survives it.
pub(super) fn on_rejected(view: &mut ChildView<'_>) -> Option<Export> {
    if !has_seen_history(view.child) {
        return Some(Export::Finished(None));
    }

    let entry = append_unawaited(view, Bytes::new(), Step::Completion)?;
    let completion = Arc::new(entry.history.clone());
    observe_own(view, entry);
    Some(Export::Completed(Some(completion)))
}

/// Makes the local instance continue a completion whose writer has not marked the spec record. Returns whether there is one.
pub(in crate::node::child) fn inherit_completion(view: &mut ChildView<'_>) -> bool {
    let child = &mut *view.child;
    let replica = child.stored().replica().filter(|_| child.is_completion_unpublished());
    let writer = replica.map(|replica| Writer::new(replica, child.life()));
    let Some((writer, local)) = writer.zip(child.local_mut()) else {
        return false;
    };

    let machines = local.state.machines_mut();
    machines.writing.continue_from(writer);
    // The instance cannot know whether the first writer had the latest state.
    machines.loading.assume_behind();
    true
}

/// Makes a completed child live again if a branch has won that its completion has not seen.
pub(super) fn revive_if_survived(view: &mut ChildView<'_>) {
    if let Some((desired, head)) = view.child.desired().zip(view.child.state_head())
        && desired.completion().is_some_and(|completion| head.history.survives(completion))
        // An entry of a later spec version has merely overtaken that version's record.
        && head.history.life.at <= desired.life().at
        && let Some(record) = register::revived(desired)
    {
        view.note("completion undone: another instance has continued");
        merge_and_put(view, spec_key(view.id), record, ChildWrite::Background);
    }
}

/// Replaces the entry of a completed child with the tombstone of its life, of which gossip keeps a marker after garbage
/// collection (R19). Returns whether there was an entry.
pub(in crate::node) fn delete_completed(view: &mut ChildView<'_>) -> bool {
    let life = view.child.life().ended();
    let replica = view.child.stored().replica();
    let Some(tombstone) = replica.and_then(|replica| replica.deletion(life, false)) else {
        return false;
    };
    merge_and_put(view, state_key(view.id), tombstone, ChildWrite::Background);
    true
}
