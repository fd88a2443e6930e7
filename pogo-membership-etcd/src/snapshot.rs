//! Reads a consistent snapshot of the scope at one revision.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use etcd_client::{GetOptions, KeyValue};
use pogo_core::{
    id::{MemberId, MemberName},
    membership::{Event, OwnedUpdate},
    record::{Key, Record},
    store::{Presence, Reports, Segment, Witnesses, decode},
};

use crate::{
    connect::{Connection, revision},
    error::Failure,
    keys::{Keys, ParsedKey},
};

/// The initial page size in keys, and the factor by which it shrinks after a timeout. Large records
/// or a slow network need smaller pages.
const PAGE: i64 = 256;
const SHRINK: i64 = 8;
/// Maximum number of records in one event.
const CHUNK: usize = 256;

/// The contents of the scope at one revision.
#[derive(Debug, Default)]
pub(crate) struct Snapshot {
    pub(crate) revision: i64,
    /// The encoded store generation record.
    pub(crate) life: Option<Vec<u8>>,
    /// The key and revision of the most recently written shared record.
    pub(crate) newest: Option<(Vec<u8>, i64)>,
    /// The events to emit between `Reset` and `Synced`.
    pub(crate) events: Vec<Event>,
    pub(crate) members: BTreeMap<MemberName, MemberId>,
    /// The lease id of each member.
    pub(crate) leases: BTreeMap<MemberName, i64>,
    pub(crate) successors: BTreeSet<MemberName>,
    /// Incomplete batches of owned records.
    pub(crate) reports: Reports,
}

impl Snapshot {
    /// Reads all pages at a single revision. Fails if the server is behind revision `seen`.
    pub(crate) async fn read(
        connection: &Connection,
        keys: &Keys,
        me: &MemberId,
        seen: i64,
    ) -> Result<Self, Failure> {
        let mut it = Self::default();
        let life = connection.get(keys.epoch(), None).await?;
        it.revision = revision(life.header());
        it.life = life.kvs().first().map(|kv| kv.value().to_vec());
        if it.revision < seen {
            return Err(Failure::Broken(
                "the server is behind a revision that this member has already seen".to_owned(),
            ));
        }
        it.read_range(connection, keys, "m/", &mut |it, kv| it.take_member(kv)).await?;
        it.read_range(connection, keys, "h/", &mut |it, kv| {
            if let Some(ParsedKey::Successor(name)) = keys.parse(kv.key()) {
                it.successors.insert(name);
            }
        })
        .await?;
        let mut shared = Vec::new();
        it.read_range(connection, keys, "s/", &mut |it, kv| {
            Witnesses::note(&mut it.newest, kv.key(), kv.mod_revision());
            if let Some(ParsedKey::Shared(key)) = keys.parse(kv.key())
                && let Some(record) = decode::<Record>(kv.key(), kv.value())
            {
                shared.push((key, record));
            }
        })
        .await?;
        it.events.extend(shared.chunks(CHUNK).map(|chunk| Event::Shared(chunk.to_vec())));
        let mut owned: BTreeMap<MemberName, BTreeMap<Key, Bytes>> = BTreeMap::new();
        it.read_range(connection, keys, "o/", &mut |it, kv| {
            it.take_segment(keys, me, &mut owned, kv);
        })
        .await?;
        for (name, records) in owned {
            let Some(id) = it.members.get(&name) else { continue };
            let updates: Vec<OwnedUpdate> = records
                .into_iter()
                .map(|(key, value)| OwnedUpdate { key, value: Some(value) })
                .collect();
            let chunks =
                updates.chunks(CHUNK).map(|chunk| Event::Owned(id.clone(), chunk.to_vec()));
            it.events.extend(chunks);
        }
        Ok(it)
    }

    async fn read_range(
        &mut self,
        connection: &Connection,
        keys: &Keys,
        kind: &str,
        take: &mut impl FnMut(&mut Self, &KeyValue),
    ) -> Result<(), Failure> {
        let prefix = format!("{}{kind}", keys.scope());
        let end = end_of(prefix.as_bytes());
        let mut from = prefix.into_bytes();
        let mut page = PAGE;
        loop {
            let options = GetOptions::new().with_range(end.clone()).with_limit(page);
            let options = options.with_revision(self.revision);
            let response = match connection.get(from.clone(), Some(options)).await {
                Err(Failure::TimedOut(_)) if page > 1 => {
                    page = (page / SHRINK).max(1);
                    continue;
                }
                response => response?,
            };
            for kv in response.kvs() {
                take(self, kv);
            }
            match response.kvs().last() {
                Some(last) if response.more() => {
                    from = last.key().to_vec();
                    from.push(0);
                }
                _ => return Ok(()),
            }
        }
    }

    fn take_member(&mut self, kv: &KeyValue) {
        if let Some(Presence::Here(info)) = decode(kv.key(), kv.value()) {
            self.members.insert(info.id.name.clone(), info.id.clone());
            self.leases.insert(info.id.name.clone(), kv.lease());
            self.events.push(Event::MemberUp(info));
        }
    }

    fn take_segment(
        &mut self,
        keys: &Keys,
        me: &MemberId,
        owned: &mut BTreeMap<MemberName, BTreeMap<Key, Bytes>>,
        kv: &KeyValue,
    ) {
        let Some(ParsedKey::Segment(name, incarnation)) = keys.parse(kv.key()) else { return };
        let is_current = self.members.get(&name).is_some_and(|id| id.incarnation == incarnation);
        if !is_current || name == me.name {
            return;
        }
        let Some(segment) = decode::<Segment>(kv.key(), kv.value()) else { return };
        let Some(updates) = self.reports.read(&name, segment) else { return };
        let records = owned.entry(name).or_default();
        for OwnedUpdate { key, value } in updates {
            match value {
                Some(value) => records.insert(key, value),
                None => records.remove(&key),
            };
        }
    }
}

/// Returns the exclusive end of the key range with this prefix. The prefix must not end in `0xff`.
pub(crate) fn end_of(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    if let Some(last) = end.last_mut() {
        *last = last.saturating_add(1);
    }
    end
}
