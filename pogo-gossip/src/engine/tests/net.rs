//! A virtual-time test network with 0.2 ms latency. A partition drops datagrams and delays link
//! traffic until it heals. A blackholed link drops everything.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::SocketAddr,
    time::Duration,
};

use bytes::Bytes;
use pogo_core::{
    id::{BootId, MemberId, MemberName, Scope},
    membership::{
        Event, Expect, MemberMetadata, MemberStatus, MembershipError, NameChoice, OwnedUpdate, Put,
        Role,
    },
    node::{Answer, MembershipRequest},
    record::{Key, Record, Stage, Stamp, Version},
    time::{Now, Timestamp, WallTime},
};

use super::super::{
    CallId, Config, DialError, Engine, Form, Input, LinkId, Output, SessionId, Target, Trust,
};
use crate::{
    message::Message,
    peer::PeerId,
    shared_records::SyncMessage,
    swim::{Body, FULL_MESH, Packet},
    timing::Timing,
};

const LATENCY: Duration = Duration::from_micros(200);
/// Delay between a partition healing and the delivery of stalled link traffic.
const RETRANSMISSION: Duration = Duration::from_secs(2);
const DIAL_TIMEOUT: Duration = Duration::from_millis(250);

/// A simulated process.
pub(super) struct Host {
    pub(super) engine: Option<Engine>,
    pub(super) seeds: Vec<usize>,
    pub(super) form: Form,
    pub(super) accepts_loss: bool,
    pub(super) metadata: MemberMetadata,
    /// Offset of the host's wall clock.
    pub(super) ahead: Duration,
    pub(super) paused: bool,
    /// Whether the host's members remain in the `Joining` status.
    pub(super) stays_joining: bool,
    starts: u64,
    pub(super) joined: BTreeMap<SessionId, MemberId>,
    pub(super) failed: BTreeMap<SessionId, MembershipError>,
    pub(super) events: Vec<(Timestamp, SessionId, Event)>,
    pub(super) answers: BTreeMap<CallId, (Timestamp, Answer)>,
    /// Answered quorum probes with their send times, in order of reply.
    pub(super) contacts: Vec<(BootId, Timestamp)>,
    /// How long each failed peer was suspected.
    pub(super) detections: Vec<Duration>,
    /// Bytes sent to this host over links while the bandwidth is limited.
    pub(super) received: u32,
    held: VecDeque<Input>,
}

enum NetEvent {
    To(usize, u64, Input),
    Dial(usize, u64, Target),
}

/// The simulated hosts and the network between them.
pub(super) struct Net {
    pub(super) now: Timestamp,
    pub(super) hosts: Vec<Host>,
    /// The preset of the processes that start from now on.
    pub(super) timing: Timing,
    queue: BTreeMap<(Timestamp, u64), NetEvent>,
    /// Maps each link end to its host and the opposite end.
    ends: BTreeMap<LinkId, (usize, LinkId)>,
    cuts: BTreeSet<(usize, usize)>,
    /// `(from, to)` pairs whose connections are refused. If `true`, datagrams are refused too.
    refusals: BTreeMap<(usize, usize), bool>,
    /// Links that appear open but drop all traffic.
    blackholed: BTreeSet<LinkId>,
    /// Maps each host that changed address to its new address number.
    moved: BTreeMap<usize, usize>,
    /// A host whose links close right after the `Hello` exchange.
    pub(super) closes: Option<usize>,
    /// Number of witness requests sent about refused connections.
    pub(super) questions: usize,
    /// Time, source and destination of every dial.
    pub(super) dials: Vec<(Timestamp, usize, usize)>,
    held: Vec<(usize, usize, LinkId, Input)>,
    /// Number of snapshot pages requested.
    pub(super) pulls: usize,
    /// Whether snapshot pages are dropped, which stalls a join on a working link.
    pub(super) drops_pages: bool,
    /// Bytes per second in each direction of a link, if limited.
    pub(super) bandwidth: Option<u32>,
    /// A host to which `bandwidth` applies alone.
    pub(super) slow_host: Option<usize>,
    /// The most bytes that have been queued on one link with limited bandwidth.
    pub(super) longest_queue: u128,
    /// When each link end finishes transmitting its queue.
    busy_until: BTreeMap<LinkId, Timestamp>,
    last: u64,
}

