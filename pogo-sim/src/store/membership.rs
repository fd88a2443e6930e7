//! Implements the `Membership` trait on a [`StoreModel`], for supervisors and the conformance
//! suite.
//!
//! The model uses the caller's tokio clock, so pausing that clock pauses the store. There is no
//! background task: each waiting caller advances the model for all sessions.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use pogo_core::{
    id::{ClusterName, MemberId, RequestId, Scope},
    membership::{
        Answer, Answers, Capabilities, Claims, Event, ExpelOutcome, Join, MemberStatus, Membership,
        MembershipError, MembershipRequest, OwnedUpdate, Presence, Session,
        holds::{HoldDeadline, Holds},
    },
    record::Key,
    time::{Clock, Now, Timestamp},
};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

use super::{HoldRequest, HoldResponse, NAME, SessionId, StoreConfig, StoreModel, Told};

/// A backend built on the store model. It keeps one store per cluster name and scope.
#[derive(Debug, Clone)]
pub struct StoreMembership {
    stores: Arc<Mutex<Stores>>,
    config: StoreConfig,
}

type Stores = BTreeMap<(ClusterName, Scope), Arc<ScopeStore>>;

/// One simulated store and the notifier for tasks that wait on it.
#[derive(Debug)]
struct ScopeStore {
    shared: Mutex<Shared>,
    changed: Notify,
    start: Instant,
}

#[derive(Debug)]
struct Shared {
    model: StoreModel,
    inboxes: BTreeMap<SessionId, Inbox>,
    sessions: u64,
    requests: u64,
}

/// A session's unread responses and events.
#[derive(Debug, Default)]
struct Inbox {
    joined: Option<Result<MemberId, MembershipError>>,
    answers: BTreeMap<RequestId, Answer>,
    hold_responses: BTreeMap<RequestId, HoldResponse>,
    events: VecDeque<Event>,
}

impl StoreMembership {
    /// Creates an empty backend that only its clones share.
    pub fn new(config: StoreConfig) -> Self {
        Self { stores: Arc::default(), config }
    }

    /// Calls `act` with the store of a cluster and scope and its current time, for example to
    /// inject a fault.
    pub fn act<T>(
        &self,
        cluster: &ClusterName,
        scope: &Scope,
        act: impl FnOnce(&mut StoreModel, Timestamp) -> T,
    ) -> T {
        self.store(cluster, scope).with(|shared, now| act(&mut shared.model, now))
    }

    fn store(&self, cluster: &ClusterName, scope: &Scope) -> Arc<ScopeStore> {
        let mut stores = lock(&self.stores);
        let store = stores.entry((cluster.clone(), scope.clone())).or_insert_with(|| {
            let shared = Shared {
                model: StoreModel::new(self.config.clone()),
                inboxes: BTreeMap::new(),
                sessions: 0,
                requests: 0,
            };
            let shared = Mutex::new(shared);
            let changed = Notify::new();
            Arc::new(ScopeStore { shared, changed, start: Instant::now() })
        });
        Arc::clone(store)
    }
}

impl Shared {
    /// Runs all steps that are due and returns whether anything happened.
    fn advance(&mut self, now: Timestamp) -> bool {
        let mut happened = false;
        while self.model.next_step_at().is_some_and(|at| at <= now) {
            self.model.step();
            happened = true;
        }
        while let Some((session, told)) = self.model.poll_told() {
            happened = true;
            let Some(inbox) = self.inboxes.get_mut(&session) else { continue };
            match told {
                Told::Joined(me) => inbox.joined = Some(Ok(me)),
                Told::Refused(error) => inbox.joined = Some(Err(error)),
                Told::Answer(id, answer) => drop(inbox.answers.insert(id, answer)),
                Told::Event(event) => inbox.events.push_back(event),
            }
        }
        while let Some((session, id, response)) = self.model.poll_hold_response() {
            happened = true;
            if let Some(inbox) = self.inboxes.get_mut(&session) {
                inbox.hold_responses.insert(id, response);
            }
        }
        happened
    }
}

impl ScopeStore {
    fn now(&self) -> Timestamp {
        Timestamp::from_start(self.start.elapsed())
    }

    /// Calls `act` on the up-to-date store, then wakes all waiting tasks.
    fn with<T>(&self, act: impl FnOnce(&mut Shared, Timestamp) -> T) -> T {
        let now = self.now();
        let done = {
            let mut shared = lock(&self.shared);
            shared.advance(now);
            let done = act(&mut shared, now);
            shared.advance(now);
            done
        };
        self.changed.notify_waiters();
        done
    }

    /// Advances the model until `check` returns a value.
    async fn wait<T>(&self, mut check: impl FnMut(&mut Shared) -> Option<T>) -> T {
        loop {
            // Register before checking, so that no notification is missed.
            let mut changed = std::pin::pin!(self.changed.notified());
            changed.as_mut().enable();
            let (found, happened, wait) = {
                let mut shared = lock(&self.shared);
                let now = self.now();
                let happened = shared.advance(now);
                let due = shared.model.next_step_at();
                (check(&mut shared), happened, due.map(|at| at.since(now)))
            };
            if happened {
                self.changed.notify_waiters();
            }
            if let Some(found) = found {
                return found;
            }
            match wait {
                Some(wait) => tokio::select! {
                    () = changed => {}
                    () = sleep(wait) => {}
                },
                None => changed.await,
            }
        }
    }
}

