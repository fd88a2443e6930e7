//! The read-only context in which a child's next step is planned.

use std::time::Duration;

use crate::{
    id::BootId,
    membership::MemberStatus,
    node::{
        Config, Node, PendingReason,
        balance::Balancer,
        child::{Child, Local, Needs, Phase, RemoteReport},
        cluster::{Leaving, Members, Session},
        takeover::{Facts, Obstacle, Requirement, Takeover, disagreement, requirement},
    },
    spec::{ChildSpec, Exclusivity},
    time::Timestamp,
};

/// The shortest wait for the report of a member that may have taken a child. A `view_settle` of zero only disables the
/// wait for equal views (R7).
const SHORTEST_REPORT_WAIT: Duration = Duration::from_millis(250);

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
    takeover: &'a Takeover,
    facts: Facts<'a>,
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
        requirement(self.config.exclusivity_of(spec), spec.shutdown, self.takeover.liveness().ttl)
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
            self.takeover.liveness().is_over(requirement, self.now, self.members)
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
        needs_quorum && (self.takeover.was_interrupted_since(local.returns()) || is_in_vain())
    }

    /// Returns whether accepting the release of a quorum child is unsafe. Another member may have
    /// started the child, or may do so before it sees this member's report (R17).
    pub(super) fn is_release_void(
        &self,
        child: &Child,
        spec: &ChildSpec,
        released: &RemoteReport,
    ) -> bool {
        let Some(child) = child.as_quorum_child(self.config) else { return false };
        let timeout = self.handover_timeout(spec);
        self.settling_gate(spec).is_some()
            || !self.takeover.is_release_valid(&child, released.since, timeout, self.facts)
    }

    pub(super) fn wait_for_lost(&self, child: &Child) -> Option<Obstacle> {
        self.takeover.wait_before_move(&child.as_quorum_child(self.config)?, self.now)
    }

    pub(super) fn handover_timeout(&self, spec: &ChildSpec) -> Duration {
        self.takeover.liveness().handover_timeout(self.config, spec)
    }

    /// Returns how long to wait for the receiver's report after a release has been withdrawn.
    pub(super) fn wait_for_taker(&self, spec: &ChildSpec) -> Duration {
        let wait = self.view_settle.max(SHORTEST_REPORT_WAIT);
        self.takeover.liveness().outlasting_a_report(self.config.exclusivity_of(spec), wait)
    }

    /// Returns why the lease or quorum does not allow a run of `spec` to start, if there is a
    /// reason.
    pub(in crate::node) fn validity_gate(&self, spec: &ChildSpec) -> Option<PendingReason> {
        let requirement = self.requirement(spec)?;
        // An exclusive child must not start before this member has read a current snapshot.
        let apart = self.takeover_gate.clone();
        apart.or_else(|| {
            Some(self.takeover.validity_obstacle(&spec.id, requirement, self.facts)?.reason())
        })
    }

    /// Returns a blocking reason if the spec's quorum size is not a majority of the cluster (R17).
    pub(in crate::node) fn quorum_gate(&self, spec: &ChildSpec) -> Option<PendingReason> {
        let Some(Requirement::Quorum { size }) = self.requirement(spec) else { return None };
        Some(self.takeover.voters().obstacle(size)?.reason())
    }

    /// Returns a blocking reason while membership views settle. A quorum child waits for actual
    /// agreement, because after a mere timeout two members could both consider themselves its owner
    /// (R6, R17).
    pub(in crate::node) fn settling_gate(&self, spec: &ChildSpec) -> Option<PendingReason> {
        let gate = self.orphan_gate.clone();
        if !matches!(self.requirement(spec), Some(Requirement::Quorum { .. })) {
            gate
        } else {
            // The views of non-voters do not affect a quorum child.
            gate.filter(|it| *it != PendingReason::ViewSettling)
                .or_else(|| Some(disagreement(self.members)?.reason()))
        }
    }

    /// Returns a blocking reason if a lost member may still be running the child.
    pub(in crate::node) fn losses_gate(&self, child: &Child) -> Option<PendingReason> {
        Some(self.wait_for_losses(child)?.reason())
    }

    pub(super) fn wait_for_losses(&self, child: &Child) -> Option<Obstacle> {
        self.takeover.wait_before_start(&child.as_quorum_child(self.config)?, self.facts)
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
            takeover: &self.takeover,
            facts: self.takeover_facts(),
            view_settle: self.view_settle().unwrap_or_default(),
            leaving: self.departure.leaving(),
            name_taken: self.session.is_displaced,
            cordoned: self.session.is_cordoned(),
            is_read_only: self.session.is_read_only,
            recovers_until: self.session.recovers_until,
        }
    }
}
