//! One run of a child (R24).
//!
//! Every run sends exactly one [`Notice::Exited`], whether it returns, fails, panics, is aborted or
//! loses its runtime. The child's future and the tasks that it spawned are dropped before that
//! notice, and its blocking closures have returned.

use std::{
    collections::VecDeque,
    future::{Future, poll_fn},
    panic::{AssertUnwindSafe, catch_unwind},
    pin::pin,
    sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError},
    task::{Poll, Waker, ready},
};

use bytes::Bytes;
use futures_util::FutureExt;
use pogo_core::{
    id::MemberName,
    invisible::Escaped,
    node::{AlarmChange, ExitReason, RunEnd, StartChild, StateUsage, StopReason},
    spec::{AppStatus, Handover, Shutdown, limits},
};
use tokio::{
    runtime::Handle,
    sync::{
        Notify,
        mpsc::{UnboundedSender, error::SendError},
    },
    task::JoinSet,
};
use tracing::{Instrument, Span};

use super::{
    activity::Activity,
    alarm::AlarmState,
    blocking::Closures,
    busy::Guards,
    checkpoints::{self, Checkpoints},
    failure::is_customers,
    fence::{Fence, Fenced},
    health::{Condition, Explanations},
    isolation,
    job_runtime::{JobRuntime, within},
    kinds::Runnable,
    mailbox::Mailbox,
    poll_gate::Gate,
    reason::{error_text, panic_text, shorten},
    sharding::LoadedRow,
    subtasks::Subtasks,
};
use crate::{
    handle::supervisor::Supervisor,
    messages::{
        notice::Notice,
        problem::{Problem, Topic},
    },
};

/// State shared between the driver and one run.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) start: StartChild,
    pub(crate) member: MemberName,
    /// The deadline check of a strict or quorum run.
    pub(crate) fence: Option<Fence>,
    /// Suspends polling while a process pause is simulated.
    pub(super) gate: Arc<Gate>,
    /// A handle that does not keep the member alive, or `None` if the node is driven manually.
    pub(super) supervisor: Option<Supervisor<()>>,
    /// The application's runtime.
    pub(super) runtime: Handle,
    pub(crate) execution: Execution,
    pub(crate) polls: Activity,
    /// The blocking closures that have a thread.
    pub(crate) closure_calls: Activity,
    pub(super) notices: UnboundedSender<Notice>,
    control: Mutex<Control>,
    changed: Notify,
    /// The queue of incoming calls. Allocated lazily, because most children are never called.
    pub(crate) mailbox: LazyLock<Box<Mailbox>>,
}

/// The threads that execute a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Execution {
    /// The application's runtime and its threads for blocking work.
    Shared,
    /// The same, but what the run spawns or opens through tokio belongs to a [`JobRuntime`].
    Job,
    /// A thread and runtime that the run owns.
    Isolated,
    /// The runtime of a simulation, which must not use other threads.
    Simulated,
}

/// The mutable state of a run.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(crate) struct Control {
    pub(crate) stop: Option<StopReason>,
    pub(crate) abort: bool,
    /// The runtime of the run's job, until the run is over.
    job: Option<JobRuntime>,
    has_left_job: bool,
    /// Whether the run must end, because that runtime has been closed.
    pub(super) lacks_runtime: bool,
    /// The waker of the run's task, woken on every change.
    task: Option<Waker>,
    pub(super) finished: bool,
    /// Whether the child has ever waited for a stop request.
    pub(super) has_awaited_stop: bool,
    /// Whether the run lacks the latest state that was written before it.
    pub(crate) has_lost_state: bool,
    /// Allocated lazily, because most children are stateless.
    states: Option<Box<States>>,
    /// Allocated lazily, because most children never take a busy guard.
    pub(crate) guards: Option<Arc<Guards>>,
    /// How far the child has got in reading its inherited state.
    reading: Reading,
    stage: Stage,
    pub(super) tasks: Option<Box<Subtasks>>,
    /// Whether the child's future, its tasks and its blocking closures have been dropped.
    pub(super) is_over: bool,
    rare: Option<Box<Rare>>,
    /// What a sharded entity starts with, until it has taken that.
    pub(super) loaded: Option<Box<LoadedRow>>,
}

