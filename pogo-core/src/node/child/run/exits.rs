//! Handles the exit of a run: completion, restart or handover (R4, R9, R11).

use std::{sync::Arc, time::Duration};

use bytes::Bytes;

use super::{
    AfterExport, Local, Phase, StopCause,
    failed_moves::reject_after_failure,
    handover::{hand_over, on_export},
    pass_on,
    phase::{replace_phase, set_phase},
    removal::drop_local,
    restart_in_place,
    starts::prepare_again,
};
use crate::{
    history::History,
    id::RunId,
    mutant::is_mutated,
    node::{
        Event, ExitReason, RunEnd,
        child::{ChildView, DrainNote, Effect, state, stop},
        wire::Suspension,
    },
    spec::{Handover, Restart, Shutdown},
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

/// The final state of a run whose successor only placement can locate. The caller continues with [`pass_on`] or
/// [`restart_in_place`], once it has applied the effects.
#[derive(Debug)]
pub(in crate::node) enum Unplaced {
    /// This member has rejected the child, which changes its owner (R31).
    Rejected(Option<Bytes>),
    /// The spec was replaced. A balanced child may stay on this member (R21).
    Replaced(Option<Bytes>),
}

pub(in crate::node) fn on_exited(
    view: &mut ChildView<'_>,
    run: RunId,
    end: RunEnd,
) -> Option<Unplaced> {
    view.push(Effect::Changed);
    let local = view.child.local_with(run)?;
    let now = view.member.now.mono;
    local.end_probation_if_stable(now);

    let asked =
        if let Phase::Stuck { cause, .. } = local.phase { cause } else { local.stop_cause() };
    let was_starting = matches!(local.phase, Phase::Starting { .. } | Phase::Stopping { .. });
    // The instance has no run from here on. Its next phase is set before this input has been handled.
    replace_phase(view, Phase::Ended { run, state: None, until: now });

    let local = view.child.local_mut()?;
    let restart = local.spec.restart;
    let outcome = match asked {
        Some(_) if end.finished => Outcome::Complete,
        Some(StopCause::StartTimeout) if restart == Restart::Temporary => Outcome::Complete,
        Some(_) => Outcome::Ended,
        None => outcome(restart, &end, view.member.is_leaving()),
    };
    let completed = outcome == Outcome::Complete;
    if completed && let Some(failure) = failure_of(&end, asked) {
        local.extras_mut().failure = Some(failure.to_string());
    }

    let had_grace = local.spec.shutdown != Shutdown::Immediate;
    if let Some(requirement) = view.member.requirement_of(&local.spec) {
        view.push(Effect::UnwatchValidity(requirement));
    }
    if had_grace && end.reason == ExitReason::Aborted && view.member.is_leaving() {
        view.push(Effect::Drain(DrainNote::Aborted));
    }
    stop::end_run(view, end.state.as_ref().map_or(0, Bytes::len));

    if outcome == Outcome::Held {
        let until = now + COMPLETION_DELAY;
        set_phase(view, Phase::Ended { run, state: end.state, until }, "exited normally");
        return None;
    }

    let reason = end.reason.clone();
    view.emit_event(Event::RunExited { id: view.id.clone(), run, reason, completed });
    if completed {
        complete(view);
        return None;
    }

    match asked {
        Some(cause) => after_stop(view, cause, end, was_starting),
        None => after_unrequested_exit(view, end, was_starting),
    }
}

/// Restarts or hands over a child whose run ended by itself without completing it.
fn after_unrequested_exit(
    view: &mut ChildView<'_>,
    end: RunEnd,
    was_starting: bool,
) -> Option<Unplaced> {
    // A start-first successor returns the state that it received and could not decode (R31).
    let local = view.child.local()?;
    let returns_state =
        end.state.is_some() && local.is_on_probation && local.state.is_undecodable();
    if returns_state && reject_after_failure(view, &end.reason) {
        return Some(Unplaced::Rejected(end.state));
    }

    state::check_at_exit(view, None, &end);
    if view.member.is_leaving() && !state::stays_after_exit(view, end.state.as_ref()) {
        pass_on(view, end.state);
    } else {
        after_failure(view, &end.reason, was_starting);
    }
    None
}

/// Decides what happens to a stopped child and its state, based on why it was stopped.
fn after_stop(
    view: &mut ChildView<'_>,
    cause: StopCause,
    end: RunEnd,
    was_starting: bool,
) -> Option<Unplaced> {
    state::check_at_exit(view, Some(cause), &end);

    let local = view.child.local()?;
    let state = end.state;
    let same_kind = view.child.live_spec().is_some_and(|(spec, _)| spec.kind == local.spec.kind);

    match cause {
        StopCause::Terminated if view.child.keeps_state_of(local) => pass_on(view, state),
        StopCause::Terminated | StopCause::NameTaken => drop_local(view, "stopped"),
        StopCause::OwnershipLost => {
            view.push(Effect::Drain(DrainNote::LeftBehind));
            drop_local(view, "stopped");
            // Another member may have the claim by now, so the next attempt must request it again.
            stop::release_unused_claim(view);
        }
        StopCause::StartTimeout => after_failure(view, &ExitReason::StartTimeout, was_starting),
        StopCause::Suspended(Suspension::Idle) => hand_over(view, state, AfterExport::Idle),
        StopCause::RestartAsked => restart_in_place(view, state),
        StopCause::Replaced if same_kind => return Some(Unplaced::Replaced(state)),
        StopCause::Replaced => drop_local(view, "replaced"),
        // A member may have become eligible while the child was stopping.
        StopCause::SupervisorStopped
        | StopCause::Suspended(Suspension::Paused)
        | StopCause::NobodyEligible => pass_on(view, state),
        StopCause::Moving { to } if local.spec.handover == Handover::StartFirst => {
            hand_over(view, state, AfterExport::Absorb { by: to });
        }
        // The receiver was cordoned while the child was stopping (R23).
        StopCause::Moving { to }
            if view.child.owner().is_some() && view.member.members.keeps(to) =>
        {
            pass_on(view, state);
        }
        StopCause::Moving { to } => hand_over(view, state, AfterExport::Release { to }),
        StopCause::Superseded { by } => {
            let state = state.filter(|_| !is_mutated("state of the superseded is dropped"));
            hand_over(view, state, AfterExport::Absorb { by });
        }
    }
    None
}

/// Completes a transient child that exited normally, or hands it over if this member is now leaving.
pub(in crate::node) fn conclude(view: &mut ChildView<'_>) {
    let Some(local) = view.child.local() else { return };
    let Phase::Ended { run, state, .. } = local.phase.clone() else { return };

    let is_current = view.child.live_spec().is_some_and(|(_, version)| version == local.version);
    let reason = ExitReason::Normal;
    let completed = is_current && !view.member.is_leaving();
    view.emit_event(Event::RunExited { id: view.id.clone(), run, reason, completed });

    if view.member.is_leaving() {
        pass_on(view, state);
    } else {
        complete(view);
    }
}

/// Completes the child. If it has a history, the completion must first be stored there (R9).
pub(in crate::node) fn complete(view: &mut ChildView<'_>) {
    let export = state::store_completion(view);
    on_export(view, export, AfterExport::Complete);
}

/// Marks the spec version that ran as complete. A newer version is not affected.
pub(super) fn publish_completion(view: &mut ChildView<'_>, completion: Option<Arc<History>>) {
    let desired = view.child.desired().map(|desired| desired.version);
    let ran = view.child.local().map(|local| local.version).or(desired);

    if ran != desired && !is_mutated("completion marks the newest version") {
        drop_local(view, "completed, but another spec version is desired");
    } else if state::mark_complete(view, completion) {
        set_phase(view, Phase::Done { until: None }, "completed");
    } else {
        drop_local(view, "completed, but the spec record no longer exists");
    }
}

pub(in crate::node) fn on_completion_stored(view: &mut ChildView<'_>) {
    if let Some(Local { phase: Phase::Done { until }, .. }) = view.child.local_mut() {
        until.get_or_insert(view.member.now.mono + COMPLETION_REPORTED_FOR);
    }
    view.push(Effect::Changed);
}

/// Records a failure and puts the child into backoff or quarantine (R11).
fn after_failure(view: &mut ChildView<'_>, reason: &ExitReason, was_starting: bool) {
    let now = view.member.now.mono;
    let policy = &view.member.config.restart;
    let awaits_caller = was_starting && may_await_caller(view);

    let Some(local) = view.child.local_mut() else { return };
    local.set_endpoint(None);
    local.awaits_caller = awaits_caller;

    // A run reports a failure of its customer just before it exits.
    let reported = local.failures.latest();
    let is_customers =
        reported.is_some_and(|latest| latest.is_customers && latest.reason == reason.to_string());
    if is_customers {
        local.failures.postpone_quarantine();
        local.is_on_probation = false;
    }
    local.failures.set_latest(policy, view.member.now.wall, reason, is_customers);
    let is_excessive = local.failures.record(policy, now, reason);

    if awaits_caller {
        let until = now + ON_DEMAND_RETRY.max(policy.first_delay);
        set_phase(view, Phase::Backoff { until }, "failed to start");
        state::delay_alarm(view);
    } else if is_excessive {
        let until = quarantine_until(view);
        set_phase(view, Phase::Quarantined { until }, "quarantined");
    } else {
        let until = local.failures.back_off(policy, now, view.generators.rng.next_u64());
        set_phase(view, Phase::Backoff { until }, "failed");
    }

    reject_after_failure(view, reason);
    view.push(Effect::Failed(reason.clone()));
}

/// Returns whether a child that cannot start may become idle, so that only the next call retries it.
fn may_await_caller(view: &ChildView<'_>) -> bool {
    view.child.activation().is_on_demand
        && !view.child.is_held_elsewhere()
        && view.child.local().is_some_and(|local| !local.state.is_retained())
        && !view.member.is_leaving()
        && stop::may_go_idle(view.member, view.child)
}

/// Ends a backoff or quarantine. A caller that is still waiting wakes a child that becomes idle instead.
pub(in crate::node) fn retry(view: &mut ChildView<'_>) {
    let Some(local) = view.child.local_mut() else { return };
    if std::mem::take(&mut local.awaits_caller) && may_await_caller(view) {
        hand_over(view, None, AfterExport::Idle);
    } else {
        prepare_again(view);
    }
}

/// Returns the end of a quarantine that starts now, with jitter to spread out retries.
pub(super) fn quarantine_until(view: &mut ChildView<'_>) -> Timestamp {
    let full = view.member.config.restart.quarantine_retry;
    let spread = u64::try_from((full / 4).as_nanos()).unwrap_or(u64::MAX).saturating_add(1);
    let jitter = Duration::from_nanos(view.generators.rng.next_u64() % spread);
    view.member.now.mono + full + jitter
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
    let is_normal_end = restart == Restart::Transient && end.reason == ExitReason::Normal;

    if is_last {
        Outcome::Complete
    } else if is_normal_end && !leaves && !is_mutated("completed child starts again") {
        Outcome::Held
    } else {
        Outcome::Ended
    }
}

/// Returns the reason why a child's final run failed, if it did.
fn failure_of(end: &RunEnd, asked: Option<StopCause>) -> Option<&ExitReason> {
    match asked {
        None if end.reason == ExitReason::Normal => None,
        None => Some(&end.reason),
        Some(StopCause::StartTimeout) if !end.finished => Some(&ExitReason::StartTimeout),
        Some(_) => None,
    }
}
