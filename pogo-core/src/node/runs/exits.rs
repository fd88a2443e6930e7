//! Handles the exit of a run: completion, restart or handover (R4, R9, R11).

use std::time::Duration;

use bytes::Bytes;

use super::local::{AfterExport, Phase, StopCause};
use crate::{
    id::{ChildId, RunId},
    membership::{Expect, Put},
    mutant::is_mutated,
    node::{
        Event, ExitReason, Node, RunEnd,
        child::Child,
        outbox::Purpose,
        wire::{PendingStop, Suspension, spec_key},
    },
    spec::{Handover, Restart},
    time::Timestamp,
};

/// Delay between a transient child's normal exit and its completion. A service manager may signal
/// the member and its programs together, and such an exit must not count as completion.
const COMPLETION_DELAY: Duration = Duration::from_secs(1);

/// How long a completion is still reported after it is stored, so that a lagging member does not
/// restart the child (R4).
const COMPLETION_REPORTED_FOR: Duration = Duration::from_secs(60);

/// The minimum time between a failed start of an on-demand child and the next call that can retry it.
const ON_DEMAND_RETRY: Duration = Duration::from_secs(1);

impl Node {
    pub(in crate::node) fn on_exited(&mut self, id: &ChildId, run: RunId, end: RunEnd) {
        let Some(local) = self.children.edit(id).and_then(Child::local_mut) else {
            return;
        };
        if local.run != Some(run) {
            return;
        }
        (local.run, local.is_busy, local.stop) = (None, false, PendingStop::default());
        self.disruptions.end_run(id, end.state.as_ref().map_or(0, Bytes::len));
        local.end_probation_if_stable(self.now.mono);
        let restart = local.spec.restart;
        let spec = std::sync::Arc::clone(&local.spec);
        let asked = match &local.phase {
            Phase::Stopping { cause } => Some(cause.clone()),
            Phase::Stuck { cause } => cause.clone(),
            Phase::Preparing(_)
            | Phase::Starting { .. }
            | Phase::Running { .. }
            | Phase::Exporting { .. }
            | Phase::Unclaiming { .. }
            | Phase::Backoff { .. }
            | Phase::Quarantined { .. }
            | Phase::Ended { .. }
            | Phase::Released { .. }
            | Phase::Done { .. } => None,
        };
        self.untrack_run_validity(&spec);
        let outcome = match &asked {
            Some(_) if end.finished => Outcome::Complete,
            Some(StopCause::StartTimeout) if restart == Restart::Temporary => Outcome::Complete,
            Some(_) => Outcome::Ended,
            None => outcome(restart, &end, self.is_leaving()),
        };
        if outcome == Outcome::Held {
            let until = self.now.mono + COMPLETION_DELAY;
            self.set_phase(id, Phase::Ended { run, state: end.state, until }, "exited normally");
            return self.rejoin_when_clear();
        }
        let completed = outcome == Outcome::Complete;
        if completed
            && let Some(failure) = failure_of(&end, asked.as_ref())
            && let Some(local) = self.children.edit(id).and_then(Child::local_mut)
        {
            local.extras_mut().failure = Some(failure.to_string());
        }
        let reason = end.reason.clone();
        self.emit_event(Event::RunExited { id: id.clone(), run, reason, completed });
        if completed {
            self.complete(id);
        } else {
            self.after_exit(id, asked, end);
        }
        self.rejoin_when_clear();
    }

    /// Restarts or hands over a child whose run ended without completing it.
    fn after_exit(&mut self, id: &ChildId, asked: Option<StopCause>, end: RunEnd) {
        // A start-first successor returns the state that it received and could not decode (R31).
        let local = self.children.get(id).and_then(Child::local);
        let returns_state = asked.is_none()
            && end.state.is_some()
            && local.is_some_and(|it| it.is_on_probation && it.state.is_undecodable());
        if returns_state && self.reject_after_failure(id, &end.reason) {
            return self.pass_on(id, end.state);
        }
        self.check_state_at_exit(id, asked.as_ref(), &end);
        let moves =
            asked.is_none() && self.is_leaving() && !self.stays_after_exit(id, end.state.as_ref());
        match asked {
            Some(cause) => self.after_stop(id, &cause, end),
            None if moves => self.pass_on(id, end.state),
            None => self.after_failure(id, &end.reason),
        }
    }