/// The state that few runs need. It is allocated on first use.
#[derive(Debug, Default)]
pub(super) struct Rare {
    pub(super) alarm: AlarmState,
    pub(super) condition: Condition,
    pub(super) closures: Closures,
    /// The runtime of an isolated run, until the child's future has ended.
    pub(super) own_runtime: Option<Handle>,
    /// The grace period, if it has changed since the start.
    shutdown: Option<Shutdown>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Reading {
    #[default]
    NotRequested,
    Requested,
    Decoded,
}

impl Control {
    /// Returns what the node needs to know to decide whether this exit loses state.
    fn usage_at_exit(&mut self, reason: &ExitReason) -> Option<StateUsage> {
        let has_failed = matches!(reason, ExitReason::Failed(_) | ExitReason::Panicked(_));
        // A run that has written state of its own has recovered from a decoding error.
        if has_failed
            && let Some(states) = &mut self.states
            && states.is_undecodable
            && !states.checkpoints.has_written()
        {
            if let Some(state) = states.to_return.take() {
                states.checkpoints.hand_over(state);
            }
            return Some(StateUsage::Undecodable);
        }

        let is_stateful = self.reading != Reading::NotRequested || self.states.is_some();
        let has_handover_failed = self.states.as_ref().is_some_and(|states| states.handover_failed);
        if has_handover_failed || (is_stateful && *reason == ExitReason::Aborted) {
            return Some(StateUsage::Unsaved);
        }

        (has_failed && !is_stateful).then_some(StateUsage::Stateless)
    }

    /// Returns whether the child's future has ended.
    pub(crate) fn has_ended(&self) -> bool {
        self.stage == Stage::Ended
    }

    /// Returns whether a blocking closure is queued or executing.
    pub(crate) fn has_closures(&self) -> bool {
        self.rare.as_ref().is_some_and(|rare| rare.closures.count > 0)
    }

    pub(super) const fn has_rare(&self) -> bool {
        self.rare.is_some()
    }

    /// Returns the state of the alarm without allocating it. A run may wait for an alarm that it never sets.
    pub(super) fn used_alarm(&mut self) -> Option<&mut AlarmState> {
        self.rare.as_mut().map(|rare| &mut rare.alarm)
    }

    pub(super) fn rare(&mut self) -> &mut Rare {
        self.rare.get_or_insert_default()
    }

    pub(crate) fn states(&mut self) -> &mut States {
        self.states.get_or_insert_default()
    }
}

/// Application state that a run sends or receives.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(crate) struct States {
    /// States received from superseded instances.
    pub(super) absorbed: VecDeque<Bytes>,
    /// Whether the latest call to `hand_over` returned an error.
    pub(super) handover_failed: bool,
    /// Whether the size of the state has been warned about.
    pub(super) is_large: bool,
    /// Whether the child has called `absorbed`.
    merges: bool,
    /// Whether the child received state that it could not decode.
    is_undecodable: bool,
    /// The only copy of such state, which is handed back if the run fails.
    to_return: Option<Bytes>,
    /// The latest state, if the inherited one had fields that this release does not know.
    pub(super) with_unknown_fields: Option<Arc<str>>,
    pub(crate) checkpoints: Checkpoints,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Starting,
    Ready,
    /// The child's future has ended.
    Ended,
}

