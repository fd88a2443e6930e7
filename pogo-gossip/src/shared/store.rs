//! A replica of all shared records.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use pogo_core::{
    id::Scope,
    record::{Key, Record, Stamp},
    room,
};
use slab::Slab;

use super::{
    Change, ScopedKey,
    collect::Common,
    graves::Graves,
    tree::{Place, Row, Tree},
};
use crate::peer::PeerId;

/// So many keys are sorted in a few milliseconds.
const QUICKLY_SORTED: usize = 20_000;
/// Values of up to so many bytes are copied as quickly as they are shared.
pub(crate) const SHORT: usize = 256;

/// What became of a record that was to be merged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Merged {
    /// It is now the record of its key.
    Applied,
    /// It was there already.
    Known,
    /// A newer one is there.
    Stale,
}

/// A record and when it came.
#[derive(Debug)]
pub(super) struct Entry {
    scope: Arc<Scope>,
    key: Key,
    pub(super) record: Record,
    /// Its arrival number here (R19).
    pub(super) arrival: u64,
    /// The place of another in its leaf.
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
    /// Their places in the order of keys, since somebody has read them in pages. To keep that order at all times would
    /// be most of the cost of a new record.
    order: OnceLock<BTreeMap<ScopedKey, usize>>,
    /// The scope of the record that came last.
    scope: Option<Arc<Scope>>,
    tree: Tree,
    /// The arrival number given last.
    pub(super) arrivals: u64,
    /// Tombstones by their age.
    pub(super) tombstones: BTreeSet<(u64, ScopedKey)>,
    /// What was in step, once, with each peer.
    pub(super) common: BTreeMap<PeerId, Common>,
    pub(super) graves: Graves,
    /// What has changed since somebody asked, where somebody does.
    pub(super) changes: Option<Vec<Change>>,
}

impl SharedStore {
    /// Takes `record` in where it is newer than what is there (R2).
    pub fn merge(&mut self, key: ScopedKey, record: Record) -> Merged {
        let place = Place::of(&key);
        let Some(entry) = self.find(place, &key).and_then(|at| self.entries.get_mut(at)) else {
            return self.insert(place, key, record);
        };
        match record.stamp.cmp(&entry.record.stamp) {
            Ordering::Less => return Merged::Stale,
            Ordering::Equal => return Merged::Known,
            Ordering::Greater => {}
        }
        self.arrivals += 1;
        entry.arrival = self.arrivals;
        let new = record.stamp;
        let old = std::mem::replace(&mut entry.record, record);
        let buried = entry.record.value.is_none() && !entry.record.is_permanent();
        let difference = place.hash(&new).wrapping_sub(place.hash(&old.stamp));
        self.tree.add(place.leaf(), difference, self.tree.first(place.leaf()));
        if old.value.is_none() {
            self.tombstones.remove(&(old.stamp.version.hlc, key.clone()));
        }
        if let Some(changes) = &mut self.changes {
            changes.push(Change::Merged(key.clone(), entry.record.clone()));
        }
        if buried {
            self.tombstones.insert((new.version.hlc, key));
        }
        Merged::Applied
    }

    /// The same for a record that others are told of, too. Bytes that were shared once keep a counter of their own,
    /// which would be a quarter of the usual value.
    pub(crate) fn merge_copy(&mut self, key: &ScopedKey, record: &Record) -> Merged {
        let copy =
            |it: &Bytes| if it.len() <= SHORT { Bytes::copy_from_slice(it) } else { it.clone() };
        self.merge(
            key.clone(),
            Record { stamp: record.stamp, value: record.value.as_ref().map(copy) },
        )
    }

    /// So many records are about to be merged.
    pub(crate) fn make_room(&mut self, records: usize) {
        self.entries.reserve(room::before_batch(self.len(), records));
    }

