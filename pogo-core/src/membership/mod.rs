//! The interface between the supervisor and its membership backend.
//!
//! A backend implements [`Membership`]. Joining returns a [`Session`], which provides presence,
//! shared records, optional claims (locks) and a stream of [`Event`]s. Members coordinate only
//! through records. Calls to children use separate streams, and no placement decision depends on
//! them.

mod backoff;
mod capabilities;
mod dump;
mod error;
mod event;
mod expulsion;
#[doc(hidden)]
pub mod holds;
mod missing_setting;
mod quorum_health;
mod requests;
mod role;
#[doc(hidden)]
pub mod rows;
#[cfg(feature = "runtime")]
mod streams;
mod view_diff;

use std::{fmt::Debug, num::NonZeroU32, pin::Pin, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
#[cfg(feature = "runtime")]
use futures_util::{FutureExt as _, future::BoxFuture};
#[cfg(feature = "runtime")]
use tokio::sync::mpsc;

pub use self::{
    backoff::Backoff,
    capabilities::{Capabilities, Durability, Guarantee, Storage},
    dump::{DumpCursor, DumpPage},
    error::MembershipError,
    event::{DownReason, Event, Health, MemberInfo, MemberMetadata, MemberStatus, OwnedUpdate},
    expulsion::{CHALLENGE_RECORD, ExpelOutcome},
    missing_setting::MissingSetting,
    quorum_health::QuorumHealth,
    requests::{Answer, Answers, MembershipRequest},
    role::Role,
    view_diff::{Gone, ViewDiff},
};
#[cfg(feature = "runtime")]
pub use self::{
    expulsion::{ChallengeRecords, MissingProof, Suspects, Symptom},
    streams::{Duplex, Incoming, Stream, Switchboard, ask_for},
};
use crate::{
    id::{BootId, ClusterName, FencingToken, IdError, MemberId, MemberName, Scope},
    record::{Key, Record, Stamp},
    time::{Clock, Timestamp},
};

/// The time between a proof of a process's death and the start of its successors. Other systems can finish the dead
/// process's short requests meanwhile.
#[doc(hidden)]
pub const PROOF_SETTLING_TIME: Duration = Duration::from_millis(250);

/// The key of the owned record that holds a member's address for calls, as a string. Used by
/// backends that do not track addresses themselves. The node ignores it.
pub const CALLS_ADDRESS: &str = "c";

/// A membership backend. Each supervisor joins it once, and again after an eviction.
#[async_trait]
#[doc(alias = "backend")]
pub trait Membership: Debug + Send + Sync + 'static {
    /// Returns the backend's display name, which matches its URL scheme.
    fn name(&self) -> &'static str;

    /// Returns the backend's guarantees and limits.
    fn capabilities(&self) -> Capabilities;

    /// Returns whether the backend is configured to allow strict children although its claims are only
    /// [`Guarantee::BestEffort`]. This has the same effect as `Builder::accept_best_effort_claims`.
    fn accepts_best_effort_claims(&self) -> bool {
        false
    }

    /// Returns whether members that join through this backend count towards quorums. `voter=no` in a URL makes it `false`.
    fn votes(&self) -> bool {
        true
    }

    /// Returns whether `join` is configured to wait indefinitely for other members. If not, the
    /// supervisor abandons a join shortly after [`Join::within`].
    fn waits_for_others(&self) -> bool {
        false
    }

    /// Returns whether a pending `join` is making progress, for example by receiving a large
    /// snapshot or by waiting for a previous lease. The supervisor waits beyond [`Join::within`]
    /// for as long as this is true.
    fn is_join_progressing(&self) -> bool {
        false
    }

    /// Returns whether a pending `join` waits for the lease of another process that has its name.
    ///
    /// The supervisor then joins a second time, as a client with another name, so that its start need not wait.
    fn is_join_waiting_for_lease(&self) -> bool {
        false
    }

    /// Joins the cluster. Returns once the first snapshot has been read.
    ///
    /// # Errors
    /// Returns [`MembershipError`] if the join fails. A failed join leaves nothing behind.
    ///
    /// # Cancel safety
    /// Dropping the future abandons the attempt. Any partial state is cleaned up as for a crashed
    /// member.
    async fn join(&self, join: Join) -> Result<Session, MembershipError>;

    /// Returns the settings that this backend lacks, without joining. If a start fails because of one setting, the
    /// supervisor calls this, so that its error lists the others too.
    ///
    /// # Cancel safety
    /// The supervisor drops the future after [`Join::within`].
    async fn missing_settings(&self, _join: &Join) -> Vec<MissingSetting> {
        Vec::new()
    }

    /// Waits for background work that dropped sessions have started, such as sending their last
    /// messages. A supervisor calls this before it reports its shutdown, because the process may
    /// then exit. It drops the future after one second.
    async fn flush(&self) {}
}

