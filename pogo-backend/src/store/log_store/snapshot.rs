//! Reads a consistent snapshot of the scope.
//!
//! Reading takes many requests, and the store cannot read at a past revision. The log entries written
//! during the read are therefore replayed over the result, which makes it consistent as of the last
//! entry. The replay keeps pace with the read, so that the log is not trimmed before it.

use std::collections::BTreeMap;

use pogo_core::{
    id::{MemberId, MemberName},
    membership::{Event, MemberInfo},
    mutant::is_mutated,
    record::Key,
};

use super::{
    Change, Entry, ErrorKind, LogReader, StoreError,
    entry::{MAX_ENTRIES, registered},
    is_consecutive, session_id,
};
use crate::store::{FeedRecord, JoinProgress, PageSize, SnapshotRecords, Witnesses};

/// The most records per page, which limits how long the server is blocked.
const MAX_RECORDS: usize = 2_000;
/// The replay catches up during the read if it is this many entries behind.
const MAX_LAG: i64 = 32;
/// The most attempts to read a snapshot before the log is trimmed.
const MAX_ATTEMPTS: u32 = 5;

/// Some shared records of a snapshot.
#[derive(Debug)]
pub struct SnapshotPage {
    /// Each record with its key and revision.
    pub records: Vec<(Key, i64, FeedRecord)>,
    /// The cursor of the next page, unless this is the last.
    pub next: Option<Vec<u8>>,
    /// The number of the newest log entry. No record of this page is newer.
    pub newest: i64,
    /// The cost of the page in bytes, which determines the size of the next one.
    pub bytes: usize,
}

/// The contents of the scope as of one log entry.
#[derive(Debug, Default)]
pub(super) struct Snapshot {
    /// The number and label of the last log entry included.
    pub(super) entry: i64,
    pub(super) label: Option<String>,
    /// The encoded store generation record.
    pub(super) generation: Vec<u8>,
    pub(super) members: BTreeMap<MemberName, MemberInfo>,
    pub(super) records: SnapshotRecords,
    /// The key and revision of the most recently written shared record.
    pub(super) newest: Option<(Vec<u8>, i64)>,
}

/// A snapshot that is being read.
struct Attempt<'a> {
    reader: &'a dyn LogReader,
    me: &'a MemberId,
    progress: &'a JoinProgress,
    entries: PageSize,
    snapshot: Snapshot,
}

impl Attempt<'_> {
    async fn read_members(&mut self) -> Result<(), StoreError> {
        let (entry, registrations) = self.reader.members().await?;
        self.snapshot.entry = entry;

        for registration in registrations {
            let Some(info) = registered(&registration) else { continue };
            if info.id != *self.me {
                for segment in self.reader.segments(&info.id).await? {
                    self.snapshot.records.add_segment(&info.id.name, segment);
                }
            }

            self.progress.note();
            self.snapshot.members.insert(info.id.name.clone(), info);
        }
        Ok(())
    }

    /// Returns `false` if log entries are missing.
    async fn read_shared(&mut self) -> Result<bool, StoreError> {
        let mut cursor = None;
        let mut size = PageSize::up_to(MAX_RECORDS);
        loop {
            let page = match self.reader.scan(cursor.clone(), size.get()).await {
                Err(failure) if failure.kind == ErrorKind::TimedOut && size.shrink() => continue,
                page => page?,
            };
            self.progress.note();

            size.adapt(page.records.len(), page.bytes);
            for (key, revision, record) in page.records {
                self.snapshot.insert(key, revision, record);
            }

            cursor = page.next;
            if cursor.is_none() {
                // Later entries are left to the feed. With steady writes, the log never ends.
                return self.replay(page.newest).await;
            }

            if page.newest - self.snapshot.entry > MAX_LAG && !self.replay(page.newest).await? {
                return Ok(false);
            }
        }
    }

    /// Reads the label of the last entry if none was replayed, because loss detection compares it. Returns `false` if the
    /// log now begins after that entry.
    async fn read_label(&mut self) -> Result<bool, StoreError> {
        let Snapshot { entry, label, .. } = &mut self.snapshot;
        if label.is_some() || is_mutated("idle snapshot has no label") {
            return Ok(true);
        }

        let Some(first) = self.reader.entries((*entry - 1).max(0), 1).await?.into_iter().next()
        else {
            // The whole log has been trimmed.
            return Ok(true);
        };

        *label = Some(first.label);
        Ok(first.number == *entry)
    }

    /// Applies the log at least up to the entry `last`. Returns `false` if entries are missing.
    async fn replay(&mut self, last: i64) -> Result<bool, StoreError> {
        while self.snapshot.entry < last {
            let read = match self.reader.entries(self.snapshot.entry, self.entries.get()).await {
                Err(failure) if failure.kind == ErrorKind::TimedOut && self.entries.shrink() => {
                    continue;
                }
                read => read?,
            };

            if read.is_empty() || !is_consecutive(&read, self.snapshot.entry) {
                return Ok(false);
            }

            self.progress.note();
            self.entries.adapt(read.len(), read.iter().map(|entry| entry.bytes).sum());
            for entry in read {
                self.snapshot.apply(entry, self.me);
            }
        }
        Ok(true)
    }
}

impl Snapshot {
    /// Reads a snapshot, and starts over if the log is trimmed meanwhile.
    pub(super) async fn read(
        backend: &'static str,
        reader: &dyn LogReader,
        me: &MemberId,
        progress: &JoinProgress,
    ) -> Result<Self, StoreError> {
        for _ in 0..MAX_ATTEMPTS {
            let entries = PageSize::up_to(MAX_ENTRIES);
            let mut attempt = Attempt { reader, me, progress, entries, snapshot: Self::default() };
            attempt.read_members().await?;

            if attempt.read_shared().await? && attempt.read_label().await? {
                return Ok(Self { generation: reader.generation().await?, ..attempt.snapshot });
            }
        }

        let reason =
            "cannot complete a snapshot: the change log is trimmed faster than it can be read";
        Err(StoreError::new(backend, ErrorKind::Refused, reason))
    }

    fn insert(&mut self, key: Key, revision: i64, record: FeedRecord) {
        // A page can be newer than the replayed log, and a witness must not be.
        if revision <= self.entry {
            Witnesses::note(&mut self.newest, key.as_str().as_bytes(), revision);
        }
        self.records.shared.insert(key, record);
    }

    fn has_session(&self, name: &MemberName, session: &str) -> bool {
        self.members.get(name).is_some_and(|info| session_id(&info.id) == session)
    }

    fn apply(&mut self, entry: Entry, me: &MemberId) {
        self.entry = entry.number;
        self.label = Some(entry.label);

        for change in entry.changes {
            match change {
                Change::Up(info) => {
                    let before = self.members.insert(info.id.name.clone(), info.clone());
                    if before.is_some_and(|before| before.id != info.id) {
                        self.records.forget(&info.id.name);
                    }
                }
                Change::Down { name, session, .. } => {
                    if self.has_session(&name, &session) {
                        self.members.remove(&name);
                        self.records.forget(&name);
                    }
                }
                Change::Shared(key, record) => self.insert(key, entry.number, record),
                Change::Published { name, session, segment } => {
                    if name != me.name && self.has_session(&name, &session) {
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
    pub(super) fn events(&mut self) -> Vec<Event> {
        let members = self.members.values().cloned().map(Event::MemberUp);
        let ids = self.members.values().map(|info| &info.id);
        members.chain(self.records.take_events(ids)).collect()
    }
}
