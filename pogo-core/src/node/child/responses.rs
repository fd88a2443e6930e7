//! Passes what the backend delivers to the `state` machine, and that machine's results to `run`.

use super::{
    ChildView, Local, StopCause, run,
    state::{self, AfterSummary, Export, Fenced, Received, Retry},
};
use crate::{
    history::StateSummary,
    id::StateSequence,
    membership::{MembershipError, Put},
    node::send_queue::ChildWrite,
    record::{Record, Stamp},
};

pub(in crate::node) fn on_state_record(view: &mut ChildView<'_>, received: Received<'_>) {
    let fenced = state::merge(view, received);
    stop_if_fenced(view, fenced);
}

pub(in crate::node) fn on_state_summary(view: &mut ChildView<'_>, summary: &StateSummary) {
    let AfterSummary { fenced, is_reading } = state::merge_summary(view, summary);
    stop_if_fenced(view, fenced);
    if is_reading {
        run::set_awaits_state(view, true);
    }
}

fn stop_if_fenced(view: &mut ChildView<'_>, fenced: Option<Fenced>) {
    let Some(Fenced { by }) = fenced else { return };
    // Stop first, so that the error from `checkpoint` does not count as a failure of the child.
    if view.child.local().is_some_and(Local::is_active) {
        run::request_stop(view, StopCause::Superseded { by });
    }
    state::refuse_queued_commit(view);
}

pub(in crate::node) fn on_state_read(view: &mut ChildView<'_>, read: u64, found: Option<Record>) {
    if state::on_read(view, read, found) {
        run::set_awaits_state(view, false);
    }
}

/// Handles a write that the backend has stored. Its record has already been merged.
pub(in crate::node) fn on_written(view: &mut ChildView<'_>, write: ChildWrite, record: &Record) {
    match write {
        ChildWrite::State { sequence, .. } => {
            let export = state::on_written(view, sequence, record);
            continue_export(view, export);
            state::delete_if_ended(view);
        }
        ChildWrite::StartMarker => run::on_marker_stored(view, record.stamp.version),
        ChildWrite::Completion => {
            run::on_completion_stored(view);
            state::delete_if_ended(view);
        }
        ChildWrite::Repair => state::on_repaired(view),
        ChildWrite::Crashes => run::on_crashes_stored(view),
        ChildWrite::Fork | ChildWrite::Background => {}
    }
}

/// Handles a write that lost to the record `found`, which has already been merged.
pub(in crate::node) fn on_conflict(
    view: &mut ChildView<'_>,
    write: ChildWrite,
    put: &Put,
    found: Option<Stamp>,
) {
    match write {
        ChildWrite::State { sequence, .. } if !state::was_inherited(view, &put.record) => {
            let export = state::on_conflict(view, sequence, found);
            continue_export(view, export);
        }
        // A completed version that was deleted or replaced needs no marker.
        ChildWrite::State { .. } | ChildWrite::Completion => on_written(view, write, &put.record),
        ChildWrite::StartMarker => run::on_marker_conflict(view, put.record.stamp.version),
        ChildWrite::Repair => state::on_repair_conflict(view, put, found),
        ChildWrite::Crashes => state::store_crashes(view),
        ChildWrite::Fork | ChildWrite::Background => {}
    }
}

/// Handles a state that the backend has rejected permanently.
pub(in crate::node) fn on_state_refused(
    view: &mut ChildView<'_>,
    sequence: StateSequence,
    error: &MembershipError,
) {
    let export = state::on_refused(view, sequence, &error.to_string());
    continue_export(view, export);
}

/// Returns whether the write must be retried.
pub(in crate::node) fn on_state_failed(
    view: &mut ChildView<'_>,
    sequence: StateSequence,
    error: &str,
    may_have_applied: bool,
) -> bool {
    match state::on_failed(view, sequence, error, may_have_applied) {
        Retry::Needed => true,
        Retry::Obsolete => false,
        Retry::Abandoned(export) => {
            continue_export(view, Some(export));
            false
        }
    }
}

fn continue_export(view: &mut ChildView<'_>, export: Option<Export>) {
    if let Some((export, then)) = export.zip(view.child.exporting()) {
        run::on_export(view, export, then);
    }
}
