//! Decides whether this member may start a child. Planning and the status of a pending child use the same result.

use super::{blocker::StartBlocker, context::PlanContext};
use crate::{
    mutant::is_mutated,
    node::{
        child::{Child, RemoteReport, StartHold},
        cluster::Leaving,
        register::Desired,
        takeover::{Requirement, disagreement, view_barrier},
        wire::ReportPhase,
    },
    spec::{ChildSpec, Restart},
};

/// How a member comes to start a child that no other member holds.
enum Source {
    Release,
    Orphan,
}

impl PlanContext<'_> {
    /// Returns what keeps this member from creating an instance of a child that should run with `spec`.
    pub(in crate::node) fn start_blocker(
        &self,
        child: &Child,
        spec: &ChildSpec,
    ) -> Option<StartBlocker> {
        if let Some(by) = child.desired().and_then(Desired::spent_by)
            && spec.restart == Restart::Temporary
            && !is_mutated("single start is used again")
        {
            return Some(StartBlocker::StartUsed { by });
        }
        if self.leaving != Leaving::No && !is_mutated("leaver takes children") {
            return Some(StartBlocker::Leaving);
        }

        // Most children belong to other members, so this check precedes those that read the spec.
        let is_owner = child.owner() == Some(self.me) || is_mutated("every member is the owner");
        if !is_owner && !self.is_recipient(child) {
            return Some(StartBlocker::NotOwner);
        }

        let cannot_run = self
            .member_blocker()
            .or_else(|| self.launch_blocker(spec))
            .or_else(|| self.quorum_size_blocker(spec));
        if cannot_run.is_some() {
            return cannot_run;
        }

        let blocker = match self.source(child, spec) {
            Err(blocker) => Some(blocker),
            Ok(Source::Release) if is_owner => None,
            Ok(Source::Release) => self.hold_after_yield(child, spec),
            Ok(Source::Orphan) if is_owner => self
                .orphan_blocker(child)
                .or_else(|| self.hold_of_orphan(child, spec))
                .or_else(|| self.barrier_blocker(spec)),
            Ok(Source::Orphan) => Some(self.invalid_release_blocker(child)),
        };
        blocker.or_else(|| claim_blocker(child))
    }

    /// Returns what keeps this member from taking any child.
    pub(in crate::node) fn member_blocker(&self) -> Option<StartBlocker> {
        let is_joining = !self.session.is_live() || self.config.awaits_checks;
        if is_joining && !is_mutated("start needs no snapshot") {
            return Some(StartBlocker::Joining);
        }

        let want = self.config.min_members.get();
        if !self.members.has_met(self.config.min_members) && !is_mutated("min_members is ignored") {
            let have = u32::try_from(self.members.serving().count()).unwrap_or(u32::MAX);
            return Some(StartBlocker::TooFewMembers { have, want });
        }

        None
    }

    /// Returns why this member's view may not show who owns a child.
    pub(in crate::node) fn view_blocker(&self) -> Option<StartBlocker> {
        if self.session.mass_loss && !is_mutated("mass loss blocks no start") {
            return Some(StartBlocker::MassLoss);
        }
        if self.members.is_settling() && !is_mutated("views need not settle") {
            return Some(StartBlocker::ViewSettling);
        }
        None
    }

    /// Returns what keeps a strict or quorum run from beginning. This is checked again before every run of an instance.
    pub(in crate::node) fn launch_blocker(&self, spec: &ChildSpec) -> Option<StartBlocker> {
        let requirement = self.requirement(spec)?;
        if let Some(blocker) = self.member_blocker() {
            return Some(blocker);
        }

        self.takeover
            .validity_obstacle(&spec.id, requirement, self.facts)
            .map(StartBlocker::Takeover)
    }

    /// Returns a blocker if the spec's quorum is not a majority. It applies to every member.
    pub(in crate::node) fn quorum_size_blocker(&self, spec: &ChildSpec) -> Option<StartBlocker> {
        let Some(Requirement::Quorum { size }) = self.requirement(spec) else { return None };
        self.takeover.voters().obstacle(size).map(StartBlocker::Takeover)
    }

    /// Returns why a child may run elsewhere, although no live member reports it.
    pub(in crate::node) fn orphan_blocker(&self, child: &Child) -> Option<StartBlocker> {
        let Some(child) = child.as_quorum_child(self.config) else { return self.view_blocker() };
        if self.session.mass_loss {
            return Some(StartBlocker::MassLoss);
        }

        // The takeover compares the views itself, because those of non-voters do not affect a quorum child.
        self.takeover.start_obstacle(&child, self.facts).map(StartBlocker::Takeover)
    }

    /// Returns what keeps this member from requesting a child from its holder.
    pub(super) fn move_blocker(&self, child: &Child) -> Option<StartBlocker> {
        // Moves usually follow a join, so they wait for views to settle just as starts do.
        if let Some(blocker) = self.view_blocker() {
            return Some(blocker);
        }

        let child = child.as_quorum_child(self.config)?;
        self.takeover.wait_before_move(&child, self.facts).map(StartBlocker::Takeover)
    }

    pub(super) fn is_recipient(&self, child: &Child) -> bool {
        let is_released_here = child.releases().any(|report| report.released_to() == Some(self.me));
        // Since the release, the spec may have been replaced by one that cannot run here.
        is_released_here && self.can_run(self.me, child)
    }

    /// Reads the other members' reports. Fails if one of those members has the child, or is about to take it.
    fn source(&self, child: &Child, spec: &ChildSpec) -> Result<Source, StartBlocker> {
        let version = child.desired().map(|desired| desired.version);
        let mut is_released_here = false;
        for seen in child.reports() {
            if seen.is_holder() && !is_mutated("start without waiting for the holder") {
                return Err(StartBlocker::Held { by: seen.by });
            }

            let is_complete =
                seen.report.phase == ReportPhase::Done && Some(seen.report.version) == version;
            if is_complete && !is_mutated("reported completion is ignored") {
                return Err(StartBlocker::Completing);
            }

            let Some(to) = seen.report.released_to() else { continue };
            if to == self.me {
                is_released_here |= self.is_release_valid(child, spec, &seen);
                continue;
            }

            // The recipient may already have started the child, and its report may be in transit (R7).
            let until = seen.since + self.handover_timeout(spec);
            if self.members.is_live(to)
                && !self.has_declined(to)
                && until > self.now
                && !is_mutated("recipient is not awaited")
            {
                return Err(StartBlocker::ReleasedElsewhere { to, until });
            }
        }

        if is_released_here {
            return Ok(Source::Release);
        }
        match self.hold_after_release(child, spec) {
            Some(hold) => Err(hold),
            None => Ok(Source::Orphan),
        }
    }

    fn is_release_valid(&self, child: &Child, spec: &ChildSpec, release: &RemoteReport) -> bool {
        // The author may have taken the child back since this member used the release (R7).
        if child.awaits_report_by(release.by) && !is_mutated("release is used twice") {
            return false;
        }

        let Some(child) = child.as_quorum_child(self.config) else { return true };
        let timeout = self.handover_timeout(spec);
        !self.session.mass_loss
            && self.takeover.is_release_valid(&child, release.since, timeout, self.facts)
    }

    /// Returns the condition after which a release to this member, which is not the owner, may become valid.
    fn invalid_release_blocker(&self, child: &Child) -> StartBlocker {
        let Some(child) = child.as_quorum_child(self.config) else { return StartBlocker::NotOwner };
        if self.session.mass_loss {
            return StartBlocker::MassLoss;
        }

        let obstacle = disagreement(self.members)
            .or_else(|| self.takeover.wait_before_move(&child, self.facts));
        obstacle.map_or(StartBlocker::NotOwner, StartBlocker::Takeover)
    }

    fn barrier_blocker(&self, spec: &ChildSpec) -> Option<StartBlocker> {
        let Some(Requirement::Quorum { .. }) = self.requirement(spec) else { return None };
        if !self.balancer.applies_to(spec) {
            return None;
        }
        view_barrier(self.members).map(StartBlocker::Takeover)
    }

    fn hold_after_release(&self, child: &Child, spec: &ChildSpec) -> Option<StartBlocker> {
        self.longest_hold(child, spec, |hold| {
            let Some(member) = hold.awaited_member() else { return false };
            // A member reports its last start before it stops being active.
            member != self.me
                && self.members.is_active(member)
                && !is_mutated("report in transit is not awaited")
        })
    }

    fn hold_after_yield(&self, child: &Child, spec: &ChildSpec) -> Option<StartBlocker> {
        self.longest_hold(child, spec, |hold| {
            matches!(hold, StartHold::Yielded { .. })
                && !is_mutated("yielded child returns at once")
        })
    }

    fn hold_of_orphan(&self, child: &Child, spec: &ChildSpec) -> Option<StartBlocker> {
        self.longest_hold(child, spec, |hold| match hold {
            StartHold::FailoverDelay { .. } => !is_mutated("failover is not delayed"),
            StartHold::DataRecovery { .. } => !is_mutated("recovery is not awaited"),
            StartHold::IdleMark { .. } => !is_mutated("idle mark is not awaited"),
            StartHold::Yielded { .. }
            | StartHold::WithdrawnRelease { .. }
            | StartHold::UsedRelease { .. } => false,
        })
    }

    /// Returns the hold that applies and ends last, unless it has expired.
    fn longest_hold(
        &self,
        child: &Child,
        spec: &ChildSpec,
        applies: impl Fn(StartHold) -> bool,
    ) -> Option<StartBlocker> {
        let end = |hold: &StartHold| hold.until(self.report_delay(spec));
        let applicable = child.rare().holds.iter().copied().filter(|hold| applies(*hold));
        let hold = applicable.max_by_key(end)?;

        let until = end(&hold);
        (until > self.now).then_some(StartBlocker::Hold { hold, until })
    }
}

fn claim_blocker(child: &Child) -> Option<StartBlocker> {
    let holder = child.detail().claim.other_holder()?;
    if is_mutated("denied claim is requested at once") {
        return None;
    }
    Some(StartBlocker::ClaimHeld { by: holder.clone() })
}
