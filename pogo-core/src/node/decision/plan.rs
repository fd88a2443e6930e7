//! Computes a child's next step from its desired and reported state.
//!
//! Planning is pure and level-triggered: the result depends on the current cluster state, not on
//! the events that led to it.

use std::time::Duration;

use super::{
    blocker::StartBlocker,
    context::PlanContext,
    survivor::{keeps_rank_until, yields_to},
};
use crate::{
    id::{BootId, ChildId},
    mutant::is_mutated,
    node::{
        MissingState, StopDelay,
        child::{Check, Child, DropReason, Local, Move, Phase, RemoteReport, StopCause},
        cluster::{Leaving, Member},
        register::Desired,
        wire::{Offer, Suspension, Suspicion},
    },
    spec::{ChildSpec, Handover, Restart},
    time::Timestamp,
};

/// A child suspected of member crashes is cleared after running this long. This is twice the
/// period in which a crash is attributed to a start (R11).
const TRIAL: Duration = Duration::from_secs(2);

/// The next action to take for a child.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// No action is needed.
    Nothing,
    /// Reconcile again at this time.
    WaitUntil(Timestamp),
    /// Reconcile again when the blocking condition changes.
    Blocked(StartBlocker),
    /// Create a local instance.
    Prepare,
    /// Start the run of the prepared instance.
    Launch,
    /// Publish that the start waits for its missing checkpoint (R9).
    AwaitOperator,
    /// Prepare another attempt.
    Retry,
    /// Request a handover from the current holder (R7).
    Want,
    /// Check that this member can run the child, before moving it here (R31).
    Check,
    /// Make this member eligible again for a child that it has rejected (R31).
    WithdrawRejection,
    /// Prepare the successor of a start-first child, once `max_moves` allows it (R7).
    StartFirst,
    /// Give up the instance if a voluntary stop may begin (R30). Otherwise [`plan_stay`] applies.
    Move(Move),
    /// Mark a temporary child as complete, because its only run has ended (R5).
    MarkDone,
    /// Complete or hand over a transient child whose run exited normally (R4).
    Conclude,
    /// Ask the run to stop.
    Stop(StopCause),
    /// Remove the local instance.
    Drop(DropReason),
    /// Reset the failure counters after a long enough healthy run (R11).
    ClearFailures,
    /// Clear a suspect of member crashes after its trial (R11).
    ClearSuspicion,
}

/// Returns the next step for `child`.
pub(super) fn plan(id: &ChildId, child: &Child, context: &PlanContext<'_>) -> Step {
    if child.is_rejected_by(context.me) && is_rejection_obsolete(child, context) {
        return Step::WithdrawRejection;
    }

    if let Some(suspension) = child.suspension() {
        let Some(local) = child.local() else { return Step::Nothing };
        return plan_suspended(child, local, suspension, context);
    }

    match (child.live_spec(), child.local()) {
        (None, None) => Step::Nothing,
        (None, Some(local)) => plan_unwanted(local, context),
        // The feed has skipped a stop.
        (Some(_), Some(local)) if local.run().is_some() && child.has_outlived(local) => {
            plan_unwanted(local, context)
        }
        (Some((_, version)), Some(local))
            if local.version() != version && !local.may_await_replacement(context.now) =>
        {
            plan_other_version(child, local, context)
        }
        (Some((spec, _)), Some(local)) => plan_local(id, child, spec, local, context),
        (Some((spec, _)), None) => plan_absent(child, spec, context),
    }
}

/// Returns whether a rejected child has ended, runs here after all, or has no other member to go to.
/// In the last case, retrying it here is better than leaving it pending (R31).
fn is_rejection_obsolete(child: &Child, context: &PlanContext<'_>) -> bool {
    // A duplicate is no alternative, because the local instance may be the one that survives.
    let stays_elsewhere =
        child.is_held_elsewhere() && !child.local().is_some_and(Local::is_instance);
    let has_alternative = stays_elsewhere || child.owner().is_some_and(|owner| owner != context.me);

    let runs_here = child.local().is_some_and(Local::is_running);
    child.live_spec().is_none() || runs_here || !has_alternative
}

/// Plans for a local instance of an idle or paused child. Unlike a termination, this keeps its state (R32).
fn plan_suspended(
    child: &Child,
    local: &Local,
    suspension: Suspension,
    context: &PlanContext<'_>,
) -> Step {
    if local.is_active() {
        Step::Stop(StopCause::Suspended(suspension))
    } else if let Phase::Released { to, until, lineage: Some(_) } = *local.phase()
        && context.leaving == Leaving::No
        && !context.members.get(to).is_some_and(Member::keeps)
    {
        // A resume can reach the recipient before the state. The release tells it to read that state.
        plan_released(child, to, until, context)
    } else {
        plan_unwanted(local, context)
    }
}