impl Run {
    #[expect(clippy::too_many_arguments, reason = "each is a field, and there is one caller")]
    pub(crate) fn new(
        start: StartChild,
        member: MemberName,
        fence: Option<Fence>,
        gate: Arc<Gate>,
        runtime: Handle,
        execution: Execution,
        notices: UnboundedSender<Notice>,
        supervisor: Option<Supervisor<()>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            start,
            member,
            fence,
            gate,
            supervisor,
            runtime,
            execution,
            polls: Activity::default(),
            closure_calls: Activity::default(),
            notices,
            control: Mutex::default(),
            changed: Notify::new(),
            mailbox: LazyLock::new(Box::default),
        })
    }

    /// Returns whether the run has fully exited.
    pub(crate) fn is_over(&self) -> bool {
        self.control().is_over
    }

    /// Returns the current grace period.
    pub(super) fn shutdown(&self) -> Shutdown {
        let changed = self.control().rare.as_ref().and_then(|rare| rare.shutdown);
        changed.unwrap_or(self.start.spec.shutdown)
    }

    pub(crate) fn set_shutdown(&self, shutdown: Shutdown) {
        self.control().rare().shutdown = Some(shutdown);
    }

    /// Returns the fence of a strict run.
    pub(crate) fn lease_fence(&self) -> Option<&Fence> {
        self.fence.as_ref().filter(|fence| fence.is_of_lease())
    }

    /// Returns whether the run may still reply to calls: it has not exited, and its deadline has not passed.
    pub(super) fn may_reply(&self) -> bool {
        !self.is_over() && !self.fence.as_ref().is_some_and(Fence::is_past)
    }

    /// Returns the runtime for the child's tasks and blocking closures.
    pub(super) fn runtime_for_tasks(&self, control: &Control) -> Handle {
        let own = control.rare.as_ref().and_then(|rare| rare.own_runtime.as_ref());
        own.unwrap_or(&self.runtime).clone()
    }

    /// Returns the runtime that the run's code must enter, if it belongs to a job.
    pub(super) fn job_runtime(&self) -> Option<Handle> {
        self.control().job.as_ref().map(|job| job.handle().clone())
    }

    /// Adds the run to a runtime of its job.
    fn join_job(self: &Arc<Self>) -> Result<(), ExitReason> {
        // Such a run would never be polled, and must not cost a runtime of its own.
        if self.fence.as_ref().is_some_and(Fence::is_past) {
            return Err(ExitReason::Aborted);
        }

        let job = JobRuntime::join(self).map_err(|error| {
            ExitReason::Unstartable(format!(
                "the operating system could not provide a runtime for the job: {error}"
            ))
        })?;
        self.control().job = Some(job);
        Ok(())
    }

    /// Wakes the thread that polls the run's tasks from `tokio::spawn`, if Pogo owns that thread. Returns a number that the
    /// thread then changes, unless a task blocks it.
    pub(crate) fn probe_task_thread(&self) -> Option<u32> {
        let job = self.control().job.clone();
        if let Some(job) = job {
            return job.probe();
        }
        self.control().rare.as_ref()?.own_runtime.as_ref()?;

        let polls = self.polls.begun();
        self.update(|_| {});
        Some(polls)
    }

    /// Prepares the run for spawning.
    pub(crate) fn prepare(self: &Arc<Self>, kind: Option<Arc<dyn Runnable>>) -> Prepared {
        Prepared { exit: ExitNotice { run: Arc::clone(self), reason: ExitReason::Aborted }, kind }
    }

    /// Updates the control state and wakes the run.
    pub(crate) fn update(&self, change: impl FnOnce(&mut Control)) {
        let task = {
            let mut control = self.control();
            change(&mut control);
            control.task.take()
        };
        task.into_iter().for_each(Waker::wake);
        self.changed.notify_waiters();
    }

    pub(crate) fn control(&self) -> MutexGuard<'_, Control> {
        self.control.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the closure returns `Some`, calling it after every change.
    pub(super) async fn until<T>(&self, look: impl Fn(&mut Control) -> Option<T>) -> T {
        loop {
            let mut changed = pin!(self.changed.notified());
            // Register before checking, so that a concurrent change is not missed.
            changed.as_mut().enable();
            if let Some(found) = look(&mut self.control()) {
                return found;
            }
            changed.await;
        }
    }

    pub(super) fn ready(&self, endpoint: Option<String>) {
        let first = {
            let mut control = self.control();
            let first = control.stage == Stage::Starting;
            if first {
                control.stage = Stage::Ready;
                if self.start.inherited.is_some() && control.reading != Reading::Decoded {
                    self.report_usage(StateUsage::Unread);
                }
            }
            first
        };

        if first || endpoint.is_some() {
            self.notify(Notice::Ready(self.start.run, endpoint));
        }
    }

    /// Asks the driver to postpone the start timeout.
    pub(super) fn extend_start(&self, by: std::time::Duration) {
        self.notify(Notice::ExtendStart(self.start.run, by));
    }

    /// Records that the child requested its inherited state, and whether it decoded any.
    pub(super) fn record_read(&self, is_decoded: bool) {
        let reading = if is_decoded { Reading::Decoded } else { Reading::Requested };
        let mut control = self.control();
        if control.reading == Reading::NotRequested {
            self.report_usage(StateUsage::Stateful);
        }

        if reading > control.reading {
            control.reading = reading;
            if is_decoded && control.stage == Stage::Ready {
                self.report_usage(StateUsage::Decoded);
            }
        }
    }

    /// Records that the child could not decode its inherited state.
    pub(super) fn record_undecodable(&self) {
        self.control().states().is_undecodable = true;
    }

    /// Records that the child could not decode the state of an instance that it superseded. After a
    /// start-first move, that is the state of its predecessor.
    pub(super) fn record_unmerged(&self, state: Bytes) {
        self.report_usage(StateUsage::MergeFailed);
        if self.start.spec.handover == Handover::StartFirst {
            self.control().states().to_return = Some(state);
            self.record_undecodable();
        }
    }

    /// Records that the child merges the state of superseded instances.
    pub(super) fn record_merging(&self) {
        if !std::mem::replace(&mut self.control().states().merges, true) {
            self.report_usage(StateUsage::Merges);
        }
    }

    /// Queues the state of a superseded instance for `absorbed`.
    pub(crate) fn absorb(&self, state: Bytes) {
        self.update(|control| {
            control.states().absorbed.push_back(state);
            if !control.states().merges {
                self.report_usage(StateUsage::DoesNotMerge);
            }
        });
    }

    pub(super) fn report_usage(&self, usage: StateUsage) {
        self.notify(Notice::UsesState(self.start.run, usage));
    }

    pub(super) fn found(&self, app_status: AppStatus) {
        self.notify(Notice::Status(self.start.run, app_status));
    }

    /// Logs a warning, once per run, if a state of `len` bytes is close to the limit.
    pub(super) fn warn_if_large(&self, len: usize) {
        let limit = limits::STATE_BYTES;
        if len > limit / 4 * 3 && !std::mem::replace(&mut self.control().states().is_large, true) {
            let reason = format!("it has {len} bytes, and at most {limit} can be stored");
            self.report(Topic::LargeState, 1, reason);
        }
    }

    /// Requests a checkpoint.
    pub(super) fn checkpoint(
        &self,
        state: Bytes,
        alarm: Option<AlarmChange>,
    ) -> checkpoints::Request<'_> {
        self.request_write(|number| Notice::Checkpoint(self.start.run, number, state, alarm))
    }

    /// Sends the notice of a checkpoint, given its sequence number.
    pub(super) fn request_write(
        &self,
        notice: impl FnOnce(u64) -> Notice,
    ) -> checkpoints::Request<'_> {
        let mut control = self.control();
        let number = control.states().checkpoints.begin();
        // Send while holding the lock, so that sequence numbers arrive in order.
        self.notify(notice(number));
        checkpoints::Request { run: self, number }
    }

    /// Creates the span for the child's future or one of its tasks.
    pub(super) fn span(&self) -> Span {
        let id = Escaped(&self.start.child);
        let kind = Escaped(&self.start.spec.kind);
        let member = Escaped(&self.member);
        tracing::info_span!(target: "pogo::child", parent: None, "child", %id, %kind, %member)
    }

    /// Has the driver count and log a problem. If the driver is gone, logs it directly.
    pub(super) fn report(&self, topic: Topic, count: u64, reason: String) {
        let child = self.start.child.clone();
        let member = self.member.clone();
        let problem = Box::new(Problem { topic, child, member, reason, count });
        if let Err(SendError(Notice::Problem(problem))) =
            self.notices.send(Notice::Problem(problem))
        {
            problem.log();
        }
    }

    /// Returns whether an abort was requested or a linked task has failed. Registers `task` to be
    /// woken if that happens later.
    fn is_aborted(&self, task: &Waker) -> bool {
        let mut control = self.control();
        control.task.get_or_insert_with(|| task.clone()).clone_from(task);
        let has_task_failed = control.tasks.as_ref().is_some_and(|tasks| tasks.failure.is_some());
        if control.abort || control.lacks_runtime || has_task_failed {
            return true;
        }

        // The run has survived the poll in which it dropped these requests.
        let explanations = Explanations::take(&mut control, None);
        drop(control);
        explanations.deliver();
        false
    }

    /// Polls the child to completion. This is not an `async fn` because that would make every run's
    /// future several times larger.
    pub(super) fn run_to_end(
        self: Arc<Self>,
        kind: &dyn Runnable,
    ) -> impl Future<Output = ExitReason> + use<> {
        let mut child = kind.start(Arc::clone(&self));
        if let Some(runtime) = self.job_runtime() {
            child = Box::pin(within(runtime, child));
        }

        let span = self.span();
        // A disabled span must not add memory to every run.
        if !span.is_disabled() {
            child = Box::pin(child.instrument(span));
        }

        let mut child = Some(child);
        poll_fn(move |task| {
            let _polling = self.polls.enter();
            let ended = match &mut child {
                Some(child) if !self.is_aborted(task.waker()) => {
                    let child = AssertUnwindSafe(child.as_mut()).catch_unwind();
                    let fenced = Fenced::new(self.fence.as_ref(), child);
                    ready!(self.gate.pass(fenced).poll_unpin(task))
                }
                Some(_) | None => None,
            };

            let dropped = catch_unwind(AssertUnwindSafe(|| drop(child.take())));
            Poll::Ready(match (ended, dropped) {
                (Some(Err(panic)), _) | (_, Err(panic)) => {
                    ExitReason::Panicked(panic_text(&*panic))
                }
                (None, Ok(())) => ExitReason::Aborted,
                (Some(Ok(Err(why))), Ok(())) => ExitReason::Unstartable(shorten(why)),
                (Some(Ok(Ok(Err(error)))), Ok(())) => {
                    if is_customers(&*error) {
                        self.report_failure(&error);
                    }
                    ExitReason::Failed(error_text(&*error))
                }
                (Some(Ok(Ok(Ok(())))), Ok(())) => ExitReason::Normal,
            })
        })
    }

    /// Marks the child's future as ended and returns the tasks that it spawned.
    pub(super) fn end(&self) -> Option<JoinSet<()>> {
        let mut control = self.control();
        self.mark_ended(&mut control);
        control.tasks.as_mut().map(|tasks| std::mem::take(&mut tasks.running))
    }

    /// Marks the child's future as ended, and has the driver limit the time for the work that remains.
    fn mark_ended(&self, control: &mut Control) {
        if std::mem::replace(&mut control.stage, Stage::Ended) == Stage::Ended {
            return;
        }

        let owns_runtime = matches!(self.execution, Execution::Isolated | Execution::Job);
        let may_block = owns_runtime || control.has_closures();
        // Blocking work cannot be aborted, so it keeps the grace period of a stop. The driver already has a timer for that.
        let needs_timer = if may_block { control.stop.is_none() } else { control.tasks.is_some() };
        if needs_timer {
            self.notify(Notice::Ending(self.start.run));
        }
    }

    pub(super) fn notify(&self, notice: Notice) {
        // Sending fails only if the driver is gone, in which case the run is already being aborted.
        drop(self.notices.send(notice));
    }
}

