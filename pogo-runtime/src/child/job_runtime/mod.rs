//! The runtime that owns what a job spawns or opens through tokio (R24).
//!
//! The job's function stays on the application's runtime, but each of its polls enters this one. Pogo cannot see the tasks that
//! the function spawns, and only closing their runtime ends them. The runtime may also serve the sockets of a shared pool, so it is
//! closed only if tasks remain on it. Otherwise it becomes idle, and the job's next run uses it again.

mod blocking_threads;
mod stray_workers;
mod thread;

use std::{
    collections::BTreeMap,
    future::poll_fn,
    io,
    pin::pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicU32, Ordering},
    },
};

use pogo_core::id::{Kind, RunId};
use tokio::{
    runtime::Handle,
    sync::{Notify, mpsc::UnboundedSender},
    time::Instant,
};

use self::blocking_threads::BlockingThreads;
use super::{
    context::ChildContext,
    fence::Fence,
    run::{ExitNotice, Run},
};
use crate::messages::notice::Notice;

/// The open runtimes of each job. They belong to the process, because a shared pool can outlive a member.
static RUNTIMES: Mutex<BTreeMap<Kind, Vec<JobRuntime>>> = Mutex::new(BTreeMap::new());

/// A handle to a runtime of one job.
#[derive(Debug, Clone)]
pub(super) struct JobRuntime {
    handle: Handle,
    shared: Arc<Shared>,
}

/// What the runs share with the runtime's thread.
#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    /// Wakes the runtime's root future.
    changed: Notify,
    /// The number of times that the root future has woken.
    wakes: AtomicU32,
}

#[derive(Debug, Default)]
struct State {
    stage: Stage,
    /// `None` while the runtime is idle.
    user: Option<User>,
    runs: BTreeMap<RunId, Weak<Run>>,
    /// The exit of the last run, which waits for the work that remains.
    exit: Option<ExitNotice>,
    /// When the thread first saw that exit.
    waits_since: Option<Instant>,
    blocking_threads: BlockingThreads,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Open,
    /// The tasks are being dropped, and blocking work may still execute.
    Closing,
    Closed,
}

/// What all runs on one runtime have in common. Closing it at the deadline of one run therefore harms no other.
#[derive(Debug)]
struct User {
    /// Identifies the member.
    driver: UnboundedSender<Notice>,
    fence: Option<Fence>,
}

impl User {
    fn includes(&self, run: &Run) -> bool {
        let has_same_deadline = match (&self.fence, &run.fence) {
            (Some(fence), Some(other)) => fence.expires_with(other),
            (fence, other) => fence.is_none() && other.is_none(),
        };
        has_same_deadline && self.driver.same_channel(&run.notices)
    }
}

impl JobRuntime {
    /// Adds `run` to the runtime that its job uses on its member, or else to an idle or a new one.
    pub(super) fn join(run: &Arc<Run>) -> io::Result<Self> {
        let mut all = lock(&RUNTIMES);
        let runtimes = all.entry(run.start.spec.kind.clone()).or_default();

        let in_use = |user: Option<&User>| user.is_some_and(|user| user.includes(run));
        let existing = runtimes
            .iter()
            .find(|runtime| runtime.add_if(run, in_use))
            .or_else(|| runtimes.iter().find(|runtime| runtime.add_if(run, |user| user.is_none())));
        if let Some(runtime) = existing {
            return Ok(runtime.clone());
        }

        let runtime = thread::start(&run.start.spec.kind)?;
        runtime.add_if(run, |_| true);
        runtimes.push(runtime.clone());
        Ok(runtime)
    }

    /// Adds `run` if the runtime is open, and `suits` accepts its user.
    fn add_if(&self, run: &Arc<Run>, suits: impl FnOnce(Option<&User>) -> bool) -> bool {
        let mut state = lock(&self.shared.state);
        if state.stage != Stage::Open || !suits(state.user.as_ref()) {
            return false;
        }

        if state.runs.is_empty() {
            state.user = Some(User { driver: run.notices.clone(), fence: run.fence.clone() });
            state.waits_since = None;
            self.shared.changed.notify_one();
        }
        state.runs.insert(run.start.run, Arc::downgrade(run));

        // The work that another worker has left can no longer be told from that of the new one.
        let exit = state.exit.take();
        drop(state);
        drop(exit);
        true
    }

    /// Removes the run of `exit`. If it is the last one, the exit waits until the job's work has ended.
    pub(super) fn leave(&self, exit: ExitNotice) {
        let mut state = lock(&self.shared.state);
        state.runs.remove(&exit.run.start.run);
        if !state.runs.is_empty() || state.stage == Stage::Closed {
            drop(state);
            return drop(exit);
        }

        let run = Arc::clone(&exit.run);
        let has_threads = state.blocking_threads.requested + state.blocking_threads.running > 0;
        state.exit = Some(exit);
        drop(state);

        self.shared.changed.notify_one();
        if has_threads {
            stray_workers::recall(&run);
        }
    }

    /// See [`Run::probe_task_thread`].
    pub(super) fn probe(&self) -> Option<u32> {
        let wakes = self.shared.wakes.load(Ordering::Relaxed);
        self.shared.changed.notify_one();
        (lock(&self.shared.state).stage == Stage::Open).then_some(wakes)
    }

    pub(super) const fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Forgets a runtime that is closing.
    fn unregister(&self, kind: &Kind) {
        if let Some(runtimes) = lock(&RUNTIMES).get_mut(kind) {
            runtimes.retain(|runtime| !Arc::ptr_eq(&runtime.shared, &self.shared));
        }
    }
}

/// Polls `future` with `runtime` as tokio's current runtime.
pub(super) async fn within<F: Future>(runtime: Handle, future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|task| {
        let _entered = runtime.enter();
        future.as_mut().poll(task)
    })
    .await
}

/// # Use a client that outlives the job
impl<S> ChildContext<S> {
    /// Runs `future` so that the tasks and connections that it creates belong to the application, and not to this job.
    ///
    /// What a job spawns through tokio [ends with the job](crate::Builder::share_runtime). That includes the connection
    /// tasks of a client that the job shares with other code, such as a `reqwest::Client` or a Redis connection that is opened on
    /// first use. Wrap each call of such a client in this method. A sqlx pool does not need it.
    ///
    /// The future itself is still part of the run, and a stop cancels it.
    ///
    /// # Cancel safety
    /// This method is as cancel safe as `future`.
    ///
    /// # Examples
    /// ```
    /// # use pogo_runtime::{ChildContext, Exit};
    /// # struct Client;
    /// # impl Client { async fn post(&self, _: &str) -> std::io::Result<()> { Ok(()) } }
    /// async fn notify(client: Client, cx: ChildContext) -> Exit {
    ///     loop {
    ///         cx.shared(client.post("/events")).await?;
    ///     }
    /// }
    /// ```
    pub fn shared<F: IntoFuture>(&self, future: F) -> impl Future<Output = F::Output> + use<S, F> {
        within(self.run.runtime.clone(), async { future.await })
    }
}

/// Ignores poisoning, because no update can be left half done.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
