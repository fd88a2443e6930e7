//! Checkpoints: state that a run stores while it is running, so that it survives a crash.

use bytes::Bytes;

use super::{
    fence::{OUTDATED, write_refusal},
    instance::{Waiters, Write, WriteKind},
    write::send,
};
use crate::{
    id::RunId,
    node::{Output, child::ChildView, history::Step},
};

/// The response to a checkpoint request.
#[derive(Debug, Clone, Copy)]
pub(super) enum Outcome<'a> {
    Stored,
    /// The checkpoint was not stored, and never will be.
    Refused(&'a str),
    /// A later start may or may not inherit the checkpoint.
    Unknown(&'a str),
}

/// Writes, queues or refuses the checkpoint `number` of a run.
pub(in crate::node) fn on_checkpoint(
    view: &mut ChildView<'_>,
    run: RunId,
    number: u64,
    state: Bytes,
) {
    let Some(local) = view.child.local_with(run) else { return };
    let mut waiters = Waiters { run, numbers: vec![number] };
    if let Some(error) = view.member.size_error(&state) {
        return respond(view, &waiters, Outcome::Refused(&error));
    }
    let progress = local.state.progress_mut();
    if progress.write.is_none() || progress.is_outdated {
        return begin_checkpoint(view, state, waiters);
    }
    // This checkpoint replaces a queued one, so checkpoints do not pile up during an outage.
    if let Some((_, earlier)) = progress.queued.take().filter(|(_, it)| it.run == run) {
        waiters = earlier;
        waiters.numbers.push(number);
    }
    progress.queued = Some((state, waiters));
}

fn begin_checkpoint(view: &mut ChildView<'_>, state: Bytes, waiters: Waiters) {
    let Some(local) = view.child.local() else { return };
    if view.child.has_outlived(local) {
        // The run has only received requests from before the stop, which deletes their effects anyway.
        respond(view, &waiters, Outcome::Stored);
    } else if let Some(reason) = write_refusal(view.member, local) {
        respond(view, &waiters, Outcome::Refused(reason));
    } else {
        let needs_quorum = view.member.state_quorum(local.spec()).is_some();
        let step = if needs_quorum { Step::QuorumCheckpoint } else { Step::Checkpoint };
        send(view, Write::new(WriteKind::Checkpoint(waiters), state, step));
    }
}

/// Responds to the requests of a write, and begins the queued checkpoint.
pub(super) fn finish_checkpoint(view: &mut ChildView<'_>, waiters: &Waiters, outcome: Outcome<'_>) {
    respond(view, waiters, outcome);
    if let Some((state, waiters)) = view.child.progress().and_then(|it| it.queued.take()) {
        begin_checkpoint(view, state, waiters);
    }
}

/// Refuses the queued checkpoint of an instance that has been fenced.
pub(in crate::node::child) fn refuse_queued_checkpoint(view: &mut ChildView<'_>) {
    if let Some((_, waiters)) = view.child.progress().and_then(|it| it.queued.take()) {
        respond(view, &waiters, Outcome::Refused(OUTDATED));
    }
}

fn respond(view: &mut ChildView<'_>, waiters: &Waiters, outcome: Outcome<'_>) {
    let run = waiters.run;
    if view.child.local_with(run).is_none() {
        return;
    }
    for &number in &waiters.numbers {
        let child = view.id.clone();
        view.emit(match outcome {
            Outcome::Stored => Output::Kept { child, run, number, refusal: None },
            Outcome::Refused(reason) => {
                Output::Kept { child, run, number, refusal: Some(reason.to_owned()) }
            }
            Outcome::Unknown(reason) => {
                Output::CheckpointUnknown { child, run, number, reason: reason.to_owned() }
            }
        });
    }
}
