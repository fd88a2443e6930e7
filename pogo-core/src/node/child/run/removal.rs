//! Removes a local instance that has no run.

use std::sync::Arc;

use super::{FailureHistory, Phase, pass_on};
use crate::{
    id::BootId,
    mutant::is_mutated,
    node::{
        child::{Child, ChildView, DrainNote, Effect, Local, StartHold, state},
        wire::Suspension,
    },
    spec::Exclusivity,
    time::Timestamp,
};

/// The reason for removing a local instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum DropReason {
    NotWanted,
    OtherVersion,
    TakenOver,
    NotTakenOver,
    Superseded,
    QuorumLost,
    NobodyEligible,
    Leaving,
    CompletionPublished,
    Cordoned,
}

/// Removes the local instance. If it has retained state for a successor, stores that first.
pub(in crate::node) fn remove(view: &mut ChildView<'_>, why: DropReason) {
    let is_idle = view.child.suspension() == Some(Suspension::Idle);
    let Some(local) = view.child.local_mut() else { return };

    let is_handover = matches!(
        why,
        DropReason::NotWanted
            | DropReason::OtherVersion
            | DropReason::NobodyEligible
            | DropReason::Leaving
    );
    if is_handover && local.state.is_retained() {
        return pass_on(view, None);
    }

    let note = match why {
        // The recipient's idle mark has overtaken its report.
        DropReason::NotWanted if is_idle && matches!(local.phase, Phase::Released { .. }) => {
            note_moved(view);
            "idle after its release"
        }
        DropReason::NotWanted => "dropped: the child was stopped, paused or has completed",
        DropReason::OtherVersion => "dropped: another spec version is desired",
        DropReason::TakenOver => {
            note_moved(view);
            "taken over by another member"
        }
        DropReason::NotTakenOver => {
            // Restore a quarantine, in case the child next starts here (R11).
            let now = view.member.now.mono;
            let policy = &view.member.config.restart;
            if local.failures.is_excessive(policy) {
                local.phase = Phase::Quarantined { until: now + policy.quarantine_retry };
            }
            let was_healthy = is_healthy(local);
            view.push(Effect::Drain(DrainNote::NotTakenOver { was_healthy }));

            // The recipient may have run the child, and the feed may not have delivered its state yet.
            if !is_mutated("recipient has no state") {
                view.child.stored_mut().holder_vanished();
            }
            "released, but no member took over"
        }
        DropReason::Superseded => "dropped: another instance survives",
        DropReason::QuorumLost => "dropped: it may run elsewhere since this member lost its quorum",
        DropReason::NobodyEligible => {
            view.push(Effect::Drain(DrainNote::Stopped));
            "dropped: no eligible member"
        }
        DropReason::Leaving => "dropped: this member is leaving",
        DropReason::CompletionPublished => "completion published",
        DropReason::Cordoned => "dropped: cordoned before its claim was granted",
    };
    drop_local(view, note);
}

/// Cancels a prepared start after an eviction, if it has no attempt, reserved start or announced state to lose.
/// Another member may run the child before this one rejoins (R22).
pub(in crate::node) fn cancel_decided_start(view: &mut ChildView<'_>) {
    let Some(local) = view.child.local().filter(|local| local.is_unstarted()) else { return };
    let inheritance = view.child.inheritance(local);
    if inheritance.is_lost || !inheritance.is_behind {
        drop_local(view, "start cancelled: this member was evicted");
    }
}

/// Records for a drain that another member has taken over the local instance.
pub(super) fn note_moved(view: &mut ChildView<'_>) {
    let was_healthy = view.child.local().is_some_and(is_healthy);
    view.push(Effect::Drain(DrainNote::Moved { was_healthy }));
}

fn is_healthy(local: &Local) -> bool {
    local.failures.is_clear() && !local.state.awaits_operator()
}

/// Removes the local instance. Reconciliation then decides whether to create a new one.
pub(super) fn drop_local(view: &mut ChildView<'_>, note: &'static str) {
    guard_release(view);
    state::abandon(view);
    view.note(note);

    if let Some(local) = view.child.detail_mut().local.take() {
        view.child.change_rare(|rare| rare.former = FailureHistory::of(*local));
    }

    view.push(Effect::InstanceChanged);
    view.publish();
    view.wait_until(None);
}

/// Prevents a second start through a release, before the local instance or release is removed.
fn guard_release(view: &mut ChildView<'_>) {
    let child = &*view.child;
    let member = view.member;
    let Some(local) = child.local() else { return };

    // The recipient may already see a stopped child started again, or a suspended one woken (R32).
    let spec = child.live_spec().map_or(&local.spec, |(spec, _)| spec);
    match member.config.exclusivity_of(spec) {
        Exclusivity::Quorum { .. } if child.local_release().is_some() => {
            view.push(Effect::QuorumReleaseEnded(Arc::clone(spec)));
        }
        Exclusivity::Available => {
            let at = member.now.mono;
            let hold = hold_after_release(child, local, member.boot, at);
            if local.is_instance() && child.is_held_elsewhere() {
                view.child.hold_start(StartHold::Yielded { at });
            }
            if let Some(hold) = hold {
                view.child.hold_start(hold);
            }
        }
        Exclusivity::Quorum { .. } | Exclusivity::Strict | Exclusivity::Singleton => {}
    }
}

fn hold_after_release(
    child: &Child,
    local: &Local,
    me: BootId,
    at: Timestamp,
) -> Option<StartHold> {
    if let Some(recipient) = child.local_release() {
        // The recipient's report may be in transit, or unread because this process was suspended.
        let has_reported = child.report_by(recipient).is_some_and(|seen| seen.is_holder());
        if !has_reported {
            return Some(StartHold::WithdrawnRelease { recipient, at });
        }
    }

    if local.attempt == 0 {
        return None;
    }
    let release = child.reports().find(|seen| seen.report.released_to() == Some(me))?;
    Some(StartHold::UsedRelease { author: release.by, at })
}
