//! Reads a consistent snapshot of the scope.
//!
//! Reading takes many requests, and Redis cannot read at a past revision. The log entries written
//! during the read are therefore replayed over the result, which makes it consistent as of the last
//! entry. The replay keeps pace with the read, so that the log is not trimmed before it.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::{
    id::{MemberId, MemberName},
    membership::{Event, MemberInfo},
    node::StateSummary,
    record::Key,
    store::{FeedRecord, JoinProgress, PageSize, Presence, SnapshotRecords, Witnesses, decode},
};
use redis::cmd;

use crate::{
    connect::Connection,
    error::Failure,
    feed::{Change, Entry, MAX_ENTRIES, entries},
    keys::Keys,
    presence::in_order,
    records::{parts, record},
    reply::{bytes, pairs},
    scripts::SCAN,
};

/// The most records per page, which limits how long the server is blocked.
const MAX_RECORDS: usize = 2_000;
/// The replay catches up during the read if it is this many entries behind.
const MAX_LAG: i64 = 32;
/// The server reads state that it does not send. That costs it about this many times less.
const UNSENT_DISCOUNT: usize = 4;

/// The contents of the scope as of one log entry.
#[derive(Debug, Default)]
pub(crate) struct Snapshot {
    /// The number and label of the last log entry included.
    pub(crate) entry: i64,
    pub(crate) written_at: Option<String>,
    /// The encoded store generation record.
    pub(crate) life: Vec<u8>,
    pub(crate) members: BTreeMap<MemberName, MemberInfo>,
    pub(crate) records: SnapshotRecords,
    /// The key and revision of the most recently written shared record.
    pub(crate) newest: Option<(Vec<u8>, i64)>,
}

/// Log entries needed to complete the snapshot were trimmed while it was being read.
#[derive(Debug)]
pub(crate) struct LogTrimmed;

/// A snapshot that is being read.
struct Reader<'a> {
    connection: &'a Connection,
    keys: &'a Keys,
    me: &'a MemberId,
    progress: Option<&'a JoinProgress>,
    entries: PageSize,
    snapshot: Snapshot,
}

impl Reader<'_> {
    async fn query(&self, command: &redis::Cmd) -> Result<redis::Value, Failure> {
        let reply = self.connection.query(command, Duration::ZERO).await?;
        self.progress.inspect(|it| it.note());
        Ok(reply)
    }

    async fn read_members(&mut self) -> Result<(), Failure> {
        let entry =
            bytes(self.query(cmd("HGET").arg(&self.keys.script_keys[2]).arg("seq")).await?)?;
        let entry = entry.and_then(|it| String::from_utf8(it).ok()?.parse().ok());
        self.snapshot.entry = entry.unwrap_or_default();
        for (name, registration) in
            pairs(self.query(cmd("HGETALL").arg(self.keys.members())).await?)?
        {
            let Some(Presence::Here(info)) = decode(&name, &registration) else { continue };
            if info.id != *self.me {
                let segments = self.query(cmd("HGETALL").arg(self.keys.segments(&info.id))).await?;
                for segment in in_order(pairs(segments)?) {
                    self.snapshot.records.add_segment(&info.id.name, segment);
                }
            }
            self.snapshot.members.insert(info.id.name.clone(), info);
        }
        Ok(())
    }

    async fn read_shared(&mut self) -> Result<Result<(), LogTrimmed>, Failure> {
        let mut cursor = "0".to_owned();
        let mut page = PageSize::up_to(MAX_RECORDS);
        loop {
            let mut reply =
                self.connection.run(&SCAN, self.keys, [cursor, page.get().to_string()]).await?;
            self.progress.inspect(|it| it.note());
            cursor = reply.text()?.unwrap_or_default();
            let newest = reply.number()?;
            let stored = usize::try_from(reply.number()?).unwrap_or_default();
            let mut count = 0;
            let mut sent = 0;
            while let Some(key) = reply.bytes()? {
                let start = reply.bytes()?.unwrap_or_default();
                let end = reply.bytes()?.unwrap_or_default();
                count += 1;
                sent = sent + start.len() + end.len();
                self.take(Key::new(String::from_utf8_lossy(&key)), start, &end).await?;
            }
            page.adapt(count, sent.max(stored / UNSENT_DISCOUNT));
            let is_last = cursor == "0" || cursor.is_empty();
            // Later entries are left to the feed. With steady writes, the log never ends.
            if (is_last || newest - self.snapshot.entry > MAX_LAG) && !self.replay(newest).await? {
                return Ok(Err(LogTrimmed));
            }
            if is_last {
                return Ok(Ok(()));
            }
        }
    }

    /// Adds a record from its first and last bytes. `end` is empty if `start` is the whole record.
    async fn take(&mut self, key: Key, mut start: Vec<u8>, end: &[u8]) -> Result<(), Failure> {
        if !end.is_empty() {
            let summary =
                parts(&start).and_then(|(at, it)| Some((at, StateSummary::of_ends(it, end)?)));
            if let Some((revision, summary)) = summary {
                self.snapshot.insert(key, revision, FeedRecord::Summary(summary));
                return Ok(());
            }
            let whole = self.query(cmd("HGET").arg(self.keys.shared()).arg(key.as_str())).await?;
            start = bytes(whole)?.unwrap_or_default();
        }
        if let Some((revision, record)) = record(&key, &start) {
            let record = FeedRecord::of(&key, record);
            self.snapshot.insert(key, revision, record);
        }
        Ok(())
    }

    /// Applies the log at least up to the entry `last`. Returns `false` if entries are missing.
    async fn replay(&mut self, last: i64) -> Result<bool, Failure> {
        while self.snapshot.entry < last {
            let read = entries(self.connection, self.keys, self.snapshot.entry, self.entries.get())
                .await?;
            let Some(read) = read.filter(|it| !it.is_empty()) else { return Ok(false) };
            self.progress.inspect(|it| it.note());
            self.entries.adapt(read.len(), read.iter().map(|it| it.bytes).sum());
            for entry in read {
                self.snapshot.apply(entry, self.me);
            }
        }
        Ok(true)
    }
}

