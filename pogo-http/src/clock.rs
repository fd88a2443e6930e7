//! Clocks for measurements: machine-wide monotonic time and thread CPU time.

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

/// Returns the CPU time that the current thread has used.
#[cfg(unix)]
pub fn thread_cpu() -> Duration {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    let seconds = u64::try_from(now.tv_sec).unwrap_or_default();
    let nanos = u32::try_from(now.tv_nsec).unwrap_or_default();
    Duration::new(seconds, nanos)
}

/// Returns elapsed time, as a fallback for thread CPU time. It includes time spent waiting.
#[cfg(not(unix))]
pub fn thread_cpu() -> Duration {
    monotonic()
}
