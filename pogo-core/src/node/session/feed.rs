//! Tracks the backend session and handles its events: join, snapshot, eviction and rejoin.

use crate::{
    id::{ChildId, MemberId},
    membership::{self, Capabilities, DownReason, Gone, Health, MemberStatus, Role, ViewDiff},
    node::{
        Node, Output,
        child::{Child, Local, Phase, run},
        cluster::SessionState,
        failures::rollout,
        features::singletons,
        takeover,
    },
    spec::{ChildSpec, Exclusivity},
};

impl Node {
    pub(in crate::node) fn on_joined(&mut self, me: MemberId, capabilities: Capabilities) {
        singletons::resolve_default(self, &capabilities);
        self.session.me = Some(me);
        self.notify_takeover(takeover::Event::SessionBegan((&capabilities).into()));

        self.session.capabilities = Some(capabilities);
        self.session.state = SessionState::Reading;
        self.session.is_read_only = false;
        self.session.is_full = false;
        self.end_eviction();
        self.session.diff = ViewDiff::default();

        self.publisher.begin_session();
        self.send_queue.begin_session(self.session.has_compare_and_set());
        self.set_my_status(MemberStatus::Joining);
    }

    pub(in crate::node) fn on_membership(&mut self, event: membership::Event) {
        if !self.session.is_open() {
            return;
        }

        let is_shared =
            matches!(event, membership::Event::Shared(_) | membership::Event::Summaries(_));
        let needs_marks = !is_shared || self.session.may_have_stale_records();
        let gone = if needs_marks { self.session.diff.observe(&event) } else { None };

        match event {
            membership::Event::Reset { rolled_back } => {
                self.session.began_empty = !rolled_back && self.children.len() == 0;
                if rolled_back || self.session.has_compare_and_set() {
                    self.children.roll_back_states(rolled_back);
                }
            }
            membership::Event::Synced => {
                if let Some(gone) = gone {
                    self.on_synced(&gone);
                }
            }
            membership::Event::MemberUp(info) if info.id.boot == self.boot => {
                self.on_own_role(info.metadata.role());
            }
            membership::Event::MemberUp(info) => self.on_member_info(info),
            membership::Event::MemberDown(member, reason) => self.on_member_down(&member, reason),
            membership::Event::Shared(records) => {
                for (key, record) in records {
                    self.check_for_missed_collection(&key, record.stamp);
                    self.merge_shared(&key, record);
                }
            }
            membership::Event::Summaries(summaries) => {
                for (key, summary) in summaries {
                    self.merge_summary(&key, &summary);
                }
            }
            membership::Event::ReadOnly(is_read_only) => self.on_read_only(is_read_only),
            membership::Event::SharedGone(keys) => {
                for key in keys {
                    self.on_shared_gone(key);
                }
            }
            membership::Event::Owned(member, updates) => self.on_owned(&member, &updates),
            membership::Event::ClaimFree(keys) => self.on_claims_free(&keys),
            membership::Event::StrangerLost => {
                self.session.may_be_apart = true;
                self.notify_takeover(takeover::Event::UnidentifiedLoss);
            }
            membership::Event::ProvedDead(boot) => {
                self.notify_takeover(takeover::Event::DeathProved(boot));
            }
            membership::Event::Evicted => self.on_evicted(),
            membership::Event::Health(health) => {
                self.session.is_full = false;
                self.on_health(health);
            }
            membership::Event::Quorum(health) => self.on_quorum_health(health),
            membership::Event::Full => self.session.is_full = true,
            membership::Event::Lost(member, updates) => self.on_lost_unseen(&member, &updates),
        }
    }

