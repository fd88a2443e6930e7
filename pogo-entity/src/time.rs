//! Stored times, and the delays between retries.

use std::{
    hash::Hash,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

/// With its jitter, this stays below a minute.
const LONGEST_BACKOFF: Duration = Duration::from_secs(54);

/// Milliseconds since the Unix epoch.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Time(u64);

impl Time {
    pub(crate) const ZERO: Self = Self(0);
    /// The end of the year 9999, which every platform can represent.
    const LATEST: u64 = 253_402_300_799_999;

    /// Rounds up, so that an alarm is never early.
    pub(crate) fn after(self, delay: Duration) -> Self {
        let millis = u64::try_from(delay.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
        Self(self.0.saturating_add(millis).min(Self::LATEST))
    }

    pub(crate) fn before(self, time: Duration) -> Self {
        Self(self.0.saturating_sub(u64::try_from(time.as_millis()).unwrap_or(u64::MAX)))
    }

    pub(crate) const fn as_millis(self) -> u64 {
        self.0
    }

    pub(crate) const fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}

impl From<SystemTime> for Time {
    fn from(time: SystemTime) -> Self {
        Self(0).after(time.duration_since(UNIX_EPOCH).unwrap_or_default())
    }
}

impl From<Time> for SystemTime {
    fn from(time: Time) -> Self {
        UNIX_EPOCH + Duration::from_millis(time.0.min(Time::LATEST))
    }
}

/// Limits the delay before a retry, and adds up to a tenth. The jitter depends only on `seed`, so a simulation is
/// reproducible.
pub(crate) fn backoff(delay: Duration, seed: impl Hash) -> Duration {
    let mut hasher = Xxh3::new();
    seed.hash(&mut hasher);
    let jitter = u32::try_from(hasher.digest() % 1_000).unwrap_or(0);
    delay.min(LONGEST_BACKOFF) * (10_000 + jitter) / 10_000
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn retries_are_spread_and_wait_at_most_a_minute() {
        let delays: BTreeSet<_> = (0..100).map(|it| backoff(Duration::MAX, it)).collect();
        assert!(delays.len() > 80);
        assert!(delays.iter().all(|it| (54..60).contains(&it.as_secs())));
    }
}
