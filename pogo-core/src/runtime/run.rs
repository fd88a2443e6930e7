//! One run of a child on the caller's runtime (R24).
//!
//! The task of a run ends in exactly one [`Notice::Exited`], whatever the child does: it returns,
//! fails, panics, is aborted, or the runtime goes away under it. Before that notice the child's
//! future is dropped and the tasks tied to it are gone.

use std::{
    any::Any,
    collections::VecDeque,
    error::Error,
    future::{Future, poll_fn},
    panic::{AssertUnwindSafe, catch_unwind},
    pin::pin,
    sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError},
    task::{Poll, Waker, ready},
};

use bytes::Bytes;
use futures_util::FutureExt;
use tokio::{
    runtime::Handle,
    sync::{
        Notify,
        mpsc::{UnboundedSender, WeakUnboundedSender},
    },
    task::JoinSet,
};

use super::{
    calls::Mailbox,
    driver::Command,
    fence::{Fence, Fenced},
    gate::Gate,
    kind::Runnable,
};
use crate::{
    id::{MemberName, RunId},
    node::{ExitReason, RunEnd, StartChild, StopReason},
    spec::Finding,
};

/// The longest text kept of an error or panic, in bytes: it travels in reports.
const REASON_BYTES: usize = 256;

/// What a run tells the driver.
#[derive(Debug)]
pub(super) enum Notice {
    /// It called `ready`.
    Ready(RunId, Option<String>),
    /// What it does, in its own words.
    Found(RunId, Finding),
    /// It leaves state with the cluster, the so many-th.
    Keeps(RunId, u64, Bytes),
    /// Its future has ended, and its tied tasks are being aborted.
    Ending(RunId),
    /// Nothing of it is left.
    Exited(RunId, RunEnd),
}

/// What the driver and a run share.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) start: StartChild,
    pub(super) member: MemberName,
    /// Of a strict run.
    pub(super) fence: Option<Fence>,
    /// Closed while the process stands still.
    gate: Arc<Gate>,
    /// Of its driver, where it has one; a run does not keep it alive.
    pub(super) commands: Option<WeakUnboundedSender<Command>>,
    runtime: Handle,
    notices: UnboundedSender<Notice>,
    control: Mutex<Control>,
    changed: Notify,
    /// What it is asked. Most never are.
    pub(super) mailbox: LazyLock<Box<Mailbox>>,
}

/// The part of a run that changes.
#[derive(Debug, Default)]
pub(super) struct Control {
    pub(super) stop: Option<StopReason>,
    pub(super) abort: bool,
    /// Of the run itself, which is woken with each change.
    task: Option<Waker>,
    pub(super) finished: bool,
    /// Made when it is first needed: most runs have no state.
    states: Option<Box<States>>,
    stage: Stage,
    tasks: Option<JoinSet<()>>,
    /// Nothing of it is left.
    is_over: bool,
}

impl Control {
    pub(super) fn states(&mut self) -> &mut States {
        self.states.get_or_insert_default()
    }
}

/// What a run leaves, and is given while it goes on.
#[derive(Debug, Default)]
pub(super) struct States {
    /// Those of instances that it has outlived.
    pub(super) absorbed: VecDeque<Bytes>,
    /// For the next instance.
    pub(super) handed_over: Option<Bytes>,
    pub(super) keeping: Keeping,
}

/// What a run leaves with the cluster while it goes on.
#[derive(Debug, Default)]
pub(super) struct Keeping {
    /// How often it has left something.
    last: u64,
    /// Up to which of these the cluster has it.
    kept: u64,
    /// Up to which it was not taken, and why.
    refused: Option<(u64, String)>,
}

impl Keeping {
    /// What became of the so many-th, once that is known.
    pub(super) fn outcome(&self, number: u64) -> Option<Result<(), String>> {
        if self.kept >= number {
            return Some(Ok(()));
        }
        let refused = self.refused.as_ref().filter(|(last, _)| *last >= number);
        refused.map(|(_, why)| Err(why.clone()))
    }

    pub(super) fn answer(&mut self, number: u64, refusal: Option<String>) {
        match refusal {
            None => self.kept = self.kept.max(number),
            Some(why) => self.refused = Some((number, why)),
        }
    }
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
    pub(super) fn new(
        start: StartChild,
        member: MemberName,
        (fence, gate): (Option<Fence>, Arc<Gate>),
        runtime: Handle,
        (notices, commands): (UnboundedSender<Notice>, Option<WeakUnboundedSender<Command>>),
    ) -> Arc<Self> {
        Arc::new(Self {
            start,
            member,
            fence,
            gate,
            commands,
            runtime,
            notices,
            control: Mutex::default(),
            changed: Notify::new(),
            mailbox: LazyLock::new(Box::default),
        })
    }

    /// Whether nothing of it is left.
    pub(super) fn is_over(&self) -> bool {
        self.control().is_over
    }

    /// Whether what it says counts: not once it is over, nor past its lease where it is strict.
    pub(super) fn may_speak(&self) -> bool {
        !self.is_over() && !self.fence.as_ref().is_some_and(Fence::is_past)
    }

    /// Makes it ready to be spawned.
    pub(super) fn prepare(self: &Arc<Self>, kind: Option<Arc<dyn Runnable>>) -> Prepared {
        Prepared { exit: ExitNotice { run: Arc::clone(self), reason: ExitReason::Aborted }, kind }
    }

    /// Changes what the run is told, and wakes it.
    pub(super) fn tell(&self, change: impl FnOnce(&mut Control)) {
        let task = {
            let mut control = self.control();
            change(&mut control);
            control.task.take()
        };
        task.into_iter().for_each(Waker::wake);
        self.changed.notify_waiters();
    }

