//! The decision: from what is desired and what is reported to the one next step of a child.
//!
//! Pure, and level-triggered: it is given the picture and no reason, so it gives the same answer
//! however the picture came about, and running it again changes nothing.

use std::{borrow::Cow, time::Duration};

use super::{
    losses::Wait,
    scene::{Leaving, Scene},
    survivor::yields_to,
};
use crate::{
    id::{BootId, ChildId},
    mutant::planted,
    node::{
        PendingReason,
        picture::{Child, Desired, Member, Seen},
        runs::{Local, Phase, StopCause},
        wire::ReportPhase,
    },
    record::Version,
    spec::{ChildSpec, Handover, Restart},
    time::Timestamp,
};

/// A child that strikes have quarantined, and that runs for so long beside a member that lives, was not to
/// blame: twice the time for which a death counts against it (R11).
const TRIAL: Duration = Duration::from_secs(2);

/// The one next step of a child.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// All is as it should be.
    Nothing,
    /// Look again then.
    WaitUntil(Timestamp),
    /// A gate is closed; look again when it opens.
    Blocked(PendingReason),
    /// Begin an instance.
    Prepare,
    /// Its run may begin.
    Launch,
    /// Its delay is over: begin another attempt.
    Retry,
    /// Ask its holder for it (R7).
    Want,
    /// Its temporary run is over (R5).
    MarkDone,
    /// What the good end of its run means is known by now (R4).
    Conclude,
    /// Tell its run to stop.
    Stop(StopCause),
    /// Give it up, no run being there (R7).
    Release { to: BootId },
    /// Drop what is left of it here.
    Drop(DropWhy),
    /// It has been healthy long enough (R11).
    ClearFailures,
}

/// Why what is left of an instance is dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DropWhy {
    NotWanted,
    OtherVersion,
    TakenUp,
    NotTakenUp,
    Superseded,
    QuorumLost,
    NobodyEligible,
    Leaving,
    DoneTold,
    Cordoned,
}

/// The next step of `child`.
pub(super) fn plan(id: &ChildId, child: &Child, scene: &Scene<'_>) -> Step {
    match (child.wanted(), child.local()) {
        (None, None) => Step::Nothing,
        (None, Some(local)) => plan_unwanted(local, scene),
        (Some((_, version)), Some(local)) if local.version != version => {
            plan_other_version(child, local, scene)
        }
        (Some((spec, _)), Some(local)) => plan_local(id, child, spec, local, scene),
        (Some((spec, version)), None) => plan_absent(child, spec, version, scene),
    }
}

/// It was terminated, is complete, or its record is gone.
fn plan_unwanted(local: &Local, scene: &Scene<'_>) -> Step {
    match &local.phase {
        Phase::Running { .. } if planted("termination stops nothing") => Step::Nothing,
        Phase::Starting { .. } | Phase::Running { .. } => Step::Stop(StopCause::Terminated),
        Phase::Ended { .. } => Step::Conclude,
        Phase::Stopping { .. }
        | Phase::Exporting { .. }
        | Phase::Unclaiming { .. }
        | Phase::Stuck { .. }
        | Phase::Done { until: None } => Step::Nothing,
        Phase::Done { until: Some(until) } if *until > scene.now => Step::WaitUntil(*until),
        Phase::Done { .. } => Step::Drop(DropWhy::DoneTold),
        Phase::Preparing(_)
        | Phase::Backoff { .. }
        | Phase::Quarantined { .. }
        | Phase::Released { .. } => Step::Drop(DropWhy::NotWanted),
    }
}