/// Plans for a local instance whose child was terminated, has completed or has no spec record.
fn plan_unwanted(local: &Local, context: &PlanContext<'_>) -> Step {
    match local.phase() {
        Phase::Running { .. } if is_mutated("termination stops nothing") => Step::Nothing,
        Phase::Starting { .. } | Phase::Running { .. } => Step::Stop(StopCause::Terminated),
        Phase::Ended { .. } => Step::Conclude,
        Phase::Stopping { .. }
        | Phase::Exporting { .. }
        | Phase::Unclaiming { .. }
        | Phase::Stuck { .. }
        | Phase::Done { until: None } => Step::Nothing,
        Phase::Done { until: Some(until) } if *until > context.now => Step::WaitUntil(*until),
        Phase::Done { .. } => Step::Drop(DropReason::CompletionPublished),
        Phase::Preparing(_)
        | Phase::Backoff { .. }
        | Phase::Quarantined { .. }
        | Phase::Released { .. } => Step::Drop(DropReason::NotWanted),
    }
}

/// Plans for a local instance whose spec version is not the desired one.
fn plan_other_version(child: &Child, local: &Local, context: &PlanContext<'_>) -> Step {
    match local.phase() {
        Phase::Starting { .. } | Phase::Running { .. } => {
            let same_spec = child.live_spec().is_some_and(|(spec, _)| {
                **spec == **local.spec()
                    && spec.resolved_exclusivity() == local.spec().resolved_exclusivity()
            });
            Step::Stop(if same_spec { StopCause::RestartAsked } else { StopCause::Replaced })
        }
        Phase::Ended { .. } => Step::Conclude,
        Phase::Stopping { .. }
        | Phase::Exporting { .. }
        | Phase::Unclaiming { .. }
        | Phase::Stuck { .. } => Step::Nothing,
        // Keep the release. Its receiver may be about to start the child, even if cordoned, and
        // needs the state.
        Phase::Released { to, until, .. }
            if child.owner() == Some(*to)
                || (may_run_alike(child, local) && context.can_run(*to, child)) =>
        {
            plan_released(child, *to, *until, context)
        }
        Phase::Preparing(_)
        | Phase::Backoff { .. }
        | Phase::Quarantined { .. }
        | Phase::Released { .. }
        | Phase::Done { .. } => Step::Drop(DropReason::OtherVersion),
    }
}

/// Returns whether the desired spec has the same kind and placement constraints as the local
/// instance.
fn may_run_alike(child: &Child, local: &Local) -> bool {
    let alike = |spec: &ChildSpec| {
        spec.kind == local.spec().kind && spec.placement.require == local.spec().placement.require
    };
    child.live_spec().is_some_and(|(spec, _)| alike(spec))
}

/// Plans for a local instance of the desired spec version, or one that may wait for its turn to restart (R54).
fn plan_local(
    id: &ChildId,
    child: &Child,
    spec: &ChildSpec,
    local: &Local,
    context: &PlanContext<'_>,
) -> Step {
    match local.phase() {
        Phase::Stopping { .. }
        | Phase::Exporting { .. }
        | Phase::Unclaiming { .. }
        | Phase::Stuck { .. }
        | Phase::Done { .. } => return Step::Nothing,
        Phase::Released { to, until, .. } => {
            return plan_released(child, *to, *until, context);
        }
        Phase::Ended { until, .. } => {
            let is_over = *until <= context.now || context.leaving != Leaving::No;
            return if is_over { Step::Conclude } else { Step::WaitUntil(*until) };
        }
        Phase::Preparing(_)
        | Phase::Starting { .. }
        | Phase::Running { .. }
        | Phase::Backoff { .. }
        | Phase::Quarantined { .. } => {}
    }

    let runs = local.is_active();
    if runs && context.is_validity_expired(local.spec()) {
        return Step::Stop(StopCause::OwnershipLost);
    }
    if local.run().is_none() && context.may_run_elsewhere(local) {
        return Step::Drop(DropReason::QuorumLost);
    }

    if context.leaving == Leaving::Now {
        return plan_leave(local);
    }
    if context.name_taken && !is_mutated("displaced member keeps its children") {
        return plan_name_taken(local, context);
    }

    let spent_by = child.desired().and_then(Desired::spent_by);
    if matches!(local.phase(), Phase::Preparing(_)) && spent_by.is_some_and(|by| by != context.me) {
        return Step::Drop(DropReason::Superseded);
    }

    if let Some(better) = yields_to(child, local, context) {
        if let Some(until) = keeps_rank_until(child, local, &better, context) {
            return Step::WaitUntil(until);
        }
        return plan_yield(child, spec, local, &better);
    }

    let is_outdated = child.live_spec().is_some_and(|(_, version)| version != local.version());
    plan_move(id, child, spec, local, context)
        .or_else(|| is_outdated.then_some(Step::Move(Move::Replaced)))
        .unwrap_or_else(|| plan_due(child, local, context))
}

