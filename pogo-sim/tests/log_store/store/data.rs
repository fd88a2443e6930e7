//! The contents of the store, which a backup copies. The rules follow the scripts of Redis and PostgreSQL.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    time::Duration,
};

use pogo_backend::store::{
    FeedRecord, KnownState, Segment, StoredRecord, decode, encode,
    log_store::{Change, Entry, Evidence, session_id},
};
use pogo_core::{
    id::{Incarnation, MemberId, MemberName},
    record::{Key, Record, Stamp},
    time::Timestamp,
};

use super::TTL;
use crate::virtual_time::trace;

/// A change, in the format of [`Change::decode`].
pub(super) type Field = (String, Vec<u8>);

#[derive(Debug, Clone)]
pub(super) struct Member {
    pub(super) id: MemberId,
    pub(super) registration: Vec<u8>,
    pub(super) connection: u64,
    /// The end of the lease, on the lease clock.
    pub(super) expiry: Duration,
    pub(super) has_successor: bool,
    pub(super) hold_counter: u64,
    pub(super) segments: BTreeMap<u64, Vec<u8>>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Data {
    pub(super) generation: Vec<u8>,
    pub(super) members: BTreeMap<MemberName, Member>,
    pub(super) incarnations: BTreeMap<MemberName, Incarnation>,
    pub(crate) records: BTreeMap<Key, (i64, Record)>,
    /// The writes that have led to this state.
    pub(crate) writes: BTreeSet<Stamp>,
    pub(super) claims: BTreeMap<Key, (MemberId, i64)>,
    pub(super) claims_paused_until: Timestamp,
    /// The label and the changes of each entry.
    log: BTreeMap<i64, (String, Vec<Field>)>,
    pub(super) newest: i64,
    /// The last entry that each member name has written.
    last_writes: BTreeMap<Vec<u8>, i64>,
    /// The last entry that has deleted records.
    pub(super) collected: i64,
    pub(super) lease_clock: Duration,
    /// The arrival time of the latest request.
    pub(super) now: Timestamp,
    /// Whether the store has been rolled back within its current generation.
    pub(crate) has_unnoticed_loss: bool,
}

/// Identifies a set of records whose values are all different.
pub(crate) fn digest<'a>(records: impl Iterator<Item = &'a Record>) -> u64 {
    records.fold(0, |digest, record| digest ^ record.stamp.version.hash)
}

impl Data {
    /// Advances the clocks. An outage does not count against the leases.
    pub(super) fn advance(&mut self, now: Timestamp) {
        let passed = now.since(self.now);
        if passed <= TTL / 2 {
            self.lease_clock += passed;
        }
        self.now = now;
    }

    /// Appends an entry and returns its number, or 0 if there are no changes.
    pub(super) fn append(&mut self, author: Option<&MemberId>, fields: Vec<Field>) -> i64 {
        if fields.is_empty() {
            return 0;
        }

        self.newest += 1;
        for (field, _) in &fields {
            trace(format_args!("entry {} by {author:?}: {field}", self.newest));
        }
        self.log.insert(self.newest, (self.now.as_nanos().to_string(), fields));
        if let Some(author) = author {
            self.last_writes.insert(author.name.as_str().into(), self.newest);
        }
        self.newest
    }

    /// Deletes all entries but the newest.
    pub(crate) fn trim(&mut self) {
        trace(format_args!("the log is trimmed"));
        self.log = self.log.split_off(&self.newest);
    }

    pub(super) fn entries(&self, after: i64, limit: usize) -> Vec<Entry> {
        let entries =
            self.log.range(after + 1..).take(limit).map(|(number, (label, fields))| Entry {
                number: *number,
                label: label.clone(),
                bytes: fields.iter().map(|(field, value)| field.len() + value.len()).sum(),
                changes: fields
                    .iter()
                    .filter_map(|(field, value)| Change::decode(field.as_bytes(), value))
                    .collect(),
            });
        entries.collect()
    }