/// The instance runs another version than the one desired.
fn plan_other_version(child: &Child, local: &Local, scene: &Scene<'_>) -> Step {
    match &local.phase {
        Phase::Starting { .. } | Phase::Running { .. } => {
            let same_spec = child.wanted().is_some_and(|(spec, _)| **spec == *local.spec);
            Step::Stop(if same_spec { StopCause::RestartAsked } else { StopCause::Replaced })
        }
        Phase::Ended { .. } => Step::Conclude,
        Phase::Stopping { .. }
        | Phase::Exporting { .. }
        | Phase::Unclaiming { .. }
        | Phase::Stuck { .. } => Step::Nothing,
        // Whoever it was released to may be about to begin it, cordoned or not, and its state is still
        // good (R7, R9).
        Phase::Released { to, until, .. }
            if child.owner() == Some(*to)
                || (may_run_alike(child, local) && scene.can_run(*to, child)) =>
        {
            plan_released(child, *to, *until, scene)
        }
        Phase::Preparing(_)
        | Phase::Backoff { .. }
        | Phase::Quarantined { .. }
        | Phase::Released { .. }
        | Phase::Done { .. } => Step::Drop(DropWhy::OtherVersion),
    }
}

/// Whether the version desired may run wherever that of an instance might.
fn may_run_alike(child: &Child, local: &Local) -> bool {
    let alike =
        |spec: &ChildSpec| spec.kind == local.spec.kind && spec.placement == local.spec.placement;
    child.wanted().is_some_and(|(spec, _)| alike(spec))
}

/// The instance runs the desired version.
fn plan_local(
    id: &ChildId,
    child: &Child,
    spec: &ChildSpec,
    local: &Local,
    scene: &Scene<'_>,
) -> Step {
    match &local.phase {
        Phase::Stopping { .. }
        | Phase::Exporting { .. }
        | Phase::Unclaiming { .. }
        | Phase::Stuck { .. }
        | Phase::Done { .. } => return Step::Nothing,
        Phase::Released { to, until, .. } => {
            return plan_released(child, *to, *until, scene);
        }
        Phase::Ended { until, .. } => {
            let is_over = *until <= scene.now || scene.leaving != Leaving::No;
            return if is_over { Step::Conclude } else { Step::WaitUntil(*until) };
        }
        Phase::Preparing(_)
        | Phase::Starting { .. }
        | Phase::Running { .. }
        | Phase::Backoff { .. }
        | Phase::Quarantined { .. } => {}
    }
    let runs = matches!(local.phase, Phase::Starting { .. } | Phase::Running { .. });
    if runs && scene.is_tenure_over(&local.spec) {
        return Step::Stop(StopCause::OwnershipLost);
    }
    if local.run.is_none() && scene.may_run_elsewhere(local) {
        return Step::Drop(DropWhy::QuorumLost);
    }
    if scene.leaving == Leaving::Now {
        return plan_leave(local);
    }
    if scene.name_taken {
        return plan_name_taken(local, scene);
    }
    let spent_by = child.desired().and_then(Desired::spent_by);
    if matches!(local.phase, Phase::Preparing(_)) && spent_by.is_some_and(|by| by != scene.me) {
        return Step::Drop(DropWhy::Superseded);
    }
    if let Some(better) = yields_to(child, local, scene) {
        return plan_yield(child, spec, local, &better);
    }
    if let Some(step) = plan_move(id, child, spec, local, scene) {
        return step;
    }
    plan_due(child, local, scene)
}

fn plan_leave(local: &Local) -> Step {
    match local.run {
        Some(_) => Step::Stop(StopCause::SupervisorStopped),
        None => Step::Drop(DropWhy::Leaving),
    }
}

/// Another start is this member now: nothing runs here. What was only prepared is that one's to
/// start; what else has no run is judged after the next snapshot, by what is wanted and reported then.
fn plan_name_taken(local: &Local, scene: &Scene<'_>) -> Step {
    match local.run {
        Some(_) => Step::Stop(StopCause::NameTaken),
        None if scene.leaving != Leaving::No => Step::Drop(DropWhy::Leaving),
        None if local.is_unbegun() => Step::Drop(DropWhy::Superseded),
        None => Step::Nothing,
    }
}

