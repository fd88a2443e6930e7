//! A replica of all shared records.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Bound,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use pogo_core::{
    capacity,
    id::Scope,
    node::{is_spec_key, is_state_key},
    record::{Key, Record, Stamp},
};
use slab::Slab;

use super::{
    Change, ScopedKey,
    deletion_markers::{DeletionMarkers, marked_version},
    merkle_tree::{KeyHash, Row, Tree},
    restored_specs::RestoredSpecs,
    tombstone_gc::Watermarks,
    voter_lists,
};
use crate::peer::PeerId;

/// Below this many keys, the sorted index can be rebuilt in a few milliseconds.
const CHEAP_SORT_LIMIT: usize = 20_000;
/// Values up to this size in bytes are as cheap to copy as to share.
pub(crate) const SHORT_VALUE_BYTES: usize = 256;

/// The result of merging a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Merged {
    /// The record was stored.
    Applied,
    /// The same record was already stored.
    Known,
    /// A newer record is already stored.
    Stale,
}

/// A stored record with its arrival number.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) scope: Arc<Scope>,
    pub(super) key: Key,
    pub(super) record: Record,
    /// Local sequence number of the record's arrival, used to detect deletions (R19).
    pub(super) arrival: u64,
    /// The next entry in the same Merkle leaf.
    next: Option<Row>,
}

impl Entry {
    pub(super) fn to_key(&self) -> ScopedKey {
        ScopedKey { scope: Scope::clone(&self.scope), key: self.key.clone() }
    }

    fn has(&self, key: &ScopedKey) -> bool {
        self.key == key.key && *self.scope == key.scope
    }

    fn next(&self) -> Option<usize> {
        self.next.map(Row::place)
    }
}

/// A replica of all shared records of the cluster.
#[derive(Debug, Default)]
pub struct SharedStore {
    entries: Slab<Entry>,
    /// Entry indices sorted by key, built lazily for paging. Maintaining this index at all times
    /// would dominate the cost of an insert.
    order: OnceLock<BTreeMap<ScopedKey, usize>>,
    /// Scope of the last inserted record, cached so that entries can share it.
    scope: Option<Arc<Scope>>,
    tree: Tree,
    /// The most recently assigned arrival number.
    pub(super) arrivals: u64,
    /// Sync watermarks per peer.
    pub(super) watermarks: BTreeMap<PeerId, Watermarks>,
    pub(super) markers: DeletionMarkers,
    /// Changes since the last `take_changes`, or `None` if tracking is disabled.
    pub(super) changes: Option<Vec<Change>>,
    /// Whether a record has been replaced or removed since the last `take_obsolete`.
    pub(super) has_obsolete: bool,
    /// Whether a list of voters has changed, or got its first state, since the last `take_voter_list_change`.
    pub(super) has_new_voter_list: bool,
    /// The scopes that have a list of voters.
    pub(super) listed_scopes: BTreeSet<Scope>,
    /// Those of them in which a quorum child has stored a state.
    pub(super) scopes_with_state: BTreeSet<Scope>,
    /// The state records that merges have replaced, each with its replacement, or `None` if tracking is disabled.
    replaced_states: Option<VecDeque<(ScopedKey, Record, Record)>>,
    restored_specs: RestoredSpecs,
}

impl SharedStore {
    /// Stores `record` if it is newer than the current one (last writer wins, R2). A list of voters is combined with the
    /// current one instead.
    pub fn merge(&mut self, key: ScopedKey, record: Record) -> Merged {
        if !key.is_voter_list() {
            self.note_state(&key, &record);
            return self.store_if_newer(key, record);
        }

        if let Some(scope) = key.listed_scope()
            && self.listed_scopes.insert(scope.clone())
        {
            self.note_earlier_states(&scope);
        }

        let combined = self.get(&key).and_then(|stored| voter_lists::combine(stored, &record));
        let merged = self.store_if_newer(key, combined.unwrap_or(record));
        self.has_new_voter_list |= merged == Merged::Applied;
        merged
    }

