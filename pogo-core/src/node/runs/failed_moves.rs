//! Prevents and undoes moves to this member if it cannot run the child (R31).
//!
//! In both cases this member publishes a rejection. Placement then selects another owner, and an
//! ordinary handover carries the child and its state there.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::local::{Local, Phase};
use crate::{
    id::ChildId,
    node::{
        Event, ExitReason, Node, Output,
        child::Child,
        timers::Timer,
        wire::{Offer, Report},
    },
    spec::ChildSpec,
    time::Timestamp,
};

/// The interval at which failed checks are repeated.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);
/// A move has succeeded once a run on the new member has been ready for this long.
const PROBATION: Duration = Duration::from_secs(10);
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
    /// A run failed. Only another move could show whether the cause is gone.
    Run,
}

/// The children that this member rejects.
pub(in crate::node) type OwnRejections = BTreeMap<ChildId, Evidence>;

impl Child {
    /// Returns whether early failures of a new instance should be attributed to this member,
    /// because the child was not failing before the move.
    pub(super) fn needs_probation(&self, release: Option<&Report>) -> bool {
        // A child that also fails after its move was undone has a problem of its own.
        let has_returned = self.detail().has_moved_away && self.has_rejections();
        // A forwarded orphan may have been failing, or may never have run (R21).
        let release = release.filter(|it| !it.offer().is_some_and(Offer::is_forwarding));
        let was_healthy = release.is_some_and(|report| report.failures == 0)
            || self.reports().any(|seen| seen.is_running() && seen.report.failures == 0);
        was_healthy && !has_returned
    }
}

impl Local {
    pub(super) fn end_probation_if_stable(&mut self, now: Timestamp) {
        if matches!(self.phase, Phase::Running { since } if now.since(since) >= PROBATION) {
            self.is_on_probation = false;
        }
    }
}

impl Node {
    /// Asks the driver whether this member can run the child.
    pub(in crate::node) fn begin_check(&mut self, id: &ChildId) {
        let Some(child) = self.children.get_mut(id) else { return };
        let Some(spec) = child.live_spec().map(|(spec, _)| Arc::clone(spec)) else { return };
        child.detail_mut().check = Check::Pending;
        self.emit(Output::CheckChild(spec));
    }

    pub(in crate::node) fn on_checked(&mut self, spec: &ChildSpec, result: Result<(), String>) {
        let id = &spec.id;
        let Some(child) = self.children.get_mut(id) else { return };
        let is_current =
            child.live_spec().is_some_and(|(it, _)| it.kind == spec.kind && it.args == spec.args);
        if !is_current || child.detail().check != Check::Pending {
            return;
        }
        child.detail_mut().check = if result.is_ok() { Check::Passed } else { Check::Needed };
        self.children.revisit(id);
        match result {
            Ok(()) => self.withdraw_rejection(id),
            Err(reason) => self.reject(id, reason, Evidence::Check),
        }
    }

    pub(in crate::node) fn on_recheck_due(&mut self) {
        let checkable = self.rejections.iter().filter(|(_, it)| **it == Evidence::Check);
        for id in checkable.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.begin_check(&id);
        }
    }

    /// Discards what this member found out about an earlier version of the child.
    pub(in crate::node) fn reconsider_rejection(&mut self, id: &ChildId) {
        if let Some(detail) = self.children.get_mut(id).and_then(Child::detail_if_any) {
            detail.check = Check::Needed;
        }
        match self.rejections.get(id) {
            Some(Evidence::Check) => self.begin_check(id),
            Some(Evidence::Run) => self.withdraw_rejection(id),
            None => {}
        }
    }

    /// Rejects the child if its latest failure is specific to this member and another member can
    /// take over. Returns whether it did.
    pub(super) fn reject_after_failure(&mut self, id: &ChildId, reason: &ExitReason) -> bool {
        let child = self.children.get(id).filter(|child| self.has_alternative_owner(child));
        let local = child.and_then(Child::local);
        let Some(evidence) = local.and_then(|it| self.evidence(it, reason)) else { return false };
        if let Some(local) = self.children.get_mut(id).and_then(Child::local_mut) {
            local.failures.attribute_to_member();
        }
        let reason = if let ExitReason::Unstartable(reason) = reason {
            reason.clone()
        } else {
            reason.to_string()
        };
        self.reject(id, reason, evidence);
        true
    }

    /// Returns the evidence against this member, or `None` if the child may fail anywhere.
    fn evidence(&self, local: &Local, reason: &ExitReason) -> Option<Evidence> {
        let is_specific = match reason {
            ExitReason::Unstartable(_) if self.config.check_moves => return Some(Evidence::Check),
            ExitReason::Unstartable(_) => true,
            ExitReason::StartTimeout => local.is_on_probation,
            ExitReason::Failed(_) | ExitReason::Panicked(_) => {
                let keeps_failing = local.attempt >= PROBATION_ATTEMPTS
                    || local.failures.is_excessive(&self.config.restart);
                local.state.is_undecodable() || (local.is_on_probation && keeps_failing)
            }
            ExitReason::Normal | ExitReason::Aborted => false,
        };
        is_specific.then_some(Evidence::Run)
    }

    /// Returns whether this member owns the child, and another would take it after a rejection.
    fn has_alternative_owner(&self, child: &Child) -> bool {
        let mut others = child
            .pool
            .into_iter()
            .flat_map(|pool| self.children.pools.candidates(pool))
            .map(|(boot, _)| boot)
            .filter(|boot| *boot != self.boot && !child.is_rejected_by(*boot))
            .peekable();
        child.owner() == Some(self.boot)
            && child.local().map(|it| it.version) == child.live_spec().map(|(_, version)| version)
            && others.peek().is_some()
            && others.all(|boot| self.members.reads_rejections(boot))
    }

    fn reject(&mut self, id: &ChildId, reason: String, evidence: Evidence) {
        let Some(child) = self.children.get_mut(id) else { return };
        self.rejections.insert(id.clone(), evidence);
        if evidence == Evidence::Check {
            self.timers.arm_by(Timer::Recheck, self.now.mono + RECHECK_INTERVAL);
        }
        if child.rejection_by(self.boot) == Some(reason.as_str()) {
            return;
        }
        child.detail_mut().note(self.now.wall, "rejected: this member cannot run the child");
        self.set_rejection(id, self.boot, Some(reason.clone()));
        self.publisher.rejection_changed(id);
        self.emit_event(Event::Rejected { id: id.clone(), reason });
    }

    /// Makes this member eligible for the child again, if it has rejected the child.
    pub(in crate::node) fn withdraw_rejection(&mut self, id: &ChildId) {
        if self.rejections.remove(id).is_none() {
            return;
        }
        if let Some(child) = self.children.get_mut(id) {
            child.detail_mut().note(self.now.wall, "rejection withdrawn");
            if child.detail().check == Check::Pending {
                child.detail_mut().check = Check::Needed;
            }
        }
        self.set_rejection(id, self.boot, None);
        self.publisher.rejection_changed(id);
        self.emit_event(Event::RejectionWithdrawn { id: id.clone() });
        // Until its peers have seen the withdrawal, another member may consider itself the owner.
        self.await_agreement();
    }

    /// Delays starts until every peer has seen the records that this member has published (R6).
    pub(in crate::node) fn await_agreement(&mut self) {
        // Counting a cordon and an uncordon changes every view.
        self.session.cordons = self.session.cordons.wrapping_add(2);
        self.begin_settling();
        let view = self.members.view(self.session.cordons);
        self.on_member_view(self.boot, Some(view));
    }
}
