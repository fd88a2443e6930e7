//! Manages the backend session: receives events, executes the node's requests and rejoins (R15).
//!
//! `Presence` requests are sent one at a time, in order, so that updates are never reordered and
//! the leave comes last. Other requests run concurrently. Every request gets exactly one response,
//! even if the session ends first.

use std::{
    collections::{BTreeMap, VecDeque},
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::{
    FutureExt, StreamExt,
    future::{self, BoxFuture},
    stream::FuturesUnordered,
};
use pogo_backend::store::OutageLog;
use pogo_core::{
    histogram::Histogram,
    id::{MemberId, RequestId},
    invisible::Escaped,
    membership::{
        Backoff, Capabilities, Event, Join, Membership, MembershipError, Presence, Session,
    },
    node::{Answer, Contact, MembershipRequest, Reading},
    random::Rng,
};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};

use crate::{
    JOIN_LOG, LOG,
    child::fence::Hold,
    error::StartError,
    primitives::seeded_select::{select, some},
};

/// How long a join may take beyond [`Join::within`].
const MARGIN: Duration = Duration::from_secs(1);
/// The number of lease periods for which progress suspends the join timeout. A failed attempt may have to wait again.
const UNCOUNTED_LEASES: u32 = 4;
/// A join through a store is logged if it has made no progress for this long.
const SLOW_JOIN: Duration = Duration::from_secs(3);
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(100);
/// The first join retries often, so that it finds a store that returns shortly before the timeout.
const MAX_JOIN_DELAY: Duration = Duration::from_secs(1);
const MAX_REJOIN_DELAY: Duration = Duration::from_secs(5);

/// The backend and parameters used to join and rejoin.
#[derive(Debug, Clone)]
pub(crate) struct Joiner {
    pub(crate) membership: Arc<dyn Membership>,
    pub(crate) join: Join,
    pub(crate) seed: u64,
}

impl Joiner {
    /// Joins for the first time, retrying transient errors until the join timeout.
    pub(super) async fn first(&self) -> Result<Session, StartError> {
        let mut last = None;
        let is_overdue = AtomicBool::new(false);

        let joined = {
            let mut attempts = pin!(self.retry(&mut last, &is_overdue));
            tokio::select! {
                biased;
                waited = self.count_down(), if !self.membership.waits_for_others() => {
                    is_overdue.store(true, Ordering::Relaxed);
                    let last_attempt = self.with_join_timeout(Duration::ZERO, attempts).await;
                    last_attempt.map_err(|extension| waited + extension)
                }
                outcome = &mut attempts => Ok(outcome),
            }
        };

        let backend = self.membership.name();
        match joined {
            Ok(outcome) => outcome.map_err(|source| StartError::Join { backend, source }),
            Err(waited) => Err(StartError::JoinTimeout { backend, waited, last }),
        }
    }

    /// Repeats the join after each transient error, which it stores in `last`.
    async fn retry(
        &self,
        last: &mut Option<MembershipError>,
        is_overdue: &AtomicBool,
    ) -> Result<Session, MembershipError> {
        let mut backoff = Backoff::new(FIRST_RETRY_DELAY, MAX_JOIN_DELAY);

        // Progress extends only the current attempt without limit. Attempts that keep failing must time out.
        while !is_overdue.load(Ordering::Relaxed) {
            let error = match self.membership.join(self.join.clone()).await {
                Err(error) if error.is_retryable() => error,
                outcome => return outcome,
            };

            let is_new_error =
                last.as_ref().is_none_or(|previous| previous.to_string() != error.to_string());
            if is_new_error {
                let timeout = self.join.within;
                tracing::info!(target: JOIN_LOG, %error, ?timeout, "cannot join yet; retrying");
            }

            *last = Some(error);
            sleep(backoff.next_delay(self.seed)).await;
        }

        // The caller's timeout ends the join.
        future::pending().await
    }

