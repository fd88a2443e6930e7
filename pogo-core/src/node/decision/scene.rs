//! What a decision may look at besides the child: the picture, and what keeps this member back.

use std::time::Duration;

use super::{
    losses::{Losses, Wait},
    tenure::{Bond, Tenure, bond},
};
use crate::{
    id::BootId,
    node::{
        Config, Node, PendingReason,
        picture::{Child, Members, Seen},
        runs::{Local, Phase},
    },
    spec::{ChildSpec, Exclusivity},
    time::Timestamp,
};

/// What a plan may look at besides the child.
#[derive(Debug)]
pub(in crate::node) struct Scene<'a> {
    pub(super) me: BootId,
    pub(super) now: Timestamp,
    pub(super) config: &'a Config,
    pub(super) members: &'a Members,
    /// Why this member starts nothing that nobody reports, if so (R6, R12, R22).
    pub(super) orphan_gate: Option<PendingReason>,
    /// Why this member takes nothing over, if so.
    pub(in crate::node) takeover_gate: Option<PendingReason>,
    tenure: &'a Tenure,
    losses: &'a Losses,
    /// How long news takes to be everywhere (R6).
    view_settle: Duration,
    ttl: Option<Duration>,
    pub(super) leaving: Leaving,
    /// Whether another start is this member now, or was and what happened meanwhile is not read yet (R13).
    pub(super) name_taken: bool,
    pub(super) cordoned: bool,
}

