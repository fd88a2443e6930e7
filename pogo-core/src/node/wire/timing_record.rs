//! The durations on which other voters base their waits for a member (R17).

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Part of a member's metadata record. The values never change during the life of its process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(in crate::node) struct TimingRecord {
    /// How long an answered probe counts towards the member's quorum.
    pub(in crate::node) window: Millis,
    /// The longest grace period that the member grants after it has lost its quorum, if it has a limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::node) grace_limit: Option<Millis>,
    /// The shortest time for which the member waits for the recipient of a release.
    pub(in crate::node) release_timeout: Millis,
}

/// A duration in whole milliseconds.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub(in crate::node) struct Millis(u64);

impl Millis {
    /// Rounds up.
    pub(in crate::node) fn at_least(duration: Duration) -> Self {
        Self(u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX))
    }

    /// Rounds down.
    pub(in crate::node) fn at_most(duration: Duration) -> Self {
        Self(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
    }

    pub(in crate::node) const fn get(self) -> Duration {
        Duration::from_millis(self.0)
    }
}
