//! Writes an instance's commits, its final state and its completion, one at a time.
//!
//! With compare-and-set, each write is conditional on the last record that this member saw. After a conflict the stored
//! record is merged, which makes the instance outdated if necessary. Otherwise the write is repeated.

use std::num::NonZeroU32;

use bytes::Bytes;

use super::{
    Export,
    alarm_copy::{copy_and_acknowledge, update_copy},
    commit::{Outcome, finish_commit},
    completion,
    export::{fail_export, store_final},
    fence::{NOT_OWNER, OUTDATED, has_ended_elsewhere, precedes_successor},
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
        child::{Child, ChildView, Local},
        history::{Alarm, Author, Content, Draft, Entry, Step},
        outbox::ChildWrite,
        wire::state_key,
    },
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

/// Issues an entry that is stored as a repair or a fork.
pub(super) fn append_unawaited(
    view: &mut ChildView<'_>,
    state: Bytes,
    step: Step,
) -> Option<Entry> {
    let progress = view.child.local()?.state.progress();
    let alarm = if step == Step::Final(Content::Empty) {
        // The entry descends from the write in flight.
        progress.and_then(|it| it.write.as_ref()?.alarm)
    } else {
        progress.and_then(|it| it.writer.alarm())
    };
    append(view, (state, alarm), (step, false), None)
}

/// Issues the local instance's next entry, with a stamp above the known record and `found`. Without `alarm`, the entry
/// keeps the stored one.
fn append(
    view: &mut ChildView<'_>,
    (state, alarm): (Bytes, Option<Alarm>),
    (step, needs_quorum): (Step, bool),
    found: Option<Stamp>,
) -> Option<Entry> {
    let member = view.member;
    let has_older_member = !member.members.all_support(Feature::StateHistory)
        || member.session.older_member_until > member.now.mono;
    let local = view.child.local()?;
    let (life, kind) = (view.child.life_of(local), local.spec().kind.clone());
    let alarm = alarm.unwrap_or_else(|| view.child.stored_alarm(&kind));
    let (local, known) = view.child.local_and_stored()?;
    let replica = known.replica_mut();
    let author = Author { boot: member.boot, launched: local.state.launched, has_older_member };
    let draft = Draft { kind, life, step, needs_quorum, state, alarm };
    let stored = replica.stamp().max(found);
    let entry = local.state.progress_mut().writer.append(replica, draft, author, stored);
    entry.inspect_err(|_| view.bug("cannot serialize a child's state")).ok()
}

/// Sends `write` in place of the local instance's current one.
pub(super) fn send(view: &mut ChildView<'_>, write: Write) {
    send_over(view, write, view.child.stored().stamp());
}

/// Returns how many members must acknowledge an entry of the local instance, if the backend does not decide that itself.
fn quorum_for(view: &ChildView<'_>, step: Step) -> Option<NonZeroU32> {
    view.member.state_quorum(view.child.local()?.spec()).filter(|_| step.is_acknowledged())
}

/// Returns the state that an alarm change of `local` repeats.
fn unchanged_state(child: &Child, local: &Local) -> Option<(Bytes, Content)> {
    let progress = local.state.progress()?;
    let head = child.state_head().filter(|it| progress.writer.knows(it));
    let stored = head.and_then(|it| Some((child.inheritance(local).state?, it.content)));
    stored.or_else(|| Some((progress.checkpoint.clone()?, Content::Checkpoint)))
}