#[async_trait]
impl Membership for StoreMembership {
    fn name(&self) -> &'static str {
        NAME
    }

    fn capabilities(&self) -> Capabilities {
        self.config.capabilities()
    }

    async fn join(&self, join: Join) -> Result<Session, MembershipError> {
        let store = self.store(&join.cluster, &join.scope);
        let wall = join.clock.now().wall;
        let session = store.with(|shared, mono| {
            shared.sessions += 1;
            let session = SessionId(shared.sessions);
            shared.inboxes.insert(session, Inbox::default());
            shared.model.join(Now { mono, wall }, session, join.name, join.boot, join.metadata);
            session
        });
        let guard = Arc::new(SessionGuard { store, session });
        let joined =
            |shared: &mut Shared| shared.inboxes.get_mut(&session).and_then(|it| it.joined.take());
        let me = guard.store.wait(joined).await?;
        let ttl = self.config.lease_ttl;
        let store = Arc::clone(&guard.store);
        let holds = Arc::new(SessionHolds { store, session, deadline: HoldDeadline::default() });
        let parts =
            Arc::new(SessionHandle { guard: Arc::clone(&guard), clock: join.clock, ttl, holds });
        let events = stream::unfold(guard, |guard| async move {
            let event = guard.next_event().await?;
            Some((event, guard))
        });
        let presence: Arc<dyn Presence> = Arc::clone(&parts) as Arc<dyn Presence>;
        let claims: Arc<dyn Claims> = Arc::clone(&parts) as Arc<dyn Claims>;
        Ok(Session { me, presence, records: parts, claims: Some(claims), events: events.boxed() })
    }
}

/// A guard for a session or join attempt. Dropping it without leaving simulates a crash.
#[derive(Debug)]
struct SessionGuard {
    store: Arc<ScopeStore>,
    session: SessionId,
}

impl SessionGuard {
    /// Waits for the next event. Returns `None` once the session has ended.
    async fn next_event(&self) -> Option<Event> {
        let session = self.session;
        let check = |shared: &mut Shared| {
            let event = shared.inboxes.get_mut(&session).and_then(|it| it.events.pop_front());
            match event {
                Some(event) => Some(Some(event)),
                None => (!shared.model.is_open(session)).then_some(None),
            }
        };
        self.store.wait(check).await
    }
}

impl Drop for SessionGuard {
    fn drop(&mut self) {
        self.store.with(|shared, _| {
            shared.inboxes.remove(&self.session);
            shared.model.crash(self.session);
        });
    }
}

/// Implements a session's request traits.
#[derive(Debug)]
struct SessionHandle {
    guard: Arc<SessionGuard>,
    clock: Arc<dyn Clock>,
    ttl: Duration,
    holds: Arc<SessionHolds>,
}

/// A session's access to the hold counters. It does not keep the session open.
#[derive(Debug)]
struct SessionHolds {
    store: Arc<ScopeStore>,
    session: SessionId,
    deadline: HoldDeadline,
}

impl SessionHolds {
    async fn request(&self, request: HoldRequest) -> HoldResponse {
        let session = self.session;
        let id = self.store.with(|shared, now| shared.model.request_hold(now, session, request));

        let check = |shared: &mut Shared| match shared.inboxes.get_mut(&session) {
            Some(inbox) => inbox.hold_responses.remove(&id),
            None => Some(Err(MembershipError::SessionEnded)),
        };
        self.store.wait(check).await
    }
}

#[async_trait]
impl Holds for SessionHolds {
    fn deadline(&self) -> &HoldDeadline {
        &self.deadline
    }

    async fn raise(&self, counter: u64) -> Result<(), MembershipError> {
        self.request(HoldRequest::Raise(counter)).await.map(drop)
    }

    async fn expel(
        &self,
        member: &MemberId,
        counter: u64,
    ) -> Result<ExpelOutcome, MembershipError> {
        let outcome = self.request(HoldRequest::Expel(member.clone(), counter)).await?;
        outcome.ok_or_else(|| super::ambiguous("the response has no outcome"))
    }
}

#[async_trait]
impl Answers for SessionHandle {
    async fn answer(&self, request: MembershipRequest) -> Answer {
        let SessionGuard { store, session } = &*self.guard;
        let id = store.with(|shared, now| {
            shared.requests += 1;
            let id = RequestId::new(shared.requests);
            shared.model.request(now, *session, id, request);
            id
        });
        let check = |shared: &mut Shared| {
            shared.inboxes.get_mut(session).and_then(|inbox| inbox.answers.remove(&id))
        };
        store.wait(check).await
    }
}

#[async_trait]
impl Presence for SessionHandle {
    async fn set_status(&self, status: MemberStatus) -> Result<(), MembershipError> {
        self.done(MembershipRequest::SetStatus(status)).await
    }

    async fn publish(&self, batch: Vec<OwnedUpdate>) -> Result<(), MembershipError> {
        self.done(MembershipRequest::Publish(batch)).await
    }

    async fn owned(
        &self,
        member: &MemberId,
        keys: &[Key],
    ) -> Result<Vec<Option<Bytes>>, MembershipError> {
        let SessionGuard { store, session } = &*self.guard;
        store.with(|shared, _| shared.model.owned(*session, member, keys))
    }

    fn lease_deadline(&self) -> Option<Timestamp> {
        let SessionGuard { store, session } = &*self.guard;
        let own = self.clock.now().mono;
        // The store's clock and the supervisor's clock have different origins.
        store.with(|shared, now| {
            let age = now.since(shared.model.renewed(now, *session)?);
            Some(own.earlier_by(age) + self.ttl)
        })
    }

    fn holds(&self) -> Option<Arc<dyn Holds>> {
        Some(Arc::<SessionHolds>::clone(&self.holds))
    }

    async fn leave(&self) -> Result<(), MembershipError> {
        self.done(MembershipRequest::Leave).await
    }
}

/// Locks the mutex. Poisoning is ignored because the model's steps do not panic.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
