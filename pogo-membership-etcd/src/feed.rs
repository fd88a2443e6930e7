//! Turns a snapshot and the following etcd watch into membership events.
//!
//! The watch normally excludes the children's state, and receives mirrors instead (see `keys`). It is *wide*, and covers
//! the whole scope, only to pass an empty mirror.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::Ordering,
};

use etcd_client::{Event as Change, EventType, GetOptions, KeyValue, WatchOptions, WatchResponse};
use pogo_backend::store::{
    Disconnect, FeedItem, FeedRecord, Presence, Reports, Segment, Sender, decode, lock,
};
use pogo_core::{
    id::{MemberId, MemberName},
    membership::{DownReason, Event},
    record::Key,
};

use crate::{
    connect::{Connection, revision, term},
    error::{Failure, Intent, unavailable},
    keys::ParsedKey,
    login::Purpose,
    position::Position,
    ranges::end_of,
    session::Shared,
    snapshot::Snapshot,
};

/// The ids of the watches on the scope's keys and on the store generation key.
const SCOPE_WATCH: i64 = 1;
const GENERATION_WATCH: i64 = 2;
/// Maximum size of a watch response, which may contain a whole transaction.
const MAX_RESPONSE_BYTES: usize = 512 * 1024 * 1024;
/// How often a snapshot interrupted by compaction is retried before reconnecting.
const MAX_SNAPSHOT_RETRIES: u32 = 5;
/// How often in a row a rejected watch is retried with a new login.
const MAX_LOGINS: u32 = 2;

/// The state of a session's watch, which is preserved across reconnections.
#[derive(Debug)]
pub(crate) struct Feed {
    sender: Sender,
    /// The last revision emitted, or 0 if a new snapshot is needed.
    emitted: i64,
    position: Position,
    members: BTreeMap<MemberName, MemberId>,
    leases: BTreeMap<MemberName, i64>,
    successors: BTreeSet<MemberName>,
    /// The watch must be wide until it has passed this revision.
    wide_until: i64,
    reports: Reports,
    /// The latest Raft term. Tracked only for server versions that can expire leases early.
    term: Option<u64>,
}

/// Why a watch ended.
enum Ended {
    /// The next revision has been compacted, so a new snapshot is needed.
    Compacted,
    /// The watch must continue with the other width.
    Resized,
    /// The server refused to create the watch, perhaps only because the login has expired.
    Rejected(Disconnect),
    Disconnected(Disconnect),
}

impl From<Disconnect> for Ended {
    fn from(disconnect: Disconnect) -> Self {
        Self::Disconnected(disconnect)
    }
}

impl Feed {
    pub(crate) fn new(sender: Sender) -> Self {
        Self {
            sender,
            emitted: 0,
            position: Position::default(),
            members: BTreeMap::new(),
            leases: BTreeMap::new(),
            successors: BTreeSet::new(),
            wide_until: 0,
            reports: Reports::default(),
            term: None,
        }
    }

    /// Emits a snapshot between `Reset` and `Synced`.
    pub(crate) fn emit_snapshot(&mut self, snapshot: Snapshot, rolled_back: bool) {
        let Snapshot { revision, events, members, leases, successors, records, .. } = snapshot;

        self.position = Position::after(revision);
        self.members = members;
        self.leases = leases;
        self.successors = successors;
        self.reports = records.reports;

        self.emit(Event::Reset { rolled_back });
        for event in events {
            self.emit(event);
        }
        self.up_to(revision);
        self.emit(Event::Synced);
    }

    /// Returns a sender for events from other sources, such as health changes.
    pub(crate) fn event_sender(&self) -> Sender {
        self.sender.clone()
    }

    pub(crate) fn emit_evicted(&self, shared: &Shared) {
        // Other members' leases may have expired early too, and the next session would not see
        // that.
        self.note_end(shared, &shared.me);
        self.emit(Event::Evicted);
    }

