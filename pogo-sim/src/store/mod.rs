//! A model of a store such as etcd or Redis and its clients, as a pure state machine in virtual
//! time.
//!
//! [`StoreModel`] contains one server and its client sessions. The server has a linearizable key
//! space with consecutive revisions, leases on its own clock, a log for watchers, and an epoch that
//! increases after data loss (R18). A client resolves name conflicts when joining (R13), reads a
//! snapshot and then the log, and renews its lease every quarter TTL (R16). It distinguishes
//! requests that did not run (`Unavailable`) from those that may have run (`Ambiguous`).
//!
//! To match this model, a real backend must follow the backend contract and these rules:
//! * Requests run in order, and no request from a broken connection runs later. Otherwise a delayed
//!   write could undo a newer one.
//! * `Synced` waits until the watch has delivered all of the client's acknowledged writes.
//! * Any sign of data loss ends the session, because locks may be lost and owned records may be
//!   stale. The signs are a different cluster ID, a lower revision, or the absence of the client's
//!   last write or of the last shared write it saw. The first member to rejoin raises the epoch and
//!   deletes the sessions of the previous store generation.
//! * A renewal counts only after a subsequent read shows the lease. A deposed leader also
//!   acknowledges renewals, but the read hangs there. A late renewal is also sent to another
//!   server.
//! * A new connection renews the lease before any write, so that the session survives a full store.
//! * The epoch records the cluster ID under which it was written. A different ID means data loss:
//!   new members get no locks until a member that knows the old epoch has rejoined.
//!
//! The model does not poll. An idle cluster costs one step per lease renewal.

mod client;
mod data_loss;
mod faults;
mod holds;
mod joining;
mod keys;
mod leases;
#[cfg(feature = "kit")]
mod membership;
mod requests;
mod round_trips;
mod rows;
mod server;
#[cfg(test)]
mod tests;
mod watch;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use pogo_backend::store::FeedRecord;
use pogo_core::{
    id::{BootId, MemberId, MemberName, RequestId},
    membership::{Capabilities, Durability, Event, Guarantee, MembershipError},
    node::Answer,
    record::{Key, Record},
    time::Timestamp,
};
use pogo_membership_memory::RowTable;

pub(crate) use self::faults::ELECTION;
pub use self::holds::{HoldRequest, HoldResponse};
#[cfg(feature = "kit")]
pub use self::membership::StoreMembership;
use self::{
    client::{Client, ProcessState, StoreTiming},
    faults::Faults,
    holds::{HoldCalls, HoldStep},
    joining::Joiner,
    round_trips::Call,
    server::Server,
    watch::Snapshot,
};
use crate::{keyed_random::Draws, queue::Queue};

/// The backend name used in messages.
const NAME: &str = "store";
/// The maximum time that a client waits for a response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The consistency guarantee of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Strength {
    /// Like etcd: acknowledged writes survive unless the store is wiped or restored.
    Linearizable,
    /// Like Redis: a failover may lose the latest writes.
    BestEffort,
}

/// Settings of a [`StoreModel`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreConfig {
    /// The store's consistency guarantee.
    pub strength: Strength,
    /// How long a lease lasts from its last renewal.
    pub lease_ttl: Duration,
    /// The maximum wait for members' views to agree after a member is added (R6).
    pub view_settle: Duration,
    /// Mean time from a request to its answer; half of it passes before it is applied.
    pub latency: Duration,
    /// Mean time from a commit to its event at a watcher.
    pub delay: Duration,
    /// The number of replies lost per 1,000 requests.
    pub lost_replies: u32,
    /// The largest value of a record, in bytes.
    pub max_value_bytes: usize,
    /// The seed for random delays.
    pub seed: u64,
}

impl Default for StoreConfig {
    fn default() -> Self {
        Self {
            strength: Strength::Linearizable,
            lease_ttl: Duration::from_secs(10),
            view_settle: Duration::from_secs(1),
            latency: Duration::ZERO,
            delay: Duration::ZERO,
            lost_replies: 0,
            max_value_bytes: 1024 * 1024 + 64 * 1024,
            seed: 0,
        }
    }
}

impl StoreConfig {
    /// Returns the backend capabilities that these settings provide.
    pub fn capabilities(&self) -> Capabilities {
        let detection = self.lease_ttl + Duration::from_secs(1);
        let mut it = Capabilities::least(detection, self.view_settle);
        it.dumps = true;
        it.max_value_bytes = self.max_value_bytes;
        it.lease_ttl = Some(self.lease_ttl);
        it.collects = true;
        let (strength, durability) = match self.strength {
            Strength::Linearizable => (Guarantee::Linearizable, Durability::Disk),
            Strength::BestEffort => (Guarantee::BestEffort, Durability::Server),
        };
        it.claims = strength;
        it.compare_and_set = strength;
        it.durability = durability;
        it
    }
}

/// Identifies a store session. The caller assigns it and must not reuse it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