/// The parameters of a join.
#[derive(Debug, Clone)]
pub struct Join {
    /// The cluster to join.
    pub cluster: ClusterName,
    /// The namespace within the cluster.
    pub scope: Scope,
    /// The requested member name, and how to handle a conflict.
    pub name: NameChoice,
    /// The id of this process start. It stays the same on a rejoin.
    pub boot: BootId,
    /// The attributes that other members need for placement.
    pub metadata: MemberMetadata,
    /// How long to search for an existing cluster. After that, a backend may form a new one.
    pub within: Duration,
    /// The clock in which deadlines are given.
    pub clock: Arc<dyn Clock>,
    /// Whether the member stores state or needs claims, and its operator has not accepted their loss. The backend then waits
    /// until each write is safe, or sets [`Capabilities::loss_risk`].
    pub needs_durability: bool,
}

/// The member name that a join asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NameChoice {
    /// Use exactly this name, or fail with [`MembershipError::NameTaken`].
    Exactly(MemberName),
    /// If this name is in use, append the lowest free suffix: `-2`, `-3` and so on.
    Suffixed(MemberName),
    /// Like [`Exactly`](Self::Exactly), but the caller takes another name after `NameTaken`. If the backend can see that the
    /// holder's process exists, it therefore fails at once, instead of waiting for that process to renew its lease or to end.
    Preferred(MemberName),
}

impl NameChoice {
    /// Returns the requested name, without a suffix.
    pub const fn wished(&self) -> &MemberName {
        let (Self::Exactly(name) | Self::Suffixed(name) | Self::Preferred(name)) = self;
        name
    }

    /// Returns whether the backend appends a suffix to a name that is in use.
    pub const fn allows_suffix(&self) -> bool {
        matches!(self, Self::Suffixed(_))
    }

    /// Returns the candidate name for attempt `number`. Attempt 1 has no suffix.
    ///
    /// # Errors
    /// Returns [`IdError`] if the suffix makes the name too long.
    pub fn nth(&self, number: u64) -> Result<MemberName, IdError> {
        let name = self.wished();
        if number <= 1 { Ok(name.clone()) } else { MemberName::new(format!("{name}-{number}")) }
    }

    /// Returns the first candidate name for which `is_taken` is false.
    ///
    /// # Errors
    /// Returns `NameTaken` if an exact name is in use, or `Name` if the suffix makes the name too
    /// long.
    pub fn choose(
        &self,
        mut is_taken: impl FnMut(&MemberName) -> bool,
    ) -> Result<MemberName, MembershipError> {
        let mut number = 1;
        loop {
            let name = self.nth(number)?;
            if !is_taken(&name) {
                return Ok(name);
            }
            if !self.allows_suffix() {
                return Err(MembershipError::NameTaken { name });
            }
            number += 1;
        }
    }
}

/// A membership session, from join to leave or eviction. If all its parts are dropped without a
/// leave, other members see a crash.
pub struct Session {
    /// This member's identity.
    pub me: MemberId,
    /// Publishes this member's status and owned records.
    pub presence: Arc<dyn Presence>,
    /// Reads and writes cluster-wide records.
    pub records: Arc<dyn SharedRecords>,
    /// Lease-backed locks, if the backend supports them.
    pub claims: Option<Arc<dyn Claims>>,
    /// The stream of cluster events, which starts with `Reset`.
    pub events: Pin<Box<dyn futures_core::Stream<Item = Event> + Send>>,
}

