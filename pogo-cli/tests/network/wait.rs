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
    mut look: impl FnMut() -> Result<T, S>,
) -> T {
    let deadline = Instant::now() + within;
    loop {
        match look() {
            Ok(found) => return found,
            Err(state) => {
                assert!(
                    Instant::now() < deadline,
                    "not within {within:?}: {what}; last: {state:#?}"
                );
            }
        }
        thread::park_timeout(TICK);
    }
}

/// Polls for `duration` and panics on the first error.
pub(crate) fn throughout<S: Debug>(
    what: &str,
    lasts: Duration,
    mut look: impl FnMut() -> Result<(), S>,
) {
    let end = Instant::now() + lasts;
    while Instant::now() < end {
        if let Err(state) = look() {
            panic!("it does not hold that {what}: {state:#?}");
        }
        thread::park_timeout(TICK);
    }
}
