//! Polling that replaces fixed sleeps. The async functions follow tokio's clock, also if it is paused.

use std::{fmt::Debug, time::Duration};

use tokio::time::{Instant, interval};

/// Default polling interval.
const TICK: Duration = Duration::from_millis(20);

/// Polls until the closure returns `Ok`. Panics with the last error on timeout.
pub async fn eventually<T, S: Debug, F: Future<Output = Result<T, S>>>(
    what: &str,
    within: Duration,
    poll: impl FnMut() -> F,
) -> T {
    eventually_every(TICK, what, within, poll).await
}

/// Like [`eventually`], with a polling interval of `tick`.
pub async fn eventually_every<T, S: Debug, F: Future<Output = Result<T, S>>>(
    tick: Duration,
    what: &str,
    within: Duration,
    mut poll: impl FnMut() -> F,
) -> T {
    // Calling `retry` would keep the compiler from proving that this future is `Send`.
    let deadline = Instant::now() + within;
    let mut ticks = interval(tick);
    loop {
        ticks.tick().await;
        match poll().await {
            Ok(found) => return found,
            Err(state) if Instant::now() >= deadline => timed_out(what, within, &state),
            Err(_) => {}
        }
    }
}

/// Polls an async closure, which may borrow from its captures, until it returns `Ok`.
///
/// # Errors
/// Returns the last error on timeout.
pub async fn retry<T, S>(
    tick: Duration,
    within: Duration,
    mut poll: impl AsyncFnMut() -> Result<T, S>,
) -> Result<T, S> {
    let deadline = Instant::now() + within;
    let mut ticks = interval(tick);
    loop {
        ticks.tick().await;
        let result = poll().await;
        if result.is_ok() || Instant::now() >= deadline {
            return result;
        }
    }
}

/// Yields to the runtime until the condition is true. Panics on timeout.
pub async fn yield_until(what: &str, within: Duration, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + within;
    while !holds() {
        if Instant::now() >= deadline {
            timed_out(what, within, &false);
        }
        tokio::task::yield_now().await;
    }
}

/// Polls for `duration` and panics on the first error.
pub async fn throughout<S: Debug>(
    what: &str,
    duration: Duration,
    mut poll: impl FnMut() -> Result<(), S>,
) {
    let end = Instant::now() + duration;
    let mut ticks = interval(TICK);
    while Instant::now() < end {
        ticks.tick().await;
        assert_holds(what, poll());
    }
}

/// Fails the test with the last state that a wait observed.
pub fn timed_out(what: &str, within: Duration, state: &dyn Debug) -> ! {
    panic!("timed out after {within:?} waiting until: {what}; last: {state:#?}")
}

fn assert_holds<S: Debug>(what: &str, result: Result<(), S>) {
    if let Err(state) = result {
        panic!("condition violated: {what}: {state:#?}");
    }
}

/// Polling for tests without a runtime.
pub mod blocking {
    use std::{
        fmt::Debug,
        thread,
        time::{Duration, Instant},
    };

    use super::{assert_holds, timed_out};

    /// Default polling interval.
    const TICK: Duration = Duration::from_millis(10);

    /// Polls until the closure returns `Ok`. Panics with the last error on timeout.
    pub fn eventually<T, S: Debug>(
        what: &str,
        within: Duration,
        poll: impl FnMut() -> Result<T, S>,
    ) -> T {
        eventually_with(|| thread::park_timeout(TICK), what, within, poll)
    }

    /// Like [`eventually`], but calls `pause` between polls.
    pub fn eventually_with<T, S: Debug>(
        pause: impl Fn(),
        what: &str,
        within: Duration,
        mut poll: impl FnMut() -> Result<T, S>,
    ) -> T {
        let deadline = Instant::now() + within;
        loop {
            match poll() {
                Ok(found) => return found,
                Err(state) if Instant::now() >= deadline => timed_out(what, within, &state),
                Err(_) => pause(),
            }
        }
    }

    /// Polls for `duration` and panics on the first error.
    pub fn throughout<S: Debug>(
        what: &str,
        duration: Duration,
        mut poll: impl FnMut() -> Result<(), S>,
    ) {
        let end = Instant::now() + duration;
        while Instant::now() < end {
            assert_holds(what, poll());
            thread::park_timeout(TICK);
        }
    }
}
