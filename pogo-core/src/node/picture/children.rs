//! All children that a node knows, and the indexes that keep work proportional to what changed.

use std::{
    collections::{BTreeSet, VecDeque},
    ops::Bound,
};

use indexmap::IndexMap;
use rustc_hash::FxBuildHasher;

use super::{
    child::{Child, Desired},
    columns::Columns,
    members::Members,
    pools::Pools,
};
use crate::{
    id::{BootId, ChildId, Kind},
    node::wire::Report,
    placement::MemberKey,
    time::Timestamp,
};

/// Children, each with the place that it had then.
type Queue = VecDeque<(usize, ChildId)>;

/// Children by id, with what must be looked at again.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Children {
    /// In an order that follows from what happened, never from hashes. What is acted on is sorted by id first.
    by_id: IndexMap<ChildId, Child, FxBuildHasher>,
    /// Where the child is that was worked on last: one step looks it up many times.
    at_hand: usize,
    columns: Columns,
    pub(in crate::node) pools: Pools,
    /// Children with something of them here.
    local: BTreeSet<ChildId>,
    /// To be reconciled; each is marked, so that it stands here once.
    dirty: Queue,
    /// Held up by a closed gate.
    blocked: BTreeSet<ChildId>,
    /// To be told to observers; marked likewise.
    changed: Queue,
    /// Where the slow full pass stands.
    sweep_from: usize,
}

impl Children {
    fn place_of(&self, id: &ChildId) -> Option<usize> {
        let is_at_hand = self.by_id.get_index(self.at_hand).is_some_and(|(it, _)| it == id);
        if is_at_hand { Some(self.at_hand) } else { self.by_id.get_index_of(id) }
    }

    /// The place of a child that is worked on from now on.
    fn take_up(&mut self, id: &ChildId) -> Option<usize> {
        self.at_hand = self.place_of(id)?;
        Some(self.at_hand)
    }

    pub(in crate::node) fn get(&self, id: &ChildId) -> Option<&Child> {
        self.by_id.get_index(self.place_of(id)?).map(|(_, child)| child)
    }

    /// For changes that bear on nothing but the child; it is reconciled and told to observers.
    pub(in crate::node) fn edit(&mut self, id: &ChildId) -> Option<&mut Child> {
        let place = self.take_up(id)?;
        let (_, child) = self.by_id.get_index_mut(place)?;
        self.columns.set_troubled(place, true);
        mark(&mut child.queued.dirty, &mut self.dirty, place, id);
        mark(&mut child.queued.changed, &mut self.changed, place, id);
        Some(child)
    }

    /// As [`Children::edit`], but without any consequence.
    pub(in crate::node) fn get_mut(&mut self, id: &ChildId) -> Option<&mut Child> {
        let place = self.take_up(id)?;
        self.by_id.get_index_mut(place).map(|(_, child)| child)
    }

    /// As [`Children::edit`], the child being made where it is not known.
    pub(super) fn entry(&mut self, id: &ChildId) -> &mut Child {
        let entry = self.by_id.entry(id.clone());
        let place = entry.index();
        let child = entry.or_insert_with(|| {
            let child = Child::new(id);
            self.columns.push(child.key);
            child
        });
        self.at_hand = place;
        self.columns.set_troubled(place, true);
        mark(&mut child.queued.dirty, &mut self.dirty, place, id);
        mark(&mut child.queued.changed, &mut self.changed, place, id);
        child
    }

    /// All, in no order that means anything.
    pub(in crate::node) fn iter(&self) -> impl Iterator<Item = (&ChildId, &Child)> {
        self.by_id.iter()
    }

    /// All, by id.
    pub(in crate::node) fn sorted(&self) -> impl Iterator<Item = (ChildId, &Child)> {
        let mut all: Vec<_> = self.iter().map(|(id, child)| (id.clone(), child)).collect();
        all.sort_by(|(one, _), (other, _)| one.cmp(other));
        all.into_iter()
    }

    /// Those at these places of which `is_meant` holds, by id.
    fn among(
        &self,
        places: impl IntoIterator<Item = usize>,
        is_meant: impl Fn(&Child) -> bool,
    ) -> Vec<ChildId> {
        let children = places.into_iter().filter_map(|place| self.by_id.get_index(place));
        let mut ids: Vec<_> =
            children.filter(|(_, child)| is_meant(child)).map(|(id, _)| id.clone()).collect();
        ids.sort();
        ids
    }

