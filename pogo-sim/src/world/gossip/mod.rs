//! The simulated gossip backend: one real engine per process, connected by a simulated network.
//!
//! The network delays, drops, duplicates and blocks messages, using keyed randomness so that runs
//! are reproducible (S19). Each member has its own machine, whose address survives restarts.

mod bandwidth;
mod faults;
mod latency;
mod link_faults;
mod machine;
mod tcp;

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt::Debug,
    num::NonZeroU32,
    time::Duration,
};

use pogo_core::{
    id::{BootId, MemberName, RequestId},
    membership::{Capabilities, MemberMetadata, NameChoice},
    node::MembershipRequest,
    record::{Key, Version},
    time::Timestamp,
};
use pogo_gossip::{
    engine::{
        CallId, Config, DialError, DiskId, Engine, Form, Input, LinkId, Output, SessionId, Target,
        Trust,
    },
    message::Message,
    peer::{Life, PeerId, Update},
    shared_records::ScopedKey,
    swim::{FULL_MESH, Packet},
    timing::Timing,
};
use rustc_hash::FxHashMap;

pub(super) use self::machine::Endpoint;
use self::{
    latency::NetworkSampler,
    link_faults::LinkFaults,
    machine::{Lag, Machine, Running},
    tcp::{Dial, End},
};
use super::{
    backend::{BackendOutput, Delivery, Joiner, Session},
    events::Process,
    host::HostClock,
};
use crate::{
    plan::{Op, Options, Plan, roles::votes},
    queue::Queue,
};

/// The scope of every session.
const SCOPE: &str = "sim";

/// A machine's index in the list sorted by name.
type MachineIndex = usize;

/// A scheduled network event.
#[derive(Debug)]
enum Step {
    /// An engine's timer fires.
    Timeout(MachineIndex, u64),
    /// A slow process handles an input that it had delayed.
    Late(MachineIndex, u64, Box<Input>),
    /// A datagram arrives.
    Datagram { from: MachineIndex, to: MachineIndex, packet: Packet },
    /// A connection request reaches its target or is retransmitted.
    Connect { link: LinkId, tries: u32 },
    /// The target or a firewall refuses a connection.
    Refused(LinkId, DialError),
    /// A connection attempt times out.
    DialTimeout(LinkId),
    /// Data arrives at a stream end.
    Arrive(LinkId),
    /// Stalled data is retransmitted to a stream end.
    Resend(LinkId),
    /// The sender's retransmission timeout expires for the stall with this number.
    Break(LinkId, u64),
    /// A TCP reset arrives at a stream end.
    Reset(LinkId),
    /// The transport reports that it closed a stream whose send queue overflowed.
    Overflow(MachineIndex, LinkId),
}

/// All gossip engines and the network between them.
#[derive(Debug)]
pub(super) struct Net<E> {
    sampler: NetworkSampler,
    link_faults: LinkFaults,
    /// Bytes per second in each direction of a stream, if limited.
    bandwidth: Option<NonZeroU32>,
    /// The preset of all processes.
    timing: Timing,
    /// The settings that give each process its `failover`.
    options: Options,
    seeds: usize,
    join_within: Duration,
    is_encoded: bool,
    has_disks: bool,
    /// The configured quorum of the processes that start from now on.
    pub(super) quorum: Option<NonZeroU32>,
    now: Timestamp,
    steps: Queue<Step>,
    machines: Vec<Machine<E>>,
    /// Both ends of every stream. The IDs of a pair differ only in their lowest bit.
    ends: FxHashMap<LinkId, End>,
    dials: BTreeMap<LinkId, Dial>,
    dialled: u64,
    deliveries: VecDeque<Delivery>,
    /// For each session and peer, the send time of the last answered probe, on the sender's clock.
    contacts: BTreeMap<Session, BTreeMap<BootId, Timestamp>>,
}

impl Net<Engine> {
    /// Returns whether any live member has refuted a suspicion.
    pub(super) fn has_refuted(&self) -> bool {
        let mut running = self.machines.iter().filter_map(|machine| machine.running.as_ref());
        let is_refuted = |peer: &Update| peer.life == Life::Alive && peer.refutation > 0;
        running.any(|running| running.engine.peers().any(is_refuted))
    }

