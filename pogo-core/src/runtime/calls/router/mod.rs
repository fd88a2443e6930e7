//! Routes a request to the member that runs its child, and retries undelivered requests until the
//! call times out.

use std::{
    collections::BTreeMap,
    pin::pin,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use tokio::{runtime::Handle, sync::oneshot, time::Instant};

use super::{
    counter::CallCounter,
    directory::{Absence, ChildStatus, Directory, Target, UNCONFIRMED},
    error::CallError,
    local_runs::LocalRuns,
    outbound::{Outbound, SendError},
    request::{CallRequest, PendingReply},
    timer::CallTimer,
    wire::RequestHeader,
};
use crate::{
    id::{ChildId, FencingToken, Kind, MemberName},
    membership::{DownReason, Health, MemberStatus, MembershipError},
    node::{ChildInfo, Event, PendingReason, Status},
    runtime::{
        child::{reason::shorten, run::Run},
        error::Stopped,
        messages::response::{Outcome, Replied, Unread},
        metrics::CallMetrics,
        primitives::fifo_watch,
    },
    spec::limits,
};

/// Maximum number of cached child locations. The cache is cleared when it is full.
const MAX_CACHED_ROUTES: usize = 10_000;
/// Upper bound on the timeout that is reported to a child.
const MAX_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);
/// Delay before reconnecting to an unreachable member.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);
/// How long to wait for a paused child, or on gossip for an unknown one. Another member may have just started it.
const PROPAGATION_WAIT: Duration = Duration::from_millis(200);
/// Initial delay between attempts while the child's status is unchanged. It doubles up to `MAX_RETRY_DELAY`.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(1);
const MAX_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Routes the outgoing calls of one member.
#[derive(Debug)]
pub(in crate::runtime) struct Router {
    pub(in crate::runtime) local_runs: Arc<LocalRuns>,
    pub(in crate::runtime) directory: Box<dyn Directory>,
    statuses: Mutex<BTreeMap<ChildId, ChildStatus>>,
    connections: Mutex<BTreeMap<MemberName, Arc<Slot>>>,
    pub(in crate::runtime) timer: CallTimer,
    counter: CallCounter,
    /// Whether this member is draining or shutting down.
    is_leaving: AtomicBool,
    /// Whether the backend is degraded. An owner may then run a child that it cannot report.
    is_degraded: AtomicBool,
    /// The runtime that performs connection I/O.
    runtime: Handle,
}

/// The connection pool's entry for one member.
#[derive(Debug, Default)]
struct Slot {
    state: Mutex<State>,
    /// True from the time the member is declared failed until its name joins again.
    has_failed: fifo_watch::Sender<bool>,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    Closed,
    /// A connection attempt is in progress. All waiting calls share its result.
    Opening(fifo_watch::Receiver<Option<Opened>>),
    Open(Arc<Outbound>),
    /// The last attempt failed at this time. The next one waits for `RECONNECT_DELAY`.
    Failed(Instant, ConnectError),
}

type Opened = Result<Arc<Outbound>, ConnectError>;

/// The reason why a connection could not be opened.
#[derive(Debug, Clone)]
enum ConnectError {
    /// No other member has this name now.
    UnknownMember,
    Stopped,
    Error(MembershipError),
}

/// The progress of a call, used to choose its error if it times out.
#[derive(Debug, Default)]
pub(in crate::runtime) struct Progress {
    /// True if the child may have read the request.
    may_be_delivered: AtomicBool,
    /// The error that prevented delivery in the latest attempt.
    last_error: Mutex<Option<CallError>>,
    /// The child's latest failure during the call, unless it has been running since.
    failure: Mutex<Option<CallError>>,
    /// Why the child has not started, or why it is not listed.
    wait_reason: Mutex<Option<String>>,
}

/// The reason why one delivery attempt returned no reply.
enum AttemptError {
    /// The child has not read the request, so it is safe to retry.
    Retry,
    /// The child must be woken first.
    Idle,
    Fatal(CallError),
}