/// Plans for a local instance whose move has to wait.
pub(super) fn plan_stay(child: &Child, context: &PlanContext<'_>) -> Step {
    let Some(local) = child.local() else { return Step::Nothing };
    // Another attempt would only delay the handover (R31).
    if local.run().is_none() && child.is_rejected_by(context.me) {
        return Step::Nothing;
    }

    let step = plan_due(child, local, context);
    let next_store_attempt = local.state.next_store_attempt().filter(|at| *at > context.now);
    match (next_store_attempt, step) {
        (Some(at), Step::Nothing) => Step::WaitUntil(at),
        (Some(at), Step::WaitUntil(due)) => Step::WaitUntil(at.min(due)),
        (_, step) => step,
    }
}

fn plan_leave(local: &Local) -> Step {
    match local.run() {
        Some(_) => Step::Stop(StopCause::SupervisorStopped),
        None => Step::Drop(DropReason::Leaving),
    }
}

/// Plans for an instance after another process has taken this member's name. Runs stop, and
/// unstarted instances are left to that process. The rest are decided after the next snapshot.
fn plan_name_taken(local: &Local, context: &PlanContext<'_>) -> Step {
    match local.run() {
        Some(_) => Step::Stop(StopCause::NameTaken),
        None if context.leaving != Leaving::No => Step::Drop(DropReason::Leaving),
        None if local.is_unstarted() => Step::Drop(DropReason::Superseded),
        None => Step::Nothing,
    }
}

fn plan_released(
    child: &Child,
    to: BootId,
    until: Option<Timestamp>,
    context: &PlanContext<'_>,
) -> Step {
    // A forwarded child is no longer an orphan once any member holds it, for example after a partition (R21).
    let offer = child.local().and_then(|local| local.extras().offer);
    let is_declined = context.has_declined(to);
    let is_for_any_member = is_declined || offer.is_some_and(Offer::is_forwarding);
    let taken_up = child.report_by(to).is_some_and(|seen| seen.is_holder())
        || (is_for_any_member && child.is_held_elsewhere());

    // Otherwise a declined release stays published, because it announces the state to the child's owner.
    let may_start_here = context.leaving == Leaving::No
        && (context.balancer.balances(child) || child.owner() == Some(context.me));

    // The receiver is leaving too and no member is eligible, as when the whole cluster shuts down.
    let in_vain =
        context.leaving != Leaving::No && child.owner().is_none() && !context.members.is_active(to);

    if taken_up {
        return Step::Drop(DropReason::TakenOver);
    }
    if in_vain {
        return Step::Drop(DropReason::NobodyEligible);
    }
    if context.leaving == Leaving::Now && !child.is_held_elsewhere() {
        // Keep the release published until this member has left. Otherwise the successor might see
        // neither the release nor the state. Peers time it out themselves.
        return Step::Nothing;
    }

    let has_expired =
        until.is_some_and(|until| until <= context.now) && !is_mutated("release never runs out");
    if has_expired || !context.members.is_live(to) || (is_declined && may_start_here) {
        return Step::Drop(DropReason::NotTakenOver);
    }

    until.map_or(Step::Nothing, Step::WaitUntil)
}

/// Plans for an instance that loses to a duplicate (R8). This also ends the old instance of a
/// start-first move.
fn plan_yield(child: &Child, spec: &ChildSpec, local: &Local, better: &RemoteReport) -> Step {
    if local.run().is_none() {
        return Step::Drop(DropReason::Superseded);
    }

    // Waking up raises the version too, but replaces nothing (R32).
    let version = better.report.version;
    let is_replaced = version > local.version() && !version.is_same_change(local.version());
    let is_move = spec.handover == Handover::StartFirst && child.owner() == Some(better.by);

    match (is_replaced, is_move) {
        (true, _) => Step::Stop(StopCause::Replaced),
        (false, true) => Step::Move(Move::Succeeded(better.by)),
        (false, false) => Step::Stop(StopCause::Superseded { by: better.by }),
    }
}