pub(super) fn send_over(view: &mut ChildView<'_>, mut write: Write, stored: Option<Stamp>) {
    if let Step::Alarm(content) = &mut write.step {
        let state = view.child.local().and_then(|it| unchanged_state(view.child, it));
        (write.state, *content) = state.unwrap_or((Bytes::new(), Content::Empty));
    }
    let quorum = quorum_for(view, write.step);
    // An unranked checkpoint has the same position in the history as an alarm change.
    let is_unranked = write.step == Step::Checkpoint && !write.is_ranked;
    let step = if is_unranked { Step::Alarm(Content::Checkpoint) } else { write.step };
    let entry = append(view, (write.state.clone(), write.alarm), (step, quorum.is_some()), stored);
    let Some(entry) = entry else { return };
    let record = if let WriteKind::LegacyFork(to) = write.kind {
        entry.to_legacy_record(to)
    } else {
        entry.to_record()
    };
    let Some((record, local)) = record.zip(view.child.local_mut()) else { return };

    let expect = if view.member.session.has_compare_and_set() {
        stored.map_or(Expect::Absent, Expect::Exactly)
    } else {
        Expect::Newer
    };
    write.sequence = entry.history.sequence();
    let quorum = quorum.or_else(|| view.member.primary_side(local.spec()));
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
    let waits = view.child.local().is_none_or(|it| view.member.waits_for_store(it.spec()));
    let write = view.child.progress().and_then(|it| it.write.as_mut());
    let Some(write) = write.filter(|it| it.sequence == sequence) else { return Retry::Obsolete };
    write.may_have_applied |= may_have_applied;
    if !waits && !write.may_have_applied && matches!(write.kind, WriteKind::Commit(_)) {
        on_refused(view, sequence, error);
        return Retry::Obsolete;
    }
    if matches!(write.kind, WriteKind::Flush { give_up_at } if give_up_at <= view.member.now.mono) {
        take_write(view.child, sequence);
        return Retry::Abandoned(Export::Finished(view.child.unused_state()));
    }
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
pub(super) fn observe_own(view: &mut ChildView<'_>, entry: Entry) {
    let observer = view.child.observer(view.member);
    let replica = view.child.stored_mut().replica_mut();
    if let Some(loser) = replica.observe_own(entry, observer) {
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
        observe_own(view, entry);
        return None;
    };
    clear_store_error(view, !matches!(write.step, Step::Alarm(_)));
    if write.step.is_acknowledged() {
        return acknowledge(view, Write { may_have_applied: true, ..write }, entry);
    }
    if !matches!(write.kind, WriteKind::LegacyFork(_)) {
        observe_own(view, entry);
    }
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
    let progress = local.state.progress_mut();
    let is_complete = progress.writer.acknowledge(&entry);
    if write.step == Step::Checkpoint {
        (progress.checkpoint, progress.retained) = (entry.state(), None);
    }
    let (is_outdated, history) = (progress.is_outdated, entry.history.clone());
    observe_own(view, entry);
    let head = view.child.state_head();
    let is_inherited = is_complete && head.is_some_and(|it| it.history.descends_from(&history));
    if is_outdated && !is_inherited {
        return fail(view, write, OUTDATED);
    }
    match write.kind {
        _ if !is_complete => return repeat(view, write, view.child.stored().stamp()),
        WriteKind::Commit(_) => copy_and_acknowledge(view, write),
        WriteKind::Completion => return Some(completion::on_acknowledged(view, history)),
        WriteKind::Final { .. } | WriteKind::Flush { .. } | WriteKind::LegacyFork(_) => {
            return Some(finish_export(view, &write));
        }
    }
    None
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
        WriteKind::Final { .. } | WriteKind::LegacyFork(_) => {
            store_final(view, Some(write.state), view.child.exporting()?)
        }
    }
}

fn finish_export(view: &mut ChildView<'_>, write: &Write) -> Export {
    if write.alarm.is_some() {
        update_copy(view);
    }
    // A concurrent handover may have replaced this one.
    let latest = view.child.state_head().map(|_| view.child.unused_state());
    Export::Finished(latest.unwrap_or(Some(write.sequence)))
}

fn fail(view: &mut ChildView<'_>, write: Write, reason: &str) -> Option<Export> {
    match &write.kind {
        WriteKind::Commit(waiters) => {
            let failure = if write.may_have_applied { Outcome::Unknown } else { Outcome::Refused };
            finish_commit(view, waiters, failure(reason));
            None
        }
        WriteKind::Final { .. } | WriteKind::LegacyFork(_) => fail_export(view, write, reason),
        WriteKind::Flush { .. } | WriteKind::Completion => {
            Some(Export::Finished(view.child.unused_state()))
        }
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
    repeat(view, write, found)
}

/// Handles a write that the backend has rejected permanently.
pub(in crate::node::child) fn on_refused(
    view: &mut ChildView<'_>,
    sequence: StateSequence,
    error: &str,
) -> Option<Export> {
    let write = take_write(view.child, sequence)?;
    if matches!(write.kind, WriteKind::Completion) {
        return completion::on_rejected(view);
    }
    fail(view, write, error)
}
