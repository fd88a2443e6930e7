//! Rows, in which a store keeps the entities of sharded kinds.
//!
//! Unlike a record, a row is not sent to members. Any number of runs may load it, and its [`Tag`] decides which of them may
//! write. `pogo-entity/src/protocol/tests/rows` states the protocol and checks it.
//!
//! Only the backends of this workspace implement rows. Any release may change this module.

use std::{fmt::Debug, num::NonZeroU16, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;

use super::MembershipError;
use crate::{
    id::{ChildId, Kind},
    time::WallTime,
};

/// How often a store advances its [`RowEpoch`]. It purges a tombstone after the second advance.
pub const EPOCH_LENGTH: Duration = Duration::from_secs(300);

/// A response ends with the row with which its values and notes reach this size, in bytes.
pub const RESPONSE_BYTES: usize = 4 << 20;

/// A [`Census`] stops counting at this number, so that its cost does not depend on the number of rows.
pub const COUNT_LIMIT: u32 = 10_000;

/// A session's access to the rows of its scope.
#[async_trait]
pub trait Rows: Debug + Send + Sync + 'static {
    /// Executes `request` once, and returns the matching response variant. Concurrent requests have no order.
    ///
    /// # Errors
    /// Returns `Ambiguous` if the request may have taken effect, or may still do so. A commit must then not be repeated.
    /// Every other error means that nothing was changed.
    ///
    /// # Cancel safety
    /// If the future is dropped, the outcome is unknown.
    async fn execute(&self, request: RowRequest) -> Result<RowResponse, MembershipError>;
}

/// An operation on rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RowRequest {
    /// Makes rows the home of each kind, with the given number of shards, and returns [`RowResponse::Homes`].
    ///
    /// A kind that is already sharded keeps its number. If a live child has an id that starts with `KIND/`, the response
    /// lacks that kind, and none of the new homes is stored.
    ///
    /// The error is `Misconfigured` if the store or another member is not ready for rows. An empty list only reads.
    Homes(Vec<Home>),
    /// Reads rows and the epoch in one snapshot, and returns [`RowResponse::Loaded`].
    Load {
        /// The rows to read.
        ids: Vec<ChildId>,
        /// Whether to wait until no failover can undo the result. The store always waits if a row is missing.
        confirm: bool,
    },
    /// Gives the first row this tag, unless it is missing or a tombstone, and then loads all rows.
    ///
    /// That fences the row's run, so that an operator's commit need not win a race against a busy entity.
    Seize(Vec<ChildId>, Tag),
    /// Applies each commit whose row is as expected and whose kind is open. Returns [`RowResponse::Committed`] once no
    /// failover can undo the result. The ids must be distinct.
    Commit(Vec<RowCommit>),
    /// Like `Commit`, for commits that do not depend on each other. It skips the rows that another client has locked instead of
    /// waiting for them, and returns [`RowResponse::Tried`].
    TryCommit {
        /// The commits.
        batch: Vec<RowCommit>,
        /// Whether the rows are large. Other requests do not wait for such a batch.
        is_bulk: bool,
    },
    /// Like `Commit`, but also writes the rows of closed kinds. It is not atomic.
    Import(Vec<RowCommit>),
    /// Closes these kinds and opens all others, atomically. Returns [`RowResponse::Done`].
    Close(Vec<Kind>),
    /// Finds rows by their due time, and returns [`RowResponse::Due`].
    Due(Vec<DueQuery>),
    /// Lists rows in the order of their ids, and returns [`RowResponse::Page`] once no failover can undo the result.
    Page(PageQuery),
    /// Counts the rows of each kind, and returns [`RowResponse::Census`]. Rows that were due before this time are overdue.
    Census(WallTime),
    /// Advances the epoch and purges all tombstones now, ahead of the store's own schedule. Returns [`RowResponse::Done`].
    Purge,
    /// Removes some rows of a kind without tombstones, and returns [`RowResponse::Erased`]. No member may run the kind.
    Erase(Kind),
    /// Removes the home of a kind, unless it has rows. Returns [`RowResponse::Homes`].
    RemoveHome(Kind),
    /// Returns [`RowResponse::Loss`], without a request to the store. Rows cannot be read or written while that has a loss.
    Loss {
        /// A loss that the process has recorded in the store, and that the backend must forget.
        recorded: Option<Loss>,
    },
    /// Returns [`RowResponse::Failover`].
    Failover {
        /// Whether to accept a [suspected](FailoverVerdict::Suspected) loss for all members. The response still reports it.
        accept: bool,
    },
}

