//! Writes the final state of an instance, and reports state that its successor will not receive (R7).

use std::{sync::Arc, time::Duration};

use bytes::Bytes;

use super::{
    fence::{NOT_OWNER, OUTDATED, allows_concurrent_writers},
    forks::{report_unmerged_forks, send_fork, store_fork},
    import::report_unused_announcement,
    machines::{Write, WriteKind},
    undo::{
        Oversized, discard_retained_state, may_restart_with_state, may_undo_stop, retain_state,
    },
    write::{append_unawaited, send},
};
use crate::{
    history::{Content, Delivery, History, Step},
    id::{BootId, StateSequence},
    node::{
        ExitReason, RunEnd, StateUsage,
        child::{AfterExport, Child, ChildView, Effect, Local, StopCause},
        register::Desired,
    },
};

/// A failed write of a final state is retried for this long before the stop is undone. Callers wait meanwhile.
const UNDO_AFTER: Duration = Duration::from_millis(500);

impl Child {
    /// Returns the state that `local` has last checkpointed or inherited, unless it was replaced.
    fn latest_state(&self, local: &Local) -> Option<Bytes> {
        let writing = local.state.writing();
        let stored = || self.state_head().filter(|head| writing.writer().knows(head))?.state();
        writing.unacknowledged().cloned().or_else(stored)
    }

    /// Returns whether the backend has `state` as a checkpoint, and no write of `local` or lost entry follows that.
    fn has_stored(&self, local: &Local, state: &Bytes) -> bool {
        let Some(head) = self.state_head() else { return false };
        let writing = local.state.writing();
        head.content == Content::Checkpoint
            && head.kind == local.spec().kind
            && writing.writer().is_at(head)
            && writing.is_idle()
            && !local.state.loading().is_behind()
            && self.stored().stamp().is_some_and(|stamp| stamp.version == head.version)
            && self.available_state() == Some(head.history.sequence())
            && head.state().as_ref() == Some(state)
    }
}

/// How far the final state of an instance has got.
#[derive(Debug)]
pub(in crate::node::child) enum Export {
    /// A write is in flight.
    Writing,
    /// Nothing is left to write. The successor must report a loss if it finds only a state older than this entry.
    Finished(Option<StateSequence>),
    /// The child is complete. If a concurrent branch may survive that, this is the entry that it must win against.
    Completed(Option<Arc<History>>),
    /// The state cannot be stored because of this error. It is retained for another attempt on this member (R30).
    Undone(String),
    /// The state is too large to store, so the child's new spec version must start on this member.
    TooLarge(Box<Oversized>),
}

/// Writes the final state, if there is any. Returns `None` if there is no local instance.
pub(in crate::node::child) fn store_final(
    view: &mut ChildView<'_>,
    state: Option<Bytes>,
    then: AfterExport,
) -> Option<Export> {
    let retained = view.child.machines().and_then(|machines| machines.undoing.release());
    let mut state = state.or(retained);

    if let Some(error) = state.as_ref().and_then(|state| view.member.size_error(state))
        && let Some(state) = state.take()
    {
        if may_undo_stop(view, then) {
            return Some(undo_stop(view, state, &error));
        }
        if may_restart_with_state(view, then) {
            return Some(Export::TooLarge(Oversized::of(view.child.local()?, state, error)));
        }
        view.report_state_lost(error);
    }

    export_storable(view, state, then)
}

fn export_storable(
    view: &mut ChildView<'_>,
    state: Option<Bytes>,
    then: AfterExport,
) -> Option<Export> {
    let child = &*view.child;
    let local = view.child.local()?;
    let recipient = if let AfterExport::Absorb { by } = then { Some(by) } else { None };

    // A commit that is still in flight could otherwise arrive after the successor's read.
    let may_flush =
        recipient.is_none() && !local.state.is_outdated() && child.keeps_state_of(local);
    let writing = local.state.writing();
    let pending = writing.unacknowledged().filter(|_| may_flush).cloned();
    if state.is_none() && may_flush && writing.unacknowledged_alarm().is_some() {
        let kind = WriteKind::Flush { give_up_at: view.member.now.mono + UNDO_AFTER };
        return Some(begin_export(view, Write::of_changes(kind, pending, None)));
    }

    let state = state.or(pending);
    // A losing instance has nothing to lose if it hands over its last checkpoint.
    let is_loser =
        local.state.is_outdated() || (recipient.is_some() && !local.state.merging().merges());
    let state = state.filter(|state| !is_loser || Some(state) != writing.checkpoint());
    // A terminated child has no successor to inherit the state.
    let Some(state) = state.filter(|_| child.keeps_state_of(local)) else {
        // Announce the stored state, even if it is missing, so that the successor waits for it or reports the loss.
        return Some(Export::Finished(child.available_state()));
    };

    // As a checkpoint, idle state also survives a crash after the child has woken up.
    let is_checkpoint = local.state.has_checkpoint() || then == AfterExport::Idle;
    let content = if is_checkpoint { Content::Checkpoint } else { Content::Handover };
    let kind = WriteKind::Final { undo_at: view.member.now.mono + UNDO_AFTER };
    Some(if local.state.is_outdated() {
        export_outdated(view, state, content)
    } else if let Some(to) = recipient.filter(|_| !has_winning_history(view, local)) {
        export_superseded(view, state, content, to)
    } else if then == AfterExport::Idle && view.member.state_quorum(local.spec()).is_some() {
        // No successor confirms this state, so a minority must not take it for stored.
        begin_export(view, Write::new(kind, state, Step::Checkpoint))
    } else if then == AfterExport::Idle && child.has_stored(local, &state) {
        Export::Finished(child.available_state())
    } else {
        begin_export(view, Write::new(kind, state, Step::Final(content)))
    })
}