    /// Returns the running members that `host` has not discovered. Members that are each other's
    /// seeds are included only if `were_apart` is set.
    pub(super) fn unknown_to(&self, host: &MemberName, were_apart: bool) -> BTreeSet<MemberName> {
        let running =
            self.index(host).and_then(|me| Some((me, self.machines.get(me)?.running.as_ref()?)));
        let Some((me, running)) = running else { return BTreeSet::new() };
        let unknown = self.machines.iter().enumerate().filter(|(index, other)| {
            let is_far = |it: &Running<Engine>| {
                were_apart || !(it.seeds.contains(&me) && running.seeds.contains(index))
            };
            *index != me
                && other.running.as_ref().is_some_and(is_far)
                && running.engine.peers().all(|peer| peer.addr != other.addr)
        });
        unknown.map(|(_, other)| other.name.clone()).collect()
    }

    /// Returns the version of a shared record in a member's gossip engine.
    pub(super) fn version(&self, host: &MemberName, key: &Key) -> Option<Version> {
        let running = self.machines.get(self.index(host)?)?.running.as_ref()?;
        let key = ScopedKey { scope: SCOPE.parse().ok()?, key: key.clone() };
        running.engine.record(&key).map(|record| record.stamp.version)
    }
}

impl<E: Endpoint> Net<E> {
    pub(super) fn new(plan: &Plan) -> Self {
        let options = &plan.options;
        // Non-voters, and machines that only run a process with a duplicate name, are never seed nodes.
        let booted = plan.ops.iter().filter_map(|(_, op)| match op {
            Op::Boot(name) => Some((name, votes(name))),
            Op::Twin { host, .. } => Some((host, false)),
            _ => None,
        });
        let mut names: BTreeMap<&MemberName, bool> = BTreeMap::new();
        for (name, is_seed) in booted {
            *names.entry(name).or_default() |= is_seed;
        }
        let machines = names.into_iter().enumerate();
        let machines: Vec<_> =
            machines.map(|(at, (name, is_seed))| Machine::new(name, at, is_seed)).collect();
        Self {
            sampler: NetworkSampler::new(plan.seed, options),
            link_faults: LinkFaults::new(options),
            bandwidth: NonZeroU32::new(options.bandwidth.saturating_mul(1_000)),
            timing: options.timing(),
            options: options.clone(),
            seeds: usize::try_from(options.seeds).unwrap_or(0),
            join_within: options.join_within,
            is_encoded: options.encoded,
            has_disks: options.disks,
            quorum: options.quorum,
            now: Timestamp::ZERO,
            steps: Queue::default(),
            machines,
            ends: FxHashMap::default(),
            dials: BTreeMap::new(),
            dialled: 0,
            deliveries: VecDeque::new(),
            contacts: BTreeMap::new(),
        }
    }

    pub(super) fn boot(&mut self, now: Timestamp, process: &Process, clock: HostClock) {
        self.now = now;
        let Some(index) = self.index(&process.host) else { return };
        let seeds = self.seeds_of(index);
        let (id, seed) = self.sampler.identity(process);
        let failover = self.options.failover_of(&process.host, process.start);
        let Some(machine) = self.machines.get_mut(index) else { return };
        let config = Config {
            backend: "gossip",
            me: PeerId::from_random(id),
            addr: machine.addr,
            seeds: seeds.len(),
            form: Form::Alone,
            timing: self.timing.shortened(&Timing::LOCAL, failover),
            mesh: FULL_MESH,
            trust: Trust::default(),
        };
        let mut engine = E::new(config, self.timing.detection, seed, clock.read(now));
        if self.options.accept_loss {
            engine.accept_loss();
        }
        if self.has_disks {
            engine.open_disk(&machine.disk);
        }
        if let Some(size) = self.quorum {
            let new = DiskId { number: seed, is_inherited: !machine.disk.is_empty() };
            engine.use_voter_list(
                size,
                if self.has_disks { *machine.disk_id.get_or_insert(new) } else { new },
            );
        }
        machine.is_gone = false;
        machine.has_booted = true;
        machine.running = Some(Running {
            start: process.start,
            engine,
            clock,
            seeds,
            wakes_at: None,
            lag: Lag::default(),
        });
        self.resend_all();
        self.handle(index, Input::Timeout);
    }