    /// Completes a transient child that exited normally, or hands it over if this member is now
    /// leaving.
    pub(in crate::node) fn conclude(&mut self, id: &ChildId) {
        let Some(local) = self.children.get(id).and_then(Child::local) else {
            return;
        };
        let Phase::Ended { run, state, .. } = &local.phase else { return };
        let (run, state, ran) = (*run, state.clone(), local.version);
        let wanted = self.children.get(id).and_then(|child| child.live_spec());
        let completed = !self.is_leaving() && wanted.is_some_and(|(_, version)| version == ran);
        let reason = ExitReason::Normal;
        self.emit_event(Event::RunExited { id: id.clone(), run, reason, completed });
        if self.is_leaving() {
            self.pass_on(id, state);
        } else {
            self.complete(id);
        }
    }

    /// Stores the state of an exited run and releases the child to its owner, if that is another
    /// member.
    pub(in crate::node) fn pass_on(&mut self, id: &ChildId, state: Option<Bytes>) {
        let Some(child) = self.children.get(id) else { return };
        match child.owner() {
            Some(owner) if owner != self.boot => {
                self.export(id, state, AfterExport::Release { to: owner });
            }
            Some(_) => self.export(id, state, AfterExport::Drop),
            None => {
                self.departure.note_stopped(id);
                self.export(id, state, AfterExport::Drop);
            }
        }
    }

    /// Marks the spec version that ran as complete. A newer version is not affected.
    pub(in crate::node) fn complete(&mut self, id: &ChildId) {
        let Some(child) = self.children.get(id) else { return };
        let desired = child.desired().map(|it| it.version);
        let ran = child.local().map(|it| it.version).or(desired);
        if ran != desired && !is_mutated("completion marks the newest version") {
            return self.drop_local(id, "completed, but another spec version is desired");
        }
        let Some(record) = self.completion_record(id) else {
            return self.drop_local(id, "completed, but the spec record no longer exists");
        };
        let key = spec_key(id);
        self.merge_shared(&key, record.clone());
        self.outbox.put(Put { key, record, expect: Expect::Newer }, Purpose::Done(id.clone()));
        self.set_phase(id, Phase::Done { until: None }, "completed");
    }

    pub(in crate::node) fn on_completion_stored(&mut self, id: &ChildId) {
        let until = Some(self.now.mono + COMPLETION_REPORTED_FOR);
        if let Some(local) = self.children.edit(id).and_then(Child::local_mut)
            && let Phase::Done { until: published_count @ None } = &mut local.phase
        {
            *published_count = until;
        }
    }

    /// Records a failure and puts the child into backoff or quarantine (R11).
    fn after_failure(&mut self, id: &ChildId, reason: &ExitReason) {
        let now = self.now.mono;
        let policy = self.config.restart;
        let may_await_caller = self.may_await_caller(id);
        let Some(local) = self.children.edit(id).and_then(Child::local_mut) else {
            return;
        };
        local.set_endpoint(None);
        local.awaits_caller = may_await_caller
            && matches!(local.phase, Phase::Starting { .. } | Phase::Stopping { .. });
        let is_excessive = local.failures.record(&policy, now, reason);
        if local.awaits_caller {
            let until = now + ON_DEMAND_RETRY.max(policy.first_delay);
            self.set_phase(id, Phase::Backoff { until }, "failed to start");
        } else if is_excessive {
            let until = self.quarantine_until();
            self.set_phase(id, Phase::Quarantined { until }, "quarantined");
        } else {
            let until = self.retry_at(id);
            self.set_phase(id, Phase::Backoff { until }, "failed");
        }
        self.reject_after_failure(id, reason);
    }

    /// Returns whether a child that cannot start may become idle, so that only the next call retries it.
    fn may_await_caller(&self, id: &ChildId) -> bool {
        let is_unneeded = |child: &Child| {
            child.activation().is_on_demand
                && !child.is_held_elsewhere()
                && child.local().is_some_and(|it| !it.state.is_retained())
        };
        self.children.get(id).is_some_and(is_unneeded)
            && !self.is_leaving()
            && self.inspect().may_go_idle(id)
    }

    /// Ends a backoff or quarantine. A caller that is still waiting wakes a child that becomes idle instead.
    pub(in crate::node) fn retry(&mut self, id: &ChildId) {
        let local = self.children.get_mut(id).and_then(Child::local_mut);
        if local.is_some_and(|it| std::mem::take(&mut it.awaits_caller))
            && self.may_await_caller(id)
        {
            self.export(id, None, AfterExport::Idle);
        } else {
            self.prepare_again(id);
        }
    }