    pub(super) fn evidence(&self, known: &KnownState) -> Evidence {
        let lacks_own = known.witnesses.own.as_ref().is_some_and(|(name, entry)| {
            self.last_writes.get(name).is_some_and(|stored| stored < entry)
        });
        let lacks_seen = known.witnesses.seen.as_ref().is_some_and(|(key, entry)| {
            let stored = self.records.get(&Key::new(String::from_utf8_lossy(key)));
            stored.map_or(self.collected, |(revision, _)| *revision) < *entry
        });

        Evidence {
            generation: self.generation.clone(),
            newest: self.newest,
            label: self.log.get(&known.revision).map(|(label, _)| label.clone()),
            lacks_witness: lacks_own || lacks_seen,
        }
    }

    pub(super) fn member(&mut self, id: &MemberId) -> Option<&mut Member> {
        self.members.get_mut(&id.name).filter(|member| member.id == *id)
    }

    /// Ends a session. `why` is `l` (left), `r` (replaced) or `f` (failed).
    pub(super) fn remove(&mut self, id: &MemberId, why: char) {
        if self.member(id).is_none() {
            return;
        }

        self.members.remove(&id.name);
        self.append(
            None,
            vec![(format!("-{}", id.name), format!("{why}{}", session_id(id)).into())],
        );

        let freed = self.release(id, self.claims.keys().cloned().collect());
        self.append(None, freed);
    }

    pub(super) fn expire_leases(&mut self) {
        while let Some(member) =
            self.members.values().find(|member| member.expiry <= self.lease_clock)
        {
            self.remove(&member.id.clone(), if member.has_successor { 'r' } else { 'f' });
        }
    }

    pub(super) fn release(&mut self, id: &MemberId, keys: Vec<Key>) -> Vec<Field> {
        let mut freed = Vec::new();
        for key in keys {
            if self.claims.get(&key).is_some_and(|(owner, _)| owner == id) {
                self.claims.remove(&key);
                freed.push((format!("={key}"), Vec::new()));
            }
        }
        freed
    }

    pub(super) fn segments(&mut self, id: &MemberId) -> Vec<Segment> {
        let values = self.member(id).into_iter().flat_map(|member| member.segments.values());
        values.map(|value| decode(b"segment", value).unwrap()).collect()
    }

    pub(crate) fn segment_bytes(&self) -> usize {
        self.members.values().flat_map(|member| member.segments.values()).map(Vec::len).sum()
    }

    /// Stores a record, and returns its change for the next entry.
    pub(super) fn insert(&mut self, key: Key, record: Record) -> Field {
        let field = if let FeedRecord::Summary(summary) = FeedRecord::of(&key, record.clone()) {
            (format!("~{key}"), encode(&summary))
        } else {
            (format!("/{key}"), encode(&record))
        };

        self.writes.insert(record.stamp);
        self.records.insert(key, (self.newest + 1, record));
        field
    }

    pub(super) fn read(&self, key: &Key) -> StoredRecord {
        let stored = self.records.get(key).cloned();
        stored.map_or_default(|(revision, record)| StoredRecord { record: Some(record), revision })
    }

    /// Returns the keys of a page, and the cursor of the next one.
    pub(super) fn scan(
        &self,
        cursor: Option<Vec<u8>>,
        limit: usize,
    ) -> (Vec<Key>, Option<Vec<u8>>) {
        let first = cursor.map(|key| Key::new(String::from_utf8(key).unwrap()));
        let range = (first.map_or(Bound::Unbounded, Bound::Included), Bound::Unbounded);
        let mut keys = self.records.range(range).map(|(key, _)| key.clone());

        let page = keys.by_ref().take(limit).collect();
        (page, keys.next().map(|key| key.as_str().into()))
    }

    pub(crate) fn digest(&self) -> u64 {
        digest(self.records.values().map(|(_, record)| record))
    }
}
