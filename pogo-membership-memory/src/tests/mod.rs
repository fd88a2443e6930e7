//! Tests that the in-memory backend provides the guarantees that the node relies on.

mod claims;
mod convergence;
mod names;
mod partitions;
mod records;
mod sessions;
mod store_failures;

use std::{
    assert_matches,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use pogo_core::{
    id::{BootId, MemberId, MemberName},
    membership::{
        Answer, Event, Expect, MemberInfo, MemberMetadata, MembershipError, MembershipRequest,
        NameChoice, OwnedUpdate, Put, PutOutcome, ViewDiff,
    },
    record::{Key, Record, Stage, Stamp, Version},
    time::{Now, Timestamp, WallTime},
};

use super::{Hub, HubConfig, SessionId};

pub(super) fn name(text: &str) -> MemberName {
    MemberName::new(text).unwrap()
}

pub(super) fn names(texts: &[&str]) -> BTreeSet<MemberName> {
    texts.iter().map(|text| name(text)).collect()
}

pub(super) fn key(text: &str) -> Key {
    Key::new(text)
}

pub(super) fn boot(number: u128) -> BootId {
    BootId::from_random(number)
}

pub(super) fn record(hlc: u64, author: u128, value: Option<&str>) -> Record {
    let value = value.map(|text| Bytes::copy_from_slice(text.as_bytes()));
    let version = Version::of(hlc, boot(author), value.as_deref());
    Record { stamp: Stamp { version, stage: Stage::Live }, value }
}

pub(super) fn set(at: &str, value: &str) -> OwnedUpdate {
    OwnedUpdate { key: key(at), value: Some(Bytes::copy_from_slice(value.as_bytes())) }
}

/// A test fixture: the in-memory backend with a manual clock.
pub(super) struct Fixture {
    pub(super) hub: Hub,
    pub(super) now: Now,
}

impl Fixture {
    pub(super) fn new() -> Self {
        Self::with(HubConfig::default())
    }

    /// Creates a fixture with random event delays of up to `millis` milliseconds.
    pub(super) fn with_delay(seed: u64, millis: u64) -> Self {
        let delay = Duration::ZERO..=Duration::from_millis(millis);
        Self::with(HubConfig { delay, seed, ..HubConfig::default() })
    }

    pub(super) fn with(config: HubConfig) -> Self {
        let now = Now { mono: Timestamp::ZERO, wall: WallTime::from_millis(1_000_000) };
        Self { hub: Hub::new(config), now }
    }

    pub(super) fn pass(&mut self, duration: Duration) {
        self.now.mono = self.now.mono + duration;
        self.hub.advance(self.now.mono);
    }

    pub(super) fn pass_millis(&mut self, millis: u64) {
        self.pass(Duration::from_millis(millis));
    }

    pub(super) fn try_join(
        &mut self,
        choice: &NameChoice,
        number: u128,
    ) -> Result<(SessionId, MemberId), MembershipError> {
        self.hub.join(self.now, choice, boot(number), MemberMetadata::default())
    }

    pub(super) fn join(&mut self, text: &str, number: u128) -> SessionId {
        self.try_join(&NameChoice::Exactly(name(text)), number).unwrap().0
    }

    /// Joins and reads the snapshot.
    pub(super) fn enter(&mut self, text: &str, number: u128) -> SessionId {
        let session = self.join(text, number);
        self.events(session);
        session
    }

    pub(super) fn ask(&mut self, session: SessionId, request: &MembershipRequest) -> Answer {
        self.hub.request(self.now, session, request)
    }

    pub(super) fn put(&mut self, session: SessionId, at: &str, record: Record) -> PutOutcome {
        self.put_if(session, at, record, Expect::Newer)
    }

    pub(super) fn put_if(
        &mut self,
        session: SessionId,
        at: &str,
        record: Record,
        expect: Expect,
    ) -> PutOutcome {
        let puts = vec![Put { key: key(at), record, expect }];
        let answer = self.ask(session, &MembershipRequest::Put(puts));
        let Answer::Put(outcomes) = answer else { panic!("{answer:?}") };
        outcomes.into_iter().next().unwrap()
    }

    pub(super) fn read(&mut self, session: SessionId, at: &str) -> Option<Record> {
        let answer = self.ask(session, &MembershipRequest::Get(vec![key(at)]));
        let Answer::Got(records) = answer else { panic!("{answer:?}") };
        records.into_iter().next().unwrap()
    }

    pub(super) fn publish(&mut self, session: SessionId, batch: Vec<OwnedUpdate>) {
        let answer = self.ask(session, &MembershipRequest::Publish(batch));
        assert_matches!(answer, Answer::Done);
    }

    /// Returns all of the session's due events.
    pub(super) fn events(&mut self, session: SessionId) -> Vec<Event> {
        std::iter::from_fn(|| self.hub.poll_event(self.now.mono, session)).collect()
    }

    /// Advances time until all queued events are due.
    pub(super) fn settle(&mut self) {
        self.pass_millis(500);
    }
}

/// The cluster state that a member reconstructs from its events.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ClusterState {
    pub(super) members: BTreeMap<MemberId, MemberInfo>,
    pub(super) shared: BTreeMap<Key, Record>,
    pub(super) owned: BTreeMap<(MemberId, Key), Bytes>,
    pub(super) evicted: bool,
}