    pub(in crate::node) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(in crate::node) fn ids(&self) -> Vec<ChildId> {
        self.among(0..self.len(), |_| true)
    }

    /// Children with something of them here.
    pub(in crate::node) fn local(&self) -> impl Iterator<Item = (&ChildId, &Child)> {
        self.local.iter().filter_map(|id| Some((id, self.get(id)?)))
    }

    /// Those of them from `from` on, in order of ids.
    pub(in crate::node) fn local_from(
        &self,
        from: Option<ChildId>,
    ) -> impl Iterator<Item = (&ChildId, &Child)> {
        let from = from.map_or(Bound::Unbounded, Bound::Included);
        self.local.range((from, Bound::Unbounded)).filter_map(|id| Some((id, self.get(id)?)))
    }

    pub(in crate::node) fn local_ids(&self) -> Vec<ChildId> {
        self.local.iter().cloned().collect()
    }

    pub(in crate::node) fn owned_by(&self, owner: BootId) -> Vec<ChildId> {
        self.among(self.columns.owned_by(owner), |child| child.owner == Some(owner))
    }

    /// Those that the death of this process counts against.
    pub(super) fn struck_by(&self, boot: BootId) -> Vec<ChildId> {
        self.among(self.columns.troubled(), |child| child.strikes.names(boot))
    }

    /// Sets the spec record and places the child anew.
    pub(super) fn set_desired(
        &mut self,
        id: &ChildId,
        desired: Option<Desired>,
        members: &Members,
    ) {
        let child = self.entry(id);
        child.desired = desired;
        // A new spec is a new start: who died or held on under the old one bears on it no more.
        child.change_rare(|it| it.claim_held_by = None);
        let spec = child.wanted().map(|(spec, _)| std::sync::Arc::clone(spec));
        let pool = spec.map(|spec| self.pools.intern(&spec, members));
        if let Some(child) = self.get_mut(id) {
            child.pool = pool;
        }
        self.place(id);
    }

    /// Takes the local instance's coming and going.
    pub(in crate::node) fn index_local(&mut self, id: &ChildId) {
        if self.get(id).is_some_and(|child| child.local.is_some()) {
            self.local.insert(id.clone());
        } else {
            self.local.remove(id);
        }
    }

    /// Sets or removes a member's report; answers whether it had one before.
    pub(super) fn set_report(
        &mut self,
        id: &ChildId,
        by: BootId,
        report: Option<Report>,
        now: Timestamp,
    ) -> bool {
        let child = if report.is_some() { Some(self.entry(id)) } else { self.edit(id) };
        let Some(child) = child else { return false };
        let had_one = child.report_by(by).is_some();
        child.set_report(by, report, now);
        had_one
    }

    /// Places anew what a changed member lost or gained.
    pub(super) fn replace_member(&mut self, boot: BootId, members: &Members) {
        let regrouped = self.pools.learn(boot, members);
        if !regrouped.is_empty() {
            self.regroup(&regrouped, members);
        }
        let shift = self.pools.update(boot, members);
        if shift.lost {
            for id in self.owned_by(boot) {
                self.place(&id);
            }
        }
        if let Some((key, times)) = shift.gained {
            self.offer(boot, key, times);
        }
    }

    /// Looks for the pools of all children of these kinds again, and places those that have another: a
    /// member names values that none did before.
    fn regroup(&mut self, kinds: &BTreeSet<Kind>, members: &Members) {
        let mut moved = Vec::new();
        for (id, child) in &mut self.by_id {
            let Some(spec) = child.wanted().map(|(spec, _)| spec) else { continue };
            if !kinds.contains(&spec.kind) {
                continue;
            }
            let pool = Some(self.pools.intern(spec, members));
            if std::mem::replace(&mut child.pool, pool) != pool {
                moved.push(id.clone());
            }
        }
        moved.sort();
        for id in moved {
            self.place(&id);
        }
    }

    /// One pass over all children with the newcomer alone.
    fn offer(&mut self, boot: BootId, key: MemberKey, times: u16) {
        let taken = self.among(self.columns.contested(key, times), |child| {
            child.owner != Some(boot)
                && child
                    .pool
                    .is_some_and(|pool| self.pools.takes(pool, child.key, boot, child.owner))
        });
        for id in taken {
            self.set_owner(&id, Some(boot));
        }
    }

