//! Prevents and undoes moves to this member if it cannot run the child (R31).
//!
//! In both cases this member publishes a rejection. Placement then selects another owner, and an
//! ordinary handover carries the child and its state there.

use std::{sync::Arc, time::Duration};

use super::{Local, Phase};
use crate::{
    node::{
        Config, ExitReason, Output,
        child::{Child, ChildView, Effect},
        wire::{Offer, Report},
    },
    spec::ChildSpec,
    time::Timestamp,
};

/// A move has succeeded once a run on the new member has been ready for this long.
pub(in crate::node) const PROBATION: Duration = Duration::from_secs(10);
/// A move is undone after this many failed attempts during probation.
const PROBATION_ATTEMPTS: u32 = 3;

/// The progress of the check that precedes a move to this member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum Check {
    Needed,
    Pending,
    Passed,
}

/// The kind of failure that led to a rejection, which determines when the rejection ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum Evidence {
    /// A check failed. It can be repeated without disturbing the child.
    Check,
    /// A run failed. Only another move could show whether the cause is gone, so it is retried with growing delays.
    Run,
    /// A run could not decode its state or arguments. A retry would be futile.
    Incompatible,
}

impl Child {
    /// Returns whether early failures of a new instance should be attributed to this member,
    /// because the child was not failing before the move.
    pub(super) fn needs_probation(&self, release: Option<&Report>) -> bool {
        // A child that also fails after its move was undone has a problem of its own.
        let has_returned = self.detail().has_moved_away && self.has_rejections();
        // A forwarded orphan may have been failing, or may never have run (R21).
        let release = release.filter(|report| !report.offer().is_some_and(Offer::is_forwarding));
        let was_healthy = release.is_some_and(|report| report.failures == 0)
            || self.reports().any(|seen| seen.is_running() && seen.report.failures == 0);

        // A replacement does not show that this member can run the child.
        let is_unproven = |local: &Local| local.is_on_probation && !local.failures.is_clear();
        (was_healthy && !has_returned) || self.local().is_some_and(is_unproven)
    }
}

impl Local {
    /// Returns whether the child has moved here in good health, and does not run well yet.
    pub(in crate::node) fn is_unproven(&self) -> bool {
        self.is_on_probation && !(self.is_running() && self.failures.is_clear())
    }

    /// Returns whether the child may move without evidence against this member.
    ///
    /// Failures during probation will provide such evidence. Retained state cannot leave this member.
    pub(in crate::node) fn may_move_tentatively(&self) -> bool {
        !self.is_on_probation && !self.state.is_retained()
    }

    pub(super) fn end_probation_if_stable(&mut self, now: Timestamp) {
        if matches!(self.phase, Phase::Running { since, .. } if now.since(since) >= PROBATION) {
            self.is_on_probation = false;
        }
    }
}

/// Asks the driver whether this member can run the child.
pub(in crate::node) fn begin_check(view: &mut ChildView<'_>) {
    let Some(spec) = view.child.live_spec().map(|(spec, _)| Arc::clone(spec)) else { return };
    view.child.detail_mut().check = Check::Pending;
    view.emit(Output::CheckChild(spec));
}

pub(in crate::node) fn on_checked(
    view: &mut ChildView<'_>,
    spec: &ChildSpec,
    result: Result<(), String>,
) {
    let live = view.child.live_spec();
    let is_current = live.is_some_and(|(live, _)| live.kind == spec.kind && live.args == spec.args);
    if !is_current || view.child.detail().check != Check::Pending {
        return;
    }

    view.child.detail_mut().check = if result.is_ok() { Check::Passed } else { Check::Needed };
    view.push(Effect::Revisit);
    match result {
        Ok(()) => withdraw_rejection(view),
        Err(reason) => view.push(Effect::Reject(reason, Evidence::Check)),
    }
}

