//! [`Run`], the interface between one run of a job and its scheduler.

use std::{
    collections::VecDeque,
    panic::AssertUnwindSafe,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::SystemTime,
};

use futures_util::FutureExt as _;
use pogo_core::id::FencingToken;
use pogo_runtime::{
    BlockingError, ChildContext, Exit, Stopped, Supervisor,
    internal::{error_text, is_customers},
};
use tokio::sync::{SetOnce, watch};

use crate::{ScheduleState, machine::End, record::shorten};

/// The number of lines of output that are kept.
const OUTPUT_LINES: usize = 20;

/// An error, with its reason, that marks a run as interrupted instead of failed. The run is then
/// repeated as [`retry`](crate::Schedule::retry) describes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Interrupted(pub String);

/// A handle to one run of a job. It is cheap to clone.
#[derive(Debug, Clone)]
pub struct Run(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    due: SystemTime,
    attempt: u32,
    /// Only immutable parts of the context are read.
    cx: AssertUnwindSafe<ChildContext<ScheduleState>>,
    /// The wrapper keeps [`Run`] unwind safe. A panic cannot leave this flag half set.
    stop: AssertUnwindSafe<SetOnce<()>>,
    has_seen_stop: AtomicBool,
    /// Set when the job's future must be dropped, although the run continues until its closures have returned.
    cancel: AssertUnwindSafe<SetOnce<()>>,
    /// Each blocking closure holds a receiver. No value is ever sent.
    closures: AssertUnwindSafe<watch::Sender<()>>,
    output: Mutex<VecDeque<String>>,
}

impl Run {
    pub(crate) fn new(due: SystemTime, attempt: u32, cx: ChildContext<ScheduleState>) -> Self {
        let (stop, has_seen_stop, cancel, closures, output) = Default::default();
        Self(Arc::new(Shared {
            due,
            attempt,
            cx: AssertUnwindSafe(cx),
            stop,
            has_seen_stop,
            cancel,
            closures,
            output,
        }))
    }

    /// Returns the due time, or the time of the trigger. A repeated run has the same value, so it
    /// can serve as an idempotency key.
    pub fn due(&self) -> SystemTime {
        self.0.due
    }

    /// Returns the key of the row that is due, in a job of [`cron_from`](crate::BuilderExt::cron_from).
    ///
    /// That is the child's id without the job's name. It is empty in a job of `cron`.
    pub fn key(&self) -> &str {
        let spec = self.0.cx.spec();
        let id = spec.id.as_str();
        id.strip_prefix(spec.kind.as_str()).map_or(id, |key| key.strip_prefix('/').unwrap_or(key))
    }

    /// Returns the number of this [attempt](crate::Schedule::attempts), starting at 1.
    pub fn attempt(&self) -> u32 {
        self.0.attempt
    }

    /// Returns the job's [fencing token](ChildContext::token), if it runs in strict mode.
    pub fn token(&self) -> Option<FencingToken> {
        self.0.cx.token()
    }

    /// Returns a handle to this member, for example to call an entity.
    ///
    /// # Errors
    /// As [`ChildContext::supervisor`].
    pub fn supervisor(&self) -> Result<Supervisor<()>, Stopped> {
        self.0.cx.supervisor()
    }

    /// Waits until the time limit, the overlap policy or a stop of the child asks the run to end.
    /// The job's future is dropped if it then outlasts the child's grace period.
    ///
    /// Once this method has returned, the run no longer counts as succeeded.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn stopping(&self) {
        self.0.stop.wait().await;
        self.0.has_seen_stop.store(true, Ordering::Relaxed);
    }

    /// Calls `work` on a thread for blocking work, like [`ChildContext::spawn_blocking`]. This run ends only after the closure, even
    /// past its time limit, so the next run does not overlap it.
    ///
    /// # Errors
    /// As [`ChildContext::spawn_blocking`].
    ///
    /// # Cancel safety
    /// This call queues the closure, and dropping the future does not cancel it.
    pub fn spawn_blocking<F, T>(
        &self,
        work: F,
    ) -> impl Future<Output = Result<T, BlockingError>> + Send + use<F, T>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        let guard = self.0.closures.subscribe();
        self.0.cx.spawn_blocking(move || {
            let _guard = guard;
            work()
        })
    }

    /// Runs `future` so that the tasks and connections that it creates belong to the application, like [`ChildContext::shared`].
    ///
    /// # Cancel safety
    /// This method is as cancel safe as `future`.
    pub fn shared<F: IntoFuture>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        self.0.cx.shared(future)
    }

    /// Adds lines of output. If the run does not succeed, the history keeps its last 20 lines, each
    /// cut to 200 bytes.
    pub fn log(&self, text: &str) {
        let mut output = self.output();
        for line in text.lines() {
            if output.len() == OUTPUT_LINES {
                output.pop_front();
            }
            output.push_back(shorten(line));
        }
    }

    pub(crate) fn request_stop(&self) {
        // A repeated request has no effect.
        let _repeated = self.0.stop.set(());
    }

    /// Returns whether a blocking closure is queued or executing.
    pub(crate) fn has_closures(&self) -> bool {
        !self.0.closures.is_closed()
    }

    /// Makes [`execute`](Self::execute) drop the job's future.
    pub(crate) fn cancel(&self) {
        let _repeated = self.0.cancel.set(());
    }

    pub(crate) fn output(&self) -> MutexGuard<'_, VecDeque<String>> {
        self.0.output.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs the job's future, and then waits for its blocking closures.
    pub(crate) async fn execute(self, job: impl Future<Output = Exit>) -> End {
        let end = tokio::select! {
            biased;
            () = self.0.cancel.wait() => End::Stopped,
            end = self.classify(job) => end,
        };
        self.0.closures.closed().await;
        end
    }

    /// Runs the job's future and classifies its result.
    async fn classify(&self, job: impl Future<Output = Exit>) -> End {
        match AssertUnwindSafe(job).catch_unwind().await {
            Ok(Ok(())) if self.0.has_seen_stop.load(Ordering::Relaxed) => End::Stopped,
            Ok(Ok(())) => End::Completed,
            Ok(Err(error)) if error.is::<Interrupted>() => End::Interrupted(error.to_string()),
            Ok(Err(error)) if is_customers(&*error) => End::FailedForCustomer(error_text(&*error)),
            Ok(Err(error)) => End::Failed(error_text(&*error)),
            Err(panic) => {
                let text = panic.downcast_ref::<String>().map(String::as_str);
                let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
                End::Failed(format!("panicked: {}", text.unwrap_or("no message")))
            }
        }
    }
}