    pub(super) fn control(&self) -> MutexGuard<'_, Control> {
        self.control.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until `look` finds what it looks for.
    pub(super) async fn until<T>(&self, look: impl Fn(&mut Control) -> Option<T>) -> T {
        loop {
            let mut changed = pin!(self.changed.notified());
            // Registered before looking: a change in between is not missed.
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
            }
            first
        };
        if first || endpoint.is_some() {
            self.notify(Notice::Ready(self.start.run, endpoint));
        }
    }

    pub(super) fn found(&self, finding: Finding) {
        self.notify(Notice::Found(self.start.run, finding));
    }

    /// Leaves state with the cluster; returns the number under which the answer comes.
    pub(super) fn keep(&self, state: Bytes) -> u64 {
        let mut control = self.control();
        let keeping = &mut control.states().keeping;
        keeping.last += 1;
        let number = keeping.last;
        // Under the lock, so that the numbers come in their order.
        self.notify(Notice::Keeps(self.start.run, number, state));
        number
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut control = self.control();
        if control.stage == Stage::Ended {
            return;
        }
        let tasks = control.tasks.get_or_insert_with(JoinSet::new);
        while tasks.try_join_next().is_some() {}
        let (fence, gate) = (self.fence.clone(), Arc::clone(&self.gate));
        let task = async move {
            gate.pass(Fenced::new(fence.as_ref(), pin!(task))).await;
        };
        tasks.spawn_on(task, &self.runtime);
    }

    /// Whether it is told to abort; where it is not, its task hears of that.
    fn is_aborted(&self, task: &Waker) -> bool {
        let mut control = self.control();
        control.task.get_or_insert_with(|| task.clone()).clone_from(task);
        control.abort
    }

    /// Polls the child to its end. Not an `async fn`, whose state would be several times as large: each run has one.
    fn run_to_end(
        self: Arc<Self>,
        kind: &dyn Runnable,
    ) -> impl Future<Output = ExitReason> + use<> {
        let mut child = Some(kind.start(Arc::clone(&self)));
        poll_fn(move |task| {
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
                (Some(Ok(Ok(Err(error)))), Ok(())) => ExitReason::Failed(error_text(&*error)),
                (Some(Ok(Ok(Ok(())))), Ok(())) => ExitReason::Normal,
            })
        })
    }

    /// The child's future has ended; returns the tasks that are tied to it.
    fn end(&self) -> Option<JoinSet<()>> {
        let mut control = self.control();
        control.stage = Stage::Ended;
        control.tasks.take()
    }

    fn notify(&self, notice: Notice) {
        // Without a driver nobody listens, and the run was told to abort.
        drop(self.notices.send(notice));
    }
}

/// A run without its task. Where it is dropped, as by a runtime that is gone, its last notice goes out.
pub(super) struct Prepared {
    exit: ExitNotice,
    kind: Option<Arc<dyn Runnable>>,
}

impl Prepared {
    /// Starts the run on the caller's runtime.
    pub(super) fn spawn(self) {
        let Self { mut exit, kind } = self;
        let runtime = exit.run.runtime.clone();
        runtime.spawn(async move {
            exit.reason = match kind {
                Some(kind) => Arc::clone(&exit.run).run_to_end(&*kind).await,
                None => {
                    ExitReason::Unstartable(format!("kind {} is unknown", exit.run.start.spec.kind))
                }
            };
            if let Some(mut tasks) = exit.run.end() {
                exit.run.notify(Notice::Ending(exit.run.start.run));
                Box::pin(async move { tasks.shutdown().await }).await;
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

/// Sends the last notice of a run when its task ends, in whatever way.
struct ExitNotice {
    run: Arc<Run>,
    reason: ExitReason,
}

impl Drop for ExitNotice {
    fn drop(&mut self) {
        let (finished, state) = {
            let mut control = self.run.control();
            control.stage = Stage::Ended;
            control.is_over = true;
            // It would keep the task's memory for as long as somebody holds a context.
            control.task = None;
            (control.finished, control.states.as_mut().and_then(|it| it.handed_over.take()))
        };
        self.run.mailbox.close();
        let reason = self.reason.clone();
        self.run.notify(Notice::Exited(self.run.start.run, RunEnd { reason, finished, state }));
    }
}

/// The error and its sources, outermost first.
pub(super) fn error_text(error: &(dyn Error + Send + Sync)) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    shorten(text)
}

fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic
        .downcast_ref::<&str>()
        .map(|text| (*text).to_owned())
        .or_else(|| panic.downcast_ref::<String>().cloned());
    shorten(text.unwrap_or_else(|| "a value that is no text".to_owned()))
}

pub(super) fn shorten(mut text: String) -> String {
    let end = (0..=REASON_BYTES).rev().find(|at| text.is_char_boundary(*at));
    text.truncate(end.unwrap_or(0));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_texts_are_cut_between_characters() {
        let text = shorten(format!("a{}", "ü".repeat(200)));
        assert_eq!(text.len(), REASON_BYTES - 1);
        assert_eq!(shorten("short".to_owned()), "short");
    }

    #[test]
    fn error_text_names_the_sources() {
        #[derive(Debug, thiserror::Error)]
        #[error("probe went wrong")]
        struct Outer(#[from] std::fmt::Error);
        let text = error_text(&Outer(std::fmt::Error));
        assert_eq!(text, format!("probe went wrong: {}", std::fmt::Error));
    }
}
