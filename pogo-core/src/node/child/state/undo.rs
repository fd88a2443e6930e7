//! Undoes a voluntary stop whose state cannot be stored: the child continues on this member with that state (R30).

use bytes::Bytes;

use super::machines::StoreFailure;
use crate::{
    history::Writer,
    node::{
        child::{AfterExport, ChildView, Local},
        cluster::Leaving,
    },
    spec::Restart,
};

/// A state that is too large to store, on its way to the next instance on this member.
#[derive(Debug)]
pub(in crate::node::child) struct Oversized {
    state: Bytes,
    error: String,
    /// The writer of a checkpoint that is still in flight, which must not make the new instance outdated.
    writer: Option<Writer>,
}

impl Oversized {
    pub(super) fn of(local: &Local, state: Bytes, error: String) -> Box<Self> {
        let writing = local.state.writing();
        let writer = (!writing.is_idle()).then(|| writing.writer().clone());
        Box::new(Self { state, error, writer })
    }
}

/// Returns whether the state of `local` may be used for another run on this member.
fn may_stay(view: &ChildView<'_>, local: &Local) -> bool {
    view.child.suspension().is_none()
        && !local.state.is_outdated()
        && view.member.leaving != Leaving::Now
        && !view.member.session.is_displaced
}

/// Returns whether the child may stay on this member instead of `then`.
pub(super) fn may_undo_stop(view: &ChildView<'_>, then: AfterExport) -> bool {
    let Some(local) = view.child.local() else { return false };
    matches!(then, AfterExport::Release { .. } | AfterExport::Drop | AfterExport::Idle)
        && view.child.live_spec().is_some_and(|(_, version)| version == local.version())
        && !view.child.is_rejected_by(view.member.boot)
        && local.spec().restart != Restart::Temporary
        && may_stay(view, local)
}

/// Returns whether the child's new spec version may start on this member, to inherit a state that is too large.
pub(super) fn may_restart_with_state(view: &ChildView<'_>, then: AfterExport) -> bool {
    let child = &*view.child;
    let Some(((spec, version), local)) = child.live_spec().zip(child.local()) else { return false };

    let is_replaced = matches!(then, AfterExport::Release { .. } | AfterExport::Drop)
        && version != local.version()
        && !child.is_held_elsewhere()
        && (&spec.kind, spec.resolved_exclusivity(), &spec.placement)
            == (&local.spec().kind, local.spec().resolved_exclusivity(), &local.spec().placement);

    (then == AfterExport::Restart || is_replaced)
        && !child.has_outlived(local)
        && may_stay(view, local)
}

/// Gives a new local instance the state of its predecessor.
pub(in crate::node::child) fn carry_over(view: &mut ChildView<'_>, oversized: Oversized) {
    retain_state(view, oversized.state, &oversized.error);
    if let Some((writer, machines)) = oversized.writer.zip(view.child.machines()) {
        machines.writing.continue_from(writer);
    }
}

/// Returns whether a run that exited by itself during a drain must restart with backoff. That is so after an undone
/// stop, because a handover could be undone again immediately. The next attempt then inherits `state`.
pub(in crate::node::child) fn stays_after_exit(
    view: &mut ChildView<'_>,
    state: Option<&Bytes>,
) -> bool {
    may_undo_stop(view, AfterExport::Drop)
        && view.child.machines().is_some_and(|machines| machines.undoing.stays_after_exit(state))
}

/// Keeps state in memory for the next attempt of the local instance.
pub(super) fn retain_state(view: &mut ChildView<'_>, state: Bytes, error: &str) {
    let Some(local) = view.child.local_mut() else { return };
    let member = view.member;
    let failure = StoreFailure {
        reason: format!("its state cannot be stored, so it stays on this member: {error}"),
        is_too_large: member.size_error(&state).is_some(),
    };

    let machines = local.state.machines_mut();
    machines.undoing.undo(state, failure, member.now.mono, member.config.restart.quarantine_retry);
    machines.writing.cancel();
}

/// Ends the report of an undone stop after a successful write.
pub(super) fn clear_store_error(view: &mut ChildView<'_>, has_state: bool) {
    if view.child.machines().is_some_and(|machines| machines.undoing.on_written(has_state)) {
        view.publish();
    }
}

/// Lets a drain try again immediately to store the state of a child whose stop was undone.
pub(in crate::node) fn allow_store_attempt(view: &mut ChildView<'_>) {
    if let Some(machines) = view.child.machines() {
        machines.undoing.allow_attempt(view.member.now.mono);
    }
}

/// Reports a loss if the local instance has retained state that no run will inherit.
pub(super) fn discard_retained_state(view: &mut ChildView<'_>) {
    let retained = view.child.machines().and_then(|machines| machines.undoing.release());
    if retained.is_some() && view.child.live_spec().is_some() {
        view.report_state_lost(
            "the state could not be stored, and this member no longer owns the child",
        );
    }
}
