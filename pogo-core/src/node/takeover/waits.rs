//! Rules 3 and 4: the takeover wait, and the events that begin, restart and end it.

use std::{num::NonZeroU32, time::Duration};

use super::{
    Childless, Effect, Exemptions, Facts, GraceChange, Obstacle, QuorumChild, Takeover,
    UnknownVoters, Voters, grace, unknown_voters::Absence,
};
use crate::{
    id::{BootId, ChildId, MemberId},
    membership::{DownReason, MemberStatus, Role},
    mutant::is_mutated,
    node::cluster::Members,
    spec::Shutdown,
    time::Timestamp,
};

/// The voters that a wait covers.
#[derive(Clone, Copy)]
struct Scope<'a> {
    /// The lost voters that the wait excludes.
    harmless: &'a [BootId],
    covers_unknown: bool,
}

impl Takeover {
    /// Returns an obstacle if a lost or unknown voter may still run a child that no live member reports.
    pub(super) fn wait_before_start(
        &self,
        child: &QuorumChild,
        facts: Facts<'_>,
    ) -> Option<Obstacle> {
        let scope = Scope {
            harmless: self.exemptions.harmless_for(child, facts.cordons),
            covers_unknown: !self.are_all_voters_present(child.size, facts),
        };
        self.wait(
            child.size,
            self.prior_graces.longest_of(&child.id, child.grace),
            scope,
            facts.now,
        )
    }

    /// Returns an obstacle if a lost voter may still have a quorum. During a move, that voter could see the old holder's
    /// report disappear, miss the new holder's report, and start the child.
    pub(in crate::node) fn wait_before_move(
        &self,
        child: &QuorumChild,
        now: Timestamp,
    ) -> Option<Obstacle> {
        if is_mutated("move ignores lost voters") {
            return None;
        }
        let scope = Scope { harmless: &[], covers_unknown: false };
        self.wait(child.size, self.prior_graces.longest_of(&child.id, child.grace), scope, now)
    }

    fn wait(
        &self,
        size: NonZeroU32,
        grace: Duration,
        scope: Scope<'_>,
        now: Timestamp,
    ) -> Option<Obstacle> {
        if is_mutated("lost members are not waited for") {
            return None;
        }
        let needed = self.voters.needed_for_takeover(size);
        let mut absent_since = match self.lost.absent_since(needed, scope.harmless) {
            Ok(since) => since,
            Err(unconfirmed) => return Some(unconfirmed),
        };
        if scope.covers_unknown && !is_mutated("unknown voters are not waited for") {
            match self.unknown.absence(needed) {
                None => return Some(Obstacle::UnknownVoter { size }),
                Some(Absence::Since(since)) => absent_since = absent_since.max(Some(since)),
                Some(Absence::Proven) => {}
            }
        }
        // An absent voter keeps its quorum for at most one window, and then has the grace period to stop the child.
        let stops_within = self.liveness.window.saturating_add(grace);
        let clock_drift = stops_within / 100;
        let until = absent_since? + stops_within.saturating_add(clock_drift);
        if until <= now || is_mutated("takeover wait is zero") {
            return None;
        }
        Some(Obstacle::TakeoverWait { until })
    }

    pub(super) fn on_snapshot_read(&mut self, is_first: bool, facts: Facts<'_>) {
        self.is_newcomer = is_first;
        self.assume_missed_voters();
        self.count_views(facts);
    }

    pub(super) fn on_child_declared(
        &mut self,
        id: &ChildId,
        size: NonZeroU32,
        grace: Duration,
        facts: Facts<'_>,
    ) {
        let grace = self.prior_graces.longest_of(id, grace);
        if grace > self.longest_grace {
            self.longest_grace = grace;
            self.effects.push(Effect::ShareFailures);
        }
        self.track_quorum(size, facts);
    }

    pub(super) fn on_spec_changing(&mut self, id: &ChildId, change: GraceChange, now: Timestamp) {
        // If no quorum is in use, only the next spec record supplies the grace period of an earlier version.
        if !self.uses_quorum() {
            self.prior_graces.forget(id);
        }
        self.prior_graces.apply(id, change, now);
    }

    pub(super) fn on_member_changed(&mut self, boot: BootId, is_new: bool, facts: Facts<'_>) {
        self.track_childless(boot, is_new, facts);
        self.end_loss_if_returned(boot, facts.members);
        if !is_new {
            return;
        }
        if self.uses_quorum() {
            // This member now answers the new member's probes, which may restart the waits of its peers.
            self.effects.push(Effect::PublishView);
        }
        self.recheck_quorums(facts);
    }

    pub(super) fn on_role_changed(&mut self, boot: BootId, facts: Facts<'_>) {
        if boot == facts.me && facts.members.own_role() == Role::Voter {
            // No voter has waited for the agreement of a candidate, so this member begins like a new process.
            self.is_newcomer = true;
            self.gains_as_candidate = self.gains;
            self.quorums.values_mut().for_each(|until| *until = Timestamp::ZERO);
            self.assume_missed_voters();
            self.lost.discount_own_view();
        }
        self.count_views(facts);
        self.recheck_quorums(facts);
        // The last reading may lack the answer of a new voter.
        self.effects.extend([Effect::PublishView, Effect::ReadContactBy(facts.now)]);
    }

    pub(super) fn on_view_read(&mut self, boot: BootId, facts: Facts<'_>) {
        self.track_childless(boot, false, facts);
        self.end_loss_if_returned(boot, facts.members);
        self.count_views(facts);
    }

