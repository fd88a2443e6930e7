//! The read-only context in which a child's next step is planned.

use std::{num::NonZeroU32, time::Duration};

use super::{
    lease_validity::Validity,
    lost_members::{LostMembers, Wait},
};

/// The shortest wait for the report of a member that may have taken a child. A `view_settle` of zero only disables the
/// wait for equal views (R7).
const SHORTEST_REPORT_WAIT: Duration = Duration::from_millis(250);
use crate::{
    id::BootId,
    membership::MemberStatus,
    node::{
        Config, Node, PendingReason,
        balance::Balancer,
        child::{Child, Local, Needs, Phase, RemoteReport},
        cluster::{Leaving, Members, Requirement, Session, requirement},
    },
    spec::{ChildSpec, Exclusivity},
    time::Timestamp,
};

/// The member-wide inputs to planning.
#[derive(Debug)]
pub(in crate::node) struct PlanContext<'a> {
    pub(super) me: BootId,
    pub(super) now: Timestamp,
    pub(super) config: &'a Config,
    pub(super) members: &'a Members,
    pub(super) session: &'a Session,
    /// Why this member cannot start children that have no holder, if there is a reason (R6, R12,
    /// R22).
    pub(in crate::node) orphan_gate: Option<PendingReason>,
    /// Why this member cannot take over any child, if there is a reason.
    pub(in crate::node) takeover_gate: Option<PendingReason>,
    balancer: &'a Balancer,
    validity: &'a Validity,
    losses: &'a LostMembers,
    /// How long a membership change may take to reach every member (R6).
    view_settle: Duration,
    pub(super) leaving: Leaving,
    /// Whether another process took this member's name and no snapshot has been read since (R13).
    pub(super) name_taken: bool,
    pub(super) cordoned: bool,
    is_read_only: bool,
    /// Until when members may still write back state after the store last lost data (R15).
    pub(super) recovers_until: Timestamp,
}