    /// Emits changes until the connection fails or the session ends, and returns the reason.
    pub(crate) async fn follow(&mut self, shared: &Shared, connection: &Connection) -> Disconnect {
        // Use a separate connection, because the watch delivers the bulk state of all members.
        let connection =
            &match connection.another(&shared.config, &shared.keys.epoch(), Purpose::Feed).await {
                Ok(connection) => connection,
                Err(error) => return Disconnect::Broken(error),
            };

        let mut overtaken = 0;
        let mut logins = 0;
        loop {
            if self.emitted == 0 {
                let seen = lock(&shared.memory).revision;
                match Snapshot::read(connection, &shared.keys, &shared.me, seen, None).await {
                    Ok(snapshot)
                        if snapshot.life.as_ref() != Some(&shared.entered.life.value()) =>
                    {
                        return Disconnect::Ended;
                    }
                    Ok(snapshot) if snapshot.members.get(&shared.me.name) == Some(&shared.me) => {
                        shared.note_snapshot(&snapshot);
                        for (name, id) in &self.members {
                            if snapshot.members.get(name) != Some(id) {
                                self.note_end(shared, id);
                            }
                        }
                        self.emit_snapshot(snapshot, false);
                    }
                    Ok(_without_me) => return Disconnect::Doubted,
                    Err(Failure::Compacted) if overtaken < MAX_SNAPSHOT_RETRIES => {
                        overtaken += 1;
                        continue;
                    }
                    Err(failure) => return disconnect_reason(failure),
                }
            }

            match self.watch(shared, connection).await {
                Ended::Compacted => {
                    self.emitted = 0;
                    logins = 0;
                }
                Ended::Resized => logins = 0,
                // The client does not log in again after an error inside a stream. etcd 3.4 reports an expired login
                // there as a missing permission, so the reason cannot decide.
                Ended::Rejected(_) if logins < MAX_LOGINS => {
                    logins += 1;
                    if let Err(failure) =
                        connection.with_timeout(connection.client.refresh_token()).await
                    {
                        return disconnect_reason(failure);
                    }
                }
                Ended::Rejected(disconnect) | Ended::Disconnected(disconnect) => return disconnect,
            }
        }
    }

    const fn needs_wide_watch(&self) -> bool {
        self.emitted <= self.wide_until
    }

    async fn watch(&mut self, shared: &Shared, connection: &Connection) -> Ended {
        let mut client =
            connection.client.watch_client().max_decoding_message_size(MAX_RESPONSE_BYTES);

        // Repeat the last revision, because it may have been fragmented and only partly received.
        let start = self.emitted;
        let is_wide = self.needs_wide_watch();
        let options = || WatchOptions::new().with_start_revision(start).with_progress_notify();
        let end = if is_wide {
            end_of(shared.keys.scope().as_bytes())
        } else {
            shared.keys.first_mirrored().into()
        };
        let scope = options().with_range(end).with_fragment().with_watch_id(SCOPE_WATCH);
        let life = options().with_watch_id(GENERATION_WATCH);

        let opened = connection.with_timeout(client.watch(shared.keys.scope(), Some(scope))).await;
        let mut stream = match opened {
            Ok(stream) => stream,
            Err(failure) => return disconnect_reason(failure).into(),
        };
        if let Err(error) = stream.watch(shared.keys.epoch(), Some(life)).await {
            return disconnect_reason(connection.failure(&error)).into();
        }

        loop {
            self.sender.has_room().await;
            let response = match stream.message().await {
                Ok(Some(response)) => response,
                Ok(None) => return broken("the server ended the watch"),
                Err(error) => return disconnect_reason(connection.failure(&error)).into(),
            };

            self.learn_term(connection, term(response.header()));
            let next = self.emitted + 1;
            let taken = self.take(shared, &response, start, is_wide);
            if let Err(ended @ (Ended::Compacted | Ended::Rejected(_) | Ended::Disconnected(_))) =
                taken
            {
                return ended;
            }

            // A gap in revisions may just be writes outside the scope, so check for a compaction.
            if connection.may_skip
                && response.watch_id() == SCOPE_WATCH
                && first_of(&response).is_some_and(|first| first > next)
                && was_compacted(connection, shared, next).await
            {
                return Ended::Compacted;
            }

            if taken.is_err() || (is_wide && !self.needs_wide_watch()) {
                return Ended::Resized;
            }
        }
    }

    /// Records the Raft term from a server response.
    pub(crate) fn learn_term(&mut self, connection: &Connection, term: u64) {
        self.term = connection.may_skip.then(|| self.term.unwrap_or_default().max(term));
    }

