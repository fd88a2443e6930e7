//! The seam between the supervisor and what its members know of each other.
//!
//! A backend implements [`Membership`]; joining gives a [`Session`]: presence, shared records,
//! perhaps claims, and one feed of [`Event`]s. There are no member-to-member messages:
//! everything that members tell each other travels as records through this seam.

mod backoff;
mod capabilities;
mod error;
mod event;
mod requests;
#[cfg(feature = "runtime")]
mod streams;
mod view_diff;

use std::{fmt::Debug, pin::Pin, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
#[cfg(feature = "runtime")]
use futures_util::{FutureExt as _, future::BoxFuture};
#[cfg(feature = "runtime")]
use tokio::sync::mpsc;

#[cfg(feature = "runtime")]
pub use self::streams::{Duplex, Incoming, Stream, Switchboard, ask_for};
pub use self::{
    backoff::Backoff,
    capabilities::{Capabilities, Durability, Guarantee},
    error::MembershipError,
    event::{DownReason, Event, Health, MemberInfo, MemberMetadata, MemberStatus, OwnedUpdate},
    requests::{Answer, Answers, MembershipRequest},
    view_diff::{Gone, ViewDiff},
};
use crate::{
    id::{BootId, ClusterName, FencingToken, IdError, MemberId, MemberName, Scope},
    record::{Key, Record, Stamp},
    time::{Clock, Timestamp},
};

/// The key of the owned record that says where the process of a member is reached for calls, on backends that do not
/// know it themselves: an address as text. The node passes over it.
pub const CALLS_ADDRESS: &str = "c";

/// A backend: made from configuration, joined once per supervisor and again after an eviction.
#[async_trait]
pub trait Membership: Debug + Send + Sync + 'static {
    /// Its name for people, as in the URL's scheme.
    fn name(&self) -> &'static str;

    /// What it can promise.
    fn capabilities(&self) -> Capabilities;

    /// Whether `join` waits for others without end, because its configuration says so; else
    /// a join that has not returned soon after [`Join::within`] is given up.
    fn waits_for_others(&self) -> bool {
        false
    }

    /// Joins the cluster; returns after a first snapshot was read.
    ///
    /// # Errors
    /// [`MembershipError`]; nothing of the attempt stays behind.
    ///
    /// # Cancel safety
    /// Dropping the future abandons the attempt; what it left behind ends as a crashed member's.
    async fn join(&self, join: Join) -> Result<Session, MembershipError>;
}

/// What a member brings to a join.
#[derive(Debug, Clone)]
pub struct Join {
    /// All that share the backend.
    pub cluster: ClusterName,
    /// The namespace within it.
    pub scope: Scope,
    /// The stable name wished for, and what to do when a live member has it.
    pub name: NameChoice,
    /// This process start; the same at a rejoin.
    pub boot: BootId,
    /// What the others need to place children.
    pub metadata: MemberMetadata,
    /// How long to look for the cluster; a backend that can form one alone does so then.
    pub within: Duration,
    /// The clock in which deadlines are given.
    pub clock: Arc<dyn Clock>,
}

/// The member name that a join asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NameChoice {
    /// This name, or [`MembershipError::NameTaken`].
    Exactly(MemberName),
    /// This name, with the lowest free suffix `-2`, `-3`... where a live member has it.
    Suffixed(MemberName),
}

impl NameChoice {
    /// The name wished for.
    pub const fn wished(&self) -> &MemberName {
        let (Self::Exactly(name) | Self::Suffixed(name)) = self;
        name
    }

    /// The name to be tried as the `number`th, from 1 on.
    ///
    /// # Errors
    /// [`IdError`] where the suffix makes it too long.
    pub fn nth(&self, number: u64) -> Result<MemberName, IdError> {
        let name = self.wished();
        if number <= 1 { Ok(name.clone()) } else { MemberName::new(format!("{name}-{number}")) }
    }

    /// The first name that is not taken by a live member of another start.
    ///
    /// # Errors
    /// `NameTaken` where only one would do, `Name` where the suffix makes it too long.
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
            if matches!(self, Self::Exactly(_)) {
                return Err(MembershipError::NameTaken { name });
            }
            number += 1;
        }
    }
}

/// One stay in the cluster. Dropping every part of it is a crash, not a leave.
pub struct Session {
    /// Who this member is.
    pub me: MemberId,
    /// Its own presence and owned records.
    pub presence: Arc<dyn Presence>,
    /// Records shared by all.
    pub records: Arc<dyn SharedRecords>,
    /// Claims, where the backend has them.
    pub claims: Option<Arc<dyn Claims>>,
    /// What happens in the cluster, from `Reset` on.
    pub events: Pin<Box<dyn futures_core::Stream<Item = Event> + Send>>,
}

impl Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session").field("me", &self.me).finish_non_exhaustive()
    }
}

