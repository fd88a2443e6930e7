//! Commits: the checkpoints and alarm changes that a run stores while it is running, so that they survive a crash.

use bytes::Bytes;

use super::{
    alarm::{AlarmChange, changed_alarm, delay_alarm, withdraw_delivery},
    fence::{OUTDATED, has_ended_elsewhere, write_refusal},
    machines::{Commit, Waiters},
    write::send,
};
use crate::{
    id::RunId,
    node::{Output, child::ChildView},
    spec::Exclusivity,
};

/// The response to a commit.
#[derive(Debug, Clone, Copy)]
pub(super) enum Outcome<'a> {
    Stored,
    /// The commit was not stored, and never will be.
    Refused(&'a str),
    /// A later start may or may not inherit the commit.
    Unknown(&'a str),
}

/// Commits the checkpoint `number` of a run, together with a change to its alarm if there is one.
pub(in crate::node) fn on_checkpoint(
    view: &mut ChildView<'_>,
    run: RunId,
    number: u64,
    state: Bytes,
    change: Option<AlarmChange>,
) {
    let alarm = change.map(|change| changed_alarm(view, change));
    let waiters = Waiters { run, checkpoints: vec![number], alarm: alarm.map(|_| 0) };
    submit(view, Commit { state: Some(state), alarm, waiters, is_ranked: true });
}

/// Commits a checkpoint that no client has caused. An isolated member could otherwise outrank the writes of clients.
pub(in crate::node) fn on_unranked_checkpoint(
    view: &mut ChildView<'_>,
    run: RunId,
    number: u64,
    state: Bytes,
    change: AlarmChange,
) {
    let alarm = Some(changed_alarm(view, change));
    let waiters = Waiters { run, checkpoints: vec![number], alarm: Some(0) };
    let mode = view.child.local().map(|local| view.member.config.exclusivity_of(local.spec()));
    let is_ranked = mode != Some(Exclusivity::Available);
    submit(view, Commit { state: Some(state), alarm, waiters, is_ranked });
}

/// Commits the alarm change `number` of a run.
pub(in crate::node) fn on_alarm_change(
    view: &mut ChildView<'_>,
    run: RunId,
    number: u64,
    change: AlarmChange,
) {
    let alarm = Some(changed_alarm(view, change));
    let waiters = Waiters { run, checkpoints: Vec::new(), alarm: Some(number) };
    submit(view, Commit { alarm, ..Commit::unchanged(waiters) });
}

/// Removes an alarm that a run has handled, unless it has been replaced.
pub(in crate::node) fn on_alarm_handled(view: &mut ChildView<'_>, run: RunId, number: u64) {
    let alarm = view.child.latest_alarm();
    if alarm.at.is_some() && alarm.changed == number {
        on_alarm_change(view, run, 0, AlarmChange::Cancel);
    }
}

/// Writes, queues or refuses a commit.
pub(super) fn submit(view: &mut ChildView<'_>, commit: Commit) {
    let Some(local) = view.child.local_with(commit.waiters.run) else { return };
    if let Some(error) = commit.state.as_ref().and_then(|state| view.member.size_error(state)) {
        return respond(view, &commit.waiters, Outcome::Refused(&error));
    }
    if let Some(commit) = local.state.machines_mut().writing.submit(commit) {
        begin_commit(view, commit);
    }
}

fn begin_commit(view: &mut ChildView<'_>, commit: Commit) {
    let waiters = &commit.waiters;
    let Some(local) = view.child.local() else { return };
    if has_ended_elsewhere(view, local) {
        respond(view, waiters, Outcome::Refused(OUTDATED));
    } else if view.child.has_outlived(local) {
        // The run has only received requests from before the stop, which deletes their effects anyway.
        respond(view, waiters, Outcome::Stored);
    } else if let Some(reason) = write_refusal(view.member, local) {
        respond(view, waiters, Outcome::Refused(reason));
    } else {
        send(view, commit.into_write());
    }
}

/// Responds to the requests of a write, and begins the queued commit.
pub(super) fn finish_commit(view: &mut ChildView<'_>, waiters: &Waiters, outcome: Outcome<'_>) {
    respond(view, waiters, outcome);

    let queued = view.child.machines().and_then(|machines| machines.writing.take_queued());
    if let Some(commit) = queued {
        begin_commit(view, commit);
    }
}

/// Refuses the queued commit of an instance that has been fenced.
pub(in crate::node::child) fn refuse_queued_commit(view: &mut ChildView<'_>) {
    let queued = view.child.machines().and_then(|machines| machines.writing.take_queued());
    if let Some(commit) = queued {
        respond(view, &commit.waiters, Outcome::Refused(OUTDATED));
    }
}

pub(super) fn respond(view: &mut ChildView<'_>, waiters: &Waiters, outcome: Outcome<'_>) {
    let run = waiters.run;
    if waiters.alarm.is_some() {
        withdraw_delivery(view, run);
    }

    if view.child.local_with(run).is_none() {
        return;
    }

    let refusal = || match outcome {
        Outcome::Stored => None,
        Outcome::Refused(reason) | Outcome::Unknown(reason) => Some(reason.to_owned()),
    };
    if let Some(number) = waiters.alarm {
        if !matches!(outcome, Outcome::Stored) {
            // A due alarm that cannot be removed would otherwise be delivered in a tight loop.
            delay_alarm(view);
        }
        view.emit(Output::AlarmStored { child: view.id.clone(), run, number, refusal: refusal() });
    }

    for &number in &waiters.checkpoints {
        let child = view.id.clone();
        view.emit(if let Outcome::Unknown(reason) = outcome {
            Output::CheckpointUnknown { child, run, number, reason: reason.to_owned() }
        } else {
            Output::Checkpointed { child, run, number, refusal: refusal() }
        });
    }
}