impl PlanContext<'_> {
    fn requirement(&self, spec: &ChildSpec) -> Option<Requirement> {
        requirement(self.config.exclusivity_of(spec), spec.shutdown, self.validity.liveness.ttl)
    }

    /// Returns whether a run has its prerequisites. While the store is read-only, no member can join or publish a
    /// report, so an available child starts without one (R11).
    pub(super) fn is_prepared(&self, spec: &ChildSpec, mut needs: Needs) -> bool {
        needs.report &=
            !(self.is_read_only && self.config.exclusivity_of(spec) == Exclusivity::Available);
        needs.is_met()
    }

    /// Returns whether a member meets the requirements of the child's spec, ignoring cordons.
    pub(super) fn can_run(&self, boot: BootId, child: &Child) -> bool {
        let Some((spec, _)) = child.live_spec() else { return false };
        self.members.get(boot).is_none_or(|member| member.mismatch(spec).is_none())
    }

    /// Returns whether the recipient of a balanced child's release has begun to drain. Its status
    /// follows its last start, so waiting for it is pointless (R21).
    pub(super) fn has_declined(&self, to: BootId, child: &Child) -> bool {
        self.leaving == Leaving::No
            && self.balancer.balances(child)
            && self.members.get(to).is_some_and(|it| it.info.status == MemberStatus::Draining)
    }

    /// Returns whether the lease or quorum that `spec` requires has expired (R16, R17).
    pub(super) fn is_validity_expired(&self, spec: &ChildSpec) -> bool {
        self.requirement(spec).is_some_and(|requirement| {
            self.validity.liveness.is_over(requirement, self.now, self.members)
        })
    }

    /// Returns whether another member may have taken over while this member had no quorum. This
    /// includes a start being prepared without a quorum, which would otherwise be listed as
    /// starting indefinitely (R17).
    pub(super) fn may_run_elsewhere(&self, local: &Local) -> bool {
        let needs_quorum =
            matches!(self.requirement(local.spec()), Some(Requirement::Quorum { .. }));
        let is_in_vain = || {
            matches!(local.phase(), Phase::Preparing(_)) && self.is_validity_expired(local.spec())
        };
        needs_quorum && (local.returns() != self.validity.returns() || is_in_vain())
    }

    /// Returns whether accepting the release of a quorum child is unsafe. Another member may have
    /// started the child, or may do so before it sees this member's report (R17).
    pub(super) fn is_release_void(&self, spec: &ChildSpec, released: &RemoteReport) -> bool {
        let Some(Requirement::Quorum { .. }) = self.requirement(spec) else { return false };
        // Peers do not wait for a member that lost its quorum or whose view differs from theirs.
        let is_not_awaited =
            released.since < self.validity.returned() || self.settling_gate(spec).is_some();
        let runs_out = released.since + self.handover_timeout(spec) / 2 <= self.now;
        is_not_awaited || runs_out || !self.wait_for_lost(spec).is_over(self.now)
    }

    /// Returns how long the move of a quorum child must wait for lost members. One that still has a
    /// quorum could see only the old report disappear and start a duplicate (R17).
    pub(super) fn wait_for_lost(&self, spec: &ChildSpec) -> Wait {
        let Some(Requirement::Quorum { size }) = self.requirement(spec) else { return Wait::None };
        let shutdown = self.validity.prior_graces.slowest_shutdown(spec);
        self.losses.wait_for_lost(size, shutdown, self.validity.liveness.window, &[])
    }

    pub(super) fn handover_timeout(&self, spec: &ChildSpec) -> Duration {
        self.validity.liveness.handover_timeout(self.config, spec)
    }

    /// Returns how long to wait for the receiver's report after a release has been withdrawn.
    pub(super) fn wait_for_taker(&self, spec: &ChildSpec) -> Duration {
        let wait = self.view_settle.max(SHORTEST_REPORT_WAIT);
        self.validity.liveness.outlasting_a_report(self.config.exclusivity_of(spec), wait)
    }

    /// Returns why the lease or quorum does not allow a run of `spec` to start, if there is a
    /// reason.
    pub(in crate::node) fn validity_gate(&self, spec: &ChildSpec) -> Option<PendingReason> {
        let requirement = self.requirement(spec)?;
        // An exclusive child must not start before this member has read a current snapshot.
        let apart = self.takeover_gate.clone();
        apart.or_else(|| self.validity.gate(&spec.id, requirement, self.now, self.members))
    }

    /// Returns a blocking reason if the spec's quorum size is not a majority of the cluster (R17).
    pub(in crate::node) fn quorum_gate(&self, spec: &ChildSpec) -> Option<PendingReason> {
        let Some(Requirement::Quorum { size }) = self.requirement(spec) else { return None };
        self.losses.voters.gate(size)
    }

    /// Returns a blocking reason while membership views settle. A quorum child waits for actual
    /// agreement, because after a mere timeout two members could both consider themselves its owner
    /// (R6, R17).
    pub(in crate::node) fn settling_gate(&self, spec: &ChildSpec) -> Option<PendingReason> {
        let gate = self.orphan_gate.clone();
        if !matches!(self.requirement(spec), Some(Requirement::Quorum { .. })) {
            gate
        } else if self.members.have_voters_agreed() {
            // The views of non-voters do not affect a quorum child.
            gate.filter(|it| *it != PendingReason::ViewSettling)
        } else {
            gate.or_else(|| {
                (!self.members.are_many_voters()).then_some(PendingReason::ViewSettling)
            })
        }
    }

    /// Returns whether no member forwards or offers children with this spec (R21).
    pub(super) fn is_placed_by_hash(&self, spec: &ChildSpec) -> bool {
        !self.balancer.applies_to(spec)
    }

    /// Returns a blocking reason if a lost member may still be running the child.
    pub(in crate::node) fn losses_gate(
        &self,
        child: &Child,
        spec: &ChildSpec,
    ) -> Option<PendingReason> {
        match self.wait_for_losses(child, spec) {
            Wait::Blocked(reason) => Some(reason),
            Wait::Until(at) if at > self.now => Some(PendingReason::HolderStops),
            Wait::None | Wait::Until(_) => None,
        }
    }

    /// Returns how long to wait for members that may still be running a quorum child.
    pub(super) fn wait_for_losses(&self, child: &Child, spec: &ChildSpec) -> Wait {
        let Some(Requirement::Quorum { size }) = self.requirement(spec) else { return Wait::None };
        let shutdown = self.validity.prior_graces.slowest_shutdown(spec);
        let harmless = self.losses.exemptions.harmless_for(child, self.session.cordons);
        self.losses.wait(
            size,
            shutdown,
            self.validity.liveness.window,
            harmless,
            self.are_all_here(size),
        )
    }

    /// Returns whether the cluster has the maximum size for this quorum and every member responds, so that the view is
    /// current. Joining members do not count, because their children are not known yet.
    pub(super) fn are_all_here(&self, size: NonZeroU32) -> bool {
        let all = size.saturating_add(size.get() - 1);
        self.members.have_voters_agreed()
            && self.members.active().filter(|it| self.members.is_voter(it.info.id.boot)).count()
                >= all.get() as usize
            && self.validity.liveness.until(Requirement::Quorum { size: all }, self.members)
                > self.now
    }
}

impl Node {
    /// Builds the planning context.
    pub(in crate::node) fn context(&self) -> PlanContext<'_> {
        let takeover_gate = self.takeover_gate();
        PlanContext {
            me: self.boot,
            now: self.now.mono,
            config: &self.config,
            members: &self.members,
            session: &self.session,
            orphan_gate: takeover_gate.clone().or_else(|| self.orphan_gate()),
            takeover_gate,
            balancer: &self.balancer,
            validity: &self.validity,
            losses: &self.losses,
            view_settle: self.view_settle().unwrap_or_default(),
            leaving: self.departure.leaving(),
            name_taken: self.session.is_displaced,
            cordoned: self.session.is_cordoned(),
            is_read_only: self.session.is_read_only,
            recovers_until: self.session.recovers_until,
        }
    }
}
