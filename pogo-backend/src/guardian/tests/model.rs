//! Members with drifting clocks, a network that loses and reorders messages, and a store that can lose writes.
//!
//! The model checks that a session's deadline never moves back, and is never later than its expulsion.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::{node::lease_margin, random::Rng, time::Timestamp};

use crate::guardian::{Guardian, Holder, Ping, Write, trusts_counters};

const STEP: Duration = Duration::from_millis(25);
/// The address of the store. A member's address is its index.
pub(super) const STORE: usize = usize::MAX;

/// The member's index, and a unique number.
type SessionId = (usize, u64);
/// The counter and the expiry of each session.
type Sessions = BTreeMap<SessionId, (u64, Timestamp)>;

#[derive(Debug, Clone, Copy)]
enum Request {
    Join,
    Renew(Timestamp),
    List,
    Raise(Write),
    Expel(SessionId, u64),
}

#[derive(Debug)]
enum Response {
    Done(Request, Vec<SessionId>),
    Ended,
    /// Another server has taken over, and has this counter.
    Reconnected {
        server: u32,
        counter: Option<u64>,
    },
}

#[derive(Debug)]
enum Message {
    Request { from: SessionId, server: u32, request: Request },
    Response { to: SessionId, server: u32, response: Response },
    Ping { stream: usize, sent: Timestamp, ping: Ping },
    Answer { stream: usize, sent: Timestamp, can_expel: bool },
}

#[derive(Debug)]
pub(super) struct Member {
    /// The speed of the clock, in thousandths.
    rate: u64,
    failover: Duration,
    pub(super) frozen_until: Timestamp,
    pub(super) session: Option<Session>,
}

#[derive(Debug)]
pub(super) struct Session {
    id: SessionId,
    server: u32,
    pub(super) holder: Holder,
    pub(super) stream: Option<usize>,
    lease: Option<Timestamp>,
    next_renewal: Timestamp,
    next_list: Timestamp,
    confirmed: u64,
    store_error_at: Option<Timestamp>,
}

#[derive(Debug)]
pub(super) struct Stream {
    member: SessionId,
    pub(super) peer: SessionId,
    guardian: Guardian,
}

#[derive(Debug)]
pub(super) struct World {
    seed: u64,
    pub(super) rng: Rng,
    pub(super) now: Timestamp,
    pub(super) ttl: Duration,
    pub(super) members: Vec<Member>,
    pub(super) streams: Vec<Stream>,
    /// When each faulty link recovers, and whether it then delivers its messages.
    pub(super) cuts: BTreeMap<(usize, usize), (Timestamp, bool)>,
    messages: BTreeMap<(Timestamp, u64), (usize, Message)>,
    server: u32,
    sessions: Sessions,
    history: Vec<(Timestamp, Sessions)>,
    /// The latest deadline of each session, on its member's clock.
    deadlines: BTreeMap<SessionId, Timestamp>,
    pub(super) expelled: BTreeMap<SessionId, Timestamp>,
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let count = 2 + rng.below(3);
        let members = (0..count).map(|_| Member {
            rate: [960, 1_000, 1_040][rng.below(3)],
            failover: Duration::from_secs([2, 2, 3][rng.below(3)]),
            frozen_until: Timestamp::ZERO,
            session: None,
        });
        let members = members.collect();

