//! Prepares and launches runs.
//!
//! A run may first need a published `Starting` report (R11), an at-most-once start marker (R5), a
//! claim (R18) and its state (R9). These are requested concurrently, except that the state is read only under the claim.

use std::sync::Arc;

use super::{
    Check, Local, Needs, Phase, claims::lacks_claim, crashes, exits::complete, phase::set_phase,
    removal::drop_local,
};
use crate::{
    history::History,
    id::BootId,
    mutant::is_mutated,
    node::{
        Event, Output, StartChild,
        child::{Child, ChildView, Effect, MemberFacts, state, stop},
        wire::{Offer, Report},
    },
    record::{Stage, Stamp, Version},
    spec::ChildSpec,
};

/// Creates a local instance and requests the prerequisites of its run.
pub(in crate::node) fn prepare(view: &mut ChildView<'_>) {
    let former = view.child.change_rare(|rare| rare.former.take());
    let child = &*view.child;
    let member = view.member;
    let now = member.now.mono;
    let policy = &member.config.restart;
    let Some((spec, version)) = child.live_spec() else { return };

    let released = last_release(child, version, member.boot);
    let mut local = Local::new(version, Arc::clone(spec), now);
    local.returns = member.quorum_gains;
    local.is_on_probation = child.needs_probation(released);

    let mut waits = former.and_then(|former| former.apply_to(&mut local, now));
    let mut excessive = false;
    // A member that forwards an orphan has not run it, so it may not know its failures or its latest state.
    let handover = released.filter(|report| !report.offer().is_some_and(Offer::is_forwarding));
    if let Some(report) = handover
        && !is_mutated("release forgets failures")
    {
        local.failures.inherit(report, policy, now);
        excessive = local.failures.is_excessive(policy);
        // Resume the local backoff only if the child also failed on the previous holder.
        waits = waits.filter(|_| report.failures > 0);
    }

    let is_orphan = handover.is_none() && child.local().is_none();
    let crashes = &child.detail().crashes;
    let needs = Needs {
        report: !is_mutated("start before its report is told"),
        spent: child.is_temporary() && !is_mutated("temporary start is not marked first"),
        claim: member.config.is_strict(spec) && !child.detail().claim.is_confirmed(),
        state: child.must_read_first(member, is_orphan)
            && !is_mutated("handed-over state is not read"),
        crashes: crashes.against(version) > 0 && !crashes.is_recorded(),
    };

    if excessive {
        waits = Some(Phase::Quarantined { until: now + policy.quarantine_retry });
    }
    let waits = crashes::delay(view, &mut local, waits, !is_orphan);

    // A used release must stay unusable until its author's report changes.
    view.child.change_rare(|rare| rare.holds.retain(|hold| hold.awaited_member().is_some()));
    view.child.forget_claim_denial();
    if !view.child.is_rejected_by(member.boot) {
        view.child.detail_mut().check = Check::Needed;
    }

    view.child.detail_mut().local = Some(Box::new(local));
    view.push(Effect::InstanceChanged);

    if needs.crashes {
        state::store_crashes(view);
    }
    match waits {
        Some(phase) => set_phase(view, phase, "delayed because of earlier failures"),
        None => await_needs(view, needs, "preparing"),
    }
}

/// Prepares another attempt of the local instance.
pub(super) fn prepare_again(view: &mut ChildView<'_>) {
    let child = &*view.child;
    let session = view.member.session;
    // A backoff or quarantine may have postponed the first attempt.
    let is_first = child.local().is_some_and(|local| local.attempt == 0);

    let needs = Needs {
        spent: child.is_temporary()
            && child.desired().is_some_and(|desired| desired.spent_by().is_none()),
        // A retry can crash the member too, so report it first. During an outage, restart without waiting.
        report: session.can_report(),
        claim: lacks_claim(view),
        state: child.must_read_again()
            || child.may_have_unread_state(session)
            || (is_first && child.must_read_first(view.member, true)),
        crashes: false,
    };
    await_needs(view, needs, "retrying");
}

/// Enters the phase `Preparing`, and requests what the run needs.
pub(super) fn await_needs(view: &mut ChildView<'_>, needs: Needs, note: &'static str) {
    set_phase(view, Phase::Preparing(needs), note);

    // Until the claim is granted, another member can still store a newer state.
    if needs.state && !needs.claim {
        state::read(view);
    }
    if needs.claim {
        stop::acquire_claim(view);
    }
    if needs.spent {
        state::reserve_single_start(view);
    }
}

/// Adopts a new version without running the child again. Either two members concurrently wrote
/// the same spec (R3), or only the labels or the grace period changed (R30).
pub(in crate::node) fn adopt_desired_version(
    view: &mut ChildView<'_>,
    former: Stamp,
    completion: Option<Arc<History>>,
) {
    view.push(Effect::Changed);
    let Some((spec, version)) = view.child.live_spec() else { return };
    let spec = Arc::clone(spec);

    // A set may copy this member's start marker before its write is acknowledged (R33).
    let has_marker =
        view.child.desired().is_some_and(|desired| desired.spent_by() == Some(view.member.boot));
    let Some(local) = view.child.local_mut() else { return };

    // Storing a failure raises the hash of the version (R4).
    let has_ended = former.stage == Stage::Done && local.version.is_same_change(former.version);
    let is_former_version = local.version == former.version || has_ended;
    if is_former_version && (has_marker || !local.is_reserving_start()) {
        local.version = version;
        let former_spec = std::mem::replace(&mut local.spec, spec);
        follow_grace(view, &former_spec);
        view.push(Effect::ReportChanged);
        state::copy_mark(view, former.stage, completion);
    }
}

