//! Rules 3 and 4: the takeover wait, and the events that begin, restart and end it.

use std::{num::NonZeroU32, time::Duration};

use super::{
    Childless, Effect, Exemptions, Facts, GraceChange, Obstacle, QuorumChild, Takeover,
    UnknownVoters, Voters,
    absence::{Absence, Progress, StopBound, Witness},
    grace,
};
use crate::{
    id::{BootId, ChildId, MemberId},
    membership::{DownReason, MemberStatus, Role},
    mutant::is_mutated,
    node::{
        cluster::Members,
        wire::{Millis, TimingRecord},
    },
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
        self.wait(child.size, self.prior_graces.longest_of(&child.id, child.grace), scope, facts)
    }

    /// Returns an obstacle if a lost voter may still have a quorum. During a move, that voter could see the old holder's
    /// report disappear, miss the new holder's report, and start the child.
    pub(in crate::node) fn wait_before_move(
        &self,
        child: &QuorumChild,
        facts: Facts<'_>,
    ) -> Option<Obstacle> {
        if is_mutated("move ignores lost voters") {
            return None;
        }
        let scope = Scope { harmless: &[], covers_unknown: false };
        self.wait(child.size, self.prior_graces.longest_of(&child.id, child.grace), scope, facts)
    }

    fn wait(
        &self,
        size: NonZeroU32,
        grace: Duration,
        scope: Scope<'_>,
        facts: Facts<'_>,
    ) -> Option<Obstacle> {
        if is_mutated("lost members are not waited for") {
            return None;
        }
        let needed = self.voters.needed_for_takeover(size);

        let lost = self.lost.progress(scope.harmless, |absence, timing| {
            let needed = if is_mutated("loss needs no confirmation") { 1 } else { needed };
            self.progress_of(absence, needed, self.stop_bound(timing, grace), facts)
        });
        let mut progress = match lost {
            Ok(progress) => progress,
            Err(unconfirmed) => return Some(unconfirmed),
        };

        if scope.covers_unknown
            && !is_mutated("unknown voters are not waited for")
            && let Some(absence) = self.unknown.absence(needed)
        {
            let bound = self.stop_bound(None, grace);
            let Some(unknown) = self.progress_of(absence, needed, bound, facts) else {
                return Some(Obstacle::UnknownVoter { size });
            };
            progress = progress.max(unknown);
        }

        match progress {
            _ if is_mutated("takeover wait is zero") => None,
            Progress::Over => None,
            Progress::AwaitsAnswer => Some(Obstacle::ViewsUnconfirmed),
            Progress::Until(until) => Some(Obstacle::TakeoverWait { until }),
        }
    }

    fn progress_of(
        &self,
        absence: &Absence,
        needed: usize,
        bound: StopBound,
        facts: Facts<'_>,
    ) -> Option<Progress> {
        let is_current_at = |witness: BootId, at: Timestamp| {
            witness == facts.me
                || self.liveness.has_heard_from(witness, at)
                || is_mutated("witnesses need not answer")
        };
        absence.progress(needed, bound, is_current_at, facts.now)
    }

    /// Returns how long a voter that has published `timing` can run a child with this grace period.
    fn stop_bound(&self, timing: Option<TimingRecord>, grace: Duration) -> StopBound {
        if is_mutated("successor waits for its own window") {
            return StopBound { window: self.liveness.backend.window, grace };
        }

        let Some(TimingRecord { window, grace_limit, .. }) = timing else {
            return StopBound { window: self.liveness.longest_window, grace };
        };
        let grace = grace_limit.map_or(grace, |limit| grace.min(limit.get()));
        StopBound { window: window.get(), grace }
    }

    /// Updates the window that this member assumes for a voter whose record it has not read. It cannot fall during a wait.
    fn update_longest_window(&mut self, facts: Facts<'_>) {
        let peers = facts.members.voters().filter(|voter| voter.info.id.boot != facts.me);
        let published = peers.flat_map(|peer| {
            let own = peer.timing().map(|timing| timing.window);
            let awaited = peer.view.as_ref().map(|view| view.quorum.losses.awaited_window);
            [own, awaited.filter(|_| !is_mutated("awaited window is ignored"))]
        });
        let known = published.flatten().map(Millis::get).chain(self.lost.windows());

        let least = if self.awaits_nobody {
            self.liveness.backend.preset_window
        } else {
            self.liveness.longest_window
        };
        let longest = known.fold(least, Duration::max);
        if longest != self.liveness.longest_window {
            self.liveness.longest_window = longest;
            self.effects.extend([Effect::PublishView, Effect::RetryStarts]);
        }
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
        if is_new && self.lost.contains_voter(boot) && self.uses_quorum() {
            self.readmissions = self.readmissions.wrapping_add(1);
            self.count_views(facts);
        }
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
            self.lost.discount_own_view(facts.me);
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
        timing: Option<TimingRecord>,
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
            self.on_loss(id, role, timing, facts);
        }
        if self.childless.boots.remove(&id.boot) {
            self.lost.mark_childless(id.boot);
        }
    }

    pub(super) fn on_loss(
        &mut self,
        id: &MemberId,
        role: Role,
        timing: Option<TimingRecord>,
        facts: Facts<'_>,
    ) {
        self.lost.add(id, role, timing, facts.now);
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
        self.update_longest_window(facts);

        let Facts { now, members, .. } = facts;
        let me = Witness { boot: facts.me, readmissions: self.readmissions };
        let peers = members.voters().filter(|voter| voter.info.id.boot != me.boot);
        let views: Vec<_> = peers
            .filter_map(|peer| {
                let view = peer.view.as_ref()?;
                let is_counted = !is_mutated("brief return is overlooked");
                let readmissions = if is_counted { view.quorum.losses.readmissions } else { 0 };
                Some((Witness { boot: peer.info.id.boot, readmissions }, view))
            })
            .collect();
        let mut has_changed = self.lost.count_views(me, &views, |boot| members.is_live(boot), now);

        let mut known = members.boots();
        known.extend(self.lost.boots());
        known.sort_unstable();
        let has_known_children =
            |boot| has_reported(members, boot) || self.childless.boots.contains(&boot);
        has_changed |= self.unknown.count_views(me, &views, &known, has_known_children, now);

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
        self.apply_proofs(facts);

        let grace = self.longest_grace.max(grace(Shutdown::default()));
        self.end_wait_for_unknown_voters(grace, facts);

        let everyone = Scope { harmless: &[], covers_unknown: true };
        let mut awaits_nobody = facts.members.is_voter(facts.me);
        for (size, quorum_until) in self.quorum_deadlines().collect::<Vec<_>>() {
            let obstacle = self.wait(size, grace, everyone, facts);
            awaits_nobody &= quorum_until > facts.now && obstacle.is_none();

            if let Some(Obstacle::TakeoverWait { until }) = obstacle {
                self.schedule_reading(until, facts.now);
            } else if obstacle == Some(Obstacle::ViewsUnconfirmed) {
                self.schedule_reading(facts.now + self.poll_interval(), facts.now);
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
            self.update_longest_window(facts);
        }
    }

    /// Records that the wait for unknown voters is waived or over, because a later graceful leave may remove the evidence.
    fn end_wait_for_unknown_voters(&mut self, grace: Duration, facts: Facts<'_>) {
        if self.unknown.is_awaited() && self.are_unknown_voters_ruled_out(facts) {
            self.unknown.rule_out();
            self.effects.extend([Effect::RetryStarts, Effect::ReasonsChanged]);
        }

        let is_open = self.unknown.is_awaited() || !self.childless.knows_all_holders;
        if !is_open || !facts.members.is_voter(facts.me) {
            return;
        }

        let lost: Vec<_> = self.lost.boots().copied().collect();
        let unknown = Scope { harmless: &lost, covers_unknown: true };
        if self.quorum_sizes().all(|size| self.wait(size, grace, unknown, facts).is_none()) {
            self.unknown.rule_out();
            self.childless.knows_all_holders = true;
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