/// The response to a [`RowRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RowResponse {
    /// All sharded kinds of the scope, in order. The entities of other kinds are children.
    Homes(Vec<Home>),
    /// One item for each id, in order. If the list ends early, such as at [`RESPONSE_BYTES`], the caller requests the rest again.
    Loaded {
        /// The rows.
        rows: Vec<LoadedRow>,
        /// The store's time.
        now: WallTime,
    },
    /// Whether each commit was applied, in order. `false` means that it has changed nothing.
    Committed(Vec<bool>),
    /// The outcome of each commit, in order.
    Tried(Vec<CommitOutcome>),
    /// The rows of each query, ordered by due time and then by id.
    Due(Vec<Vec<RowHead>>),
    /// A page without tombstones. It can be shorter than its limit, so only an empty one ends a listing.
    Page(Vec<(RowHead, Contents)>),
    /// One item for each sharded kind, in order.
    Census(Vec<Census>),
    /// The number of rows that were removed. Zero means that none is left.
    Erased(u64),
    /// The request has taken effect.
    Done,
    /// The loss that this process has detected and not recorded yet.
    Loss(Option<Loss>),
    /// What is known of the store's failovers.
    Failover(FailoverVerdict),
}

/// Whether the store's failovers have kept all acknowledged writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailoverVerdict {
    /// There is evidence that they have, or an operator has accepted the loss.
    Safe,
    /// Members are still checking their writes. This ends within about one lease period.
    Pending,
    /// A failover may have lost writes.
    Suspected {
        /// Whether this member refuses to use states and to acquire claims. The waiver for data loss prevents that.
        is_withholding: bool,
    },
}

/// Evidence that the store has lost acknowledged writes. A restart, a lossless failover or a new epoch gives none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Loss {
    /// The number of the store generation that has lost the writes.
    pub generation: u64,
    /// Whether the operator wants sharded kinds to keep running after a loss of their latest writes.
    pub is_accepted: bool,
}

/// The outcome of one commit of a [`RowRequest::TryCommit`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommitOutcome {
    /// The commit has taken effect.
    Applied,
    /// The row is not as expected, or its kind is closed. Nothing was changed.
    Rejected,
    /// Another client has locked the row. Nothing was changed, and the commit can be repeated.
    Locked,
}

impl From<bool> for CommitOutcome {
    fn from(is_applied: bool) -> Self {
        if is_applied { Self::Applied } else { Self::Rejected }
    }
}

/// The number of rows of one kind. It is not confirmed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Census {
    /// The kind and its number of shards.
    pub home: Home,
    /// Whether the kind is [closed](RowRequest::Close).
    pub is_closed: bool,
    /// The rows that have a value and whose id starts with `KIND/`. From [`COUNT_LIMIT`] on, this is an estimate.
    pub rows: u64,
    /// The number of rows with each combination of flags, among the first [`COUNT_LIMIT`] flagged ones.
    pub flagged: Vec<(u16, u64)>,
    /// The overdue rows without flags, up to [`COUNT_LIMIT`]. A due time of zero does not count.
    pub overdue: u64,
}

/// A kind whose entities are rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Home {
    /// The kind. The ids of its rows start with `KIND/`.
    pub kind: Kind,
    /// The number of shards.
    pub shards: NonZeroU16,
}

/// Identifies one write of a row. The writer chooses it at random, because a failover could repeat a counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tag(pub u64);

/// A counter in the store that orders loads and purges. It is unrelated to the epoch of fencing tokens.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RowEpoch(pub u64);

/// The precondition of a commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Expected {
    /// The row or its tombstone has this tag.
    Tag(Tag),
    /// The row is missing, as it was in this epoch. An insert also fails if a tombstone of this or a later epoch was purged.
    Missing(RowEpoch),
}

