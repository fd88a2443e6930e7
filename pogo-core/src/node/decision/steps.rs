//! The reconcile loop, which executes planned steps.

use super::plan::{DropReason, Step, plan, plan_stay};
use crate::{
    id::ChildId,
    node::{
        Event, Node, Output, PendingReason, StopDelay,
        child::Child,
        disruption::Move,
        runs::{AfterExport, FailureHistory, Phase, StopCause},
        timers::Timer,
    },
    spec::Shutdown,
    time::Timestamp,
};

/// Number of children checked by each periodic sweep.
const SWEEP: usize = 10_000;

impl Node {
    /// Reconciles changed children until no step remains.
    pub(in crate::node) fn reconcile(&mut self) {
        self.refresh_balancing_policy();
        self.update_changed_groups();
        // Each child needs only a few steps. The budget keeps a bug from hanging the member.
        let mut budget = 1_000 + 16 * self.children.len();
        while let Some(id) = self.next_to_reconcile() {
            self.expire_prior_grace(&id);
            self.update_balanced(&id);
            self.update_group(&id);
            self.track_arrival(&id);
            self.track_successor(&id);
            self.serve_alarm(&id);
            let Some(child) = self.children.get(&id) else { continue };
            let step = plan(&id, child, &self.context());
            if !self.is_noop(&id, child, &step) {
                self.apply(&id, step);
            }
            budget -= 1;
            if budget == 0 {
                self.bug("reconciliation did not converge");
                return;
            }
        }
    }

    fn next_to_reconcile(&mut self) -> Option<ChildId> {
        loop {
            let next = self.children.pop_dirty();
            if next.is_some() || !(self.admit_queued_move() || self.wake_delayed_stops()) {
                return next;
            }
        }
    }

    /// Returns whether executing `step` would change nothing, which is the common case.
    fn is_noop(&self, id: &ChildId, child: &Child, step: &Step) -> bool {
        let due = match step {
            Step::Nothing => None,
            Step::WaitUntil(at) => Some(*at),
            Step::Blocked(_)
            | Step::Prepare
            | Step::Launch
            | Step::AwaitOperator
            | Step::Retry
            | Step::Want
            | Step::Check
            | Step::WithdrawRejection
            | Step::StartFirst
            | Step::Move(_)
            | Step::MarkDone
            | Step::Conclude
            | Step::Stop(_)
            | Step::Drop(_)
            | Step::ClearFailures => return false,
        };
        child.detail().due == due
            && !child.detail().wanted_here
            && self.moves.held_back() == 0
            && !self.disruptions.is_pending(id)
            && (child.detail().claim.token().is_none() || self.needs_claim(child))
            && !child.is_blank()
    }

    /// Checks the next batch of children, changed or not, as a safety net against missed updates.
    pub(in crate::node) fn sweep(&mut self) {
        let context = self.context();
        let (off, next) = self
            .children
            .slice(SWEEP, |id, child| !self.is_noop(id, child, &plan(id, child, &context)));
        self.children.sweep_next(next);
        for id in off {
            self.children.revisit(&id);
        }
    }

    fn apply(&mut self, id: &ChildId, step: Step) {
        let is_move = matches!(step, Step::Move(_));
        self.update_incoming_move(id, &step);
        self.execute(id, step);
        if !is_move {
            self.close_gate(id);
        }
        self.apply_claim(id);
        self.children.forget_blank(id);
    }

    fn execute(&mut self, id: &ChildId, step: Step) {
        match step {
            Step::Nothing => self.wait_until(id, None),
            Step::Want => {}
            Step::Check => self.begin_check(id),
            Step::WithdrawRejection => self.withdraw_rejection(id),
            Step::Move(mv) => self.try_move(id, mv),
            Step::WaitUntil(at) => self.wait_until(id, Some(at)),
            Step::Blocked(reason) => self.wait_for_gate(id, &reason),
            Step::StartFirst if !self.moves.is_arriving(id) => {}
            Step::Prepare | Step::StartFirst => self.prepare_or_forward(id),
            Step::Launch => self.launch(id),
            Step::AwaitOperator => self.await_operator(id),
            Step::Retry => self.retry(id),
            Step::MarkDone => self.complete(id),
            Step::Conclude => self.conclude(id),
            Step::Stop(cause) => self.stop(id, cause),
            Step::Drop(why) => self.apply_drop(id, why),
            Step::ClearFailures => self.clear_failures(id),
        }
    }