/// An output of a store client for its member.
#[derive(Debug, Clone)]
pub enum Told {
    /// The session began.
    Joined(MemberId),
    /// The join failed.
    Refused(MembershipError),
    /// The response to a request. Every request of an open session gets one.
    Answer(RequestId, Answer),
    /// An event from the session's watch.
    Event(Event),
}

/// A scheduled event in the store model.
#[derive(Debug, Clone)]
enum Step {
    /// A join reaches the server.
    Join(SessionId),
    /// A joining process checks whether the current holder of its name has renewed its lease.
    RecheckName(SessionId),
    /// The server's answer to a join reaches the client.
    Joined(Box<Client>, Snapshot),
    /// A join fails or times out.
    JoinLost(SessionId, MembershipError),
    /// A request reaches the server.
    Arrive(Box<Call>),
    /// A response reaches the client, with the server's revision when it was sent.
    Reply(SessionId, RequestId, Answer, u64),
    /// A request times out.
    NoReply(SessionId, RequestId),
    /// A lease renewal reaches the server. Carries its loop ID and send time.
    Renew(SessionId, u64, Timestamp),
    /// A fallback lease renewal reaches a second server.
    FallbackRenew(SessionId, Timestamp),
    /// The client learns that its lease no longer exists.
    LeaseGone(SessionId),
    /// A lease renewal of the given loop times out.
    RenewalTimeout(SessionId, u64),
    /// A client reconnects.
    Reconnect(SessionId, u64),
    /// The next commit is delivered to a watcher.
    Deliver(SessionId),
    /// A snapshot request reaches the server.
    Read(SessionId, u64),
    /// A snapshot reaches the client.
    Snapshot(SessionId, u64, Snapshot),
    /// The server looks for expired leases.
    Sweep,
    /// The server has a leader again.
    Elected(u64),
    /// A hold request advances.
    Hold(Box<HoldStep>),
}

/// A store and the clients of its sessions.
#[derive(Debug, Clone)]
pub struct StoreModel {
    config: StoreConfig,
    timing: StoreTiming,
    server: Server,
    rows: RowTable,
    row_losses: rows::RowLosses,
    faults: Faults,
    holds: HoldCalls,
    joiners: BTreeMap<SessionId, Joiner>,
    clients: BTreeMap<SessionId, Client>,
    /// The last renewal time of each ended session, which still sets its strict children's
    /// deadline.
    ended: BTreeMap<SessionId, Timestamp>,
    /// The client state that each process retains between sessions.
    processes: BTreeMap<BootId, ProcessState>,
    steps: Queue<Step>,
    told: VecDeque<(SessionId, Told)>,
    sweeps_at: Option<Timestamp>,
    /// The highest epoch ever written. The simulated operator uses it if no member knows it.
    last_epoch: u64,
    reached: Reached,
}

/// Rare store states that a run has reached, for coverage reporting.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Reached {
    /// A deposed leader acknowledged a lease renewal.
    pub(crate) unconfirmed: bool,
    /// A session survived a reconnect while the store was full.
    pub(crate) kept_in_full: bool,
}

impl StoreModel {
    /// Creates an empty store that counts as newly initialized, not as wiped (R18).
    pub fn new(config: StoreConfig) -> Self {
        let timing = StoreTiming {
            draws: Draws::new(config.seed),
            latency: config.latency,
            delay: config.delay,
            slow: 1,
        };
        Self {
            server: Server::new(config.strength, config.lease_ttl),
            config,
            timing,
            rows: RowTable::default(),
            row_losses: rows::RowLosses::default(),
            faults: Faults::default(),
            holds: HoldCalls::default(),
            joiners: BTreeMap::new(),
            clients: BTreeMap::new(),
            ended: BTreeMap::new(),
            processes: BTreeMap::new(),
            steps: Queue::default(),
            told: VecDeque::new(),
            sweeps_at: None,
            last_epoch: 0,
            reached: Reached::default(),
        }
    }

    /// Returns the backend capabilities of this store.
    pub fn capabilities(&self) -> Capabilities {
        self.config.capabilities()
    }

    /// Returns the time of the next scheduled event.
    pub fn next_step_at(&self) -> Option<Timestamp> {
        self.steps.next_at()
    }

    /// Runs the next scheduled event.
    pub fn step(&mut self) {
        let Some((at, step)) = self.steps.take_next() else { return };
        match step {
            Step::Join(session) => self.join_arrives(at, session),
            Step::RecheckName(session) => self.recheck_name(at, session),
            Step::Joined(client, snapshot) => self.joined(at, *client, snapshot),
            Step::JoinLost(session, error) => self.refuse(session, error),
            Step::Arrive(call) => self.arrive(at, &call),
            Step::Reply(session, id, answer, revision) => {
                self.reply(at, session, id, answer, revision);
            }
            Step::NoReply(session, id) => self.no_reply(at, session, id),
            Step::Renew(session, renewal_loop, sent) => self.renew(at, session, renewal_loop, sent),
            Step::FallbackRenew(session, sent) => self.renew_on_fallback(at, session, sent),
            Step::LeaseGone(session) => self.end(session),
            Step::RenewalTimeout(session, renewal_loop) => {
                self.handle_timeout(at, session, Some(renewal_loop));
            }
            Step::Reconnect(session, link) => self.reconnect(at, session, link),
            Step::Deliver(session) => self.deliver(at, session),
            Step::Read(session, read) => self.read(at, session, read),
            Step::Snapshot(session, read, snapshot) => {
                self.take_snapshot(at, session, read, snapshot);
            }
            Step::Sweep => self.sweep(at),
            Step::Elected(election) => self.elected(at, election),
            Step::Hold(step) => self.step_hold(at, *step),
        }
    }

