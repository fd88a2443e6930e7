//! Raises the agent's open-file limit (`RLIMIT_NOFILE`).
//!
//! Each child needs file descriptors, and the soft limit is often only 1024. The agent raises it to
//! the hard limit. On Linux, programs get the original limit, because some break above 1024.

#[cfg(unix)]
static ORIGINAL_LIMIT: std::sync::OnceLock<u64> = std::sync::OnceLock::new();

/// Raises the soft limit to the hard limit.
#[cfg(unix)]
pub(super) fn raise_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    let limit = getrlimit(Resource::Nofile);
    let Some(given) = limit.current.filter(|_| limit.current != limit.maximum) else { return };
    match setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }) {
        Ok(()) => drop(ORIGINAL_LIMIT.set(given)),
        // Continue with the current limit.
        Err(error) => tracing::warn!(%error, given, "failed to raise the open-file limit"),
    }
}

/// Does nothing: this platform has no such limit.
#[cfg(not(unix))]
pub(super) const fn raise_limit() {}

/// Returns the original soft limit, if it was raised.
#[cfg(target_os = "linux")]
pub(crate) fn given() -> Option<u64> {
    ORIGINAL_LIMIT.get().copied()
}

/// Sets the soft limit and leaves the hard limit unchanged.
#[cfg(target_os = "linux")]
pub(crate) fn limit(most: u64) -> std::io::Result<()> {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    let limit = getrlimit(Resource::Nofile);
    Ok(setrlimit(Resource::Nofile, Rlimit { current: Some(most), ..limit })?)
}