pub(super) fn addr(host: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, u8::try_from(host).unwrap()], 7946))
}

pub(super) fn scope() -> Scope {
    Scope::new("s").unwrap()
}

pub(super) fn boot(number: u128) -> BootId {
    BootId::from_random(number)
}

pub(super) fn record(hlc: u64, text: &str) -> Record {
    let value = Bytes::copy_from_slice(text.as_bytes());
    let version = Version::of(hlc, boot(1), Some(&value));
    Record { stamp: Stamp { version, stage: Stage::Live }, value: Some(value) }
}

pub(super) fn put(key: &str, record: Record) -> MembershipRequest {
    MembershipRequest::Put(vec![Put { key: Key::new(key), record, expect: Expect::Newer }])
}

pub(super) fn publish(key: &str, text: Option<&str>) -> MembershipRequest {
    let value = text.map(|text| Bytes::copy_from_slice(text.as_bytes()));
    MembershipRequest::Publish(vec![OwnedUpdate { key: Key::new(key), value }])
}

impl Net {
    /// Creates `count` hosts that use host 0 as their seed.
    pub(super) fn new(count: usize) -> Self {
        let host = |number| Host {
            engine: None,
            seeds: if number == 0 { vec![] } else { vec![0] },
            form: Form::Alone,
            accepts_loss: false,
            metadata: MemberMetadata::default(),
            ahead: Duration::ZERO,
            paused: false,
            stays_joining: false,
            starts: 0,
            joined: BTreeMap::new(),
            failed: BTreeMap::new(),
            events: Vec::new(),
            answers: BTreeMap::new(),
            contacts: Vec::new(),
            detections: Vec::new(),
            received: 0,
            held: VecDeque::new(),
        };
        Self {
            now: Timestamp::ZERO,
            hosts: (0..count).map(host).collect(),
            timing: Timing::LOCAL,
            queue: BTreeMap::new(),
            ends: BTreeMap::new(),
            cuts: BTreeSet::new(),
            refusals: BTreeMap::new(),
            blackholed: BTreeSet::new(),
            moved: BTreeMap::new(),
            closes: None,
            questions: 0,
            dials: Vec::new(),
            held: Vec::new(),
            pulls: 0,
            drops_pages: false,
            bandwidth: None,
            slow_host: None,
            longest_queue: 0,
            busy_until: BTreeMap::new(),
            last: 0,
        }
    }

    /// Forms a converged cluster of `count` members named m0, m1 and so on.
    pub(super) fn formed(count: usize) -> Self {
        Self::with_roles(count, count, Role::Voter)
    }

    /// Like [`formed`](Self::formed), but the hosts after the first `voters` have `role`.
    pub(super) fn with_roles(count: usize, voters: usize, role: Role) -> Self {
        let mut net = Self::new(count);
        for host in &mut net.hosts[voters..] {
            host.metadata.set_role(role);
        }
        for host in 0..count {
            net.join(host, &format!("m{host}"));
            net.run(Duration::from_millis(300));
        }
        if count > FULL_MESH {
            // Without a full mesh, the last join needs several hops to propagate.
            net.run(Duration::from_secs(3));
        }
        for host in 0..count {
            assert_eq!(net.sees(host).len(), count, "host {host}: {:?}", net.sees(host));
        }
        net
    }