    /// Returns a machine's seed nodes: the first `self.seeds` machines, or all others if that is 0.
    ///
    /// Without the waiver, every machine that has booted is a seed too, as with a DNS name for the whole cluster.
    fn seeds_of(&self, index: MachineIndex) -> Vec<MachineIndex> {
        let all = self.machines.iter().enumerate().filter(|(_, machine)| machine.is_seed);
        if self.seeds == 0 {
            return all.map(|(at, _)| at).filter(|other| *other != index).collect();
        }

        let is_published = |machine: &Machine<E>| machine.has_booted && !self.options.accept_loss;
        let seeds = all
            .enumerate()
            .filter(|(rank, (_, machine))| *rank < self.seeds || is_published(machine));
        seeds.map(|(_, (at, _))| at).collect()
    }

    pub(super) fn join(&mut self, now: Timestamp, joiner: Joiner, metadata: MemberMetadata) {
        self.now = now;
        let Joiner { process, name, session, boot } = joiner;
        let Some(index) = self.index(&process.host) else { return };
        let Ok(scope) = SCOPE.parse() else { return };
        let name = NameChoice::Exactly(name);
        let session = SessionId(session.0);
        let within = self.join_within;
        self.handle(index, Input::Join { session, scope, name, boot, metadata, within });
    }

    pub(super) fn probe_all(
        &mut self,
        now: Timestamp,
        process: &Process,
        session: Session,
        on: bool,
    ) {
        self.now = now;
        if let Some(index) = self.running_at(process) {
            self.handle(index, Input::ProbeAll { session: SessionId(session.0), on });
        }
    }

    /// Returns when the session sent its last answered probe to each peer, on its own clock.
    pub(super) fn contacts(&self, session: Session) -> Vec<(BootId, Timestamp)> {
        let all = self.contacts.get(&session).into_iter().flatten();
        all.map(|(member, asked)| (*member, *asked)).collect()
    }

    pub(super) fn request(
        &mut self,
        now: Timestamp,
        process: &Process,
        session: Session,
        id: RequestId,
        request: &MembershipRequest,
    ) {
        self.now = now;
        let Some(index) = self.running_at(process) else { return };
        let session = SessionId(session.0);
        let call = CallId(id.get());
        self.handle(index, Input::Request { session, call, request: request.clone() });
    }

    /// Crashes a process. If `silent` is set, its machine also goes down, so peers are not
    /// notified.
    pub(super) fn crash(&mut self, now: Timestamp, process: &Process, silent: bool) {
        self.now = now;
        let Some(index) = self.running_at(process) else { return };
        let Some(machine) = self.machines.get_mut(index) else { return };
        machine.end_process();
        if silent {
            machine.is_gone = true;
            machine.reboots += 1;
        }
        self.close_all(index, if silent { tcp::Ending::Silent } else { tcp::Ending::Killed });
    }

    /// Gives `watcher` the proof that `dead` has ended.
    pub(super) fn prove_death(&mut self, now: Timestamp, watcher: &Process, dead: &Process) {
        self.now = now;
        let Some(index) = self.running_at(watcher) else { return };

        let (id, _) = self.sampler.identity(dead);
        self.handle(index, Input::ProvedDead(PeerId::from_random(id)));
    }

    /// Handles a process's normal exit and drops any remaining session.
    pub(super) fn stop(&mut self, now: Timestamp, process: &Process, session: Option<Session>) {
        self.now = now;
        let Some(index) = self.running_at(process) else { return };
        if let Some(Session(session)) = session {
            self.handle(index, Input::Drop(SessionId(session)));
        }
        if let Some(machine) = self.machines.get_mut(index) {
            machine.end_process();
        }
        self.close_all(index, tcp::Ending::Orderly);
    }

    pub(super) fn cut(&mut self, now: Timestamp, groups: &[BTreeSet<MemberName>]) {
        self.now = now;
        for machine in &mut self.machines {
            machine.partition = groups.iter().position(|group| group.contains(&machine.name));
        }
        self.resend_all();
    }

    pub(super) const fn delay(&mut self, delay: Duration) {
        self.sampler.delay = delay;
    }