/// A run that has not been spawned yet. It sends its exit notice even if it is dropped, for example
/// on runtime shutdown.
pub(crate) struct Prepared {
    exit: ExitNotice,
    kind: Option<Arc<dyn Runnable>>,
}

impl Prepared {
    /// Starts the run on the application's runtime, or on its own if it is isolated.
    pub(crate) fn spawn(self) {
        let Self { mut exit, kind } = self;
        if exit.run.execution == Execution::Isolated
            && let Some(kind) = kind
        {
            return isolation::spawn(exit, kind);
        }

        if exit.run.execution == Execution::Job
            && let Err(reason) = exit.run.join_job()
        {
            exit.reason = reason;
            return;
        }

        let runtime = exit.run.runtime.clone();
        runtime.spawn(async move {
            exit.reason = match kind {
                Some(kind) => Arc::clone(&exit.run).run_to_end(&*kind).await,
                None => {
                    ExitReason::Unstartable(format!("kind {} is unknown", exit.run.start.spec.kind))
                }
            };

            if let Some(tasks) = exit.run.end() {
                Box::pin(exit.run.stop_tasks(tasks, &mut exit.reason)).await;
            }
            drop(exit);
        });
    }
}

impl std::fmt::Debug for Prepared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Prepared").field(&self.exit.run.start.run).finish()
    }
}

