//! Hands a child over: writes its state, releases its claim, then publishes the release (R7).

use bytes::Bytes;

use super::{checkpoint::OUTDATED, instance_state::Write, undo::UNDO_AFTER};
use crate::{
    id::{BootId, ChildId, StateSequence},
    node::{
        Event, ExitReason, Feature, Node, RunEnd, StateUsage,
        child::Child,
        history::{Content, Delivery, Step},
        runs::{AfterExport, Local, Phase, StopCause},
    },
};

impl Child {
    /// Returns the state that `local` has last checkpointed or inherited, unless it was consumed or replaced.
    fn latest_state(&self, local: &Local) -> Option<Bytes> {
        let writer = &local.state.progress()?.writer;
        let stored = || self.state_head().filter(|it| writer.knows(it))?.state();
        local.state.unacknowledged().cloned().or_else(stored)
    }
}

impl Node {
    /// Writes the final state, if there is any, and then performs `then`.
    pub(in crate::node) fn export(
        &mut self,
        id: &ChildId,
        state: Option<Bytes>,
        then: AfterExport,
    ) {
        let retained = self.take_retained_state(id);
        let mut state = state.or(retained);
        if let Some(error) = state.as_ref().and_then(|it| self.size_error(it))
            && let Some(state) = state.take()
        {
            if self.may_undo_stop(id, then) {
                return self.undo_stop(id, state, &error);
            }
            if self.may_restart_with_state(id, then) {
                return self.restart_with_state(id, state, &error);
            }
            self.report_state_lost(id, error);
        }
        self.export_storable(id, state, then);
    }

    fn export_storable(&mut self, id: &ChildId, state: Option<Bytes>, then: AfterExport) {
        let Some((child, local)) = self.children.get(id).and_then(|it| Some((it, it.local()?)))
        else {
            return;
        };
        let recipient = if let AfterExport::Absorb { by } = then { Some(by) } else { None };
        // A checkpoint that is still in flight could otherwise arrive after the successor's read.
        let pending = local
            .state
            .unacknowledged()
            .filter(|_| recipient.is_none() && !local.state.is_outdated());
        let state = state.or_else(|| pending.cloned());
        // A losing instance has nothing to lose if it hands over its last checkpoint.
        let is_loser = local.state.is_outdated() || (recipient.is_some() && !local.state.merges());
        let stored = local.state.progress().and_then(|it| it.checkpoint.as_ref());
        let state = state.filter(|it| !is_loser || Some(it) != stored);
        // A terminated child has no successor to inherit the state.
        let Some(state) =
            state.filter(|_| child.live_spec().is_some() && !child.has_outlived(local))
        else {
            // Announce the state that no attempt consumed, even if it is missing, so that the
            // successor accepts nothing older.
            return self.after_export(id, then, child.unused_state());
        };
        // As a checkpoint, idle state also survives a crash after the child has woken up.
        let is_checkpoint = local.state.has_checkpoint() || then == AfterExport::Idle;
        let content = if is_checkpoint { Content::Checkpoint } else { Content::Handover };
        if local.state.is_outdated() {
            self.export_outdated(id, &Write::new(state, Step::Fork(content)), then);
        } else if let Some(to) = recipient.filter(|_| !self.has_winning_history(child, local)) {
            self.export_superseded(id, state, content, to);
        } else if then == AfterExport::Idle && self.state_quorum(&local.spec).is_some() {
            // No successor confirms this state, so a minority must not take it for stored.
            self.begin_export(id, Write::new(state, Step::QuorumCheckpoint), then);
        } else {
            self.begin_export(id, Write::new(state, Step::Final(content)), then);
        }
    }

    /// Returns whether the stored checkpoint comes from `local`, so that even a duplicate that survives `local` will
    /// continue from its state.
    fn has_winning_history(&self, child: &Child, local: &Local) -> bool {
        let writer = local.state.progress().map(|it| &it.writer).filter(|it| it.has_checkpointed());
        !self.allows_concurrent_writers(local)
            && writer.zip(child.state_head()).is_some_and(|(writer, head)| writer.knows(head))
    }

    fn begin_export(&mut self, id: &ChildId, write: Write, then: AfterExport) {
        self.set_phase(id, Phase::Exporting { then }, "stopped, handing over");
        if let Some(local) = self.children.get_mut(id).and_then(Child::local_mut) {
            local.state.progress_mut().queued = None;
        }
        self.write_state(id, Write { undo_at: self.now.mono + UNDO_AFTER, ..write });
    }

