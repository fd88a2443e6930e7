//! Polling helpers that replace fixed sleeps.

use std::{fmt::Debug, time::Duration};

use tokio::time::{Instant, interval};

/// Polling interval.
const TICK: Duration = Duration::from_millis(20);

/// Polls until the closure returns `Ok`. Panics with the last error on timeout.
pub(crate) async fn eventually<T, S: Debug, F: Future<Output = Result<T, S>>>(
    what: &str,
    within: Duration,
    mut poll: impl FnMut() -> F,
) -> T {
    let deadline = Instant::now() + within;
    let mut ticks = interval(TICK);
    loop {
        ticks.tick().await;
        match poll().await {
            Ok(found) => return found,
            Err(state) => assert!(
                Instant::now() < deadline,
                "timed out after {within:?} waiting until: {what}; last: {state:#?}"
            ),
        }
    }
}

/// Polls for `duration` and panics on the first error.
pub(crate) async fn throughout<S: Debug>(
    what: &str,
    duration: Duration,
    mut poll: impl FnMut() -> Result<(), S>,
) {
    let end = Instant::now() + duration;
    let mut ticks = interval(TICK);
    while Instant::now() < end {
        ticks.tick().await;
        if let Err(state) = poll() {
            panic!("condition violated: {what}: {state:#?}");
        }
    }
}
