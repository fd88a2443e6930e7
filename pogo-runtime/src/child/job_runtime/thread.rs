//! The thread that drives a job's runtime, and decides when to close it.

use std::{
    io,
    sync::{Arc, Weak, atomic::Ordering, mpsc},
    thread,
    time::Duration,
};

use pogo_core::{id::Kind, invisible::Escaped};
use tokio::{
    runtime::{Handle, Runtime},
    time::{Instant, timeout},
};

use super::{JobRuntime, Shared, Stage, State, blocking_threads, lock};
use crate::{
    LOG,
    child::{
        fence::{Fence, KILL},
        isolation::fenced_builder,
        run::ExitNotice,
    },
};

const THREAD_NAME: &str = "pogo-job";
/// How long tasks may take to finish by themselves after the last run, such as one that returns a connection to its pool.
const TASK_TIMEOUT: Duration = Duration::from_millis(250);
/// How often the tasks are counted meanwhile.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Starts a runtime for the job `kind`. Its thread is detached, so it does not delay the exit of the process.
pub(super) fn start(kind: &Kind) -> io::Result<JobRuntime> {
    // A failed spawn drops its closure, and dropping a runtime would panic in the caller's task.
    let (sender, receiver) = mpsc::sync_channel(1);
    let kind = kind.clone();
    thread::Builder::new().name(THREAD_NAME.to_owned()).spawn(move || {
        if let Ok((runtime, job)) = receiver.recv() {
            drive(runtime, &job, &kind);
        }
    })?;

    let shared = Arc::default();
    let runtime = build(&shared)?;
    let job = JobRuntime { handle: runtime.handle().clone(), shared };
    // The thread is waiting, so this cannot fail.
    drop(sender.send((runtime, job.clone())));
    Ok(job)
}

fn build(shared: &Arc<Shared>) -> io::Result<Runtime> {
    let watched = Arc::clone(shared);
    let mut builder = fenced_builder(move || {
        if alive_tasks() > 0 && lock(&watched.state).time_left().is_some_and(|left| left.is_zero())
        {
            watched.changed.notify_one();
        }
    });

    blocking_threads::count(&mut builder, shared);
    builder.build()
}

fn drive(runtime: Runtime, job: &JobRuntime, kind: &Kind) {
    let tasks = runtime.block_on(until_closing(&job.shared));
    job.unregister(kind);

    // A late renewal could revive the runs that have just passed their deadline, but not their tasks.
    let runs: Vec<_> = lock(&job.shared.state).runs.values().filter_map(Weak::upgrade).collect();
    for run in runs {
        run.update(|control| control.lacks_runtime = true);
    }

    if tasks > 0 {
        tracing::warn!(
            target: LOG,
            kind = %Escaped(kind),
            tasks,
            "cancelling the tasks that the job has spawned through tokio; if they serve a client that other code uses too, \
             call that client in `cx.shared`"
        );
    }
    drop(runtime);

    let mut state = lock(&job.shared.state);
    state.stage = Stage::Closed;
    let exit = state.release();
    drop(state);
    drop(exit);
}

/// The runtime's root future. Once it is woken, tokio polls it before the next task. Returns the number of tasks that remain.
async fn until_closing(shared: &Shared) -> usize {
    loop {
        shared.wakes.fetch_add(1, Ordering::Relaxed);

        let (wait, exit) = {
            let mut state = lock(&shared.state);
            match state.next_step() {
                Step::Wait(time) => (time, None),
                Step::BecomeIdle => (None, state.release()),
                Step::Close => {
                    state.stage = Stage::Closing;
                    return alive_tasks();
                }
            }
        };
        drop(exit);

        match wait {
            Some(time) => drop(timeout(time, shared.changed.notified()).await),
            None => shared.changed.notified().await,
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Step {
    /// Waits for a change, for at most this time.
    Wait(Option<Duration>),
    BecomeIdle,
    Close,
}

impl State {
    fn next_step(&mut self) -> Step {
        // A thread for blocking work cannot stop under this lock, so the tasks that it has spawned are counted.
        let has_tasks = alive_tasks() > 0;
        let left = self.time_left();

        if self.exit.is_none() {
            return match left {
                Some(Duration::ZERO) if has_tasks => Step::Close,
                Some(Duration::ZERO) | None => Step::Wait(None),
                Some(left) => Step::Wait(Some(left)),
            };
        }

        if !has_tasks && self.blocking_threads.requested == 0 {
            if self.blocking_threads.running == 0 {
                return Step::BecomeIdle;
            }

            // Blocking work can still spawn a task.
            let left = left.filter(|left| !left.is_zero());
            return Step::Wait(Some(left.unwrap_or(TASK_TIMEOUT).min(TASK_TIMEOUT)));
        }

        let waited = self.waits_since.get_or_insert_with(Instant::now).elapsed();
        if waited >= TASK_TIMEOUT || left.is_some_and(|left| left <= KILL) {
            Step::Close
        } else {
            Step::Wait(Some(POLL_INTERVAL))
        }
    }

    /// Returns the time until the deadline of the runs, if they have one.
    fn time_left(&self) -> Option<Duration> {
        self.user.as_ref()?.fence.as_ref().map(Fence::valid_for)
    }

    /// Forgets the user, whose fence would keep its lease alive. Returns the exit that has waited.
    fn release(&mut self) -> Option<ExitNotice> {
        self.user = None;
        self.exit.take()
    }
}

fn alive_tasks() -> usize {
    Handle::current().metrics().num_alive_tasks()
}