fn plan_released(child: &Child, to: BootId, until: Option<Timestamp>, scene: &Scene<'_>) -> Step {
    let taken_up = child.report_by(to).is_some_and(|seen| seen.is_holder());
    // Its receiver leaves, too, and there is nobody else: a whole cluster stops.
    let in_vain =
        scene.leaving != Leaving::No && child.owner().is_none() && !scene.members.is_active(to);
    if taken_up {
        Step::Drop(DropWhy::TakenUp)
    } else if in_vain {
        Step::Drop(DropWhy::NobodyEligible)
    } else if scene.leaving == Leaving::Now && !child.is_held_elsewhere() {
        // Nobody here waits for that, and the others count the time themselves. Were it taken back
        // before this member has left, its successor might hear of neither release nor state (R9).
        Step::Nothing
    } else if (until.is_some_and(|until| until <= scene.now) && !planted("release never runs out"))
        || !scene.members.is_live(to)
    {
        Step::Drop(DropWhy::NotTakenUp)
    } else {
        until.map_or(Step::Nothing, Step::WaitUntil)
    }
}

/// Another instance survives (R8); in a start-first move that is how the old one ends (R7).
fn plan_yield(child: &Child, spec: &ChildSpec, local: &Local, better: &Seen) -> Step {
    if local.run.is_none() {
        return Step::Drop(DropWhy::Superseded);
    }
    let newer = better.report.version > local.version;
    let is_move = spec.handover == Handover::StartFirst && child.owner() == Some(better.by);
    Step::Stop(match (newer, is_move) {
        (true, _) => StopCause::Replaced,
        (false, true) => StopCause::Moving { to: better.by },
        (false, false) => StopCause::Superseded { by: better.by },
    })
}

/// The child belongs elsewhere (R7, R23).
fn plan_move(
    id: &ChildId,
    child: &Child,
    spec: &ChildSpec,
    local: &Local,
    scene: &Scene<'_>,
) -> Option<Step> {
    let draining = scene.leaving == Leaving::Drain;
    match child.owner() {
        Some(owner) if owner == scene.me => None,
        // A cordon keeps what is there, whether or not anybody else may own it.
        _ if scene.cordoned && !draining => {
            only_waits_for_its_claim(child, local).then_some(Step::Drop(DropWhy::Cordoned))
        }
        _ if spec.restart == Restart::Temporary => None,
        // Whoever released it here keeps saying so until it has seen it held here.
        _ if matches!(&local.phase, Phase::Preparing(needs) if needs.report) => None,
        Some(to) if scene.members.wants(to, id) => {
            if local.run.is_none() {
                Some(Step::Release { to })
            } else if spec.handover == Handover::StopFirst {
                Some(Step::Stop(StopCause::Moving { to }))
            } else {
                None
            }
        }
        Some(_) => None,
        None if !draining => None,
        None if local.run.is_some() => Some(Step::Stop(StopCause::NobodyEligible)),
        None => Some(Step::Drop(DropWhy::NobodyEligible)),
    }
}

/// Whether nothing of it was begun here, taken or handed over: all that there is of it is a claim
/// that the backend has not granted yet, which may take a lease time.
fn only_waits_for_its_claim(child: &Child, local: &Local) -> bool {
    let waits = matches!(&local.phase, Phase::Preparing(needs) if needs.claim && !needs.report);
    let is_unused = child.unused_state().is_none();
    waits && local.attempt == 0 && local.spec.restart != Restart::Temporary && is_unused
}

/// Whether the run may begin here. What belongs elsewhere by now waits to be wanted there: it
/// would be started only to be stopped. An instance that others tell of since the decision and
/// that is about to end, or is stuck, is waited for; what was there before a restart in place is R8's. A
/// draining member starts nothing (R23), but for a child whose one start is already taken.
fn may_launch(child: &Child, local: &Local, scene: &Scene<'_>) -> bool {
    if local.attempt == 0 && child.reports().any(|seen| seen.is_ending() || seen.is_stuck()) {
        return false;
    }
    let is_temporary = local.spec.restart == Restart::Temporary;
    let stays = scene.leaving == Leaving::No
        && (child.owner() == Some(scene.me) || scene.cordoned || local.attempt > 0);
    is_temporary || stays
}

