//! Aborts the process if a strict or quorum run still executes at its deadline (R16, R17).
//!
//! Nothing less than a process abort can stop a run that blocks its thread. The thread `pogo-deadline` watches these runs, because
//! they can outlive the driver.
//!
//! A pause of the process can interrupt an ordinary poll, and last past the deadline. The thread therefore counts its own checks
//! instead of the time, and a pause counts as one check.

use std::{
    io,
    sync::{
        Arc, Weak,
        mpsc::{self, Receiver, RecvTimeoutError, Sender},
    },
    thread,
    time::Duration,
};

use pogo_backend::SystemClock;
use pogo_core::{
    invisible::Escaped,
    time::{Clock, Timestamp},
};

use crate::{LOG, child::run::Run, primitives::detached_log::log_detached};

pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Work is blocking once it has made no progress at this many checks. Together they are shorter than the least margin of a lease.
pub(super) const BLOCKED_CHECKS: u32 = 10;
/// How long before a deadline the checks begin.
pub(super) const LEAD: Duration = Duration::from_millis(400);
/// A deadline that is noticed this late has passed during a pause of the process.
const PAUSE: Duration = Duration::from_millis(200);
/// The number of checks after such a pause at which nothing aborts. It is too late to prevent an overlap, and a process that has
/// just resumed is often slow.
pub(super) const CHECKS_AFTER_PAUSE: u32 = 50;
/// The longest delay of an abort by its log message. The subscriber may be what blocks the run.
const LOG_TIMEOUT: Duration = Duration::from_millis(50);

/// Decides which work aborts the process if it outlives the deadline of its run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum AbortPolicy {
    #[default]
    Never,
    /// A poll or a closure of `ChildContext::spawn_blocking`, unless the child is an entity. Tokio's own blocking work is exempt,
    /// because it includes DNS lookups, which hang in an ordinary outage.
    BlockingCode,
    /// Anything that keeps a run from exiting.
    AnyWork,
}

/// The handle of the thread. The thread ends once this has been dropped and its runs have exited.
#[derive(Debug, Default)]
pub(super) struct DeadlineWatch {
    policy: AbortPolicy,
    runs: Option<Sender<Watched>>,
}

impl DeadlineWatch {
    pub(super) fn start(policy: AbortPolicy) -> io::Result<Self> {
        if policy == AbortPolicy::Never {
            return Ok(Self::default());
        }

        let (runs, added) = mpsc::channel();
        thread::Builder::new().name("pogo-deadline".to_owned()).spawn(move || enforce(&added))?;
        Ok(Self { policy, runs: Some(runs) })
    }

    /// Watches `run` until it has exited, if it has a deadline and the policy applies to it.
    pub(super) fn watch(&self, run: &Arc<Run>, is_entity: impl FnOnce() -> bool) {
        let Some(runs) = self.runs.as_ref().filter(|_| run.fence.is_some()) else { return };

        // An entity cannot reply or store a state after its deadline, so an abort would protect nothing.
        if self.policy == AbortPolicy::AnyWork || !is_entity() {
            // The thread outlives the sender, so this cannot fail.
            drop(runs.send(Watched::new(run, self.policy)));
        }
    }
}