    /// Retains the final state of an instance that must not replace the stored state.
    fn export_outdated(&mut self, id: &ChildId, write: &Write, then: AfterExport) {
        if let Some(entry) = self.append(id, write, None) {
            self.store_fork(id, &entry);
        }
        self.report_state_lost(id, OUTDATED);
        self.after_export(id, then, self.children.get(id).and_then(Child::unused_state));
    }

    /// Passes the final state of a superseded instance to the surviving one on the member `to`.
    fn export_superseded(&mut self, id: &ChildId, state: Bytes, content: Content, to: BootId) {
        let then = AfterExport::Absorb { by: to };
        if self.members.get(to).is_some_and(|it| !it.supports(Feature::StateHistory)) {
            // The recipient rewrites its own checkpoint, and this member's copy must not compete with that.
            if let Some(child) = self.children.get_mut(id) {
                child.detail_mut().state.replica_mut().discard_copy();
            }
            let write =
                Write { legacy_recipient: Some(to), ..Write::new(state, Step::Final(content)) };
            return self.begin_export(id, write, then);
        }
        if let Some(entry) = self.append(id, &Write::new(state, Step::Fork(content)), None) {
            self.send_fork(id, &entry, to, Delivery::ADDRESSED);
        }
        self.after_export(id, then, None);
    }

    /// Continues after the backend has acknowledged the final state as the entry `sequence`.
    pub(super) fn on_exported(&mut self, id: &ChildId, sequence: StateSequence) {
        let Some(then) = self.exporting(id) else { return };
        // A concurrent handover may have replaced this one.
        let child = self.children.get(id).filter(|it| it.state_head().is_some());
        self.after_export(id, then, child.map_or(Some(sequence), Child::unused_state));
    }

    /// Emits [`Event::HandoverLost`] and records the loss for the result of a drain.
    pub(in crate::node) fn report_state_lost(&mut self, id: &ChildId, reason: impl Into<String>) {
        self.departure.note_state_lost(id);
        self.emit_event(Event::HandoverLost { id: id.clone(), reason: reason.into() });
    }

    /// Handles a final state that the backend has rejected permanently.
    pub(super) fn on_export_refused(&mut self, id: &ChildId, write: Write, reason: &str) {
        let Some(then) = self.exporting(id) else { return };
        if self.may_undo_stop(id, then) {
            return self.undo_stop(id, write.state, reason);
        }
        self.report_state_lost(id, reason);
        // The backend may also have refused to delete the consumed state, for example because this
        // clock is ahead. Announce the lost state, so that the successor accepts nothing older.
        let local = self.children.get(id).and_then(Child::local);
        let has_used = local.is_some_and(|local| local.state.is_volatile());
        self.after_export(id, then, has_used.then_some(write.sequence));
    }

    /// Reports all unacknowledged state writes as lost, because this member is about to leave.
    pub(in crate::node) fn report_unfinished_exports(&mut self) {
        let own = self.children.local_ids().into_iter().filter(|id| self.exporting(id).is_some());
        let open: std::collections::BTreeSet<ChildId> =
            own.chain(self.outbox.forwarded().cloned()).collect();
        for id in open {
            let reason =
                "the member shut down before the backend acknowledged the state".to_owned();
            self.report_state_lost(&id, reason);
        }
    }

    /// Decides again what to do with a final state, after a conflict has made its instance outdated.
    pub(super) fn export_again(&mut self, id: &ChildId, state: Bytes) {
        if let Some(then) = self.exporting(id) {
            self.export(id, Some(state), then);
        }
    }

