//! The async [`Membership`] implementation on top of a [`Hub`].
//!
//! All timing, including that of injected faults, uses the first member's clock, because the test's
//! own clock may be paused. When the last part of a session is dropped, other members see a crash.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream};
use pogo_core::{
    id::{BootId, ClusterName, MemberId, MemberName, Scope},
    membership::{
        Answer, Answers, Capabilities, Claims, Event, ExpelOutcome, Incoming, Join, MemberStatus,
        Membership, MembershipError, MembershipRequest, OwnedUpdate, Presence, Session, Stream,
        Switchboard,
        holds::{HoldDeadline, Holds},
        rows::{RowRequest, RowResponse, Rows},
    },
    record::Key,
    time::{Clock, Now, Timestamp, WallTime},
};
use tokio::{
    sync::{Notify, mpsc},
    time::sleep,
};

use super::{Crash, Faults, Hub, HubConfig, NAME, SessionId, joining::unavailable, streams};

/// The in-memory backend. Supervisors that share an instance form one cluster per cluster name and
/// scope.
///
/// # Examples
/// ```
/// use std::sync::Arc;
/// use pogo_membership_memory::MemoryBackend;
/// use pogo_membership_memory::MemoryOnly;
/// use pogo_runtime::Supervisor;
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let backend = Arc::new(MemoryBackend::isolated());
/// let member = || Supervisor::<MemoryOnly>::builder("jobs").membership(backend.clone());
/// let a = member().name("a").start().await?;
/// let b = member().name("b").start().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct MemoryBackend {
    hubs: Arc<Mutex<SharedHubs>>,
    config: HubConfig,
}

type SharedHubs = BTreeMap<(ClusterName, Scope), Arc<SharedHub>>;

/// A [`Hub`] shared between tasks, with change notification.
#[derive(Debug)]
pub(super) struct SharedHub {
    hub: Mutex<Hub>,
    changed: Notify,
    /// The first member's clock, and its reading when that member joined.
    clock: OnceLock<(Arc<dyn Clock>, Timestamp)>,
    /// Routes call streams to members.
    switchboard: Switchboard,
}

impl MemoryBackend {
    /// Returns the process-wide backend that `memory://NAME` URLs use.
    pub fn shared() -> Self {
        static SHARED: OnceLock<MemoryBackend> = OnceLock::new();
        SHARED.get_or_init(Self::isolated).clone()
    }

    /// Creates a backend that is shared only with its clones.
    pub fn isolated() -> Self {
        Self::with_config(HubConfig::default())
    }

    /// Like [`MemoryBackend::isolated`], with custom capabilities and timing.
    pub fn with_config(config: HubConfig) -> Self {
        Self { hubs: Arc::default(), config }
    }

    /// Returns a handle for injecting faults into one cluster and scope.
    pub fn faults(&self, cluster: &ClusterName, scope: &Scope) -> Faults {
        Faults::new(self.shared_hub(cluster, scope))
    }

    fn shared_hub(&self, cluster: &ClusterName, scope: &Scope) -> Arc<SharedHub> {
        let mut hubs = lock(&self.hubs);
        let shared_hub = hubs.entry((cluster.clone(), scope.clone())).or_insert_with(|| {
            Arc::new(SharedHub {
                hub: Mutex::new(Hub::new(self.config.clone())),
                changed: Notify::new(),
                clock: OnceLock::new(),
                switchboard: Switchboard::default(),
            })
        });
        Arc::clone(shared_hub)
    }
}

impl SharedHub {
    /// Runs `act` on the hub, then wakes all event readers.
    pub(super) fn with<T>(&self, wall: WallTime, act: impl FnOnce(&mut Hub, Now) -> T) -> T {
        let done = {
            let mut hub = lock(&self.hub);
            act(&mut hub, Now { mono: self.now(), wall })
        };
        self.changed.notify_waiters();
        done
    }

    /// Returns whether two members are on the same side of any partition.
    pub(super) fn is_connected(&self, [one, other]: &[MemberName; 2]) -> bool {
        let hub = lock(&self.hub);
        hub.sides.of(one) == hub.sides.of(other)
    }

    /// Returns the time since the first join, or zero before it.
    fn now(&self) -> Timestamp {
        let since = |(clock, start): &(Arc<dyn Clock>, Timestamp)| clock.now().mono.since(*start);
        self.clock.get().map_or(Timestamp::ZERO, |clock| Timestamp::from_start(since(clock)))
    }

