//! An index of the children in `spread` groups, by whether they are ready.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use rustc_hash::FxHashMap;

use super::rule::{self, Announcement};
use crate::{
    id::{BootId, ChildId},
    placement::disruption_budget,
};

/// The condition of a child that counts towards its group's budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum Condition {
    Ready {
        holder: BootId,
        is_announced: bool,
        on_drain: OnDrain,
    },
    /// The child is starting or moving.
    Down,
}

/// What a drain of this member does with a ready child.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum OnDrain {
    /// The child is temporary, or runs on another member.
    Stays,
    Moves,
    /// No other member can run the child.
    Stops,
}

#[derive(Debug, Clone, Default)]
struct Group {
    size: usize,
    down: usize,
    announced: BTreeSet<ChildId>,
    /// The number of ready children per member.
    holders: BTreeMap<BootId, usize>,
    /// The local children that wait for a place in the budget.
    waiting: BTreeSet<ChildId>,
    /// The number of local children that a drain would move, and whose stop is not announced yet.
    movable: usize,
    /// The local children that no other member can run, and that wait for the others to move.
    stranded: BTreeSet<ChildId>,
    /// Whether an announced stop may have waited for a rival or a holder, and has not been revisited since.
    may_be_blocked: bool,
}

impl Group {
    fn add(&mut self, id: &ChildId, condition: Condition) {
        self.size += 1;
        let Condition::Ready { holder, is_announced, on_drain } = condition else {
            return self.down += 1;
        };
        *self.holders.entry(holder).or_default() += 1;
        if is_announced {
            self.announced.insert(id.clone());
        } else if on_drain == OnDrain::Moves {
            self.movable += 1;
        }
    }

    fn remove(&mut self, id: &ChildId, condition: Condition) {
        self.size -= 1;
        self.announced.remove(id);
        self.waiting.remove(id);
        self.stranded.remove(id);

        let Condition::Ready { holder, is_announced, on_drain } = condition else {
            return self.down -= 1;
        };
        self.movable -= usize::from(!is_announced && on_drain == OnDrain::Moves);
        match self.holders.get_mut(&holder) {
            Some(count) if *count > 1 => *count -= 1,
            Some(_) | None => self.may_be_blocked |= self.holders.remove(&holder).is_some(),
        }
    }

    /// Returns the number of announcements beyond the budget.
    fn excess(&self) -> usize {
        (self.down + self.announced.len()).saturating_sub(disruption_budget(self.size))
    }

    fn free_places(&self) -> usize {
        disruption_budget(self.size).saturating_sub(self.down + self.announced.len())
    }

    /// Returns whether the moves need the whole budget. A stranded child never returns its place, so it takes one last.
    fn needs_stranded_children(&self) -> bool {
        self.free_places() <= self.movable
    }
}

/// The `spread` groups, by name.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Groups {
    entries: FxHashMap<ChildId, (Arc<str>, Condition)>,
    by_name: BTreeMap<Arc<str>, Group>,
    changed: BTreeSet<Arc<str>>,
}

impl Groups {
    pub(in crate::node) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(in crate::node) fn contains(&self, id: &ChildId) -> bool {
        self.entries.contains_key(id)
    }

    /// Sets a child's group and condition. `None` means that the child counts towards no budget.
    pub(in crate::node) fn set(&mut self, id: &ChildId, entry: Option<(&str, Condition)>) {
        if self.entries.get(id).map(|(name, condition)| (&**name, *condition)) == entry {
            return;
        }
        if let Some((name, condition)) = self.entries.remove(id)
            && let Some(group) = self.by_name.get_mut(&name)
        {
            group.remove(id, condition);
            // The budget shrinks with the group.
            group.may_be_blocked |= group.excess() > 0;
            self.changed.insert(name);
        }
        let Some((name, condition)) = entry else { return };
        let known = self.by_name.get_key_value(name).map(|(name, _)| Arc::clone(name));
        let name = known.unwrap_or_else(|| name.into());
        let group = self.by_name.entry(Arc::clone(&name)).or_default();
        group.add(id, condition);
        group.may_be_blocked |= group.excess() > 0;
        self.entries.insert(id.clone(), (Arc::clone(&name), condition));
        self.changed.insert(name);
    }

