//! The location of every balanced child, the resulting load of each member, and the counts of each group.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use rustc_hash::FxHashMap;

use crate::{
    id::{BootId, ChildId},
    spec::PlacementRules,
};

/// The identity of a group of children.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum GroupKey {
    Colocate(String),
    Spread { name: String, label: Option<String> },
}

impl GroupKey {
    pub(super) fn of(rules: &PlacementRules) -> Option<Self> {
        let Some(name) = rules.spread() else {
            return rules.colocate().map(|name| Self::Colocate(name.to_owned()));
        };
        Some(Self::Spread { name: name.to_owned(), label: rules.spread_by().map(str::to_owned) })
    }
}

/// How a child is attached to its location.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Attachment {
    /// The member holds the child, or the holder has offered it to the member.
    Held,
    /// The child is released to the member.
    Released,
    /// No member has the child. The location is the expected choice of its hash owner.
    Orphan,
}

/// The children whose loads are bounded together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ledger {
    Children,
    /// Hundreds of shards would otherwise outweigh the costs that an application has declared.
    Shards,
}

/// The load of each member in each ledger.
#[derive(Debug, Clone, Default)]
struct Costs {
    children: Counts,
    shards: Counts,
}

impl Costs {
    const fn of(&mut self, ledger: Ledger) -> &mut Counts {
        match ledger {
            Ledger::Children => &mut self.children,
            Ledger::Shards => &mut self.shards,
        }
    }
}

/// One balanced child.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    /// The member towards whose load the child counts.
    pub(super) location: Option<BootId>,
    pub(super) attachment: Attachment,
    pub(super) group: Option<Arc<GroupKey>>,
    /// What the child adds to the load of its location.
    pub(super) cost: u16,
    pub(super) ledger: Ledger,
    /// Whether rebalancing must leave the child where it is.
    pub(super) is_pinned: bool,
    /// Whether this member has forwarded the child since a holder was last able to start it.
    pub(super) was_forwarded: bool,
}

/// A number of children, or the sum of their costs, per member.
#[derive(Debug, Clone, Default)]
pub(super) struct Counts(BTreeMap<BootId, usize>);

impl Counts {
    pub(super) fn on(&self, member: BootId) -> usize {
        self.0.get(&member).copied().unwrap_or(0)
    }

    /// Iterates over the members with at least one child.
    pub(super) fn iter(&self) -> impl Iterator<Item = (BootId, usize)> {
        self.0.iter().map(|(member, count)| (*member, *count))
    }

    fn transfer(&mut self, amount: u16, from: Option<BootId>, to: Option<BootId>) {
        if let Some(to) = to {
            *self.0.entry(to).or_default() += usize::from(amount);
        }

        let Some(from) = from else { return };
        match self.on(from).saturating_sub(amount.into()) {
            0 => self.0.remove(&from),
            rest => self.0.insert(from, rest),
        };
    }
}

/// The children of one group.
#[derive(Debug, Clone, Default)]
pub(super) struct Group {
    pub(super) children: BTreeSet<ChildId>,
    pub(super) counts: Counts,
}

/// An index of the balanced children.
#[derive(Debug, Clone, Default)]
pub(super) struct Loads {
    entries: FxHashMap<ChildId, Entry>,
    costs: Costs,
    /// The number of children whose cost is above 1.
    costly: usize,
    groups: BTreeMap<Arc<GroupKey>, Group>,
    /// The groups that the next rebalancing pass must check.
    changed_groups: BTreeSet<Arc<GroupKey>>,
    /// The number of children that are released or orphaned, which is usually zero.
    unheld: usize,
}

impl Loads {
    pub(super) fn get(&self, id: &ChildId) -> Option<&Entry> {
        self.entries.get(id)
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Iterates in unspecified order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&ChildId, &Entry)> {
        self.entries.iter()
    }

    pub(super) const fn costs(&self, ledger: Ledger) -> &Counts {
        match ledger {
            Ledger::Children => &self.costs.children,
            Ledger::Shards => &self.costs.shards,
        }
    }

    /// Returns a member's load in all ledgers.
    pub(super) fn total_on(&self, member: BootId) -> usize {
        self.costs.children.on(member) + self.costs.shards.on(member)
    }

    pub(super) fn ledger(&self, id: &ChildId) -> Ledger {
        self.get(id).map_or(Ledger::Children, |entry| entry.ledger)
    }

    /// Returns whether any child has a cost above 1.
    pub(super) const fn has_costs(&self) -> bool {
        self.costly > 0
    }

    pub(super) fn cost(&self, id: &ChildId) -> usize {
        self.get(id).map_or(1, |entry| entry.cost.into())
    }

