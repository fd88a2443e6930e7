//! A machine-wide monotonic clock for measurements.

use std::time::Duration;

/// Reads the machine's monotonic clock. Values from different processes are comparable.
#[cfg(unix)]
pub fn monotonic() -> Duration {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    // Neither field is ever negative on this clock.
    let seconds = u64::try_from(now.tv_sec).unwrap_or_default();
    let nanos = u32::try_from(now.tv_nsec).unwrap_or_default();
    Duration::new(seconds, nanos)
}

/// Reads the wall clock, as a fallback for a machine-wide monotonic clock. A clock adjustment only
/// affects measurements.
#[cfg(not(unix))]
pub fn monotonic() -> Duration {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.unwrap_or_default()
}
