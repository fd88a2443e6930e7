//! The event feed, which polls the directory and emits the changes.
//!
//! The first poll, and the first after a read error, emits a full snapshot from `Reset` to
//! `Synced`. The supervisor computes the difference with [`pogo::backend::membership::ViewDiff`], so the
//! backend need not remember what it emitted before the error.

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    time::Duration,
};

use bytes::Bytes;
use futures_util::{Stream, stream};
use pogo::backend::{
    id::{MemberId, MemberName},
    membership::{Backoff, DownReason, Event, Health, OwnedUpdate},
    record::{Key, Record},
};
use tokio::time::sleep;

use crate::{
    directory::OwnFile,
    files::{Files, MemberFile},
};

/// Time between scans of the directory.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Default, PartialEq)]
struct Snapshot {
    members: BTreeMap<MemberName, MemberFile>,
    records: BTreeMap<Key, Record>,
}

struct Feed {
    files: Files,
    me: MemberId,
    own_file: OwnFile,
    /// The state already emitted. `None` before the first poll and after a read error.
    emitted: Option<Snapshot>,
    pending: VecDeque<Event>,
    backoff: Backoff,
}

/// Returns the stream of membership and record events for the member `me`.
pub(crate) fn watch(
    files: Files,
    me: MemberId,
    own_file: OwnFile,
) -> impl Stream<Item = Event> + Send {
    let backoff = Backoff::new(POLL_INTERVAL, Duration::from_secs(1));
    let feed = Feed { files, me, own_file, emitted: None, pending: VecDeque::new(), backoff };
    stream::unfold(Some(feed), |feed| async move {
        let mut feed = feed?;
        loop {
            match feed.pending.pop_front() {
                Some(Event::Evicted) => return Some((Event::Evicted, None)),
                Some(event) => return Some((event, Some(feed))),
                None => sleep(feed.poll()).await,
            }
        }
    })
}

impl Feed {
    /// Scans the directory, queues the resulting events and returns the delay until the next scan.
    fn poll(&mut self) -> Duration {
        let read = || -> io::Result<Snapshot> {
            Ok(Snapshot { members: self.files.members()?, records: self.files.records()? })
        };
        match read() {
            Ok(now) => {
                if self.backoff.tries() > 0 {
                    self.backoff.reset();
                    self.pending.push_back(Event::Health(Health::Healthy));
                }
                self.emit_changes(now);
                POLL_INTERVAL
            }
            Err(error) => {
                self.emitted = None;
                let reason = error.to_string();
                self.pending.push_back(Event::Health(Health::Degraded { reason }));
                self.backoff.next_delay(u64::from(std::process::id()) << 16)
            }
        }
    }

    fn emit_changes(&mut self, now: Snapshot) {
        let has_its_name = now.members.get(&self.me.name).is_some_and(|it| it.info.id == self.me);
        if self.emitted.is_some() && !has_its_name {
            // This member's file has expired, or a newer session has taken its name.
            self.own_file.end();
            self.pending.push_back(Event::Evicted);
            return;
        }
        let emitted = self.emitted.take();
        if emitted.is_none() {
            self.pending.push_back(Event::Reset { rolled_back: false });
        }
        let is_snapshot = emitted.is_none();
        let emitted = emitted.unwrap_or_default();
        for (name, old) in emitted.members.iter().filter(|(_, old)| !old.left) {
            let reason = match now.members.get(name) {
                Some(new) if new.info.id != old.info.id => DownReason::Replaced,
                Some(new) if !new.left => continue,
                Some(_) => DownReason::Left,
                None => DownReason::Failed,
            };
            self.pending.push_back(Event::MemberDown(old.info.id.clone(), reason));
        }
        for (name, new) in now.members.iter().filter(|(_, new)| !new.left) {
            let old = emitted.members.get(name).filter(|old| old.info.id == new.info.id);
            if old.is_none_or(|old| old.info != new.info) {
                self.pending.push_back(Event::MemberUp(new.info.clone()));
            }
            if new.info.id != self.me {
                let nothing = BTreeMap::new();
                let changes = owned(old.map_or(&nothing, |old| &old.owned), &new.owned);
                self.emit_owned(&new.info.id, changes);
            }
        }
        let is_new = |(key, record): &(&Key, &Record)| emitted.records.get(*key) != Some(*record);
        let records = now.records.iter().filter(is_new);
        let records: Vec<_> = records.map(|(key, record)| (key.clone(), record.clone())).collect();
        if !records.is_empty() {
            self.pending.push_back(Event::Shared(records));
        }
        if is_snapshot {
            self.pending.push_back(Event::Synced);
        }
        self.emitted = Some(now);
    }

    fn emit_owned(&mut self, member: &MemberId, changes: Vec<OwnedUpdate>) {
        if !changes.is_empty() {
            self.pending.push_back(Event::Owned(member.clone(), changes));
        }
    }
}

fn owned(old: &BTreeMap<Key, Bytes>, new: &BTreeMap<Key, Bytes>) -> Vec<OwnedUpdate> {
    let gone = old.keys().filter(|key| !new.contains_key(*key));
    let gone = gone.map(|key| OwnedUpdate { key: key.clone(), value: None });
    let set = new.iter().filter(|(key, value)| old.get(*key) != Some(*value));
    let set = set.map(|(key, value)| OwnedUpdate { key: key.clone(), value: Some(value.clone()) });
    gone.chain(set).collect()
}
