//! The sans-IO failure detector: SWIM (Das, Gupta, Motivala 2002) with Lifeguard (Dadgar, Phillips,
//! Currey 2018).
//!
//! In each interval, a peer probes its successor in the ring of ids, and occasionally another peer
//! in round-robin order. A silent peer is thus always probed within one interval. If a direct probe
//! fails, it is retried over the link and indirectly through other peers (helpers). A peer that
//! still does not reply is suspected, and declared failed when the suspicion times out. A suspect
//! refutes by incrementing its incarnation number. Only the peer itself does so, which orders the
//! updates about it (`supersedes`).
//!
//! The caller must deliver received packets before calling [`Swim::timeout`], drain
//! [`Swim::poll_output`] after each call, and call `timeout` at [`Swim::poll_timeout`]. Early and
//! late calls are allowed. A very late call indicates that this process was paused, and the lost
//! time does not count against other peers.

mod dissemination;
mod gossip_queue;
mod local_health;
mod packet;
mod peers;
mod probe;
mod suspicion;

use std::{
    collections::{BTreeMap, VecDeque},
    net::SocketAddr,
    time::Duration,
};

use pogo_core::{random::Rng, time::Timestamp};

pub use self::packet::{Body, Packet};
use self::{
    dissemination::{Receiver, Round},
    gossip_queue::GossipQueue,
    local_health::LocalHealth,
    peers::{Peers, is_living, supersedes},
    probe::Probes,
    suspicion::{Evidence, Suspicion},
};
use crate::{
    peer::{Address, Life, PeerId, Update},
    timing::Timing,
};

/// Default size limit of a full mesh, including this peer. In a full mesh, every pair has a link
/// and updates go directly to all peers. See [`Swim::set_mesh`].
pub const FULL_MESH: usize = 50;

/// The route by which a packet arrived, which its reply also takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Via<A = SocketAddr> {
    /// As a datagram from this address.
    Datagram(A),
    /// Over a link with its sender.
    Link,
}

/// One effect of the failure detector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SwimOutput<A = SocketAddr> {
    /// Send a datagram; it may be lost.
    Datagram {
        /// Destination address.
        to: A,
        /// The packet to send.
        packet: Packet<A>,
    },
    /// Send a packet over the link to a peer, or drop it if there is no link.
    Link {
        /// The destination peer.
        to: PeerId,
        /// The packet to send.
        packet: Packet<A>,
    },
    /// A peer's liveness state, incarnation number or address changed.
    Changed {
        /// The peer's new state.
        update: Update<A>,
        /// The previous liveness state, or `None` for a new peer.
        before: Option<Life>,
    },
}

/// The failure detector of one peer.
#[derive(Debug)]
pub struct Swim<A = SocketAddr> {
    timing: Timing,
    mesh: usize,
    me: Update<A>,
    rng: Rng,
    peers: Peers<A>,
    local_health: LocalHealth,
    probes: Probes<A>,
    suspicions: BTreeMap<PeerId, Suspicion>,
    gossip_queue: GossipQueue<A>,
    /// When a packet was last received from any peer.
    heard: Timestamp,
    /// Updates to push to all linked peers after the current input.
    urgent: Vec<Update<A>>,
    round: Round,
    /// The next deadline for `timeout`.
    awaited: Option<Timestamp>,
    outputs: VecDeque<SwimOutput<A>>,
}

impl<A: Address> Swim<A> {
    /// Creates a failure detector with no known peers.
    pub fn new(timing: Timing, me: PeerId, addr: A, seed: u64, now: Timestamp) -> Self {
        let mut rng = Rng::new(seed);
        let probes = Probes::new(&timing, now, &mut rng);
        Self {
            timing,
            mesh: FULL_MESH,
            me: Update { peer: me, addr, refutation: 0, owned: 0, life: Life::Alive },
            rng,
            peers: Peers::default(),
            local_health: LocalHealth::default(),
            probes,
            suspicions: BTreeMap::new(),
            gossip_queue: GossipQueue::default(),
            heard: now,
            urgent: Vec::new(),
            round: Round::new(now),
            awaited: None,
            outputs: VecDeque::new(),
        }
    }

    /// Sets the largest cluster size, including this peer, that uses a full mesh.
    pub const fn set_mesh(&mut self, mesh: usize) {
        self.mesh = mesh;
    }

    /// Sets the version of this peer's owned records ([`Update::owned`]). It is sent with the next
    /// refutation and in every `Hello`.
    pub const fn set_owned(&mut self, number: u64) {
        self.me.owned = number;
    }

