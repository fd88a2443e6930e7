//! Writes an instance's checkpoints and its final state, one at a time.
//!
//! With compare-and-set, each write is conditional on the last record that this member saw. After a conflict the stored
//! record is merged, which makes the instance outdated if necessary. Otherwise the write is repeated.

use bytes::Bytes;

use super::{
    Export,
    checkpoint::{Outcome, finish_checkpoint},
    export::{fail_export, store_final},
    fence::{NOT_OWNER, OUTDATED, precedes_successor},
    forks::retain_fork,
    instance::{Write, WriteKind},
    merge::repair,
    undo::{clear_store_error, may_undo_stop, undo_stop},
};
use crate::{
    id::StateSequence,
    membership::{Expect, Put},
    node::{
        Feature,
        child::{Child, ChildView},
        history::{Author, Draft, Entry, Step},
        outbox::ChildWrite,
        wire::state_key,
    },
    record::{Record, Stamp},
};

/// What becomes of a failed attempt that could be retried.
#[derive(Debug)]
pub(in crate::node::child) enum Retry {
    Needed,
    /// A later write has replaced it.
    Obsolete,
    /// The stop has been undone instead.
    Abandoned(Export),
}

/// Issues the local instance's next entry, with a stamp above the known record and `found`.
pub(super) fn append(
    view: &mut ChildView<'_>,
    state: Bytes,
    step: Step,
    found: Option<Stamp>,
) -> Option<Entry> {
    let member = view.member;
    let has_older_member = !member.members.all_support(Feature::StateHistory)
        || member.session.older_member_until > member.now.mono;
    let life = view.child.life_of(view.child.local()?);
    let detail = view.child.detail_mut();
    let (local, replica) = (detail.local.as_deref_mut()?, detail.state.replica_mut());
    let author = Author { boot: member.boot, launched: local.state.launched, has_older_member };
    let draft = Draft { kind: local.spec().kind.clone(), life, step, state };
    let stored = replica.stamp().max(found);
    let entry = local.state.progress_mut().writer.append(replica, draft, author, stored);
    entry.inspect_err(|_| view.bug("cannot serialize a child's state")).ok()
}

/// Sends `write` in place of the local instance's current one.
pub(super) fn send(view: &mut ChildView<'_>, write: Write) {
    send_over(view, write, view.child.detail().state.stamp());
}

fn send_over(view: &mut ChildView<'_>, mut write: Write, stored: Option<Stamp>) {
    let Some(entry) = append(view, write.state.clone(), write.step, stored) else { return };
    let record = match write.kind {
        WriteKind::LegacyFork(to) => entry.to_legacy_record(to),
        WriteKind::Checkpoint(_) | WriteKind::Final { .. } => entry.to_record(),
    };
    let Some((record, local)) = record.zip(view.child.local_mut()) else { return };
    let quorum =
        view.member.state_quorum(local.spec()).filter(|_| write.step == Step::QuorumCheckpoint);
    let expect = if view.member.session.has_compare_and_set() {
        stored.map_or(Expect::Absent, Expect::Exactly)
    } else {
        Expect::Newer
    };
    write.sequence = entry.history.sequence();
    let purpose = ChildWrite::State { sequence: write.sequence, quorum };
    local.state.progress_mut().write = Some(write);
    super::put(view, Put { key: state_key(view.id), record, expect }, purpose);
}

/// Removes the local instance's write, unless a later one has replaced the attempt `sequence`.
fn take_write(child: &mut Child, sequence: StateSequence) -> Option<Write> {
    child.progress()?.write.take_if(|it| it.sequence == sequence)
}

/// Records an attempt that failed and can be retried.
pub(in crate::node::child) fn on_failed(
    view: &mut ChildView<'_>,
    sequence: StateSequence,
    (error, may_have_applied): (&str, bool),
) -> Retry {
    let write = view.child.progress().and_then(|it| it.write.as_mut());
    let Some(write) = write.filter(|it| it.sequence == sequence) else { return Retry::Obsolete };
    write.may_have_applied |= may_have_applied;
    let is_overdue =
        matches!(write.kind, WriteKind::Final { undo_at } if undo_at <= view.member.now.mono);
    let state = write.state.clone();
    if is_overdue && view.child.exporting().is_some_and(|then| may_undo_stop(view, then)) {
        Retry::Abandoned(undo_stop(view, state, error))
    } else {
        Retry::Needed
    }
}

