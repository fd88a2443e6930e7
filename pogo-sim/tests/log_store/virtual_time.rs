//! The clock and the seeds of a run.

use std::{
    cell::RefCell,
    env, fmt,
    ops::Range,
    panic::{RefUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use pogo_core::time::{Clock, Now, Timestamp, WallTime};
use pogo_test_support::{by_tier, first_seed};
use tokio::{
    runtime::{Builder, Handle, Runtime},
    time::{Instant, sleep, timeout},
};

pub(crate) const MILLISECOND: Duration = Duration::from_millis(1);
pub(crate) const SECOND: Duration = Duration::from_secs(1);
/// The wall time at the start of every run.
const START_MILLIS: u64 = 1_800_000_000_000;

thread_local! {
    /// The clock of the current run, if it is traced.
    static TRACE_CLOCK: RefCell<Option<Arc<dyn Clock>>> = const { RefCell::new(None) };
}

/// Prints a step of the run if `POGO_SESSION_SEEDS` selects a single seed.
pub(crate) fn trace(step: fmt::Arguments<'_>) {
    if let Some(now) = TRACE_CLOCK.with_borrow(|clock| Some(clock.as_ref()?.now())) {
        println!("{:.3} {step}", now.mono.since(Timestamp::ZERO).as_secs_f64());
    }
}

/// Follows the clock of the runtime on which it has started.
#[derive(Debug)]
pub(crate) struct VirtualClock(Instant, Handle);

impl VirtualClock {
    pub(crate) fn start() -> Arc<dyn Clock> {
        Arc::new(Self(Instant::now(), Handle::current()))
    }
}

impl Clock for VirtualClock {
    fn now(&self) -> Now {
        let _runtime = self.1.enter();
        let elapsed = self.0.elapsed();
        let millis = u64::try_from(elapsed.as_millis()).unwrap();
        Now {
            mono: Timestamp::from_start(elapsed),
            wall: WallTime::from_millis(START_MILLIS + millis),
        }
    }
}

/// Lets virtual time pass.
pub(crate) async fn pass(time: Duration) {
    sleep(time).await;
}

/// Returns the runtime of a new run. Its clock is paused.
pub(crate) fn new_run() -> Runtime {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let is_traced = requested_seeds().is_some_and(|seeds| seeds.count() == 1);

    TRACE_CLOCK.set(runtime.block_on(async { is_traced.then(VirtualClock::start) }));
    runtime
}

/// Runs `test` on a paused clock.
pub(crate) fn run<T>(test: impl Future<Output = T>) -> T {
    new_run().block_on(async { timeout(SECOND * 600, test).await.expect("the run hangs") })
}

/// Runs `count` seeds, or 2,000 in the soak tier.
pub(crate) fn for_each_seed(count: u64, test: impl Fn(u64) + RefUnwindSafe) {
    let seeds =
        requested_seeds().unwrap_or_else(|| first_seed()..first_seed() + by_tier(count, 2_000));
    let failed: Vec<_> =
        seeds.filter(|seed| catch_unwind(|| test(*seed)).is_err()).take(5).collect();

    if let Some(first) = failed.first() {
        panic!(
            "the seeds {failed:?} failed; trace one with POGO_SESSION_SEEDS={first}..{}",
            first + 1
        );
    }
}

fn requested_seeds() -> Option<Range<u64>> {
    let range = env::var("POGO_SESSION_SEEDS").ok()?;
    let parsed = range
        .split_once("..")
        .and_then(|(start, end)| Some(start.parse().ok()?..end.parse().ok()?));
    Some(parsed.expect("POGO_SESSION_SEEDS must be a range, such as 0..100"))
}
