//! Counts the threads for blocking work of a job's runtime. Stable tokio has no metric for that work.

use std::{sync::Arc, time::Duration};

use tokio::runtime::Builder;

use super::{Shared, lock};

pub(super) const THREAD_NAME: &str = "pogo-job-work";
/// How long an idle thread waits for more work. It counts as busy meanwhile, and delays the exit of the job's last run.
const KEEP_ALIVE: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
pub(super) struct BlockingThreads {
    /// The threads that tokio has requested, and that have not started. The operating system may have refused them.
    pub(super) requested: usize,
    pub(super) running: usize,
}

/// Makes the runtime of `builder` keep the counts in `shared`.
pub(super) fn count(builder: &mut Builder, shared: &Arc<Shared>) {
    builder.thread_keep_alive(KEEP_ALIVE);

    // Tokio asks for the name before `spawn_blocking` returns, so no work is ever unaccounted for.
    let counts = Arc::clone(shared);
    builder.thread_name_fn(move || {
        lock(&counts.state).blocking_threads.requested += 1;
        THREAD_NAME.to_owned()
    });

    let counts = Arc::clone(shared);
    builder.on_thread_start(move || {
        let threads = &mut lock(&counts.state).blocking_threads;
        threads.requested = threads.requested.saturating_sub(1);
        threads.running += 1;
    });

    let counts = Arc::clone(shared);
    builder.on_thread_stop(move || {
        lock(&counts.state).blocking_threads.running -= 1;
        counts.changed.notify_one();
    });
}