    fn on_synced(&mut self, gone: &Gone) {
        if let Some(capabilities) = &self.session.capabilities
            && gone.rolled_back()
        {
            self.session.recovers_until = self.now.mono + capabilities.detection;
        }

        let mut reports = self.children.by_reporter();
        for boot in self.members.boots() {
            if boot != self.boot && gone.member(boot) {
                if let Some(id) = self.members.id(boot).cloned() {
                    self.on_member_down(&id, DownReason::Failed);
                }
            } else if boot != self.boot {
                self.sweep_owned(boot, reports.remove(&boot).unwrap_or_default(), gone);
            }
        }
        self.note_loss();

        self.send_queue.resume();
        if self.session.may_have_stale_records() {
            self.sweep_shared(gone);
        }
        if !self.session.is_live() {
            self.report_recent_forks();
        }

        // Claim events may have been missed, and snapshots do not include claims.
        self.doubt_claims();
        rollout::on_snapshot(self);
        self.own_lists.on_snapshot(&self.sets);

        self.session.state = SessionState::Live;
        self.session.is_displaced = false;
        let status =
            if self.config.awaits_checks { MemberStatus::Joining } else { MemberStatus::Active };
        self.set_my_status(status);

        let local = self.children.local_ids();
        self.publisher.republish(&local, self.moves.wanted());
        self.rejections.keys().for_each(|id| self.publisher.rejection_changed(id));
        if self.own_failures().is_some() {
            self.publisher.failures_changed();
        }
        if self.disruptions.barrier.record().is_some() {
            self.publisher.barrier_changed();
        }
        if !self.signals.is_empty() {
            self.publisher.signals_changed();
        }

        self.track_cluster_quorum();
        let is_first = !self.session.settled_once;
        self.begin_settling(Role::Voter);
        self.try_settle();
        self.notify_takeover(takeover::Event::SnapshotRead { is_first });

        let is_affected =
            |id: &ChildId, child: &Child| !child.is_dormant() || self.balancer.counts(id);
        for id in self.children.ids_where(is_affected) {
            self.children.revisit(&id);
        }
        self.resume_changes();
    }

    /// Completes the join, unless the snapshot is still being read.
    pub(in crate::node) fn on_checks_passed(&mut self) {
        if !std::mem::take(&mut self.config.awaits_checks) || !self.session.is_live() {
            return;
        }

        self.begin_settling(Role::Voter);
        self.set_my_status(MemberStatus::Active);
        self.children.unblock();
    }

    fn on_read_only(&mut self, is_read_only: bool) {
        self.session.is_read_only = is_read_only;
        if is_read_only {
            for id in self.children.local_ids() {
                self.children.revisit(&id);
            }
        } else {
            // A member that joins now would start the children whose reports it does not see.
            self.send_queue.resume();
            self.publisher.resume();
        }
    }

    fn on_evicted(&mut self) {
        self.session.state = SessionState::Evicted;
        self.session.is_read_only = false;
        self.begin_eviction();

        // Stop quorum children too. Other members now begin their takeover wait, and one with a
        // lagging feed would not see this member return in time (R17).
        let is_over = |spec: &ChildSpec| match self.config.exclusivity_of(spec) {
            Exclusivity::Available => false,
            Exclusivity::Quorum { .. } => self.session.is_evicted_by_store,
            Exclusivity::Strict | Exclusivity::Singleton => true,
        };
        let over: Vec<ChildId> = self
            .children
            .local()
            .filter(|(_, child)| child.local().is_some_and(|local| is_over(local.spec())))
            .map(|(id, _)| id.clone())
            .collect();
        for id in over {
            self.with_child(&id, run::lose_ownership);
        }

        // This must come second: cancelling a start first would leave its lost claim marked as
        // held.
        if self.session.is_evicted_by_store {
            self.with_local_children(run::cancel_decided_start);
        }

        self.rejoin_when_clear();
    }

    /// Rejoins once all strict runs have ended (R15).
    pub(in crate::node) fn rejoin_when_clear(&mut self) {
        if self.session.state != SessionState::Evicted {
            return;
        }

        let is_strict_run = |local: &Local| {
            local.run().is_some()
                && !matches!(local.phase(), Phase::Stuck { .. })
                && self.config.is_strict(local.spec())
        };
        let has_strict_run =
            self.children.local().any(|(_, child)| child.local().is_some_and(is_strict_run));
        if !has_strict_run {
            self.session.state = SessionState::Rejoining;
            self.emit(Output::Rejoin);
        }
    }

    /// Reports degraded health, because there is no session through which the backend could.
    pub(in crate::node) fn on_rejoin_failed(&mut self, reason: String) {
        if self.session.state == SessionState::Rejoining {
            self.on_health(Health::Degraded { reason });
        }
    }

    /// Stops the local children because another process has this member's name. That process now
    /// owns them, and duplicate resolution cannot see the instances here (R8).
    pub(in crate::node) fn on_name_taken(&mut self) {
        if self.session.state != SessionState::Rejoining {
            return;
        }

        self.session.state = SessionState::NameTaken;
        self.session.is_displaced = true;
        for id in self.children.local_ids() {
            self.children.revisit(&id);
        }

        let reason = "another member has this one's name, so no children run here: set a \
                      different `name` on one of them";
        self.on_health(Health::Degraded { reason: reason.to_owned() });
        self.give_up_requests();
    }
}