/// The fields by which rows are found and scheduled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RowStatus {
    /// When the entity must run without a request.
    pub due: Option<WallTime>,
    /// Bits that the host defines. Rows with any flag are indexed, so most rows should have none.
    pub flags: u16,
    /// The number of successive trials that the entity has begun and not survived.
    pub strikes: u8,
}

/// The data of a row.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Contents {
    /// The entity's checkpoint. SQL views read it as JSON.
    pub value: Bytes,
    /// The host's own data about the entity. The store does not interpret it.
    pub notes: Bytes,
}

impl Contents {
    /// Returns the size in bytes.
    pub const fn size(&self) -> usize {
        self.value.len() + self.notes.len()
    }
}

/// A row without its contents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowHead {
    /// The entity's id.
    pub id: ChildId,
    /// The tag of the latest write.
    pub tag: Tag,
    /// The status of the latest write.
    pub status: RowStatus,
}

/// The result of loading one row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoadedRow {
    /// The precondition of the run's first commit.
    pub expected: Expected,
    /// The status. Without contents, it is the default.
    pub status: RowStatus,
    /// The contents, or `None` if the row is missing or a tombstone.
    pub contents: Option<Contents>,
    /// The remaining time of a [`RowCommit::hold`], if its session is another one and has not ended.
    pub held_for: Option<Duration>,
    /// Whether the row's kind is [closed](RowRequest::Close).
    pub is_closed: bool,
}

/// A compare-and-set of one row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowCommit {
    /// The entity's id.
    pub id: ChildId,
    /// The entity's kind. An insert fails unless the kind has a [`Home`].
    pub kind: Kind,
    /// The entity's shard. Only an insert stores it.
    pub shard: u16,
    /// The precondition.
    pub expected: Expected,
    /// The change.
    pub change: RowChange,
    /// Marks the row as in use by this session for the given time. Zero clears the mark, and `None` keeps it.
    ///
    /// The mark is advisory, and does not change the tag. A missing row cannot have one, but a tombstone can.
    pub hold: Option<Duration>,
}

/// The effect of a commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RowChange {
    /// Only checks the precondition. This is the gate.
    Confirm,
    /// Inserts or updates the row.
    Write {
        /// The new tag.
        tag: Tag,
        /// The new status.
        status: RowStatus,
        /// The new [`Contents::value`]. `None` keeps the stored one, which is empty if there is none.
        value: Option<Bytes>,
        /// The new [`Contents::notes`].
        notes: Bytes,
    },
    /// Writes a tombstone with this tag, even if the row is missing.
    Delete(Tag),
}

impl RowChange {
    /// Returns the size of the written contents, in bytes.
    pub fn size(&self) -> usize {
        match self {
            Self::Write { value, notes, .. } => value.as_ref().map_or(0, Bytes::len) + notes.len(),
            Self::Confirm | Self::Delete(_) => 0,
        }
    }
}

/// Selects the due rows of one kind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DueQuery {
    /// The kind.
    pub kind: Kind,
    /// The shards to include.
    pub shards: Vec<u16>,
    /// The latest due time to include.
    pub until: WallTime,
    /// The due time and id of the last row of the previous response.
    pub after: Option<(WallTime, ChildId)>,
    /// The maximum number of rows.
    pub limit: u32,
}

/// Selects a page of the rows of one kind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PageQuery {
    /// The kind.
    pub kind: Kind,
    /// The start of the ids, including `KIND/`.
    pub prefix: String,
    /// The last id of the previous page.
    pub after: Option<ChildId>,
    /// The shards to include, or `None` for all.
    pub shards: Option<Vec<u16>>,
    /// Unless this is zero, a row must have one of these flags.
    pub flags: u16,
    /// Whether to return the values. Otherwise they are empty.
    pub with_values: bool,
    /// The maximum number of rows.
    pub limit: u32,
}

impl PageQuery {
    /// Selects the first `limit` rows of `kind`, with their values.
    pub fn new(kind: Kind, limit: u32) -> Self {
        let prefix = format!("{kind}/");
        Self { kind, prefix, after: None, shards: None, flags: 0, with_values: true, limit }
    }
}
