//! The cluster according to the events of one session.

use std::collections::BTreeMap;

use bytes::Bytes;
use pogo_core::{
    id::MemberId,
    membership::{Event, Health, MemberStatus, OwnedUpdate},
    record::{Key, Record},
};

use crate::store::digest;

/// The status and the owned records of a member.
#[derive(Debug, PartialEq)]
pub(super) struct Published {
    pub(super) status: MemberStatus,
    records: BTreeMap<Key, Bytes>,
}

impl Default for Published {
    fn default() -> Self {
        Self { status: MemberStatus::Joining, records: BTreeMap::new() }
    }
}

impl Published {
    pub(super) fn apply(&mut self, updates: Vec<OwnedUpdate>) {
        for OwnedUpdate { key, value } in updates {
            match value {
                // The rest is padding.
                Some(value) => self.records.insert(key, value.slice(..8)),
                None => self.records.remove(&key),
            };
        }
    }
}

#[derive(Default)]
pub(super) struct View {
    pub(super) members: BTreeMap<MemberId, Published>,
    pub(super) records: BTreeMap<Key, Record>,
    pub(super) is_degraded: bool,
    is_synced: bool,
}

impl View {
    #[expect(clippy::wildcard_enum_match_arm, reason = "every other event fails the test")]
    pub(super) fn apply(&mut self, event: Event) {
        match event {
            Event::Reset { .. } => {
                *self = Self { is_degraded: self.is_degraded, ..Self::default() }
            }
            Event::Synced => self.is_synced = true,
            Event::MemberUp(info) => self.members.entry(info.id).or_default().status = info.status,
            Event::MemberDown(id, _) => {
                assert!(self.members.remove(&id).is_some(), "{id} was not up");
            }
            Event::Owned(id, updates) => {
                self.members.get_mut(&id).expect("the owner is not up").apply(updates);
            }
            Event::Shared(records) => self.records.extend(records),
            Event::SharedGone(keys) => self.records.retain(|key, _| !keys.contains(key)),
            Event::Health(health) => self.is_degraded = health != Health::Healthy,
            Event::ClaimFree(_) | Event::Full => {}
            other => panic!("unexpected event: {other:?}"),
        }
    }

    /// Returns `None` during a snapshot.
    pub(super) fn digest(&self) -> Option<u64> {
        self.is_synced.then(|| digest(self.records.values()))
    }
}