    fn take(
        &mut self,
        shared: &Shared,
        response: &WatchResponse,
        start: i64,
        is_wide: bool,
    ) -> Result<(), Ended> {
        if response.compact_revision() > 0 {
            return Err(Ended::Compacted);
        }

        let reason = response.cancel_reason();
        if response.canceled() {
            let disconnect = Disconnect::Broken(if reason.contains("permission denied") {
                crate::error::denied("the member may not watch the keys under /pogo/")
            } else {
                unavailable(format!("the server cancelled the watch: {reason}"))
            });
            return Err(if response.created() {
                Ended::Rejected(disconnect)
            } else {
                disconnect.into()
            });
        }

        let newest = revision(response.header());
        if response.created() {
            // A lagging server would stay silent for a long time, and one restored from a backup
            // forever. Compare with `start`, because the first watch may deliver events before the
            // second is confirmed.
            if newest + 1 < start {
                return Err(broken(
                    "the server is behind a revision that this member has already seen",
                ));
            }
            return Ok(());
        }

        if response.watch_id() == GENERATION_WATCH {
            let is_another = |change: &Change| {
                change.event_type() == EventType::Delete
                    || change.kv().is_none_or(|kv| kv.value() != shared.entered.life.value())
            };
            let is_over = response.events().iter().any(is_another);
            return if is_over { Err(Disconnect::Ended.into()) } else { Ok(()) };
        }

        let mut shared_records = Vec::new();
        for change in response.events() {
            if let Some(kv) = change.kv().filter(|kv| is_empty_mirror(shared, change, kv)) {
                self.wide_until = self.wide_until.max(kv.mod_revision());
                if !is_wide {
                    self.flush(&mut shared_records);
                    self.up_to(kv.mod_revision() - 1);
                    return Err(Ended::Resized);
                }
            }
            self.apply(shared, change, is_wide, &mut shared_records)?;
        }

        self.flush(&mut shared_records);
        shared.note_seen(newest);
        let last = response.events().last().and_then(Change::kv).map(KeyValue::mod_revision);
        self.up_to(complete_up_to(last, newest));
        Ok(())
    }

    fn apply(
        &mut self,
        shared: &Shared,
        change: &Change,
        is_wide: bool,
        records: &mut Vec<(Key, FeedRecord)>,
    ) -> Result<(), Disconnect> {
        let Some(kv) = change.kv() else { return Ok(()) };
        let parsed = shared.keys.parse(kv.key());
        // A wide watch receives the records themselves, so it skips their mirrors.
        let is_redundant = |parsed: &ParsedKey| is_wide && matches!(parsed, ParsedKey::Mirror(_));
        let Some(parsed) = parsed.filter(|parsed| !is_redundant(parsed)) else { return Ok(()) };

        if !self.position.advance(kv.mod_revision(), changed_key(shared, &parsed, kv)) {
            return Ok(());
        }

        let is_put = change.event_type() == EventType::Put;
        if is_put && let ParsedKey::Shared(key) | ParsedKey::Mirror(key) = &parsed {
            shared.note_record(kv);
            let record = if matches!(parsed, ParsedKey::Mirror(_)) {
                decode(kv.key(), kv.value())
            } else {
                decode(kv.key(), kv.value()).map(FeedRecord::Whole)
            };
            records.extend(record.map(|record| (key.clone(), record)));
            return Ok(());
        }

        // The pending records precede this change, so their events must come first.
        self.flush(records);

        match parsed {
            ParsedKey::Member(name) if is_put => {
                if let Some(presence) = decode::<Presence>(kv.key(), kv.value()) {
                    self.present(shared, name, presence, kv.lease())?;
                }
            }
            ParsedKey::Member(name) => {
                let why = if self.successors.contains(&name) {
                    DownReason::Replaced
                } else {
                    DownReason::Failed
                };
                self.absent(shared, &name, why)?;
            }
            ParsedKey::Successor(name) if is_put => {
                self.successors.insert(name);
            }
            ParsedKey::Successor(name) => {
                self.successors.remove(&name);
            }
            ParsedKey::Shared(key) | ParsedKey::Mirror(key) => {
                self.emit(Event::SharedGone(vec![key]));
            }
            ParsedKey::Segment(name, incarnation) if is_put && name != shared.me.name => {
                let owner = self.members.get(&name).filter(|id| id.incarnation == incarnation);
                if let Some(owner) = owner.cloned()
                    && let Some(segment) = decode::<Segment>(kv.key(), kv.value())
                {
                    self.segment(owner, segment);
                }
            }
            ParsedKey::Claim(key) if !is_put => self.emit(Event::ClaimFree(vec![key])),
            // Deleted segments, this member's own segments and newly acquired claims produce no
            // event.
            ParsedKey::Segment(..) | ParsedKey::Claim(_) => {}
        }
        Ok(())
    }