    /// Waits for the join timeout, and returns how long that took. On a store, the time in which the join makes
    /// progress does not count, so an error after the wait for a previous lease is still retried.
    async fn count_down(&self) -> Duration {
        let timeout = self.join.within;
        let Some(lease) = self.membership.capabilities().lease_ttl else {
            sleep(timeout).await;
            return timeout;
        };

        let mut counted = Duration::ZERO;
        let mut uncounted = Duration::ZERO;
        while counted < timeout {
            let step = timeout.saturating_sub(counted).min(MARGIN);
            sleep(step).await;

            if self.membership.is_join_progressing()
                && uncounted < lease.saturating_mul(UNCOUNTED_LEASES)
            {
                uncounted += step;
                continue;
            }

            counted += step;
            if counted == SLOW_JOIN {
                let backend = self.membership.name();
                tracing::info!(target: JOIN_LOG, backend, ?timeout, "still joining; the store is slow or unavailable");
            }
        }

        counted + uncounted
    }

    /// Applies the join timeout plus a margin, because a backend may form a new cluster just as the
    /// timeout expires. There is no timeout if the backend is configured to wait for other members.
    /// A join that is making progress gets more time. The error is the time that was allowed.
    async fn with_join_timeout<T>(
        &self,
        within: Duration,
        join: impl Future<Output = T>,
    ) -> Result<T, Duration> {
        if self.membership.waits_for_others() {
            return Ok(join.await);
        }

        let mut join = pin!(join);
        let mut allowed = within;
        let mut next_wait = within.saturating_add(MARGIN);
        loop {
            match timeout(next_wait, &mut join).await {
                Ok(outcome) => return Ok(outcome),
                Err(_) if self.membership.is_join_progressing() => {
                    allowed = allowed.saturating_add(MARGIN);
                    next_wait = MARGIN;
                }
                Err(_) => return Err(allowed),
            }
        }
    }

    /// Rejoins, retrying indefinitely. Sends to `failures` once if another member now has this
    /// name, and whenever a store is unavailable.
    ///
    /// `former` is kept until the join succeeds. A backend may forget its peers when its last
    /// session is dropped, and could then miss a name conflict (R13).
    async fn again(self, former: State, failures: mpsc::UnboundedSender<SessionInput>) -> Session {
        let backend = self.membership.name();

        // Detecting a name conflict can take a full lease period: the lease must be renewed or
        // expire.
        let lease = self.membership.capabilities().lease_ttl.unwrap_or_default();
        let within = self.join.within.max(lease);

        let mut log = OutageLog::new();
        let mut report = |why: String, is_permanent: bool| {
            if log.admits(&why, is_permanent) {
                tracing::warn!(target: LOG, backend, %why, "cannot rejoin the cluster; retrying");
            }

            // Only a store has a lease.
            if !lease.is_zero() {
                drop(failures.send(SessionInput::RejoinFailed(why)));
            }
        };

        let mut is_conflict_reported = false;
        let mut backoff = Backoff::new(FIRST_RETRY_DELAY, MAX_REJOIN_DELAY);
        loop {
            match self.with_join_timeout(within, self.membership.join(self.join.clone())).await {
                Ok(Ok(session)) => {
                    drop(former);
                    return session;
                }
                Ok(Err(MembershipError::NameTaken { name })) => {
                    if !is_conflict_reported {
                        is_conflict_reported = true;
                        tracing::warn!(
                            target: LOG,
                            backend,
                            name = %Escaped(&name),
                            "another member has taken this member's name; stopping local children. Rename or stop \
                             one of the two members; this member rejoins once the name is free"
                        );
                        drop(failures.send(SessionInput::NameTaken));
                    }
                }
                Ok(Err(why)) => report(why.to_string(), !why.is_retryable()),
                Err(within) => report(format!("joining timed out after {within:?}"), false),
            }

            sleep(backoff.next_delay(self.seed)).await;
        }
    }
}

/// An event or response from the backend session.
#[derive(Debug)]
pub(super) enum SessionInput {
    /// A new session began.
    Joined(MemberId),
    /// Rejoining is blocked because another member has this name.
    NameTaken,
    /// An attempt to rejoin through a store failed for this reason.
    RejoinFailed(String),
    /// The backend sent an event.
    Event(Event),
    /// A request completed.
    Answer(RequestId, Answer),
    /// The event stream closed unexpectedly.
    Ended,
}

