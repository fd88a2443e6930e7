//! Plans the moves that restore the groups and the load bound.
//!
//! Every move improves a group, or evens out the load without making a group worse. Rebalancing
//! therefore ends.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use xxhash_rust::xxh3::xxh3_64;

use super::{
    loads::{GroupKey, Ledger, Loads},
    planner::{Limits, Occasion, Planner},
};
use crate::{
    id::{BootId, ChildId},
    node::{
        child::Child,
        wire::{MoveReason, Offer},
    },
};

/// A planned move of one child, or of a colocate group.
#[derive(Debug)]
pub(super) struct Move {
    pub(super) children: Vec<ChildId>,
    from: BootId,
    pub(super) offer: Offer,
}

/// Which members a move that evens out the load may go to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Recipients {
    /// Those that stay within their upper limit.
    WithRoom,
    /// Those that stay less full than the child's member.
    LessFull,
}

/// A plan in progress. `loads` includes the moves so far.
struct Pass<'a> {
    planner: Planner<'a>,
    loads: &'a mut Loads,
    limits: Limits<'a>,
    moves: Vec<Move>,
}

/// Plans the moves of all members, and leaves the locations in `loads` unchanged. Members below
/// their lower limit are filled only if `may_fill` is set.
pub(super) fn plan(planner: Planner<'_>, loads: &mut Loads, may_fill: bool) -> Vec<Move> {
    let [children, shards] = [Ledger::Children, Ledger::Shards].map(|ledger| {
        let limits = Limits::new(planner.policy, loads, ledger, 0);
        let members = planner.policy.weights.keys().copied();
        let is_underloaded =
            |member: &BootId| loads.costs(ledger).on(*member) < limits.lower(*member);
        (
            limits,
            members.filter(|member| may_fill && is_underloaded(member)).collect::<BTreeSet<_>>(),
        )
    });
    let (limits, underloaded) = children;

    // Members may expect an orphan in different places, so no child moves to make room for one.
    let orphans: Vec<_> =
        loads.orphans().into_iter().map(|id| (loads.relocate(&id, None), id)).collect();
    let mut pass = Pass { planner, loads, limits, moves: Vec::new() };
    for key in pass.loads.take_changed_groups() {
        if pass.is_evenly_spread(&key) {
            continue;
        }

        let children = pass.loads.group(&key).into_iter().flat_map(|group| &group.children);
        let children: Vec<_> = children.cloned().collect();
        match *key {
            GroupKey::Colocate(_) => pass.colocate(&children),
            GroupKey::Spread { .. } => pass.spread(children),
        }
    }

    // A heavy child that overloads its recipient causes further moves, so it moves only if the others do not suffice.
    if pass.loads.has_costs() {
        pass.even_out(underloaded.clone(), Recipients::WithRoom);
    }
    pass.even_out(underloaded, Recipients::LessFull);

    let (limits, underloaded) = shards;
    pass.limits = limits;
    pass.even_out(underloaded, Recipients::LessFull);

    let moves = pass.moves;
    for Move { children, from, .. } in moves.iter().rev() {
        for id in children {
            loads.relocate(id, Some(*from));
            loads.mark_group_of(id);
        }
    }
    for (location, id) in orphans {
        loads.relocate(&id, location);
    }
    moves
}