    pub(super) fn on_member_gone(
        &mut self,
        id: &MemberId,
        role: Role,
        reason: DownReason,
        facts: Facts<'_>,
    ) {
        // A member stops its children before it leaves, so it needs no wait.
        if reason == DownReason::Left && !is_mutated("leave counts as a loss") {
            self.lost.add_left(id.boot);
            self.recheck_quorums(facts);
            self.lost.retire(id, facts.now);
            self.effects.push(Effect::ShareFailures);
            self.count_views(facts);
        } else {
            self.recheck_quorums(facts);
            self.on_loss(id, role, facts);
        }
        if self.childless.boots.remove(&id.boot) {
            self.lost.mark_childless(id.boot);
        }
    }

    pub(super) fn on_loss(&mut self, id: &MemberId, role: Role, facts: Facts<'_>) {
        self.lost.add(id, role, facts.now);
        self.effects.push(Effect::ShareFailures);
        self.count_views(facts);
    }

    fn end_loss_if_returned(&mut self, boot: BootId, members: &Members) {
        if has_reported(members, boot) && self.lost.remove(boot) {
            self.exemptions.forget(boot);
            self.effects.push(Effect::RetryStarts);
        }
    }

    /// Restarts the wait for unknown voters and ends the exemptions. While this member had no session or no quorum, any
    /// voter may have joined and taken any child.
    pub(super) fn assume_missed_voters(&mut self) {
        self.unknown = UnknownVoters::default();
        self.childless = Childless::default();
        self.lost.clear_childless();
        self.exemptions = Exemptions::default();
    }

    /// Restarts every wait, because a holder may have counted the answers of a forgotten voter until now.
    pub(super) fn restart_waits(&mut self, has_settled: bool, facts: Facts<'_>) {
        if !is_mutated("forget restarts no wait") {
            self.assume_missed_voters();
            self.lost.restart_waits();
        }
        self.is_newcomer &= !has_settled;
        self.recheck_quorums(facts);
        self.count_views(facts);
    }

    pub(super) fn count_voters(&mut self, has_one_member_list: bool, facts: Facts<'_>) {
        if !self.uses_quorum() {
            return;
        }
        let voters = Voters::count(facts.members, has_one_member_list);
        if self.voters != voters {
            self.voters = voters;
            self.effects.extend([Effect::RetryStarts, Effect::ReasonsChanged]);
        }
        self.update_waits(facts);
    }

    /// Counts the views that lack each lost voter, and those that list no unknown voter.
    pub(super) fn count_views(&mut self, facts: Facts<'_>) {
        if !self.uses_quorum() {
            self.lost.clear_left();
            return;
        }
        let Facts { me, now, members, .. } = facts;
        let peers = members.voters().filter(|it| it.info.id.boot != me);
        let views: Vec<_> = peers.filter_map(|it| it.view.as_ref()).collect();
        let mut has_changed = self.lost.count_views(&views, now);
        let mut known = members.boots();
        known.extend(self.lost.boots());
        known.sort_unstable();
        let has_known_children =
            |boot| has_reported(members, boot) || self.childless.boots.contains(&boot);
        has_changed |= self.unknown.count_views(&views, &known, has_known_children, now);
        if has_changed {
            self.effects.push(Effect::RetryStarts);
        }
        // The number of voters may have changed too, so no wait can end yet. This effect leads to `count_voters`, which
        // recounts the voters before it updates the waits.
        self.effects.push(Effect::ShareFailures);
    }

    /// Ends the waits that are waived or over, and publishes whether any remains.
    pub(super) fn update_waits(&mut self, facts: Facts<'_>) {
        if !self.uses_quorum() {
            return;
        }
        // Record the waiver, because a later graceful leave may end its conditions.
        if self.unknown.is_awaited() && self.are_unknown_voters_ruled_out(facts) {
            self.unknown.rule_out();
            self.effects.extend([Effect::RetryStarts, Effect::ReasonsChanged]);
        }
        let grace = self.longest_grace.max(grace(Shutdown::default()));
        if !self.childless.knows_all_holders && facts.members.is_voter(facts.me) {
            let lost: Vec<_> = self.lost.boots().copied().collect();
            let unknown = Scope { harmless: &lost, covers_unknown: true };
            let has_ended = self
                .quorum_sizes()
                .all(|size| self.wait(size, grace, unknown, facts.now).is_none());
            self.childless.knows_all_holders = has_ended;
        }
        let everyone = Scope { harmless: &[], covers_unknown: true };
        let mut awaits_nobody = facts.members.is_voter(facts.me);
        for (size, quorum_until) in self.quorum_deadlines().collect::<Vec<_>>() {
            let obstacle = self.wait(size, grace, everyone, facts.now);
            awaits_nobody &= quorum_until > facts.now && obstacle.is_none();
            if let Some(Obstacle::TakeoverWait { until }) = obstacle {
                self.schedule_reading(until, facts.now);
            }
        }
        if self.awaits_nobody == awaits_nobody {
            return;
        }
        self.awaits_nobody = awaits_nobody;
        self.effects.push(Effect::PublishView);
        if awaits_nobody {
            self.is_newcomer = false;
            self.exemptions = Exemptions::default();
            self.unknown.forget_sightings();
            self.lost.end_waits();
        }
    }
}

/// Returns whether a member is live, and has reported every child that it runs.
pub(super) fn has_reported(members: &Members, boot: BootId) -> bool {
    let Some(member) = members.get(boot) else { return false };
    // A member publishes its view after its reports.
    let has_view = member.view.is_some();
    // A returning member may start children while it still appears to be joining. The views that its peers published before
    // the loss may already equal its new view.
    let has_joined = member.info.status != MemberStatus::Joining;
    (has_view && has_joined) || is_mutated("returning voter need not report")
}
