//! The cluster-wide inputs to balancing, derived from the members' metadata.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Balancer, Cluster,
    loads::{GroupKey, Ledger},
};
use crate::{
    id::{BootId, ChildId},
    node::{
        child::Child,
        cluster::{Member, Members},
    },
    placement::{MaxLoad, cost_in},
    shard,
    spec::ChildSpec,
};

/// The load bound in effect, and the members that share the load.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Policy {
    /// The lowest bound that any member has set.
    pub(super) max_load: Option<MaxLoad>,
    /// The weights of the members that may receive children.
    pub(super) weights: BTreeMap<BootId, u16>,
    /// The members that keep their children but receive none. Their load is not shared.
    pub(super) cordoned: BTreeSet<BootId>,
    /// Whether shards count as children. A member of 0.8.0 plans like that, and would undo the moves of any other plan.
    mixes_shards: bool,
}

impl Policy {
    fn of(members: &Members) -> Self {
        let candidates = members.iter().filter(|it| it.is_candidate());
        let max_load = members.iter().filter_map(Member::max_load).min();

        Self {
            max_load,
            weights: candidates.map(|it| (it.info.id.boot, it.info.metadata.weight)).collect(),
            cordoned: members.iter().filter(|it| it.keeps()).map(|it| it.info.id.boot).collect(),
            mixes_shards: members.iter().any(Member::has_older_worker_rules),
        }
    }

    pub(super) fn ledger(&self, child: &Child) -> Ledger {
        let is_shard =
            child.live_spec().is_some_and(|(spec, _)| shard::entity_kind(&spec.kind).is_some());
        if is_shard && !self.mixes_shards { Ledger::Shards } else { Ledger::Children }
    }

    /// Returns what a child adds to its member's load.
    pub(super) fn cost(&self, child: &Child) -> u16 {
        let spec = child.live_spec().filter(|_| self.max_load.is_some());
        spec.map_or(1, |(spec, _)| cost_in(&spec.labels))
    }

    pub(super) fn balances(&self, child: &Child) -> bool {
        child.live_spec().is_some_and(|(spec, _)| self.applies_to(spec))
            && child.suspension().is_none()
    }

    /// Returns whether a child with this spec is balanced whenever it is neither idle nor paused.
    pub(super) const fn applies_to(&self, spec: &ChildSpec) -> bool {
        self.max_load.is_some() || spec.placement.soft.is_some()
    }
}

impl Member {
    pub(super) fn max_load(&self) -> Option<MaxLoad> {
        self.record.as_ref()?.max_load
    }
}

impl Balancer {
    pub(in crate::node) fn balances(&self, child: &Child) -> bool {
        self.policy.balances(child)
    }

    /// Returns whether a child with this spec is balanced whenever it is neither idle nor paused.
    pub(in crate::node) const fn applies_to(&self, spec: &ChildSpec) -> bool {
        self.policy.applies_to(spec)
    }

    /// Returns the name of the `spread` group of a balanced child.
    pub(in crate::node) fn spread_group(&self, id: &ChildId) -> Option<&str> {
        let GroupKey::Spread { name, .. } = self.loads.get(id)?.group.as_deref()? else {
            return None;
        };
        Some(name)
    }

    /// Records that a member's status or metadata may have changed.
    pub(in crate::node) const fn member_changed(&mut self) {
        self.is_policy_stale = true;
    }

    /// Treats a member as new at the next refresh, because it is eligible for different children.
    pub(in crate::node) fn eligibility_changed(&mut self, boot: BootId) {
        self.policy.weights.remove(&boot);
        self.member_changed();
    }

    /// Returns whether a member has changed since the last call.
    pub(in crate::node) fn take_member_change(&mut self) -> bool {
        std::mem::take(&mut self.is_policy_stale)
    }

    /// Recomputes the policy. If it has changed, returns the affected children, sorted by id.
    pub(in crate::node) fn refresh_policy(&mut self, cluster: Cluster<'_>) -> Option<Vec<ChildId>> {
        let old = std::mem::replace(&mut self.policy, Policy::of(cluster.members));
        let Self { policy: new, loads, .. } = self;
        if *new == old {
            return None;
        }
        // The expected destination of every orphan is chosen again.
        for id in loads.orphans() {
            loads.relocate(&id, None);
        }
        loads.mark_all_groups();
        let has_new_member = new.weights.keys().any(|it| !old.weights.contains_key(it));
        let mut affected = if old.max_load != new.max_load {
            let all =
                cluster.children.iter().filter(|(_, it)| old.balances(it) || new.balances(it));
            all.map(|(id, _)| id.clone()).collect()
        } else if has_new_member || old.mixes_shards != new.mixes_shards {
            loads.iter().map(|(id, _)| id.clone()).collect()
        } else {
            loads.unheld()
        };
        affected.sort();
        Some(affected)
    }

    /// Returns the children that need a new member, heaviest first. Returns none without costs, because any order will do then.
    pub(in crate::node) fn displaced_by_cost(&self) -> Vec<ChildId> {
        if !self.loads.has_costs() {
            return Vec::new();
        }

        let Policy { weights, cordoned, .. } = &self.policy;
        let keeps_children = |member| weights.contains_key(&member) || cordoned.contains(&member);
        let displaced =
            self.loads.iter().filter(|(_, entry)| !entry.location.is_some_and(keeps_children));

        let mut ids: Vec<_> = displaced.map(|(id, _)| id.clone()).collect();
        ids.sort_unstable();
        self.loads.sort_heaviest_first(&mut ids);
        ids
    }
}
