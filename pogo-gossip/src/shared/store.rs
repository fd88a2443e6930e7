//! A replica of all shared records.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::OnceLock,
};

use pogo_core::{
    id::Scope,
    record::{Key, Record, Stamp},
};
use rustc_hash::FxHashMap;
use slab::Slab;

use super::{
    Change, ScopedKey,
    collect::Common,
    graves::Graves,
    tree::{Place, Tree},
};
use crate::peer::PeerId;

/// So many keys are sorted in a few milliseconds.
const QUICKLY_SORTED: usize = 20_000;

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
    pub(super) key: ScopedKey,
    pub(super) record: Record,
    /// Its arrival number here (R19).
    pub(super) arrival: u64,
    /// The place of another in its leaf.
    next: Option<usize>,
}

/// A replica of all shared records of the cluster.
#[derive(Debug, Default)]
pub struct SharedStore {
    entries: Slab<Entry>,
    /// Their places in the order of keys, since somebody has read them in pages. To keep that order at all times would
    /// be most of the cost of a new record.
    order: OnceLock<BTreeMap<ScopedKey, usize>>,
    /// The scope of the record that came last.
    scope: Option<Scope>,
    tree: Tree,
    /// The place of one entry in each leaf of the tree, which leads to the others.
    pub(super) leaves: FxHashMap<u16, usize>,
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
        let buried = entry.record.value.is_none();
        let difference = place.hash(&new).wrapping_sub(place.hash(&old.stamp));
        self.tree.add(place.leaf(), difference);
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

    /// Takes in a record of a key that is new here, or the tombstone that a newer one left behind.
    fn insert(&mut self, place: Place, key: ScopedKey, record: Record) -> Merged {
        // Records that come together share the text of their scope.
        let scope = self.scope.take().filter(|it| *it == key.scope).unwrap_or(key.scope);
        let key = ScopedKey { scope: self.scope.insert(scope).clone(), key: key.key };
        let tombstone = self.graves.open(place).filter(|it| it.supersedes(&record));
        let merged = if tombstone.is_some() { Merged::Stale } else { Merged::Applied };
        let record = tombstone.unwrap_or(record);
        if let Some(changes) = &mut self.changes {
            changes.push(Change::Merged(key.clone(), record.clone()));
        }
        self.tree.add(place.leaf(), place.hash(&record.stamp));
        if record.value.is_none() {
            self.tombstones.insert((record.stamp.version.hlc, key.clone()));
        }
        self.arrivals += 1;
        let at = self.entries.vacant_key();
        if let Some(order) = self.order.get_mut() {
            order.insert(key.clone(), at);
        }
        let next = self.leaves.insert(place.leaf(), at);
        self.entries.insert(Entry { key, record, arrival: self.arrivals, next });
        merged
    }

    /// The record of `key`.
    pub fn get(&self, key: &ScopedKey) -> Option<&Record> {
        self.entry(key).map(|it| &it.record)
    }

    /// All records of `scope`, tombstones included, in the order of their keys.
    pub fn in_scope(&self, scope: &Scope) -> impl Iterator<Item = (&Key, &Record)> + use<'_> {
        let all = self.records().filter(|(key, _)| key.scope == *scope);
        let mut all: Vec<_> = all.map(|(key, record)| (&key.key, record)).collect();
        all.sort_unstable_by_key(|(key, _)| *key);
        all.into_iter()
    }

    /// All records, in no order that means anything.
    pub(super) fn records(&self) -> impl Iterator<Item = (&ScopedKey, &Record)> {
        self.entries.iter().map(|(_, it)| (&it.key, &it.record))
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
        self.chain(place.leaf()).find(|(_, entry)| entry.key == *key).map(|(at, _)| at)
    }

    fn chain(&self, leaf: u16) -> impl Iterator<Item = (usize, &Entry)> {
        let entry = |at: usize| Some((at, self.entries.get(at)?));
        let first = self.leaves.get(&leaf).copied().and_then(entry);
        std::iter::successors(first, move |(_, last)| entry(last.next?))
    }

    /// What is in one leaf of the tree, by ascending keys.
    pub(super) fn in_leaf(&self, leaf: u16) -> Vec<(ScopedKey, Stamp)> {
        let mut all: Vec<_> =
            self.chain(leaf).map(|(_, it)| (it.key.clone(), it.record.stamp)).collect();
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
            .get_or_init(|| self.entries.iter().map(|(at, it)| (it.key.clone(), at)).collect());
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
        let Some(entry) = self.unchain(place.leaf(), at) else { return };
        let stamp = entry.record.stamp;
        let grave = entry.record.value.is_none().then(|| self.graves.dig(place, stamp.version));
        if let Some(changes) = &mut self.changes {
            changes.push(Change::Dropped(key.clone()));
            changes.extend(grave.map(Change::Buried));
        }
        self.tree.add(place.leaf(), place.hash(&stamp).wrapping_neg());
        self.tombstones.remove(&(stamp.version.hlc, key.clone()));
    }

    fn unchain(&mut self, leaf: u16, at: usize) -> Option<Entry> {
        let before = self.chain(leaf).find(|(_, it)| it.next == Some(at)).map(|(before, _)| before);
        let entry = self.entries.try_remove(at)?;
        match (before.and_then(|before| self.entries.get_mut(before)), entry.next) {
            (Some(before), next) => before.next = next,
            (None, Some(next)) => drop(self.leaves.insert(leaf, next)),
            (None, None) => drop(self.leaves.remove(&leaf)),
        }
        Some(entry)
    }
}
