//! The server, and the network between it and the members.

use std::{
    collections::{BTreeMap, BTreeSet},
    future,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use pogo_backend::store::{
    lock,
    log_store::{ErrorKind, StoreError},
};
use pogo_core::{
    id::{BootId, MemberId, MemberName},
    random::Rng,
    record::{Key, Record, Stage, Stamp, Version},
    time::{Clock, Timestamp},
};
use tokio::{runtime::Handle, sync::Notify, time::timeout};

use super::{NAME, TTL, data::Data};
use crate::virtual_time::{MILLISECOND, VirtualClock, pass, trace};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The faults between one member and the server. Probabilities are in percent.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Route {
    pub(crate) lost_requests: usize,
    pub(crate) lost_replies: usize,
    /// The probability that the client gets an error at once. Its request still arrives.
    pub(crate) resets: usize,
    /// The probability that a request arrives after its timeout.
    pub(crate) late_requests: usize,
    /// The longest random delay in each direction.
    pub(crate) jitter: Duration,
    pub(crate) reply_delay: Duration,
    /// The delay before each read of the feed.
    pub(crate) feed_delay: Duration,
    /// The feed finds the log trimmed up to this entry.
    pub(crate) trimmed: i64,
    /// Whether attempts to replace a failed connection reach a dead address. Other new connections work.
    pub(crate) cannot_reconnect: bool,
}

/// What has happened at the server. A rollback does not change it.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// The digest of the records after each change.
    pub(crate) digests: Vec<u64>,
    pub(crate) writes: BTreeSet<Stamp>,
    /// When the latest renewal of each session arrived.
    pub(crate) renewals: BTreeMap<MemberId, Timestamp>,
    /// The time of each rollback or wipe.
    pub(crate) losses: Vec<Timestamp>,
    /// The number of requests that have raised or read a hold counter.
    pub(crate) hold_requests: usize,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) data: Data,
    pub(crate) history: History,
    pub(crate) is_down: bool,
    pub(crate) is_full: bool,
    /// Limits the pages of scans, so that a few records need several requests.
    pub(crate) page_limit: Option<usize>,
    routes: BTreeMap<String, Route>,
    backup: Data,
    /// Connections from before a restart get no response.
    restarts: u32,
}

impl State {
    pub(crate) fn route(&mut self, member: &str) -> &mut Route {
        self.routes.entry(member.to_owned()).or_default()
    }

    pub(crate) fn heal(&mut self) {
        self.routes.clear();
        self.is_down = false;
        self.is_full = false;
    }

    pub(crate) fn restart(&mut self) {
        self.restarts += 1;
    }

    pub(crate) fn back_up(&mut self) {
        self.backup = self.data.clone();
    }

    /// Makes the member's feed miss the next entry.
    pub(crate) fn lose_feed(&mut self, member: &str) {
        self.route(member).trimmed = self.data.newest + 1;
    }
}

/// The server of one scope. It also provides the time and the random numbers of a run.
#[derive(Debug, Clone)]
pub(crate) struct Server {
    pub(crate) clock: Arc<dyn Clock>,
    pub(super) appended: Arc<Notify>,
    /// Carries the data in flight, which neither a crash nor a freeze of its sender stops.
    pub(super) network: Handle,
    state: Arc<Mutex<State>>,
    rng: Arc<Mutex<Rng>>,
}

