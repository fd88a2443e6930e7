//! The system clock. The runtime and the backends read the time only through it.
//!
//! Lease deadlines must keep advancing while the machine is suspended (R16), so monotonic time
//! comes from `CLOCK_BOOTTIME` on Linux and `CLOCK_MONOTONIC` on macOS. Other platforms use the
//! standard library's clock, which includes sleep on Windows.

use std::time::Duration;

use pogo_core::time::{Clock, Now, Timestamp, WallTime};
use reading::{Reading, read, since};

/// A [`Clock`] that returns wall time and the monotonic time since [`start_now`](Self::start_now).
#[derive(Debug)]
pub struct SystemClock {
    start: Reading,
}

impl SystemClock {
    /// Creates a clock whose monotonic time starts at zero.
    pub fn start_now() -> Self {
        Self { start: read() }
    }
}

impl Clock for SystemClock {
    fn now(&self) -> Now {
        Now { mono: Timestamp::from_start(since(self.start)), wall: wall() }
    }
}

#[expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "the driver is where time comes from"
)]
fn wall() -> WallTime {
    let since_epoch = std::time::SystemTime::now()
        .duration_since(std::time::SystemTime::UNIX_EPOCH)
        .unwrap_or(Duration::ZERO);
    WallTime::from_millis(u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(any(target_os = "linux", target_os = "android", target_vendor = "apple"))]
mod reading {
    use rustix::time::{ClockId, clock_gettime};

    use super::Duration;

    #[cfg(not(target_vendor = "apple"))]
    const CLOCK: ClockId = ClockId::Boottime;
    /// On Apple systems this clock includes sleep, but the clock of `Instant` does not.
    #[cfg(target_vendor = "apple")]
    const CLOCK: ClockId = ClockId::Monotonic;

    pub(super) type Reading = Duration;

    pub(super) fn read() -> Reading {
        let time = clock_gettime(CLOCK);
        let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
        Duration::new(seconds, u32::try_from(time.tv_nsec).unwrap_or(0))
    }

    pub(super) fn since(start: Reading) -> Duration {
        read().saturating_sub(start)
    }
}

#[cfg(not(any(target_os = "linux", target_os = "android", target_vendor = "apple")))]
#[expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "the driver is where time comes from"
)]
mod reading {
    use super::Duration;

    pub(super) type Reading = std::time::Instant;

    pub(super) fn read() -> Reading {
        std::time::Instant::now()
    }

    pub(super) fn since(start: Reading) -> Duration {
        start.elapsed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_since_start_grows_and_begins_near_zero() {
        let clock = SystemClock::start_now();
        let first = clock.now();
        assert!(first.mono.since(Timestamp::ZERO) < Duration::from_secs(60));
        assert!(clock.now().mono >= first.mono);
        assert!(first.wall > WallTime::from_millis(1_700_000_000_000));
    }
}
