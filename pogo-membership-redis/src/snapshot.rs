//! Reads a consistent snapshot of the scope.
//!
//! Reading takes many requests, and Redis cannot read at a past revision. The log entries written
//! during the read are therefore replayed over the result, which makes it consistent as of the last
//! entry.

use std::collections::BTreeMap;

use bytes::Bytes;
use pogo_core::{
    id::{MemberId, MemberName},
    membership::{Event, MemberInfo, OwnedUpdate},
    record::{Key, Record},
    store::{Presence, Reports, decode},
};
use redis::cmd;

use crate::{
    connect::Connection,
    error::Failure,
    feed::{Change, Entry, entries},
    keys::Keys,
    presence::in_order,
    records::record,
    reply::{Reply, pairs},
};

/// Maximum number of records in one event.
const CHUNK: usize = 256;
/// The target page size in bytes, and the initial and maximum number of records per page.
const PAGE_BYTES: usize = 1024 * 1024;
const PAGE: usize = 64;
const LARGEST_PAGE: usize = 2_000;
/// The number of log entries per read.
const ENTRIES: usize = 64;

/// The contents of the scope as of one log entry.
#[derive(Debug, Default)]
pub(crate) struct Snapshot {
    /// The number and timestamp of the last log entry included.
    pub(crate) entry: i64,
    pub(crate) written_at: Option<String>,
    /// The encoded store generation record.
    pub(crate) life: Vec<u8>,
    pub(crate) members: BTreeMap<MemberName, MemberInfo>,
    shared: BTreeMap<Key, (i64, Record)>,
    owned: BTreeMap<MemberName, BTreeMap<Key, Bytes>>,
    /// Incomplete batches of owned records.
    pub(crate) reports: Reports,
}

/// Log entries needed to complete the snapshot were trimmed while it was being read.
#[derive(Debug)]
pub(crate) struct LogTrimmed;

impl Snapshot {
    /// Reads a snapshot. On `LogTrimmed`, the caller must start over.
    pub(crate) async fn read(
        connection: &Connection,
        keys: &Keys,
        me: &MemberId,
    ) -> Result<Result<Self, LogTrimmed>, Failure> {
        let mut it = Self::default();
        let now = std::time::Duration::ZERO;
        let entry = connection.query(cmd("HGET").arg(&keys.script_keys[2]).arg("seq"), now).await?;
        let entry = crate::reply::bytes(entry)?.and_then(|it| String::from_utf8(it).ok());
        it.entry = entry.and_then(|it| it.parse().ok()).unwrap_or_default();
        let members = connection.query(cmd("HGETALL").arg(keys.members()), now).await?;
        for (name, registration) in pairs(members)? {
            if let Some(Presence::Here(info)) = decode(&name, &registration) {
                it.members.insert(info.id.name.clone(), info);
            }
        }
        it.read_shared(connection, keys).await?;
        let others: Vec<MemberId> =
            it.members.values().map(|info| info.id.clone()).filter(|id| id != me).collect();
        for id in others {
            let segments = connection.query(cmd("HGETALL").arg(keys.segments(&id)), now).await?;
            for segment in in_order(pairs(segments)?) {
                it.report(&id.name, segment);
            }
        }
        loop {
            let Some(entries) = entries(connection, keys, it.entry, ENTRIES).await? else {
                return Ok(Err(LogTrimmed));
            };
            if entries.is_empty() {
                break;
            }
            for entry in entries {
                it.apply(entry, me);
            }
        }
        let life = connection.query(cmd("GET").arg(&keys.script_keys[0]), now).await?;
        it.life = crate::reply::bytes(life)?.unwrap_or_default();
        Ok(Ok(it))
    }