    pub(super) fn next_step_at(&self) -> Option<Timestamp> {
        self.steps.next_at()
    }

    pub(super) fn poll_delivery(&mut self) -> Option<Delivery> {
        self.deliveries.pop_front()
    }

    /// Runs the next scheduled network event.
    pub(super) fn step(&mut self, now: Timestamp) {
        self.now = now;
        let Some((_, step)) = self.steps.take_next() else { return };
        match step {
            Step::Timeout(index, start) => self.timeout(index, start),
            Step::Late(index, start, input) => self.late(index, start, *input),
            Step::Datagram { from, to, packet } => self.datagram(from, to, packet),
            Step::Connect { link, tries } => self.connect(link, tries),
            Step::Refused(link, error) => self.end_dial(link, error),
            Step::DialTimeout(link) => {
                self.end_dial(link, DialError::Unreachable("no answer".to_owned()));
            }
            Step::Arrive(link) => self.arrive(link),
            Step::Resend(link) => self.resend(link),
            Step::Break(link, wait) => self.break_off(link, wait),
            Step::Reset(link) => self.reset(link),
            Step::Overflow(index, link) => self.handle(index, Input::LinkDown(link)),
        }
    }

    fn add(&mut self, after: Duration, step: Step) {
        self.add_at(self.now + after, step);
    }

    fn add_at(&mut self, at: Timestamp, step: Step) {
        self.steps.add(at, step);
    }

    fn index(&self, name: &MemberName) -> Option<MachineIndex> {
        self.machines.binary_search_by(|machine| machine.name.cmp(name)).ok()
    }

    fn running_at(&self, process: &Process) -> Option<MachineIndex> {
        let index = self.index(&process.host)?;
        let running = self.machines.get(index)?.running.as_ref()?;
        (running.start == process.start).then_some(index)
    }

    /// Returns whether traffic from one machine currently reaches the other.
    fn reaches(&self, from: MachineIndex, to: MachineIndex) -> bool {
        match (self.machines.get(from), self.machines.get(to)) {
            (Some(sender), Some(reader)) => {
                sender.partition == reader.partition
                    && !reader.is_gone
                    && !self.link_faults.is_cut(from, to)
            }
            _ => false,
        }
    }

    fn timeout(&mut self, index: MachineIndex, start: u64) {
        let now = self.now;
        let running = self.machines.get_mut(index).and_then(|machine| machine.running.as_mut());
        let due = running.filter(|it| it.start == start && it.wakes_at == Some(now));
        if let Some(running) = due {
            running.wakes_at = None;
            self.handle(index, Input::Timeout);
        }
    }

    fn datagram(&mut self, from: MachineIndex, to: MachineIndex, packet: Packet) {
        self.link_faults.arrive(from, to);
        let passes = self.reaches(from, to) && !self.link_faults.refuses_all(from, to);
        if let Some(addr) = self.machines.get(from).map(|it| it.addr).filter(|_| passes) {
            self.handle(to, Input::Datagram { from: addr, packet });
        }
    }

    /// Passes an input to an engine, after any delay due to a pause or slowdown.
    fn handle(&mut self, index: MachineIndex, input: Input) {
        let now = self.now;
        let Some(running) = self.machines.get_mut(index).and_then(|it| it.running.as_mut()) else {
            return;
        };
        let start = running.start;
        let Some((due, input)) = running.lag.admit(now, input) else { return };
        if due > now {
            self.add_at(due, Step::Late(index, start, Box::new(input)));
        } else {
            self.step_engine(index, input);
        }
    }

    fn late(&mut self, index: MachineIndex, start: u64, input: Input) {
        let running = self.machines.get_mut(index).and_then(|it| it.running.as_mut());
        let Some(running) = running.filter(|it| it.start == start) else { return };
        if let Some(input) = running.lag.release_delayed(input) {
            self.step_engine(index, input);
        }
    }

    fn running_mut(&mut self, process: &Process) -> Option<&mut Running<E>> {
        let index = self.running_at(process)?;
        self.machines.get_mut(index)?.running.as_mut()
    }

