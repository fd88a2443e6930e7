//! Handles the backend's response to a write of the state record: acknowledges, repeats or fails it.
//!
//! After a conflict the stored record is merged, which makes the instance outdated if necessary. Otherwise the write is
//! repeated.

use super::{
    commit::{Outcome, finish_commit},
    completion,
    export::{Export, fail_export, store_final, undo_stop},
    fence::{NOT_OWNER, OUTDATED, has_ended_elsewhere, precedes_successor},
    machines::{AfterFailure, Failure, Write, WriteKind},
    older_data::delete_stale_alarm_copy,
    undo::{clear_store_error, may_undo_stop},
    write::{observe_own, quorum_for, send_over},
};
use crate::{
    history::{Entry, Step},
    id::StateSequence,
    node::child::{Child, ChildView},
    record::{Record, Stamp},
};

/// What becomes of a failed attempt that could be retried.
#[derive(Debug)]
pub(in crate::node::child) enum Retry {
    Needed,
    /// A later write has replaced it, or its commit has been refused.
    Obsolete,
    /// The stop has been undone, or continues without the write.
    Abandoned(Export),
}

fn finish_write(child: &mut Child, sequence: StateSequence) -> Option<Write> {
    child.machines()?.writing.finish(sequence)
}

/// Handles a write that the backend has stored. Its record has already been merged.
pub(in crate::node::child) fn on_written(
    view: &mut ChildView<'_>,
    sequence: StateSequence,
    record: &Record,
) -> Option<Export> {
    let write = finish_write(view.child, sequence);
    let entry = Entry::read(record)?;
    let Some(write) = write else {
        observe_own(view, entry);
        return None;
    };

    clear_store_error(view, !matches!(write.step, Step::Alarm(_)));
    if write.step.is_acknowledged() {
        return acknowledge(view, Write { may_have_applied: true, ..write }, entry);
    }
    observe_own(view, entry);
    Some(finish_export(view, &write))
}

/// Completes a stored write if every successor will find it. That includes the final state of an idle quorum
/// child (R32).
fn acknowledge(view: &mut ChildView<'_>, write: Write, entry: Entry) -> Option<Export> {
    let needs_quorum = quorum_for(view, write.step).is_some();
    let local = view.child.local_mut()?;
    if !precedes_successor(view.member, local, needs_quorum) {
        return fail(view, write, NOT_OWNER);
    }

    let machines = local.state.machines_mut();
    let is_complete = machines.writing.acknowledge(write.step, &entry);
    if write.step == Step::Checkpoint {
        machines.undoing.release();
    }

    let is_outdated = machines.writing.is_outdated();
    let history = entry.history.clone();
    observe_own(view, entry);

    // The write of an outdated instance still counts if the newer state descends from it.
    let head = view.child.state_head();
    let is_inherited = is_complete && head.is_some_and(|head| head.history.descends_from(&history));
    if is_outdated && !is_inherited {
        return fail(view, write, OUTDATED);
    }

    if write.alarm.is_some() {
        delete_stale_alarm_copy(view);
    }

    match write.kind {
        _ if !is_complete => repeat(view, write, view.child.stored().stamp()),
        WriteKind::Commit(waiters) => {
            finish_commit(view, &waiters, Outcome::Stored);
            None
        }
        WriteKind::Completion => Some(completion::on_acknowledged(view, history)),
        WriteKind::Final { .. } | WriteKind::Flush { .. } => Some(finish_export(view, &write)),
    }
}

fn finish_export(view: &ChildView<'_>, write: &Write) -> Export {
    // A concurrent handover may have replaced this one.
    let latest = view.child.state_head().map(|_| view.child.available_state());
    Export::Finished(latest.unwrap_or(Some(write.sequence)))
}

/// Returns whether an earlier attempt of a conflicting write was applied, and another instance has continued from it.
pub(in crate::node::child) fn was_inherited(view: &ChildView<'_>, record: &Record) -> bool {
    view.member.session.has_compare_and_set()
        && view.child.state_head().zip(Entry::read(record)).is_some_and(|(head, entry)| {
            head.version != entry.version && head.history.descends_from(&entry.history)
        })
}

/// Handles a write that conflicted with the record `found`, which has already been merged.
pub(in crate::node::child) fn on_conflict(
    view: &mut ChildView<'_>,
    sequence: StateSequence,
    found: Option<Stamp>,
) -> Option<Export> {
    let write = finish_write(view.child, sequence)?;
    repeat(view, write, found)
}

/// Sends another attempt of `write` over the record `stored`, unless the instance is outdated or its life has ended.
fn repeat(view: &mut ChildView<'_>, write: Write, stored: Option<Stamp>) -> Option<Export> {
    let local = view.child.local()?;
    let has_ended = view.child.has_outlived(local);
    let is_current = !local.state.is_outdated() && !has_ended;

    match &write.kind {
        WriteKind::Commit(_) if has_ended_elsewhere(view, local) => fail(view, write, OUTDATED),
        WriteKind::Completion if is_current => Some(completion::write_completion(view, stored)),
        _ if is_current => {
            send_over(view, write, stored);
            None
        }
        // The stop deletes the checkpoint anyway.
        WriteKind::Commit(waiters) if has_ended => {
            finish_commit(view, waiters, Outcome::Stored);
            None
        }
        WriteKind::Commit(_) | WriteKind::Flush { .. } | WriteKind::Completion => {
            fail(view, write, OUTDATED)
        }
        WriteKind::Final { .. } => store_final(view, Some(write.state), view.child.exporting()?),
    }
}

/// Handles an attempt that failed and can be retried.
pub(in crate::node::child) fn on_failed(
    view: &mut ChildView<'_>,
    sequence: StateSequence,
    error: &str,
    may_have_applied: bool,
) -> Retry {
    let commits_wait =
        view.child.local().is_none_or(|local| view.member.waits_for_store(local.spec()));
    let failure = Failure { sequence, may_have_applied, commits_wait, now: view.member.now.mono };
    let Some(machines) = view.child.machines() else { return Retry::Obsolete };

    match machines.writing.on_failure(failure) {
        AfterFailure::Obsolete => Retry::Obsolete,
        AfterFailure::Refuse(write) => {
            fail(view, write, error);
            Retry::Obsolete
        }
        AfterFailure::GiveUp => Retry::Abandoned(Export::Finished(view.child.available_state())),
        AfterFailure::Overdue(state)
            if view.child.exporting().is_some_and(|then| may_undo_stop(view, then)) =>
        {
            Retry::Abandoned(undo_stop(view, state, error))
        }
        AfterFailure::Retry | AfterFailure::Overdue(_) => Retry::Needed,
    }
}

/// Handles a write that the backend has rejected permanently.
pub(in crate::node::child) fn on_refused(
    view: &mut ChildView<'_>,
    sequence: StateSequence,
    error: &str,
) -> Option<Export> {
    let write = finish_write(view.child, sequence)?;
    if matches!(write.kind, WriteKind::Completion) {
        return completion::on_rejected(view);
    }
    fail(view, write, error)
}

fn fail(view: &mut ChildView<'_>, write: Write, reason: &str) -> Option<Export> {
    match &write.kind {
        WriteKind::Commit(waiters) => {
            let failure = if write.may_have_applied { Outcome::Unknown } else { Outcome::Refused };
            finish_commit(view, waiters, failure(reason));
            None
        }
        WriteKind::Final { .. } => fail_export(view, write, reason),
        WriteKind::Flush { .. } | WriteKind::Completion => {
            Some(Export::Finished(view.child.available_state()))
        }
    }
}