impl From<Stopped> for AttemptError {
    fn from(stopped: Stopped) -> Self {
        Self::Fatal(stopped.into())
    }
}

impl Router {
    pub(in crate::runtime) fn new(
        local_runs: Arc<LocalRuns>,
        directory: Box<dyn Directory>,
        timer: CallTimer,
        runtime: Handle,
    ) -> Self {
        let (statuses, connections) = (Mutex::default(), Mutex::default());
        let (is_leaving, is_degraded) = (AtomicBool::new(false), AtomicBool::new(false));
        Self {
            local_runs,
            directory,
            statuses,
            connections,
            timer,
            counter: CallCounter::default(),
            is_leaving,
            is_degraded,
            runtime,
        }
    }

    /// Tracks member failures, so that calls do not wait for a response that will never arrive.
    pub(in crate::runtime) fn observe(&self, event: &Event) {
        let (member, has_failed) = if let Event::MemberGone { member, reason } = event {
            (member, *reason != DownReason::Left)
        } else if let Event::Member(member) = event {
            if member.is_me && member.status == MemberStatus::Draining {
                self.is_leaving.store(true, Ordering::Relaxed);
            }
            (&member.id, false)
        } else if let Event::Health { health } = event {
            return self.is_degraded.store(*health != Health::Healthy, Ordering::Relaxed);
        } else {
            return;
        };
        if let Some(slot) = lock(&self.connections).get(&member.name) {
            slot.has_failed
                .send_if_modified(|old| std::mem::replace(old, has_failed) != has_failed);
        }
    }

    /// Delivers a request to a child, and waits for the reply if the request expects one.
    pub(in crate::runtime) async fn send<E: CallRequest>(
        &self,
        target: Target<'_>,
        call: &E,
        within: Duration,
    ) -> Result<Replied<E::Reply>, CallError> {
        let (progress, began) = (Progress::default(), Instant::now());
        let ended = {
            let timed_out = pin!(self.timer.sleep(within));
            let deadline = began + within.min(MAX_TIMEOUT);
            let tries = pin!(self.try_until(target, call, deadline, &progress));
            tokio::select! {
                biased;
                ended = tries => Some(ended),
                () = timed_out => None,
            }
            // Dropping the unfinished attempt here withdraws its request.
        };
        let result = ended.unwrap_or_else(|| Err(progress.timed_out(target.id, within)));
        let known = if E::KIND.is_none() { self.known_kind(target.id) } else { None };
        let kind = E::KIND.or_else(|| known.as_ref().map(Kind::as_str)).unwrap_or_default();
        self.counter.record(kind, result.as_ref().err(), began.elapsed());
        result
    }

    fn known_kind(&self, id: &ChildId) -> Option<Kind> {
        let local = self.local_runs.run(id).map(|run| run.start.spec.kind.clone());
        local.or_else(|| Some(lock(&self.statuses).get(id)?.borrow().as_ref()?.kind.clone()))
    }

