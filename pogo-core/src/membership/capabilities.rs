//! The guarantees of a backend. A supervisor refuses to start if its settings need stronger ones.

use std::{fmt, num::NonZeroU32, time::Duration};

/// The consistency level of a backend operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Guarantee {
    /// The operation is not supported.
    None,
    /// The operation is consistent unless the store loses acknowledged writes.
    BestEffort,
    /// The operation is always linearizable.
    Linearizable,
}

impl fmt::Display for Guarantee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::None => "none",
            Self::BestEffort => "best-effort",
            Self::Linearizable => "linearizable",
        })
    }
}

/// The failures that an acknowledged write survives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Durability {
    /// The write survives as long as one member that acknowledged it is running.
    Members,
    /// The write survives the loss of all members, but not of the process or server that stores it.
    Server,
    /// The write survives a restart of all members and servers.
    Disk,
}

/// A backend's guarantees and limits.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "the capabilities are independent")]
pub struct Capabilities {
    /// The durability of acknowledged writes.
    pub durability: Durability,
    /// Why an ordinary failure would lose acknowledged writes, and how to prevent that. The text follows the word "but".
    ///
    /// If it is set before or after the first join, a member that stores state refuses to start.
    pub loss_risk: Option<&'static str>,
    /// Whether the operator accepts the loss of acknowledged writes, as with `accept_loss` in a URL. If this is `None`,
    /// the variable `POGO_ACCEPT_LOSS` decides.
    pub accepts_loss: Option<bool>,
    /// The consistency of conditional writes (`Expect::Absent` and `Expect::Exactly`).
    pub compare_and_set: Guarantee,
    /// The consistency of claims (lease-backed locks).
    pub claims: Guarantee,
    /// Whether a join that [needs durability](super::Join::needs_durability) can find that best-effort claims are linearizable.
    /// A member with strict children is then refused only after that join.
    pub join_decides_claims: bool,
    /// The largest value of a record, in bytes.
    pub max_value_bytes: usize,
    /// The maximum time from a member's crash until other members receive `MemberDown`.
    pub detection: Duration,
    /// The maximum time to wait for membership views to converge after a member is added.
    pub view_settle: Duration,
    /// How long a member's lease lasts from its last renewal; `None` without leases.
    pub lease_ttl: Option<Duration>,
    /// Whether the backend reports peer probe results. Quorum mode needs them if there are no
    /// leases.
    pub contacts: bool,
    /// The default timeout of requests such as starts and stops.
    pub request_timeout: Duration,
    /// The default time that a drain allows for moving children.
    pub drain_timeout: Duration,
    /// Whether the backend implements [`SharedRecords::collect`](super::SharedRecords::collect).
    pub collects: bool,
    /// Whether the backend implements [`SharedRecords::rows`](super::SharedRecords::rows).
    pub rows: bool,
    /// Whether the backend implements [`SharedRecords::dump`](super::SharedRecords::dump).
    pub dumps: bool,
    /// Whether the backend implements [`Presence::expel`](super::Presence::expel).
    pub expels: bool,
    /// Whether the backend implements [`put_to_quorum`](super::SharedRecords::put_to_quorum) and
    /// [`get_from_quorum`](super::SharedRecords::get_from_quorum).
    pub quorum_records: bool,
    /// The quorum size with which the backend is configured, as with `quorum=N` in a gossip URL. Entities use it.
    pub quorum: Option<NonZeroU32>,
    /// The time after a failure by which this member's children are to run elsewhere, as with `failover=F` in a URL.
    pub failover: Option<Duration>,
    /// The value that [`detection`](Self::detection) would have without [`failover`](Self::failover), if that has shortened it.
    pub detection_without_failover: Option<Duration>,
    /// The quorum size that selects the one side of a partition that has the claims. Only `memory://` has such a side.
    #[doc(hidden)]
    pub primary_side: Option<NonZeroU32>,
    /// The quorum size of a read that needs every member that the reader has not declared failed. Only `memory://` has one,
    /// because its other reads involve no peer.
    #[doc(hidden)]
    pub every_member: Option<NonZeroU32>,
    /// Whether a new cluster gets its epoch from an operator, so that a store without one may have been wiped.
    #[doc(hidden)]
    pub is_founded_by_operator: bool,
}

impl Capabilities {
    /// Returns the minimal capabilities: membership and last-writer-wins records only.
    pub const fn least(detection: Duration, view_settle: Duration) -> Self {
        Self {
            durability: Durability::Members,
            loss_risk: None,
            accepts_loss: None,
            compare_and_set: Guarantee::None,
            claims: Guarantee::None,
            join_decides_claims: false,
            max_value_bytes: 1024 * 1024 + 64 * 1024,
            detection,
            view_settle,
            lease_ttl: None,
            contacts: false,
            request_timeout: Duration::from_secs(5),
            drain_timeout: Duration::from_secs(10),
            collects: false,
            rows: false,
            dumps: false,
            expels: false,
            quorum_records: false,
            quorum: None,
            failover: None,
            detection_without_failover: None,
            primary_side: None,
            every_member: None,
            is_founded_by_operator: false,
        }
    }

    /// Returns the detection time of the members that have the same settings, except for `failover`.
    #[doc(hidden)]
    pub fn preset_detection(&self) -> Duration {
        self.detection_without_failover.unwrap_or(self.detection)
    }
}

/// How much of its quota a store uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Storage {
    /// The bytes that count against the quota, which can include those of other programs.
    pub used_bytes: u64,
    /// The size in bytes at which the store rejects writes, or can no longer move the data to another shard.
    pub quota_bytes: u64,
    advice: &'static str,
}

impl Storage {
    /// Creates a measurement.
    pub const fn new(used_bytes: u64, quota_bytes: u64) -> Self {
        let advice = "rejects writes when it is full: compact it, or raise the quota";
        Self { used_bytes, quota_bytes, advice }
    }

    /// Replaces the consequence and the remedy in the [warning](Self::warning). They follow the words
    /// "the store uses 80 % of its quota of 256 MiB, and".
    #[must_use]
    pub const fn with_advice(self, advice: &'static str) -> Self {
        Self { advice, ..self }
    }

    /// Returns a warning for operators if more than 70 % of the quota is in use.
    pub fn warning(self) -> Option<String> {
        let percent = self.used_bytes.saturating_mul(100).checked_div(self.quota_bytes)?;
        let quota = self.quota_bytes >> 20;
        let advice = self.advice;
        (percent >= 70).then(|| {
            format!("the store uses {percent} % of its quota of {quota} MiB, and {advice}")
        })
    }
}
