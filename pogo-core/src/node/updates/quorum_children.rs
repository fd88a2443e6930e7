//! Translates changes of quorum children into events of the takeover (R17).

use std::time::Duration;

use crate::{
    id::{BootId, ChildId},
    membership::Role,
    node::{
        Node,
        child::{Child, Local},
        features::entities,
        register::Desired,
        takeover::{Event, GraceChange, grace},
        wire::{SpecRecord, Suspension},
    },
    shard,
    spec::{ChildSpec, Exclusivity},
};

impl Node {
    /// Starts tracking the quorum that `spec` requires, if any.
    pub(super) fn note_quorum(&mut self, spec: &ChildSpec) {
        let Exclusivity::Quorum { size } = self.config.exclusivity_of(spec) else { return };
        let grace = grace(spec.shutdown);
        self.notify_takeover(Event::ChildDeclared { id: &spec.id, size, grace });
    }

    /// Tracks the quorum of new entities, and stops tracking one that a change of mode has left unused (R39).
    pub(in crate::node) fn track_cluster_quorum(&mut self) {
        let Some(current) = entities::cluster_quorum(self) else { return };
        self.notify_takeover(Event::QuorumUsed(current));
        for size in self.takeover.quorum_sizes().collect::<Vec<_>>() {
            let mode = Exclusivity::Quorum { size };
            let is_used = size == current
                || mode == self.config.exclusivity
                || self.children.modes.is_named(mode);
            if !is_used {
                self.notify_takeover(Event::QuorumUnused(size));
            }
        }
    }

    /// Offers this member's own children for an exemption from the wait for `boot`, which must still be a member.
    pub(super) fn before_voter_fails(&mut self, boot: BootId) {
        if !self.takeover.uses_quorum() || !self.session.is_live() {
            return;
        }
        let own = self.children.iter().filter(|(_, child)| self.is_only_here(child));
        let only_here = own.filter_map(|(_, child)| child.as_quorum_child(&self.config)).collect();
        self.notify_takeover(Event::VoterFailing { boot, only_here });
    }

    /// Returns whether this member owns the child, and no other can have been given it since it last ran.
    fn is_only_here(&self, child: &Child) -> bool {
        let Some((spec, _)) = child.live_spec() else { return false };
        if child.owner() != Some(self.boot) || child.reports().next().is_some() {
            return false;
        }
        // Rejections and balancing give a child to members other than its owner.
        if child.has_rejections() || self.balancer.applies_to(spec) {
            return false;
        }
        match child.local() {
            Some(local) => local.is_active(),
            None => child.suspension() == Some(Suspension::Idle) || child.stored().is_woken_here(),
        }
    }

    fn quorum_grace(&self, spec: &ChildSpec) -> Option<Duration> {
        let Exclusivity::Quorum { .. } = self.config.exclusivity_of(spec) else { return None };
        Some(grace(spec.shutdown))
    }

    fn current_grace(&self, id: &ChildId) -> Option<Duration> {
        if !self.takeover.uses_quorum() {
            return None;
        }
        self.quorum_grace(self.children.get(id)?.desired().and_then(Desired::written_spec)?)
    }

    /// Returns the earlier grace period that the record of the spec `next` must carry.
    pub(in crate::node) fn prior_grace(&self, id: &ChildId, next: &ChildSpec) -> Option<Duration> {
        if !self.takeover.uses_quorum() {
            return None;
        }
        self.takeover.prior_graces().exceeding(id, self.current_grace(id), self.quorum_grace(next))
    }

    /// Updates the remembered grace period. Must be called before `next` replaces the child's spec record.
    pub(super) fn track_prior_grace(&mut self, id: &ChildId, next: Option<&SpecRecord>) {
        let change = GraceChange {
            current: self.current_grace(id),
            next: next.and_then(|record| self.quorum_grace(&record.spec)),
            recorded: next.and_then(|record| record.prior_grace),
        };
        self.notify_takeover(Event::SpecChanging(id, change));
    }

    /// Returns whether the local instance, if there is one, can continue with the grace period of `next`.
    pub(super) fn can_follow_grace(&self, local: Option<&Local>, next: &Desired) -> bool {
        let Some((local, next)) = local.zip(next.spec()) else { return true };
        if local.run().is_none() || local.spec().shutdown == next.shutdown {
            return true;
        }
        // The host copies the grace period of a shard at its start.
        if shard::is_shard(next) {
            return false;
        }
        let Some(next_grace) = self.quorum_grace(next) else { return true };

        // The run's fence keeps its first grace period, and a successor would no longer wait that long.
        local.is_active() && next_grace >= grace(local.first_shutdown())
    }

    /// Forgets the grace period once the current version has an instance: its member has waited for all earlier ones.
    pub(in crate::node) fn expire_prior_grace(&mut self, id: &ChildId) {
        if !self.takeover.prior_graces().contains(id) {
            return;
        }
        let Some(child) = self.children.get(id) else { return };
        let Some((spec, version)) = child.live_spec() else { return };
        let runs_here =
            child.local().is_some_and(|local| local.version() == version && local.run().is_some());
        let runs_elsewhere =
            child.reports().any(|seen| seen.report.version == version && seen.is_running());
        // A version without a quorum starts without waiting, so it proves nothing.
        if !(runs_here || runs_elsewhere) || self.quorum_grace(spec).is_none() {
            return;
        }

        // The instance may have adopted a longer grace period on the isolated side of a partition.
        if self.member_facts().is_grace_confirmed(spec) || self.members.own_role() != Role::Voter {
            self.notify_takeover(Event::EarlierVersionsEnded(id));
        }
    }
}