    fn store_if_newer(&mut self, key: ScopedKey, record: Record) -> Merged {
        let place = KeyHash::of(&key);
        let Some(entry) = self.find(place, &key).and_then(|at| self.entries.get_mut(at)) else {
            return self.insert(place, key, record);
        };
        match record.stamp.cmp(&entry.record.stamp) {
            Ordering::Less => return Merged::Stale,
            Ordering::Equal => return Merged::Known,
            Ordering::Greater => {}
        }
        self.restored_specs.note_replaced(&key, &entry.record, entry.arrival);
        self.arrivals += 1;
        self.has_obsolete = true;
        entry.arrival = self.arrivals;
        let new = record.stamp;
        let old = std::mem::replace(&mut entry.record, record);
        let difference = place.hash(&new).wrapping_sub(place.hash(&old.stamp));
        self.tree.add(place.leaf(), difference, self.tree.first(place.leaf()));
        if let Some(replaced) = self.replaced_states.as_mut().filter(|_| is_state_key(&key.key)) {
            replaced.push_back((key.clone(), old, entry.record.clone()));
        }
        if let Some(changes) = &mut self.changes {
            changes.push(Change::Merged(key, entry.record.clone()));
        }
        Merged::Applied
    }

    /// Returns the oldest state record that a merge has replaced, with its replacement. The first call enables that
    /// tracking, so that replaying a data directory reviews nothing twice.
    pub(crate) fn next_replaced_state(&mut self) -> Option<(ScopedKey, Record, Record)> {
        self.replaced_states.get_or_insert_default().pop_front()
    }

    /// Notes that all records so far have come from the data directory.
    pub(crate) fn mark_restored(&mut self) {
        let mut specs = std::mem::take(&mut self.restored_specs);
        specs.end_replay(self.arrivals, |key| self.get(key));
        self.restored_specs = specs;
    }

    /// Merges a record from the log.
    pub(super) fn replay(&mut self, key: ScopedKey, record: Record) {
        if is_spec_key(&key.key)
            && let Some(older) = self.get(&key).filter(|it| it.stamp < record.stamp).cloned()
        {
            self.restored_specs.note_replayed(&key, &older, &record);
        }
        self.merge(key, record);
    }

    /// Returns the records for a member that joins `scope`. For the first member, they begin with the specs from the data
    /// directory that have been replaced meanwhile, unless their keys have been collected.
    pub(crate) fn snapshot(&mut self, scope: &Scope) -> Vec<(Key, Record)> {
        let mut records = self.restored_specs.take(scope);
        records.retain(|(key, _)| {
            self.get(&ScopedKey { scope: scope.clone(), key: key.clone() }).is_some()
        });

        records.extend(self.in_scope(scope).map(|(key, record)| (key.clone(), record.clone())));
        records
    }

    /// Like `merge`, but borrows the record. Short values are copied, because sharing `Bytes`
    /// allocates a reference count about a quarter the size of a typical value.
    pub(crate) fn merge_copy(&mut self, key: &ScopedKey, record: &Record) -> Merged {
        let copy = |it: &Bytes| {
            if it.len() <= SHORT_VALUE_BYTES { Bytes::copy_from_slice(it) } else { it.clone() }
        };
        self.merge(
            key.clone(),
            Record { stamp: record.stamp, value: record.value.as_ref().map(copy) },
        )
    }

    /// Reserves capacity for a batch of `records` merges.
    pub(crate) fn reserve(&mut self, records: usize) {
        self.entries.reserve(capacity::before_batch(self.len(), records));
    }

    /// Inserts a record under a new key, or restores the key's collected tombstone if that is
    /// newer.
    fn insert(&mut self, place: KeyHash, key: ScopedKey, record: Record) -> Merged {
        // Consecutive records share one scope allocation.
        self.scope.take_if(|last| **last != key.scope);
        let scope = Arc::clone(self.scope.get_or_insert_with(|| Arc::new(key.scope.clone())));
        let tombstone = self.markers.restore(place).filter(|it| it.supersedes(&record));
        let merged = if tombstone.is_some() { Merged::Stale } else { Merged::Applied };
        let record = tombstone.unwrap_or(record);
        if let Some(changes) = &mut self.changes {
            changes.push(Change::Merged(key.clone(), record.clone()));
        }
        self.arrivals += 1;
        let at = self.entries.vacant_key();
        if let Some(order) = self.order.get_mut() {
            order.insert(key.clone(), at);
        }
        let next = self.tree.first(place.leaf()).map(Row::at);
        self.tree.add(place.leaf(), place.hash(&record.stamp), Some(at));
        self.entries.insert(Entry { scope, key: key.key, record, arrival: self.arrivals, next });
        merged
    }