impl Scene<'_> {
    fn bond(&self, spec: &ChildSpec) -> Option<Bond> {
        let exclusivity = spec.exclusivity.unwrap_or(self.config.exclusivity);
        bond(exclusivity, spec.shutdown, self.ttl)
    }

    pub(super) fn is_strict(&self, spec: &ChildSpec) -> bool {
        spec.exclusivity.unwrap_or(self.config.exclusivity) == Exclusivity::Strict
    }

    /// Whether a member has what the child's spec asks for, cordoned or not.
    pub(super) fn can_run(&self, boot: BootId, child: &Child) -> bool {
        let Some((spec, _)) = child.wanted() else { return false };
        self.members.get(boot).is_none_or(|member| member.mismatch(spec).is_none())
    }

    /// Whether a run of `spec` has to end (R16, R17).
    pub(super) fn is_tenure_over(&self, spec: &ChildSpec) -> bool {
        self.bond(spec).is_some_and(|bond| self.tenure.is_over(bond, self.now, self.members))
    }

    /// Whether others may have taken the child over while this member was out of its quorum, so
    /// that what it holds of it is worth nothing. A start that is prepared is given up where it finds the quorum
    /// gone: it would be listed as starting for as long as that lasts (R17).
    pub(super) fn may_run_elsewhere(&self, local: &Local) -> bool {
        let needs_quorum = matches!(self.bond(&local.spec), Some(Bond::Quorum { .. }));
        let is_in_vain =
            || matches!(local.phase, Phase::Preparing(_)) && self.is_tenure_over(&local.spec);
        needs_quorum && (local.returns != self.tenure.returns() || is_in_vain())
    }

    /// Whether a quorum child that was released to this member may run elsewhere by now, or before the others hear
    /// that it is taken (R17).
    pub(super) fn is_release_void(&self, spec: &ChildSpec, released: &Seen) -> bool {
        let Some(Bond::Quorum { .. }) = self.bond(spec) else { return false };
        // Others wait for no member that is out of its quorum, or that they do not see as it sees itself (R6).
        let is_not_awaited =
            released.since < self.tenure.returned() || self.settling_gate(spec).is_some();
        let runs_out = released.since + self.handover_timeout(spec) / 2 <= self.now;
        is_not_awaited || runs_out || !self.wait_for_lost(spec).is_over(self.now)
    }

    /// How long a quorum child does not move here: who is lost may still be in its quorum, hear of the end of a move
    /// without its beginning, and take the child for an orphan (R17).
    pub(super) fn wait_for_lost(&self, spec: &ChildSpec) -> Wait {
        let Some(Bond::Quorum { size }) = self.bond(spec) else { return Wait::None };
        let shutdown = self.tenure.prior_graces.slowest_shutdown(spec);
        self.losses.wait_for_lost(size, shutdown, self.tenure.window())
    }

    /// How long a child that was released waits to be taken up. One of a quorum must not begin elsewhere
    /// while its taker's report may still be on its way: a detection window at least (R7, R17).
    pub(in crate::node) fn handover_timeout(&self, spec: &ChildSpec) -> Duration {
        self.outlasting_a_report(spec, self.config.handover_timeout)
    }

    /// How long a release that is gone counts as taken up, with no word of its taker (R7, R17).
    pub(super) fn wait_for_taker(&self, spec: &ChildSpec) -> Duration {
        self.outlasting_a_report(spec, self.view_settle)
    }

    fn outlasting_a_report(&self, spec: &ChildSpec, wait: Duration) -> Duration {
        match self.bond(spec) {
            Some(Bond::Quorum { .. }) => wait.max(self.tenure.window()),
            Some(Bond::Lease { .. }) | None => wait,
        }
    }

    /// Why a run of `spec` may not begin here, if so (R16, R17).
    pub(in crate::node) fn tenure_gate(&self, spec: &ChildSpec) -> Option<PendingReason> {
        let bond = self.bond(spec)?;
        // Who has not read what happened meanwhile begins nothing that must not run twice.
        let apart = self.takeover_gate.clone();
        apart.or_else(|| self.tenure.gate(bond, self.now, self.members))
    }

    /// Why no run of `spec` may begin anywhere, if so (R17).
    pub(in crate::node) fn quorum_gate(&self, spec: &ChildSpec) -> Option<PendingReason> {
        let Some(Bond::Quorum { size }) = self.bond(spec) else { return None };
        let members = self.losses.are_too_many(size, self.members)?;
        Some(PendingReason::QuorumTooSmall { members, size })
    }

    /// Why an orphan of `spec` waits, where that is for views to settle: for a quorum child until
    /// they agree, as members that only waited may both take it for theirs (R6, R17).
    pub(in crate::node) fn settling_gate(&self, spec: &ChildSpec) -> Option<PendingReason> {
        let apart = matches!(self.bond(spec), Some(Bond::Quorum { .. }))
            && !self.members.have_agreed()
            && !self.members.are_many();
        let gate = self.orphan_gate.clone();
        gate.or_else(|| apart.then_some(PendingReason::ViewSettling))
    }

    /// Why an orphan of `spec` waits, where that is for those who may still run it.
    pub(in crate::node) fn losses_gate(&self, spec: &ChildSpec) -> Option<PendingReason> {
        match self.wait_for_losses(spec) {
            Wait::Blocked(reason) => Some(reason),
            Wait::Until(at) if at > self.now => Some(PendingReason::HolderStops),
            Wait::None | Wait::Until(_) => None,
        }
    }

    /// How long those are waited for that may still run a quorum child.
    pub(super) fn wait_for_losses(&self, spec: &ChildSpec) -> Wait {
        let Some(Bond::Quorum { size }) = self.bond(spec) else { return Wait::None };
        // More there cannot be; and they answer, so that what is seen of them is no old picture. What one
        // runs that is only joining is not known yet.
        let all = size.saturating_add(size.get() - 1);
        let all_are_here = self.members.have_agreed()
            && self.members.active().count() >= all.get() as usize
            && self.tenure.until(Bond::Quorum { size: all }, self.members) > self.now;
        let shutdown = self.tenure.prior_graces.slowest_shutdown(spec);
        self.losses.wait(size, shutdown, self.tenure.window(), all_are_here)
    }
}

/// Whether this member is about to leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum Leaving {
    No,
    /// Its children move away (R23).
    Drain,
    /// Its children stop.
    Now,
}

impl Node {
    /// What a plan looks at.
    pub(in crate::node) fn scene(&self) -> Scene<'_> {
        let takeover_gate = self.takeover_gate();
        Scene {
            me: self.boot,
            now: self.now.mono,
            config: &self.config,
            members: &self.members,
            orphan_gate: takeover_gate.clone().or_else(|| self.orphan_gate()),
            takeover_gate,
            tenure: &self.tenure,
            losses: &self.losses,
            view_settle: self.view_settle().unwrap_or_default(),
            ttl: self.session.capabilities.as_ref().and_then(|it| it.lease_ttl),
            leaving: self.departure.leaving(),
            name_taken: self.session.is_displaced,
            cordoned: self.session.is_cordoned(),
        }
    }
}