    /// Gives up the local instance if a voluntary stop may begin, and keeps it going otherwise.
    fn try_move(&mut self, id: &ChildId, mv: Move) {
        let may_stop = self.pass_gate(id, mv);
        let Some(child) = self.children.get(id) else { return };
        let Some(local) = child.local() else { return };
        match (mv, local.run) {
            (Move::Requested(to) | Move::Succeeded(to), Some(_)) if may_stop => {
                self.stop(id, StopCause::Moving { to });
            }
            (Move::Requested(to), None) if may_stop && local.state.is_retained() => {
                self.export(id, None, AfterExport::Release { to });
            }
            // Pass on state that no attempt has consumed.
            (Move::Requested(to), None) if may_stop => {
                self.begin_release(id, to, child.unused_state());
            }
            (Move::NobodyEligible, Some(_)) if may_stop => self.stop(id, StopCause::NobodyEligible),
            (Move::NobodyEligible, None) if may_stop => {
                self.apply_drop(id, DropReason::NobodyEligible);
            }
            _ => self.execute(id, plan_stay(child, &self.context())),
        }
    }

    /// Parks a blocked child. If its claim is held elsewhere, also sets a timer in case the feed
    /// misses `ClaimFree`.
    fn wait_for_gate(&mut self, id: &ChildId, gate: &PendingReason) {
        self.children.block(id);
        let waits = self.children.get(id).is_some_and(|child| child.detail().due.is_some());
        if !waits && matches!(gate, PendingReason::ClaimHeld { .. }) {
            self.wait_until(id, Some(self.now.mono + self.config.sync_interval));
        }
        if matches!(gate, PendingReason::LeaseLapsed | PendingReason::NoQuorum { .. }) {
            self.await_validity();
        }
    }

    fn apply_drop(&mut self, id: &ChildId, why: DropReason) {
        let is_handover = matches!(
            why,
            DropReason::NotWanted
                | DropReason::OtherVersion
                | DropReason::NobodyEligible
                | DropReason::Leaving
        );
        if is_handover
            && self.children.get(id).and_then(Child::local).is_some_and(|it| it.state.is_retained())
        {
            return self.pass_on(id, None);
        }
        let note = match why {
            DropReason::NotWanted => "dropped: the child was stopped, paused or has completed",
            DropReason::OtherVersion => "dropped: another spec version is desired",
            DropReason::TakenOver => {
                self.note_moved(id);
                "taken over by another member"
            }
            DropReason::NotTakenOver => {
                self.departure.note_left_behind(id);
                self.resume_quarantine(id);
                "released, but no member took over"
            }
            DropReason::Superseded => "dropped: another instance survives",
            DropReason::QuorumLost => {
                "dropped: it may run elsewhere since this member lost its quorum"
            }
            DropReason::NobodyEligible => {
                self.departure.note_stopped(id);
                "dropped: no eligible member"
            }
            DropReason::Leaving => "dropped: this member is leaving",
            DropReason::CompletionPublished => "completion published",
            DropReason::Cordoned => "dropped: cordoned before its claim was granted",
        };
        self.drop_local(id, note);
    }

    /// Restores the quarantine of a child whose release was not accepted, in case it next starts
    /// here (R11).
    fn resume_quarantine(&mut self, id: &ChildId) {
        let policy = &self.config.restart;
        let local = self.children.get_mut(id).and_then(Child::local_mut);
        if let Some(local) = local.filter(|local| local.failures.is_excessive(policy)) {
            local.phase = Phase::Quarantined { until: self.now.mono + policy.quarantine_retry };
        }
    }

    /// Removes the local instance. Reconciliation then decides whether to create a new one.
    pub(in crate::node) fn drop_local(&mut self, id: &ChildId, note: &'static str) {
        self.guard_release(id);
        self.report_unused_announcement(id);
        self.abandon_state_write(id);
        self.discard_retained_state(id);
        let wall = self.now.wall;
        if let Some(child) = self.children.edit(id) {
            child.detail_mut().note(wall, note);
            if let Some(local) = child.detail_mut().local.take() {
                child.change_rare(|it| it.former = FailureHistory::of(*local));
            }
        }
        self.children.index_local(id);
        self.publisher.report_changed(id);
        self.wait_until(id, None);
    }

