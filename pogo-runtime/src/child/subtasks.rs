//! The tasks that a child spawns, and what their failures mean for its run.

use std::{
    any::Any,
    future::{Future, poll_fn},
    panic::AssertUnwindSafe,
    pin::pin,
    sync::{Arc, OnceLock},
};

use futures_util::FutureExt;
use pogo_core::node::ExitReason;
use tokio::{runtime::Handle, task::JoinSet};
use tracing::Instrument;

use super::{
    definition::Exit,
    fence::Fenced,
    reason::{error_text, panic_text, shorten},
    run::Run,
};
use crate::messages::problem::Topic;

/// The tasks of one run.
#[derive(Debug, Default)]
pub(super) struct Subtasks {
    pub(super) running: JoinSet<()>,
    /// The first failure, which ends the run.
    pub(super) failure: Option<Failure>,
    deferred_exit: DeferredExit,
}

/// A place for the guard that sends the run's exit notice. Each task shares it, so the last one drops that guard.
type DeferredExit = Arc<OnceLock<Box<dyn Any + Send + Sync>>>;

impl Subtasks {
    /// Aborts the tasks, and drops `exit` once all of them have been dropped.
    pub(super) fn abort_then_drop(self, exit: impl Any + Send + Sync) {
        drop(self.deferred_exit.set(Box::new(exit)));
    }
}

/// Why a task has ended its run.
#[derive(Debug)]
pub(super) enum Failure {
    LinkedTask(String),
    Watchdog(String),
}

/// What happens if a task panics or returns an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OnFailure {
    Report,
    FailRun,
}

impl Run {
    pub(super) fn spawn(
        self: &Arc<Self>,
        task: impl Future<Output = Exit> + Send + 'static,
        on_failure: OnFailure,
    ) {
        let Some(deferred_exit) = self.share_deferred_exit() else { return };

        let run = Arc::clone(self);
        let job_runtime = self.job_runtime();
        let task = async move {
            let mut task = pin!(AssertUnwindSafe(task).catch_unwind());
            let task = poll_fn(|context| {
                let _polling = run.polls.enter();
                let _entered = job_runtime.as_ref().map(Handle::enter);
                task.as_mut().poll(context)
            });

            let reason = match run.gate.pass(Fenced::new(run.fence.as_ref(), task)).await {
                None | Some(Ok(Ok(()))) => return,
                Some(Ok(Err(error))) => ExitReason::Failed(error_text(&*error)),
                Some(Err(panic)) => ExitReason::Panicked(panic_text(&*panic)),
            };
            run.on_task_failed(reason.to_string(), on_failure);
        };
        let task = task.instrument(self.span()).map(move |()| drop(deferred_exit));

        let mut control = self.control();
        if !control.has_ended() {
            let runtime = self.runtime_for_tasks(&control);
            let running = &mut control.tasks.get_or_insert_default().running;
            // A `JoinSet` keeps each finished task until it is joined.
            while running.try_join_next().is_some() {}
            running.spawn_on(task, &runtime);
        }
    }

    /// Returns `None` if the child's future has ended.
    fn share_deferred_exit(&self) -> Option<DeferredExit> {
        let mut control = self.control();
        if control.has_ended() {
            return None;
        }
        Some(Arc::clone(&control.tasks.get_or_insert_default().deferred_exit))
    }

    fn on_task_failed(&self, reason: String, on_failure: OnFailure) {
        let ends_run =
            on_failure == OnFailure::FailRun && self.fail(Failure::LinkedTask(reason.clone()));
        if !ends_run {
            self.report(Topic::TaskFailed, 1, reason);
        }
    }

    /// Ends the run from one of its tasks. Returns `false` if the run is stopping or has already failed.
    pub(super) fn fail(&self, failure: Failure) -> bool {
        let mut unhandled = Some(failure);
        self.update(|control| {
            // A stopping child is not interrupted, because it could not hand over its state then.
            if control.stop.is_none()
                && let Some(tasks) = control.tasks.as_mut().filter(|tasks| tasks.failure.is_none())
            {
                tasks.failure = unhandled.take();
            }
        });
        unhandled.is_none()
    }

    /// Aborts the tasks of an ended run and waits for them. Updates `reason` if one of them has failed the run.
    ///
    /// The failure is read last. A failing task drops its channels before it records the failure, so
    /// the child may notice that first and return `Ok`.
    pub(super) async fn stop_tasks(&self, mut running: JoinSet<()>, reason: &mut ExitReason) {
        running.abort_all();
        while let Some(ended) = running.join_next().await {
            if let Some(panic) = ended.err().and_then(|error| error.try_into_panic().ok()) {
                let reason = format!("panicked when it was aborted: {}", panic_text(&*panic));
                self.report(Topic::TaskFailed, 1, reason);
            }
        }

        let Some(failure) = self.control().tasks.take().and_then(|tasks| tasks.failure) else {
            return;
        };
        let has_own_failure = !matches!(reason, ExitReason::Normal | ExitReason::Aborted);
        match failure {
            Failure::LinkedTask(text) | Failure::Watchdog(text) if has_own_failure => {
                self.report(Topic::TaskFailed, 1, text);
            }
            Failure::LinkedTask(text) => {
                *reason = ExitReason::Failed(shorten(format!("a linked task {text}")));
            }
            Failure::Watchdog(text) => *reason = ExitReason::Failed(text),
        }
    }
}