/// The current session or rejoin attempt, with its pending requests.
pub(super) struct SessionManager {
    /// Decides whether responses or events are polled first.
    rng: Rng,
    joiner: Joiner,
    state: State,
    running: FuturesUnordered<BoxFuture<'static, (RequestId, Answer)>>,
    /// The start time of each pending request.
    open: BTreeMap<RequestId, Instant>,
    /// Request latencies.
    times: Histogram,
    /// Queued `Presence` requests.
    waiting: VecDeque<(RequestId, MembershipRequest)>,
    /// The `Presence` request in flight.
    ordered: Option<RequestId>,
    failed: VecDeque<RequestId>,
}

enum State {
    Joined(Session),
    Rejoining {
        join: BoxFuture<'static, Session>,
        failures: mpsc::UnboundedReceiver<SessionInput>,
    },
    /// The event stream has closed and the node has not yet asked to rejoin.
    Ended,
}

impl SessionManager {
    pub(super) fn new(joiner: Joiner, session: Session) -> Self {
        Self {
            rng: Rng::new(!joiner.seed),
            joiner,
            state: State::Joined(session),
            running: FuturesUnordered::new(),
            open: BTreeMap::new(),
            times: Histogram::default(),
            waiting: VecDeque::new(),
            ordered: None,
            failed: VecDeque::new(),
        }
    }

    /// Waits for the next event or response.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub(super) async fn next(&mut self) -> SessionInput {
        if let Some(request) = self.failed.pop_front() {
            return SessionInput::Answer(request, Answer::Failed(MembershipError::SessionEnded));
        }

        let answer = some(self.running.next())
            .map(|(request, answer)| SessionInput::Answer(request, answer));
        let session_input = select(&mut self.rng, [pin!(answer), pin!(self.state.next())]).await;

        match session_input {
            SessionInput::Answer(request, _) => self.answered(request),
            SessionInput::Ended => self.end(),
            SessionInput::Joined(_)
            | SessionInput::NameTaken
            | SessionInput::RejoinFailed(_)
            | SessionInput::Event(_) => {}
        }
        session_input
    }

    /// Executes a request of the node.
    pub(super) fn request(&mut self, id: RequestId, request: MembershipRequest) {
        let State::Joined(session) = &self.state else {
            self.failed.push_back(id);
            return;
        };

        self.open.insert(id, Instant::now());
        if !is_ordered(&request) {
            self.running.push(execute(session, id, request));
        } else if self.ordered.is_some() {
            self.waiting.push_back((id, request));
        } else {
            self.ordered = Some(id);
            self.running.push(execute(session, id, request));
        }
    }

    /// Returns the histogram of request latencies.
    pub(super) const fn times(&self) -> &Histogram {
        &self.times
    }

    /// Returns the deadlines and peer probe results, or `None` without a session.
    pub(super) fn reading(&self, backend: &Capabilities) -> Option<Reading> {
        let State::Joined(session) = &self.state else { return None };

        // A hold begins at the lease's deadline, so the lease must be read first.
        let lease = session.presence.lease_deadline();
        let hold = Hold::of(&*session.presence, backend).map(|hold| hold.deadline());
        let answered = session.presence.contacts();

        Some(Reading { contact: Contact { lease, answered }, hold })
    }

    /// Returns the current session's `Presence`, if any.
    pub(super) fn presence(&self) -> Option<Arc<dyn Presence>> {
        let State::Joined(session) = &self.state else { return None };
        Some(Arc::clone(&session.presence))
    }

    /// Enables or disables probing of all members, which quorum mode needs (R17).
    pub(super) fn probe_all(&self, on: bool) {
        if let State::Joined(session) = &self.state {
            session.presence.probe_all(on);
        }
    }

    /// Gives up the session, if there is one, and joins again.
    pub(super) fn rejoin(&mut self) {
        let former = std::mem::replace(&mut self.state, State::Ended);
        self.end();

        let (sender, failures) = mpsc::unbounded_channel();
        let join = self.joiner.clone().again(former, sender).boxed();
        self.state = State::Rejoining { join, failures };
    }

    fn answered(&mut self, request: RequestId) {
        if let Some(since) = self.open.remove(&request) {
            self.times.take(since.elapsed());
        }

        if self.ordered != Some(request) {
            return;
        }
        self.ordered = None;

        let Some((id, next)) = self.waiting.pop_front() else { return };
        let State::Joined(session) = &self.state else { return };
        self.ordered = Some(id);
        self.running.push(execute(session, id, next));
    }

    fn end(&mut self) {
        self.state = State::Ended;
        self.running.clear();
        self.waiting.clear();
        self.ordered = None;

        // Every request gets a response, so `next` fails those that were pending.
        let unanswered = std::mem::take(&mut self.open);
        self.failed.extend(unanswered.into_keys());
    }
}

