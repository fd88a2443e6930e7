//! Selects the runtime that owns what each kind spawns through tokio.

use std::collections::BTreeSet;

use pogo_backend::Backends;
use pogo_core::id::Kind;

use super::Builder;
use crate::error::StartError;

/// # End spawned work with its run
impl<B: Backends> Builder<B> {
    /// Gives each run of `kind` its own thread and current-thread tokio runtime, so that everything it spawns ends with the run.
    ///
    /// A singleton does not need this, because its spawned work [ends with it](Self::share_runtime) anyway. Use it for workers whose
    /// tasks must end when one worker restarts or moves, and for a kind of [`kind`](Self::kind) or [`kind_fn`](Self::kind_fn) that spawns through tokio.
    ///
    /// When the future of an isolated run ends, Pogo drops the runtime's tasks and waits for its blocking work. That work has the
    /// time limits of [`ChildContext::spawn_blocking`](crate::ChildContext::spawn_blocking), but never delays the exit of the process.
    /// Threads from `std::thread::spawn` and tasks on another runtime do not belong to the run.
    ///
    /// `kind` is the name passed to [`singleton`](Self::singleton), [`tasks`](Self::tasks), [`tasks_from`](Self::tasks_from), `cron` or
    /// [`kind_fn`](Self::kind_fn), or a [`Child::KIND`](crate::Child::KIND). The order of the calls does not matter. The setting applies only to
    /// this member. [`start`](Self::start) fails if this builder does not register `kind`, or if it is a kind of entity.
    ///
    /// # Limits
    /// * **The child must create its own pools and clients,** or call them in [`ChildContext::shared`](crate::ChildContext::shared). A connection that a shared pool opens inside the run belongs to the
    ///   run's runtime. Its other users stall while the run blocks. They fail when the run ends, even if their write commits.
    /// * Each run costs a thread and a few file descriptors. Its tasks share that thread, and `tokio::task::block_in_place` panics.
    /// * The run uses real time, even if a test has paused the clock of the application's runtime.
    /// * The simulator has no threads, so it isolates nothing.
    ///
    /// # Examples
    /// ```
    /// # use pogo_runtime::{Builder, ChildContext, MemoryOnly};
    /// # async fn consume() {}
    /// # fn example(builder: Builder<MemoryOnly>) -> Builder<MemoryOnly> {
    /// builder
    ///     .tasks("feed", ["orders"], |_: String, _: ChildContext| async { Ok(tokio::spawn(consume()).await?) })
    ///     .isolate("feed")
    /// # }
    /// ```
    pub fn isolate(mut self, kind: &str) -> Self {
        self.isolated.push(kind.to_owned());
        self
    }

    /// Leaves what the job `kind` spawns or opens through tokio on the application's runtime. **Such work then continues after the
    /// job has stopped,** beside its successor.
    ///
    /// By default, each job of [`singleton`](Self::singleton), [`tasks`](Self::tasks), [`tasks_from`](Self::tasks_from) or `cron` has a
    /// runtime on each member. The function runs on the application's runtime, but its tasks, timers and new sockets belong to the job's.
    /// When the job's last run on the member has ended, its exit waits for what remains:
    ///
    /// | What remains | Result |
    /// |---|---|
    /// | Work of tokio's `spawn_blocking` | The exit waits for it, with the time limits of [`ChildContext::spawn_blocking`](crate::ChildContext::spawn_blocking) |
    /// | Tasks that finish within 250 ms, or only sockets | The runtime stays, so the connections of a shared sqlx pool keep working |
    /// | Other tasks | The runtime is closed, which cancels them and breaks its sockets. The log has the number of tasks |
    ///
    /// No task is polled after the deadline of the job's lease or quorum.
    ///
    /// Prefer [`ChildContext::shared`](crate::ChildContext::shared), which exempts single calls. Use this method if the job's tasks need
    /// several threads or `tokio::task::block_in_place`, and end them yourself. [`isolate`](Self::isolate) takes precedence.
    /// [`start`](Self::start) fails if `kind` is not a job of this builder.
    ///
    /// # Limits of the default
    /// * Workers share their job's runtime. Their spawned work ends with a drain or a lost lease, but not when one of them restarts or moves.
    /// * The runtime costs a thread and a few file descriptors. Its tasks share that thread, and `block_in_place` panics in them.
    /// * Threads from `std::thread::spawn`, and tasks that a destructor spawns when Pogo cancels the function, do not belong to the job.
    /// * On `memory://` and in the simulator, every job shares the application's runtime.
    pub fn share_runtime(mut self, kind: &str) -> Self {
        self.sharing_jobs.insert(kind.to_owned());
        self
    }

    /// Returns the jobs that get a runtime.
    pub(super) fn checked_jobs(&self) -> Result<BTreeSet<Kind>, StartError> {
        if let Some(kind) = self.sharing_jobs.difference(&self.jobs).next() {
            let reason = "it is not a job of this builder; use the name that you have passed to `singleton`, `tasks`, \
                          `tasks_from` or `cron`";
            return Err(StartError::KindSetting {
                method: "share_runtime",
                kind: kind.clone(),
                reason: reason.to_owned(),
            });
        }

        self.jobs.difference(&self.sharing_jobs).map(|kind| Ok(Kind::new(kind.as_str())?)).collect()
    }

    /// Validates the arguments of `isolate` against the registered kinds.
    pub(super) fn checked_isolation(&self) -> Result<BTreeSet<Kind>, StartError> {
        self.isolated.iter().map(|kind| self.check_isolated(kind)).collect()
    }

    fn check_isolated(&self, kind: &str) -> Result<Kind, StartError> {
        let registered = self.kinds.iter().find(|(name, _)| name == kind);
        let reason = match registered {
            None => {
                "this builder does not register it; use the name that you have passed to `singleton`, `tasks`, \
                 `tasks_from`, `cron` or `kind_fn`, or the `KIND` of a child"
            }
            Some((_, code)) if code.entity_settings().is_some() => {
                "it is a kind of entity, and each active entity would need a thread; move the work that spawns to a task"
            }
            Some(_) => return Ok(Kind::new(kind)?),
        };
        Err(StartError::Isolation { kind: kind.to_owned(), reason })
    }
}