    /// Handles a received packet.
    pub fn packet(&mut self, now: Timestamp, from: Via<A>, packet: Packet<A>) {
        self.compensate_for_pause(now);
        if packet.from == self.me.peer {
            return;
        }
        self.heard = self.heard.max(now);
        let sender = Receiver { peer: packet.from, via: from };
        let trusted = self.is_alive(sender.peer);
        let of_us = |update: &Update<A>| update.peer == sender.peer || update.peer == self.me.peer;
        let knows_of_us = packet.updates.iter().any(of_us);
        let mut needs_correction = false;
        for update in packet.updates {
            if update.peer == self.me.peer {
                needs_correction |= self.refute(&update);
            } else {
                let update = if trusted { update } else { self.downgrade_failure(update) };
                self.apply_update(now, &update);
            }
        }
        let answered = self.answer(now, sender.clone(), packet.body, needs_correction);
        let is_unaware = || self.is_to_be_warned(sender.peer, packet.body, knows_of_us);
        if !answered && (needs_correction || is_unaware()) {
            self.send(sender, Body::Gossip, needs_correction || self.me.life == Life::Left);
        }
        self.finish(now);
    }

    /// Merges the peer list from a `Hello` (sender first) and gossips any changes. A locally live
    /// peer that is listed as dead is only suspected, because the sender may have been partitioned
    /// from it.
    pub fn learn(&mut self, now: Timestamp, updates: &[Update<A>]) {
        self.compensate_for_pause(now);
        self.heard = self.heard.max(now);
        let mut needs_correction = false;
        for update in updates {
            let update = self.downgrade_failure(update.clone());
            if update.peer == self.me.peer {
                needs_correction |= self.refute(&update);
            } else if self.apply_update(now, &update) {
                self.urgent.push(update);
            }
        }
        // Refute directly. Peers that consider each other dead exchange no gossip, and the two
        // `Hello` messages may have crossed.
        let sender =
            updates.first().filter(|sender| needs_correction && sender.peer != self.me.peer);
        if let Some(sender) = sender {
            self.send(Receiver::link(sender.peer), Body::Gossip, true);
        }
        self.finish(now);
    }

    /// Changes this peer's address and announces it under a new incarnation number.
    pub fn moved(&mut self, now: Timestamp, addr: A) {
        self.compensate_for_pause(now);
        self.me.addr = addr;
        self.me.refutation = self.me.refutation.saturating_add(1);
        self.urgent.push(self.me.clone());
        self.gossip_queue.add(self.me.clone());
        self.finish(now);
    }

    /// Records that `peer` is alive although its replies may be delayed. Restarts its suspicion
    /// timeout, which gives its refutation time to arrive.
    pub fn heartbeat(&mut self, now: Timestamp, peer: PeerId) {
        self.compensate_for_pause(now);
        self.heard = self.heard.max(now);
        if let Some(suspicion) = self.suspicions.get_mut(&peer) {
            suspicion.since = suspicion.since.max(now);
        }
        self.finish(now);
    }

    /// Declares `peer` failed immediately, because its process is known to have exited.
    pub fn proof_of_death(&mut self, now: Timestamp, peer: PeerId) {
        self.compensate_for_pause(now);
        self.declare_failed(now, peer);
        self.finish(now);
    }

    /// Announces a graceful leave and stops probing and suspecting peers.
    pub fn leave(&mut self, now: Timestamp) {
        self.compensate_for_pause(now);
        if self.me.life != Life::Left {
            self.me.life = Life::Left;
            self.probes.clear();
            self.suspicions.clear();
            self.announce_leave();
        }
        self.finish(now);
    }

    /// Forgets `peer` if it has failed or left.
    pub fn forget(&mut self, peer: PeerId) {
        if self.peers.forget(peer) {
            self.gossip_queue.remove(peer);
        }
    }

    /// Runs the timers that are due at `now`.
    pub fn timeout(&mut self, now: Timestamp) {
        self.compensate_for_pause(now);
        if self.me.life != Life::Left {
            self.run_relays(now);
            self.run_probes(now);
            self.run_suspicions(now);
            self.probe_next(now);
        }
        self.gossip(now);
        self.finish(now);
    }

    /// Returns the next output.
    pub fn poll_output(&mut self) -> Option<SwimOutput<A>> {
        self.outputs.pop_front()
    }

    /// Returns the next deadline for `timeout`, or `None` if this peer is alone.
    pub const fn poll_timeout(&self) -> Option<Timestamp> {
        self.awaited
    }

    /// Returns this peer's own state.
    pub const fn me(&self) -> &Update<A> {
        &self.me
    }

    /// Returns the known state of another peer.
    pub fn peer(&self, peer: PeerId) -> Option<&Update<A>> {
        self.peers.get(peer)
    }

    /// Returns the known state of all other peers, ordered by id.
    pub fn peers(&self) -> impl Iterator<Item = &Update<A>> {
        self.peers.iter()
    }

