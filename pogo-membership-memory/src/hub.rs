//! A deterministic model of a cluster's store and network.

use std::collections::{BTreeMap, BTreeSet};

use pogo_backend::store::GenerationHistory;
use pogo_core::{
    id::{BootId, Incarnation, MemberId, MemberName},
    membership::{Capabilities, Event},
    time::Timestamp,
};

use super::{
    claims::Claims,
    config::HubConfig,
    feed::Network,
    partition::Sides,
    row_table::RowTable,
    session::{Ended, Session, SessionId},
};

/// The state machine of the in-memory backend: the members, records, claims and network of one
/// cluster and scope.
///
/// Methods that take the current time first process expired deadlines. There are no background
/// timers: call [`Hub::advance`] and [`Hub::poll_event`] at the time returned by
/// [`Hub::poll_timeout`].
#[derive(Debug, Clone)]
pub struct Hub {
    pub(super) config: HubConfig,
    pub(super) network: Network,
    pub(super) sessions: BTreeMap<SessionId, Session>,
    pub(super) names: BTreeMap<MemberName, SessionId>,
    pub(super) ended: BTreeMap<SessionId, Ended>,
    pub(super) next_session: u64,
    pub(super) incarnations: BTreeMap<MemberName, Incarnation>,
    pub(super) sides: Sides,
    pub(super) claims: Claims,
    pub(super) rows: RowTable,
    /// The lease expiry times of disconnected sessions.
    pub(super) leases: BTreeMap<SessionId, Timestamp>,
    /// The number of data losses that each process has been notified of.
    pub(super) boots: BTreeMap<BootId, u64>,
    /// The number of data losses. It is also the store generation.
    pub(super) losses: u64,
    pub(super) histories: BTreeMap<BootId, GenerationHistory>,
    pub(super) outage: bool,
    /// Whether a session receives its own writes of shared records.
    pub(super) echoes_writes: bool,
    pub(super) cut_off: BTreeSet<MemberName>,
    /// The times at which to check for expired deadlines.
    pub(super) alarms: BTreeSet<Timestamp>,
}

impl Hub {
    /// Creates a hub with no members or records.
    pub fn new(config: HubConfig) -> Self {
        let shortest = *config.delay.start();
        let longest = *config.delay.end();
        Self {
            network: Network { seed: config.seed, shortest, longest },
            config,
            sessions: BTreeMap::new(),
            names: BTreeMap::new(),
            ended: BTreeMap::new(),
            next_session: 0,
            incarnations: BTreeMap::new(),
            sides: Sides::default(),
            claims: Claims::default(),
            rows: RowTable::default(),
            leases: BTreeMap::new(),
            boots: BTreeMap::new(),
            losses: 0,
            histories: BTreeMap::new(),
            outage: false,
            echoes_writes: false,
            cut_off: BTreeSet::new(),
            alarms: BTreeSet::new(),
        }
    }

    /// Returns the configured capabilities.
    pub const fn capabilities(&self) -> Capabilities {
        self.config.capabilities()
    }

    /// Returns the session's next due event, if any.
    pub fn poll_event(&mut self, now: Timestamp, session: SessionId) -> Option<Event> {
        self.advance(now);
        if let Some(open) = self.sessions.get_mut(&session) {
            let held = self.outage || self.cut_off.contains(&open.id.name);
            let event = open.feed.pop(now, held);
            if event == Some(Event::Synced) {
                open.is_reading = false;
                self.boots.insert(open.id.boot, open.losses);
                self.histories.entry(open.id.boot).or_default().record(open.losses);
            }
            return event;
        }
        let ended = self.ended.get_mut(&session)?;
        let held = self.outage || self.cut_off.contains(&ended.id.name);
        let event = ended.feed.pop(now, held);
        if event == Some(Event::Evicted) {
            self.ended.remove(&session);
        }
        event
    }

    /// Returns the earliest time at which an event is due or a deadline expires.
    pub fn poll_timeout(&self) -> Option<Timestamp> {
        let sessions = self.sessions.keys().chain(self.ended.keys());
        sessions.filter_map(|id| self.next_event_at(*id)).chain(self.next_deadline()).min()
    }

    /// Returns the earliest failure detection, lease or garbage collection deadline.
    pub fn next_deadline(&self) -> Option<Timestamp> {
        self.alarms.first().copied().filter(|_| !self.outage)
    }

    /// Returns when the session's next event is due.
    pub fn next_event_at(&self, session: SessionId) -> Option<Timestamp> {
        let (feed, id) = match self.sessions.get(&session) {
            Some(open) => (&open.feed, &open.id),
            None => self.ended.get(&session).map(|ended| (&ended.feed, &ended.id))?,
        };
        feed.next_at(self.is_disconnected(&id.name))
    }

    /// Returns whether the session may receive more events.
    pub fn is_open(&self, session: SessionId) -> bool {
        self.sessions.contains_key(&session) || self.ended.contains_key(&session)
    }

    /// Returns the time until which the session's claims are guaranteed to be valid, or `None` if
    /// claims are disabled.
    pub fn lease_deadline(&self, now: Timestamp, session: SessionId) -> Option<Timestamp> {
        let known = self.config.claims && self.is_open(session);
        let without_contact = self.leases.get(&session).copied();
        known.then(|| without_contact.unwrap_or_else(|| now + self.config.lease_ttl))
    }

    /// Returns whether the store is unreachable for this member.
    pub(super) fn is_disconnected(&self, name: &MemberName) -> bool {
        self.outage || self.cut_off.contains(name)
    }

    /// Processes expired deadlines. Does nothing during an outage, so that an outage evicts no
    /// member (R22).
    pub fn advance(&mut self, now: Timestamp) {
        while !self.outage && self.alarms.first().is_some_and(|alarm| *alarm <= now) {
            if let Some(alarm) = self.alarms.pop_first() {
                self.sweep(alarm);
            }
        }
    }

    /// Returns when to declare a member failed that went silent at `at`. This leaves time to
    /// deliver the event within the detection window.
    pub(super) fn failure_deadline(&self, at: Timestamp) -> Timestamp {
        at + self.config.detection.saturating_sub(self.network.longest)
    }

    /// Sends an event about `author` to all other members, and optionally to `author` too.
    pub(super) fn announce(
        &mut self,
        at: Timestamp,
        author: (SessionId, &MemberId),
        event: &Event,
        to_author: ToAuthor,
    ) {
        let network = self.network;
        for (id, reader) in &mut self.sessions {
            if !reader.dead && (*id != author.0 || to_author == ToAuthor::Yes) {
                reader.deliver(at, &network, author, event);
            }
        }
    }
}

/// Whether an event is also delivered to the member that it describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ToAuthor {
    Yes,
    No,
}
