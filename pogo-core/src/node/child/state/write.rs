//! Appends an instance's next entry to the history, and sends it to the backend.
//!
//! With compare-and-set, each write is conditional on the last record that this member saw.

use std::num::NonZeroU32;

use bytes::Bytes;

use super::{forks::retain_fork, machines::Write, merge::repair, record_write::put};
use crate::{
    history::{Alarm, Author, Content, Draft, Entry, Step},
    membership::{Expect, Put},
    node::{
        child::{Child, ChildView, Local},
        send_queue::ChildWrite,
        wire::state_key,
    },
    record::Stamp,
};

/// Sends `write` in place of the local instance's current one.
pub(super) fn send(view: &mut ChildView<'_>, write: Write) {
    send_over(view, write, view.child.stored().stamp());
}

/// Like [`send`], but the write replaces the record `stored`.
pub(super) fn send_over(view: &mut ChildView<'_>, mut write: Write, stored: Option<Stamp>) {
    if let Step::Alarm(content) = &mut write.step {
        let state = view.child.local().and_then(|local| unchanged_state(view.child, local));
        (write.state, *content) = state.unwrap_or((Bytes::new(), Content::Empty));
    }

    let quorum = quorum_for(view, write.step);
    // An unranked checkpoint has the same position in the history as an alarm change.
    let is_unranked = write.step == Step::Checkpoint && !write.is_ranked;
    let step = if is_unranked { Step::Alarm(Content::Checkpoint) } else { write.step };
    let entry = append(view, write.state.clone(), write.alarm, step, quorum.is_some(), stored);
    let Some(entry) = entry else { return };

    let Some((record, local)) = entry.to_record().zip(view.child.local_mut()) else { return };

    let expect = if view.member.session.has_compare_and_set() {
        stored.map_or(Expect::Absent, Expect::Exactly)
    } else {
        Expect::Newer
    };
    write.sequence = entry.history.sequence();
    let quorum = quorum.or_else(|| view.member.primary_side(local.spec()));
    let purpose = ChildWrite::State { sequence: write.sequence, quorum };
    local.state.machines_mut().writing.on_sent(write);
    put(view, Put { key: state_key(view.id), record, expect }, purpose);
}

/// Returns how many members must acknowledge an entry of the local instance, if the backend does not decide that itself.
pub(super) fn quorum_for(view: &ChildView<'_>, step: Step) -> Option<NonZeroU32> {
    view.member.state_quorum(view.child.local()?.spec()).filter(|_| step.is_acknowledged())
}

/// Returns the state that an alarm change of `local` repeats.
fn unchanged_state(child: &Child, local: &Local) -> Option<(Bytes, Content)> {
    let writing = local.state.writing();
    let head = child.state_head().filter(|head| writing.writer().knows(head));
    let stored = head.and_then(|head| Some((child.inheritance(local).state?, head.content)));
    stored.or_else(|| Some((writing.checkpoint()?.clone(), Content::Checkpoint)))
}

/// Issues an entry that is stored as a repair or a fork.
pub(super) fn append_unawaited(
    view: &mut ChildView<'_>,
    state: Bytes,
    step: Step,
) -> Option<Entry> {
    let writing = view.child.local()?.state.writing();
    let alarm = if matches!(step, Step::Final(_)) {
        // The entry descends from the write in flight.
        writing.write().and_then(|write| write.alarm)
    } else {
        writing.writer().alarm()
    };
    append(view, state, alarm, step, false, None)
}

/// Issues the local instance's next entry, with a stamp above the known record and `found`. Without `alarm`, the entry
/// keeps the stored one.
fn append(
    view: &mut ChildView<'_>,
    state: Bytes,
    alarm: Option<Alarm>,
    step: Step,
    needs_quorum: bool,
    found: Option<Stamp>,
) -> Option<Entry> {
    let member = view.member;
    let local = view.child.local()?;
    let life = view.child.life_of(local);
    let kind = local.spec().kind.clone();
    let alarm = alarm.unwrap_or_else(|| view.child.stored_alarm(&kind));

    let (local, known) = view.child.local_and_stored()?;
    let author = Author {
        boot: member.boot,
        launched: local.state.launched(),
        early_crashes: known.early_crashes(),
    };
    let replica = known.replica_mut();
    let draft = Draft { kind, life, step, needs_quorum, state, alarm };
    let stored = replica.stamp().max(found);

    let entry = local.state.machines_mut().writing.append(replica, draft, author, stored);
    entry.inspect_err(|_| view.bug("cannot serialize a child's state")).ok()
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