/// Checks all runs whenever one of them is due.
fn enforce(added: &Receiver<Watched>) {
    let clock = SystemClock::start_now();
    let mut runs = Vec::new();
    let mut due = Timestamp::MAX;

    loop {
        let wait = due.since(clock.now().mono);
        if wait.is_zero() {
            let wait = check_all(&mut runs);
            due = wait.map_or(Timestamp::MAX, |wait| clock.now().mono + wait);
            continue;
        }

        match added.recv_timeout(wait) {
            Ok(mut run) => {
                if let Some(wait) = run.check_or_abort() {
                    due = due.min(clock.now().mono + wait);
                    runs.push(run);
                }
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => {
                runs.retain(|watched| watched.live_run().is_some());
                if runs.is_empty() {
                    return;
                }
                thread::park_timeout(wait.min(LEAD));
            }
        }
    }
}

/// Removes the runs that have exited. Returns the time until the next check, or `None` if no run remains.
fn check_all(runs: &mut Vec<Watched>) -> Option<Duration> {
    let mut shortest = None;
    runs.retain_mut(|run| {
        let wait = run.check_or_abort();
        shortest = shortest.into_iter().chain(wait).min();
        wait.is_some()
    });
    shortest
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Exited,
    CheckIn(Duration),
    Abort,
}

/// A run, and what the previous checks have seen of it.
#[derive(Debug)]
pub(super) struct Watched {
    /// A strong reference would keep the lease of the run's session alive.
    run: Weak<Run>,
    policy: AbortPolicy,
    stalls: [Stall; 4],
    /// The number of checks that must still pass before an abort, or `None` before the deadline.
    delay: Option<u32>,
}

impl Watched {
    pub(super) fn new(run: &Arc<Run>, policy: AbortPolicy) -> Self {
        Self { run: Arc::downgrade(run), policy, stalls: Default::default(), delay: None }
    }

    fn live_run(&self) -> Option<Arc<Run>> {
        self.run.upgrade().filter(|run| !run.is_over())
    }

    pub(super) fn check(&mut self) -> Verdict {
        let Some(run) = self.live_run() else { return Verdict::Exited };
        let Some(fence) = &run.fence else { return Verdict::Exited };

        let left = fence.valid_for();
        if left > LEAD {
            *self = Self::new(&run, self.policy);
            return Verdict::CheckIn(left.saturating_sub(LEAD).max(CHECK_INTERVAL));
        }

        let must_exit =
            self.policy == AbortPolicy::AnyWork && (left.is_zero() || run.control().abort);
        let progress = [
            run.polls.executing(),
            run.closure_calls.executing(),
            run.probe_task_thread(),
            must_exit.then_some(0),
        ];
        for (stall, progress) in self.stalls.iter_mut().zip(progress) {
            stall.observe(progress);
        }

        self.delay = match self.delay {
            _ if !left.is_zero() => None,
            Some(delay) => Some(delay.saturating_sub(1)),
            None if fence.overdue_by() > PAUSE => Some(CHECKS_AFTER_PAUSE),
            None => Some(0),
        };

        let is_blocked = self.stalls.iter().any(|stall| stall.checks >= BLOCKED_CHECKS);
        if is_blocked && self.delay == Some(0) {
            Verdict::Abort
        } else {
            Verdict::CheckIn(CHECK_INTERVAL)
        }
    }

    /// Returns the time until the next check, or `None` if the run has exited.
    fn check_or_abort(&mut self) -> Option<Duration> {
        match self.check() {
            Verdict::Exited => None,
            Verdict::CheckIn(wait) => Some(wait),
            Verdict::Abort => abort(self.live_run()?),
        }
    }
}

/// Counts the consecutive checks at which some work was executing, and had made no progress.
#[derive(Debug, Default)]
struct Stall {
    progress: Option<u32>,
    checks: u32,
}

impl Stall {
    /// `progress` is `None` if no such work is executing.
    fn observe(&mut self, progress: Option<u32>) {
        let is_stalled = progress.is_some() && progress == self.progress;
        self.checks = if is_stalled { self.checks.saturating_add(1) } else { 0 };
        self.progress = progress;
    }
}

fn abort(run: Arc<Run>) -> ! {
    log_detached(LOG_TIMEOUT, move || {
        tracing::error!(
            target: LOG,
            child = %Escaped(&run.start.child),
            "aborting the process: a child still blocks a thread at the deadline of its lease or quorum, and would run beside its \
             successor; split its blocking work into shorter batches, or call `Builder::never_abort`"
        );
    });
    std::process::abort()
}