    fn place(&mut self, id: &ChildId) {
        self.take_up(id);
        let Some(child) = self.get(id) else { return };
        let owner = child.pool.and_then(|pool| self.pools.owner(pool, child.key));
        self.set_owner(id, owner);
    }

    fn set_owner(&mut self, id: &ChildId, owner: Option<BootId>) {
        let Some(place) = self.take_up(id) else { return };
        let Some((_, child)) = self.by_id.get_index(place) else { return };
        let score = child.pool.map_or(u32::MAX, |pool| self.pools.score(pool, child.key, owner));
        self.columns.set_owner(place, owner, score);
        if let Some(child) = self.edit(id) {
            child.owner = owner;
        }
    }

    /// To be reconciled.
    pub(in crate::node) fn revisit(&mut self, id: &ChildId) {
        if let Some(place) = self.take_up(id)
            && let Some((_, child)) = self.by_id.get_index_mut(place)
        {
            mark(&mut child.queued.dirty, &mut self.dirty, place, id);
        }
    }

    pub(in crate::node) fn block(&mut self, id: &ChildId) {
        self.blocked.insert(id.clone());
    }

    /// A gate may have opened: what it held up is looked at again.
    pub(in crate::node) fn unblock(&mut self) {
        for id in std::mem::take(&mut self.blocked) {
            self.revisit(&id);
        }
    }

    pub(in crate::node) fn pop_dirty(&mut self) -> Option<ChildId> {
        let (place, id) = pop(&mut self.dirty)?;
        self.at_hand = place;
        if let Some(child) = self.get_mut(&id) {
            child.queued.dirty = false;
        }
        Some(id)
    }

    /// What children that nobody holds wait for has changed: they are told to observers.
    pub(in crate::node) fn tell_pending(&mut self) {
        let is_untold = |child: &Child| !child.queued.changed && child.is_pending();
        for id in self.among(self.columns.troubled(), is_untold) {
            if let Some((place, _, child)) = self.by_id.get_full_mut(&id) {
                mark(&mut child.queued.changed, &mut self.changed, place, &id);
            }
        }
    }

    pub(in crate::node) fn pop_changed(&mut self) -> Option<ChildId> {
        let (place, id) = pop(&mut self.changed)?;
        self.at_hand = place;
        if let Some(place) = self.take_up(&id)
            && let Some((_, child)) = self.by_id.get_index_mut(place)
        {
            child.queued.changed = false;
            self.columns.set_troubled(place, child.is_pending() || !child.strikes.is_empty());
        }
        Some(id)
    }

    /// Those among the next `count` children of the slow full pass that are off, and where the slice after them begins.
    pub(in crate::node) fn slice(
        &self,
        count: usize,
        is_off: impl Fn(&ChildId, &Child) -> bool,
    ) -> (Vec<ChildId>, usize) {
        let slice = self.iter().skip(self.sweep_from).take(count);
        let mut off: Vec<_> =
            slice.filter(|(id, child)| is_off(id, child)).map(|(id, _)| id.clone()).collect();
        off.sort();
        let next = self.sweep_from + count;
        (off, if next < self.len() { next } else { 0 })
    }

    pub(in crate::node) const fn sweep_next(&mut self, from: usize) {
        self.sweep_from = from;
    }

    /// Drops a child of which nothing is known any more.
    pub(in crate::node) fn forget_blank(&mut self, id: &ChildId) {
        if self.get(id).is_some_and(Child::is_blank)
            && let Some((place, ..)) = self.by_id.swap_remove_full(id)
        {
            self.columns.swap_remove(place);
            self.local.remove(id);
            self.blocked.remove(id);
        }
    }
}

/// Puts a child into a queue unless it stands there.
fn mark(is_marked: &mut bool, queue: &mut Queue, place: usize, id: &ChildId) {
    if !std::mem::replace(is_marked, true) {
        queue.push_back((place, id.clone()));
    }
}

/// The first of a queue; an empty one gives back the room that a burst took.
pub(in crate::node) fn pop<T>(queue: &mut VecDeque<T>) -> Option<T> {
    const USUAL: usize = 4096;
    if queue.is_empty() && queue.capacity() > USUAL {
        queue.shrink_to(USUAL);
    }
    queue.pop_front()
}