/// The instance stays; its own deadlines are what is left.
fn plan_due(child: &Child, local: &Local, scene: &Scene<'_>) -> Step {
    match &local.phase {
        // Its claim went while something else was waited for.
        Phase::Preparing(needs)
            if needs.is_met()
                && !child.detail().claim.is_confirmed()
                && scene.is_strict(&local.spec) =>
        {
            Step::Retry
        }
        Phase::Preparing(needs) if needs.is_met() && may_launch(child, local, scene) => {
            scene.tenure_gate(&local.spec).map_or(Step::Launch, Step::Blocked)
        }
        Phase::Starting { since } => {
            let times = if planted("hanging start is left alone") { 100 } else { 1 };
            let until = *since + scene.config.start_timeout.saturating_mul(times);
            if until <= scene.now {
                Step::Stop(StopCause::StartTimeout)
            } else {
                Step::WaitUntil(until)
            }
        }
        Phase::Running { .. } if local.failures.is_clear() && child.detail().strikes.is_empty() => {
            Step::Nothing
        }
        Phase::Running { since } => {
            let window = scene.config.restart.window;
            let is_on_trial =
                local.failures.is_clear() && child.detail().strikes.are_too_many(local.version);
            let stable = *since + if is_on_trial { window.min(TRIAL) } else { window };
            if stable <= scene.now { Step::ClearFailures } else { Step::WaitUntil(stable) }
        }
        Phase::Backoff { until } | Phase::Quarantined { until } => {
            if *until <= scene.now {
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

/// The child is desired and nothing of it is here.
fn plan_absent(child: &Child, spec: &ChildSpec, version: Version, scene: &Scene<'_>) -> Step {
    if let Some(boot) = child.desired().and_then(Desired::spent_by)
        && spec.restart == Restart::Temporary
    {
        let ended_here = boot == scene.me && !child.is_held_elsewhere();
        return if ended_here { Step::MarkDone } else { Step::Nothing };
    }
    if scene.leaving != Leaving::No && !planted("leaver takes children") {
        return Step::Nothing;
    }
    if child.owner() != Some(scene.me) {
        return plan_anothers(child, spec, version, scene);
    }
    if let Some(gate) = gate(spec, scene) {
        return Step::Blocked(gate);
    }
    match standing(child, spec, version, scene) {
        Standing::Held(holder) => plan_held(child, spec, &holder, scene),
        Standing::Completing => Step::Nothing,
        Standing::ReleasedElsewhere(until) => Step::WaitUntil(until),
        Standing::ReleasedToMe => plan_claim(child),
        Standing::Orphan => plan_orphan(child, spec, scene),
    }
}

/// Why this member takes no child of `spec`, if so.
fn gate(spec: &ChildSpec, scene: &Scene<'_>) -> Option<PendingReason> {
    let gate = scene.takeover_gate.clone();
    gate.or_else(|| scene.tenure_gate(spec)).or_else(|| scene.quorum_gate(spec))
}

/// A child that belongs elsewhere is taken only where it was released to this member, and as soon as it may be. That
/// is most children, and all is decided for them without reading their spec.
fn plan_anothers(child: &Child, spec: &ChildSpec, version: Version, scene: &Scene<'_>) -> Step {
    let is_offered = child.releases().any(|report| report.released_to() == Some(scene.me));
    // What was released may have been replaced since by what cannot run here.
    if !is_offered || !scene.can_run(scene.me, child) {
        return Step::Nothing;
    }
    if let Some(gate) = gate(spec, scene) {
        return Step::Blocked(gate);
    }
    match standing(child, spec, version, scene) {
        Standing::ReleasedToMe => plan_claim(child),
        Standing::Orphan => {
            let settling = scene.settling_gate(spec).map(Step::Blocked);
            settling.or_else(|| waiting(scene.wait_for_lost(spec), scene)).unwrap_or(Step::Nothing)
        }
        Standing::ReleasedElsewhere(until) => Step::WaitUntil(until),
        Standing::Held(_) | Standing::Completing => Step::Nothing,
    }
}

/// What the reports say of a child that is not here.
enum Standing<'a> {
    Held(Cow<'a, Seen>),
    Completing,
    ReleasedElsewhere(Timestamp),
    ReleasedToMe,
    Orphan,
}

fn standing<'a>(
    child: &'a Child,
    spec: &ChildSpec,
    version: Version,
    scene: &Scene<'_>,
) -> Standing<'a> {
    let mut standing = Standing::Orphan;
    for seen in child.reports() {
        match &seen.report.phase {
            ReportPhase::Done if seen.report.version == version => return Standing::Completing,
            // The completion of a former version bears on nothing.
            ReportPhase::Done => {}
            ReportPhase::Released { to, .. } if *to == scene.me => {
                if !scene.is_release_void(spec, &seen) {
                    standing = Standing::ReleasedToMe;
                }
            }
            ReportPhase::Released { to, .. } => {
                let until = seen.since + scene.handover_timeout(spec);
                if scene.members.is_live(*to) && until > scene.now {
                    return Standing::ReleasedElsewhere(until);
                }
            }
            ReportPhase::Starting
            | ReportPhase::Running
            | ReportPhase::Stopping
            | ReportPhase::Moving { .. }
            | ReportPhase::Backoff { .. }
            | ReportPhase::Quarantined { .. }
            | ReportPhase::Stuck
                if planted("start without waiting for the holder") => {}
            ReportPhase::Starting
            | ReportPhase::Running
            | ReportPhase::Stopping
            | ReportPhase::Moving { .. }
            | ReportPhase::Backoff { .. }
            | ReportPhase::Quarantined { .. }
            | ReportPhase::Stuck => return Standing::Held(seen),
        }
    }
    match child.rare().passed_on.as_ref() {
        // As far as anybody knows it was taken up: that news comes another way, and may be slower.
        Some((to, since))
            if matches!(standing, Standing::Orphan)
                && *to != scene.me
                && scene.members.is_active(*to)
                && *since + scene.wait_for_taker(spec) > scene.now =>
        {
            Standing::ReleasedElsewhere(*since + scene.wait_for_taker(spec))
        }
        Some(_) | None => standing,
    }
}

fn plan_held(child: &Child, spec: &ChildSpec, holder: &Seen, scene: &Scene<'_>) -> Step {
    let keeps = scene.members.get(holder.by).is_some_and(Member::keeps);
    // Beside one that does not end nothing begins, whoever else holds the child.
    let stuck = child.reports().any(|seen| seen.is_stuck());
    if keeps || stuck || spec.restart == Restart::Temporary {
        return Step::Nothing;
    }
    // A move waits for views to settle like a start: it is a join's most common follower.
    if let Some(gate) = &scene.orphan_gate {
        return Step::Blocked(gate.clone());
    }
    if let Some(step) = waiting(scene.wait_for_lost(spec), scene) {
        return step;
    }
    if spec.handover == Handover::StartFirst && holder.is_running() {
        Step::Prepare
    } else {
        Step::Want
    }
}

fn plan_orphan(child: &Child, spec: &ChildSpec, scene: &Scene<'_>) -> Step {
    if let Some(gate) = scene.settling_gate(spec) {
        return Step::Blocked(gate);
    }
    if let Some(step) = waiting(scene.wait_for_losses(spec), scene) {
        return step;
    }
    match child.rare().not_before {
        Some(at) if at > scene.now => return Step::WaitUntil(at),
        _ => {}
    }
    plan_claim(child)
}

/// The step of waiting for those who are lost, unless that is over.
fn waiting(wait: Wait, scene: &Scene<'_>) -> Option<Step> {
    match wait {
        Wait::Until(at) if at > scene.now => Some(Step::WaitUntil(at)),
        Wait::Blocked(reason) => Some(Step::Blocked(reason)),
        Wait::None | Wait::Until(_) => None,
    }
}

/// Nothing is in the way but perhaps its claim.
fn plan_claim(child: &Child) -> Step {
    match child.detail().claim.other_holder() {
        Some(by) => Step::Blocked(PendingReason::ClaimHeld { by: by.clone() }),
        None => Step::Prepare,
    }
}
