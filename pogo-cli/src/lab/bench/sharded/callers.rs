//! Concurrent callers, each of which waits for a reply before its next call.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use pogo::ChildError;
use tokio::task::JoinSet;

/// When a phase ends.
#[derive(Debug, Clone, Copy)]
pub(super) enum Limit {
    Calls(u32),
    Time(Duration),
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Phase {
    pub(super) calls: u32,
    pub(super) per_second: f64,
}

/// Repeats `call` for each of `callers`. Its second argument numbers the calls of all callers.
pub(super) async fn run<C, F>(
    callers: Vec<C>,
    limit: Limit,
    call: impl Fn(C, u32) -> F + Copy + Send + 'static,
) -> Result<Phase, ChildError>
where
    C: Clone + Send + 'static,
    F: Future<Output = Result<(), ChildError>> + Send,
{
    let began = Instant::now();
    let advance = move |number: u32| match limit {
        Limit::Calls(count) => (number < count).then_some(number + 1),
        Limit::Time(time) => (number == 0 || began.elapsed() < time).then_some(number + 1),
    };

    let next = Arc::new(AtomicU32::new(0));
    let mut tasks = JoinSet::new();
    for caller in callers {
        let next = Arc::clone(&next);
        tasks.spawn(async move {
            while let Ok(number) = next.try_update(Relaxed, Relaxed, advance) {
                call(caller.clone(), number).await?;
            }
            Ok::<(), ChildError>(())
        });
    }
    while let Some(result) = tasks.join_next().await {
        result??;
    }

    let calls = next.load(Relaxed);
    Ok(Phase { calls, per_second: f64::from(calls) / began.elapsed().as_secs_f64() })
}
