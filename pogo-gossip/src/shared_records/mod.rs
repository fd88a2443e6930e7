//! Shared records: a fully replicated last-writer-wins map.
//!
//! Merging keeps the record with the higher stamp (R2), so replicas converge in any delivery order.
//! Anti-entropy over a Merkle tree repairs missed updates (`sync`). Old tombstones are collected
//! without resurrecting their records (`tombstone_gc`, `deletion_markers`, R19). A change log supports
//! persistence (`change_log`).

mod deletion_markers;
mod differences;
mod limits;
mod merkle_tree;
mod persisted_changes;
mod restored_specs;
mod state_marks;
mod store;
mod sync;
mod tombstone_gc;
mod voter_lists;

#[cfg(test)]
mod tests;

use pogo_core::{
    id::Scope,
    record::{Key, Record, Stamp},
};
use serde::{Deserialize, Serialize};

pub use deletion_markers::DeletionMarker;
pub(crate) use differences::LEAF_HASHES;
pub(crate) use limits::is_valid;
pub use limits::{KEY_MAX, VALUE_MAX, record_bytes};
pub use merkle_tree::Hashes;
pub use persisted_changes::{Change, Page};
pub(crate) use store::SHORT_VALUE_BYTES;
pub use store::{Merged, SharedStore};
pub use sync::Step;

/// The key of a shared record in the whole cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ScopedKey {
    /// The record's namespace.
    pub scope: Scope,
    /// The key within that namespace.
    pub key: Key,
}

/// An anti-entropy message. Each is self-contained, so neither side keeps per-round state.
///
/// The initiator sends `Root`. The sides then alternate `Children` for depths 0 to 3, and the
/// responder sends `Leaves`. The initiator replies with `Records` and `Want`, and receives the
/// wanted `Records`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SyncMessage {
    /// Opens a round; answered by `Same` or by `Children` of the root.
    Root {
        /// The sender's Merkle root hash.
        hash: u64,
        /// The sender's last arrival number (R19).
        at: u64,
    },
    /// The replicas were equal.
    Same {
        /// `at` of the `Root` that this answers.
        yours: u64,
        /// The sender's last arrival number when it answered.
        mine: u64,
    },
    /// Child hashes of the tree nodes that differ.
    Children {
        /// Depth of the nodes, with the root at 0.
        depth: u8,
        /// Node indices in ascending order, each with its 16 child hashes.
        nodes: Vec<(u16, Hashes)>,
    },
    /// The sender's keys in the leaves that differ; answered by `Records` and `Want`.
    Leaves {
        /// The receiver's arrival number when the replicas were last equal. An unlisted record that
        /// arrived at or before it was deleted by the sender (R19).
        seen: u64,
        /// Leaf indices in ascending order, each with its sorted keys and stamps.
        leaves: Vec<(u16, Vec<(ScopedKey, Stamp)>)>,
        /// Whether more differing leaves remain for a later round.
        more: bool,
    },
    /// Requests records that the sender lacks or has in an older version.
    Want {
        /// The receiver's arrival number when the replicas were last equal, as in `Leaves`.
        seen: u64,
        /// The requested keys, each with the sender's current stamp, if any.
        keys: Vec<(ScopedKey, Option<Stamp>)>,
        /// Whether more records remain to be requested in a later round.
        more: bool,
    },
    /// Records that the receiver lacks.
    Records {
        /// The records.
        records: Vec<(ScopedKey, Record)>,
        /// Whether this message completes the round for its initiator.
        last: bool,
    },
    /// Requests the snapshot page that follows this key. Used to fill a new replica.
    Pull(Option<ScopedKey>),
    /// An answer to `Pull`.
    Page {
        /// Records in the order of keys.
        records: Vec<(ScopedKey, Record)>,
        /// Whether more pages follow.
        more: bool,
    },
}