/// A drop guard that sends the run's exit notice, however its task ends. If blocking closures remain, it leaves that to the last one.
/// The last run of a job then leaves it to the job's runtime.
#[derive(Debug)]
pub(super) struct ExitNotice {
    pub(super) run: Arc<Run>,
    pub(super) reason: ExitReason,
}

impl ExitNotice {
    /// Passes a copy of this guard to the work that remains, and returns `false` if there is none.
    fn defer(&self) -> bool {
        let copy = || Self { run: Arc::clone(&self.run), reason: self.reason.clone() };
        let mut control = self.run.control();

        // Tasks remain if the runtime has dropped the run, and another thread may still be executing one.
        if let Some(tasks) = control.tasks.take() {
            control.stage = Stage::Ended;
            drop(control);
            self.run.notify(Notice::Ending(self.run.start.run));
            tasks.abort_then_drop(copy());
            return true;
        }

        if control.has_closures() {
            self.run.mark_ended(&mut control);
            control.rare().closures.deferred_exit = Some(self.reason.clone());
            return true;
        }

        if let Some(job) = control.job.clone().filter(|_| !control.has_left_job) {
            self.run.mark_ended(&mut control);
            control.has_left_job = true;
            drop(control);
            job.leave(copy());
            return true;
        }

        // No work can be added from now on.
        control.stage = Stage::Ended;
        false
    }
}