    /// Passes an input to an engine and executes the resulting outputs.
    fn step_engine(&mut self, index: MachineIndex, input: Input) {
        let now = self.now;
        let Some(machine) = self.machines.get_mut(index) else { return };
        let Some(running) = &mut machine.running else { return };
        running.engine.handle(running.clock.read(now), input);

        let next = running.deadline(now);
        let start = running.start;
        if next != running.wakes_at {
            running.wakes_at = next;
            if let Some(at) = next {
                self.add_at(at, Step::Timeout(index, start));
            }
        }
        // Outputs only schedule later events, so this loop never re-enters an engine.
        while let Some(output) = self.poll_output(index) {
            self.carry_out(index, start, output);
        }
    }

    fn poll_output(&mut self, index: MachineIndex) -> Option<Output> {
        self.machines.get_mut(index)?.running.as_mut()?.engine.poll_output()
    }

    fn carry_out(&mut self, index: MachineIndex, start: u64, output: Output) {
        let what = match output {
            Output::Datagram { to, packet } => return self.send_datagram(index, to, packet),
            Output::Dial(target) => return self.dial(index, start, target),
            Output::Send { link, message } => return self.send(link, message),
            Output::Close(link) => return self.close(link),
            Output::Joined { session, me } => {
                let Timing { detection, view_settle, .. } = self.timing;
                let mut capabilities = Capabilities::least(detection, view_settle);
                capabilities.collects = true;
                capabilities.dumps = true;
                capabilities.quorum_records = true;
                capabilities.contacts = true;

                let machine = self.machines.get(index);
                let failover = machine.and_then(|it| self.options.failover_of(&it.name, start));
                let timing = self.timing.shortened(&Timing::LOCAL, failover);
                timing.apply_failover(failover, &mut capabilities);
                BackendOutput::Joined(Session(session.0), me, capabilities)
            }
            Output::Contact { session, member, asked } => {
                self.contacts.entry(Session(session.0)).or_default().insert(member, asked);
                return;
            }
            Output::Detected { .. } => return,
            Output::JoinFailed { error, .. } => BackendOutput::Refused(error),
            Output::Event { session, event } => BackendOutput::Event(Session(session.0), event),
            Output::Answer { call, answer } => {
                BackendOutput::Answer(RequestId::new(call.0), answer)
            }
        };
        let Some(host) = self.machines.get(index).map(|it| it.name.clone()) else { return };
        self.deliveries.push_back(Delivery { process: Process { host, start }, what });
    }

    fn send_datagram(&mut self, from: MachineIndex, addr: std::net::SocketAddr, packet: Packet) {
        let Some(to) = self.machines.iter().position(|machine| machine.addr == addr) else {
            return;
        };
        let packet = if self.is_encoded { self.through_codec(from, packet) } else { packet };
        for _ in 0..self.sampler.arrivals(from) {
            let latency = self.sampler.one_way(from) + self.link_faults.delay(from, to);
            if self.link_faults.depart(from, to) {
                self.add(latency, Step::Datagram { from, to, packet: packet.clone() });
            }
        }
    }

    /// Encodes and decodes a message, and reports a bug if that changes it.
    fn through_codec<T>(&mut self, from: MachineIndex, sent: T) -> T
    where
        T: serde::Serialize + serde::de::DeserializeOwned + PartialEq + Debug,
    {
        let read = postcard::to_vec(&sent).ok().and_then(|bytes| postcard::from_bytes(&bytes).ok());
        if read.as_ref() != Some(&sent)
            && let Some(machine) = self.machines.get(from)
            && let Some(running) = &machine.running
        {
            let process = Process { host: machine.name.clone(), start: running.start };
            let what = BackendOutput::Bug(format!(
                "{sent:?} changed in a serialization round trip to {read:?}"
            ));
            self.deliveries.push_back(Delivery { process, what });
        }
        read.unwrap_or(sent)
    }

    fn message(&mut self, from: MachineIndex, message: Message) -> Message {
        if self.is_encoded { self.through_codec(from, message) } else { message }
    }

    fn target(&self, index: MachineIndex, target: Target) -> Option<MachineIndex> {
        match target {
            Target::Seed(at) => self.machines.get(index)?.running.as_ref()?.seeds.get(at).copied(),
            Target::Peer(addr) => self.machines.iter().position(|machine| machine.addr == addr),
        }
    }
}
