//! Blocking closures that belong to a run (R24).
//!
//! A closure cannot be aborted, and can outlive the run's task and its runtime. Each closure therefore holds a guard. If guards
//! remain when the task ends, the last one sends the exit notice.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use futures_util::FutureExt;
use pogo_core::node::ExitReason;
use tokio::{runtime::Handle, sync::oneshot};

use super::{
    context::ChildContext,
    fence::Fence,
    reason::panic_text,
    run::{Execution, ExitNotice, Run},
    subtasks::OnFailure,
};
use crate::messages::problem::Topic;

/// The error returned by [`ChildContext::spawn_blocking`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BlockingError {
    /// The closure panicked with this message.
    #[error("the blocking work panicked: {0}")]
    Panicked(String),
    /// The closure was not called, because the run had ended or had passed its deadline.
    #[error("the blocking work was not started, because its run has ended")]
    NotStarted,
}

/// The blocking closures of one run.
#[derive(Debug, Default)]
pub(super) struct Closures {
    /// The number of closures that are queued or executing.
    pub(super) count: usize,
    /// The reason of an exit that waits for them.
    pub(super) deferred_exit: Option<ExitReason>,
}

/// # Run blocking work
impl<S> ChildContext<S> {
    /// Calls `work` on a thread for blocking work, and returns a future of its result. The run ends only after the closure,
    /// so no later run overlaps it. Tokio's `spawn_blocking` gives a weaker guarantee, and only in a [job](crate::Builder::share_runtime).
    ///
    /// Pogo cannot interrupt the closure. Keep each call shorter than the child's grace period:
    ///
    /// | Event | Result |
    /// |---|---|
    /// | The child is asked to stop | The closure may use the grace period. One second later, the child is [`Stuck`](pogo_core::node::Status::Stuck) until the closure returns |
    /// | The child's future ends without a stop request | The child is `Stuck` if the closure takes more than another second |
    /// | The member loses its lease or quorum, or shuts down while the child is stuck | If the child is a singleton, strict or quorum child, [the process aborts](crate::Builder::never_abort) before a successor starts, unless the closure has returned |
    /// | `main` returns | Tokio waits for the closure, unless the kind is [isolated](crate::Builder::isolate) |
    ///
    /// The simulator has no threads. It calls the closure in a task of the run, so the closure must not wait for another task.
    ///
    /// # Errors
    /// Returns [`BlockingError`] if the closure panics. It also does so if the child's future has ended before a thread takes
    /// the closure, which is then never called.
    ///
    /// # Cancel safety
    /// This call queues the closure, and dropping the future does not cancel it. A later panic is then logged and counted.
    ///
    /// # Examples
    /// ```
    /// # use pogo_runtime::{ChildContext, Exit};
    /// # fn export_batch() -> std::io::Result<()> { Ok(()) }
    /// async fn export(cx: ChildContext) -> Exit {
    ///     loop {
    ///         cx.spawn_blocking(export_batch).await??;
    ///     }
    /// }
    /// ```
    pub fn spawn_blocking<F, T>(
        &self,
        work: F,
    ) -> impl Future<Output = Result<T, BlockingError>> + Send + use<S, F, T>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        let (sender, result) = oneshot::channel();
        self.run.spawn_blocking(Box::new(move |run| {
            let result = catch_unwind(AssertUnwindSafe(work)).map_err(|panic| panic_text(&*panic));
            if let Err(Err(text)) = sender.send(result) {
                run.report(Topic::TaskFailed, 1, ExitReason::Panicked(text).to_string());
            }
        }));

        result.map(|received| match received {
            Ok(result) => result.map_err(BlockingError::Panicked),
            Err(_dropped) => Err(BlockingError::NotStarted),
        })
    }
}

type Work = Box<dyn FnOnce(&Run) + Send>;

impl Run {
    fn spawn_blocking(self: &Arc<Self>, work: Work) {
        if self.execution == Execution::Simulated {
            let run = Arc::clone(self);
            let task = async move {
                work(&run);
                Ok(())
            };
            return self.spawn(task, OnFailure::Report);
        }

        let runtime = {
            let mut control = self.control();
            if control.has_ended() {
                return;
            }
            control.rare().closures.count += 1;
            self.runtime_for_tasks(&control)
        };

        // The lock must be free here, because a runtime that has shut down drops the guard at once.
        let queued = Queued { work, guard: Guard(Arc::clone(self)) };
        let span = self.span();
        runtime.spawn_blocking(move || span.in_scope(|| queued.call()));
    }
}

/// A closure that waits for a thread. The order of the fields makes sure that it is dropped before its guard.
struct Queued {
    work: Work,
    guard: Guard,
}

impl Queued {
    fn call(self) {
        let run = &self.guard.0;
        let _calling = run.closure_calls.enter();
        let is_past_deadline = run.fence.as_ref().is_some_and(Fence::is_past);
        if !is_past_deadline && !run.control().has_ended() {
            let job_runtime = run.job_runtime();
            let _entered = job_runtime.as_ref().map(Handle::enter);
            (self.work)(run);
        }
    }
}

/// Delays the exit of a run.
struct Guard(Arc<Run>);

impl Drop for Guard {
    fn drop(&mut self) {
        let mut control = self.0.control();
        let closures = &mut control.rare().closures;
        closures.count -= 1;
        let exit = closures.deferred_exit.take_if(|_| closures.count == 0);
        drop(control);

        if let Some(reason) = exit {
            drop(ExitNotice { run: Arc::clone(&self.0), reason });
        }
    }
}
