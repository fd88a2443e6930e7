//! The timing of lease renewals (R16), and the capabilities that follow from a lease.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use pogo_core::{
    membership::{Capabilities, Durability, Guarantee},
    time::{Clock, Timestamp},
};
use tokio::time::sleep;

use super::records::MAX_VALUE_BYTES;

/// Maximum interval between renewals, which also serve as connection health checks.
const MAX_RENEWAL_INTERVAL: Duration = Duration::from_secs(15);
/// Maximum wait for membership views to converge. A write normally reaches all members much sooner.
const VIEW_SETTLE: Duration = Duration::from_secs(1);

/// The send time of the latest acknowledged lease renewal.
#[derive(Debug)]
pub struct LastRenewal(AtomicU64);

impl LastRenewal {
    /// Starts with the send time of the initial lease request.
    pub const fn new(sent: Timestamp) -> Self {
        Self(AtomicU64::new(sent.as_nanos()))
    }

    /// Records that the renewal sent at `sent` was acknowledged.
    pub fn acknowledge(&self, sent: Timestamp) {
        self.0.fetch_max(sent.as_nanos(), Ordering::AcqRel);
    }

    /// Returns the send time of the latest acknowledged renewal.
    pub fn sent(&self) -> Timestamp {
        Timestamp::from_nanos(self.0.load(Ordering::Acquire))
    }

    /// Waits until the next regular renewal is late by [`fallback_delay`].
    pub async fn overdue(&self, clock: &dyn Clock, ttl: Duration) {
        let overdue_after = renewal_interval(ttl) + fallback_delay(ttl);
        loop {
            let due = self.sent() + overdue_after;
            let now = clock.now().mono;
            if now >= due {
                return;
            }
            sleep(due.since(now)).await;
        }
    }
}

/// Returns the interval between regular renewals.
pub fn renewal_interval(ttl: Duration) -> Duration {
    (ttl / 4).min(MAX_RENEWAL_INTERVAL)
}

/// Returns the delay before each attempt to renew an overdue lease on a separate connection.
pub fn fallback_delay(ttl: Duration) -> Duration {
    ttl / 8
}

/// Returns the capabilities of a store that reports an expired lease within `expiry_margin`.
/// `guarantee` applies to both compare-and-set writes and claims.
pub fn capabilities(
    ttl: Duration,
    expiry_margin: Duration,
    guarantee: Guarantee,
    durability: Durability,
) -> Capabilities {
    let mut capabilities = Capabilities::least(ttl + expiry_margin, VIEW_SETTLE);
    capabilities.durability = durability;
    capabilities.compare_and_set = guarantee;
    capabilities.claims = guarantee;
    capabilities.max_value_bytes = MAX_VALUE_BYTES;
    capabilities.collects = true;
    capabilities.lease_ttl = Some(ttl);
    capabilities.is_founded_by_operator = true;

    capabilities
}
