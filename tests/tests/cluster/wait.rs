//! Polling helpers that replace fixed sleeps.

use std::{
    fmt::Debug,
    time::{Duration, Instant},
};

use tokio::time::interval;

/// Timeout for any wait, chosen generously for busy machines.
pub(crate) const WITHIN: Duration = Duration::from_secs(20);

/// Polls until the closure returns `Ok`. Panics with the last error on timeout.
pub(crate) async fn eventually<T, S: Debug>(
    what: &str,
    mut poll: impl AsyncFnMut() -> Result<T, S>,
) -> T {
    let deadline = Instant::now() + WITHIN;
    let mut tick = interval(Duration::from_millis(5));
    loop {
        tick.tick().await;
        match poll().await {
            Ok(found) => return found,
            Err(state) => {
                assert!(
                    Instant::now() < deadline,
                    "timed out after {WITHIN:?} waiting until: {what}; last: {state:#?}"
                );
            }
        }
    }
}