    /// Sets or removes the child's deadline.
    pub(in crate::node) fn wait_until(&mut self, id: &ChildId, at: Option<Timestamp>) {
        if let Some(child) = self.children.get_mut(id).filter(|child| child.detail().due != at) {
            let due = std::mem::replace(&mut child.detail_mut().due, at);
            self.timers.shift(Timer::Child(id.clone()), due, at);
        }
    }

    /// Sets the phase of the local instance and queues its report for publishing.
    pub(in crate::node) fn set_phase(&mut self, id: &ChildId, phase: Phase, note: &'static str) {
        let wall = self.now.wall;
        let Some(child) = self.children.edit(id) else { return };
        child.detail_mut().note(wall, note);
        if let Some(local) = child.local_mut() {
            local.phase = phase;
        }
        self.publisher.report_changed(id);
    }

    /// Asks the child's run to stop.
    pub(in crate::node) fn stop(&mut self, id: &ChildId, cause: StopCause) {
        let Some(child) = self.children.get(id) else { return };
        let Some(local) = child.local() else { return };
        let Some(run) = local.run else {
            return self.bug("cannot stop an instance that has no run");
        };
        let shutdown = match cause {
            StopCause::StartTimeout => Shutdown::Immediate,
            StopCause::Terminated
            | StopCause::Replaced
            | StopCause::RestartAsked
            | StopCause::Moving { .. }
            | StopCause::NobodyEligible
            | StopCause::Superseded { .. }
            | StopCause::NameTaken
            | StopCause::Suspended(_)
            | StopCause::SupervisorStopped => local.spec.shutdown,
            StopCause::OwnershipLost => self.last_grace(&local.spec),
        };
        if cause == StopCause::SupervisorStopped
            && (local.is_busy || local.stop.delay == Some(StopDelay::Request))
        {
            self.departure.note_interrupted(id);
        }
        let is_healthy = matches!(local.phase, Phase::Running { .. }) && local.failures.is_clear();
        if is_healthy
            && matches!(cause, StopCause::Moving { .. })
            && let Some(child) = self.children.get_mut(id)
        {
            child.detail_mut().has_moved_away = true;
        }
        let reason = cause.reason(|boot| self.members.name(boot).cloned());
        if let StopCause::Superseded { by } = &cause
            && let Some(by) = self.members.name(*by).cloned()
        {
            self.record_overlap(id);
            self.emit_event(Event::Superseded { id: id.clone(), by });
        }
        self.limit_checkpoints(id);
        self.set_phase(id, Phase::Stopping { cause }, "stop requested");
        self.emit_event(Event::RunStopping { id: id.clone(), run, reason: reason.clone() });
        self.emit(Output::StopChild { child: id.clone(), run, reason, shutdown });
    }

    /// Records when a superseded instance began to overlap with its duplicate.
    fn record_overlap(&mut self, id: &ChildId) {
        let Some(child) = self.children.get_mut(id) else { return };
        let others = child.reports().filter(|seen| seen.is_running()).map(|seen| seen.since);
        let Some(other) = others.min() else { return };
        if let Some(local) = child.local_mut()
            && let Phase::Running { since } = local.phase
        {
            local.beside = Some(since.max(other));
        }
    }

    fn clear_failures(&mut self, id: &ChildId) {
        let Some(child) = self.children.edit(id) else { return };
        if let Some(local) = child.local_mut() {
            local.failures.clear();
        }
        if !child.detail().crashes.is_empty() {
            child.detail_mut().crashes.clear();
            self.put_crashes(id);
        }
        self.publisher.report_changed(id);
    }

    /// Schedules a child for reconciliation when its timer fires.
    pub(in crate::node) fn on_child_due(&mut self, id: &ChildId) {
        let Some(child) = self.children.get_mut(id) else { return };
        child.detail_mut().due = None;
        if child.detail().claim.other_holder().is_none() && child.rare().not_before.is_none() {
            self.children.revisit(id);
        } else if let Some(child) = self.children.edit(id) {
            // Request a denied claim again. `edit` also notifies subscribers that the wait has
            // ended.
            child.forget_claim_denial();
        }
    }
}
