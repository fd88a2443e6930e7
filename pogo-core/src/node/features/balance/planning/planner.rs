//! Ranks the possible destinations of a balanced child.

use std::{cmp::Reverse, collections::BTreeMap};

use super::{
    loads::{Group, GroupKey, Ledger, Loads},
    policy::Policy,
};
use crate::{
    id::{BootId, ChildId},
    node::{child::Child, cluster::Members, table::Children},
    placement::{Candidate, ChildKey, precedes},
};

/// The cluster state that planning reads. The loads are separate, because a plan changes them.
#[derive(Debug, Clone, Copy)]
pub(super) struct Planner<'a> {
    pub(super) children: &'a Children,
    pub(super) members: &'a Members,
    pub(super) policy: &'a Policy,
}

/// Each member's load limits for one total load.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits<'a> {
    policy: &'a Policy,
    pub(super) ledger: Ledger,
    total_load: usize,
    total_weight: u64,
}

impl<'a> Limits<'a> {
    /// Computes the limits for the children of one ledger, and for an `extra` cost.
    pub(super) fn new(policy: &'a Policy, loads: &Loads, ledger: Ledger, extra: usize) -> Self {
        let shared =
            loads.costs(ledger).iter().filter(|(member, _)| !policy.cordoned.contains(member));
        let total_load = shared.map(|(_, load)| load).sum::<usize>() + extra;
        let total_weight = policy.weights.values().copied().map(u64::from).sum();
        Self { policy, ledger, total_load, total_weight }
    }

    fn weight(self, member: BootId) -> u16 {
        self.policy.weights.get(&member).copied().unwrap_or(1)
    }

    pub(super) fn upper(self, member: BootId) -> usize {
        let Some(bound) = self.policy.max_load else { return usize::MAX };
        bound.upper_limit(self.total_load, self.weight(member), self.total_weight)
    }

    pub(super) fn lower(self, member: BootId) -> usize {
        let Some(bound) = self.policy.max_load else { return 0 };
        bound.lower_limit(self.total_load, self.weight(member), self.total_weight)
    }

    /// Returns (load - 1) / weight in fixed point. By this measure, every member above its upper
    /// limit is fuller than every member within it, whatever their weights.
    pub(super) fn fullness(self, member: BootId, load: usize) -> u64 {
        let load = u32::try_from(load.saturating_sub(1)).unwrap_or(u32::MAX);
        (u64::from(load) << 32) / u64::from(self.weight(member))
    }
}

/// The numbers of other children of a spread group that share a member's label value, and that
/// share the member.
pub(super) type Crowding = (usize, usize);

/// The criteria for a destination, most significant first. The lowest rank wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    /// The number of children of its colocate group that would be together.
    together: Reverse<usize>,
    pub(super) crowding: Crowding,
    /// The member's fullness, if it would exceed its upper limit.
    overload: Option<u64>,
    pub(super) missing_preferences: usize,
    load: u64,
}

/// The reason why a child needs a destination.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    /// The child is an orphan. Its hash owner is favoured, because forwarding takes time.
    Start,
    /// The child leaves its holder. The least loaded member is favoured.
    Move,
}

impl<'a> Planner<'a> {
    pub(super) fn can_receive(self, member: BootId, child: &Child) -> bool {
        self.policy.weights.contains_key(&member)
            && child.pool.is_some_and(|pool| self.children.pools.is_eligible(pool, member))
            && !child.is_rejected_by(member)
    }

    pub(super) fn can_receive_id(self, member: BootId, id: &ChildId) -> bool {
        self.children.get(id).is_some_and(|child| self.can_receive(member, child))
    }

