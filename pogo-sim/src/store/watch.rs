//! Watch streams: each client reads a snapshot, then follows the log from the next revision.

use std::collections::BTreeMap;

use pogo_core::{
    id::{MemberId, MemberName},
    membership::{Event, OwnedUpdate},
    record::Key,
    time::Timestamp,
};

use super::{
    SessionId, Step, StoreModel,
    client::CommitEffect,
    data_loss::{CommitId, SeenCommits},
    keys::{Path, Value},
    server::{Server, Watch},
};

/// The maximum number of records per snapshot event.
const CHUNK: usize = 1_000;

impl StoreModel {
    /// Schedules delivery of new commits to all watchers.
    pub(super) fn wake_feeds(&mut self, at: Timestamp) {
        for session in self.clients.keys().copied().collect::<Vec<_>>() {
            self.wake_feed(at, session);
        }
    }

    /// Schedules delivery of a watcher's next commit, unless it is already scheduled.
    pub(super) fn wake_feed(&mut self, now: Timestamp, session: SessionId) {
        let timing = self.timing;
        let Some(client) = self.clients.get_mut(&session) else { return };
        let reads = client.can_read(&self.server) && client.reading.is_none();
        let is_answered = self.faults.is_answered(&client.id.name, session);
        if !reads || client.due.is_some() || !is_answered {
            return;
        }
        match self.server.watch(client.next) {
            Watch::Nothing => {}
            Watch::Compacted => self.begin_snapshot(now, session),
            Watch::Commit(commit) => {
                let delay = client.sampler.feed_delay(&timing) + self.faults.stale(&client.id.name);
                let due = (commit.at + delay).max(client.last_due).max(now);
                client.last_due = due;
                client.due = Some((due, client.next));
                self.add(due, Step::Deliver(session));
            }
        }
    }

    /// Delivers the commit that is due to a session.
    pub(super) fn deliver(&mut self, at: Timestamp, session: SessionId) {
        let Some(client) = self.clients.get_mut(&session) else { return };
        let Some((_, revision)) = client.due.filter(|(due, _)| *due <= at) else { return };
        client.due = None;
        let can_read = client.can_read(&self.server) && revision == client.next;
        if !can_read || !self.faults.is_answered(&client.id.name, session) {
            return;
        }
        if let Watch::Commit(commit) = self.server.watch(revision) {
            client.next += 1;
            let process = self.processes.entry(client.id.boot).or_default();
            process.epoch = process.epoch.max(commit.epoch());
            if commit.is_shared() {
                let saw = Some(CommitId { generation: client.generation, revision });
                process.known.learn(SeenCommits { wrote: None, saw });
            }
            let CommitEffect::Events(events) = client.receive(commit) else {
                self.end(session);
                return;
            };
            for event in events {
                self.emit_event(session, event);
            }
            self.sync(session);
        }
        self.wake_feed(at, session);
    }

    /// Starts a snapshot read, because the watch cannot resume from its current revision.
    pub(super) fn begin_snapshot(&mut self, now: Timestamp, session: SessionId) {
        let timing = self.timing;
        let Some(client) = self.clients.get_mut(&session) else { return };
        client.reads += 1;
        client.reading = Some(client.reads);
        client.due = None;
        let at = now + client.sampler.one_way(&timing);
        let reads = client.reads;
        self.add(at, Step::Read(session, reads));
    }

    /// Handles a snapshot request at the server.
    pub(super) fn read(&mut self, at: Timestamp, session: SessionId, reads: u64) {
        let timing = self.timing;
        let Some(client) = self.clients.get_mut(&session) else { return };
        let is_connected = client.reading == Some(reads) && client.can_read(&self.server);
        if !is_connected || !self.faults.is_answered(&client.id.name, session) {
            return;
        }
        let mut snapshot = Snapshot::of(&self.server, &client.id, false);
        let is_free = |key: &&Key| self.server.get(&Path::Claim(Key::clone(key))).is_none();
        let freed: Vec<Key> = client.waiting.iter().filter(is_free).cloned().collect();
        if !freed.is_empty() {
            client.waiting.retain(|key| !freed.contains(key));
            snapshot.events.push(Event::ClaimFree(freed));
        }
        let back = at + client.sampler.one_way(&timing);
        self.add(back, Step::Snapshot(session, reads, snapshot));
    }