impl Snapshot {
    /// Reads a snapshot. On `LogTrimmed`, the caller must start over.
    pub(crate) async fn read(
        connection: &Connection,
        keys: &Keys,
        me: &MemberId,
        progress: Option<&JoinProgress>,
    ) -> Result<Result<Self, LogTrimmed>, Failure> {
        let entries = PageSize::up_to(MAX_ENTRIES);
        let snapshot = Self::default();
        let mut reader = Reader { connection, keys, me, progress, entries, snapshot };
        reader.read_members().await?;
        if let Err(trimmed) = reader.read_shared().await? {
            return Ok(Err(trimmed));
        }
        let life = bytes(reader.query(cmd("GET").arg(&keys.script_keys[0])).await?)?;
        Ok(Ok(Self { life: life.unwrap_or_default(), ..reader.snapshot }))
    }

    fn insert(&mut self, key: Key, revision: i64, record: FeedRecord) {
        // A page can be newer than the replayed log, and a witness must not be.
        if revision <= self.entry && self.newest.as_ref().is_none_or(|(_, known)| *known < revision)
        {
            Witnesses::note(&mut self.newest, format!("/{key}").as_bytes(), revision);
        }
        self.records.shared.insert(key, record);
    }

    fn apply(&mut self, entry: Entry, me: &MemberId) {
        self.entry = entry.number;
        self.written_at = Some(entry.at);
        for change in entry.changes {
            match change {
                Change::Up(info) => {
                    let before = self.members.insert(info.id.name.clone(), info.clone());
                    if before.is_some_and(|before| before.id != info.id) {
                        self.records.forget(&info.id.name);
                    }
                }
                Change::Down { name, session, .. } => {
                    let is_this = |info: &MemberInfo| crate::keys::session(&info.id) == session;
                    if self.members.get(&name).is_some_and(is_this) {
                        self.members.remove(&name);
                        self.records.forget(&name);
                    }
                }
                Change::Shared(key, number, record) => self.insert(key, number, record),
                Change::Published { name, session, segment } => {
                    let is_this = |info: &MemberInfo| crate::keys::session(&info.id) == session;
                    if name != me.name && self.members.get(&name).is_some_and(is_this) {
                        self.records.add_segment(&name, segment);
                    }
                }
                Change::Collected(key) => {
                    self.records.shared.remove(&key);
                }
                Change::Free(_) => {}
            }
        }
    }

    /// Takes the events to emit between `Reset` and `Synced`.
    pub(crate) fn events(&mut self) -> Vec<Event> {
        let members = self.members.values().cloned().map(Event::MemberUp);
        members.chain(self.records.take_events(self.members.values().map(|it| &it.id))).collect()
    }
}