impl State {
    async fn next(&mut self) -> SessionInput {
        let joined = match self {
            Self::Joined(session) => {
                let Some(event) = session.events.next().await else { return SessionInput::Ended };
                return SessionInput::Event(event);
            }
            Self::Rejoining { join, failures } => tokio::select! {
                biased;
                Some(failure) = failures.recv() => return failure,
                joined = join => joined,
            },
            Self::Ended => future::pending().await,
        };

        let me = joined.me.clone();
        *self = Self::Joined(joined);
        SessionInput::Joined(me)
    }
}

/// Returns whether this is a `Presence` request, which must be sent in order.
const fn is_ordered(request: &MembershipRequest) -> bool {
    match request {
        MembershipRequest::SetStatus(_)
        | MembershipRequest::Publish(_)
        | MembershipRequest::Leave => true,
        MembershipRequest::Put(_)
        | MembershipRequest::Get(_)
        | MembershipRequest::Stamps(_)
        | MembershipRequest::Dump(..)
        | MembershipRequest::Rows(_)
        | MembershipRequest::Generations
        | MembershipRequest::PutToQuorum(..)
        | MembershipRequest::GetFromQuorum(..)
        | MembershipRequest::Collect(_)
        | MembershipRequest::Epoch(_)
        | MembershipRequest::Acquire(_)
        | MembershipRequest::Release(_) => false,
    }
}

fn execute(
    session: &Session,
    id: RequestId,
    request: MembershipRequest,
) -> BoxFuture<'static, (RequestId, Answer)> {
    let presence = Arc::clone(&session.presence);
    let records = Arc::clone(&session.records);
    let claims = session.claims.clone();

    let answer = async move {
        let no_claims = MembershipError::Unsupported { backend: "this backend", what: "claims" };
        match (request, claims) {
            (MembershipRequest::SetStatus(status), _) => {
                presence.set_status(status).await.map(|()| Answer::Done)
            }
            (MembershipRequest::Publish(batch), _) => {
                presence.publish(batch).await.map(|()| Answer::Done)
            }
            (MembershipRequest::Leave, _) => presence.leave().await.map(|()| Answer::Done),
            (MembershipRequest::Put(batch), _) => records.put(batch).await.map(Answer::Put),
            (MembershipRequest::Get(keys), _) => records.get(&keys).await.map(Answer::Got),
            (MembershipRequest::Stamps(keys), _) => records.stamps(&keys).await.map(Answer::Stamps),
            (MembershipRequest::PutToQuorum(batch, size), _) => {
                records.put_to_quorum(batch, size).await.map(Answer::Put)
            }
            (MembershipRequest::GetFromQuorum(keys, size), _) => {
                records.get_from_quorum(&keys, size).await.map(Answer::Got)
            }
            (MembershipRequest::Dump(cursor, quorum), _) => {
                records.dump(cursor, quorum).await.map(Answer::Dump)
            }
            (MembershipRequest::Rows(request), _) => match records.rows() {
                Some(rows) => rows.execute(request).await.map(Answer::Rows),
                None => Err(MembershipError::Unsupported { backend: "this backend", what: "rows" }),
            },
            (MembershipRequest::Generations, _) => Ok(Answer::Generations(records.generations())),
            (MembershipRequest::Collect(batch), _) => records.collect(batch).await.map(Answer::Got),
            (MembershipRequest::Epoch(at_least), Some(claims)) => {
                claims.epoch(at_least).await.map(Answer::Epoch)
            }
            (MembershipRequest::Acquire(keys), Some(claims)) => {
                claims.acquire(&keys).await.map(Answer::Acquired)
            }
            (MembershipRequest::Release(keys), Some(claims)) => {
                claims.release(&keys).await.map(|()| Answer::Done)
            }
            (
                MembershipRequest::Acquire(_)
                | MembershipRequest::Release(_)
                | MembershipRequest::Epoch(_),
                None,
            ) => Err(no_claims),
        }
    };

    answer.map(move |answer| (id, answer.unwrap_or_else(Answer::Failed))).boxed()
}