    fn group_of(&self, id: &ChildId) -> Option<&Group> {
        self.by_name.get(&self.entries.get(id)?.0)
    }

    /// Returns the group of a child as the rule needs it, or `None` if the child is in no group.
    pub(in crate::node) fn facts(
        &self,
        id: &ChildId,
        announcement: Announcement,
    ) -> Option<rule::Group> {
        let group = self.group_of(id)?;
        let announced = group.announced.len() - usize::from(group.announced.contains(id));
        // Precedence matters only if the announcements exceed the budget.
        let is_contested = announcement != Announcement::None
            && group.down + announced >= disruption_budget(group.size);
        let preceding = if is_contested { group.announced.range(..id.clone()).count() } else { 0 };
        Some(rule::Group { size: group.size, down: group.down, announced, preceding, announcement })
    }

    /// Returns whether a child that no other member can run must keep running while its group moves.
    pub(in crate::node) fn needs_stranded_child(&self, id: &ChildId) -> bool {
        self.group_of(id).is_some_and(Group::needs_stranded_children)
    }

    /// Iterates over the other children of the same group, in no particular order. Scans all groups.
    pub(in crate::node) fn siblings(
        &self,
        id: &ChildId,
    ) -> impl Iterator<Item = (&ChildId, Condition)> {
        let own_group = self.entries.get(id).map(|(name, _)| name);

        self.entries
            .iter()
            .filter(move |(other, (name, _))| Some(name) == own_group && *other != id)
            .map(|(other, (_, condition))| (other, *condition))
    }

    /// Iterates over the members that have a ready child of the same group.
    pub(in crate::node) fn holders(&self, id: &ChildId) -> impl Iterator<Item = BootId> {
        self.group_of(id).into_iter().flat_map(|group| group.holders.keys().copied())
    }

    /// Queues a local child until its group has a free place.
    pub(in crate::node) fn enqueue(&mut self, id: &ChildId) {
        let Some((name, condition)) = self.entries.get(id) else { return };
        let Some(group) = self.by_name.get_mut(name) else { return };

        if matches!(condition, Condition::Ready { on_drain: OnDrain::Stops, .. }) {
            group.stranded.insert(id.clone());
        } else {
            group.waiting.insert(id.clone());
        }
    }

    /// Returns the children of one changed group whose verdict may differ now, or `None` if no group has changed.
    ///
    /// `blocked` has the announced children that wait only for the group. Those that wait for anything else are revisited then.
    pub(in crate::node) fn take_affected(
        &mut self,
        me: BootId,
        blocked: &BTreeSet<ChildId>,
    ) -> Option<Vec<ChildId>> {
        let name = self.changed.pop_first()?;
        let Some(group) = self.by_name.get_mut(&name) else { return Some(Vec::new()) };
        let mut affected: Vec<_> =
            (0..group.free_places()).map_while(|_| group.waiting.pop_first()).collect();
        // A child may no longer need its place, which then goes to the next one.
        if !affected.is_empty() && !group.waiting.is_empty() {
            self.changed.insert(Arc::clone(&name));
        }
        if !group.needs_stranded_children() {
            affected.extend(std::mem::take(&mut group.stranded));
        }

        let is_mine = |id: &&ChildId| matches!(self.entries.get(*id), Some((_, Condition::Ready { holder, .. })) if *holder == me);
        let excess = group.excess();
        if excess > 0 {
            // The highest ids have no precedence, and must withdraw.
            affected.extend(group.announced.iter().rev().take(excess).filter(is_mine).cloned());
            group.may_be_blocked = true;
        } else if std::mem::take(&mut group.may_be_blocked) {
            affected.extend(blocked.intersection(&group.announced).cloned());
        }

        if group.size == 0 {
            self.by_name.remove(&name);
        }
        Some(affected)
    }
}