    /// Waits for a session's next event. Returns `None` once the session has ended.
    async fn next_event(&self, session: SessionId) -> Option<Event> {
        loop {
            // Register before checking, so that a concurrent change is not missed.
            let mut changed = std::pin::pin!(self.changed.notified());
            changed.as_mut().enable();
            let wait = {
                let mut hub = lock(&self.hub);
                let now = self.now();
                if let Some(event) = hub.poll_event(now, session) {
                    return Some(event);
                }
                if !hub.is_open(session) {
                    return None;
                }
                // Ignore other sessions' events: an overdue, unread one would cause a busy loop.
                let due = hub.next_event_at(session).into_iter().chain(hub.next_deadline()).min();
                due.map(|at| at.since(now))
            };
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
impl Membership for MemoryBackend {
    fn name(&self) -> &'static str {
        NAME
    }

    fn capabilities(&self) -> Capabilities {
        self.config.capabilities()
    }

    async fn join(&self, join: Join) -> Result<Session, MembershipError> {
        let shared_hub = self.shared_hub(&join.cluster, &join.scope);
        shared_hub.clock.get_or_init(|| (Arc::clone(&join.clock), join.clock.now().mono));
        let (session, me) = shared_hub.with(join.clock.now().wall, |hub, now| {
            hub.join(now, &join.name, join.boot, join.metadata)
        })?;
        let holds = self.config.claims.then(|| {
            let shared_hub = Arc::clone(&shared_hub);
            let deadline = HoldDeadline::default();
            Arc::new(SessionHolds { shared_hub, session, deadline }) as Arc<dyn Holds>
        });
        let guard = Arc::new(SessionGuard { shared_hub, session });
        let clock = join.clock;
        let boot = me.boot;
        let parts =
            SessionHandle { guard: Arc::clone(&guard), clock, me: me.name.clone(), boot, holds };
        let parts = Arc::new(parts);
        let claims = self.config.claims.then(|| Arc::clone(&parts) as Arc<dyn Claims>);
        let events = stream::unfold(guard, |guard| async move {
            let event = guard.shared_hub.next_event(guard.session).await?;
            Some((event, guard))
        });
        let presence: Arc<dyn Presence> = Arc::clone(&parts) as Arc<dyn Presence>;
        Ok(Session { me, presence, records: parts, claims, events: events.boxed() })
    }
}

/// Keeps a session open. If it is dropped without a leave, other members immediately see a crash.
#[derive(Debug)]
struct SessionGuard {
    shared_hub: Arc<SharedHub>,
    session: SessionId,
}

impl Drop for SessionGuard {
    fn drop(&mut self) {
        // `crash` ignores wall time, and does nothing after a leave or eviction.
        let wall = WallTime::default();
        self.shared_hub.with(wall, |hub, now| hub.crash(now, self.session, Crash::Noticed));
    }
}

/// Implements a session's presence, records and claims.
#[derive(Debug)]
struct SessionHandle {
    guard: Arc<SessionGuard>,
    clock: Arc<dyn Clock>,
    /// This member's name.
    me: MemberName,
    boot: BootId,
    holds: Option<Arc<dyn Holds>>,
}

/// A session's access to the hold counters. It does not keep the session open.
#[derive(Debug)]
struct SessionHolds {
    shared_hub: Arc<SharedHub>,
    session: SessionId,
    deadline: HoldDeadline,
}

#[async_trait]
impl Holds for SessionHolds {
    fn deadline(&self) -> &HoldDeadline {
        &self.deadline
    }

    async fn raise(&self, counter: u64) -> Result<(), MembershipError> {
        self.shared_hub
            .with(WallTime::default(), |hub, now| hub.raise_hold(now.mono, self.session, counter))
    }

    async fn expel(
        &self,
        member: &MemberId,
        counter: u64,
    ) -> Result<ExpelOutcome, MembershipError> {
        self.shared_hub.with(WallTime::default(), |hub, now| {
            hub.expel_unless_renewed(now.mono, self.session, member, counter)
        })
    }
}

#[async_trait]
impl Answers for SessionHandle {
    async fn answer(&self, request: MembershipRequest) -> Answer {
        let SessionGuard { shared_hub, session } = &*self.guard;
        let wall = self.clock.now().wall;
        shared_hub.with(wall, |hub, now| hub.request(now, *session, &request))
    }

    fn as_rows(&self) -> Option<&dyn Rows> {
        Some(self)
    }

    fn store_generations(&self) -> Vec<u64> {
        lock(&self.guard.shared_hub.hub).generations(self.boot)
    }
}

#[async_trait]
impl Rows for SessionHandle {
    async fn execute(&self, request: RowRequest) -> Result<RowResponse, MembershipError> {
        let SessionGuard { shared_hub, session } = &*self.guard;
        let wall = self.clock.now().wall;

        // Rows cause no events, so the readers are not woken.
        let mut hub = lock(&shared_hub.hub);
        hub.row_request(Now { mono: shared_hub.now(), wall }, *session, &request)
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
        let SessionGuard { shared_hub, session } = &*self.guard;
        let wall = self.clock.now().wall;
        shared_hub.with(wall, |hub, now| hub.owned(now.mono, *session, member, keys))
    }

    fn lease_deadline(&self) -> Option<Timestamp> {
        let SessionGuard { shared_hub, session } = &*self.guard;
        let now = self.clock.now();
        // Convert the deadline from the hub's clock to the supervisor's. They have different
        // origins.
        shared_hub.with(now.wall, |hub, hub_now| {
            let deadline = hub.lease_deadline(hub_now.mono, *session)?;
            let over = hub_now.mono.since(deadline).as_nanos();
            let passed =
                now.mono.as_nanos().saturating_sub(u64::try_from(over).unwrap_or(u64::MAX));
            Some(Timestamp::from_nanos(passed) + deadline.since(hub_now.mono))
        })
    }

    fn open_stream(&self, to: &MemberId) -> BoxFuture<'static, Result<Stream, MembershipError>> {
        let shared_hub = Arc::clone(&self.guard.shared_hub);
        let boot = to.boot;
        let pair = [self.me.clone(), to.name.clone()];
        async move {
            let (ours, theirs) = streams::pair(&shared_hub, &pair)
                .ok_or_else(|| unavailable("the member is on the other side of a partition"))?;
            let take_up = Box::new(move || Ok(theirs));
            if shared_hub.switchboard.hand_over(boot, take_up) {
                Ok(ours)
            } else {
                Err(unavailable("the member is no longer running"))
            }
        }
        .boxed()
    }

    fn incoming_streams(&self) -> Option<mpsc::Receiver<Incoming>> {
        Some(self.guard.shared_hub.switchboard.plug_in(self.boot))
    }

    fn holds(&self) -> Option<Arc<dyn Holds>> {
        self.holds.clone()
    }

    async fn leave(&self) -> Result<(), MembershipError> {
        self.done(MembershipRequest::Leave).await
    }
}

/// Locks the mutex, ignoring poisoning. Hub updates do not panic, so the state stays consistent.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