impl Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session").field("me", &self.me).finish_non_exhaustive()
    }
}

/// Manages a member's status, lease and owned records. Owned records are removed when the session
/// ends.
#[async_trait]
pub trait Presence: Debug + Send + Sync + 'static {
    /// Publishes this member's status.
    ///
    /// # Errors
    /// Returns [`MembershipError`] on failure. The request is idempotent.
    async fn set_status(&self, status: MemberStatus) -> Result<(), MembershipError>;

    /// Publishes a batch of owned records. Batches are delivered atomically and in call order.
    ///
    /// # Errors
    /// Returns [`MembershipError`] on failure. The request is idempotent.
    async fn publish(&self, batch: Vec<OwnedUpdate>) -> Result<(), MembershipError>;

    /// Reads owned records of a live member. Missing keys yield `None`.
    ///
    /// # Errors
    /// Returns [`MembershipError`] if the read fails.
    async fn owned(
        &self,
        member: &MemberId,
        keys: &[Key],
    ) -> Result<Vec<Option<Bytes>>, MembershipError>;

    /// Returns the time until which this member's lease is guaranteed to be valid, or `None`
    /// without leases.
    ///
    /// This is the send time of the last acknowledged renewal plus [`Capabilities::lease_ttl`], on
    /// [`Join::clock`]. It never decreases.
    fn lease_deadline(&self) -> Option<Timestamp>;

    /// Returns, for each other member, the send time of the last probe that it acknowledged, on
    /// [`Join::clock`]. Responses from a member that considers this one down do not count.
    ///
    /// The result is empty on backends with leases, and unless [`probe_all`](Self::probe_all) is
    /// enabled.
    fn contacts(&self) -> Vec<(BootId, Timestamp)> {
        Vec::new()
    }

    /// Enables or disables probing every member four times per detection window, which quorum mode
    /// needs. A backend with leases sends no probes, but stops [expelling](Self::expel) members.
    fn probe_all(&self, _on: bool) {}

    /// Returns the latest known size and quota of the store, if the backend tracks them.
    fn storage(&self) -> Option<Storage> {
        None
    }

    /// Returns the members' network addresses, for display. Empty if the backend does not know
    /// them.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    async fn addresses(&self) -> Vec<(BootId, String)> {
        Vec::new()
    }

    /// Opens a stream to another member, for calls to its children. The future does not keep the
    /// session alive.
    ///
    /// # Errors
    /// Returns [`MembershipError`] on failure, or `Unsupported` if the backend cannot connect
    /// members directly.
    ///
    /// # Cancel safety
    /// Dropping the future leaves nothing open.
    #[cfg(feature = "runtime")]
    fn open_stream(&self, _to: &MemberId) -> BoxFuture<'static, Result<Stream, MembershipError>> {
        let unsupported =
            MembershipError::Unsupported { backend: "this backend", what: "calls between members" };
        async { Err(unsupported) }.boxed()
    }

    /// Starts accepting streams from other members. Returns `None` if the backend does not support
    /// streams. The streams do not keep the session alive.
    #[cfg(feature = "runtime")]
    fn incoming_streams(&self) -> Option<mpsc::Receiver<Incoming>> {
        None
    }

    /// Ends exactly the given session of another member, unless it holds a claim. The check and the removal are atomic.
    ///
    /// The effect is that of an expired lease: the session's writes and renewals fail, its name is free, and the other members
    /// receive [`DownReason::Failed`]. They may receive `Replaced` if a process is waiting for the name.
    ///
    /// Set [`Capabilities::expels`] if this method and `challenge_records` are implemented.
    ///
    /// # Errors
    /// Returns [`MembershipError`] on failure, or `Unsupported` if the store cannot do this. The request is idempotent.
    ///
    /// # Cancel safety
    /// If the future is dropped, the session may still be ended.
    async fn expel(&self, _member: &MemberId) -> Result<ExpelOutcome, MembershipError> {
        Err(MembershipError::Unsupported { backend: "this backend", what: "expelling members" })
    }

    /// Returns the other members' [`CHALLENGE_RECORD`]s, or `None` if the backend cannot [expel](Self::expel) members.
    ///
    /// These records are omitted from [`Session::events`], and do not wait behind unread events.
    #[cfg(feature = "runtime")]
    fn challenge_records(&self) -> Option<ChallengeRecords> {
        None
    }

    /// Returns the members whose exit or silence this member has observed before their lease has expired. Only the status uses them.
    ///
    /// A backend outside this workspace keeps the default. A wrapper forwards the call.
    #[cfg(feature = "runtime")]
    fn suspects(&self) -> Option<Suspects> {
        None
    }

    /// Returns why no peer could prove this member's death, if the backend has such proofs. Only the status uses the reason.
    ///
    /// A backend outside this workspace keeps the default. A wrapper forwards the call.
    #[cfg(feature = "runtime")]
    fn missing_proof(&self) -> Option<MissingProof> {
        None
    }

    /// Returns the counters with which a store supports `failover`, if it has them.
    ///
    /// A backend outside this workspace keeps the default. A wrapper forwards the call.
    fn holds(&self) -> Option<Arc<dyn holds::Holds>> {
        None
    }

    /// Leaves the cluster. Other members receive [`DownReason::Left`] exactly once.
    ///
    /// # Errors
    /// Returns [`MembershipError`] on failure. Other members then see a crash.
    async fn leave(&self) -> Result<(), MembershipError>;
}