    pub(super) fn total_cost<'a>(&self, ids: impl IntoIterator<Item = &'a ChildId>) -> usize {
        ids.into_iter().map(|id| self.cost(id)).sum()
    }

    /// Sorts children by descending cost, and keeps the order of equal ones. The cheap children can then fill the gaps.
    pub(super) fn sort_heaviest_first(&self, ids: &mut [ChildId]) {
        ids.sort_by_cached_key(|id| Reverse(self.cost(id)));
    }

    pub(super) fn location(&self, id: &ChildId) -> Option<BootId> {
        self.get(id)?.location
    }

    pub(super) fn group(&self, key: &GroupKey) -> Option<&Group> {
        self.groups.get(key)
    }

    pub(super) fn group_of(&self, id: &ChildId) -> Option<(&GroupKey, &Group)> {
        let key = self.get(id)?.group.as_deref()?;
        Some((key, self.group(key)?))
    }

    /// Iterates over the spread groups with this name, each with its label.
    pub(super) fn spread_groups<'a>(
        &'a self,
        wanted: &'a str,
    ) -> impl Iterator<Item = (Option<&'a str>, &'a Group)> {
        let first = GroupKey::Spread { name: wanted.to_owned(), label: None };
        self.groups.range::<GroupKey, _>(first..).map_while(move |(key, group)| match &**key {
            GroupKey::Spread { name, label } if name == wanted => Some((label.as_deref(), group)),
            GroupKey::Spread { .. } | GroupKey::Colocate(_) => None,
        })
    }

    /// Returns the shared copy of a group's key.
    pub(super) fn intern(&self, key: GroupKey) -> Arc<GroupKey> {
        let known = self.groups.get_key_value(&key).map(|(known, _)| Arc::clone(known));
        known.unwrap_or_else(|| Arc::new(key))
    }

    /// Returns the released and orphaned children, in unspecified order.
    pub(super) fn unheld(&self) -> Vec<ChildId> {
        let unheld = self.iter().filter(|(_, entry)| entry.attachment != Attachment::Held);
        unheld.take(self.unheld).map(|(id, _)| id.clone()).collect()
    }

    /// Returns the orphans, in unspecified order.
    pub(super) fn orphans(&self) -> Vec<ChildId> {
        let mut ids = self.unheld();
        ids.retain(|id| self.get(id).is_some_and(|it| it.attachment == Attachment::Orphan));
        ids
    }

    pub(super) fn insert(&mut self, id: &ChildId, entry: Entry) {
        self.remove(id);
        self.costs.of(entry.ledger).transfer(entry.cost, None, entry.location);
        self.costly += usize::from(entry.cost > 1);
        self.unheld += usize::from(entry.attachment != Attachment::Held);
        if let Some(key) = &entry.group {
            let group = self.groups.entry(Arc::clone(key)).or_default();
            group.children.insert(id.clone());
            group.counts.transfer(1, None, entry.location);
            self.changed_groups.insert(Arc::clone(key));
        }
        self.entries.insert(id.clone(), entry);
    }

    pub(super) fn remove(&mut self, id: &ChildId) {
        let Some(entry) = self.entries.remove(id) else { return };
        self.costs.of(entry.ledger).transfer(entry.cost, entry.location, None);
        self.costly -= usize::from(entry.cost > 1);
        self.unheld -= usize::from(entry.attachment != Attachment::Held);
        let Some(key) = entry.group else { return };
        if let Some(group) = self.groups.get_mut(&key) {
            group.children.remove(id);
            group.counts.transfer(1, entry.location, None);
            if group.children.is_empty() {
                self.groups.remove(&key);
            }
        }
        self.changed_groups.insert(key);
    }

    /// Changes a child's location and returns the previous one.
    pub(super) fn relocate(&mut self, id: &ChildId, to: Option<BootId>) -> Option<BootId> {
        let entry = self.entries.get_mut(id)?;
        let from = std::mem::replace(&mut entry.location, to);
        self.costs.of(entry.ledger).transfer(entry.cost, from, to);
        if let Some(group) = entry.group.as_ref().and_then(|key| self.groups.get_mut(key)) {
            group.counts.transfer(1, from, to);
        }
        from
    }

    pub(super) fn mark_forwarded(&mut self, id: &ChildId) {
        if let Some(entry) = self.entries.get_mut(id) {
            entry.was_forwarded = true;
        }
    }

    /// Makes the next rebalancing pass check the child's group, if it has one.
    pub(super) fn mark_group_of(&mut self, id: &ChildId) {
        self.changed_groups.extend(self.entries.get(id).and_then(|it| it.group.clone()));
    }

    pub(super) fn mark_all_groups(&mut self) {
        self.changed_groups = self.groups.keys().cloned().collect();
    }

    pub(super) fn take_changed_groups(&mut self) -> BTreeSet<Arc<GroupKey>> {
        std::mem::take(&mut self.changed_groups)
    }
}
