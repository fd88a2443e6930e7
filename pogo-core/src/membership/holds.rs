//! What a store provides for `failover=F` (R50).
//!
//! A peer, the *guardian*, grants a member a short *hold* inside its lease, and expels it when the hold has lapsed. The store
//! keeps one counter for each session, which decides a race between the member and its guardian.
//!
//! Only the crates of this workspace use this module. Any release may change it.

use std::{
    fmt::Debug,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use async_trait::async_trait;

use super::{ExpelOutcome, MembershipError};
use crate::{id::MemberId, time::Timestamp};

/// One session's access to the hold counters of a store.
#[async_trait]
pub trait Holds: Debug + Send + Sync + 'static {
    /// Returns the deadline of this session's hold.
    fn deadline(&self) -> &HoldDeadline;

    /// Raises this session's counter to `counter`, unless it is higher already. The counter of a new session is 0.
    ///
    /// The request does not wait behind other requests. It succeeds only if the session still exists in the store.
    ///
    /// # Errors
    /// Returns [`MembershipError`] on failure, or `Unsupported` if the store has no counters. The request is idempotent.
    ///
    /// # Cancel safety
    /// If the future is dropped, the counter may still be raised.
    async fn raise(&self, counter: u64) -> Result<(), MembershipError>;

    /// Ends exactly the given session of another member and frees its claims, unless its counter is above `counter`. The check
    /// and the removal are atomic. The effect is that of an expired lease.
    ///
    /// The request is sent at most once.
    ///
    /// # Errors
    /// Returns [`MembershipError`] on failure, or `Unsupported` if the store has no counters.
    ///
    /// # Cancel safety
    /// If the future is dropped, the session may still be ended.
    async fn expel(&self, member: &MemberId, counter: u64)
    -> Result<ExpelOutcome, MembershipError>;

    /// Returns the time since this session last replaced its connection, which may have led it to another server.
    ///
    /// [`expel`](Self::expel) must use the connection that is current when it is first polled.
    fn since_reconnect(&self) -> Option<Duration> {
        None
    }

    /// Returns the status of this member's hold, if it has `failover`. A store keeps the default.
    #[cfg(feature = "runtime")]
    fn status(&self) -> Option<HoldStatus> {
        None
    }
}

/// What an operator needs to know about a member's hold.
#[cfg(feature = "runtime")]
#[derive(Debug, Clone, Default)]
pub struct HoldStatus {
    /// The age of the hold at each renewal.
    pub ages: crate::histogram::Histogram,
    /// The reason why a failover of this member would wait for its lease, if any.
    pub obstacle: Option<&'static str>,
}

/// The time by which a member's strict runs must have ended, unless its hold is renewed.
///
/// The time is on [`Join::clock`](super::Join::clock), and the safety margin has been subtracted from it. It is
/// [`Timestamp::MAX`] while only the lease applies, as it does in a new session.
#[derive(Debug)]
pub struct HoldDeadline(AtomicU64);

impl Default for HoldDeadline {
    fn default() -> Self {
        Self(AtomicU64::new(Timestamp::MAX.as_nanos()))
    }
}

impl HoldDeadline {
    /// Returns the deadline.
    pub fn get(&self) -> Timestamp {
        Timestamp::from_nanos(self.0.load(Ordering::Acquire))
    }

    /// Replaces the deadline. The earlier of the lease's deadline and this one must never move back.
    pub fn set(&self, deadline: Timestamp) {
        self.0.store(deadline.as_nanos(), Ordering::Release);
    }
}
