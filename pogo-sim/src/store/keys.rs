//! The store's data model: keys, values and commits.

use bytes::Bytes;
use pogo_core::{
    id::{FencingToken, Incarnation, MemberId, MemberName},
    membership::{DownReason, MemberInfo},
    record::{Key, Record},
    time::Timestamp,
};

use super::SessionId;

/// A key in the store. Variants are in snapshot order, so members precede their records.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Path {
    /// The epoch, which increases after each data loss (R18).
    Epoch,
    /// A marker that blocks new locks for one TTL after the epoch increases.
    Settling,
    /// The latest incarnation number of a member name (R13).
    Seen(MemberName),
    /// A member's registration.
    Member(MemberName),
    /// A shared record.
    Shared(Key),
    /// A record that one member owns and that is deleted with its session.
    Owned(MemberName, Key),
    /// A child's lock.
    Claim(Key),
    /// A session's hold counter (R50).
    Hold(SessionId),
}

/// A value in the store. Each variant belongs to the `Path` variant of the same name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Value {
    /// The epoch and the store generation that wrote it. A different generation implies data loss.
    Epoch(u64, u64),
    Settling,
    Seen(Incarnation),
    Member(MemberInfo),
    Shared(Record),
    Owned(Bytes),
    Claim(MemberId, FencingToken),
    Hold(u64),
}

/// A value and the lease, if any, whose expiry deletes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) value: Value,
    pub(super) lease: Option<SessionId>,
}

/// A change to one key. The old value is kept for watchers and for rollback.
#[derive(Debug, Clone)]
pub(super) struct Change {
    pub(super) path: Path,
    pub(super) before: Option<Entry>,
    pub(super) after: Option<Entry>,
}

impl Commit {
    /// Returns whether the commit changes a shared record.
    pub(super) fn is_shared(&self) -> bool {
        self.changes.iter().any(|change| matches!(change.path, Path::Shared(_)))
    }

    /// Returns the epoch that the commit writes, if any.
    pub(super) fn epoch(&self) -> Option<u64> {
        let values = self.changes.iter().filter_map(|change| change.after.as_ref());
        values
            .filter_map(|entry| match entry.value {
                Value::Epoch(epoch, _) => Some(epoch),
                _ => None,
            })
            .max()
    }
}

/// A set of changes applied atomically.
#[derive(Debug, Clone)]
pub(super) struct Commit {
    pub(super) at: Timestamp,
    /// The member that published the owned records in this commit, if any.
    pub(super) author: Option<MemberId>,
    /// The reason reported for any members that this commit removes.
    pub(super) why: DownReason,
    pub(super) changes: Vec<Change>,
}
