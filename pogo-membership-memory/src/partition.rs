//! Shared records, with one replica for each side of a network partition.

use std::collections::{BTreeMap, BTreeSet};

use pogo_core::{
    id::MemberName,
    membership::{Event, Expect, Put, PutOutcome},
    node::{after_spec_merge, after_state_merge, is_state_key},
    record::{Key, Record, Stamp},
    time::WallTime,
};

/// Maximum number of records in one snapshot event.
pub(super) const CHUNK: usize = 1_000;

/// The shared records on one side of a partition.
#[derive(Debug, Clone, Default)]
pub(super) struct Table {
    records: BTreeMap<Key, Record>,
}

impl Table {
    pub(super) fn get(&self, key: &Key) -> Option<&Record> {
        self.records.get(key)
    }

    /// Writes the record if its precondition holds. Also returns whether the table changed.
    pub(super) fn put(&mut self, put: &Put, cas: bool) -> (PutOutcome, bool) {
        let expect = if cas { put.expect } else { Expect::Newer };
        if let Some(outcome) = expect.judge(&put.record, self.get(&put.key)) {
            return (outcome, false);
        }
        self.records.insert(put.key.clone(), put.record.clone());
        (PutOutcome::Applied, true)
    }

    /// Merges `other` into this table, keeping the newer version of each record (R2).
    ///
    /// No running member may have the record that loses. A losing state is therefore retained (R9), and a losing spec is
    /// combined with the winner, as a member would do (R32).
    fn merge(&mut self, other: &Self, cas: bool, now: WallTime) {
        for (key, record) in &other.records {
            let mut next = Some((key.clone(), record.clone()));
            while let Some((key, record)) = next.take() {
                let Some((older, newer)) = self.keep_newer(&key, record) else { continue };

                next = if is_state_key(&key) {
                    after_state_merge(&key, &older, &newer, now)
                } else {
                    let has_record = |key: &Key| self.get(key).or_else(|| other.get(key)).is_some();
                    let repair = after_spec_merge(&key, &older, &newer, cas, has_record);
                    self.records.extend(repair.map(|repair| (key, repair)));
                    None
                };
            }
        }
    }

    /// Stores `record` unless a newer one is stored. If there are two different records, returns the older and the newer one.
    fn keep_newer(&mut self, key: &Key, mut record: Record) -> Option<(Record, Record)> {
        let stored = self.records.entry(key.clone()).or_insert_with(|| record.clone());
        if record.supersedes(stored) {
            std::mem::swap(stored, &mut record);
        }

        stored.supersedes(&record).then(|| (record, stored.clone()))
    }

    /// Returns the records that are missing or outdated in `older`.
    pub(super) fn since(&self, older: &Self) -> Vec<(Key, Record)> {
        let newer = |(key, record): &(&Key, &Record)| {
            older.get(key).is_none_or(|old| record.supersedes(old))
        };
        self.records.iter().filter(newer).map(|(key, it)| (key.clone(), it.clone())).collect()
    }

    /// Removes the record if it has this stamp, and returns whether it did (R19).
    pub(super) fn collect(&mut self, key: &Key, stamp: Stamp) -> bool {
        self.get(key).is_some_and(|it| it.stamp == stamp) && self.records.remove(key).is_some()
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

    /// Replaces the records on every side with `table`.
    pub(super) fn replace_all(&mut self, table: &Table) {
        self.tables.values_mut().for_each(|t| t.clone_from(table));
    }

    /// Repartitions the cluster. For each pair of (old side, new side), returns the records that
    /// members making that move have not seen.
    pub(super) fn regroup(
        &mut self,
        groups: Vec<BTreeSet<MemberName>>,
        live: &[MemberName],
        cas: bool,
        now: WallTime,
    ) -> BTreeMap<(usize, usize), Vec<(Key, Record)>> {
        let rest = groups.len();
        let authority = largest(&groups, live);
        // The records follow the claims, so that a strict child never continues from an older checkpoint.
        let mut sources = BTreeSet::from([(self.groups.len(), rest), (self.authority, authority)]);
        for name in groups.iter().chain(&self.groups).flatten().chain(live) {
            sources.insert((self.of(name), side_of(&groups, name)));
        }
        let mut tables: BTreeMap<usize, Table> = BTreeMap::new();
        for (old, new) in &sources {
            let table = self.tables.get(old).cloned().unwrap_or_default();
            match tables.get_mut(new) {
                Some(merged) => merged.merge(&table, cas, now),
                None => drop(tables.insert(*new, table)),
            }
        }
        let unseen = |(old, new): (usize, usize)| {
            let old_table = self.tables.get(&old);
            let merged = tables.get(&new)?;
            let news = old_table.map_or_else(Vec::new, |table| merged.since(table));
            Some(((old, new), news))
        };
        let news = sources.into_iter().filter_map(unseen).collect();
        self.tables = tables;
        self.authority = authority;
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
