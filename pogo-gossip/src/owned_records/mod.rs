//! Owned records: per-peer state with a single writer, replicated as deltas.
//!
//! Each change increments the owner's version. A delta atomically advances a replica from one
//! version to a later one. A replica is therefore always a consistent past state of its owner: a
//! reader that sees a report also sees everything published before it (R6).

mod change_order;
mod multipart;
mod record_layout;
mod replica;
mod signature;
mod store;

#[cfg(test)]
mod tests;

use bytes::Bytes;
use pogo_core::{
    id::{BootId, Scope},
    record::Key,
};
use serde::{Deserialize, Serialize};

#[cfg(feature = "runtime")]
pub(crate) use multipart::DELTA_BYTES;
pub(crate) use record_layout::SHORT_VALUE_BYTES;
pub use signature::{RecordSignature, Signer, Written};
pub use store::{Applied, OwnedStore};

use crate::peer::PeerId;

/// The key of an owned record within its peer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct OwnedKey {
    /// The owning member's namespace.
    pub scope: Scope,
    /// The owning member's boot id.
    pub boot: BootId,
    /// The record key, or `None` for the membership record.
    pub key: Option<Key>,
}

/// The version of a replica of one peer's records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The peer that owns the records.
    pub owner: PeerId,
    /// The last applied version, or 0 for an empty replica.
    pub at: u64,
}

/// Changes that advance a replica of one peer's records. A large delta is split into parts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delta {
    /// The peer that owns the records.
    pub owner: PeerId,
    /// The minimum replica version that this delta applies to. 0 means a full snapshot.
    pub from: u64,
    /// The replica's version after applying the delta.
    pub to: u64,
    /// Zero-based index of this part.
    pub part: u32,
    /// Another part of the same delta follows over this link.
    pub more: bool,
    /// The changes, grouped by member.
    pub members: Vec<MemberChanges>,
    /// The owner's signature for version `to`, if it signs records. The backend serializes it
    /// separately.
    #[serde(skip)]
    pub proof: Option<RecordSignature>,
}

/// Changes to the records of one member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberChanges {
    /// The member's namespace.
    pub scope: Scope,
    /// The member's boot id.
    pub boot: BootId,
    /// The records that changed.
    #[serde(deserialize_with = "crate::block_alloc::changes")]
    pub changes: Vec<Change>,
}

/// The last change to one record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The record key, or `None` for the membership record.
    pub key: Option<Key>,
    /// The version of this change. Replicas store it so that they can build deltas too.
    pub number: u64,
    /// The new value, or `None` for a removal.
    pub value: Option<Bytes>,
    /// The owner's signature for this change, if any. The backend serializes it separately.
    #[serde(skip)]
    pub proof: Option<RecordSignature>,
}