/// Makes an entry of this member its copy, or retains the entry if it has already lost.
pub(super) fn observe_own(view: &mut ChildView<'_>, entry: Entry, is_acknowledged: bool) {
    let observer = view.child.observer();
    let replica = view.child.detail_mut().state.replica_mut();
    if let Some(loser) = replica.observe_own(entry, is_acknowledged, observer) {
        retain_fork(view, &loser);
    }
    repair(view);
}

/// Handles a write that the backend has stored. Its record has already been merged.
pub(in crate::node::child) fn on_written(
    view: &mut ChildView<'_>,
    sequence: StateSequence,
    record: &Record,
) -> Option<Export> {
    let (write, entry) = (take_write(view.child, sequence), Entry::read(record)?);
    let Some(write) = write else {
        observe_own(view, entry, false);
        return None;
    };
    clear_store_error(view, true);
    if matches!(write.step, Step::Checkpoint | Step::QuorumCheckpoint) {
        return acknowledge(view, Write { may_have_applied: true, ..write }, entry);
    }
    if !matches!(write.kind, WriteKind::LegacyFork(_)) {
        observe_own(view, entry, false);
    }
    succeed(view, &write)
}

/// Completes a stored checkpoint if every successor will find it. That includes the final state of an idle quorum
/// child (R32).
fn acknowledge(view: &mut ChildView<'_>, write: Write, entry: Entry) -> Option<Export> {
    let local = view.child.local_mut()?;
    if !precedes_successor(view.member, local, write.step) {
        return fail(view, write, NOT_OWNER);
    }
    let progress = local.state.progress_mut();
    let is_complete = progress.writer.acknowledge(&entry);
    (progress.checkpoint, progress.retained) = (entry.state(), None);
    let (is_outdated, history) = (progress.is_outdated, entry.history.clone());
    observe_own(view, entry, is_complete && !is_outdated);
    let head = view.child.state_head();
    let is_inherited = is_complete && head.is_some_and(|it| it.history.descends_from(&history));
    if is_outdated && !is_inherited {
        fail(view, write, OUTDATED)
    } else if is_complete {
        succeed(view, &write)
    } else {
        send(view, write);
        None
    }
}

fn succeed(view: &mut ChildView<'_>, write: &Write) -> Option<Export> {
    match &write.kind {
        WriteKind::Checkpoint(waiters) => {
            finish_checkpoint(view, waiters, Outcome::Stored);
            None
        }
        WriteKind::Final { .. } | WriteKind::LegacyFork(_) => {
            // A concurrent handover may have replaced this one.
            let latest = view.child.state_head().map(|_| view.child.unused_state());
            Some(Export::Finished(latest.unwrap_or(Some(write.sequence))))
        }
    }
}

fn fail(view: &mut ChildView<'_>, write: Write, reason: &str) -> Option<Export> {
    match &write.kind {
        WriteKind::Checkpoint(waiters) => {
            let failure = if write.may_have_applied { Outcome::Unknown } else { Outcome::Refused };
            finish_checkpoint(view, waiters, failure(reason));
            None
        }
        WriteKind::Final { .. } | WriteKind::LegacyFork(_) => fail_export(view, write, reason),
    }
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
    let write = take_write(view.child, sequence)?;
    let local = view.child.local()?;
    let has_ended = view.child.has_outlived(local);
    if !local.state.is_outdated() && !has_ended {
        send_over(view, write, found);
        return None;
    }
    match write.kind {
        // The stop deletes the checkpoint anyway.
        WriteKind::Checkpoint(_) if has_ended => succeed(view, &write),
        WriteKind::Checkpoint(_) => fail(view, write, OUTDATED),
        WriteKind::Final { .. } | WriteKind::LegacyFork(_) => {
            store_final(view, Some(write.state), view.child.exporting()?)
        }
    }
}

/// Handles a write that the backend has rejected permanently.
pub(in crate::node::child) fn on_refused(
    view: &mut ChildView<'_>,
    sequence: StateSequence,
    error: &str,
) -> Option<Export> {
    let write = take_write(view.child, sequence)?;
    fail(view, write, error)
}