impl Server {
    pub(super) fn new(seed: u64) -> Self {
        let history = History { digests: vec![0], ..History::default() };
        Self {
            clock: VirtualClock::start(),
            appended: Arc::default(),
            network: Handle::current(),
            state: Arc::new(Mutex::new(State { history, ..State::default() })),
            rng: Arc::new(Mutex::new(Rng::new(seed))),
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.try_lock().expect("the state is in use")
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.clock.now().mono
    }

    pub(crate) fn random_u64(&self) -> u64 {
        lock(&self.rng).next_u64()
    }

    pub(crate) fn below(&self, bound: usize) -> usize {
        lock(&self.rng).below(bound)
    }

    pub(crate) fn chance(&self, percent: usize) -> bool {
        self.below(100) < percent
    }

    pub(crate) fn up_to(&self, longest: Duration) -> Duration {
        longest * u32::try_from(self.below(1_000)).unwrap() / 1_000
    }

    /// Returns a record with a unique value and the current time.
    pub(crate) fn new_record(&self) -> Record {
        let value = self.random_u64().to_be_bytes();
        let version = Version::of(self.now().as_nanos(), BootId::from_random(0), Some(&value));
        Record { stamp: Stamp { version, stage: Stage::Live }, value: Some(value.to_vec().into()) }
    }

    /// Stands for a writer that exits at once, and so cannot detect a loss.
    pub(crate) fn write_anonymously(&self, key: &str) {
        let State { data, history, .. } = &mut *self.state();
        data.advance(self.now());

        let field = data.insert(Key::new(key), self.new_record());
        data.append(None, vec![field]);
        history.digests.push(data.digest());
        self.appended.notify_waiters();
    }

    /// Restarts from the latest backup. Like PostgreSQL, the new server pauses claims for one lease period.
    pub(crate) fn roll_back(&self) {
        let mut data = self.state().backup.clone();
        data.claims_paused_until = self.now() + TTL;
        data.has_unnoticed_loss = true;
        self.replace(data);
    }

    pub(crate) fn wipe(&self) {
        self.replace(Data::default());
    }

    fn replace(&self, data: Data) {
        let mut state = self.state();
        trace(format_args!("the store goes back to entry {}", data.newest));
        state.history.losses.push(self.now());
        state.history.digests.push(data.digest());
        state.data = data;
        state.back_up();
        state.restart();
    }

    pub(super) async fn connect(&self, member: &MemberName) -> Result<Connection, StoreError> {
        let restarts = self.state().restarts;
        let connection = Connection { server: self.clone(), member: member.clone(), restarts };
        connection.request(|_| Ok(())).await?;
        Ok(connection)
    }
}

/// Concurrent requests can overtake each other, because a real backend spreads them over several sockets.
#[derive(Debug, Clone)]
pub(super) struct Connection {
    pub(super) server: Server,
    member: MemberName,
    restarts: u32,
}

pub(super) fn error(kind: ErrorKind) -> StoreError {
    StoreError::new(NAME, kind, format!("{kind:?}"))
}

impl Connection {
    pub(super) fn route(&self) -> Route {
        *self.server.state().route(self.member.as_str())
    }

    /// Runs `apply` atomically on the server. A request stays in flight if its caller gives up.
    pub(super) async fn request<T: Send + 'static>(
        &self,
        apply: impl FnOnce(&mut State) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let route = self.route();
        let in_flight = self.server.network.spawn(self.clone().round_trip(route, apply));
        if self.server.chance(route.resets) {
            return Err(error(ErrorKind::Broken));
        }

        let reply = async {
            match in_flight.await.unwrap() {
                Some(reply) => reply,
                None => future::pending().await,
            }
        };
        timeout(REQUEST_TIMEOUT, reply)
            .await
            .unwrap_or_else(|_| Err(StoreError::timed_out(NAME, REQUEST_TIMEOUT)))
    }

    /// Returns `None` if the request or its reply is lost.
    async fn round_trip<T>(self, route: Route, apply: impl FnOnce(&mut State) -> T) -> Option<T> {
        let server = &self.server;
        if server.chance(route.lost_requests) {
            return None;
        }
        if server.chance(route.late_requests) {
            pass(REQUEST_TIMEOUT + server.up_to(TTL)).await;
        }
        pass(MILLISECOND + server.up_to(route.jitter + MILLISECOND * 2)).await;

        let reply = self.serve(apply)?;

        let delay = route.reply_delay + server.up_to(route.jitter);
        if !delay.is_zero() {
            pass(delay).await;
        }
        (!server.chance(self.route().lost_replies)).then_some(reply)
    }

    fn serve<T>(&self, apply: impl FnOnce(&mut State) -> T) -> Option<T> {
        let mut state = self.server.state();
        if state.is_down || state.restarts != self.restarts {
            return None;
        }

        let newest = state.data.newest;
        state.data.advance(self.server.now());
        let reply = apply(&mut state);

        if state.data.newest > newest {
            self.server.appended.notify_waiters();
        }
        Some(reply)
    }
}
