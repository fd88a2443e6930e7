//! Executes a run on a thread and runtime of its own (R24).
//!
//! Pogo cannot see the tasks that application code spawns through tokio. Dropping the run's runtime drops them all and waits
//! for its blocking work. The thread sends the exit notice only after that.

use std::{
    future::pending,
    io,
    sync::{Arc, mpsc},
    thread,
    time::Duration,
};

use futures_util::FutureExt;
use pogo_core::node::ExitReason;
use tokio::{
    runtime::{Builder, Runtime},
    time::sleep,
};

use super::{
    fence::Fence,
    kinds::Runnable,
    run::{ExitNotice, Run},
};

const THREAD_NAME: &str = "pogo-isolated";
/// The resolution of tokio's timers.
const SHORTEST_SLEEP: Duration = Duration::from_millis(1);

/// Starts the thread of a run. The thread is detached, so it does not delay the exit of the process.
pub(super) fn spawn(mut exit: ExitNotice, kind: Arc<dyn Runnable>) {
    // A failed spawn drops its closure, which must not send the exit notice before that has the error.
    let (sender, receiver) = mpsc::sync_channel(1);
    let thread = thread::Builder::new().name(THREAD_NAME.to_owned()).spawn(move || {
        if let Ok(exit) = receiver.recv() {
            execute(exit, &*kind);
        }
    });

    match thread {
        Ok(_detached) => drop(sender.send(exit)),
        Err(error) => exit.reason = unavailable("a thread", &error),
    }
}

fn execute(mut exit: ExitNotice, kind: &dyn Runnable) {
    let run = Arc::clone(&exit.run);
    let runtime = match build_runtime(&run) {
        Ok(runtime) => runtime,
        Err(error) => {
            exit.reason = unavailable("a runtime", &error);
            return;
        }
    };
    run.control().rare().own_runtime = Some(runtime.handle().clone());

    // The child is the root future. Once that is woken, tokio polls it before the next task.
    exit.reason = runtime.block_on(async {
        tokio::select! {
            biased;
            never = wake_at_deadline(run.fence.as_ref()) => never,
            reason = Arc::clone(&run).run_to_end(kind) => reason,
        }
    });

    let tasks = run.end();
    // The handle would keep the runtime's file descriptors open for as long as any `ChildContext` exists.
    run.control().rare().own_runtime = None;
    drop(runtime);

    if let Some(tasks) = tasks {
        // The runtime has dropped every task, so this only collects their failures.
        run.stop_tasks(tasks, &mut exit.reason).now_or_never();
    }
}

/// Builds a runtime that polls none of its tasks after the run's deadline.
fn build_runtime(run: &Arc<Run>) -> io::Result<Runtime> {
    let fence = run.fence.clone();
    let run = Arc::downgrade(run);
    let mut builder = fenced_builder(move || {
        if fence.as_ref().is_some_and(Fence::is_past)
            && let Some(run) = run.upgrade()
        {
            run.update(|_| {});
        }
    });
    builder.thread_name(THREAD_NAME).build()
}

/// Returns the builder of a runtime whose root future can end it before any task is polled past a deadline.
///
/// The root future must have a timer for the deadline. Tokio's clock stands still while the machine is suspended, so
/// `wake_if_past` is also called whenever the thread wakes.
pub(super) fn fenced_builder(wake_if_past: impl Fn() + Send + Sync + 'static) -> Builder {
    let mut builder = Builder::new_current_thread();
    // Checking the timers after every task lets the root future act before the next one.
    builder.enable_all().event_interval(1).on_thread_unpark(wake_if_past);
    builder
}

/// Wakes the root future at each deadline, so that it checks the fence. The driver may be too late after a pause of the process.
async fn wake_at_deadline(fence: Option<&Fence>) -> ! {
    let Some(fence) = fence else { pending().await };
    loop {
        sleep(fence.valid_for().max(SHORTEST_SLEEP)).await;
    }
}

fn unavailable(what: &str, error: &io::Error) -> ExitReason {
    ExitReason::Unstartable(format!(
        "the operating system could not provide {what} for the isolated run: {error}"
    ))
}