    /// Returns the peer list for a `Hello`, with this peer first.
    pub fn all(&self) -> Vec<Update<A>> {
        std::iter::once(&self.me).chain(self.peers.iter()).cloned().collect()
    }

    /// Returns the address of another peer.
    pub(crate) fn addr_of(&self, peer: PeerId) -> Option<&A> {
        self.peers.get(peer).map(|it| &it.addr)
    }

    /// Returns whether another peer is live: alive or suspected.
    pub(crate) fn is_live(&self, peer: PeerId) -> bool {
        self.peers.get(peer).is_some_and(|it| is_living(it.life))
    }

    /// Returns the other live peers, ordered by id.
    pub(crate) fn live_peers(&self) -> impl Iterator<Item = PeerId> {
        self.peers.iter().filter(|it| is_living(it.life)).map(|it| it.peer)
    }

    /// Returns whether another live peer advertises `addr`.
    pub(crate) fn has_live_peer_at(&self, addr: &A) -> bool {
        self.peers.iter().any(|it| it.addr == *addr && is_living(it.life))
    }

    /// Returns whether no other peer is live.
    pub(crate) fn is_alone(&self) -> bool {
        self.live_peers().next().is_none()
    }

    /// Returns the largest cluster size, including this peer, that uses a full mesh.
    pub(crate) const fn mesh(&self) -> usize {
        self.mesh
    }

    /// Returns whether the cluster is small enough for a full mesh of links.
    pub(crate) fn is_mesh(&self) -> bool {
        self.peers.living() < self.mesh
    }

    /// Compensates for a pause of this process. If a deadline was missed, extends every timeout by
    /// the lag plus the time for an in-flight reply.
    fn compensate_for_pause(&mut self, now: Timestamp) {
        let lag = self.awaited.map_or(Duration::ZERO, |due| now.since(due));
        if lag <= self.timing.probe_timeout / 2 {
            return;
        }
        let grace = lag + self.timing.probe_timeout;
        self.probes.postpone(grace);
        for suspicion in self.suspicions.values_mut() {
            suspicion.since = suspicion.since + grace;
        }
        self.heard = self.heard + lag;
        self.local_health.worsen(1);
        // Count each pause only once.
        self.awaited = None;
    }

    /// Returns the earliest deadline, clamped to `now` so that a shortened timeout is not mistaken
    /// for a pause.
    fn next_deadline(&self, now: Timestamp) -> Option<Timestamp> {
        if self.peers.living() == 0 {
            return None;
        }
        let gossip = self.round.due();
        let suspicion = self.suspicions.values().map(|held| self.next_step(held)).min();
        let probes = (self.me.life != Life::Left).then(|| self.probes.due());
        let due =
            [gossip, suspicion, self.isolation_deadline(), probes].into_iter().flatten().min();
        due.map(|due| due.max(now))
    }

    /// Handles an update about this peer, refuting it if needed. Returns whether to correct the
    /// sender.
    fn refute(&mut self, told: &Update<A>) -> bool {
        if self.me.life == Life::Left {
            return told.life != Life::Left;
        }
        if told.refutation == u64::MAX {
            // This number cannot occur normally and cannot be exceeded, so ignore the update.
            return false;
        }
        if told.refutation < self.me.refutation {
            return true;
        }
        match told.life {
            Life::Alive => self.me.refutation = told.refutation,
            Life::Suspect | Life::Dead if pogo_core::mutant::is_mutated("nobody contradicts") => {}
            Life::Suspect | Life::Dead => {
                self.me.refutation = told.refutation.saturating_add(1);
                self.local_health.worsen(1);
                self.urgent.push(self.me.clone());
                self.gossip_queue.add(self.me.clone());
                return true;
            }
            // Only this peer can announce its leave. Ignore the invalid update.
            Life::Left => {}
        }
        false
    }

    /// Returns whether to tell the sender that it is suspected or dead, or that this peer has left.
    /// Skips the former if the packet mentioned either peer, to avoid an endless exchange.
    fn is_to_be_warned(&self, sender: PeerId, body: Body, knows_of_us: bool) -> bool {
        let held = self.peers.get(sender).map(|held| held.life);
        match body {
            Body::Ping { .. } if self.me.life == Life::Left => true,
            Body::Ping { .. } | Body::PingReq { .. } | Body::Gossip => {
                !knows_of_us && matches!(held, Some(Life::Suspect | Life::Dead))
            }
            Body::Ack { .. } | Body::Nack { .. } => false,
        }
    }

    fn is_alive(&self, peer: PeerId) -> bool {
        self.peers.get(peer).is_some_and(|held| held.life == Life::Alive)
    }