impl Pass<'_> {
    fn add(&mut self, children: Vec<ChildId>, from: BootId, to: BootId, reason: MoveReason) {
        for id in &children {
            self.loads.relocate(id, Some(to));
        }
        self.moves.push(Move { children, from, offer: Offer { to, reason } });
    }

    fn load(&self, member: BootId) -> usize {
        self.loads.costs(self.limits.ledger).on(member)
    }

    /// Returns the child's location, unless it cannot move.
    fn movable_from(&self, id: &ChildId) -> Option<BootId> {
        self.loads.get(id).filter(|entry| !entry.is_pinned)?.location
    }

    fn can_move(&self, id: &ChildId, to: BootId) -> bool {
        self.movable_from(id).is_some_and(|from| from != to) && self.planner.can_receive_id(to, id)
    }

    /// Lists the movable children by member, the best one to move last. Busy children and those with unstored state
    /// are the worst, then the ready replicas of a `spread` group, and then those that prefer their member. Among equals,
    /// the heaviest child is the best, because it saves moves. One child represents a colocate group.
    fn movable(&self, mut children: Vec<ChildId>) -> BTreeMap<BootId, Vec<ChildId>> {
        children.sort_by_cached_key(|id| {
            let child = self.planner.children.get(id);
            let matched = child.zip(self.loads.location(id)).map(|(child, member)| {
                let all = child.live_spec().map_or(0, |(spec, _)| spec.placement.prefer().len());
                all - self.planner.missing_preferences(member, child)
            });
            let is_replica = matches!(self.loads.group_of(id), Some((GroupKey::Spread { .. }, _)));
            let is_serving = !is_replica || child.is_some_and(Child::is_ready);
            // Similar children have similar ids, so in the order of ids they would all move to the same members.
            let shuffled = self.planner.policy.max_load.map(|_| xxh3_64(id.as_str().as_bytes()));
            Reverse((
                child.is_some_and(Child::is_hard_to_move),
                is_serving,
                matched,
                Reverse(self.loads.cost(id)),
                shuffled,
                id.clone(),
            ))
        });
        let mut movable = BTreeMap::<_, Vec<_>>::new();
        let mut listed = BTreeSet::new();
        for id in children {
            let Some(from) = self.movable_from(&id) else { continue };
            if let Some((GroupKey::Colocate(name), _)) = self.loads.group_of(&id)
                && !listed.insert((name, from))
            {
                continue;
            }
            movable.entry(from).or_default().push(id);
        }
        movable
    }

    /// Gathers a group on the member that can run most of it, with the fewest moves.
    fn colocate(&mut self, children: &[ChildId]) {
        let group = children.first().and_then(|id| self.loads.group_of(id));
        let Some((_, group)) = group.filter(|(_, it)| it.counts.iter().count() > 1) else { return };
        let best = self.planner.policy.weights.keys().copied().max_by_key(|member| {
            let present = group.counts.on(*member);
            (present + children.iter().filter(|id| self.can_move(id, *member)).count(), present)
        });
        let Some(to) = best else { return };
        for id in children {
            if let Some(from) = self.movable_from(id).filter(|_| self.can_move(id, to)) {
                self.add(vec![id.clone()], from, to, MoveReason::Colocate);
            }
        }
    }

    /// Returns whether `key` is a `spread` group that no move can improve. This does not look at each of its children.
    fn is_evenly_spread(&self, key: &GroupKey) -> bool {
        let group = self.loads.group(key).filter(|_| matches!(key, GroupKey::Spread { .. }));
        let Some((group, any)) = group.and_then(|group| Some((group, group.children.first()?)))
        else {
            return false;
        };

        group.counts.iter().all(|(from, _)| {
            let crowding = self.planner.crowding_without(self.loads, any, Some(from));
            self.planner.policy.weights.keys().all(|to| crowding(*to) >= crowding(from))
        })
    }

    /// Moves the children of a group to less crowded members, starting with the most crowded one.
    fn spread(&mut self, children: Vec<ChildId>) {
        let Some(any) = children.first().cloned() else { return };
        let mut movable = self.movable(children);
        let most_crowded = |pass: &Self, movable: &BTreeMap<BootId, _>| {
            let crowding = pass.planner.crowding_without(pass.loads, &any, None);
            movable.keys().copied().max_by_key(|it| crowding(*it))
        };
        while let Some(from) = most_crowded(self, &movable) {
            let Some(id) = movable.get_mut(&from).and_then(Vec::pop) else {
                movable.remove(&from);
                continue;
            };
            let crowding = self.planner.crowding(self.loads, &id)(from);
            let to = self.planner.best(self.loads, &id, self.limits, Occasion::Move, |_, rank| {
                rank.crowding < crowding
            });
            if let Some(to) = to {
                self.add(vec![id], from, to, MoveReason::Spread);
            }
        }
    }

    fn is_overloaded(&self, member: BootId) -> bool {
        self.load(member) > self.limits.upper(member)
    }

    /// Moves children from the fullest members until all are within their limits, or no move helps.
    fn even_out(&mut self, mut underloaded: BTreeSet<BootId>, recipients: Recipients) {
        let mut members = self.planner.policy.weights.keys();
        if underloaded.is_empty() && !members.any(|it| self.is_overloaded(*it)) {
            return;
        }
        let in_ledger = self.loads.iter().filter(|(_, entry)| entry.ledger == self.limits.ledger);
        let mut movable = self.movable(in_ledger.map(|(id, _)| id.clone()).collect());
        let fullest = |pass: &Self, movable: &BTreeMap<BootId, _>| {
            movable.keys().copied().max_by_key(|it| pass.limits.fullness(*it, pass.load(*it)))
        };
        while let Some(from) = fullest(self, &movable) {
            underloaded.retain(|it| self.load(*it) < self.limits.lower(*it));
            if underloaded.is_empty() && !self.is_overloaded(from) {
                return;
            }
            if let Some(id) = movable.get_mut(&from).and_then(Vec::pop) {
                self.shed(&id, from, &underloaded, recipients);
            } else {
                movable.remove(&from);
            }
        }
    }

    /// Moves a child, with the children colocated with it, if that evens out the load.
    fn shed(
        &mut self,
        id: &ChildId,
        from: BootId,
        underloaded: &BTreeSet<BootId>,
        recipients: Recipients,
    ) {
        let Some(child) = self.planner.children.get(id) else { return };
        let children = match self.loads.group_of(id) {
            Some((GroupKey::Colocate(_), group)) => {
                let here = group.children.iter().filter(|id| self.loads.location(id) == Some(from));
                here.cloned().collect()
            }
            Some((GroupKey::Spread { .. }, _)) | None => vec![id.clone()],
        };

        let cost = self.loads.total_cost(&children);
        let is_overloaded = self.is_overloaded(from);
        let fullness = self.limits.fullness(from, self.load(from));
        let crowding = self.planner.crowding(self.loads, id)(from);
        let missing_preferences = self.planner.missing_preferences(from, child);
        let to = self.planner.best(self.loads, id, self.limits, Occasion::Move, |to, rank| {
            let fills =
                underloaded.contains(&to) && rank.missing_preferences <= missing_preferences;
            let new_load = self.load(to) + cost;

            (is_overloaded || fills)
                && rank.crowding <= crowding
                && self.limits.fullness(to, new_load) < fullness
                && (recipients == Recipients::LessFull || new_load <= self.limits.upper(to))
                && children.iter().all(|id| self.can_move(id, to))
        });
        if let Some(to) = to {
            let reason = if is_overloaded { MoveReason::Overload } else { MoveReason::Underload };
            self.add(children, from, to, reason);
        }
    }
}
