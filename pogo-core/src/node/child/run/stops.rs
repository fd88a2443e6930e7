//! Asks a run to stop.

use std::time::Duration;

use super::{
    AfterExport, DropReason, Phase, StopCause,
    handover::{begin_release, hand_over},
    phase::set_phase,
    remove,
};
use crate::{
    id::RunId,
    node::{
        Event, Output, StopDelay,
        child::{Child, ChildView, DrainNote, Effect, Move, state, stop},
        takeover::grace,
        wire::Suspension,
    },
    record::Version,
    spec::{Restart, Shutdown},
};

/// How long a run may keep an outdated spec. It may never drop its busy guard.
const LONGEST_REPLACEMENT_WAIT: Duration = Duration::from_hours(1);

/// Asks the local run to stop. `cause` decides what follows its exit.
pub(in crate::node) fn request_stop(view: &mut ChildView<'_>, cause: StopCause) {
    let member = view.member;
    let Some((run, local)) = view.child.local_mut().and_then(|local| Some((local.run()?, local)))
    else {
        return view.bug("cannot stop an instance that has no run");
    };

    let shutdown = if cause == StopCause::StartTimeout {
        Shutdown::Immediate
    } else if cause == StopCause::OwnershipLost {
        member.last_grace(local)
    } else {
        member.confirmed_shutdown(local)
    };
    state::limit_checkpoints(member, local);

    let is_in_use =
        local.hold.is_busy() || local.hold.pending_stop().delay == Some(StopDelay::Request);
    if matches!(cause, StopCause::Moving { .. }) && local.is_running() && local.failures.is_clear()
    {
        view.child.detail_mut().has_moved_away = true;
    }
    if cause == StopCause::SupervisorStopped && is_in_use {
        view.push(Effect::Drain(DrainNote::Interrupted));
    }
    if let StopCause::Superseded { by } = cause
        && let Some(by) = member.members.name(by).cloned()
    {
        record_overlap(view.child);
        view.emit_event(Event::Superseded { id: view.id.clone(), by });
    }

    let reason = cause.reason(|boot| member.members.name(boot).cloned());
    set_phase(view, Phase::Stopping { run, cause }, "stop requested");
    view.emit_event(Event::RunStopping { id: view.id.clone(), run, reason: reason.clone() });
    view.emit(Output::StopChild { child: view.id.clone(), run, reason, shutdown });
}

/// Records whether the run may continue until its turn, after its spec record `former` has been replaced (R54).
pub(in crate::node) fn on_spec_changed(
    view: &mut ChildView<'_>,
    former: Option<Version>,
    is_list_update: bool,
) {
    let latest_stop = view.member.now.mono + LONGEST_REPLACEMENT_WAIT;
    let Some(local) = view.child.local_mut() else { return };

    if is_list_update && Some(local.version) == former {
        local.extras_mut().replace_by = Some(latest_stop);
    } else if !is_list_update && local.extras().replace_by.is_some() {
        local.extras_mut().replace_by = None;
    }
}

/// Limits the rest of a planned stop after a break in the quorum, because the successor waits only for the limit (R17).
pub(in crate::node) fn shorten_stop(view: &mut ChildView<'_>) {
    let Some(local) = view.child.local() else { return };
    let Phase::Stopping { run, cause } = local.phase else { return };

    let shutdown = view.member.last_grace(local);
    if cause != StopCause::OwnershipLost && shutdown != local.spec.shutdown {
        view.emit(Output::ShortenStop { child: view.id.clone(), run, grace: grace(shutdown) });
    }
}

/// Records when a superseded instance began to overlap with its duplicate.
fn record_overlap(child: &mut Child) {
    let other = child.reports().filter(|seen| seen.is_running()).map(|seen| seen.since).min();
    if let Some((other, local)) = other.zip(child.local_mut())
        && let Phase::Running { since, .. } = local.phase
    {
        local.beside = Some(since.max(other));
    }
}

/// Handles a run that has closed its mailbox for lack of requests. An earlier stop takes precedence (R32).
pub(in crate::node) fn on_idle_timeout(view: &mut ChildView<'_>, run: RunId) {
    let local = view.child.local_with(run);
    if local.is_some_and(|local| local.is_active() && local.spec.restart != Restart::Temporary) {
        request_stop(view, StopCause::Suspended(Suspension::Idle));
    }
}

/// Gives up the local instance if a voluntary stop may begin (R30). Returns whether it did.
pub(in crate::node) fn try_move(view: &mut ChildView<'_>, mv: Move) -> bool {
    let may_stop = stop::pass_gate(view, mv);
    let Some(local) = view.child.local().filter(|_| may_stop) else { return false };

    match (mv, local.run()) {
        (Move::Requested(to) | Move::Succeeded(to), Some(_)) => {
            request_stop(view, StopCause::Moving { to });
        }
        (Move::Requested(to), None) if local.state.is_retained() => {
            hand_over(view, None, AfterExport::Release { to });
        }
        (Move::Requested(to), None) => begin_release(view, to, view.child.available_state()),
        (Move::NobodyEligible, Some(_)) => request_stop(view, StopCause::NobodyEligible),
        (Move::NobodyEligible, None) => remove(view, DropReason::NobodyEligible),
        (Move::Replaced, Some(_)) => request_stop(view, StopCause::Replaced),
        (Move::Awaited, _) | (Move::Succeeded(_) | Move::Replaced, None) => return false,
    }
    true
}