    pub(super) fn label(self, member: BootId, label: &str) -> Option<&'a str> {
        self.members.get(member)?.info.metadata.labels.get(label).map(String::as_str)
    }

    pub(super) fn missing_preferences(self, member: BootId, child: &Child) -> usize {
        let preferred = child.live_spec().into_iter().flat_map(|(spec, _)| spec.placement.prefer());
        preferred.filter(|(label, value)| self.label(member, label) != Some(value.as_str())).count()
    }

    /// Returns a function that gives the crowding that the child would meet on a member.
    pub(super) fn crowding(self, loads: &Loads, id: &ChildId) -> impl Fn(BootId) -> Crowding {
        self.crowding_without(loads, id, loads.location(id))
    }

    /// Like [`Planner::crowding`], for the child's group minus one child on `location`.
    pub(super) fn crowding_without(
        self,
        loads: &Loads,
        id: &ChildId,
        location: Option<BootId>,
    ) -> impl Fn(BootId) -> Crowding {
        let (label, group) = match loads.group_of(id) {
            Some((GroupKey::Spread { label, .. }, group)) => (label.as_deref(), Some(group)),
            Some((GroupKey::Colocate(_), _)) | None => (None, None),
        };
        let others_on = move |member| {
            group.map_or(0, |it| it.counts.on(member) - usize::from(location == Some(member)))
        };
        let mut by_value = BTreeMap::<_, usize>::new();
        if let Some((label, group)) = label.zip(group) {
            // Children on a failed or draining member are about to leave its zone.
            for member in self.policy.weights.keys().chain(&self.policy.cordoned) {
                if group.counts.on(*member) > 0 {
                    *by_value.entry(self.label(*member, label)).or_default() += others_on(*member);
                }
            }
        }
        move |member| {
            let same_value = label.and_then(|label| by_value.get(&self.label(member, label)));
            (same_value.copied().unwrap_or(0), others_on(member))
        }
    }

    /// Returns the best destination for a child that has no location or must leave it.
    pub(super) fn destination(
        self,
        loads: &Loads,
        id: &ChildId,
        occasion: Occasion,
    ) -> Option<BootId> {
        let uncounted = if loads.location(id).is_none() { loads.cost(id) } else { 0 };
        let limits = Limits::new(self.policy, loads, loads.ledger(id), uncounted);
        self.best(loads, id, limits, occasion, |_, _| true)
    }

    /// Returns the best member that `accepts` allows, other than the child's location. The
    /// placement hash breaks ties.
    pub(super) fn best(
        self,
        loads: &Loads,
        id: &ChildId,
        limits: Limits<'_>,
        occasion: Occasion,
        accepts: impl Fn(BootId, &Rank) -> bool,
    ) -> Option<BootId> {
        let child = self.children.get(id)?;
        let (key, colocated) = match loads.group_of(id) {
            Some((GroupKey::Colocate(name), group)) => (ChildKey::new(name), Some(group)),
            Some((GroupKey::Spread { .. }, _)) | None => (ChildKey::new(id.as_str()), None),
        };
        let location = loads.location(id);
        let is_possible = |member| Some(member) != location && self.can_receive(member, child);
        // The first child of a colocate group chooses for all, and the others follow it.
        let follows = colocated.is_some_and(|it| it.counts.iter().any(|(at, _)| is_possible(at)));
        let arriving = match colocated {
            Some(group) if !follows => loads.total_cost(&group.children),
            Some(_) | None => loads.cost(id),
        };
        let crowding = self.crowding(loads, id);
        let mut best: Option<(Rank, BootId, Candidate<'_>)> = None;
        let candidates = self.children.pools.candidates(child.pool?);
        for (member, candidate) in candidates.filter(|(member, _)| is_possible(*member)) {
            let load = loads.costs(limits.ledger).on(member);
            let fullness = limits.fullness(member, load + arriving);
            let together = |group: &Group| {
                if follows {
                    return group.counts.on(member);
                }
                group.children.iter().filter(|id| self.can_receive_id(member, id)).count()
            };
            let rank = Rank {
                together: Reverse(colocated.map_or(0, together)),
                crowding: crowding(member),
                overload: (load + arriving > limits.upper(member)).then_some(fullness),
                missing_preferences: self.missing_preferences(member, child),
                load: match occasion {
                    Occasion::Start => u64::from(load >= limits.lower(member)),
                    Occasion::Move => self.policy.max_load.map_or(0, |_| fullness),
                },
            };
            let is_better = best.is_none_or(|(best, _, other)| {
                rank < best || (rank == best && precedes(key, &candidate, &other))
            });
            if is_better && accepts(member, &rank) {
                best = Some((rank, member, candidate));
            }
        }
        best.map(|(_, member, _)| member)
    }
}