/// Applies the grace period of an adopted spec to the run, if it differs from that of `former`.
fn follow_grace(view: &mut ChildView<'_>, former: &ChildSpec) {
    let Some(local) = view.child.local_mut() else { return };
    let shutdown = local.spec.shutdown;
    let Some(run) = local.run().filter(|_| shutdown != former.shutdown) else { return };
    local.extras_mut().first_shutdown.get_or_insert(former.shutdown);
    let is_active = local.is_active();

    // The time at which a strict run must begin to stop depends on its grace period.
    let requirements =
        view.member.requirement_of(former).zip(view.member.requirement_of(&local.spec));
    if let Some((before, after)) = requirements.filter(|(before, after)| before != after) {
        view.push(Effect::WatchValidity(after));
        view.push(Effect::UnwatchValidity(before));
    }

    // A stop that has begun keeps its deadline.
    if is_active {
        view.emit(Output::GraceChanged { child: view.id.clone(), run, shutdown });
    }
}

/// Drops the instance of version `of` after its start marker was rejected, and reconciles
/// again. An instance of another version awaits its own response.
pub(in crate::node) fn on_marker_conflict(view: &mut ChildView<'_>, of: Version) {
    if view.child.local().is_some_and(|local| local.version == of && local.is_reserving_start()) {
        drop_local(view, "dropped: could not reserve the temporary child's single start");
    }
    view.push(Effect::Revisit);
}

/// Handles the acknowledgement of the start marker for the version `of`.
pub(in crate::node) fn on_marker_stored(view: &mut ChildView<'_>, of: Version) {
    if view.child.local().is_some_and(|local| local.version == of) {
        view.child.change_needs(|needs| needs.spent = false);
    }
    view.push(Effect::Changed);
}

pub(in crate::node) fn on_crashes_stored(view: &mut ChildView<'_>) {
    view.child.change_needs(|needs| needs.crashes = false);
    view.push(Effect::Changed);
}

/// Sets whether the run that is being prepared waits for a read of its state.
pub(in crate::node::child) fn set_awaits_state(view: &mut ChildView<'_>, is_reading: bool) {
    view.child.change_needs(|needs| needs.state = is_reading);
}

/// Lets a start proceed, or starts the timeout of a release, because the backend has the current report.
pub(in crate::node) fn on_report_published(view: &mut ChildView<'_>) {
    let Some(local) = view.child.local_mut() else { return };
    if let Phase::Preparing(needs @ Needs { report: true, .. }) = &mut local.phase {
        needs.report = false;
        view.push(Effect::Revisit);
    } else if let Phase::Released { until, .. } = &mut local.phase {
        let MemberFacts { now, config, liveness, .. } = view.member;
        until.get_or_insert(now.mono + liveness.handover_timeout(config, &local.spec));
        view.push(Effect::Revisit);
    }
}

/// Publishes that the start waits for its turn. Peers then attribute no crash of this member to the child (R11, R52).
pub(in crate::node) fn await_turn(view: &mut ChildView<'_>) {
    let Some(local) = view.child.local_mut() else { return };
    local.extras_mut().awaits_turn = true;

    view.note("waiting for its turn to start");
    view.push(Effect::Changed);
    view.push(Effect::ReportChanged);
}

/// Ends that wait. The run is launched once peers can know of it, so that they attribute a crash to this start (R11).
pub(in crate::node) fn take_turn(view: &mut ChildView<'_>) {
    let Some(local) = view.child.local_mut() else { return };
    local.extras_mut().awaits_turn = false;

    let can_report = view.member.session.can_report();
    view.child.change_needs(|needs| needs.report |= can_report);
    view.push(Effect::Changed);
    view.push(Effect::ReportChanged);
}

/// Starts the run of a prepared instance.
pub(in crate::node) fn launch(view: &mut ChildView<'_>) {
    if state::inherit_completion(view) {
        return complete(view);
    }

    // A claim granted after the child stopped being strict is about to be released.
    let has_token =
        view.child.needs_claim(view.member.config) && !is_mutated("start bears no token");
    let token = view.child.detail().claim.token().filter(|_| has_token);

    let Some(local) = view.child.local_mut() else { return };
    let run = view.generators.next_run();
    local.attempt = local.attempt.saturating_add(1);
    local.was_ready = false;
    local.forget_previous_run();
    local.phase = Phase::Starting { run, since: view.member.now.mono };
    let attempt = local.attempt;
    let spec = Arc::clone(&local.spec);

    // Subscribers already see the child as starting. A retry needs an event, because it clears the
    // previous endpoint and status. So does a run whose state cannot be stored, which is unhealthy.
    let is_unchanged = attempt == 1 && local.state.store_error().is_none();
    view.note("started");
    view.push(if is_unchanged { Effect::Revisit } else { Effect::Changed });
    if let Some(requirement) = view.member.requirement_of(&spec) {
        view.push(Effect::WatchValidity(requirement));
    }

    let inherited = state::inherit(view, run);
    let start = StartChild { child: view.id.clone(), run, spec, attempt, inherited, token };
    view.emit(Output::StartChild(start));
    crashes::report_suspected_shard(view, run);
    view.emit_event(Event::RunStarted { id: view.id.clone(), run, attempt });
}

/// Returns the report that releases this version, preferring a release to `me`.
fn last_release(child: &Child, version: Version, me: BootId) -> Option<&Report> {
    child
        .releases()
        .filter(|report| report.version == version)
        .max_by_key(|report| (report.released_to() == Some(me), report.released_state()))
}