/// Records that outlive their writer.
#[async_trait]
pub trait SharedRecords: Debug + Send + Sync + 'static {
    /// Writes each record if its precondition holds. Returns one outcome per record, in order.
    ///
    /// # Errors
    /// Returns [`MembershipError`] if the whole batch failed or got no response.
    async fn put(&self, batch: Vec<Put>) -> Result<Vec<PutOutcome>, MembershipError>;

    /// Reads records directly from the backend. Keys that were never written or were
    /// garbage-collected yield `None`.
    ///
    /// # Errors
    /// Returns [`MembershipError`] if the read fails.
    async fn get(&self, keys: &[Key]) -> Result<Vec<Option<Record>>, MembershipError>;

    /// Like [`get`](Self::get), but returns only the stamps. A member uses them to confirm that a child's state is current.
    ///
    /// The default reads the whole records. Override it if the backend can avoid transferring their values.
    ///
    /// # Errors
    /// Returns [`MembershipError`] if the read fails.
    async fn stamps(&self, keys: &[Key]) -> Result<Vec<Option<Stamp>>, MembershipError> {
        let records = self.get(keys).await?;
        Ok(records.into_iter().map(|stored| stored.map(|record| record.stamp)).collect())
    }

    /// Like [`put`](Self::put), but succeeds only if at least `_size` members have the records, including this one.
    ///
    /// Implement this and set [`Capabilities::quorum_records`] if each member has its own replica. The default suits a
    /// backend with a single copy.
    ///
    /// # Errors
    /// Returns `Ambiguous` if too few members acknowledge the batch in time, or any error of `put`.
    async fn put_to_quorum(
        &self,
        batch: Vec<Put>,
        _size: NonZeroU32,
    ) -> Result<Vec<PutOutcome>, MembershipError> {
        self.put(batch).await
    }

    /// Like [`get`](Self::get), but succeeds only if at least `_size` members have responded, including this one.
    ///
    /// # Errors
    /// Returns `Unavailable` if too few members respond, or any error of `get`.
    async fn get_from_quorum(
        &self,
        keys: &[Key],
        _size: NonZeroU32,
    ) -> Result<Vec<Option<Record>>, MembershipError> {
        self.get(keys).await
    }

    /// Garbage-collects each record that still has the given stamp. Returns the record that
    /// remains at each key, in order. All members receive [`Event::SharedGone`] for removed keys.
    ///
    /// A backend may keep a record that has not reached every replica; the supervisor tries again
    /// later. Set [`Capabilities::collects`] if this method is implemented.
    ///
    /// # Errors
    /// Returns [`MembershipError`] on failure. Some records may have been removed, and the request
    /// is idempotent.
    async fn collect(
        &self,
        batch: Vec<(Key, Stamp)>,
    ) -> Result<Vec<Option<Record>>, MembershipError> {
        drop(batch);
        Err(MembershipError::Unsupported { backend: "this backend", what: "garbage collection" })
    }

    /// Reads a page of all records as of one instant, for an exact snapshot. The first call has no cursor. Each further one has
    /// the [`next`](DumpPage::next) of the page before it. Writes must keep succeeding meanwhile.
    ///
    /// The pages must contain every write that was acknowledged before the first call, or a record that replaced it. If they
    /// contain a write, they must also contain every write that was acknowledged before that one began. If each member has its
    /// own replica and `_quorum` is set, this applies only to calls of [`put_to_quorum`](Self::put_to_quorum) with that size.
    ///
    /// Set [`Capabilities::dumps`] if this method is implemented. Without it, snapshots are saved with a warning.
    ///
    /// # Errors
    /// Returns `Unavailable` if the dump cannot be completed. The supervisor then begins another one.
    async fn dump(
        &self,
        _cursor: Option<DumpCursor>,
        _quorum: Option<NonZeroU32>,
    ) -> Result<DumpPage, MembershipError> {
        let what = "reading all records as of one instant";
        Err(MembershipError::Unsupported { backend: "this backend", what })
    }

    /// Returns the rows of sharded entities, if the backend has them. Otherwise, those entities run as children.
    ///
    /// A backend outside this workspace keeps the default. A wrapper forwards the call.
    fn rows(&self) -> Option<&dyn rows::Rows> {
        None
    }

    /// Returns the store generations that this member's cluster has used, with the current one last. A restore puts them
    /// into the store's seal.
    ///
    /// A backend outside this workspace keeps the default. A wrapper forwards the call.
    #[doc(hidden)]
    fn generations(&self) -> Vec<u64> {
        Vec::new()
    }
}

