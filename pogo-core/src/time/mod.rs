//! Time types.
//!
//! The node never reads a clock. Each input carries a [`Now`]. Deadlines use its monotonic time.
//! Wall time is used only for record versions, incarnations and display.

mod deadlines;

use std::{fmt, ops::Add, time::Duration};

use serde::{Deserialize, Serialize};

pub use self::deadlines::Deadlines;

/// Monotonic time in nanoseconds since the driver started, including time spent suspended.
/// Arithmetic saturates.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(u64);

impl Timestamp {
    /// The time at which the driver started.
    pub const ZERO: Self = Self(0);
    /// The latest representable time, used to mean "never".
    pub const MAX: Self = Self(u64::MAX);

    /// Makes a timestamp from nanoseconds since the driver started.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Makes a timestamp from the time since the driver started.
    pub fn from_start(elapsed: Duration) -> Self {
        Self(u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX))
    }

    /// Returns the nanoseconds since the driver started.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Subtracts `duration`, saturating at [`ZERO`](Self::ZERO).
    #[must_use]
    pub fn earlier_by(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)))
    }

    /// Returns the time elapsed since `earlier`, saturating at zero.
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Timestamp {
    type Output = Self;
    #[inline]
    fn add(self, rhs: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(rhs.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl fmt::Debug for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:09}s", self.0 / 1_000_000_000, self.0 % 1_000_000_000)
    }
}

/// Milliseconds since the Unix epoch on a member's wall clock, which may jump forwards or
/// backwards.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct WallTime(u64);

impl WallTime {
    /// Creates a wall time from milliseconds since the Unix epoch.
    pub const fn from_millis(millis: u64) -> Self {
        Self(millis)
    }

    /// Returns the milliseconds since the Unix epoch.
    pub const fn as_millis(self) -> u64 {
        self.0
    }
}

/// The current monotonic time and wall time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Now {
    /// Monotonic time, used for deadlines.
    pub mono: Timestamp,
    /// Wall time, used for record versions and display.
    pub wall: WallTime,
}

/// A time source shared by a supervisor and its backend, so that their deadlines are comparable.
pub trait Clock: fmt::Debug + Send + Sync + 'static {
    /// Returns the current time.
    fn now(&self) -> Now;
}
