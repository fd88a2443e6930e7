//! Checkpoints: state that a run stores while it is running, so that it survives a crash.

use bytes::Bytes;

use super::instance_state::{Waiters, Write};
use crate::{
    id::{ChildId, RunId},
    node::{
        Node, Output,
        child::Child,
        history::{Entry, Step},
        runs::{Local, Phase, StopCause},
    },
};

pub(super) const OUTDATED: &str = "another instance has stored newer state";
const NOT_OWNER: &str = "this member no longer owns the child";

/// The response to a checkpoint request.
#[derive(Debug, Clone, Copy)]
enum Outcome<'a> {
    Stored,
    /// The checkpoint was not stored, and never will be.
    Refused(&'a str),
    /// A later start may or may not inherit the checkpoint.
    Unknown(&'a str),
}

impl Node {
    pub(in crate::node) fn on_checkpoint(
        &mut self,
        id: &ChildId,
        run: RunId,
        number: u64,
        state: Bytes,
    ) {
        let mut waiters = Waiters { run, numbers: vec![number] };
        if let Some(error) = self.size_error(&state) {
            return self.respond(id, &waiters, Outcome::Refused(&error));
        }
        let local = self.children.get_mut(id).and_then(Child::local_mut);
        let Some(local) = local.filter(|local| local.run == Some(run)) else { return };
        let progress = local.state.progress_mut();
        if progress.write.is_none() || progress.is_outdated {
            return self.begin_checkpoint(id, state, waiters);
        }
        // This checkpoint replaces a queued one, so checkpoints do not pile up during an outage.
        if let Some((_, earlier)) = progress.queued.take().filter(|(_, it)| it.run == run) {
            waiters = earlier;
            waiters.numbers.push(number);
        }
        progress.queued = Some((state, waiters));
    }

    fn begin_checkpoint(&mut self, id: &ChildId, state: Bytes, waiters: Waiters) {
        let Some(child) = self.children.get(id) else { return };
        let Some(local) = child.local() else { return };
        if child.has_outlived(local) {
            // The run has only received requests from before the stop, which deletes their effects anyway.
            self.respond(id, &waiters, Outcome::Stored);
        } else if let Some(reason) = self.checkpoint_refusal(local) {
            self.respond(id, &waiters, Outcome::Refused(reason));
        } else {
            let needs_quorum = self.state_quorum(&local.spec).is_some();
            let step = if needs_quorum { Step::QuorumCheckpoint } else { Step::Checkpoint };
            self.write_state(id, Write { waiters: Some(waiters), ..Write::new(state, step) });
        }
    }

    /// Returns why the instance may not write a new checkpoint, if there is a reason.
    pub(in crate::node) fn checkpoint_refusal(&self, local: &Local) -> Option<&'static str> {
        // A checkpoint from the losing duplicate would make the survivor outdated.
        let is_loser =
            matches!(local.phase, Phase::Stopping { cause: StopCause::Superseded { .. } })
                && !self.allows_concurrent_writers(local);
        if local.state.is_outdated() {
            Some(OUTDATED)
        } else if self.has_lost_ownership(local) {
            Some(NOT_OWNER)
        } else {
            is_loser.then_some("another instance has superseded this one")
        }
    }

    /// Returns whether a write of `local` might reach only this side of a partition, and never the successor.
    fn has_lost_ownership(&self, local: &Local) -> bool {
        let has_lost = matches!(
            local.phase,
            Phase::Stopping { cause: StopCause::OwnershipLost | StopCause::NameTaken }
        );
        has_lost && !self.session.has_compare_and_set()
    }

    /// Returns whether no successor can have read the state yet, so that it will find a checkpoint that is stored now.
    fn precedes_successor(&self, local: &Local, step: Step) -> bool {
        if step != Step::QuorumCheckpoint {
            return !self.has_lost_ownership(local);
        }
        let deadline = local.state.progress().and_then(|it| it.quorum_deadline);
        let is_displaced = matches!(local.phase, Phase::Stopping { cause: StopCause::NameTaken });
        !is_displaced && self.now.mono < deadline.unwrap_or_else(|| self.takeover_time(&local.spec))
    }

    /// Fixes the time until which the checkpoints of a stopping quorum child can be acknowledged. Other members do not
    /// wait for a quorum that its member regains.
    pub(in crate::node) fn limit_checkpoints(&mut self, id: &ChildId) {
        let local = self.children.get(id).and_then(Child::local);
        let Some(local) = local.filter(|it| self.state_quorum(&it.spec).is_some()) else { return };
        let deadline = self.takeover_time(&local.spec);
        if let Some(local) = self.children.get_mut(id).and_then(Child::local_mut) {
            local.state.progress_mut().quorum_deadline = Some(deadline);
        }
    }

    /// Handles an acknowledged checkpoint. One without waiters is the final state of an idle quorum child (R32).
    pub(super) fn on_checkpoint_stored(&mut self, id: &ChildId, mut write: Write, entry: Entry) {
        write.may_have_applied = true;
        let local = self.children.get(id).and_then(Child::local);
        if !local.is_some_and(|it| self.precedes_successor(it, write.step)) {
            return self.fail_checkpoint(id, write, NOT_OWNER);
        }
        let Some(local) = self.children.get_mut(id).and_then(Child::local_mut) else { return };
        let progress = local.state.progress_mut();
        let is_complete = progress.writer.acknowledge(&entry);
        (progress.checkpoint, progress.retained) = (entry.state(), None);
        let (is_outdated, history) = (progress.is_outdated, entry.history.clone());
        self.observe_own(id, entry, is_complete && !is_outdated);
        let head = self.children.get(id).and_then(Child::state_head);
        let is_inherited = is_complete && head.is_some_and(|it| it.history.descends_from(&history));
        if is_outdated && !is_inherited {
            self.fail_checkpoint(id, write, OUTDATED);
        } else if is_complete && write.waiters.is_none() {
            self.on_exported(id, write.sequence);
        } else if is_complete {
            self.finish_checkpoint(id, write, Outcome::Stored);
        } else {
            self.write_state(id, write);
        }
    }

    /// Handles a checkpoint that conflicted with a record after the instance became outdated or the child was stopped.
    pub(super) fn on_checkpoint_overtaken(&mut self, id: &ChildId, write: Write) {
        let child = self.children.get(id);
        if child.is_some_and(|it| it.local().is_some_and(|local| it.has_outlived(local))) {
            self.finish_checkpoint(id, write, Outcome::Stored);
        } else {
            self.fail_checkpoint(id, write, OUTDATED);
        }
    }

    pub(super) fn fail_checkpoint(&mut self, id: &ChildId, write: Write, reason: &str) {
        if write.waiters.is_none() {
            return self.on_export_refused(id, write, reason);
        }
        let failure = if write.may_have_applied { Outcome::Unknown } else { Outcome::Refused };
        self.finish_checkpoint(id, write, failure(reason));
    }

    /// Responds to the requests of a write, and begins the queued checkpoint.
    fn finish_checkpoint(&mut self, id: &ChildId, write: Write, outcome: Outcome<'_>) {
        if let Some(waiters) = write.waiters {
            self.respond(id, &waiters, outcome);
        }
        if let Some((state, waiters)) = self.take_queued_checkpoint(id) {
            self.begin_checkpoint(id, state, waiters);
        }
    }

    pub(super) fn refuse_queued_checkpoint(&mut self, id: &ChildId) {
        if let Some((_, waiters)) = self.take_queued_checkpoint(id) {
            self.respond(id, &waiters, Outcome::Refused(OUTDATED));
        }
    }

    fn take_queued_checkpoint(&mut self, id: &ChildId) -> Option<(Bytes, Waiters)> {
        self.children.get_mut(id)?.local_mut()?.state.progress_if_any()?.queued.take()
    }

    fn respond(&mut self, id: &ChildId, waiters: &Waiters, outcome: Outcome<'_>) {
        let run = waiters.run;
        if self.children.get(id).and_then(Child::local).is_none_or(|it| it.run != Some(run)) {
            return;
        }
        for &number in &waiters.numbers {
            let child = id.clone();
            self.emit(match outcome {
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
}