/// Exclusive locks with fencing tokens. A lock is held until it is released or the session ends.
#[async_trait]
#[doc(alias = "lock")]
pub trait Claims: Debug + Send + Sync + 'static {
    /// Tries to acquire claims, and returns one outcome per key, in order. Acquiring a claim that
    /// this session holds returns the same token.
    ///
    /// # Errors
    /// Returns [`MembershipError`] on failure. After `Ambiguous`, some of the claims may be held.
    async fn acquire(&self, keys: &[Key]) -> Result<Vec<ClaimOutcome>, MembershipError>;

    /// Releases claims, ignoring those that this session does not hold.
    ///
    /// # Errors
    /// Returns [`MembershipError`] on failure. The request is idempotent.
    async fn release(&self, keys: &[Key]) -> Result<(), MembershipError>;

    /// Raises the epoch of fencing tokens if it is below `at_least`, so 0 only reads it. Returns
    /// this session's epoch, or `None` if it is unknown.
    ///
    /// Raising the epoch may end all sessions. The new epoch then applies from the next join.
    ///
    /// # Errors
    /// Returns [`MembershipError`] on failure. The request is idempotent.
    async fn epoch(&self, at_least: u64) -> Result<Option<TokenEpoch>, MembershipError> {
        if at_least == 0 {
            return Ok(None);
        }
        Err(MembershipError::Unsupported {
            backend: "this backend",
            what: "raising the fencing epoch",
        })
    }
}

/// The epoch in which a store issues fencing tokens.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct TokenEpoch {
    /// The upper 16 bits of each token.
    pub number: u64,
    /// A random id of the counter that provides the remaining bits, if the backend has one. Tokens
    /// of one epoch are comparable only if they come from the same counter.
    pub counter: Option<u64>,
}

/// One record to write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Put {
    /// The key to write.
    pub key: Key,
    /// The new record.
    pub record: Record,
    /// The precondition of the write.
    pub expect: Expect,
}

/// The precondition of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias("precondition", "compare_and_set"))]
pub enum Expect {
    /// The stored record must be older or absent (last writer wins).
    Newer,
    /// No record may exist at the key.
    Absent,
    /// The stored record must have exactly this stamp (compare-and-set).
    Exactly(Stamp),
}

