//! Confirms that a run's state is the latest, so that the run may answer from it (R38).
//!
//! A commit is always a proof. On a store, a read that finds the instance's own entry is a cheaper one. If the read finds
//! anything else, a commit without changes decides, so the write path alone handles conflicts.

use super::{
    commit::{Outcome, respond, submit},
    fence::{has_ended_elsewhere, write_refusal},
    machines::{Commit, Waiters},
};
use crate::{
    id::RunId,
    node::{
        child::{ChildView, Effect, Local},
        send_queue::Lookup,
    },
    record::Stamp,
};

/// Begins the confirmation `number` of a run.
pub(in crate::node) fn on_confirm(view: &mut ChildView<'_>, run: RunId, number: u64) {
    let Some(local) = view.child.local().filter(|local| local.run() == Some(run)) else { return };
    // The inherited entry of a quorum child may exist only on a minority. A commit ranks it above any such entry.
    if view.member.state_quorum(local.spec()).is_some() || is_replaced(view, local) {
        confirm_by_commit(view, run, number);
    } else {
        let quorum = view.member.primary_side(local.spec());
        view.push(Effect::ReadState(Lookup::Stamp { id: view.id.clone(), run, number, quorum }));
    }
}

/// Handles the stamp that the read of a confirmation has found.
pub(in crate::node) fn on_stamp_read(
    view: &mut ChildView<'_>,
    run: RunId,
    number: u64,
    found: Option<Stamp>,
) {
    let Some(local) = view.child.local().filter(|local| local.run() == Some(run)) else { return };
    if found == view.child.stored().stamp()
        && is_at_stored(view, local)
        && !is_replaced(view, local)
    {
        respond(view, &Waiters::of_request(run, number), Outcome::Stored);
    } else {
        confirm_by_commit(view, run, number);
    }
}

/// Answers a confirmation with the result of a commit that changes nothing.
pub(in crate::node) fn confirm_by_commit(view: &mut ChildView<'_>, run: RunId, number: u64) {
    submit(view, Commit::unchanged(Waiters::of_request(run, number)));
}

fn is_replaced(view: &ChildView<'_>, local: &Local) -> bool {
    view.child.has_outlived(local)
        || has_ended_elsewhere(view, local)
        || write_refusal(view.member, local).is_some()
}

/// Returns whether the record that this member last saw has the state of `local`.
fn is_at_stored(view: &ChildView<'_>, local: &Local) -> bool {
    let writing = local.state.writing();
    let Some(head) = view.child.state_head() else { return !local.state.has_checkpoint() };
    // A run can inherit the write that its predecessor on this member has left in flight.
    writing.is_idle()
        && writing.writer().knows(head)
        && view.child.stored().stamp().is_some_and(|stamp| stamp.version == head.version)
}