        Self {
            seed,
            ttl: Duration::from_secs([5, 5, 15][rng.below(3)]),
            rng,
            now: Timestamp::ZERO,
            members,
            streams: Vec::new(),
            cuts: BTreeMap::new(),
            messages: BTreeMap::new(),
            server: 0,
            sessions: Sessions::new(),
            history: Vec::new(),
            deadlines: BTreeMap::new(),
            expelled: BTreeMap::new(),
        }
    }

    pub(super) fn run_for(&mut self, duration: Duration) {
        let until = self.now + duration;
        while self.now < until {
            self.now = self.now + STEP;
            while let Some(entry) = self.messages.first_entry().filter(|it| it.key().0 <= self.now)
            {
                let (to, message) = entry.remove();
                self.deliver(to, message);
            }

            for member in 0..self.members.len() {
                if self.members[member].frozen_until <= self.now {
                    self.step(member);
                }
            }
        }
    }

    /// Replaces the server with a replica that lacks the latest writes.
    pub(super) fn roll_back(&mut self, lost: Duration) {
        self.history.retain(|(at, _)| *at + lost <= self.now);
        self.sessions = self.history.last().map_or_default(|(_, it)| it.clone());
        self.sessions.values_mut().for_each(|(_, expiry)| *expiry = self.now + self.ttl);
        self.server += 1;
    }

    pub(super) fn clock(&self, member: usize, real: Timestamp) -> Timestamp {
        Timestamp::from_nanos(real.as_nanos() / 1_000 * self.members[member].rate)
    }

    fn send(&mut self, from: usize, to: usize, message: Message) {
        let at = match self.cuts.get(&(from, to)).filter(|(until, _)| *until > self.now) {
            Some((until, true)) => *until,
            Some((_, false)) => return,
            None => self.now + STEP * u32::from(self.rng.below(4) == 0),
        };
        self.messages.insert((at, self.rng.next_u64()), (to, message));
    }

    fn request(&mut self, session: &Session, request: Request) {
        let message = Message::Request { from: session.id, server: session.server, request };
        self.send(session.id.0, STORE, message);
    }

    fn deliver(&mut self, to: usize, message: Message) {
        if let Message::Request { from, server, request } = message {
            let response = self.serve(from, server, request);
            return self.send(STORE, from.0, Message::Response { to: from, server, response });
        }

        let frozen_until = self.members[to].frozen_until;
        if frozen_until > self.now {
            // Its timers may fire before it reads the message.
            let at = frozen_until + STEP * 2 * u32::from(self.rng.below(2) == 0);
            self.messages.insert((at, self.rng.next_u64()), (to, message));
        } else if let Some(mut session) = self.members[to].session.take()
            && self.receive(&mut session, message)
        {
            self.publish(&session);
            self.members[to].session = Some(session);
        }
    }

    fn serve(&mut self, from: SessionId, server: u32, request: Request) -> Response {
        self.sessions.retain(|_, (_, expiry)| *expiry > self.now);
        let counter = self.sessions.get(&from).map(|(counter, _)| *counter);
        if server != self.server {
            return Response::Reconnected { server: self.server, counter };
        }

        let expiry = self.now + self.ttl;
        match (request, self.sessions.get_mut(&from)) {
            (Request::Join, _) => _ = self.sessions.insert(from, (0, expiry)),
            (_, None) => return Response::Ended,
            (Request::List, _) => {}
            (Request::Renew(_), Some(stored)) => stored.1 = expiry,
            (Request::Raise(write), Some(stored)) => stored.0 = stored.0.max(write.counter),
            (Request::Expel(member, limit), _) => {
                if self.sessions.get(&member).is_some_and(|(counter, _)| *counter <= limit) {
                    self.sessions.remove(&member);
                    self.expelled.entry(member).or_insert(self.now);
                    self.check(member);
                }
            }
        }

        self.history.push((self.now, self.sessions.clone()));
        Response::Done(request, self.sessions.keys().copied().collect())
    }

    /// Returns whether the session continues.
    fn receive(&mut self, session: &mut Session, message: Message) -> bool {
        let now = self.clock(session.id.0, self.now);

        match message {
            Message::Response { to, server, response }
                if (to, server) == (session.id, session.server) =>
            {
                return self.on_response(session, response);
            }
            Message::Ping { stream, sent, ping } if self.streams[stream].peer == session.id => {
                if self.streams[stream].guardian.on_ping(now, ping) {
                    let can_expel = self.can_expel(session);
                    let member = self.streams[stream].member.0;
                    self.send(session.id.0, member, Message::Answer { stream, sent, can_expel });
                }
            }
            Message::Answer { stream, sent, can_expel } if session.stream == Some(stream) => {
                session.holder.on_answer(now, sent, can_expel);
            }
            Message::Request { .. }
            | Message::Response { .. }
            | Message::Ping { .. }
            | Message::Answer { .. } => {}
        }
        true
    }

    fn on_response(&mut self, session: &mut Session, response: Response) -> bool {
        let now = self.clock(session.id.0, self.now);

        match response {
            Response::Ended => return false,
            Response::Reconnected { server, counter } => {
                session.server = server;
                session.store_error_at = Some(now);
                return counter >= Some(session.confirmed) && now < session.holder.deadline();
            }
            Response::Done(Request::Renew(sent), _) => {
                session.lease = session.lease.max(Some(sent + self.ttl));
            }
            Response::Done(Request::Raise(write), _) => {
                session.confirmed = session.confirmed.max(write.counter);
                session.holder.on_confirmed(now, write);
            }
            Response::Done(Request::List, mut peers) => {
                peers.retain(|peer| peer.0 != session.id.0);
                let peer = peers.get(self.rng.below(peers.len())).copied();

                if let Some((peer, lease)) = peer.zip(session.lease)
                    && session.holder.needs_guardian()
                {
                    session.stream = Some(self.streams.len());
                    let guardian = Guardian::default();
                    self.streams.push(Stream { member: session.id, peer, guardian });
                    session.holder.on_opened(now, lease);
                }
            }
            Response::Done(Request::Join | Request::Expel(..), _) => {}
        }
        true
    }

    fn can_expel(&self, session: &Session) -> bool {
        let now = self.clock(session.id.0, self.now);
        trusts_counters(session.store_error_at.map(|at| now.since(at)), self.ttl)
    }

    fn step(&mut self, member: usize) {
        let now = self.clock(member, self.now);
        let Some(mut session) = self.members[member].session.take() else {
            return self.join(member);
        };

        if now >= session.next_renewal {
            session.next_renewal = now + self.ttl / 4;
            self.request(&session, Request::Renew(now));
        }
        if now >= session.next_list && session.holder.needs_guardian() {
            session.next_list = now + STEP * 10;
            self.request(&session, Request::List);
        }

        let requests = session.holder.poll(now);
        session.stream = session.stream.filter(|_| session.holder.has_stream());
        if let Some((stream, ping)) = session.stream.zip(requests.ping) {
            let peer = self.streams[stream].peer.0;
            self.send(member, peer, Message::Ping { stream, sent: now, ping });
        }
        if let Some(write) = requests.write {
            self.request(&session, Request::Raise(write));
        }

        let guarded = self.streams.iter_mut().filter(|stream| stream.peer == session.id);
        let expired: Vec<_> = guarded
            .filter_map(|stream| Some(Request::Expel(stream.member, stream.guardian.expire(now)?)))
            .collect();
        for request in expired {
            if self.can_expel(&session) {
                self.request(&session, request);
            }
        }

        self.publish(&session);
        self.members[member].session = Some(session);
    }

    /// A new session has no memory of store errors.
    fn join(&mut self, member: usize) {
        let now = self.clock(member, self.now);
        let session = Session {
            id: (member, self.rng.next_u64()),
            server: self.server,
            holder: Holder::new(now, self.members[member].failover, self.ttl),
            stream: None,
            lease: None,
            next_renewal: now,
            next_list: now,
            confirmed: 0,
            store_error_at: None,
        };

        self.serve(session.id, session.server, Request::Join);
        self.members[member].session = Some(session);
    }

    fn publish(&mut self, session: &Session) {
        let Some(lease) = session.lease else { return };
        let deadline = session.holder.deadline().min(lease.earlier_by(lease_margin(self.ttl)));

        let previous = self.deadlines.insert(session.id, deadline);
        assert!(previous <= Some(deadline), "seed {}: a deadline has moved back", self.seed);
        self.check(session.id);
    }

    fn check(&self, session: SessionId) {
        if let Some((deadline, at)) = self.deadlines.get(&session).zip(self.expelled.get(&session))
        {
            let expelled_at = self.clock(session.0, *at);
            assert!(
                *deadline <= expelled_at,
                "seed {}: expelled at {expelled_at:?} with the deadline {deadline:?}",
                self.seed
            );
        }
    }
}
