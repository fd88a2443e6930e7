//! The events that a backend session emits.

use std::{collections::BTreeSet, fmt, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::QuorumHealth;
use crate::{
    history::StateSummary,
    id::{Kind, MemberId},
    record::{Key, Record},
    spec::Labels,
};

/// A change in the cluster, reported by the backend. Each member's updates arrive in the order in
/// which it published them.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// Starts a full snapshot, which ends with `Synced`. Anything missing from the snapshot no
    /// longer exists. It may have an outdated version of a record before the current one.
    Reset {
        /// Whether the store was wiped or restored from a backup. If so, members write missing
        /// records back instead of dropping them.
        rolled_back: bool,
    },
    /// The snapshot is complete.
    Synced,
    /// A member joined, or its status or metadata changed. After a rejoin, the boot id is the same
    /// and the incarnation is higher.
    MemberUp(MemberInfo),
    /// A member left or failed. Its owned records are removed with it.
    MemberDown(MemberId, DownReason),
    /// Shared records were written. This must include the member's own writes that were stored despite an ambiguous response.
    Shared(Vec<(Key, Record)>),
    /// Shared records were garbage-collected.
    SharedGone(Vec<Key>),
    /// Another member published owned records. A member never receives its own.
    Owned(MemberId, Vec<OwnedUpdate>),
    /// Claims were released and can be acquired again.
    ClaimFree(Vec<Key>),
    /// The cluster has removed this member and its session has ended. This is the last event.
    Evicted,
    /// The backend's health as this member sees it.
    Health(Health),
    /// A member failed while this one was joining. Carries its last owned records. Sent only in the
    /// first snapshot, after the live state.
    Lost(MemberId, Vec<OwnedUpdate>),
    /// An unknown process was declared failed, or no peer could be reached to rule that out. It may
    /// be an isolated process that still runs under this member's name. Sent only in the first
    /// snapshot.
    StrangerLost,
    /// The process with this boot id has ended, and its kernel has proved that. The event follows the member's `MemberDown`.
    ///
    /// A timeout or a closed port is no proof. Only the backends of this workspace send the event.
    #[doc(hidden)]
    ProvedDead(crate::id::BootId),
    /// State records were written. A store sends this instead of `Shared`, so that only the members that need a state
    /// read it.
    #[doc(hidden)]
    Summaries(Vec<(Key, StateSummary)>),
    /// Whether the store rejects the writes of all members, while reads and this feed still work. Available children
    /// then start without a published report. A session begins as writable.
    ReadOnly(bool),
    /// The store has no space for shared records. This follows a degraded `Health`, and holds until the next one.
    /// Entities then refuse their writes instead of waiting, as they do while the store is read-only.
    Full,
    /// The state of the voters has changed. Only a backend with a list of voters sends this. `None` means that no member
    /// uses the list any more.
    Quorum(Option<Arc<QuorumHealth>>),
}

/// A write to or removal of an owned record, which exists only as long as its member's session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnedUpdate {
    /// The record's key.
    pub key: Key,
    /// The new value, or `None` to remove the record.
    pub value: Option<Bytes>,
}

/// A member as the others see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberInfo {
    /// The member's identity.
    pub id: MemberId,
    /// The member's lifecycle status.
    pub status: MemberStatus,
    /// The member's placement attributes.
    pub metadata: Arc<MemberMetadata>,
}

/// The attributes that a member advertises for placement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberMetadata {
    /// The member's relative share of children. A member with weight 0 runs none.
    pub weight: u16,
    /// Labels that a child's spec can require.
    pub labels: Labels,
    /// The child kinds that the member can run.
    pub kinds: BTreeSet<Kind>,
    /// The application version, for display.
    pub version: String,
}

impl Default for MemberMetadata {
    fn default() -> Self {
        Self { weight: 1, labels: Labels::new(), kinds: BTreeSet::new(), version: String::new() }
    }
}

/// The lifecycle status of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum MemberStatus {
    /// The member has not yet read its first snapshot, and owns no children.
    Joining,
    /// The member takes part in placement.
    Active,
    /// The member is leaving, and its children are moving to other members.
    Draining,
}

impl fmt::Display for MemberStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Joining => "joining",
            Self::Active => "active",
            Self::Draining => "draining",
        })
    }
}

/// Why a member is gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum DownReason {
    /// The member left gracefully.
    Left,
    /// The member was declared dead or unreachable.
    Failed,
    /// A newer incarnation with the same name replaced the member.
    Replaced,
}

/// A backend's health as one member sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Health {
    /// Reads and writes work.
    Healthy,
    /// The backend is unreachable or rejects requests. The member keeps retrying.
    Degraded {
        /// A human-readable description of the problem.
        reason: String,
    },
}
