//! Routes a request to the member that runs its child, and retries undelivered requests until the
//! call times out.
//!
//! This file has the retry loop. [`local`] and [`remote`] make one attempt each.

mod attempt;
pub(crate) mod dial_failures;
mod local;
mod pool;
mod processes;
pub(crate) mod progress;
mod remote;
mod sharded;
mod wake;

use std::{
    collections::BTreeMap,
    pin::pin,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::future::BoxFuture;
use pogo_core::{
    id::{ChildId, Kind, MemberName},
    membership::{DownReason, Health, MemberStatus},
    node::{ChildInfo, Event, Status},
};
use tokio::{runtime::Handle, time::Instant};
use tokio_util::sync::{CancellationToken, DropGuard};

use self::{
    attempt::AttemptError, dial_failures::DialFailures, pool::Pool, processes::Processes,
    progress::Progress,
};
use super::{
    counter::CallCounter,
    directory::{Absence, ChildStatus, Directory, Target},
    error::CallError,
    local_runs::LocalRuns,
    request::CallRequest,
    timer::CallTimer,
};
use crate::{error::Stopped, messages::response::Replied, metrics::CallMetrics};

/// Maximum number of cached child locations. The cache is cleared when it is full.
const MAX_CACHED_ROUTES: usize = 10_000;
/// Upper bound on the timeout that is reported to a child.
const MAX_TIMEOUT: Duration = Duration::from_hours(24);
/// How long to wait for a paused child, or on gossip for an unknown one. Another member may have just started it.
const PROPAGATION_WAIT: Duration = Duration::from_millis(200);
/// Initial delay between attempts while the child's status is unchanged. It doubles up to `MAX_RETRY_DELAY`.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(1);
const MAX_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Routes the outgoing calls of one member.
#[derive(Debug)]
pub(crate) struct Router {
    pub(crate) local_runs: Arc<LocalRuns>,
    pub(crate) directory: Box<dyn Directory>,
    statuses: Mutex<BTreeMap<ChildId, ChildStatus>>,
    pool: Pool,
    processes: Mutex<Processes>,
    pub(crate) timer: CallTimer,
    counter: CallCounter,
    /// Whether this member is draining or shutting down.
    is_leaving: AtomicBool,
    /// Why the backend is degraded, if it is. An owner may then run a child that it cannot report.
    degradation: Mutex<Option<String>>,
    /// Set if the member has started before its join, and cancelled once it is admitted or has stopped.
    late_join: OnceLock<CancellationToken>,
}

impl Router {
    pub(crate) fn new(
        local_runs: Arc<LocalRuns>,
        directory: Box<dyn Directory>,
        timer: CallTimer,
        runtime: Handle,
    ) -> Self {
        Self {
            local_runs,
            directory,
            statuses: Mutex::default(),
            pool: Pool::new(runtime),
            processes: Mutex::default(),
            timer,
            counter: CallCounter::default(),
            is_leaving: AtomicBool::new(false),
            degradation: Mutex::default(),
            late_join: OnceLock::new(),
        }
    }

    /// Delays every call, and the start of its timeout, until the guard is dropped.
    pub(crate) fn delay_until_joined(&self) -> DropGuard {
        self.late_join.get_or_init(CancellationToken::new).clone().drop_guard()
    }

    /// Returns a future for the end of [that delay](Self::delay_until_joined), unless it is over.
    pub(crate) fn pending_join(&self) -> Option<BoxFuture<'static, ()>> {
        let join = self.late_join.get().filter(|join| !join.is_cancelled())?;
        Some(Box::pin(join.clone().cancelled_owned()))
    }

    /// Tracks member failures, so that calls do not wait for a response that will never arrive.
    #[expect(clippy::match_same_arms, reason = "clippy reports a new variant in the wildcard")]
    pub(crate) fn observe(&self, event: &Event) {
        if let Event::MemberGone { member, reason } = event {
            let has_failed = *reason != DownReason::Left;
            self.processes().remove(member, has_failed);
            self.pool.on_member_gone(member, has_failed);
        } else if let Event::Member(member) = event {
            if member.is_me && member.status == MemberStatus::Draining {
                self.is_leaving.store(true, Ordering::Relaxed);
            }
            if member.is_me {
                self.local_runs.process.get_or_init(|| member.id.boot);
            }
            self.processes().add(&member.id, member.role);
            self.pool.on_member_listed(&member.id);
        } else if let Event::Health { health } = event {
            *lock(&self.degradation) = match health {
                Health::Healthy => None,
                Health::Degraded { reason } => Some(reason.clone()),
                _ => None,
            };
        }
    }

    pub(crate) fn processes(&self) -> MutexGuard<'_, Processes> {
        lock(&self.processes)
    }

    pub(crate) fn dial_failures(&self) -> &DialFailures {
        &self.pool.failures
    }

    /// Tries again to connect to `member`. The result appears in [`dial_failures`](Self::dial_failures).
    pub(crate) fn redial(&self, member: &MemberName) {
        self.pool.redial(member, &*self.directory);
    }

    /// Returns whether this member cannot use its backend.
    pub(crate) fn is_degraded(&self) -> bool {
        lock(&self.degradation).is_some()
    }

    /// Delivers a request to a child, and waits for the reply if the request expects one.
    pub(crate) async fn send<E: CallRequest>(
        &self,
        target: Target<'_>,
        call: &E,
        within: Duration,
    ) -> Result<Replied<E::Reply>, CallError> {
        if let Some(join) = self.pending_join() {
            join.await;
        }

        let began = Instant::now();
        let result = self.send_unmeasured(target, call, began, within).await;

        let known = if call.kind().is_none() { self.known_kind(target.id) } else { None };
        let kind = call.kind().or_else(|| known.as_ref().map(Kind::as_str)).unwrap_or_default();
        self.counter.record(kind, result.as_ref().err(), began.elapsed());
        result
    }

    /// Like [`send`](Self::send), but leaves the call out of the metrics.
    pub(crate) async fn send_unmeasured<E: CallRequest>(
        &self,
        target: Target<'_>,
        call: &E,
        began: Instant,
        within: Duration,
    ) -> Result<Replied<E::Reply>, CallError> {
        let progress = Progress::default();
        let ended = {
            let timed_out = pin!(self.timer.sleep(within));
            let deadline = began + within.min(MAX_TIMEOUT);
            let tries = pin!(self.deliver(target, call, deadline, &progress));
            tokio::select! {
                biased;
                ended = tries => Some(ended),
                () = timed_out => None,
            }
            // Dropping the unfinished attempt here withdraws its request.
        };

        ended.unwrap_or_else(|| {
            progress.note_degradation(lock(&self.degradation).as_deref());
            Err(progress.timed_out(target.id, within))
        })
    }

    fn known_kind(&self, id: &ChildId) -> Option<Kind> {
        let local = self.local_runs.run(id).map(|run| run.start.spec.kind.clone());
        let local = local.or_else(|| Some(self.local_runs.homes.shard_of(id)?.kind.clone()));
        local.or_else(|| Some(lock(&self.statuses).get(id)?.borrow().as_ref()?.kind.clone()))
    }

    /// Returns the calls of this member, by the kind of their child.
    pub(crate) fn metrics(&self) -> BTreeMap<String, CallMetrics> {
        self.counter.read()
    }

    async fn try_until<E: CallRequest>(
        &self,
        target: Target<'_>,
        call: &E,
        deadline: Instant,
        progress: &Progress,
    ) -> Result<Replied<E::Reply>, CallError> {
        let id = target.id;
        let mut pause = MIN_RETRY_DELAY;
        let mut status: Option<ChildStatus> = None;
        let mut absent_since = None;

        loop {
            // Mark the status as seen first, so that a change during the attempt triggers an
            // immediate retry.
            if let Some(status) = &mut status {
                progress.note_status(status.borrow_and_update().as_ref());
                progress.set_last_error(None);
            }

            let tried = match self.local_runs.run(id) {
                Some(run) => self.call_local(&run, call, deadline, progress).await,
                None => self.call_remote(&target, id, call, deadline, progress).await,
            };
            match tried {
                Ok(replied) => return Ok(replied),
                Err(error) if error.needs_wake(target) => {
                    // Subscribe first, so that the effect of the request cannot be missed.
                    if let Some(status) = &status {
                        // Boxed, to keep the future of a call to a running child small.
                        Box::pin(self.await_wake(target, status.clone(), progress)).await?;
                    }
                }
                Err(AttemptError::Fatal(error @ CallError::NotFound { .. })) => {
                    if self
                        .is_absent(target, *absent_since.get_or_insert_with(Instant::now), progress)
                        .await?
                    {
                        return Err(error);
                    }
                }
                Err(AttemptError::Fatal(CallError::Paused { .. }))
                    if absent_since.get_or_insert_with(Instant::now).elapsed()
                        < PROPAGATION_WAIT => {}
                Err(AttemptError::Fatal(error)) => return Err(error),
                Err(AttemptError::Retry) if self.is_in_vain(id, status.as_ref()).await? => {
                    return Err(Stopped.into());
                }
                Err(AttemptError::Retry | AttemptError::Idle | AttemptError::Delayed(_)) => {}
            }

            match &mut status {
                None => status = Some(self.status(id).await?),
                Some(status) => tokio::select! {
                    biased;
                    // The channel closes only when the supervisor stops.
                    changed = status.changed() => changed.map_err(|_closed| Stopped)?,
                    () = self.timer.sleep(pause) => pause = (pause * 2).min(MAX_RETRY_DELAY),
                },
            }
        }
    }

    /// Returns whether a child that has not been listed `since` then does not exist.
    async fn is_absent(
        &self,
        target: Target<'_>,
        since: Instant,
        progress: &Progress,
    ) -> Result<bool, Stopped> {
        progress.note_unlisted();
        Ok(match self.directory.absence(target).await? {
            Absence::Confirmed => true,
            Absence::Presumed => since.elapsed() >= PROPAGATION_WAIT,
            Absence::Arriving => false,
            Absence::Unknown(reason) => {
                progress.set_wait_reason(reason);
                false
            }
        })
    }

    /// Returns whether this member is leaving, and the child has no run and no member to start on. A caller that is
    /// stopping itself would otherwise spend its grace period waiting, and lose its state (R29).
    async fn is_in_vain(
        &self,
        id: &ChildId,
        status: Option<&ChildStatus>,
    ) -> Result<bool, Stopped> {
        let is_active =
            |child: &ChildInfo| matches!(child.status, Status::Starting | Status::Running);
        let may_be_served =
            status.is_none_or(|status| status.borrow().as_ref().is_some_and(is_active));
        Ok(self.is_leaving.load(Ordering::Relaxed)
            && !may_be_served
            && !self.directory.has_owner(id).await?)
    }

    /// Returns a cached subscription to the child's status, creating it if necessary.
    async fn status(&self, id: &ChildId) -> Result<ChildStatus, Stopped> {
        if let Some(status) = lock(&self.statuses).get(id) {
            return Ok(status.clone());
        }

        let status = self.directory.watch(id).await?;
        let mut statuses = lock(&self.statuses);
        if statuses.len() >= MAX_CACHED_ROUTES {
            statuses.clear();
        }
        statuses.insert(id.clone(), status.clone());
        Ok(status)
    }
}

/// Locks the state and ignores poisoning, because no update can be left half done.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