    /// Returns the next client output and its session, in order.
    pub fn poll_told(&mut self) -> Option<(SessionId, Told)> {
        self.told.pop_front()
    }

    pub(crate) const fn reached(&self) -> Reached {
        self.reached
    }

    /// Returns whether any lease was renewed in the last tenth of its TTL.
    pub(crate) const fn has_renewed_late(&self) -> bool {
        self.server.renewed_late
    }

    /// Returns whether the session is joining or active, and so may produce more outputs.
    pub fn is_open(&self, session: SessionId) -> bool {
        self.joiners.contains_key(&session) || self.clients.contains_key(&session)
    }

    /// Returns the send time of the session's latest confirmed renewal. The lease is valid for one
    /// TTL from that time (R16).
    pub fn renewed(&self, now: Timestamp, session: SessionId) -> Option<Timestamp> {
        let client = self.clients.get(&session);
        client.map(|client| client.renewed(now)).or_else(|| self.ended.get(&session).copied())
    }

    /// Returns the first member selected by `counts` that is out of sync with the store: it is
    /// disconnected, unaware that its session ended, behind the log, or late in renewing its lease.
    pub fn unsettled(
        &self,
        now: Timestamp,
        counts: impl Fn(&MemberName) -> bool,
    ) -> Option<MemberName> {
        let mut clients = self.clients.values().filter(|client| counts(&client.id.name));
        // A late renewal can still stop strict children after all faults have ended.
        let is_renewed = |client: &Client| now < client.renewed(now) + self.config.lease_ttl / 2;
        let first = clients.find(|client| !client.is_settled(&self.server) || !is_renewed(client));
        first.map(|client| client.id.name.clone())
    }

    /// Returns the shared record stored under `key`.
    pub fn record(&self, key: &Key) -> Option<&Record> {
        self.server.record(key)
    }

    /// Reads a live member's owned records from the server.
    ///
    /// # Errors
    /// `Unavailable` if the server is unreachable, or `SessionEnded` if the session has ended.
    pub fn owned(
        &self,
        session: SessionId,
        member: &MemberId,
        keys: &[Key],
    ) -> Result<Vec<Option<Bytes>>, MembershipError> {
        let client = self.clients.get(&session).ok_or(MembershipError::SessionEnded)?;
        if !client.can_read(&self.server) || !self.faults.is_reachable(&client.id.name) {
            return Err(unavailable("the store does not answer"));
        }
        Ok(keys.iter().map(|key| self.server.owned(member, key)).collect())
    }

    /// Returns the members registered on the server.
    pub fn members(&self) -> BTreeSet<MemberName> {
        self.server.members()
    }

    /// Returns the server's locks and their holders.
    pub fn claims(&self) -> BTreeMap<Key, MemberId> {
        self.server.claims()
    }

    fn add(&mut self, at: Timestamp, step: Step) {
        self.steps.add(at, step);
    }

    fn emit(&mut self, session: SessionId, told: Told) {
        self.told.push_back((session, told));
    }

    /// Delivers a feed event. As in the etcd and Redis feeds, state records are replaced by their summaries (R9).
    fn emit_event(&mut self, session: SessionId, event: Event) {
        let Event::Shared(records) = event else { return self.emit(session, Told::Event(event)) };
        let records = records.into_iter().map(|(key, record)| {
            let delivered = FeedRecord::of(&key, record);
            (key, delivered)
        });
        for event in FeedRecord::events(records, usize::MAX) {
            self.emit(session, Told::Event(event));
        }
    }

    /// Returns how long a client waits for a response before it suspects the connection.
    fn request_timeout(&self) -> Duration {
        REQUEST_TIMEOUT.min(self.config.lease_ttl / 2)
    }
}

/// Builds the error for a request that certainly did not run.
fn unavailable(reason: &str) -> MembershipError {
    MembershipError::Unavailable { backend: NAME, reason: reason.to_owned() }
}

/// Builds the error for a request that may have run.
fn ambiguous(reason: &str) -> MembershipError {
    MembershipError::Ambiguous { backend: NAME, reason: reason.to_owned() }
}

/// Builds the error for rejected credentials.
fn denied() -> MembershipError {
    MembershipError::Denied { backend: NAME, reason: "the credentials are refused".to_owned() }
}
