//! Handles members joining, changing and leaving.

use crate::{
    id::{BootId, MemberId},
    membership::{DownReason, MemberInfo, MemberStatus, Role},
    mutant::is_mutated,
    node::{
        Event, Node,
        child::{Child, run},
        cluster::{Member, ViewChange},
        failures::rollout,
        takeover,
        wire::ViewRecord,
    },
};

impl Node {
    pub(in crate::node) fn on_member_info(&mut self, info: MemberInfo) {
        let boot = info.id.boot;
        self.notify_takeover(takeover::Event::MemberChanging);

        // A snapshot lists a name's new process before it reveals that the old one is gone. Remove
        // the old one now, or both would own the same children (R13). If the clock went backwards,
        // the new process may have the lower incarnation.
        let former = self.members.by_name(&info.id.name).map(|member| member.info.id.clone());
        let is_successor = |former: &MemberId| {
            let is_left_over = self.session.diff.lacks(former.boot);
            former.incarnation < info.id.incarnation
                || (is_left_over && info.status == MemberStatus::Active)
        };
        if let Some(former) = former
            && former.boot != boot
            && is_successor(&former)
            && !is_mutated("namesake's former start stays")
        {
            self.on_member_down(&former, DownReason::Replaced);
        }

        if !self.members.is_live(boot) {
            for id in self.children.blamed_for(boot) {
                self.with_child(&id, |view| run::retract_crash(view, boot));
            }
            self.failures.history.retract(&info.id);
            self.failures.probation.on_peer_added();
            self.failures.last_crash.take_if(|crash| crash.member.boot == boot);
        }

        let is_new = !self.members.is_live(boot);
        let has_joined = |member: &Member| member.info.status != MemberStatus::Joining;
        if boot != self.boot
            && info.status == MemberStatus::Joining
            && self.members.get(boot).is_some_and(has_joined)
        {
            // The member is rejoining, and this member missed the end of its previous session.
            let role = info.metadata.role();
            let timing = self.members.get(boot).and_then(Member::timing);
            self.notify_takeover(takeover::Event::LossLearned { id: &info.id, role, timing });
        }

        let kept = self.members.keeps(boot);
        let has_new_role = !is_new && self.members.role(boot) != info.metadata.role();
        if info.status == MemberStatus::Draining && !self.members.is_draining(boot) {
            self.revisit_releases_to(boot);
        }

        let change = self.members.upsert(info);
        if has_new_role {
            self.balancer.eligibility_changed(boot);
            // The owners of quorum children change, so the voters must agree again (R42).
            self.begin_settling(Role::Voter);
            self.notify_takeover(takeover::Event::RoleChanged(boot));
        }

        self.after_member_change(boot, change);
        self.after_cordon_change(boot, kept);
        self.notify_takeover(takeover::Event::MemberChanged { boot, is_new });
    }

    /// Reconciles the children that wait for the member `to`. Their owners may not change when it drains (R7).
    fn revisit_releases_to(&mut self, to: BootId) {
        let is_released = |child: &Child| {
            child.local_release() == Some(to)
                || child.releases().any(|report| report.released_to() == Some(to))
        };
        for id in self.children.ids_where(|_, child| is_released(child)) {
            self.children.revisit(&id);
        }
    }

    pub(in crate::node) fn on_member_view(&mut self, boot: BootId, view: Option<ViewRecord>) {
        let cordons = |node: &Self| node.members.get(boot).map(Member::cordons);
        let before = cordons(self);
        let kept = self.members.keeps(boot);

        let change = self.members.set_view(boot, view);
        self.unblock_quorum_orphans();
        if self.failures.probation.awaits_views() {
            self.failures.invalidate();
        }

        if change == ViewChange::None {
            // The member was cordoned and uncordoned between two updates.
            if cordons(self) != before {
                self.publisher.view_changed();
            }
            self.try_settle();
        } else {
            self.after_member_change(boot, change);
        }

        self.after_cordon_change(boot, kept);
        self.notify_takeover(takeover::Event::ViewRead(boot));
    }

    pub(super) fn after_member_change(&mut self, boot: BootId, change: ViewChange) {
        self.track_minimum();
        self.balancer.member_changed();
        self.failures.invalidate();
        if let Some(view) = self.members.get(boot).map(|member| member.to_view(self.boot)) {
            self.emit_event(Event::Member(view));
        }

        if change == ViewChange::None {
            // A joining member may have started to drain, so that it no longer delays settling.
            return self.try_settle();
        }

        self.children.replace_member(boot, &self.members);
        self.publisher.view_changed();
        let role = self.members.role(boot);
        if change == ViewChange::Addition && role != Role::Client {
            self.begin_settling(role);
            self.children.unblock();
        }
        self.try_settle();
    }

    /// Reconciles a member's children when it starts or stops retaining them under a cordon. Their
    /// owners may not change, so nothing else would trigger this (R23).
    fn after_cordon_change(&mut self, boot: BootId, kept: bool) {
        if self.members.get(boot).is_none_or(|member| member.keeps() == kept) {
            return;
        }
        self.for_each_reported_by(boot, |node, id| node.children.revisit(id));
    }

    pub(in crate::node) fn on_member_down(&mut self, id: &MemberId, reason: DownReason) {
        let boot = id.boot;
        let stale = self.members.id(boot).is_none_or(|known| known.incarnation > id.incarnation);
        if boot == self.boot || stale {
            return;
        }

        rollout::before_departure(self, boot);
        self.note_departure(&id.name, reason);
        if reason != DownReason::Left && self.members.role(boot) == Role::Voter {
            self.before_voter_fails(boot);
        }

        let role = self.role_at_failure(boot);
        let Some(member) = self.members.remove(boot) else { return };
        if member.role == Role::Client {
            self.session.members_when_degraded =
                self.session.members_when_degraded.saturating_sub(1);
        } else {
            self.note_loss();
            self.delay_filling();
        }
        self.disruptions.barrier.forget(boot);

        if reason == DownReason::Left || member.role == Role::Client {
            self.failures.history.clear(&member.info.id.name);
        } else if member.info.status != MemberStatus::Joining {
            self.failures.history.add(&member.info.id, self.now.mono);
            self.narrow_suspects(&member.info.id);
        }

        self.for_each_reported_by(boot, |node, child| {
            node.on_reporter_down(child, &member.info.id, reason);
        });
        for child in &member.wants {
            self.children.revisit(child);
        }
        self.children.replace_member(boot, &self.members);
        for child in &member.rejected {
            self.set_rejection(child, boot, None);
        }

        self.publisher.view_changed();
        let timing = member.timing();
        self.notify_takeover(takeover::Event::MemberGone {
            id: &member.info.id,
            role,
            timing,
            reason,
        });
        self.note_lost_kinds(&member);
        if is_mutated("observers miss a departure") {
            return;
        }
        self.emit_event(Event::MemberGone { member: member.info.id, reason });
        self.try_settle();
    }

    /// Makes every member publish a new view.
    pub(in crate::node) fn raise_view_barrier(&mut self) {
        // The parity, which says whether this member is cordoned, is unchanged.
        self.session.cordons = self.session.cordons.wrapping_add(2);
        let view = self.members.view(self.session.cordons);
        self.on_member_view(self.boot, Some(view));
    }

    /// Delays starts until every peer has seen the records that this member has published (R6).
    pub(in crate::node) fn await_agreement(&mut self) {
        self.begin_settling(Role::Voter);
        self.raise_view_barrier();
    }
}
