//! Giving a child up: its state first, then its claim, then the word that it is free (R7).

use bytes::Bytes;

use crate::{
    id::{BootId, ChildId, Lineage},
    membership::Put,
    node::{
        Event, ExitReason, Node, RunEnd, StateUsage,
        picture::Child,
        runs::{AfterExport, Phase, StopCause},
        session::Purpose,
        wire::{StateRecord, state_key},
    },
    record::Stamp,
};

impl Node {
    /// Writes the state, if there is one, then goes on as `then` says.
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
        // A child that was terminated meanwhile has no next start.
        let state = state.filter(|_| child.wanted().is_some());
        let Some(state) = state else {
            // State that no attempt has used yet is still where it was; or what stands there was used, and
            // the one that should have followed it is missing.
            let unused = child.unused_state();
            return self.after_export(id, then, unused);
        };
        let lineage = child.detail_mut().state.next_lineage();
        let absorb_by = match then {
            AfterExport::Absorb { by } => Some(by),
            AfterExport::Release { .. } | AfterExport::Drop | AfterExport::Restart => None,
        };
        let Some(local) = child.local() else { return };
        let (kind, is_kept) = (local.spec.kind.clone(), local.state.has_checkpoint());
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
            self.report_state_lost(id, "the member that was to take it over is gone");
        }
        let Some(child) = self.children.get(id) else { return };
        if matches!(then, AfterExport::Absorb { .. })
            || child.detail().state.is_written_by(self.boot)
        {
            return self.after_export(id, then, Some(lineage));
        }
        // Of two instances that hand over at once one can be followed.
        let (stands, has_next) = (child.detail().state.available(), child.wanted().is_some());
        if has_next {
            self.report_state_overwritten(id);
        }
        self.after_export(id, then, stands);
    }

    /// Emits [`Event::HandoverLost`] and records the loss for the result of a drain.
    pub(in crate::node) fn report_state_lost(&mut self, id: &ChildId, reason: impl Into<String>) {
        self.departure.note_state_lost(id);
        self.tell(Event::HandoverLost { id: id.clone(), reason: reason.into() });
    }

    pub(super) fn report_state_overwritten(&mut self, id: &ChildId) {
        self.report_state_lost(id, "another instance handed over its own at the same time");
    }

    pub(in crate::node) fn on_export_lost(&mut self, id: &ChildId, reason: &str) {
        let Some((then, lineage)) = self.exporting(id) else { return };
        self.report_state_lost(id, reason);
        // What this instance was given it has used. Whatever refuses its state (a clock that is ahead)
        // may have refused that mark, too, so its successor is told to take nothing older.
        let local = self.children.get(id).and_then(Child::local);
        let has_used = local.is_some_and(|local| local.state.is_volatile());
        self.after_export(id, then, has_used.then_some(lineage));
    }

    /// This member waits no longer for the states that it is writing (R9).
    pub(in crate::node) fn tell_open_exports(&mut self) {
        let own = self.children.local_ids().into_iter().filter(|id| self.exporting(id).is_some());
        let open: Vec<ChildId> = own.chain(self.outbox.followed().cloned()).collect();
        for id in open {
            let reason = "its member stopped before the backend had acknowledged it".to_owned();
            self.report_state_lost(&id, reason);
        }
    }

    /// Another handover's state was there: writes above it, with a newer lineage.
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
            // Its author takes what is above its own for that of an instance which was given it.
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
                (Some(StateUsage::Stateless), _) => None,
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

    fn exporting(&self, id: &ChildId) -> Option<(AfterExport, Lineage)> {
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

    fn after_export(&mut self, id: &ChildId, then: AfterExport, lineage: Option<Lineage>) {
        match then {
            AfterExport::Release { to } => self.begin_release(id, to, lineage),
            AfterExport::Absorb { .. } => {
                self.departure.note_moved(id);
                self.drop_local(id, "gave way to another instance");
            }
            AfterExport::Drop => self.drop_handed_over(id, lineage),
            AfterExport::Restart if self.is_leaving() => self.drop_handed_over(id, lineage),
            AfterExport::Restart => {
                if let Some(child) = self.children.get_mut(id) {
                    // It is in the records, whether or not their feed has come as far.
                    child.detail_mut().state.announce(lineage);
                }
                self.restart_here(id);
            }
        }
    }

    /// Drops a child whose state was handed over to whoever starts it next. Who is known by now to
    /// be that is told what to read: the report may be gone before the state has arrived (R9).
    fn drop_handed_over(&mut self, id: &ChildId, lineage: Option<Lineage>) {
        let child = self.children.get(id);
        let lineage =
            lineage.or_else(|| child.and_then(|child| child.detail().state.above_consumed()));
        let owner = child.and_then(Child::owner);
        match owner.filter(|owner| *owner != self.boot && lineage.is_some() && self.is_leaving()) {
            Some(to) => self.begin_release(id, to, lineage),
            None => self.drop_local(id, "stopped"),
        }
    }

    /// Gives back the claim, if there is one, then the child.
    pub(in crate::node) fn begin_release(
        &mut self,
        id: &ChildId,
        to: BootId,
        lineage: Option<Lineage>,
    ) {
        let Some(child) = self.children.get(id) else { return };
        let lineage = lineage.or_else(|| child.detail().state.above_consumed());
        if child.detail().claim.token().is_none() {
            return self.release(id, to, lineage);
        }
        self.release_claim(id);
        self.set_phase(id, Phase::Unclaiming { to, lineage }, "giving back its claim");
    }

    /// Says that `to` may take the child.
    pub(in crate::node) fn release(&mut self, id: &ChildId, to: BootId, lineage: Option<Lineage>) {
        self.set_phase(id, Phase::Released { to, lineage, until: None }, "released");
    }

    /// The backend has the release: its time begins.
    pub(in crate::node) fn on_release_told(&mut self, id: &ChildId) {
        let local = self.children.get(id).and_then(Child::local);
        let Some(local) = local else { return };
        let over = self.now.mono + self.scene().handover_timeout(&local.spec);
        if let Some(local) = self.children.get_mut(id).and_then(Child::local_mut)
            && let Phase::Released { until, .. } = &mut local.phase
        {
            until.get_or_insert(over);
            self.children.revisit(id);
        }
    }
}
