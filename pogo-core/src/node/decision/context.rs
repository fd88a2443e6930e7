//! The read-only context in which a child's next step is planned.

use std::time::Duration;

use crate::{
    id::BootId,
    mutant::is_mutated,
    node::{
        Config, Node,
        child::{Child, Local, Needs, Phase},
        cluster::{Leaving, Members, Session},
        features::balance::planning::Balancer,
        takeover::{Facts, Requirement, Takeover},
    },
    spec::{ChildSpec, Exclusivity},
    time::Timestamp,
};

/// The shortest wait for the report of a member that may have taken a child. A `view_settle` of zero only disables the
/// wait for equal views (R7).
const SHORTEST_REPORT_WAIT: Duration = Duration::from_millis(250);

/// The member-wide inputs to planning.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(in crate::node) struct PlanContext<'a> {
    pub(super) me: BootId,
    pub(super) now: Timestamp,
    pub(super) config: &'a Config,
    pub(super) members: &'a Members,
    pub(super) session: &'a Session,
    pub(super) balancer: &'a Balancer,
    pub(super) takeover: &'a Takeover,
    pub(super) facts: Facts<'a>,
    /// How long a membership change may take to reach every member (R6).
    pub(super) view_settle: Duration,
    pub(super) leaving: Leaving,
    /// Whether another process took this member's name and no snapshot has been read since (R13).
    pub(super) name_taken: bool,
    pub(super) cordoned: bool,
    /// Whether this member keeps stalling, and every peer knows that (R11).
    pub(super) is_stalling: bool,
    pub(super) is_read_only: bool,
    /// Until when members may still write back state after the store last lost data (R15).
    pub(super) recovers_until: Timestamp,
}

impl PlanContext<'_> {
    pub(super) fn requirement(&self, spec: &ChildSpec) -> Option<Requirement> {
        self.takeover
            .liveness()
            .backend
            .requirement(self.config.exclusivity_of(spec), spec.shutdown)
    }

    /// Returns whether a run has its prerequisites. While the store is read-only, no member can join or publish a
    /// report, so an available child starts without one (R11).
    pub(super) fn is_prepared(&self, spec: &ChildSpec, mut needs: Needs) -> bool {
        if self.is_read_only && self.config.exclusivity_of(spec) == Exclusivity::Available {
            needs.report = false;
        }
        needs.is_met()
    }

    /// Returns whether a member meets the requirements of the child's spec, ignoring cordons.
    pub(super) fn can_run(&self, boot: BootId, child: &Child) -> bool {
        let Some((spec, _)) = child.live_spec() else { return false };
        self.members.get(boot).is_none_or(|member| member.mismatch(spec).is_none())
    }

    /// Returns whether the recipient of a release has begun to drain. Its status follows the report of its last start,
    /// so waiting for it is pointless (R7).
    pub(super) fn has_declined(&self, to: BootId) -> bool {
        self.members.is_draining(to) && !is_mutated("draining recipient is awaited")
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

    pub(super) fn handover_timeout(&self, spec: &ChildSpec) -> Duration {
        self.takeover.liveness().handover_timeout(self.config, spec)
    }

    /// Returns how long to wait for the report of a member that may have taken the child.
    pub(super) fn report_delay(&self, spec: &ChildSpec) -> Duration {
        let wait = self.view_settle.max(SHORTEST_REPORT_WAIT);
        self.takeover.liveness().outlasting_a_report(self.config.exclusivity_of(spec), wait)
    }
}

impl Node {
    /// Builds the planning context.
    pub(in crate::node) fn context(&self) -> PlanContext<'_> {
        PlanContext {
            me: self.boot,
            now: self.now.mono,
            config: &self.config,
            members: &self.members,
            session: &self.session,
            balancer: &self.balancer,
            takeover: &self.takeover,
            facts: self.takeover_facts(),
            view_settle: self.view_settle().unwrap_or_default(),
            leaving: self.departure.leaving(),
            name_taken: self.session.is_displaced,
            cordoned: self.session.is_cordoned(),
            is_stalling: self.failures.probation.yields_to_duplicates(),
            is_read_only: self.session.is_read_only,
            recovers_until: self.session.recovers_until,
        }
    }
}