    fn number(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    pub(super) fn clock(&self, host: usize) -> Now {
        let wall = self.now + self.hosts[host].ahead;
        let wall = WallTime::from_millis(1_700_000_000_000 + wall.as_nanos() / 1_000_000);
        Now { mono: self.now, wall }
    }

    /// Starts the process of a host.
    pub(super) fn start(&mut self, host: usize) {
        let now = self.clock(host);
        let at = self.address(host);
        let it = &mut self.hosts[host];
        it.starts += 1;
        let number = (host as u64 + 1) * 1_000 + it.starts;
        let config = Config {
            backend: "gossip",
            me: PeerId::from_random(u128::from(number)),
            addr: at,
            seeds: it.seeds.len(),
            form: it.form,
            timing: self.timing.clone(),
            mesh: FULL_MESH,
            trust: Trust::default(),
        };
        let engine = it.engine.insert(Engine::new(config, number, now));
        if it.accepts_loss {
            engine.accept_loss();
        }
    }

    /// Starts the process if need be, and joins.
    pub(super) fn join(&mut self, host: usize, name: &str) -> SessionId {
        let name = NameChoice::Exactly(MemberName::new(name).unwrap());
        self.join_as(host, name)
    }

    pub(super) fn join_as(&mut self, host: usize, name: NameChoice) -> SessionId {
        if self.hosts[host].engine.is_none() {
            self.start(host);
        }
        let session = SessionId(self.number());
        let input = Input::Join {
            session,
            scope: scope(),
            name,
            boot: boot(u128::from(session.0)),
            metadata: self.hosts[host].metadata.clone(),
            within: Duration::from_secs(15),
        };
        self.handle(host, input);
        session
    }

    /// Returns the most recently joined session on `host`.
    pub(super) fn session(&self, host: usize) -> SessionId {
        *self.hosts[host].joined.keys().next_back().expect("host has no session")
    }

    pub(super) fn request(&mut self, host: usize, request: MembershipRequest) -> CallId {
        let session = self.session(host);
        let call = CallId(self.number());
        self.handle(host, Input::Request { session, call, request });
        call
    }

    /// Sends a request and returns its latency and response.
    pub(super) fn ask(&mut self, host: usize, request: MembershipRequest) -> (Duration, Answer) {
        let began = self.now;
        let call = self.request(host, request);
        for _ in 0..100_000 {
            if let Some((at, answer)) = self.hosts[host].answers.get(&call) {
                return (at.since(began), answer.clone());
            }
            self.step(began + Duration::from_secs(60));
        }
        panic!("the request got no response");
    }

    /// Kills the process, closing its links and its listener.
    pub(super) fn kill(&mut self, host: usize) {
        self.hosts[host].engine = None;
        let ends: Vec<_> = self.ends.iter().filter(|(_, (it, _))| *it == host).collect();
        let others: Vec<LinkId> = ends.into_iter().map(|(_, (_, other))| *other).collect();
        for other in others {
            self.close(other);
        }
    }

    /// Closes a link and notifies the host at `end`.
    fn close(&mut self, end: LinkId) {
        if self.blackholed.contains(&end) {
            return;
        }
        let Some((owner, other)) = self.ends.remove(&end) else { return };
        let Some((closer, _)) = self.ends.remove(&other) else { return };
        let input = Input::LinkDown(end);
        if self.cuts.contains(&(closer, owner)) {
            self.held.push((closer, owner, end, input));
        } else {
            self.later(LATENCY, owner, input);
        }
    }

    /// Returns the number of links on `host`.
    pub(super) fn links(&self, host: usize) -> usize {
        self.ends.values().filter(|(it, _)| *it == host).count()
    }

    /// Breaks the oldest link of `host` and drops its in-flight messages.
    pub(super) fn lose_link(&mut self, host: usize) {
        let end = self.ends.iter().find(|(_, (it, _))| *it == host).map(|(end, _)| *end);
        let end = end.expect("link not found");
        let (_, other) = self.ends[&end];
        let lost = |it: &NetEvent| {
            matches!(it, NetEvent::To(_, _, Input::Received { link, .. })
                if *link == end || *link == other)
        };
        self.queue.retain(|_, it| !lost(it));
        self.close(end);
        self.later(LATENCY, host, Input::LinkDown(end));
        let owner = 1 - host;
        self.later(LATENCY, owner, Input::LinkDown(other));
    }

    /// Makes `to` refuse new and existing connections from `from`, and optionally datagrams. Only
    /// `from` sees the existing links close.
    pub(super) fn refuse(&mut self, from: usize, to: usize, datagrams: bool) {
        self.refusals.insert((from, to), datagrams);
        let ends = self.ends_between(from, to);
        for end in ends {
            self.ends.remove(&end);
            self.later(LATENCY, from, Input::LinkDown(end));
        }
    }

    pub(super) fn refuse_no_more(&mut self) {
        self.refusals.clear();
    }

    /// Silently drops all further traffic on the existing links between two hosts.
    pub(super) fn blackhole_links(&mut self, one: usize, other: usize) {
        let ends = self.ends_between(one, other);
        self.blackholed.extend(ends);
        let ends = self.ends_between(other, one);
        self.blackholed.extend(ends);
    }

    /// Changes a host's address. Its links and its old address stop working.
    pub(super) fn move_to(&mut self, host: usize, number: usize) {
        self.moved.insert(host, number);
        for other in (0..self.hosts.len()).filter(|it| *it != host) {
            self.blackhole_links(host, other);
        }
    }

    fn host_at(&self, addr: SocketAddr) -> Option<usize> {
        (0..self.hosts.len()).find(|it| self.address(*it) == addr)
    }

    fn address(&self, host: usize) -> SocketAddr {
        addr(self.moved.get(&host).copied().unwrap_or(host))
    }

    /// Returns the ends on host `one` of its links to `other`.
    pub(super) fn ends_between(&self, one: usize, other: usize) -> Vec<LinkId> {
        let is_at = |end: &LinkId, host| self.ends.get(end).is_some_and(|(it, _)| *it == host);
        let between = self.ends.iter().filter(|(_, (it, far))| *it == one && is_at(far, other));
        between.map(|(end, _)| *end).collect()
    }

    /// Returns whether datagrams from `from` reach `to`.
    fn passes(&self, from: usize, to: usize) -> bool {
        !self.cuts.contains(&(from, to)) && self.refusals.get(&(from, to)) != Some(&true)
    }

    /// Partitions the two groups from each other.
    pub(super) fn cut(&mut self, one: &[usize], other: &[usize]) {
        for (a, b) in one.iter().flat_map(|a| other.iter().map(move |b| (*a, *b))) {
            self.cuts.extend([(a, b), (b, a)]);
        }
    }

    pub(super) fn heal(&mut self) {
        self.cuts.clear();
        for (_, to, _, input) in std::mem::take(&mut self.held) {
            self.later(RETRANSMISSION, to, input);
        }
    }

    fn later(&mut self, after: Duration, host: usize, input: Input) {
        let at = self.now + after;
        let start = self.hosts[host].starts;
        let number = self.number();
        self.queue.insert((at, number), NetEvent::To(host, start, input));
    }

    /// Pauses or resumes a process. Inputs queue up while it is paused.
    pub(super) fn pause(&mut self, host: usize, paused: bool) {
        self.hosts[host].paused = paused;
        if !paused {
            while let Some(input) = self.hosts[host].held.pop_front() {
                self.handle(host, input);
            }
            self.handle(host, Input::Timeout);
        }
    }

    pub(super) fn handle(&mut self, host: usize, input: Input) {
        if self.hosts[host].paused {
            return self.hosts[host].held.push_back(input);
        }
        let now = self.clock(host);
        let Some(engine) = &mut self.hosts[host].engine else { return };
        engine.handle(now, input);
        let outputs: Vec<Output> = std::iter::from_fn(|| engine.poll_output()).collect();
        for output in outputs {
            self.execute(host, output);
        }
    }

    fn execute(&mut self, host: usize, output: Output) {
        match output {
            Output::Datagram { to, packet } => {
                let target = self.host_at(to);
                let from = self.address(host);
                if let Some(target) = target.filter(|it| self.passes(host, *it)) {
                    self.later(LATENCY, target, Input::Datagram { from, packet });
                }
            }
            Output::Dial(target) => {
                let number = self.number();
                let start = self.hosts[host].starts;
                let at = self.now + LATENCY;
                self.queue.insert((at, number), NetEvent::Dial(host, start, target));
            }
            Output::Send { link, message } => self.send_on_link(host, link, message),
            Output::Close(link) => {
                if let Some((_, other)) = self.ends.get(&link).copied() {
                    self.close(other);
                }
            }
            Output::Contact { member, asked, .. } => {
                self.hosts[host].contacts.push((member, asked));
            }
            Output::Detected { after } => self.hosts[host].detections.push(after),
            Output::Joined { session, me } => {
                self.hosts[host].joined.insert(session, me);
                if !self.hosts[host].stays_joining {
                    let call = CallId(self.number());
                    let request = MembershipRequest::SetStatus(MemberStatus::Active);
                    let input = Input::Request { session, call, request };
                    self.later(Duration::ZERO, host, input);
                }
            }
            Output::JoinFailed { session, error } => {
                self.hosts[host].failed.insert(session, error);
            }
            Output::Event { session, event } => {
                self.hosts[host].events.push((self.now, session, event));
            }
            Output::Answer { call, answer } => {
                self.hosts[host].answers.insert(call, (self.now, answer));
            }
        }
    }

    fn send_on_link(&mut self, host: usize, link: LinkId, message: Message) {
        self.pulls += usize::from(matches!(message, Message::Sync(SyncMessage::Pull(_))));
        let is_question = |it: &Packet| matches!(it.body, Body::PingReq { .. });
        self.questions += usize::from(matches!(&message, Message::Swim(it) if is_question(it)));
        let Some((_, other)) = self.ends.get(&link).copied() else { return };
        let Some((to, _)) = self.ends.get(&other).copied() else { return };
        let is_page = matches!(message, Message::Sync(SyncMessage::Page { .. }));
        if self.blackholed.contains(&link) || (is_page && self.drops_pages) {
            return;
        }
        let delay = self.transmit(to, other, &message);
        let input = Input::Received { link: other, message };
        if self.cuts.contains(&(host, to)) {
            self.held.push((host, to, other, input));
        } else {
            self.later(delay, to, input);
        }
    }

    /// Returns the time until `message` has arrived at `link` on host `to`. Like a real link,
    /// reports a partial frame in the meantime.
    fn transmit(&mut self, to: usize, link: LinkId, message: &Message) -> Duration {
        let bandwidth = self.bandwidth.filter(|_| self.slow_host.is_none_or(|it| it == to));
        let Some(bandwidth) = bandwidth else { return LATENCY };
        let bytes = u32::try_from(postcard::to_vec(message).unwrap().len()).unwrap();
        self.hosts[to].received += bytes;
        let start = self.busy_until.get(&link).map_or(Duration::ZERO, |at| at.since(self.now));
        let end = start + Duration::from_secs(1) * bytes / bandwidth;
        self.busy_until.insert(link, self.now + end);
        let queued = end.as_micros() * u128::from(bandwidth) / 1_000_000;
        self.longest_queue = self.longest_queue.max(queued);
        let ticks = (1..).map(|tick| start + Duration::from_millis(200) * tick);
        for after in ticks.take_while(|after| *after < end) {
            self.later(after, to, Input::Received { link, message: Message::OwnedAck(0) });
        }
        end + LATENCY
    }

    fn dial(&mut self, host: usize, target: Target) {
        let to = match target {
            Target::Seed(seed) => self.hosts[host].seeds.get(seed).copied().or_else(|| {
                let saved = self.hosts[host].engine.as_ref()?.former_peer(seed)?;
                self.host_at(saved.parse().unwrap())
            }),
            Target::Peer(to) => self.host_at(to),
        };
        let Some(to) = to else {
            let error = DialError::Unreachable("nobody has that address".to_owned());
            return self.later(DIAL_TIMEOUT, host, Input::DialFailed { target, error });
        };
        self.dials.push((self.now, host, to));
        match self.refusals.get(&(host, to)).copied() {
            Some(true) => {
                let error = DialError::Refused;
                return self.later(LATENCY, host, Input::DialFailed { target, error });
            }
            Some(false) => {
                let error = DialError::Unreachable("it answers datagrams alone".to_owned());
                return self.later(LATENCY, host, Input::DialFailed { target, error });
            }
            None => {}
        }
        let is_answered = !self.refusals.contains_key(&(to, host));
        if self.cuts.contains(&(host, to)) || !is_answered {
            let error = DialError::Unreachable("no answer".to_owned());
            return self.later(DIAL_TIMEOUT, host, Input::DialFailed { target, error });
        }
        // The dialling end of a link has the lower id.
        let has_dialled = self.ends.iter().any(|(mine, (it, theirs))| {
            *it == host && mine < theirs && self.ends.get(theirs).is_some_and(|(it, _)| *it == to)
        });
        if matches!(target, Target::Seed(_)) && to != host && has_dialled {
            let error = DialError::Met;
            return self.later(LATENCY, host, Input::DialFailed { target, error });
        }
        if self.hosts[to].engine.is_none() {
            let error = DialError::Refused;
            return self.later(LATENCY, host, Input::DialFailed { target, error });
        }
        let mine = LinkId(self.number());
        let theirs = LinkId(self.number());
        self.ends.insert(mine, (host, theirs));
        self.ends.insert(theirs, (to, mine));
        self.later(LATENCY, to, Input::LinkUp { link: theirs, dialled: None });
        self.later(LATENCY, host, Input::LinkUp { link: mine, dialled: Some(target) });
        if self.closes == Some(to) || self.closes == Some(host) {
            self.later(LATENCY * 3, host, Input::LinkDown(mine));
            self.later(LATENCY * 3, to, Input::LinkDown(theirs));
        }
    }

    /// Runs the next event if it is due by `until`. Returns whether one ran.
    pub(super) fn step(&mut self, until: Timestamp) -> bool {
        let next = self.queue.first_key_value().map(|((at, _), _)| *at);
        let running = self.hosts.iter().enumerate().filter(|(_, it)| !it.paused);
        let due = running.filter_map(|(number, it)| {
            Some((it.engine.as_ref()?.poll_timeout()?.max(self.now), number))
        });
        let due = due.min();
        match (next, due) {
            (Some(at), due) if at <= until && due.is_none_or(|(due, _)| at <= due) => {
                self.now = at;
                match self.queue.pop_first() {
                    Some((_, NetEvent::To(host, start, input)))
                        if self.hosts[host].starts == start =>
                    {
                        self.handle(host, input);
                    }
                    Some((_, NetEvent::Dial(host, start, target)))
                        if self.hosts[host].starts == start =>
                    {
                        self.dial(host, target);
                    }
                    // The event was for a process that has since restarted.
                    Some(_) | None => {}
                }
                true
            }
            (_, Some((at, host))) if at <= until => {
                self.now = at;
                self.handle(host, Input::Timeout);
                true
            }
            _ => false,
        }
    }

    pub(super) fn run(&mut self, time: Duration) {
        let until = self.now + time;
        let mut steps = 0;
        while self.step(until) {
            steps += 1;
            assert!(steps < 1_000_000, "time does not advance beyond {:?}", self.now);
        }
        self.now = until;
    }

    /// Returns the member names visible to the latest session on `host`, including its own.
    pub(super) fn sees(&self, host: usize) -> BTreeSet<String> {
        let Some(session) = self.hosts[host].joined.keys().next_back() else {
            return BTreeSet::new();
        };
        let mut seen = BTreeMap::new();
        for (_, _, event) in self.hosts[host].events.iter().filter(|(_, it, _)| it == session) {
            if let Event::MemberUp(info) = event {
                seen.insert(info.id.boot, info.id.name.to_string());
            } else if let Event::MemberDown(id, _) = event {
                seen.remove(&id.boot);
            }
        }
        seen.into_values().collect()
    }

    /// Returns the events delivered to the latest session on `host` at or after `since`.
    pub(super) fn told(&self, host: usize, since: Timestamp) -> Vec<(Timestamp, &Event)> {
        let session = self.session(host);
        let events = self.hosts[host].events.iter();
        let events = events.filter(|(at, it, _)| *at >= since && *it == session);
        events.map(|(at, _, event)| (*at, event)).collect()
    }
}