    /// Returns the calls of this member, by the kind of their child.
    pub(in crate::runtime) fn metrics(&self) -> BTreeMap<String, CallMetrics> {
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
                drop(lock(&progress.last_error).take());
            }
            let tried = match self.local_runs.run(id) {
                Some(run) => self.call_local(&run, call, deadline, progress).await,
                None => self.call_remote(id, call, deadline, progress).await,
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
                Err(AttemptError::Retry | AttemptError::Idle) => {}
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
        lock(&progress.wait_reason).get_or_insert_with(|| UNCONFIRMED.to_owned());
        Ok(match self.directory.absence(target).await? {
            Absence::Confirmed => true,
            Absence::Presumed => since.elapsed() >= PROPAGATION_WAIT,
            Absence::Arriving => false,
            Absence::Unknown(reason) => {
                *lock(&progress.wait_reason) = Some(reason);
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
        let is_active = |it: &ChildInfo| matches!(it.status, Status::Starting | Status::Running);
        let may_be_served = status.is_none_or(|it| it.borrow().as_ref().is_some_and(is_active));
        Ok(self.is_leaving.load(Ordering::Relaxed)
            && !may_be_served
            && !self.directory.has_owner(id).await?)
    }

    /// Wakes or creates a child. Returns when its status has changed or the node has replied.
    async fn await_wake(
        &self,
        target: Target<'_>,
        mut status: ChildStatus,
        progress: &Progress,
    ) -> Result<(), CallError> {
        let result = tokio::select! {
            biased;
            changed = status.changed() => changed.map_err(|_closed| CallError::from(Stopped)),
            result = self.wake(target) => result,
        };
        match result {
            Err(error) if error.is_retryable() => *lock(&progress.last_error) = Some(error),
            result => result?,
        }
        Ok(())
    }

    /// Makes one attempt to call a child that runs on this member.
    async fn call_local<E: CallRequest>(
        &self,
        run: &Arc<Run>,
        call: &E,
        deadline: Instant,
        progress: &Progress,
    ) -> Result<Replied<E::Reply>, AttemptError> {
        let id = &run.start.child;
        if E::KIND.is_some_and(|kind| run.start.spec.kind.as_str() != kind) {
            return Err(rejection::<E>(id, Unread::OtherKind));
        }
        let queued = call.put(run, deadline).map_err(|why| rejection::<E>(id, why))?;
        progress.may_be_delivered.store(true, Ordering::Relaxed);
        let mut open = WithdrawGuard { run, envelope: queued.envelope, progress, is_over: false };
        let response = match queued.answer {
            PendingReply::Value(answer) => {
                answer.await.map(|it| it.map_err(|why| rejection::<E>(id, why)))
            }
            PendingReply::Json(answer) => answer.await.map(|it| decode_response::<E>(id, it)),
            PendingReply::Nothing(reply) => Ok(Ok(Replied { reply, token: None })),
        };
        open.is_over = true;
        let Ok(replied) = response else {
            let (sender, cause) = oneshot::channel();
            run.explain_loss(move |it| drop(sender.send(it.unwrap_or_default().to_owned())));
            return Err(AttemptError::unanswered(id, cause.await.unwrap_or_default()));
        };
        if matches!(replied, Err(AttemptError::Retry)) {
            progress.may_be_delivered.store(false, Ordering::Relaxed);
        }
        replied
    }

    /// Makes one attempt to call the child on the member that runs it according to the local view.
    async fn call_remote<E: CallRequest>(
        &self,
        id: &ChildId,
        call: &E,
        deadline: Instant,
        progress: &Progress,
    ) -> Result<Replied<E::Reply>, AttemptError> {
        let status = self.status(id).await?;
        let is_degraded = self.is_degraded.load(Ordering::Relaxed);
        let member = holder::<E>(id, status.borrow().as_ref(), is_degraded)?;
        let slot = Arc::clone(lock(&self.connections).entry(member.clone()).or_default());
        let failure = Failure(slot.has_failed.subscribe());
        let connection = tokio::select! {
            biased;
            connection = self.connection(id, &slot, &member, progress) => connection?.ok_or(AttemptError::Retry)?,
            // Connecting to a member that has left can take longer than the caller waits.
            () = runs_elsewhere(status.clone(), &member) => return Err(AttemptError::Retry),
        };
        let request = call.to_json().map_err(|error| invalid_request(id, &error))?;
        if request.len() > limits::CALL_BYTES {
            let (len, max) = (request.len(), limits::CALL_BYTES);
            return Err(AttemptError::Fatal(CallError::TooLarge { len, max }));
        }
        let left = deadline.saturating_duration_since(Instant::now()).as_millis();
        let header = |number| RequestHeader::Call {
            number,
            within_ms: u64::try_from(left).unwrap_or(u64::MAX),
            child: id.clone(),
            kind: E::KIND.unwrap_or_default().to_owned(),
            replies: E::REPLIES,
        };
        progress.may_be_delivered.store(true, Ordering::Relaxed);
        // A move alone is no reason to give up. News of the move can overtake the response, and only the
        // response says whether the old instance read the request.
        let failed_over = async {
            failure.wait().await;
            runs_elsewhere(status.clone(), &member).await;
        };
        let answer = tokio::select! {
            biased;
            answer = connection.send(header, &request) => answer,
            () = failed_over => Err(SendError::ClosedAfterSend),
        };
        let answer = match answer {
            Ok(answer) => answer,
            Err(SendError::ClosedAfterSend) => return Err(AttemptError::lost(id)),
            Err(before) => {
                progress.may_be_delivered.store(false, Ordering::Relaxed);
                let busy = AttemptError::Fatal(CallError::Busy { id: id.clone() });
                return Err(if before == SendError::Full { busy } else { AttemptError::Retry });
            }
        };
        if matches!(answer.0, Outcome::Unread(_)) {
            progress.may_be_delivered.store(false, Ordering::Relaxed);
        }
        let replied = decode_response::<E>(id, answer)?;
        // After a failover the successor may lack the state that this reply is based on.
        let is_replaced = failure.has_occurred()
            && (self.local_runs.run(id).is_some()
                || is_elsewhere(status.borrow().as_ref(), &member));
        if is_replaced { Err(AttemptError::lost(id)) } else { Ok(replied) }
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

    /// Returns an established connection to `member`, opening one if necessary. Returns `None`
    /// after a temporary failure.
    async fn connection(
        &self,
        id: &ChildId,
        slot: &Arc<Slot>,
        member: &MemberName,
        progress: &Progress,
    ) -> Result<Option<Arc<Outbound>>, AttemptError> {
        let opened = match self.open(slot, member) {
            Ok(opened) => opened,
            Err(mut opening) => match opening.wait_for(Option::is_some).await {
                Ok(()) => opening.borrow().clone().unwrap_or(Err(ConnectError::UnknownMember)),
                Err(_closed) => Err(ConnectError::UnknownMember),
            },
        };
        let error = match opened {
            Ok(connection) => return Ok(connection.established().await.then_some(connection)),
            Err(ConnectError::UnknownMember) => return Ok(None),
            Err(ConnectError::Stopped) => return Err(Stopped.into()),
            Err(ConnectError::Error(error)) => error,
        };
        let (id, member, reason) = (id.clone(), member.clone(), error.to_string());
        if matches!(error, MembershipError::Misconfigured { .. }) {
            return Err(AttemptError::Fatal(CallError::Misconfigured { id, member, reason }));
        }
        let unreachable = CallError::NoWay { id, member, reason };
        if !error.is_retryable() {
            return Err(AttemptError::Fatal(unreachable));
        }
        *lock(&progress.last_error) = Some(unreachable);
        Ok(None)
    }

    /// Returns the result of the last connection attempt, or a receiver for the attempt in
    /// progress.
    ///
    /// A separate task connects, so that the attempt survives a caller that times out or whose
    /// runtime shuts down.
    fn open(
        &self,
        slot: &Arc<Slot>,
        member: &MemberName,
    ) -> Result<Opened, fifo_watch::Receiver<Option<Opened>>> {
        let mut state = lock(&slot.state);
        match &*state {
            State::Open(connection) if !connection.is_over() => {
                return Ok(Ok(Arc::clone(connection)));
            }
            State::Failed(at, why) if at.elapsed() < RECONNECT_DELAY => {
                return Ok(Err(why.clone()));
            }
            State::Opening(opening) if opening.has_changed().is_ok() => {
                return Err(opening.clone());
            }
            State::Closed | State::Open(_) | State::Failed(..) | State::Opening(_) => {}
        }
        let sender = fifo_watch::Sender::new(None);
        let opening = sender.subscribe();
        *state = State::Opening(opening.clone());
        drop(state);
        // Remove unused entries, such as those of members that have left.
        lock(&self.connections).retain(|_, slot| Arc::strong_count(slot) > 1 || slot.is_open());
        let (slot, runtime) = (Arc::clone(slot), self.runtime.clone());
        let connect = self.directory.connect(member);
        self.runtime.spawn(async move {
            let opened = match connect.await {
                Err(Stopped) => Err(ConnectError::Stopped),
                Ok(None) => Err(ConnectError::UnknownMember),
                Ok(Some(connect)) => connect.await.map_err(ConnectError::Error),
            };
            let opened = opened.map(|stream| Arc::new(Outbound::new(stream, &runtime)));
            *lock(&slot.state) = match &opened {
                Ok(connection) => State::Open(Arc::clone(connection)),
                Err(ConnectError::UnknownMember) => State::Closed,
                Err(why) => State::Failed(Instant::now(), why.clone()),
            };
            sender.send(Some(opened));
        });
        Err(opening)
    }
}

impl Slot {
    fn is_open(&self) -> bool {
        matches!(&*lock(&self.state), State::Open(connection) if !connection.is_over())
    }
}

/// Detects whether the target member is declared failed at any time during one attempt.
struct Failure(fifo_watch::Receiver<bool>);

impl Failure {
    fn has_occurred(&self) -> bool {
        let has_failed = self.0.borrow();
        *has_failed || has_failed.has_changed()
    }

    async fn wait(&self) {
        if !self.has_occurred() {
            // The attempt holds the sender, so the channel cannot close.
            let _changed = self.0.clone().changed().await;
        }
    }
}

/// Returns the member to send a request to, given the child's status in the local view.
fn holder<E: CallRequest>(
    id: &ChildId,
    child: Option<&ChildInfo>,
    is_degraded: bool,
) -> Result<MemberName, AttemptError> {
    let child = child.ok_or_else(|| AttemptError::Fatal(CallError::NotFound { id: id.clone() }))?;
    if E::KIND.is_some_and(|kind| child.kind.as_str() != kind) {
        return Err(rejection::<E>(id, Unread::OtherKind));
    }
    if matches!(child.status, Status::Idle) {
        return Err(AttemptError::Idle);
    }
    if matches!(child.status, Status::Paused) {
        return Err(AttemptError::Fatal(CallError::Paused { id: id.clone() }));
    }
    if is_degraded
        && let Status::Pending { why: PendingReason::OwnerStarting { owner } } = &child.status
    {
        return Ok(owner.clone());
    }
    // A child that waits for a restart has no run that could read the request.
    let awaits_restart =
        matches!(child.status, Status::Backoff { .. } | Status::Quarantined { .. });
    child.member.clone().filter(|_| !awaits_restart).ok_or(AttemptError::Retry)
}

/// Returns true if the child is listed on a member other than `member`.
fn is_elsewhere(child: Option<&ChildInfo>, member: &MemberName) -> bool {
    let owner = child.and_then(|child| child.member.as_ref());
    owner.is_some_and(|owner| owner != member)
}

/// Waits until the child is listed on a member other than `member`.
async fn runs_elsewhere(mut status: ChildStatus, member: &MemberName) {
    if status.wait_for(|child| is_elsewhere(child.as_ref(), member)).await.is_err() {
        // The supervisor has stopped, so the status will not change again.
        std::future::pending::<()>().await;
    }
}

impl Progress {
    /// Remembers why the child is not running. A child that keeps failing is also seen as starting or idle.
    pub(super) fn note_status(&self, child: Option<&ChildInfo>) {
        let Some(child @ ChildInfo { id, status, .. }) = child else { return };
        *lock(&self.wait_reason) = child.wait_reason();
        if let Status::Backoff { last } | Status::Quarantined { last } = status {
            let is_quarantined = matches!(status, Status::Quarantined { .. });
            let error = CallError::Failing { id: id.clone(), reason: last.clone(), is_quarantined };
            *lock(&self.failure) = Some(error);
        } else if *status == Status::Running {
            *lock(&self.failure) = None;
        }
    }

    /// Returns the error for a call that has timed out.
    pub(super) fn timed_out(self, id: &ChildId, within: Duration) -> CallError {
        let may_have_run = self.may_be_delivered.into_inner();
        let last_error = self.last_error.into_inner().unwrap_or_else(PoisonError::into_inner);
        let timeout = || CallError::Timeout { id: id.clone(), within, may_have_run };
        let failure = self.failure.into_inner().unwrap_or_else(PoisonError::into_inner);
        let reason = self.wait_reason.into_inner().unwrap_or_else(PoisonError::into_inner);
        let waiting = reason.map(|reason| CallError::Waiting { id: id.clone(), within, reason });
        last_error.or(failure).or(waiting).filter(|_| !may_have_run).unwrap_or_else(timeout)
    }
}

impl AttemptError {
    const fn needs_wake(&self, target: Target<'_>) -> bool {
        matches!(
            (self, target.spec),
            (Self::Idle, _) | (Self::Fatal(CallError::NotFound { .. }), Some(_))
        )
    }

    /// Returns the error for a request that the child has dropped. `reason` is empty unless its run has panicked.
    fn unanswered(id: &ChildId, reason: String) -> Self {
        if reason.is_empty() {
            return Self::lost(id);
        }
        Self::Fatal(CallError::Panicked { id: id.clone(), reason })
    }

    fn lost(id: &ChildId) -> Self {
        Self::Fatal(CallError::Lost { id: id.clone() })
    }
}

/// Converts a response with a JSON body into a typed reply or an error.
fn decode_response<E: CallRequest>(
    id: &ChildId,
    (outcome, body): (Outcome, Bytes),
) -> Result<Replied<E::Reply>, AttemptError> {
    let reply = |reason: String| AttemptError::Fatal(CallError::Reply { id: id.clone(), reason });
    let token = match outcome {
        Outcome::Replied { token } => token.map(FencingToken::new),
        Outcome::Taken => None,
        Outcome::Unread(why) => return Err(rejection::<E>(id, why)),
        Outcome::Lost => {
            return Err(AttemptError::unanswered(
                id,
                shorten(String::from_utf8_lossy(&body).into()),
            ));
        }
        Outcome::Unsaid(why) => return Err(reply(why)),
    };
    let read = E::read(&body).map_err(|error| reply(error.to_string()))?;
    Ok(Replied { reply: read, token })
}

fn rejection<E: CallRequest>(id: &ChildId, why: Unread) -> AttemptError {
    let id = id.clone();
    AttemptError::Fatal(match why {
        Unread::NotHere | Unread::Expired => return AttemptError::Retry,
        Unread::OtherKind => CallError::OtherKind { id, kind: E::KIND.unwrap_or_default() },
        Unread::Busy => CallError::Busy { id },
        Unread::Illegible(reason) => CallError::Illegible { id, reason },
    })
}

fn invalid_request(id: &ChildId, error: &serde_json::Error) -> AttemptError {
    AttemptError::Fatal(CallError::Illegible { id: id.clone(), reason: error.to_string() })
}

/// A guard that withdraws a request from the mailbox if its call is cancelled.
struct WithdrawGuard<'a> {
    run: &'a Arc<Run>,
    envelope: u64,
    progress: &'a Progress,
    is_over: bool,
}

impl Drop for WithdrawGuard<'_> {
    fn drop(&mut self) {
        if !self.is_over && self.run.mailbox.withdraw(self.run, self.envelope) {
            self.progress.may_be_delivered.store(false, Ordering::Relaxed);
        }
    }
}

/// Locks the state and ignores poisoning, because no update can be left half done.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