    /// Handles a snapshot's arrival at the client.
    pub(super) fn take_snapshot(
        &mut self,
        at: Timestamp,
        session: SessionId,
        reads: u64,
        snapshot: Snapshot,
    ) {
        let Some(client) = self.clients.get_mut(&session) else { return };
        let is_connected = client.reading == Some(reads) && client.can_read(&self.server);
        if !is_connected || !self.faults.is_answered(&client.id.name, session) {
            return;
        }
        client.reading = None;
        client.next = snapshot.revision + 1;
        client.last_due = at;
        client.syncs_at = Some(client.known.max(snapshot.revision));
        let process = self.processes.entry(client.id.boot).or_default();
        process.known.learn(SeenCommits { wrote: None, saw: snapshot.saw });
        for event in snapshot.events {
            self.emit_event(session, event);
        }
        self.sync(session);
        self.wake_feed(at, session);
    }

    /// Emits `Synced` once the watch has caught up with the member's own writes.
    pub(super) fn sync(&mut self, session: SessionId) {
        let Some(client) = self.clients.get_mut(&session) else { return };
        if client.syncs_at.is_none_or(|revision| client.next <= revision) {
            return;
        }
        client.syncs_at = None;
        self.emit_event(session, Event::Synced);
        self.recover(session);
    }

    /// Resumes a watch after a reconnect.
    pub(super) fn resume_feed(&mut self, now: Timestamp, session: SessionId) {
        let Some(client) = self.clients.get_mut(&session) else { return };
        client.due = None;
        if client.reading.is_some() {
            self.begin_snapshot(now, session);
        } else {
            self.wake_feed(now, session);
        }
    }
}

/// The store's contents at one revision.
#[derive(Debug, Clone)]
pub(super) struct Snapshot {
    /// The snapshot's events, from `Reset` up to but excluding `Synced`.
    pub(super) events: Vec<Event>,
    revision: u64,
    /// The latest change to a shared record that the snapshot includes.
    pub(super) saw: Option<CommitId>,
}

impl Snapshot {
    pub(super) fn of(server: &Server, reader: &MemberId, rolled_back: bool) -> Self {
        let events = events(server, reader, rolled_back);
        Self { events, revision: server.revision, saw: server.shared }
    }
}

fn events(server: &Server, reader: &MemberId, rolled_back: bool) -> Vec<Event> {
    let mut events = vec![Event::Reset { rolled_back }];
    let mut shared = Vec::new();
    let mut owned: BTreeMap<&MemberName, Vec<OwnedUpdate>> = BTreeMap::new();
    for (path, entry) in server.entries() {
        match (path, &entry.value) {
            (Path::Member(_), Value::Member(info)) => events.push(Event::MemberUp(info.clone())),
            (Path::Shared(key), Value::Shared(record)) => {
                shared.push((key.clone(), record.clone()));
            }
            (Path::Owned(name, key), Value::Owned(value)) if *name != reader.name => {
                let update = OwnedUpdate { key: key.clone(), value: Some(value.clone()) };
                owned.entry(name).or_default().push(update);
            }
            _ => {}
        }
    }
    events.extend(shared.chunks(CHUNK).map(|chunk| Event::Shared(chunk.to_vec())));
    for (name, updates) in owned {
        let Some((info, _)) = server.member(name) else { continue };
        let chunk = |part: &[OwnedUpdate]| Event::Owned(info.id.clone(), part.to_vec());
        events.extend(updates.chunks(CHUNK).map(chunk));
    }
    events
}