    /// Reports a loss if a run ended with state that its successor will not receive.
    /// `cause` is `None` if the run was not asked to stop.
    pub(in crate::node) fn check_state_at_exit(
        &mut self,
        id: &ChildId,
        cause: Option<&StopCause>,
        end: &RunEnd,
    ) {
        if cause != Some(&StopCause::Terminated) {
            self.report_unmerged_forks(id);
        }
        let Some(child) = self.children.get(id) else { return };
        let Some(local) = child.local() else { return };
        let state = &local.state;
        let discarded_because = match cause {
            Some(StopCause::Terminated) => return,
            None if !self.is_leaving() => {
                Some(format!("the run ended without a stop request: {}", end.reason))
            }
            Some(StopCause::StartTimeout) => {
                Some("the run did not become ready in time".to_owned())
            }
            Some(StopCause::OwnershipLost) => {
                Some("this member no longer owns the child".to_owned())
            }
            Some(StopCause::NameTaken) => {
                Some("another process has taken this member's name".to_owned())
            }
            None
            | Some(
                StopCause::Replaced
                | StopCause::RestartAsked
                | StopCause::Moving { .. }
                | StopCause::NobodyEligible
                | StopCause::Suspended(_)
                | StopCause::Superseded { .. }
                | StopCause::SupervisorStopped,
            ) => None,
        };
        let reason = if let Some(handed_over) = &end.state {
            discarded_because.filter(|_| child.latest_state(local).as_ref() != Some(handed_over))
        } else if discarded_because.is_some()
            || state.has_checkpoint()
            || state.is_outdated()
            || state.is_retained()
        {
            None
        } else {
            match (state.usage(), &end.reason) {
                (Some(StateUsage::Stateless | StateUsage::Undecodable), _) => None,
                (_, ExitReason::Failed(_) | ExitReason::Panicked(_)) => {
                    Some(end.reason.to_string())
                }
                (Some(StateUsage::Unsaved), ExitReason::Aborted) if state.is_volatile() => {
                    Some("the grace period ended before the child called `hand_over`".to_owned())
                }
                (Some(StateUsage::Unsaved), ExitReason::Normal) => {
                    Some("`hand_over` returned an error".to_owned())
                }
                _ => None,
            }
        };
        if let Some(reason) = reason {
            self.report_state_lost(id, reason);
        }
    }

    pub(super) fn exporting(&self, id: &ChildId) -> Option<AfterExport> {
        match &self.children.get(id)?.local()?.phase {
            Phase::Exporting { then } => Some(*then),
            Phase::Preparing(_)
            | Phase::Starting { .. }
            | Phase::Running { .. }
            | Phase::Stopping { .. }
            | Phase::Unclaiming { .. }
            | Phase::Backoff { .. }
            | Phase::Quarantined { .. }
            | Phase::Ended { .. }
            | Phase::Released { .. }
            | Phase::Done { .. }
            | Phase::Stuck { .. } => None,
        }
    }

    fn after_export(&mut self, id: &ChildId, then: AfterExport, lineage: Option<StateSequence>) {
        match then {
            AfterExport::Release { to } => self.begin_release(id, to, lineage),
            AfterExport::Absorb { .. } => {
                self.note_moved(id);
                self.drop_local(id, "superseded by another instance");
            }
            AfterExport::Idle => self.become_idle(id, lineage),
            AfterExport::Drop => self.drop_handed_over(id, lineage),
            AfterExport::Restart if self.is_leaving() => self.drop_handed_over(id, lineage),
            AfterExport::Restart => {
                if let Some(child) = self.children.get_mut(id) {
                    // The state is stored, even if the feed has not delivered it yet.
                    child.detail_mut().state.announce(lineage);
                }
                self.restart_here(id);
            }
        }
    }

    /// Removes an instance after its handover. If this member is leaving and a successor is known,
    /// publishes a release instead, because the report could vanish before the state arrives.
    fn drop_handed_over(&mut self, id: &ChildId, lineage: Option<StateSequence>) {
        let child = self.children.get(id);
        let lineage = lineage.or_else(|| child.and_then(Child::unstored_consumption));
        let owner = child.and_then(Child::owner);
        match owner.filter(|owner| *owner != self.boot && lineage.is_some() && self.is_leaving()) {
            Some(to) => self.begin_release(id, to, lineage),
            None => self.drop_local(id, "stopped"),
        }
    }

    /// Releases the claim, if one is held, and then the child.
    pub(in crate::node) fn begin_release(
        &mut self,
        id: &ChildId,
        to: BootId,
        lineage: Option<StateSequence>,
    ) {
        let Some(child) = self.children.get(id) else { return };
        let lineage = lineage.or_else(|| child.unstored_consumption());
        if child.detail().claim.token().is_none() {
            return self.release(id, to, lineage);
        }
        self.release_claim(id);
        self.set_phase(id, Phase::Unclaiming { to, lineage }, "releasing the claim");
    }

    /// Publishes that the member `to` may take over the child.
    pub(in crate::node) fn release(
        &mut self,
        id: &ChildId,
        to: BootId,
        lineage: Option<StateSequence>,
    ) {
        self.set_phase(id, Phase::Released { to, lineage, until: None }, "released");
    }

    /// Starts the handover timeout once the release is published.
    pub(in crate::node) fn on_release_published(&mut self, id: &ChildId) {
        let local = self.children.get(id).and_then(Child::local);
        let Some(local) = local else { return };
        let over = self.now.mono + self.context().handover_timeout(&local.spec);
        if let Some(local) = self.children.get_mut(id).and_then(Child::local_mut)
            && let Phase::Released { until, .. } = &mut local.phase
        {
            until.get_or_insert(over);
            self.children.revisit(id);
        }
    }
}
