//! All children that a node knows, and the indexes that keep work proportional to what changed.

mod census;
mod columns;
mod forks;
pub(in crate::node) mod modes;
mod rows;

pub(in crate::node) use self::{census::Class, forks::ForkTable, rows::PREFETCH_BATCH};

use std::{
    collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque},
    ops::Bound,
};

use self::{
    columns::{UNOWNED, UNWANTED},
    rows::Table,
};
use super::{
    KindCounts,
    child::Child,
    cluster::{Members, PoolId, Pools},
    register::Desired,
    wire::Report,
};
use crate::{
    capacity::list_for,
    id::{BootId, ChildId, Kind},
    placement::{ChildKey, MemberKey},
    record::Record,
    time::Timestamp,
};

/// A queue of child ids, each with its row index at the time it was queued.
type Queue = VecDeque<(usize, ChildId)>;

/// The table of children and its work queues.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Children {
    /// Rows are unsorted. Bulk operations sort by id, to keep their effects deterministic.
    table: Table,
    /// The most recently used row. One step looks up the same child many times.
    cursor: usize,
    pub(in crate::node) pools: Pools,
    pub(in crate::node) modes: modes::ModeCounts,
    /// Children with a local instance.
    local: BTreeSet<ChildId>,
    /// Children to reconcile. A flag on each child prevents duplicate entries.
    dirty: Queue,
    /// Children whose start is blocked by a member-wide condition.
    blocked: BTreeSet<ChildId>,
    /// Children that need a change event, without duplicates.
    changed: Queue,
    /// The row at which the next periodic sweep starts.
    sweep_from: usize,
}

