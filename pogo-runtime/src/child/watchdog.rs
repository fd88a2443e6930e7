//! Fails a run that has stopped reporting progress.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::time::sleep;

use super::{
    context::ChildContext,
    job_runtime::within,
    run::{Execution, Run},
    subtasks::Failure,
};

const CHECKS_PER_INTERVAL: u32 = 10;
const SHORTEST_PERIOD: Duration = Duration::from_millis(1);
const LONGEST_PERIOD: Duration = Duration::from_secs(1);

/// Receives a run's reports of progress. [`ChildContext::watchdog`] creates it, and dropping its last clone disarms it.
#[derive(Debug, Clone)]
#[must_use = "dropping the watchdog disarms it"]
pub struct Watchdog {
    has_progressed: Arc<AtomicBool>,
}

impl Watchdog {
    /// Restarts the interval. This only sets a flag, so it can be called for every message.
    #[doc(alias("heartbeat", "feed", "pet"))]
    pub fn progress(&self) {
        self.has_progressed.store(true, Ordering::Relaxed);
    }
}

/// # Detect a hang
impl<S> ChildContext<S> {
    /// Fails this run if it does not call [`Watchdog::progress`] within each `interval`. The child's future is then dropped, and
    /// its restart setting applies.
    ///
    /// Every wait counts, including one for new work or for a [checkpoint](Self::checkpoint). A stop request disarms the watchdog.
    ///
    /// The watchdog checks ten times per interval, and at least once per second. A pause of the whole process counts as one check,
    /// whatever its length. Code that blocks its thread cannot be interrupted, so such a child is unhealthy until it yields.
    ///
    /// # Examples
    /// ```
    /// # use std::time::Duration;
    /// # use pogo_runtime::{ChildContext, Exit};
    /// # async fn poll_broker() -> Exit { Ok(()) }
    /// async fn consume(cx: ChildContext) -> Exit {
    ///     let watchdog = cx.watchdog(Duration::from_secs(30));
    ///     loop {
    ///         tokio::select! {
    ///             _ = cx.stopping() => return Ok(()),
    ///             result = poll_broker() => result?,
    ///         }
    ///         watchdog.progress();
    ///     }
    /// }
    /// ```
    pub fn watchdog(&self, interval: Duration) -> Watchdog {
        let has_progressed = Arc::default();
        let task = watch(Arc::clone(&self.run), Arc::downgrade(&has_progressed), interval);

        if self.run.execution == Execution::Isolated {
            // The run's only thread may be the one that hangs. The task reports its failure like a subtask.
            self.run.control().tasks.get_or_insert_default();
            self.run.runtime.spawn(task);
        } else {
            // The timers of a job's runtime stand still while one of its tasks blocks.
            self.spawn(within(self.run.runtime.clone(), task));
        }
        Watchdog { has_progressed }
    }
}

async fn watch(run: Arc<Run>, has_progressed: Weak<AtomicBool>, interval: Duration) {
    let period = (interval / CHECKS_PER_INTERVAL).clamp(SHORTEST_PERIOD, LONGEST_PERIOD);

    // The loop adds up periods instead of reading the clock, which also advances while the process is paused.
    let mut silence = Duration::ZERO;
    while silence < interval.saturating_add(period) {
        sleep(period).await;

        let flag = has_progressed.upgrade().filter(|_| !run.control().has_ended());
        let Some(flag) = flag else { return };
        silence =
            if flag.swap(false, Ordering::Relaxed) { Duration::ZERO } else { silence + period };
    }

    let reason = format!("the watchdog expired: the child reported no progress for {interval:?}");
    if run.fail(Failure::Watchdog(reason.clone())) {
        // A run that blocks its thread does not end, and must not look healthy meanwhile.
        run.report_health(Some(reason));
    }
}
