//! Builds and applies member metadata records: features, allow-lists and the HTTP URL (R28).

use std::{collections::BTreeMap, num::NonZeroU32, sync::Arc};

use crate::{
    id::{BootId, Kind},
    node::{
        AllowList, Node,
        cluster::{FEATURES, ViewChange},
        features::entities,
        wire::MetadataRecord,
    },
};

impl Node {
    /// Builds this member's metadata record.
    pub(in crate::node) fn own_metadata(&self) -> MetadataRecord {
        let allow_lists = self.config.allow_lists.iter();
        MetadataRecord {
            format: MetadataRecord::FORMAT,
            features: FEATURES.map(str::to_owned).into(),
            http: self.config.http.clone(),
            pogo: self.config.pogo_version.map(str::to_owned),
            met_minimum: self.met_minimum(),
            applies: self.own_lists.set_hashes(),
            proposals: self.own_lists.proposals(),
            joined_at: self.rollout.joined_at,
            former_rejections: self.rollout.former_rejections.clone(),
            trial: Some(self.rollout.verdict()),
            timing: Some(self.takeover.liveness().timing_record(&self.config)),
            max_load: self.config.max_load,
            lists: self.config.declared_lists.clone(),
            quorum: self.session.configured_quorum(),
            modes: entities::own_modes(&self.config, &self.session),
            entities: self.config.entities.keys().cloned().collect(),
            may_fork: entities::forking_kinds(&self.config, &self.session),
            allow: allow_lists.map(|(kind, only)| only.to_record(kind)).collect(),
        }
    }

    /// Publishes this member's record if it has changed.
    pub(in crate::node) fn refresh_metadata(&mut self) {
        let record = self.own_metadata();
        if self.members.get(self.boot).is_some_and(|it| it.record.as_deref() != Some(&record)) {
            self.publisher.metadata_changed();
            self.on_member_metadata(self.boot, record);
        }
    }

    fn met_minimum(&self) -> Option<NonZeroU32> {
        Some(self.config.min_members).filter(|it| it.get() > 1 && self.members.has_met(*it))
    }

    /// Lets children start and informs later members, if `min_members` has just been met (R12).
    pub(super) fn track_minimum(&mut self) {
        let Some(own) = self.members.get(self.boot).and_then(|it| it.record.as_ref()) else {
            return;
        };
        if own.met_minimum == self.met_minimum() {
            return;
        }

        self.refresh_metadata();
        self.children.unblock();

        // The peer that met the minimum may see members that this one has not heard of yet.
        let is_inherited = self.members.serving().count() < self.config.min_members.get() as usize;
        if is_inherited && self.session.is_live() {
            self.await_agreement();
        }
    }

    pub(in crate::node) fn on_member_metadata(&mut self, boot: BootId, record: MetadataRecord) {
        let Some(member) = self.members.get_mut(boot) else { return };
        if let Some(known) = &mut member.record {
            // A new verdict affects neither placement nor subscribers.
            Arc::make_mut(known).trial.clone_from(&record.trial);
            if **known == record {
                return;
            }
        }

        if member.record.as_ref().is_none_or(|it| it.proposals != record.proposals) {
            member.proposed_at = self.now.mono;
        }
        let change = self.members.set_record(boot, Arc::new(record));
        if change != ViewChange::None {
            self.balancer.eligibility_changed(boot);
        }
        self.after_member_change(boot, change);
        if self.session.is_live() {
            self.track_cluster_quorum();
        }
    }

    fn changes_allow_lists(&self, lists: &BTreeMap<Kind, AllowList>) -> bool {
        lists.iter().any(|(kind, list)| self.config.allow_lists.get(kind) != Some(list))
    }

    pub(in crate::node) fn on_allow_lists(&mut self, lists: BTreeMap<Kind, AllowList>) {
        if self.changes_allow_lists(&lists) {
            self.config.allow_lists.extend(lists);
            self.publisher.metadata_changed();
            self.on_member_metadata(self.boot, self.own_metadata());
            // Until a peer has seen the new lists, it may consider itself the owner of a child.
            self.await_agreement();
        }
        self.on_recheck_due();
    }
}