/// Keeps a [`ClusterState`] up to date.
#[derive(Debug, Default)]
pub(super) struct Replay {
    pub(super) state: ClusterState,
    diff: ViewDiff,
}

impl Replay {
    pub(super) fn read(&mut self, fixture: &mut Fixture, session: SessionId) {
        for event in fixture.events(session) {
            self.apply(event);
        }
    }

    /// Applies the member's own write, which is not echoed as an event.
    pub(super) fn wrote(&mut self, at: &Key, record: &Record) {
        let mine = self.state.shared.get(at);
        if mine.is_none_or(|mine| record.supersedes(mine)) {
            self.state.shared.insert(at.clone(), record.clone());
        }
    }

    fn apply(&mut self, event: Event) {
        let gone = self.diff.observe(&event);
        let ClusterState { members, shared, owned, evicted } = &mut self.state;
        assert!(!*evicted, "{event:?} after the eviction");
        if let Some(gone) = gone {
            members.retain(|id, _| !gone.member(id.boot));
            shared.retain(|key, _| !gone.shared(key));
            owned.retain(|(id, key), _| !gone.owned(id.boot, key));
        }
        match event {
            Event::MemberUp(info) => drop(members.insert(info.id.clone(), info)),
            Event::MemberDown(id, _) => {
                assert!(members.remove(&id).is_some(), "{id:?} was not up");
                owned.retain(|(owner, _), _| *owner != id);
            }
            Event::Shared(records) => {
                for (key, record) in records {
                    if shared.get(&key).is_none_or(|mine| record.supersedes(mine)) {
                        shared.insert(key, record);
                    }
                }
            }
            Event::SharedGone(keys) => shared.retain(|key, _| !keys.contains(key)),
            Event::Owned(id, updates) => {
                assert!(members.contains_key(&id), "{id:?} published a record but is not up");
                for OwnedUpdate { key, value } in updates {
                    match value {
                        Some(value) => drop(owned.insert((id.clone(), key), value)),
                        None => drop(owned.remove(&(id.clone(), key))),
                    }
                }
            }
            Event::Evicted => *evicted = true,
            Event::Reset { .. }
            | Event::Synced
            | Event::ClaimFree(_)
            | Event::Health(_)
            | Event::Lost(..)
            | Event::Summaries(_)
            | Event::ReadOnly(_)
            | Event::Full
            | Event::Quorum(_)
            | Event::ProvedDead(_)
            | Event::StrangerLost
            | _ => {}
        }
    }
}

/// Formats membership changes as strings such as `+a` and `-a Failed`.
pub(super) fn member_changes(events: &[Event]) -> Vec<String> {
    let tell = |event: &Event| {
        if let Event::MemberUp(info) = event {
            return Some(format!("+{}", info.id.name));
        }
        let Event::MemberDown(id, reason) = event else { return None };
        Some(format!("-{} {reason:?}", id.name))
    };
    events.iter().filter_map(tell).collect()
}

/// Returns the shared records in `events`, in order.
pub(super) fn shared(events: &[Event]) -> Vec<(Key, Record)> {
    events
        .iter()
        .filter_map(|event| if let Event::Shared(records) = event { Some(records) } else { None })
        .flatten()
        .cloned()
        .collect()
}

/// Returns the batches of owned records in `events`, in order.
pub(super) fn batches(events: &[Event]) -> Vec<(String, Vec<OwnedUpdate>)> {
    let batch = |event: &Event| {
        let Event::Owned(id, batch) = event else { return None };
        Some((id.name.to_string(), batch.clone()))
    };
    events.iter().filter_map(batch).collect()
}