impl Children {
    /// Loads up to [`PREFETCH_BATCH`] children into the CPU cache, and returns their probable rows.
    pub(in crate::node) fn prefetch<'a>(
        &self,
        ids: impl Iterator<Item = &'a str>,
    ) -> [usize; PREFETCH_BATCH] {
        self.table.prefetch(ids)
    }

    fn row_of(&self, id: &ChildId) -> Option<usize> {
        let is_at_cursor = self.table.rows.get(self.cursor).is_some_and(|(it, _)| it == id);
        if is_at_cursor { Some(self.cursor) } else { self.table.row_of(id) }
    }

    /// Moves the cursor to a child and returns its row index.
    fn seek(&mut self, id: &ChildId) -> Option<usize> {
        self.cursor = self.row_of(id)?;
        Some(self.cursor)
    }

    /// Hints at the row of the next lookup. A wrong hint only costs a hash lookup.
    pub(in crate::node) const fn hint_row(&mut self, row: usize) {
        self.cursor = row;
    }

    pub(in crate::node) fn get(&self, id: &ChildId) -> Option<&Child> {
        self.table.rows.get(self.row_of(id)?).map(|(_, child)| child)
    }

    /// Returns a child for modification, and queues it for reconciliation and a change event.
    pub(in crate::node) fn edit(&mut self, id: &ChildId) -> Option<&mut Child> {
        let row = self.seek(id)?;
        let (_, child) = self.table.rows.get_mut(row)?;
        self.table.columns.set_flagged(row, true);
        mark(&mut child.queued.dirty, &mut self.dirty, row, id);
        mark(&mut child.queued.changed, &mut self.changed, row, id);
        Some(child)
    }

    /// Like [`Children::edit`], but does not queue the child.
    pub(in crate::node) fn get_mut(&mut self, id: &ChildId) -> Option<&mut Child> {
        let row = self.seek(id)?;
        self.table.rows.get_mut(row).map(|(_, child)| child)
    }

    /// Like [`Children::get_mut`], but also returns the pools.
    pub(in crate::node) fn get_with_pools(&mut self, id: &ChildId) -> Option<(&mut Child, &Pools)> {
        let row = self.seek(id)?;
        Some((&mut self.table.rows.get_mut(row)?.1, &self.pools))
    }

    /// Prepares for a snapshot in which state records may be older than the known ones (R15).
    pub(in crate::node) fn roll_back_states(&mut self, has_lost_data: bool) {
        for stored in self.table.rows.iter_mut().filter_map(|(_, child)| child.stored_if_any()) {
            stored.roll_back(has_lost_data);
        }
    }

    /// Clears part of a child's details and frees them if they become empty. Does not queue the
    /// child.
    pub(in crate::node) fn clear(&mut self, id: &ChildId, clear: impl FnOnce(&mut Child)) {
        if let Some(child) = self.get_mut(id) {
            clear(child);
            child.tidy();
        }
    }

    /// Like [`Children::edit`], but inserts the child if it is unknown.
    pub(in crate::node) fn entry(&mut self, id: &ChildId) -> Option<&mut Child> {
        self.cursor = self.row_of(id).unwrap_or_else(|| self.table.push(id.clone()));
        self.edit(id)
    }

    /// Iterates over all children in unspecified order.
    pub(in crate::node) fn iter(&self) -> impl Iterator<Item = (&ChildId, &Child)> {
        self.table.rows.iter().map(|(id, child)| (id, child))
    }

    /// Returns the child in a row. Removing a child moves the last row into its position.
    pub(in crate::node) fn in_row(&self, row: usize) -> Option<&(ChildId, Child)> {
        self.table.rows.get(row)
    }

    /// Iterates over all children in id order.
    pub(in crate::node) fn sorted(&self) -> impl Iterator<Item = (ChildId, &Child)> {
        let mut all = list_for(self.len());
        all.extend(self.iter().map(|(id, child)| (id.clone(), child)));
        all.sort_by(|(one, _), (other, _)| one.cmp(other));
        all.into_iter()
    }

    /// Returns the `limit` lowest ids of the children that match the predicate, in order. Scans every row.
    pub(in crate::node) fn first_ids(
        &self,
        limit: usize,
        predicate: impl Fn(&ChildId, &Child) -> bool,
    ) -> Vec<&ChildId> {
        let mut lowest = BinaryHeap::new();
        for (id, child) in self.iter() {
            let is_full = lowest.len() == limit;
            if (!is_full || lowest.peek().is_some_and(|last| id < *last)) && predicate(id, child) {
                if is_full {
                    lowest.pop();
                }
                lowest.push(id);
            }
        }
        lowest.into_sorted_vec()
    }

    /// Sets the class in which a child is counted. `None` means that the child is not listed.
    pub(in crate::node) fn count_as(&mut self, id: &ChildId, class: Option<Class>) {
        if let Some(row) = self.row_of(id) {
            self.table.census.set(row, class);
        }
    }

    pub(in crate::node) fn kind_counts(&self) -> BTreeMap<Kind, KindCounts> {
        self.table.census.by_kind()
    }

    /// Returns the sorted ids of the given rows that match the predicate.
    fn matching_ids(
        &self,
        indexes: impl IntoIterator<Item = usize>,
        predicate: impl Fn(&Child) -> bool,
    ) -> Vec<ChildId> {
        self.matching_entries(indexes, predicate).into_iter().map(|(id, _)| id).collect()
    }

    /// Returns the ids and row indexes of the given rows that match the predicate, sorted by id.
    fn matching_entries(
        &self,
        indexes: impl IntoIterator<Item = usize>,
        predicate: impl Fn(&Child) -> bool,
    ) -> Vec<(ChildId, usize)> {
        // Filtering in a separate tight loop lets the CPU overlap cache misses.
        let mut indexes = Vec::from_iter(indexes);
        indexes.retain(|row| self.table.rows.get(*row).is_some_and(|(_, it)| predicate(it)));
        let with_id = |row: usize| Some((self.table.rows.get(row)?.0.clone(), row));
        let mut matching = Vec::with_capacity(indexes.len());
        matching.extend(indexes.into_iter().filter_map(with_id));
        matching.sort();
        matching
    }

    pub(in crate::node) fn len(&self) -> usize {
        self.table.rows.len()
    }

    pub(in crate::node) fn ids(&self) -> Vec<ChildId> {
        self.matching_ids(0..self.len(), |_| true)
    }

    /// Returns the sorted ids of the children that match the predicate.
    pub(in crate::node) fn ids_where(
        &self,
        predicate: impl Fn(&ChildId, &Child) -> bool,
    ) -> Vec<ChildId> {
        let rows = self.iter().enumerate().filter(|(_, (id, child))| predicate(id, child));
        self.matching_ids(rows.map(|(row, _)| row), |_| true)
    }

    /// Iterates over children with a local instance.
    pub(in crate::node) fn local(&self) -> impl Iterator<Item = (&ChildId, &Child)> {
        self.local.iter().filter_map(|id| Some((id, self.get(id)?)))
    }

    /// Iterates over children with a local instance in id order, starting at `from`.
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

    /// Returns the children that a member owns, in id order.
    pub(in crate::node) fn owned_by(&self, owner: BootId) -> impl Iterator<Item = ChildId> {
        self.rows_owned_by(owner).into_iter().map(|(id, _)| id)
    }

    fn rows_owned_by(&self, owner: BootId) -> Vec<(ChildId, usize)> {
        self.matching_entries(self.table.columns.owned_by(owner), |child| {
            child.owner() == Some(owner)
        })
    }

    /// Returns the ids and rows of the children that a member reports. Also scans every child with
    /// several reports.
    pub(in crate::node) fn reported_by(&self, member: BootId) -> Vec<(ChildId, usize)> {
        let indexes = self.table.columns.reported_by(member);
        self.matching_entries(indexes, |child| child.reporters().any(|by| by == member))
    }

    /// Groups child ids by reporting member in one pass. Each group is sorted.
    pub(in crate::node) fn by_reporter(&self) -> BTreeMap<BootId, Vec<ChildId>> {
        let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (id, child) in self.iter() {
            child.reporters().for_each(|by| all.entry(by).or_default().push(id.clone()));
        }
        for ids in all.values_mut() {
            ids.sort();
        }
        all
    }

    /// Returns the children to which the crash of this process is attributed.
    pub(in crate::node) fn blamed_for(&self, boot: BootId) -> Vec<ChildId> {
        self.matching_ids(self.table.columns.flagged(), |child| child.detail().crashes.names(boot))
    }

    /// Returns the children that are suspected of member crashes, in order.
    pub(in crate::node) fn suspected(&self) -> Vec<ChildId> {
        self.matching_ids(self.table.columns.flagged(), |it| it.detail().crashes.has_suspicion())
    }

    /// Sets the spec record and recomputes the child's owner.
    pub(in crate::node) fn set_desired(
        &mut self,
        id: &ChildId,
        desired: Option<Desired>,
        members: &Members,
    ) {
        let Some(child) = self.entry(id) else { return };
        let old_class = modes::class_of(child);
        child.set_desired(desired);
        let new_class = modes::class_of(child);
        // A claim denied under the old spec must not block the new one.
        child.forget_claim_denial();
        let spec = child.live_spec().map(|(spec, _)| std::sync::Arc::clone(spec));
        self.modes.replace(old_class, new_class);
        let pool = spec.map(|spec| self.pools.intern(&spec, members));
        if let Some(child) = self.get_mut(id) {
            child.pool = pool;
        }
        self.place(id);
    }

    /// Updates the index after a local instance was created or removed.
    pub(in crate::node) fn index_local(&mut self, id: &ChildId) {
        if self.get(id).is_some_and(|child| child.local().is_some()) {
            self.local.insert(id.clone());
        } else {
            self.local.remove(id);
        }
    }

    /// Sets or removes a member's report.
    pub(in crate::node) fn set_report(
        &mut self,
        id: &ChildId,
        by: BootId,
        report: Option<Report>,
        now: Timestamp,
    ) {
        let child = if report.is_some() { self.entry(id) } else { self.edit(id) };
        let Some(child) = child else { return };
        child.set_report(by, report, now);
        if let Some((_, child)) = self.table.rows.get(self.cursor) {
            self.table.columns.set_reporters(self.cursor, child.reporters());
        }
    }

    /// Recomputes the owners affected by a change to one member.
    pub(in crate::node) fn replace_member(&mut self, boot: BootId, members: &Members) {
        let regrouped = self.pools.learn(boot, members);
        if !regrouped.is_empty() {
            self.regroup(&regrouped, members);
        }
        let shift = self.pools.update(boot, members);
        if shift.lost {
            for (id, row) in self.rows_owned_by(boot) {
                self.hint_row(row);
                self.place(&id);
            }
        }
        if let Some((key, times)) = shift.gained {
            self.offer(boot, key, times);
        }
    }

    /// Recomputes the pools and owners of children of these kinds, after an allow-list has
    /// introduced new values.
    fn regroup(&mut self, kinds: &BTreeSet<Kind>, members: &Members) {
        let mut moved = Vec::new();
        for (id, child) in &mut self.table.rows {
            let Some(spec) = child.live_spec().map(|(spec, _)| spec) else { continue };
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

    /// Assigns to a newly eligible member every child for which it outranks the current owner.
    fn offer(&mut self, boot: BootId, key: MemberKey, times: u16) {
        let contested = self.table.columns.contested(key, times);
        for (id, row) in self.matching_entries(contested, |child| child.pool.is_some()) {
            let Some((_, child)) = self.table.rows.get(row) else { continue };
            let key = self.table.columns.key(row);
            let score = self.table.columns.score(row);
            let owner = child.owner().map(|owner| (owner, score));
            if child.pool.is_some_and(|pool| self.pools.takes(pool, key, boot, owner)) {
                self.hint_row(row);
                self.set_owner(&id, |_, _, _| Some(boot));
            }
        }
    }

    pub(in crate::node) fn place(&mut self, id: &ChildId) {
        self.set_owner(id, Pools::owner);
    }

    /// Returns the owner that the placement hash selects.
    pub(in crate::node) fn hash_owner(&self, id: &ChildId, child: &Child) -> Option<BootId> {
        let pool = child.pool?;
        let key = ChildKey::new(id.as_str());
        self.pools
            .unless_rejected(pool, key, self.pools.owner(pool, key)?, |it| child.is_rejected_by(it))
    }

    /// Sets the owner of a balanced child. `None` selects its hash owner (R21).
    pub(in crate::node) fn assign(&mut self, id: &ChildId, owner: Option<BootId>) {
        let Some(child) = self.get(id) else { return };
        let owner = owner.or_else(|| self.hash_owner(id, child));
        if owner != child.owner() {
            self.set_owner(id, |_, _, _| owner);
        }
    }

    fn set_owner(
        &mut self,
        id: &ChildId,
        choose: impl Fn(&Pools, PoolId, ChildKey) -> Option<BootId>,
    ) {
        let Some(row) = self.seek(id) else { return };
        let pool = self.get(id).and_then(|child| child.pool);
        let key = self.table.columns.key(row);
        let owner_and_score = pool.and_then(|pool| {
            let chosen = choose(&self.pools, pool, key)?;
            let child = self.get(id)?;
            let owner =
                self.pools.unless_rejected(pool, key, chosen, |it| child.is_rejected_by(it))?;
            self.pools.owner_and_score(pool, key, owner)
        });
        let (owner, score) = owner_and_score.unzip();
        let score = pool.map_or(UNWANTED, |_| score.unwrap_or(UNOWNED));
        self.table.columns.set_owner(row, owner.as_deref().copied(), score);
        let Some(child) = self.get_mut(id) else { return };
        child.set_owner(owner);
        // The owner appears in events only as part of a pending child's status.
        if child.is_pending() {
            self.edit(id);
        } else {
            self.revisit(id);
        }
    }

    /// Queues a child for reconciliation.
    pub(in crate::node) fn revisit(&mut self, id: &ChildId) {
        if let Some(row) = self.seek(id)
            && let Some((_, child)) = self.table.rows.get_mut(row)
        {
            mark(&mut child.queued.dirty, &mut self.dirty, row, id);
        }
    }

    pub(in crate::node) fn block(&mut self, id: &ChildId) {
        self.blocked.insert(id.clone());
    }

    /// Queues all blocked children for reconciliation, because a start condition may have changed.
    pub(in crate::node) fn unblock(&mut self) {
        for id in std::mem::take(&mut self.blocked) {
            self.revisit(&id);
        }
    }

    /// Iterates over the children that are queued for reconciliation.
    pub(in crate::node) fn dirty(&self) -> impl Iterator<Item = &ChildId> {
        self.dirty.iter().map(|(_, id)| id)
    }

    pub(in crate::node) fn pop_dirty(&mut self) -> Option<ChildId> {
        let (row, id) = self.dirty.pop_front()?;
        self.hint_row(row);
        if let Some(child) = self.get_mut(&id) {
            child.queued.dirty = false;
            child.tidy();
        }
        Some(id)
    }

    /// Queues a change event for every pending child, because its reason for waiting may have
    /// changed.
    pub(in crate::node) fn notify_pending(&mut self) {
        let needs_event = |child: &Child| !child.queued.changed && child.is_pending();
        for (id, row) in self.matching_entries(self.table.columns.flagged(), needs_event) {
            if let Some((_, child)) = self.table.rows.get_mut(row) {
                mark(&mut child.queued.changed, &mut self.changed, row, &id);
            }
        }
    }

    /// Returns the children that should run and have no instance.
    pub(in crate::node) fn pending_ids(&self) -> impl Iterator<Item = ChildId> {
        let pending = self.matching_entries(self.table.columns.flagged(), Child::is_pending);
        pending.into_iter().map(|(id, _)| id)
    }

    pub(in crate::node) fn pop_changed(&mut self) -> Option<ChildId> {
        let (row, id) = self.changed.pop_front()?;
        self.hint_row(row);
        if let Some(row) = self.seek(&id)
            && let Some((_, child)) = self.table.rows.get_mut(row)
        {
            child.queued.changed = false;
            child.tidy();
            self.table
                .columns
                .set_flagged(row, child.is_pending() || !child.detail().crashes.is_empty());
        }
        Some(id)
    }

    /// Checks the next `count` rows of the sweep. Returns the matching ids and the row at which to
    /// continue.
    pub(in crate::node) fn slice(
        &self,
        count: usize,
        needs_step: impl Fn(&ChildId, &Child) -> bool,
    ) -> (Vec<ChildId>, usize) {
        let slice = self.table.rows.iter().skip(self.sweep_from).take(count);
        let mut off: Vec<_> =
            slice.filter(|(id, child)| needs_step(id, child)).map(|(id, _)| id.clone()).collect();
        off.sort();
        let next = self.sweep_from + count;
        (off, if next < self.len() { next } else { 0 })
    }

    pub(in crate::node) const fn sweep_next(&mut self, from: usize) {
        self.sweep_from = from;
    }

    /// Frees a child's empty details, and removes the child if its entry holds no information.
    pub(in crate::node) fn forget_blank(&mut self, id: &ChildId) {
        let Some(child) = self.get_mut(id) else { return };
        child.tidy();
        if child.is_blank() {
            self.table.swap_remove(self.cursor);
            self.local.remove(id);
            self.blocked.remove(id);
        }
    }

    /// Returns the local copy of a child's spec record.
    pub(in crate::node) fn spec_record(&self, id: &ChildId) -> Option<Record> {
        self.get(id)?.desired()?.to_record()
    }
}

/// Adds a child to a queue unless it is already queued.
fn mark(is_marked: &mut bool, queue: &mut Queue, row: usize, id: &ChildId) {
    if !std::mem::replace(is_marked, true) {
        queue.push_back((row, id.clone()));
    }
}
