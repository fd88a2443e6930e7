//! Configuration of the in-memory backend.

use std::{num::NonZeroU32, ops::RangeInclusive, time::Duration};

use pogo_core::membership::{Capabilities, Durability, Guarantee};

/// The quorum size of a request that only the side with the claims may execute, as if a store were on that side.
pub(super) const PRIMARY_SIDE: NonZeroU32 = NonZeroU32::MAX;
/// The quorum size of a request that needs every member that its sender has not declared failed, as a read on gossip does.
pub(super) const EVERY_MEMBER: NonZeroU32 = NonZeroU32::MIN.saturating_add(u32::MAX - 2);

/// The capabilities and timing of the in-memory backend.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HubConfig {
    /// Whether claims (lease-backed locks) are supported.
    pub claims: bool,
    /// Whether `Expect::Absent` and `Expect::Exactly` are enforced. If not, they behave like
    /// `Newer`.
    pub compare_and_set: bool,
    /// The maximum time from a silent crash or partition until other members receive `MemberDown`.
    pub detection: Duration,
    /// How long a claim stays valid after its holder loses contact.
    pub lease_ttl: Duration,
    /// The maximum time that starts wait for membership views to converge after a member is added.
    pub view_settle: Duration,
    /// The range of event delivery delays, sampled separately for each event and reader.
    pub delay: RangeInclusive<Duration>,
    /// The largest value of a record, in bytes.
    pub max_value_bytes: usize,
    /// The random seed for delivery delays.
    pub seed: u64,
}

impl Default for HubConfig {
    fn default() -> Self {
        Self {
            claims: true,
            compare_and_set: true,
            detection: Duration::from_secs(1),
            lease_ttl: Duration::from_secs(10),
            // The same as for etcd and Redis. Views converge much sooner unless a member is starved
            // of CPU.
            view_settle: Duration::from_secs(1),
            delay: Duration::ZERO..=Duration::ZERO,
            max_value_bytes: 1024 * 1024 + 64 * 1024,
            seed: 0,
        }
    }
}

impl HubConfig {
    /// Returns the capabilities of a backend with this configuration.
    pub const fn capabilities(&self) -> Capabilities {
        let mut capabilities = Capabilities::least(self.detection, self.view_settle);
        capabilities.durability = Durability::Server;
        capabilities.compare_and_set = guarantee(self.compare_and_set);
        capabilities.claims = guarantee(self.claims);
        capabilities.max_value_bytes = self.max_value_bytes;
        // This backend uses leases only for claims.
        capabilities.lease_ttl = if self.claims { Some(self.lease_ttl) } else { None };
        capabilities.collects = true;
        capabilities.rows = true;
        capabilities.dumps = true;
        capabilities.quorum_records = true;
        capabilities.every_member = Some(EVERY_MEMBER);
        capabilities.primary_side = if self.compare_and_set { Some(PRIMARY_SIDE) } else { None };

        capabilities
    }
}

const fn guarantee(offered: bool) -> Guarantee {
    if offered { Guarantee::Linearizable } else { Guarantee::None }
}
