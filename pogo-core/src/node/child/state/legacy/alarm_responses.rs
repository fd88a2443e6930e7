//! Finishes a commit that has waited for the record `alarm/<id>`, because a member of 0.3.0 is live.

use super::super::{
    acknowledge::acknowledge_commit,
    commit::{Outcome, finish_commit},
    machines::{Write, WriteKind},
};
use crate::{node::child::ChildView, record::Stamp, spec::Handover};

fn finish_copy(view: &mut ChildView<'_>, copy: Stamp) -> Option<Write> {
    view.child.machines()?.writing.finish_copy(copy)
}

/// Handles an awaited copy that the backend has stored, or has rejected permanently.
pub(in crate::node::child) fn on_copy_written(
    view: &mut ChildView<'_>,
    stamp: Stamp,
    refusal: Option<&str>,
) {
    if let Some(Write { kind: WriteKind::Commit(waiters), .. }) = finish_copy(view, stamp) {
        finish_commit(view, &waiters, refusal.map_or(Outcome::Stored, Outcome::Unknown));
    }
}

/// Repeats an awaited copy above the record of an earlier holder. It must not replace the alarm of a successor.
pub(in crate::node::child) fn on_copy_conflict(view: &mut ChildView<'_>, stamp: Stamp) {
    let overlaps = view.is_owner()
        && view.child.local().is_some_and(|local| local.spec().handover == Handover::StartFirst);
    if view.child.is_held_elsewhere() && !overlaps {
        on_copy_written(view, stamp, Some("another instance has set a newer alarm"));
    } else if let Some(write) = finish_copy(view, stamp) {
        acknowledge_commit(view, write);
    }
}
