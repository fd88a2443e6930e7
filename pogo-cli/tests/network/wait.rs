//! Polling helpers that replace fixed sleeps.

use std::{
    fmt::Debug,
    thread,
    time::{Duration, Instant},
};

/// Polling interval.
const TICK: Duration = Duration::from_millis(10);

/// Polls until the closure returns `Ok`. Panics with the last error on timeout.
pub(crate) fn eventually<T, S: Debug>(
    what: &str,
    within: Duration,
    mut poll: impl FnMut() -> Result<T, S>,
) -> T {
    let deadline = Instant::now() + within;
    loop {
        match poll() {
            Ok(found) => return found,
            Err(state) => {
                assert!(
                    Instant::now() < deadline,
                    "timed out after {within:?} waiting until: {what}; last: {state:#?}"
                );
            }
        }
        thread::park_timeout(TICK);
    }
}

/// Polls for `duration` and panics on the first error.
pub(crate) fn throughout<S: Debug>(
    what: &str,
    duration: Duration,
    mut poll: impl FnMut() -> Result<(), S>,
) {
    let end = Instant::now() + duration;
    while Instant::now() < end {
        if let Err(state) = poll() {
            panic!("condition violated: {what}: {state:#?}");
        }
        thread::park_timeout(TICK);
    }
}