    /// Downgrades a reported failure of a live peer to a suspicion, which that peer can refute. A
    /// sender that was isolated will have declared every peer failed.
    fn downgrade_failure(&self, update: Update<A>) -> Update<A> {
        let living = self.peers.get(update.peer).is_some_and(|held| is_living(held.life));
        let is_doubtful = living && !pogo_core::mutant::is_mutated("who was away is believed");
        let life =
            if is_doubtful && update.life == Life::Dead { Life::Suspect } else { update.life };
        Update { life, ..update }
    }

    /// Applies an update about another peer and returns whether it was new. Does nothing after
    /// leaving.
    fn apply_update(&mut self, now: Timestamp, update: &Update<A>) -> bool {
        let known = self.peers.get(update.peer).is_some_and(|held| !supersedes(update, held));
        if known || self.me.life == Life::Left {
            return false;
        }
        self.store(now, update.clone(), Evidence::Reported);
        let watched = update.life == Life::Suspect
            && self.peers.is_watcher(self.me.peer, update.peer)
            && !self.probes.is_open(update.peer);
        if watched {
            self.probe(now, update);
        }
        true
    }

    /// Stores a peer's new state and queues it for gossip.
    fn store(&mut self, now: Timestamp, update: Update<A>, evidence: Evidence) {
        let before = self.peers.get(update.peer).map(|held| held.life);
        self.peers.store(update.clone(), &mut self.rng);
        self.suspicions.remove(&update.peer);
        if update.life == Life::Suspect {
            let suspicion = Suspicion::new(now, update.refutation, evidence);
            self.suspicions.insert(update.peer, suspicion);
        }
        if !is_living(update.life) {
            self.probes.close(update.peer);
        }
        if self.peers.living() == 0 {
            // With no live peers, queued updates would be stale before they could be sent.
            self.gossip_queue = GossipQueue::default();
            self.urgent.clear();
        } else if before.is_some() || is_living(update.life) {
            // The failure of a previously unknown peer is not worth gossiping.
            self.gossip_queue.add(update.clone());
        }
        self.outputs.push_back(SwimOutput::Changed { update, before });
    }

    /// Suspects the target of a failed probe, or adds evidence to an existing suspicion.
    fn suspect(&mut self, now: Timestamp, peer: PeerId, evidence: Evidence) {
        let Some(held) = self.peers.get(peer).cloned() else { return };
        if held.life == Life::Alive {
            let update = Update { life: Life::Suspect, ..held };
            self.store(now, update.clone(), evidence);
            self.urgent.push(update.clone());
            // Probe again to notify the suspect and to try different helpers.
            self.probe(now, &update);
        }
        if let Some(suspicion) = self.suspicions.get_mut(&peer) {
            suspicion.evidence = suspicion.evidence.or(evidence);
            suspicion.checked = true;
        }
    }

    /// Returns when a suspicion next advances: to a confirming probe if none was sent, then to
    /// failure.
    fn next_step(&self, suspicion: &Suspicion) -> Timestamp {
        suspicion.since + self.local_health.scale(suspicion.duration(&self.timing))
    }

    /// Returns when this peer should consider itself isolated: it has a suspect and has received
    /// nothing for two detection windows. A merely slow peer would have received something by then.
    fn isolation_deadline(&self) -> Option<Timestamp> {
        let in_vain = self.suspicions.values().any(|suspicion| self.heard <= suspicion.since);
        let probe = self.local_health.scale(self.timing.probe_interval);
        in_vain.then(|| self.heard + probe.max(self.timing.detection * 2))
    }

    fn run_suspicions(&mut self, now: Timestamp) {
        if self.isolation_deadline().is_some_and(|due| due <= now) {
            let living: Vec<PeerId> = self.peers.living_ids().to_vec();
            for peer in living {
                self.declare_failed(now, peer);
            }
        }
        let due: Vec<PeerId> = self
            .suspicions
            .iter()
            .filter(|(_, suspicion)| self.next_step(suspicion) <= now)
            .map(|(peer, _)| *peer)
            .collect();
        for peer in due {
            let Some(suspicion) = self.suspicions.get_mut(&peer) else { continue };
            let held = self.peers.get(peer).filter(|held| held.refutation == suspicion.refutation);
            let Some(held) = held.cloned() else {
                self.suspicions.remove(&peer);
                continue;
            };
            if suspicion.checked {
                self.declare_failed(now, peer);
            } else {
                suspicion.checked = true;
                self.probe(now, &held);
            }
        }
    }

    /// Declares a live peer failed.
    fn declare_failed(&mut self, now: Timestamp, peer: PeerId) {
        let Some(held) = self.peers.get(peer).filter(|held| is_living(held.life)) else { return };
        let update = Update { life: Life::Dead, ..held.clone() };
        self.store(now, update.clone(), Evidence::Reported);
        self.urgent.push(update);
    }
}