/// Returns whether the stored checkpoint comes from `local`, so that even a duplicate that survives `local` will
/// continue from its state.
fn has_winning_history(view: &ChildView<'_>, local: &Local) -> bool {
    let writer = local.state.writing().writer();
    !allows_concurrent_writers(view.member, local)
        && writer.has_committed()
        && view.child.state_head().is_some_and(|head| writer.knows(head))
}

/// Sends `write` in place of the unacknowledged commits, with their alarm change.
fn begin_export(view: &mut ChildView<'_>, write: Write) -> Export {
    let write = Write { alarm: view.child.unacknowledged_alarm(), ..write };
    if let Some(machines) = view.child.machines() {
        machines.writing.take_queued();
    }
    send(view, write);
    Export::Writing
}

/// Retains the final state of an instance that must not replace the stored state.
fn export_outdated(view: &mut ChildView<'_>, state: Bytes, content: Content) -> Export {
    if let Some(entry) = append_unawaited(view, state, Step::Fork(content)) {
        store_fork(view, &entry);
    }
    view.report_state_lost(OUTDATED);
    Export::Finished(view.child.available_state())
}

/// Passes the final state of a superseded instance to the surviving one on the member `to`.
fn export_superseded(
    view: &mut ChildView<'_>,
    state: Bytes,
    content: Content,
    to: BootId,
) -> Export {
    if let Some(entry) = append_unawaited(view, state, Step::Fork(content)) {
        send_fork(view, &entry, to, Delivery::ADDRESSED);
    }
    Export::Finished(None)
}

/// Retains `state` for another attempt. The child is unhealthy until the backend stores its state (R30).
pub(super) fn undo_stop(view: &mut ChildView<'_>, state: Bytes, error: &str) -> Export {
    view.push(Effect::CancelStateWrites);
    retain_state(view, state, error);
    Export::Undone(error.to_owned())
}

/// Handles a final state that will never be acknowledged.
pub(super) fn fail_export(view: &mut ChildView<'_>, write: Write, reason: &str) -> Option<Export> {
    if may_undo_stop(view, view.child.exporting()?) {
        return Some(undo_stop(view, write.state, reason));
    }
    view.report_state_lost(reason);
    Some(Export::Finished(None))
}

/// Drops the unsent writes of an instance that is about to be removed, and reports the state that is lost with it.
pub(in crate::node::child) fn abandon(view: &mut ChildView<'_>) {
    report_unused_announcement(view);
    if view.child.local().is_some_and(|local| !local.state.writing().is_idle()) {
        view.push(Effect::CancelStateWrites);
    }
    discard_retained_state(view);
}

/// Returns whether another instance has completed the child without the checkpoints of `local`. A member that joins a
/// restored store first cannot know that it lacks them (R15).
fn is_completed_after_data_loss(view: &ChildView<'_>, local: &Local) -> bool {
    let is_complete =
        |desired: &Desired| desired.spec().is_none() && desired.written_spec().is_some();
    local.taken() < view.member.session.recovers_until
        && local.state.has_checkpoint()
        && !local.state.is_outdated()
        && view.child.desired().is_some_and(is_complete)
}

/// Reports a loss if a run ended with state that its successor will not receive.
/// `cause` is `None` if the run was not asked to stop.
pub(in crate::node::child) fn check_at_exit(
    view: &mut ChildView<'_>,
    cause: Option<StopCause>,
    end: &RunEnd,
) {
    if cause == Some(StopCause::Terminated)
        && !view.child.local().is_some_and(|local| view.child.keeps_state_of(local))
    {
        if view.child.local().is_some_and(|local| is_completed_after_data_loss(view, local)) {
            view.report_state_lost(
                "the backend lost data, and another instance completed the child from an older state",
            );
        }
        return;
    }

    report_unmerged_forks(view);
    let Some(local) = view.child.local() else { return };
    let state = &local.state;

    let discarded_because = match cause {
        None if !view.member.is_leaving() => {
            Some(format!("the run ended without a stop request: {}", end.reason))
        }
        Some(StopCause::StartTimeout) => Some("the run did not become ready in time".to_owned()),
        Some(StopCause::OwnershipLost) => Some(NOT_OWNER.to_owned()),
        Some(StopCause::NameTaken) => Some("another process has taken this member's name".into()),
        None | Some(_) => None,
    };
    let loss = if let Some(handed_over) = &end.state {
        discarded_because.filter(|_| view.child.latest_state(local).as_ref() != Some(handed_over))
    } else if discarded_because.is_some()
        || state.has_checkpoint()
        || state.is_outdated()
        || state.is_retained()
    {
        None
    } else {
        match (state.loading().usage(), &end.reason) {
            (Some(StateUsage::Stateless | StateUsage::Undecodable), _) => None,
            (_, ExitReason::Failed(_) | ExitReason::Panicked(_)) => Some(end.reason.to_string()),
            (Some(StateUsage::Unsaved), ExitReason::Aborted) if state.is_volatile() => {
                Some("the grace period ended before the child called `hand_over`".to_owned())
            }
            (Some(StateUsage::Unsaved), ExitReason::Normal) => {
                Some("`hand_over` returned an error".to_owned())
            }
            _ => None,
        }
    };

    if let Some(reason) = loss {
        view.report_state_lost(reason);
    }
}