    async fn read_shared(&mut self, connection: &Connection, keys: &Keys) -> Result<(), Failure> {
        let (mut cursor, mut page) = ("0".to_owned(), PAGE);
        loop {
            let mut command = cmd("HSCAN");
            command.arg(keys.shared()).arg(&cursor).arg("COUNT").arg(page);
            let mut reply =
                Reply::of(connection.query(&command, std::time::Duration::ZERO).await?)?;
            cursor = reply.text()?.unwrap_or_default();
            let found = pairs(reply.next().unwrap_or_default())?;
            let bytes: usize = found.iter().map(|(_, value)| value.len()).sum();
            // Size the next page by the average record size of this one.
            page = (found.len().max(1) * PAGE_BYTES / bytes.max(1)).clamp(1, LARGEST_PAGE);
            for (key, value) in found {
                let key = Key::new(String::from_utf8_lossy(&key).into_owned());
                if let Some(record) = record(&key, &value) {
                    self.shared.insert(key, record);
                }
            }
            if cursor == "0" || cursor.is_empty() {
                return Ok(());
            }
        }
    }

    fn report(&mut self, name: &MemberName, segment: pogo_core::store::Segment) {
        let Some(updates) = self.reports.read(name, segment) else { return };
        let records = self.owned.entry(name.clone()).or_default();
        for OwnedUpdate { key, value } in updates {
            match value {
                Some(value) => records.insert(key, value),
                None => records.remove(&key),
            };
        }
    }

    fn apply(&mut self, entry: Entry, me: &MemberId) {
        (self.entry, self.written_at) = (entry.number, Some(entry.at));
        for change in entry.changes {
            match change {
                Change::Up(info) => {
                    let before = self.members.insert(info.id.name.clone(), info.clone());
                    if before.is_some_and(|before| before.id != info.id) {
                        self.forget(&info.id.name);
                    }
                }
                Change::Down { name, session, .. } => {
                    let is_this = |info: &MemberInfo| crate::keys::session(&info.id) == session;
                    if self.members.get(&name).is_some_and(is_this) {
                        self.members.remove(&name);
                        self.forget(&name);
                    }
                }
                Change::Shared(key, number, record) => {
                    self.shared.insert(key, (number, record));
                }
                Change::Published { name, session, segment } => {
                    let is_this = |info: &MemberInfo| crate::keys::session(&info.id) == session;
                    if name != me.name && self.members.get(&name).is_some_and(is_this) {
                        self.report(&name, segment);
                    }
                }
                Change::Collected(key) => {
                    self.shared.remove(&key);
                }
                Change::Free(_) => {}
            }
        }
    }

    fn forget(&mut self, name: &MemberName) {
        self.owned.remove(name);
        self.reports.forget(name);
    }

    /// Returns the key and revision of the most recently written shared record.
    pub(crate) fn newest(&self) -> Option<(Vec<u8>, i64)> {
        let newest = self.shared.iter().max_by_key(|(_, (entry, _))| *entry);
        newest.map(|(key, (entry, _))| (format!("/{key}").into_bytes(), *entry))
    }

    /// Takes the events to emit between `Reset` and `Synced`.
    pub(crate) fn events(&mut self) -> Vec<Event> {
        let mut events: Vec<Event> = self.members.values().cloned().map(Event::MemberUp).collect();
        let shared: Vec<(Key, Record)> = std::mem::take(&mut self.shared)
            .into_iter()
            .map(|(key, (_, record))| (key, record))
            .collect();
        events.extend(shared.chunks(CHUNK).map(|chunk| Event::Shared(chunk.to_vec())));
        for (name, records) in std::mem::take(&mut self.owned) {
            let Some(info) = self.members.get(&name) else { continue };
            let updates: Vec<OwnedUpdate> = records
                .into_iter()
                .map(|(key, value)| OwnedUpdate { key, value: Some(value) })
                .collect();
            let chunks = updates.chunks(CHUNK);
            events.extend(chunks.map(|chunk| Event::Owned(info.id.clone(), chunk.to_vec())));
        }
        events
    }
}