/// A member's own presence.
#[async_trait]
pub trait Presence: Debug + Send + Sync + 'static {
    /// Tells the others this member's status.
    ///
    /// # Errors
    /// [`MembershipError`]; the status may be repeated safely.
    async fn set_status(&self, status: MemberStatus) -> Result<(), MembershipError>;

    /// Publishes a batch of owned records, in the order of calls and whole.
    ///
    /// # Errors
    /// [`MembershipError`]; the batch may be repeated safely.
    async fn publish(&self, batch: Vec<OwnedUpdate>) -> Result<(), MembershipError>;

    /// Reads owned records of a live member; `None` for what it does not have.
    ///
    /// # Errors
    /// [`MembershipError`]; nothing was changed.
    async fn owned(
        &self,
        member: &MemberId,
        keys: &[Key],
    ) -> Result<Vec<Option<Bytes>>, MembershipError>;

    /// Until when others must hold this member to be alive, in the join's clock: the time at which
    /// the last acknowledged renewal was sent, and [`Capabilities::lease_ttl`]. It never goes
    /// back. `None` without leases.
    fn lease_deadline(&self) -> Option<Timestamp>;

    /// The last round trip to each other member, as the time at which the probe was sent that it
    /// answered, in the join's clock. A member that holds this one to be down has not
    /// answered. Empty on backends with leases, and while nobody asked to
    /// [`probe_all`](Self::probe_all).
    fn contacts(&self) -> Vec<(BootId, Timestamp)> {
        Vec::new()
    }

    /// Whether every other member is to be probed each quarter of the detection window, because
    /// there are children that need a quorum. Nothing to do on backends with leases.
    fn probe_all(&self, _on: bool) {}

    /// Where the processes of members are reached, for people; empty where the backend does not know.
    ///
    /// # Cancel safety
    /// Dropping the future loses nothing.
    async fn addresses(&self) -> Vec<(BootId, String)> {
        Vec::new()
    }

    /// Opens a stream to the process of another member, for what its children are asked. The future
    /// does not keep the session alive.
    ///
    /// # Errors
    /// [`MembershipError`]; `Unsupported` where members of this backend have no way to each other.
    ///
    /// # Cancel safety
    /// Dropping the future leaves nothing open.
    #[cfg(feature = "runtime")]
    fn open_stream(&self, _to: &MemberId) -> BoxFuture<'static, Result<Stream, MembershipError>> {
        let unsupported =
            MembershipError::Unsupported { backend: "this backend", what: "calls between members" };
        async { Err(unsupported) }.boxed()
    }

    /// The streams that others open to this member, from now on; `None` where they cannot. They do not
    /// keep the session alive.
    #[cfg(feature = "runtime")]
    fn incoming_streams(&self) -> Option<mpsc::Receiver<Incoming>> {
        None
    }

    /// Leaves: the others see [`DownReason::Left`], once.
    ///
    /// # Errors
    /// [`MembershipError`]; the member then ends as a crashed one.
    async fn leave(&self) -> Result<(), MembershipError>;
}

/// Records that outlive their writer.
#[async_trait]
pub trait SharedRecords: Debug + Send + Sync + 'static {
    /// Writes each record where its expectation holds; one outcome per record, in order.
    ///
    /// # Errors
    /// [`MembershipError`] where the batch as a whole had no answer.
    async fn put(&self, batch: Vec<Put>) -> Result<Vec<PutOutcome>, MembershipError>;

    /// Reads records from the backend itself; `None` for what was never written or was collected.
    ///
    /// # Errors
    /// [`MembershipError`]; nothing was changed.
    async fn get(&self, keys: &[Key]) -> Result<Vec<Option<Record>>, MembershipError>;
}

/// Exclusive rights that live as long as the session.
#[async_trait]
pub trait Claims: Debug + Send + Sync + 'static {
    /// Asks for claims; one outcome per key, in order. Holding one already gives the same token.
    ///
    /// # Errors
    /// [`MembershipError`]; with `Ambiguous` some may be held now.
    async fn acquire(&self, keys: &[Key]) -> Result<Vec<ClaimOutcome>, MembershipError>;

    /// Gives claims back; those not held are passed over.
    ///
    /// # Errors
    /// [`MembershipError`]; may be repeated safely.
    async fn release(&self, keys: &[Key]) -> Result<(), MembershipError>;
}

/// One record to write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Put {
    /// Where.
    pub key: Key,
    /// What.
    pub record: Record,
    /// When.
    pub expect: Expect,
}

/// The condition of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Expect {
    /// The record there is older in the order of writes, or there is none.
    Newer,
    /// There is none.
    Absent,
    /// The record there is exactly this one.
    Exactly(Stamp),
}

impl Put {
    /// What becomes of this write where `there` stands; `None` where it is to be made.
    pub fn judge(&self, there: Option<&Record>) -> Option<PutOutcome> {
        self.expect.judge(&self.record, there)
    }
}

impl Expect {
    /// What becomes of a write of `record` where `there` stands; `None` where it is to be made.
    pub fn judge(self, record: &Record, there: Option<&Record>) -> Option<PutOutcome> {
        let stamp = there.map(|there| there.stamp);
        if stamp == Some(record.stamp) {
            return Some(PutOutcome::Applied);
        }
        let is_expected = match self {
            Self::Newer => true,
            Self::Absent => stamp.is_none(),
            Self::Exactly(expected) => stamp == Some(expected),
        };
        let is_newer = there.is_none_or(|there| record.supersedes(there));
        let stale = || PutOutcome::Stale { current: there.cloned() };
        (!(is_expected && is_newer)).then(stale)
    }
}

/// What became of one write.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum PutOutcome {
    /// It stands (also where exactly this record stood already).
    Applied,
    /// The expectation did not hold; this is there now.
    Stale {
        /// The record that is there, if any.
        current: Option<Record>,
    },
    /// It may or may not stand; repeating it is safe.
    Ambiguous,
}

/// What became of one claim asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClaimOutcome {
    /// It is held, with this token.
    Held {
        /// Higher than every token granted before for this claim.
        token: FencingToken,
    },
    /// Another session holds it.
    HeldBy {
        /// The holder.
        owner: MemberId,
        /// Its token.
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

    fn judged(standing: Option<u64>, put: u64, expect: Expect) -> Option<PutOutcome> {
        let standing = standing.map(record);
        let put = Put { key: Key::new("k"), record: record(put), expect };
        put.judge(standing.as_ref())
    }

    #[test]
    fn write_is_judged_by_what_stands_there() {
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
