//! Returns the application's worker threads that `block_in_place` has moved to a job's runtime.
//!
//! `block_in_place` passes its worker to a blocking thread of the *current* runtime, which in a job is the job's. The worker stays
//! there, and would look like blocking work that never ends. Calling `block_in_place` on that thread again, outside the job, moves
//! it back. Tokio cannot run a task on a chosen worker, so a search briefly occupies all of them.

use std::{
    sync::{Arc, Condvar, Mutex, PoisonError, Weak},
    thread,
    time::Duration,
};

use tokio::{
    runtime::{Handle, RuntimeFlavor},
    task::{JoinSet, block_in_place},
    time::sleep,
};

use super::{blocking_threads::THREAD_NAME, lock};
use crate::child::run::Run;

/// The delay of the first search. Idle threads for blocking work have stopped by then.
const FIRST_DELAY: Duration = Duration::from_millis(50);
const LONGEST_DELAY: Duration = Duration::from_secs(2);
/// The longest time for which a search occupies a worker.
const SEARCH_TIMEOUT: Duration = Duration::from_millis(10);

/// Searches until `run` has exited, or until no worker is on a job's thread.
pub(super) fn recall(run: &Arc<Run>) {
    if run.runtime.runtime_flavor() == RuntimeFlavor::MultiThread {
        run.runtime.spawn(search_until_done(Arc::downgrade(run)));
    }
}

async fn search_until_done(run: Weak<Run>) {
    let mut delay = FIRST_DELAY;
    loop {
        sleep(delay).await;
        if run.upgrade().is_none_or(|run| run.is_over()) || search().await {
            return;
        }
        delay = (delay * 2).min(LONGEST_DELAY);
    }
}

/// Returns `true` if it has visited every worker, and none had strayed.
async fn search() -> bool {
    let workers = Handle::current().metrics().num_workers();
    let missing = Arc::new((Mutex::new(workers), Condvar::new()));

    let mut visits = JoinSet::new();
    for _ in 0..workers {
        let missing = Arc::clone(&missing);
        visits.spawn(async move { visit(&missing.0, &missing.1) });
    }

    let mut is_done = true;
    while let Some(visit) = visits.join_next().await {
        is_done &= visit.unwrap_or(false);
    }
    is_done
}

/// Occupies this worker until no visit is `missing`, so that each visit gets another worker.
fn visit(missing: &Mutex<usize>, arrived: &Condvar) -> bool {
    let mut missing = lock(missing);
    *missing -= 1;
    arrived.notify_all();
    let (missing, wait) = arrived
        .wait_timeout_while(missing, SEARCH_TIMEOUT, |missing| *missing > 0)
        .unwrap_or_else(PoisonError::into_inner);
    drop(missing);

    if thread::current().name() == Some(THREAD_NAME) {
        // This thread keeps the worker unless another one takes it meanwhile.
        block_in_place(|| thread::park_timeout(SEARCH_TIMEOUT));
        return false;
    }
    !wait.timed_out()
}
