//! The state of one membership session in the in-memory backend.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use pogo_core::{
    id::MemberId,
    membership::{DownReason, Event, MemberInfo, MemberMetadata, MemberStatus, OwnedUpdate},
    record::Key,
    time::Timestamp,
};

use super::feed::{Channel, Feed, Network};

/// Identifies a session of the in-memory backend. Ids are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub(super) u64);

/// How other members detect a crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Crash {
    /// The crash is detected immediately, as if a connection had closed.
    Noticed,
    /// The crash is detected only after the detection window.
    Silent,
}

/// An open session. After a silent crash, it stays open until the failure is detected.
#[derive(Debug, Clone)]
pub(super) struct Session {
    pub(super) id: MemberId,
    pub(super) side: usize,
    pub(super) status: MemberStatus,
    pub(super) metadata: Arc<MemberMetadata>,
    pub(super) owned: BTreeMap<Key, Bytes>,
    pub(super) feed: Feed,
    /// Whether the member's process has crashed.
    pub(super) dead: bool,
    /// When the member will be declared failed, if it is currently silent.
    pub(super) fails_at: Option<Timestamp>,
    /// The members that a partition separates from this one.
    pub(super) partitioned: BTreeMap<SessionId, PartitionedPeer>,
    /// Whether a snapshot is still being delivered.
    pub(super) is_reading: bool,
    /// The number of data losses as of the session's latest snapshot.
    pub(super) losses: u64,
    /// The claims that this session tried to acquire while another held them.
    pub(super) waiting: BTreeSet<Key>,
    /// The claims that this session has lost with its lease.
    pub(super) expired: BTreeSet<Key>,
    /// A guardian can expel the session only if it knows this counter or a higher one (R50).
    pub(super) hold_counter: u64,
}

/// A reader's view of a member on the other side of a partition.
#[derive(Debug, Clone)]
pub(super) struct PartitionedPeer {
    pub(super) author: MemberId,
    /// When the reader will declare the member failed, or `None` if it already has.
    pub(super) fails_at: Option<Timestamp>,
    /// The events to deliver if the partition heals before then.
    pub(super) missed: Vec<Event>,
}

/// A session that has ended but has not yet received `Evicted`.
#[derive(Debug, Clone)]
pub(super) struct Ended {
    pub(super) id: MemberId,
    pub(super) feed: Feed,
}

impl Session {
    pub(super) fn info(&self) -> MemberInfo {
        MemberInfo {
            id: self.id.clone(),
            status: self.status,
            metadata: Arc::clone(&self.metadata),
        }
    }

    /// Returns all of the session's owned records as updates.
    pub(super) fn owned_updates(&self) -> Vec<OwnedUpdate> {
        let value = |(key, value): (&Key, &Bytes)| OwnedUpdate {
            key: key.clone(),
            value: Some(value.clone()),
        };
        self.owned.iter().map(value).collect()
    }

    /// Delivers an event about `author`, or buffers it while a partition separates them.
    pub(super) fn deliver(
        &mut self,
        at: Timestamp,
        network: &Network,
        author: (SessionId, &MemberId),
        event: &Event,
    ) {
        let (session, id) = author;
        match self.partitioned.get_mut(&session) {
            None => {
                self.feed.push(at, network, Channel::Member(id.name.clone()), event.clone());
            }
            Some(cut) if cut.fails_at.is_some() => cut.missed.push(event.clone()),
            Some(_) => {}
        }
    }

    /// Returns whether the member has been notified of the failure of every peer on the other side of a partition.
    pub(super) fn has_detected_partition(&self) -> bool {
        self.partitioned.values().all(|it| it.fails_at.is_none()) && !self.feed.has_member_down()
    }

    /// Declares a member on the other side of a partition failed.
    pub(super) fn declare_failed(&mut self, at: Timestamp, network: &Network, author: SessionId) {
        let Some(cut) = self.partitioned.get_mut(&author) else { return };
        cut.fails_at = None;
        cut.missed.clear();
        let down = Event::MemberDown(cut.author.clone(), DownReason::Failed);
        self.feed.push(at, network, Channel::Member(cut.author.name.clone()), down);
    }
}