    fn present(
        &mut self,
        shared: &Shared,
        name: MemberName,
        presence: Presence,
        lease: i64,
    ) -> Result<(), Disconnect> {
        match presence {
            Presence::Here(info) => {
                if self.members.get(&name).is_some_and(|known| *known != info.id) {
                    self.absent(shared, &name, DownReason::Replaced)?;
                }
                self.leases.insert(name.clone(), lease);
                self.members.insert(name, info.id.clone());
                self.emit(Event::MemberUp(info));
            }
            Presence::Left(id) => {
                if self.members.get(&name) == Some(&id) {
                    self.absent(shared, &name, DownReason::Left)?;
                }
            }
        }
        Ok(())
    }

    fn absent(
        &mut self,
        shared: &Shared,
        name: &MemberName,
        why: DownReason,
    ) -> Result<(), Disconnect> {
        let Some(id) = self.members.remove(name) else { return Ok(()) };
        self.reports.forget(name);

        if id == shared.me {
            return Err(Disconnect::Ended);
        }

        if why == DownReason::Failed {
            self.note_end(shared, &id);
        }
        self.leases.remove(name);
        shared.has_departures.store(true, Ordering::Release);
        self.emit(Event::MemberDown(id, why));
        Ok(())
    }

    /// Records that a member's lease ended, possibly early.
    fn note_end(&self, shared: &Shared, of: &MemberId) {
        if let (Some(lease), Some(term)) = (self.leases.get(&of.name), self.term) {
            shared.note_end(of, *lease, term);
        }
    }

    fn segment(&mut self, owner: MemberId, segment: Segment) {
        if segment.is_repeat {
            return;
        }
        if let Some(updates) = self.reports.read(&owner.name, segment)
            && !updates.is_empty()
        {
            self.emit(Event::Owned(owner, updates));
        }
    }

    fn flush(&self, records: &mut Vec<(Key, FeedRecord)>) {
        for event in FeedRecord::events(records.drain(..), usize::MAX) {
            self.emit(event);
        }
    }

    fn up_to(&mut self, revision: i64) {
        self.emitted = self.emitted.max(revision);
        self.sender.send(FeedItem::UpTo(revision));
    }

    fn emit(&self, event: Event) {
        self.sender.send(FeedItem::Event(event));
    }
}

/// Returns whether a change writes a mirror that does not describe its record.
fn is_empty_mirror(shared: &Shared, change: &Change, kv: &KeyValue) -> bool {
    change.event_type() == EventType::Put
        && kv.value().is_empty()
        && matches!(shared.keys.parse(kv.key()), Some(ParsedKey::Mirror(_)))
}

/// Returns the key that a change concerns. That of a mirror is its record's, because the width of a watch decides which
/// of the two it receives.
fn changed_key(shared: &Shared, parsed: &ParsedKey, kv: &KeyValue) -> Vec<u8> {
    if let ParsedKey::Mirror(key) = parsed {
        shared.keys.shared(key).into()
    } else {
        kv.key().to_vec()
    }
}

/// Returns the revision up to which a watch response is complete.
///
/// The header has the store's latest revision, but a lagging watcher receives only about 1,000
/// revisions at a time. The header is therefore used only for progress notifications, which lagging
/// watchers do not receive.
fn complete_up_to(last: Option<i64>, newest: i64) -> i64 {
    last.unwrap_or(newest)
}

fn broken(reason: &str) -> Ended {
    Disconnect::Broken(unavailable(reason)).into()
}

/// Returns the revision of the first change in a response.
fn first_of(response: &WatchResponse) -> Option<i64> {
    response.events().first().and_then(Change::kv).map(KeyValue::mod_revision)
}

/// Returns whether `revision` has been compacted. Some server versions silently skip such revisions
/// for a lagging watcher.
async fn was_compacted(connection: &Connection, shared: &Shared, revision: i64) -> bool {
    let options = GetOptions::new().with_count_only().with_revision(revision);
    let response = connection.get(shared.keys.epoch(), Some(options)).await;
    matches!(response, Err(Failure::Compacted))
}

/// Converts a watch or renewal error into the reason for abandoning the connection.
pub(crate) fn disconnect_reason(failure: Failure) -> Disconnect {
    if matches!(failure, Failure::LeaseGone) {
        return Disconnect::Doubted;
    }
    Disconnect::Broken(failure.into_error(Intent::Read, 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watch_response_is_complete_only_up_to_its_last_event() {
        assert_eq!(complete_up_to(Some(1_007), 3_050), 1_007);
        assert_eq!(complete_up_to(None, 3_050), 3_050);
    }
}