/// Plans the move of a child that this member no longer owns (R7, R23).
fn plan_move(
    id: &ChildId,
    child: &Child,
    spec: &ChildSpec,
    local: &Local,
    context: &PlanContext<'_>,
) -> Option<Step> {
    let draining = context.leaving == Leaving::Drain;
    match child.owner() {
        Some(owner) if owner == context.me => None,
        // A cordoned member keeps its children, even if another member is eligible.
        _ if context.cordoned && !draining => {
            // While a release names this member, it would prepare the child again at once.
            let gives_up = only_waits_for_its_claim(child, local) && !context.is_recipient(child);
            gives_up.then_some(Step::Drop(DropReason::Cordoned))
        }
        _ if spec.restart == Restart::Temporary => None,
        None if !draining => None,
        // Publish the report first. The previous holder keeps its release until it sees that
        // report.
        _ if matches!(local.phase(), Phase::Preparing(needs) if needs.report) => None,
        Some(to) => {
            // A run of a start-first child stops only for a successor that is running.
            let may_stop = local.run().is_none() || spec.handover == Handover::StopFirst;
            let is_requested = may_stop && context.members.wants(to, id);
            Some(Step::Move(if is_requested { Move::Requested(to) } else { Move::Awaited }))
        }
        None => Some(Step::Move(Move::NobodyEligible)),
    }
}

/// Returns whether the instance is only waiting for its claim, which can take a full lease period.
/// It has no attempt, start marker or state to lose.
fn only_waits_for_its_claim(child: &Child, local: &Local) -> bool {
    let waits = matches!(local.phase(), Phase::Preparing(needs) if needs.claim && !needs.report);
    let is_unused = child.available_state().is_none();
    waits && local.attempt() == 0 && local.spec().restart != Restart::Temporary && is_unused
}

/// Returns whether a prepared run may start on this member.
///
/// A first attempt waits for stopping or stuck instances elsewhere. It also waits if the owner has
/// changed, because it would be stopped again at once. A draining member starts only temporary
/// children, whose single start is already reserved (R23), and those whose stop was undone (R30).
fn may_launch(child: &Child, local: &Local, context: &PlanContext<'_>) -> bool {
    let is_ending_elsewhere = child.reports().any(|seen| seen.is_ending() || seen.is_stuck());
    if local.attempt() == 0 && is_ending_elsewhere && !is_mutated("stopping instance is ignored") {
        return false;
    }

    let is_temporary = local.spec().restart == Restart::Temporary;
    let stays = context.leaving == Leaving::No
        && (child.owner() == Some(context.me) || context.cordoned || local.attempt() > 0);
    is_temporary || stays || local.state.is_retained()
}

/// Launches a prepared run, unless it would start behind state that may still arrive (R9).
fn plan_launch(child: &Child, local: &Local, context: &PlanContext<'_>) -> Step {
    let inheritance = child.inheritance(local);
    // A release follows the acknowledgement of its state, but the mark of an idle child can overtake it (R32).
    let may_arrive = inheritance.is_lost || child.activation().state.is_some();
    if inheritance.is_behind && may_arrive && !local.state.is_retained() {
        let awaits_recovery = inheritance.is_lost && context.recovers_until > Timestamp::ZERO;
        let until = if awaits_recovery {
            context.recovers_until
        } else {
            local.taken() + context.config.handover_timeout
        };
        if until > context.now {
            return Step::WaitUntil(until);
        }

        // Without a store, the announced entry may be one that no quorum has acknowledged.
        let is_rolled_back = context.session.has_central_store();
        let setting =
            context.config.on_missing_state(local.spec(), context.session.has_compare_and_set());
        if (inheritance.state.is_none() || is_rolled_back) && setting == MissingState::Wait {
            return if local.state.awaits_operator() { Step::Nothing } else { Step::AwaitOperator };
        }
    }

    context.launch_blocker(local.spec()).map_or(Step::Launch, Step::Blocked)
}

