//! Hands a child over: writes its state, releases its claim, then publishes the release (R7).

use bytes::Bytes;

use crate::{
    id::{BootId, ChildId, StateSequence},
    membership::Put,
    node::{
        Event, ExitReason, Node, RunEnd, StateUsage,
        cluster::Child,
        runs::{AfterExport, Phase, StopCause},
        session::Purpose,
        wire::{StateRecord, state_key},
    },
    record::Stamp,
};

impl Node {
    /// Writes the final state, if there is any, and then performs `then`.
    pub(in crate::node) fn export(
        &mut self,
        id: &ChildId,
        state: Option<Bytes>,
        then: AfterExport,
    ) {
        let local = self.children.get(id).and_then(Child::local);
        // A checkpoint that is still in flight could otherwise arrive after the successor's read.
        let has_successor = !matches!(then, AfterExport::Absorb { .. });
        let state = state.or_else(|| local.filter(|_| has_successor)?.state.unacknowledged());
        self.export_over(id, state, then, self.state_stamp(id));
    }

    /// Like [`Self::export`], given the record that the write replaces.
    fn export_over(
        &mut self,
        id: &ChildId,
        mut state: Option<Bytes>,
        then: AfterExport,
        current: Option<Stamp>,
    ) {
        let local = self.children.get(id).and_then(Child::local);
        let refusal = |state| {
            local
                .and_then(|it| self.fenced_reason(it))
                .map(str::to_owned)
                .or_else(|| self.size_error(state))
        };
        if let Some(reason) = state.as_ref().and_then(refusal) {
            self.report_state_lost(id, reason);
            state = None;
        }
        let Some(child) = self.children.get_mut(id) else { return };
        // A terminated child has no successor to inherit the state.
        let state = state.filter(|_| child.wanted().is_some());
        let Some(state) = state else {
            if then == AfterExport::Idle || child.suspension().is_some() {
                child.retain_inherited_checkpoint();
            }
            // Announce the state that no attempt consumed, even if it is missing, so that the
            // successor accepts nothing older.
            let unused = child.unused_state();
            return self.after_export(id, then, unused);
        };
        let lineage = child.detail_mut().state.next_lineage();
        let absorb_by = match then {
            AfterExport::Absorb { by } => Some(by),
            AfterExport::Release { .. }
            | AfterExport::Drop
            | AfterExport::Idle
            | AfterExport::Restart => None,
        };
        let Some(local) = child.local() else { return };
        // As a checkpoint, idle state also survives a crash after the child has woken up.
        let is_kept = local.state.has_checkpoint() || then == AfterExport::Idle;
        let kind = local.spec.kind.clone();
        let value = StateRecord { kind, lineage, absorb_by, state, is_kept };
        match value.pack() {
            Ok(bytes) => {
                self.set_phase(id, Phase::Exporting { then, lineage }, "stopped, handing over");
                let record = if is_kept {
                    self.instance_record(id, Some(bytes))
                } else {
                    self.new_record(Some(bytes))
                };
                let put = Put { key: state_key(id), record, expect: self.replacing(current) };
                self.outbox.put(put, Purpose::Export(id.clone()));
            }
            Err(garbage) => {
                let reason = garbage.to_string();
                self.report_state_lost(id, reason);
                self.after_export(id, then, None);
            }
        }
    }

    pub(in crate::node) fn on_exported(&mut self, id: &ChildId) {
        let Some((then, lineage)) = self.exporting(id) else { return };
        if matches!(then, AfterExport::Absorb { by } if !self.members.is_live(by)) {
            self.report_state_lost(id, "the member that should have received the state is gone");
        }
        let Some(child) = self.children.get(id) else { return };
        if matches!(then, AfterExport::Absorb { .. })
            || child.detail().state.is_written_by(self.boot)
        {
            return self.after_export(id, then, Some(lineage));
        }
        // A concurrent handover has replaced this one.
        let (stored, has_next) = (child.detail().state.available(), child.wanted().is_some());
        if has_next {
            self.report_state_overwritten(id);
        }
        self.after_export(id, then, stored);
    }

    /// Emits [`Event::HandoverLost`] and records the loss for the result of a drain.
    pub(in crate::node) fn report_state_lost(&mut self, id: &ChildId, reason: impl Into<String>) {
        self.departure.note_state_lost(id);
        self.emit_event(Event::HandoverLost { id: id.clone(), reason: reason.into() });
    }

    pub(super) fn report_state_overwritten(&mut self, id: &ChildId) {
        self.report_state_lost(id, "another instance handed over its state at the same time");
    }

    pub(in crate::node) fn on_export_lost(&mut self, id: &ChildId, reason: &str) {
        let Some((then, lineage)) = self.exporting(id) else { return };
        self.report_state_lost(id, reason);
        // The backend may also have refused to delete the consumed state, for example because this
        // clock is ahead. Announce the lost state, so that the successor accepts nothing older.
        let local = self.children.get(id).and_then(Child::local);
        let has_used = local.is_some_and(|local| local.state.is_volatile());
        self.after_export(id, then, has_used.then_some(lineage));
    }

    /// Reports all unacknowledged state writes as lost, because this member is about to leave.
    pub(in crate::node) fn report_unfinished_exports(&mut self) {
        let own = self.children.local_ids().into_iter().filter(|id| self.exporting(id).is_some());
        let open: Vec<ChildId> = own.chain(self.outbox.forwarded().cloned()).collect();
        for id in open {
            let reason =
                "the member shut down before the backend acknowledged the state".to_owned();
            self.report_state_lost(&id, reason);
        }
    }

    /// Retries a handover that conflicted with the record `found`, unless that made the instance
    /// outdated.
    pub(in crate::node) fn export_again(&mut self, id: &ChildId, put: Put, found: Option<Stamp>) {
        let Some((then, _)) = self.exporting(id) else { return };
        let is_lost = |child: &Child| {
            found.is_some()
                && child
                    .local()
                    .is_some_and(|it| !it.state.is_outdated() && !it.state.has_checkpoint())
                && child.detail().state.available().is_some()
                && !child.detail().state.is_written_by(self.boot)
                && child.wanted().is_some()
        };
        if self.children.get(id).is_some_and(is_lost) {
            // The other author will assume that this write builds on its state, so report the loss
            // here.
            self.report_state_overwritten(id);
        }
        let state = put
            .record
            .value
            .and_then(|bytes| StateRecord::unpack(&bytes).ok())
            .map(|value| value.state);
        self.export_over(id, state, then, found);
    }

    /// Reports a loss if a run ended with state that its successor will not receive.
    /// `cause` is `None` if the run was not asked to stop.
    pub(in crate::node) fn check_state_at_exit(
        &mut self,
        id: &ChildId,
        cause: Option<&StopCause>,
        end: &RunEnd,
    ) {
        let Some(local) = self.children.get(id).and_then(Child::local) else { return };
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
            discarded_because.filter(|_| state.latest().is_none_or(|(_, it)| it != handed_over))
        } else if discarded_because.is_some() || state.has_checkpoint() || state.is_outdated() {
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

    fn exporting(&self, id: &ChildId) -> Option<(AfterExport, StateSequence)> {
        match &self.children.get(id)?.local()?.phase {
            Phase::Exporting { then, lineage } => Some((*then, *lineage)),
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
                self.departure.note_moved(id);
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
        let lineage =
            lineage.or_else(|| child.and_then(|child| child.detail().state.above_consumed()));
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
        let lineage = lineage.or_else(|| child.detail().state.above_consumed());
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