/// Discards what this member found out about an earlier version of the child.
pub(in crate::node) fn reconsider_rejection(view: &mut ChildView<'_>, rejection: Option<Evidence>) {
    if let Some(detail) = view.child.detail_if_any() {
        detail.check = Check::Needed;
    }
    match rejection {
        Some(Evidence::Check) => begin_check(view),
        Some(Evidence::Run | Evidence::Incompatible) => {
            withdraw_rejection(view);
        }
        None => {}
    }
}

/// Rejects the child if its latest failure is specific to this member and another member can
/// take over. Returns whether it did.
pub(super) fn reject_after_failure(view: &mut ChildView<'_>, reason: &ExitReason) -> bool {
    let has_alternative = has_alternative_owner(view);
    let Some(local) = view.child.local_mut().filter(|_| has_alternative) else { return false };
    let Some(evidence) = evidence(view.member.config, local, reason) else { return false };

    local.failures.attribute_to_member(reason);
    let reason = if let ExitReason::Unstartable(reason) = reason {
        reason.clone()
    } else {
        reason.to_string()
    };
    view.push(Effect::Reject(reason, evidence));
    true
}

/// Returns the evidence against this member, or `None` if the child may fail anywhere.
fn evidence(config: &Config, local: &Local, reason: &ExitReason) -> Option<Evidence> {
    let is_specific = match reason {
        ExitReason::Unstartable(_) if config.check_moves => return Some(Evidence::Check),
        ExitReason::Unstartable(_) => return Some(Evidence::Incompatible),
        ExitReason::Failed(_) | ExitReason::Panicked(_) if local.state.is_undecodable() => {
            return Some(Evidence::Incompatible);
        }
        ExitReason::StartTimeout => local.is_on_probation,
        ExitReason::Failed(_) | ExitReason::Panicked(_) => {
            let keeps_failing =
                local.attempt >= PROBATION_ATTEMPTS || local.failures.is_excessive(&config.restart);
            local.is_on_probation && keeps_failing
        }
        ExitReason::Normal | ExitReason::Aborted => false,
    };
    is_specific.then_some(Evidence::Run)
}

/// Rejects a child whose run has just failed, if another member can take over.
pub(in crate::node) fn reject_failing(view: &mut ChildView<'_>, reason: &ExitReason) {
    let may_reject = may_reject(view);
    let Some(local) = view.child.local_mut().filter(|_| may_reject) else { return };

    // Any other child keeps its counters. It would otherwise look healthy, visit every member and escape quarantine.
    if local.is_on_probation {
        local.failures.attribute_to_member(reason);
    }

    view.push(Effect::Reject(reason.to_string(), Evidence::Run));
}

/// Like [`reject_failing`], but never attributes the failures to this member, so that the next one does not blame the move.
pub(in crate::node) fn reject_tentatively(view: &mut ChildView<'_>, reason: String) {
    if view.child.local().is_some() && may_reject(view) {
        view.push(Effect::Reject(reason, Evidence::Run));
    }
}

fn may_reject(view: &ChildView<'_>) -> bool {
    has_alternative_owner(view) && !view.child.is_rejected_by(view.member.boot)
}

/// Returns whether this member owns the child, and another would take it after a rejection.
fn has_alternative_owner(view: &ChildView<'_>) -> bool {
    let child = &*view.child;
    let member = view.member;
    let candidates = child.pool.into_iter().flat_map(|pool| member.pools.candidates(pool));
    let mut others = candidates
        .map(|(boot, _)| boot)
        .filter(|boot| *boot != member.boot && !child.is_rejected_by(*boot));

    view.is_owner()
        && child.local().map(|local| local.version) == child.live_spec().map(|(_, version)| version)
        && others.next().is_some()
}

/// Makes this member eligible for the child again, if it has rejected the child.
pub(in crate::node) fn withdraw_rejection(view: &mut ChildView<'_>) {
    if !view.child.is_rejected_by(view.member.boot) {
        return;
    }

    view.note("rejection withdrawn");
    if view.child.detail().check == Check::Pending {
        view.child.detail_mut().check = Check::Needed;
    }
    view.push(Effect::WithdrawRejection);
}