/// Plans the launch, timeouts and retries of an instance that stays on this member.
fn plan_due(child: &Child, local: &Local, context: &PlanContext<'_>) -> Step {
    match local.phase() {
        // The claim was lost while the instance waited for another prerequisite.
        Phase::Preparing(needs)
            if needs.is_met()
                && !child.detail().claim.is_confirmed()
                && context.config.is_strict(local.spec()) =>
        {
            Step::Retry
        }
        Phase::Preparing(needs)
            if context.is_prepared(local.spec(), *needs) && may_launch(child, local, context) =>
        {
            plan_launch(child, local, context)
        }
        Phase::Starting { since, .. } => {
            let times = if is_mutated("hanging start is left alone") { 100 } else { 1 };
            let until = *since + context.config.start_timeout.saturating_mul(times);
            if until <= context.now {
                Step::Stop(StopCause::StartTimeout)
            } else {
                Step::WaitUntil(until)
            }
        }
        Phase::Running { since, .. } => plan_recovery(child, local, *since, context),
        Phase::Backoff { until } | Phase::Quarantined { until } => {
            if *until <= context.now {
                Step::Retry
            } else {
                Step::WaitUntil(*until)
            }
        }
        Phase::Preparing(_)
        | Phase::Stopping { .. }
        | Phase::Exporting { .. }
        | Phase::Unclaiming { .. }
        | Phase::Ended { .. }
        | Phase::Released { .. }
        | Phase::Done { .. }
        | Phase::Stuck { .. } => Step::Nothing,
    }
}

/// Plans to forget the failures and crashes of a child that has been running since `since` (R11).
fn plan_recovery(
    child: &Child,
    local: &Local,
    since: Timestamp,
    context: &PlanContext<'_>,
) -> Step {
    let crashes = &child.detail().crashes;
    let needs_clearing = !local.failures().is_clear() || crashes.has_starts();
    let stable_at = needs_clearing.then(|| {
        let window = context.config.restart.window;
        let is_on_trial = local.failures().is_clear()
            && crashes.is_on_trial(local.version(), context.members.name(context.me));
        since + if is_on_trial { window.min(TRIAL) } else { window }
    });

    let trial_ends_at = crashes.has_suspicion().then(|| {
        let trial = crashes.suspicion(local.version()).map_or(Duration::ZERO, Suspicion::trial);
        since + trial
    });

    let earliest = stable_at.into_iter().chain(trial_ends_at).min();
    match earliest {
        None => Step::Nothing,
        Some(at) if at > context.now => Step::WaitUntil(at),
        at if at == stable_at => Step::ClearFailures,
        Some(_) => Step::ClearSuspicion,
    }
}

/// Plans for a desired child that has no local instance.
fn plan_absent(child: &Child, spec: &ChildSpec, context: &PlanContext<'_>) -> Step {
    match context.start_blocker(child, spec) {
        None => Step::Prepare,
        Some(StartBlocker::StartUsed { by }) if by == context.me && !child.is_held_elsewhere() => {
            Step::MarkDone
        }
        Some(StartBlocker::Held { by }) if child.owner() == Some(context.me) => {
            plan_held(child, spec, by, context)
        }
        // The child is reconciled whenever its spec, its owner or one of its reports changes.
        Some(
            StartBlocker::StartUsed { .. }
            | StartBlocker::Held { .. }
            | StartBlocker::Completing
            | StartBlocker::NotOwner
            | StartBlocker::Leaving,
        ) => Step::Nothing,
        Some(blocker) => wait_for(blocker),
    }
}

fn wait_for(blocker: StartBlocker) -> Step {
    match blocker.deadline() {
        // A waiver can end a takeover wait before its deadline.
        Some(deadline) if !matches!(blocker, StartBlocker::Takeover(_)) => {
            Step::WaitUntil(deadline)
        }
        Some(_) | None => Step::Blocked(blocker),
    }
}

/// Plans the move of a child that this member owns, and that the member `by` holds.
fn plan_held(child: &Child, spec: &ChildSpec, by: BootId, context: &PlanContext<'_>) -> Step {
    let Some(holder) = child.report_by(by) else { return Step::Nothing };
    let keeps = context.members.keeps(by);
    // Never start next to a stuck instance, whichever member holds the child.
    let stuck = child.reports().any(|seen| seen.is_stuck());
    if keeps || stuck || spec.restart == Restart::Temporary {
        return Step::Nothing;
    }

    if let Some(blocker) = context.move_blocker(child) {
        return wait_for(blocker);
    }

    match child.detail().check {
        Check::Needed if context.config.check_moves => return Step::Check,
        Check::Pending => return Step::Nothing,
        Check::Needed | Check::Passed => {}
    }

    match holder.report.stop_delay() {
        // Such waits end for many children at once. Open requests would then exceed `max_moves`.
        Some(StopDelay::Storage | StopDelay::Group) => Step::Nothing,
        _ if spec.handover == Handover::StartFirst
            && holder.is_running()
            && !holder.report.is_busy() =>
        {
            Step::StartFirst
        }
        _ => Step::Want,
    }
}