impl Put {
    /// Checks this write against the stored record. Returns `None` if the write should proceed, or
    /// its outcome if it is stale or already applied.
    pub fn judge(&self, stored: Option<&Record>) -> Option<PutOutcome> {
        self.expect.judge(&self.record, stored)
    }
}

impl Expect {
    /// Checks a write of `record` against the stored record. Returns `None` if the write should
    /// proceed, or its outcome if it is stale or already applied.
    pub fn judge(self, record: &Record, stored: Option<&Record>) -> Option<PutOutcome> {
        // A retried write finds its own stamp. It must succeed although its precondition may no longer hold.
        let stored_stamp = stored.map(|stored| stored.stamp);
        if stored_stamp == Some(record.stamp) {
            return Some(PutOutcome::Applied);
        }

        let is_expected = match self {
            Self::Newer => true,
            Self::Absent => stored_stamp.is_none(),
            Self::Exactly(expected) => stored_stamp == Some(expected),
        };
        let is_newer = stored.is_none_or(|stored| record.supersedes(stored));
        if is_expected && is_newer {
            return None;
        }

        Some(PutOutcome::Stale { current: stored.cloned() })
    }
}

/// The outcome of one write.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum PutOutcome {
    /// The record was written, or was already stored.
    Applied,
    /// The precondition failed, so nothing was written.
    Stale {
        /// The currently stored record, if any.
        current: Option<Record>,
    },
    /// The record may or may not have been written. Retrying is safe.
    Ambiguous,
}

/// The outcome of an attempt to acquire a claim.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClaimOutcome {
    /// This session holds the claim.
    Held {
        /// The fencing token, greater than every token granted earlier for this claim.
        token: FencingToken,
    },
    /// Another session holds the claim.
    HeldBy {
        /// The member that holds the claim.
        owner: MemberId,
        /// The holder's fencing token.
        token: FencingToken,
    },
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{Stage, Version};

    fn record(hlc: u64) -> Record {
        let version = Version::of(hlc, BootId::from_random(1), Some(b"v"));
        let stamp = Stamp { version, stage: Stage::Live };
        Record { stamp, value: Some(b"v".to_vec().into()) }
    }

    fn judged(stored: Option<u64>, put: u64, expect: Expect) -> Option<PutOutcome> {
        let stored = stored.map(record);
        let put = Put { key: Key::new("k"), record: record(put), expect };
        put.judge(stored.as_ref())
    }

    #[test]
    fn precondition_is_checked_against_the_stored_record() {
        let stale = |hlc: u64| Some(PutOutcome::Stale { current: Some(record(hlc)) });
        assert_eq!(judged(None, 3, Expect::Newer), None);
        assert_eq!(judged(Some(2), 3, Expect::Newer), None);
        assert_eq!(judged(Some(4), 3, Expect::Newer), stale(4));
        assert_eq!(judged(Some(3), 3, Expect::Absent), Some(PutOutcome::Applied));
        assert_eq!(judged(Some(2), 3, Expect::Absent), stale(2));
        assert_eq!(judged(Some(2), 3, Expect::Exactly(record(2).stamp)), None);
        assert_eq!(judged(Some(1), 3, Expect::Exactly(record(2).stamp)), stale(1));
        let nothing = Some(PutOutcome::Stale { current: None });
        assert_eq!(judged(None, 3, Expect::Exactly(record(2).stamp)), nothing);
    }

    #[test]
    fn taken_name_gets_the_lowest_free_suffix_or_is_refused() {
        let name = |text: &str| MemberName::new(text).unwrap();
        let taken = [name("a"), name("a-2")];
        let is_taken = |name: &MemberName| taken.contains(name);
        assert_eq!(NameChoice::Suffixed(name("a")).choose(is_taken).unwrap(), name("a-3"));
        assert_eq!(NameChoice::Exactly(name("b")).choose(is_taken).unwrap(), name("b"));
        let refused = NameChoice::Exactly(name("a")).choose(is_taken);
        assert!(matches!(refused, Err(MembershipError::NameTaken { name: it }) if it == name("a")));
    }
}