impl Drop for ExitNotice {
    fn drop(&mut self) {
        if self.defer() {
            return;
        }

        let has_failed = matches!(self.reason, ExitReason::Failed(_) | ExitReason::Panicked(_));
        // A request that an error drops stays `Lost`, because released programs rely on that.
        let panic =
            if let ExitReason::Panicked(text) = &self.reason { Some(text.clone()) } else { None };

        let (explanations, finished, state) = {
            let mut control = self.run.control();
            control.is_over = true;
            // The waker would keep the task allocated for as long as any `ChildContext` exists.
            control.task = None;
            // The handle would likewise keep the runtime's file descriptors open.
            control.job = None;

            if let Some(usage) = control.usage_at_exit(&self.reason) {
                self.run.report_usage(usage);
            }
            if has_failed && control.used_alarm().is_some_and(|alarm| alarm.is_unhandled()) {
                self.run.notify(Notice::AlarmFailed(self.run.start.run));
            }

            (
                Explanations::take(&mut control, panic),
                control.finished,
                control.states.as_mut().and_then(|states| states.checkpoints.take_handover()),
            )
        };

        self.run.mailbox.close(&self.run);
        self.run.changed.notify_waiters();
        explanations.deliver();

        if has_failed && self.run.mailbox.has_served() {
            self.run.notify(Notice::Served(self.run.start.run));
        }

        let reason = self.reason.clone();
        self.run.notify(Notice::Exited(self.run.start.run, RunEnd { reason, finished, state }));
    }
}
