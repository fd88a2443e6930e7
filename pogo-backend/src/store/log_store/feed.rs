//! Turns a snapshot and the following change log into membership events.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
};

use pogo_core::{
    id::{MemberId, MemberName},
    membership::{DownReason, Event, MemberInfo},
    mutant::is_mutated,
};

use super::{
    Change, Entry, ErrorKind, LogReader, LogStore, Shared, StoreError, entry::MAX_ENTRIES,
    generation::open_checked_reader, is_consecutive, session_id, snapshot::Snapshot,
};
use crate::store::{Disconnect, FeedItem, FeedRecord, JoinProgress, PageSize, Reports};

/// After reading this many bytes, a member reports its position without waiting for a renewal.
const REPORT_AFTER_BYTES: usize = 1024 * 1024;

/// A session's position in the change log, which is preserved across reconnections.
#[derive(Debug)]
pub(super) struct Feed<S: LogStore> {
    shared: Arc<Shared<S>>,
    /// The last entry emitted, or `None` if a new snapshot is needed.
    emitted: Option<i64>,
    members: BTreeMap<MemberName, MemberId>,
    reports: Reports,
}

impl<S: LogStore> Feed<S> {
    pub(super) fn new(shared: Arc<Shared<S>>) -> Self {
        Self { shared, emitted: None, members: BTreeMap::new(), reports: Reports::default() }
    }

    /// Emits a snapshot between `Reset` and `Synced`.
    pub(super) fn emit_snapshot(&mut self, mut snapshot: Snapshot, rolled_back: bool) {
        self.shared.emit(Event::Reset { rolled_back });
        for event in snapshot.events() {
            self.shared.emit(event);
        }

        self.members =
            snapshot.members.into_values().map(|info| (info.id.name.clone(), info.id)).collect();
        self.reports = snapshot.records.reports;
        self.emitted = Some(snapshot.entry);

        self.shared.events.send(FeedItem::UpTo(snapshot.entry));
        self.shared.emit(Event::Synced);
    }

    /// Emits changes until the connection fails or the session ends.
    pub(super) async fn follow(
        &mut self,
        connection: &Arc<S::Connection>,
    ) -> Result<!, Disconnect> {
        let mut page = PageSize::up_to(MAX_ENTRIES);
        loop {
            let reader = open_checked_reader(&self.shared.store, connection).await;
            let mut reader = reader.map_err(StoreError::disconnect_reason)?;

            if self.emitted.is_none() {
                self.resynchronize(&reader).await.map_err(StoreError::disconnect_reason)?;
            }

            match self.read_until_gap(&mut reader, &mut page).await {
                // Entries are missing, so the next round reads a new snapshot.
                Ok(()) => self.emitted = None,
                Err(failure) if failure.kind == ErrorKind::TimedOut && page.shrink() => {}
                Err(failure) => return Err(failure.disconnect_reason()),
            }
        }
    }

    async fn resynchronize(&mut self, reader: &S::Reader) -> Result<(), StoreError> {
        let Shared { me, entered, .. } = &*self.shared;
        let snapshot = Snapshot::read(S::NAME, reader, me, &JoinProgress::new()).await?;

        let is_member = snapshot.members.get(&me.name).is_some_and(|info| info.id == *me);
        if snapshot.generation != entered.life.value() || !is_member {
            return Err(StoreError::GONE);
        }

        self.shared.note_emitted(snapshot.entry, snapshot.label.clone());
        if let Some((key, entry)) = &snapshot.newest
            && !is_mutated("new snapshot has no witness")
        {
            self.shared.note_record(key, *entry);
        }

        self.emit_snapshot(snapshot, false);
        Ok(())
    }

    async fn read_until_gap(
        &mut self,
        reader: &mut S::Reader,
        page: &mut PageSize,
    ) -> Result<(), StoreError> {
        let mut unreported = 0;
        while let Some(emitted) = self.emitted {
            self.shared.events.has_room().await;
            let newest = self.shared.newest.load(Ordering::Acquire);
            let entries = reader.next_entries(emitted, page.get()).await?;

            let has_gap =
                !is_consecutive(&entries, emitted) && !is_mutated("feed skips trimmed entries");
            // A renewal may have reported newer entries that the log no longer has.
            let is_trimmed = entries.is_empty() && newest > emitted;
            if is_trimmed || has_gap {
                break;
            }

            let bytes = entries.iter().map(|entry| entry.bytes).sum();
            page.adapt(entries.len(), bytes);
            entries.into_iter().try_for_each(|entry| self.apply(entry))?;

            unreported += bytes;
            if unreported >= REPORT_AFTER_BYTES {
                unreported = 0;
                self.shared.renew_early.notify_one();
            }
        }
        Ok(())
    }

    fn apply(&mut self, entry: Entry) -> Result<(), StoreError> {
        let mut records = Vec::new();
        let mut free = Vec::new();
        let mut collected = Vec::new();

        for change in entry.changes {
            match change {
                Change::Shared(key, record) => {
                    self.shared.note_record(key.as_str().as_bytes(), entry.number);
                    records.push((key, record));
                }
                Change::Collected(key) => collected.push(key),
                Change::Free(key) => free.push(key),
                Change::Up(info) => self.up(info)?,
                Change::Down { name, session, why } => self.down(&name, &session, why)?,
                Change::Published { name, session, segment } => {
                    if let Some(owner) = self.member(&name, &session)
                        && owner != self.shared.me
                        && let Some(updates) = self.reports.read(&name, segment)
                        && !updates.is_empty()
                    {
                        self.shared.emit(Event::Owned(owner, updates));
                    }
                }
            }
        }

        for event in FeedRecord::events(records, usize::MAX) {
            self.shared.emit(event);
        }
        if !collected.is_empty() {
            self.shared.emit(Event::SharedGone(collected));
        }
        if !free.is_empty() {
            self.shared.emit(Event::ClaimFree(free));
        }

        self.shared.note_emitted(entry.number, Some(entry.label));
        self.emitted = Some(entry.number);
        self.shared.events.send(FeedItem::UpTo(entry.number));
        Ok(())
    }

    fn member(&self, name: &MemberName, session: &str) -> Option<MemberId> {
        self.members.get(name).filter(|id| session_id(id) == session).cloned()
    }

    fn up(&mut self, info: MemberInfo) -> Result<(), StoreError> {
        let previous = self.members.get(&info.id.name).filter(|known| **known != info.id).cloned();
        if let Some(known) = previous {
            self.down(&known.name, &session_id(&known), DownReason::Replaced)?;
        }

        self.members.insert(info.id.name.clone(), info.id.clone());
        self.shared.emit(Event::MemberUp(info));
        Ok(())
    }

    fn down(
        &mut self,
        name: &MemberName,
        session: &str,
        why: DownReason,
    ) -> Result<(), StoreError> {
        let Some(id) = self.member(name, session) else { return Ok(()) };
        self.members.remove(name);
        self.reports.forget(name);

        if id == self.shared.me {
            return Err(StoreError::GONE);
        }
        self.shared.emit(Event::MemberDown(id, why));
        Ok(())
    }
}
