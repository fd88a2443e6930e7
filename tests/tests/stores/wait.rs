//! Polling helpers that replace fixed sleeps.

use std::{fmt::Debug, time::Duration};

use tokio::time::{Instant, interval};

/// Polling interval.
const TICK: Duration = Duration::from_millis(20);

/// Polls until the closure returns `Ok`. Panics with the last error on timeout.
pub(crate) async fn eventually<T, S: Debug, F: Future<Output = Result<T, S>>>(
    what: &str,
    within: Duration,
    mut look: impl FnMut() -> F,
) -> T {
    let deadline = Instant::now() + within;
    let mut ticks = interval(TICK);
    loop {
        ticks.tick().await;
        match look().await {
            Ok(found) => return found,
            Err(state) => assert!(
                Instant::now() < deadline,
                "not within {within:?}: {what}; last: {state:#?}"
            ),
        }
    }
}

/// Polls for `duration` and panics on the first error.
pub(crate) async fn throughout<S: Debug>(
    what: &str,
    lasts: Duration,
    mut look: impl FnMut() -> Result<(), S>,
) {
    let end = Instant::now() + lasts;
    let mut ticks = interval(TICK);
    while Instant::now() < end {
        ticks.tick().await;
        if let Err(state) = look() {
            panic!("it does not hold that {what}: {state:#?}");
        }
    }
}