    /// Returns the record stored under `key`.
    pub fn get(&self, key: &ScopedKey) -> Option<&Record> {
        self.entry(key).map(|it| &it.record)
    }

    /// Returns all records in `scope`, including tombstones, in key order.
    pub fn in_scope(&self, scope: &Scope) -> impl Iterator<Item = (&Key, &Record)> + use<'_> {
        let all = self.entries().filter(|it| *it.scope == *scope);
        let mut all: Vec<_> = all.map(|it| (&it.key, &it.record)).collect();
        all.sort_unstable_by_key(|(key, _)| *key);
        all.into_iter()
    }

    /// Returns all entries in arbitrary order.
    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().map(|(_, it)| it)
    }

    /// Returns the number of records, including tombstones.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether the store has no records.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the Merkle root hash. Replicas with the same root have the same records.
    pub fn root(&self) -> u64 {
        self.tree.root()
    }

    pub(super) fn tree(&self) -> &Tree {
        &self.tree
    }

    pub(super) fn entry(&self, key: &ScopedKey) -> Option<&Entry> {
        self.entries.get(self.find(KeyHash::of(key), key)?)
    }

    fn find(&self, place: KeyHash, key: &ScopedKey) -> Option<usize> {
        self.chain(place.leaf()).find(|(_, entry)| entry.has(key)).map(|(at, _)| at)
    }

    pub(super) fn chain(&self, leaf: u16) -> impl Iterator<Item = (usize, &Entry)> {
        let entry = |at: usize| Some((at, self.entries.get(at)?));
        let first = self.tree.first(leaf).and_then(entry);
        std::iter::successors(first, move |(_, last)| entry(last.next()?))
    }

    /// Returns the keys and stamps in one Merkle leaf, in key order.
    pub(super) fn in_leaf(&self, leaf: u16) -> Vec<(ScopedKey, Stamp)> {
        let mut all: Vec<_> =
            self.chain(leaf).map(|(_, it)| (it.to_key(), it.record.stamp)).collect();
        all.sort_unstable();
        all
    }

    /// Returns the records that follow `key`, in key order.
    pub(super) fn after<'a>(
        &'a self,
        key: Option<&'a ScopedKey>,
    ) -> impl Iterator<Item = (ScopedKey, &'a Record)> {
        let order = self
            .order
            .get_or_init(|| self.entries.iter().map(|(at, it)| (it.to_key(), at)).collect());
        let later = order.range((key.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        later.filter_map(|(key, at)| Some((key.clone(), &self.entries.get(*at)?.record)))
    }

    /// Drops the sorted index after the last page, unless it is large enough to keep for other
    /// readers.
    pub(crate) fn end_of_pages(&mut self) {
        if self.len() < CHEAP_SORT_LIMIT {
            self.forget_order();
        }
    }

    /// Drops the sorted index. The next page request rebuilds it.
    pub(super) fn forget_order(&mut self) {
        self.order.take();
    }

    /// Removes a record, leaving a marker if it marked an end. Only for garbage collection (R19).
    pub(super) fn erase(&mut self, key: &ScopedKey) {
        // In a replayed log, the removal itself has the key, even if the record is absent.
        self.has_obsolete = true;
        let place = KeyHash::of(key);
        let Some(at) = self.find(place, key) else { return };
        if let Some(order) = self.order.get_mut() {
            order.remove(key);
        }
        let Some(entry) = self.unchain(place, at) else { return };
        let marker = marked_version(&entry.record).map(|it| self.markers.add(place, it));
        if let Some(changes) = &mut self.changes {
            changes.push(Change::Dropped(key.clone()));
            changes.extend(marker.map(Change::Buried));
        }
    }

    /// Removes an entry from the store and the Merkle tree.
    fn unchain(&mut self, place: KeyHash, at: usize) -> Option<Entry> {
        let leaf = place.leaf();
        let before =
            self.chain(leaf).find(|(_, it)| it.next() == Some(at)).map(|(before, _)| before);
        let entry = self.entries.try_remove(at)?;
        let first = if let Some(before) = before.and_then(|before| self.entries.get_mut(before)) {
            before.next = entry.next;
            self.tree.first(leaf)
        } else {
            entry.next()
        };
        self.tree.add(leaf, place.hash(&entry.record.stamp).wrapping_neg(), first);
        Some(entry)
    }
}