    /// Decides what happens to a stopped child and its state, based on why it was stopped.
    fn after_stop(&mut self, id: &ChildId, cause: &StopCause, end: RunEnd) {
        let Some(child) = self.children.get(id) else { return };
        let Some(local) = child.local() else { return };
        let start_first = local.spec.handover == Handover::StartFirst;
        let same_kind = child.live_spec().is_some_and(|(spec, _)| spec.kind == local.spec.kind);
        let has_owner = child.owner().is_some();

        match *cause {
            StopCause::Terminated | StopCause::NameTaken => self.drop_local(id, "stopped"),
            StopCause::OwnershipLost => {
                self.departure.note_left_behind(id);
                self.drop_local(id, "stopped");
                // Another member may have the claim by now, so the next attempt must request it
                // again.
                self.apply_claim(id);
            }

            StopCause::StartTimeout => {
                self.after_failure(id, &ExitReason::StartTimeout);
            }
            StopCause::Suspended(Suspension::Idle) => self.export(id, end.state, AfterExport::Idle),
            StopCause::RestartAsked => self.export(id, end.state, AfterExport::Restart),
            StopCause::Replaced if !same_kind => self.drop_local(id, "replaced"),
            StopCause::Replaced if self.balance().is_replaced_in_place(child) => {
                self.export(id, end.state, AfterExport::Restart);
            }
            // A member may have become eligible while the child was stopping.
            StopCause::Replaced
            | StopCause::SupervisorStopped
            | StopCause::Suspended(Suspension::Paused)
            | StopCause::NobodyEligible => {
                self.pass_on(id, end.state);
            }
            StopCause::Moving { to } if start_first => {
                self.export(id, end.state, AfterExport::Absorb { by: to });
            }
            // The receiver was cordoned while the child was stopping (R23).
            StopCause::Moving { to } if has_owner && self.members.keeps(to) => {
                self.pass_on(id, end.state)
            }
            StopCause::Moving { to } => {
                self.export(id, end.state, AfterExport::Release { to });
            }
            StopCause::Superseded { by } => {
                let state = end.state.filter(|_| !is_mutated("state of the superseded is dropped"));
                self.export(id, state, AfterExport::Absorb { by });
            }
        }
    }

    /// Returns the time of a failing child's next attempt.
    fn retry_at(&mut self, id: &ChildId) -> Timestamp {
        let random = self.rng.next_u64();
        let now = self.now.mono;
        self.children
            .get_mut(id)
            .and_then(Child::local_mut)
            .map_or(now, |local| now + local.failures.next_delay(&self.config.restart, random))
    }

    /// Returns the end of a quarantine that starts now, with jitter to spread out retries.
    pub(super) fn quarantine_until(&mut self) -> Timestamp {
        let full = self.config.restart.quarantine_retry;
        let spread = u64::try_from((full / 4).as_nanos()).unwrap_or(u64::MAX).saturating_add(1);
        self.now.mono + full + Duration::from_nanos(self.rng.next_u64() % spread)
    }
}

/// The effect of a run's exit on its child (R4).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// The child is complete.
    Complete,
    /// The child completes after a short delay, unless its member starts to leave.
    Held,
    /// The child is not complete and may run again.
    Ended,
}

/// Classifies an unrequested exit. On a leaving member a normal exit is not a completion, because
/// the child may have received the same shutdown signal.
fn outcome(restart: Restart, end: &RunEnd, leaves: bool) -> Outcome {
    let is_last = end.finished || restart == Restart::Temporary;
    let is_well = restart == Restart::Transient && end.reason == ExitReason::Normal;
    if is_last {
        Outcome::Complete
    } else if is_well && !leaves && !is_mutated("completed child starts again") {
        Outcome::Held
    } else {
        Outcome::Ended
    }
}

/// Returns the reason why a child's final run failed, if it did.
fn failure_of<'a>(end: &'a RunEnd, asked: Option<&StopCause>) -> Option<&'a ExitReason> {
    match asked {
        None => Some(&end.reason).filter(|reason| **reason != ExitReason::Normal),
        Some(StopCause::StartTimeout) if !end.finished => Some(&ExitReason::StartTimeout),
        Some(_) => None,
    }
}
