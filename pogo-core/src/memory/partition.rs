//! Shared records, with one replica for each side of a network partition.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    id::MemberName,
    membership::{Event, Expect, Put, PutOutcome},
    record::{Key, Record, Stage},
    time::Timestamp,
};

/// How long tombstones and completions are kept (R19).
pub(super) const TOMBSTONE_RETENTION: Duration = Duration::from_secs(24 * 60 * 60);

/// Maximum number of records in one snapshot event.
pub(super) const CHUNK: usize = 1_000;

/// The shared records on one side of a partition.
#[derive(Debug, Clone, Default)]
pub(super) struct Table {
    records: BTreeMap<Key, Entry>,
    /// Tombstones and completions, ordered by garbage collection time.
    ended: BTreeSet<(Timestamp, Key)>,
}

#[derive(Debug, Clone)]
struct Entry {
    record: Record,
    collect_at: Option<Timestamp>,
}

impl Table {
    pub(super) fn get(&self, key: &Key) -> Option<&Record> {
        self.records.get(key).map(|entry| &entry.record)
    }

    /// Writes the record if its precondition holds. Also returns whether the table changed.
    pub(super) fn put(&mut self, at: Timestamp, put: &Put, cas: bool) -> (PutOutcome, bool) {
        let expect = if cas { put.expect } else { Expect::Newer };
        if let Some(outcome) = expect.judge(&put.record, self.get(&put.key)) {
            return (outcome, false);
        }
        self.insert(at, put.key.clone(), put.record.clone());
        (PutOutcome::Applied, true)
    }

    /// Merges `other` into this table, keeping the newer version of each record (R2).
    pub(super) fn merge(&mut self, at: Timestamp, other: &Self) {
        for (key, entry) in &other.records {
            if self.get(key).is_none_or(|mine| entry.record.supersedes(mine)) {
                self.insert(at, key.clone(), entry.record.clone());
            }
        }
    }

    /// Returns the records that are missing or outdated in `older`.
    pub(super) fn since(&self, older: &Self) -> Vec<(Key, Record)> {
        let newer = |(key, entry): &(&Key, &Entry)| {
            older.get(key).is_none_or(|record| entry.record.supersedes(record))
        };
        self.records.iter().filter(newer).map(|(k, e)| (k.clone(), e.record.clone())).collect()
    }

    /// Removes expired tombstones and completions, and returns their keys (R19).
    pub(super) fn collect(&mut self, at: Timestamp) -> Vec<Key> {
        let mut gone = Vec::new();
        while self.next_collection().is_some_and(|due| due <= at) {
            if let Some((_, key)) = self.ended.pop_first() {
                self.records.remove(&key);
                gone.push(key);
            }
        }
        gone
    }

    /// Returns when the next tombstone or completion expires.
    pub(super) fn next_collection(&self) -> Option<Timestamp> {
        self.ended.first().map(|(due, _)| *due)
    }

    fn insert(&mut self, at: Timestamp, key: Key, record: Record) {
        let ended = record.value.is_none() || record.stamp.stage == Stage::Done;
        let collect_at = (ended && !record.is_permanent()).then(|| at + TOMBSTONE_RETENTION);
        if let Some(due) = collect_at {
            self.ended.insert((due, key.clone()));
        }
        let old = self.records.insert(key.clone(), Entry { record, collect_at });
        if let Some(due) = old.and_then(|old| old.collect_at).filter(|d| Some(*d) != collect_at) {
            self.ended.remove(&(due, key));
        }
    }
}

/// The sides of the current partition and their records. A connected cluster has one side.
#[derive(Debug, Clone, Default)]
pub(super) struct Sides {
    /// The members of each side. Unlisted members form one more side, with the last index.
    groups: Vec<BTreeSet<MemberName>>,
    tables: BTreeMap<usize, Table>,
    /// The side that can use claims.
    pub(super) authority: usize,
}

impl Sides {
    /// Returns the index of the member's side.
    pub(super) fn of(&self, name: &MemberName) -> usize {
        side_of(&self.groups, name)
    }

    pub(super) const fn is_divided(&self) -> bool {
        !self.groups.is_empty()
    }

    pub(super) fn table(&mut self, side: usize) -> &mut Table {
        self.tables.entry(side).or_default()
    }

    /// Returns all records on one side.
    pub(super) fn snapshot(&self, side: usize) -> Vec<(Key, Record)> {
        self.tables.get(&side).map_or_else(Vec::new, |table| table.since(&Table::default()))
    }

    /// Returns the earliest garbage collection time on any side.
    pub(super) fn next_collection(&self) -> Option<Timestamp> {
        self.tables.values().filter_map(Table::next_collection).min()
    }

    /// Replaces the records on every side with `table`.
    pub(super) fn replace_all(&mut self, table: &Table) {
        self.tables.values_mut().for_each(|t| t.clone_from(table));
    }

    /// Repartitions the cluster. For each pair of (old side, new side), returns the records that
    /// members making that move have not seen.
    pub(super) fn regroup(
        &mut self,
        at: Timestamp,
        groups: Vec<BTreeSet<MemberName>>,
        live: &[MemberName],
    ) -> BTreeMap<(usize, usize), Vec<(Key, Record)>> {
        let rest = groups.len();
        let mut sources = BTreeSet::from([(self.groups.len(), rest)]);
        for name in groups.iter().chain(&self.groups).flatten().chain(live) {
            sources.insert((self.of(name), side_of(&groups, name)));
        }
        let mut tables: BTreeMap<usize, Table> = BTreeMap::new();
        for (old, new) in &sources {
            let table = self.tables.get(old).cloned().unwrap_or_default();
            match tables.get_mut(new) {
                Some(merged) => merged.merge(at, &table),
                None => drop(tables.insert(*new, table)),
            }
        }
        let unseen = |(old, new): (usize, usize)| {
            let (old_table, merged) = (self.tables.get(&old), tables.get(&new)?);
            let news = old_table.map_or_else(Vec::new, |table| merged.since(table));
            Some(((old, new), news))
        };
        let news = sources.into_iter().filter_map(unseen).collect();
        self.tables = tables;
        self.authority = largest(&groups, live);
        self.groups = groups;
        news
    }
}

/// Splits `records` into events of bounded size.
pub(super) fn shared_events(records: &[(Key, Record)]) -> impl Iterator<Item = Event> {
    records.chunks(CHUNK).map(|chunk| Event::Shared(chunk.to_vec()))
}

fn side_of(groups: &[BTreeSet<MemberName>], name: &MemberName) -> usize {
    groups.iter().position(|group| group.contains(name)).unwrap_or(groups.len())
}

/// Returns the side with the most members. A tie goes to the side with the lowest member name.
fn largest(groups: &[BTreeSet<MemberName>], live: &[MemberName]) -> usize {
    let mut sizes: BTreeMap<usize, usize> = BTreeMap::new();
    for name in live {
        *sizes.entry(side_of(groups, name)).or_default() += 1;
    }
    let most = sizes.values().max().copied().unwrap_or_default();
    let mut names: Vec<_> = live.iter().collect();
    names.sort_unstable();
    names
        .into_iter()
        .map(|name| side_of(groups, name))
        .find(|side| sizes.get(side) == Some(&most))
        .unwrap_or_default()
}
