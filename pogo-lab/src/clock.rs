//! Measures the CPU time of a simulation.

use std::time::Duration;

/// Returns the CPU time that the current thread has used.
#[cfg(unix)]
pub(crate) fn thread_cpu() -> Duration {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    let seconds = u64::try_from(now.tv_sec).unwrap_or_default();
    let nanos = u32::try_from(now.tv_nsec).unwrap_or_default();
    Duration::new(seconds, nanos)
}

/// Returns elapsed time, as a fallback for thread CPU time. It includes time spent waiting.
#[cfg(not(unix))]
pub(crate) fn thread_cpu() -> Duration {
    std::time::UNIX_EPOCH.elapsed().unwrap_or_default()
}