    /// Takes in a record of a key that is new here, or the tombstone that a newer one left behind.
    fn insert(&mut self, place: Place, key: ScopedKey, record: Record) -> Merged {
        // Records that come together share their scope.
        self.scope.take_if(|last| **last != key.scope);
        let scope = Arc::clone(self.scope.get_or_insert_with(|| Arc::new(key.scope.clone())));
        let tombstone = self.graves.open(place).filter(|it| it.supersedes(&record));
        let merged = if tombstone.is_some() { Merged::Stale } else { Merged::Applied };
        let record = tombstone.unwrap_or(record);
        if let Some(changes) = &mut self.changes {
            changes.push(Change::Merged(key.clone(), record.clone()));
        }
        if record.value.is_none() && !record.is_permanent() {
            self.tombstones.insert((record.stamp.version.hlc, key.clone()));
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

    /// The record of `key`.
    pub fn get(&self, key: &ScopedKey) -> Option<&Record> {
        self.entry(key).map(|it| &it.record)
    }

    /// All records of `scope`, tombstones included, in the order of their keys.
    pub fn in_scope(&self, scope: &Scope) -> impl Iterator<Item = (&Key, &Record)> + use<'_> {
        let all = self.entries().filter(|it| *it.scope == *scope);
        let mut all: Vec<_> = all.map(|it| (&it.key, &it.record)).collect();
        all.sort_unstable_by_key(|(key, _)| *key);
        all.into_iter()
    }

    /// All records, in no order that means anything.
    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().map(|(_, it)| it)
    }

    /// How many records there are, tombstones included.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The hash of everything: replicas with the same one are equal.
    pub fn root(&self) -> u64 {
        self.tree.root()
    }

    pub(super) fn tree(&self) -> &Tree {
        &self.tree
    }

    pub(super) fn entry(&self, key: &ScopedKey) -> Option<&Entry> {
        self.entries.get(self.find(Place::of(key), key)?)
    }

    fn find(&self, place: Place, key: &ScopedKey) -> Option<usize> {
        self.chain(place.leaf()).find(|(_, entry)| entry.has(key)).map(|(at, _)| at)
    }

    fn chain(&self, leaf: u16) -> impl Iterator<Item = (usize, &Entry)> {
        let entry = |at: usize| Some((at, self.entries.get(at)?));
        let first = self.tree.first(leaf).and_then(entry);
        std::iter::successors(first, move |(_, last)| entry(last.next()?))
    }

    /// What is in one leaf of the tree, by ascending keys.
    pub(super) fn in_leaf(&self, leaf: u16) -> Vec<(ScopedKey, Stamp)> {
        let mut all: Vec<_> =
            self.chain(leaf).map(|(_, it)| (it.to_key(), it.record.stamp)).collect();
        all.sort_unstable();
        all
    }

    /// All records in the order of keys, from after `key`.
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

    /// Somebody has read the last page. A long order stays for whoever else reads, so that it is not made for each.
    pub(super) fn end_of_pages(&mut self) {
        if self.len() < QUICKLY_SORTED {
            self.forget_order();
        }
    }

    /// Nobody may be reading pages any more; if somebody is, the next one takes longer.
    pub(super) fn forget_order(&mut self) {
        self.order.take();
    }

    /// Removes a record; only R19 may ask for that. Of a tombstone the grave stays.
    pub(super) fn erase(&mut self, key: &ScopedKey) {
        let place = Place::of(key);
        let Some(at) = self.find(place, key) else { return };
        if let Some(order) = self.order.get_mut() {
            order.remove(key);
        }
        let Some(entry) = self.unchain(place, at) else { return };
        let stamp = entry.record.stamp;
        let grave = entry.record.value.is_none().then(|| self.graves.dig(place, stamp.version));
        if let Some(changes) = &mut self.changes {
            changes.push(Change::Dropped(key.clone()));
            changes.extend(grave.map(Change::Buried));
        }
        self.tombstones.remove(&(stamp.version.hlc, key.clone()));
    }

    /// Takes an entry out of the store and the tree.
    fn unchain(&mut self, place: Place, at: usize) -> Option<Entry> {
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
