//! Direct and indirect SWIM probes.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::{random::Rng, time::Timestamp};

use super::{Body, Evidence, Swim, dissemination::Receiver, peers::is_living};
use crate::{
    peer::{Address, Life, PeerId, Update},
    timing::Timing,
};

/// One round-robin probe is sent for every this many probes of the ring successor.
const TURN_EVERY: u64 = 4;

/// Maximum number of concurrent probes on behalf of other peers. Further requests are ignored.
const MAX_RELAYS: usize = 1024;

/// A probe initiated by this peer.
#[derive(Debug)]
struct Probe {
    target: PeerId,
    /// The target's incarnation number when the probe started.
    refutation: u64,
    /// Deadline of the current phase, direct or indirect.
    due: Timestamp,
    /// Duration of the indirect phase, or `None` once it has started.
    then: Option<Duration>,
    asked: usize,
    witnesses: usize,
}

/// An indirect probe sent on behalf of another peer.
#[derive(Debug)]
struct Relay<A> {
    target: PeerId,
    requester: Receiver<A>,
    /// The requester's probe number.
    number: u64,
    /// When to send a `Nack`, or to expire the probe if one was already sent.
    due: Timestamp,
    nacked: bool,
}

/// All open probes, by number.
#[derive(Debug)]
pub(super) struct Probes<A> {
    open: BTreeMap<u64, Probe>,
    relays: BTreeMap<u64, Relay<A>>,
    /// When the next periodic probe starts.
    next: Timestamp,
    begun: u64,
    /// Probe number counter. It starts at a random value so that stale replies do not match.
    number: u64,
}

impl<A> Probes<A> {
    pub(super) fn new(timing: &Timing, now: Timestamp, rng: &mut Rng) -> Self {
        let share = timing.probe_interval / 64;
        let next = now + share * u32::try_from(rng.below(64)).unwrap_or(0);
        let number = rng.next_u64() >> 32;
        Self { open: BTreeMap::new(), relays: BTreeMap::new(), next, begun: 0, number }
    }

    /// Returns the earliest probe deadline.
    pub(super) fn due(&self) -> Timestamp {
        let open = self.open.values().map(|probe| probe.due);
        let relays = self.relays.values().map(|relay| relay.due);
        open.chain(relays).fold(self.next, Timestamp::min)
    }

    pub(super) fn is_open(&self, target: PeerId) -> bool {
        self.open.values().any(|probe| probe.target == target)
    }

    /// Cancels all probes of `target`.
    pub(super) fn close(&mut self, target: PeerId) {
        self.open.retain(|_, probe| probe.target != target);
    }

    pub(super) fn clear(&mut self) {
        self.open.clear();
        self.relays.clear();
    }

    /// Delays all probe deadlines by `by`.
    pub(super) fn postpone(&mut self, by: Duration) {
        self.next = self.next + by;
        for probe in self.open.values_mut() {
            probe.due = probe.due + by;
        }
        for relay in self.relays.values_mut() {
            relay.due = relay.due + by;
        }
    }

    const fn take_number(&mut self) -> u64 {
        self.number = self.number.wrapping_add(1);
        self.number
    }
}

impl<A: Address> Swim<A> {
    /// Starts the periodic probes if they are due.
    pub(super) fn probe_next(&mut self, now: Timestamp) {
        if now < self.probes.next {
            return;
        }
        self.probes.next = now + self.local_health.scale(self.timing.probe_interval);
        self.probes.begun += 1;
        let successor = self.peers.successor(self.me.peer);
        if let Some(peer) = &successor {
            self.probe(now, peer);
        }
        if successor.is_none() || self.probes.begun.is_multiple_of(TURN_EVERY) {
            let other = self.peers.next_in_turn(&mut self.rng);
            if let Some(peer) = other.filter(|peer| !self.probes.is_open(peer.peer)) {
                self.probe(now, &peer);
            }
        }
    }

    /// Starts a probe of `target`.
    pub(super) fn probe(&mut self, now: Timestamp, target: &Update<A>) {
        let number = self.probes.take_number();
        let whole = self.local_health.scale(self.timing.probe_interval);
        let direct = self.local_health.scale(self.timing.probe_timeout);
        let probe = Probe {
            target: target.peer,
            refutation: target.refutation,
            due: now + direct,
            then: Some(whole.saturating_sub(direct)),
            asked: 0,
            witnesses: 0,
        };
        self.probes.open.insert(number, probe);
        let body = Body::Ping { to: target.peer, probe: number };
        self.send(Receiver::datagram(target), body, false);
    }

    /// Advances each timed-out probe to its indirect phase or fails it.
    pub(super) fn run_probes(&mut self, now: Timestamp) {
        let due: Vec<u64> = self
            .probes
            .open
            .iter()
            .filter(|(_, probe)| probe.due <= now)
            .map(|(number, _)| *number)
            .collect();
        for number in due {
            let Some(probe) = self.probes.open.get_mut(&number) else { continue };
            if let Some(then) = probe.then.take() {
                probe.due = probe.due.max(now) + then;
                let target = probe.target;
                self.probe_indirectly(now, number, target);
            } else if let Some(probe) = self.probes.open.remove(&number) {
                self.probe_failed(now, &probe);
            }
        }
    }

    /// Retries a timed-out probe over the link and indirectly through other peers.
    fn probe_indirectly(&mut self, now: Timestamp, number: u64, target: PeerId) {
        let ping = Body::Ping { to: target, probe: number };
        self.send(Receiver::link(target), ping, false);
        let mut helpers = self.peers.sample(usize::MAX, Some(target), &mut self.rng);
        helpers.retain(|helper| helper.life == Life::Alive);
        helpers.truncate(self.timing.indirect_probes);
        if let Some(probe) = self.probes.open.get_mut(&number) {
            probe.asked = helpers.len();
        }
        for helper in helpers {
            let body = Body::PingReq { target, probe: number };
            self.send(Receiver::datagram(&helper), body, false);
        }
        // Probe the next peer too, so that simultaneous failures are detected in parallel.
        if self.local_health.is_best() {
            let next = self.peers.successor(target);
            if let Some(next) = next.filter(|next| !self.probes.is_open(next.peer)) {
                self.probe(now, &next);
            }
        }
    }

    fn probe_failed(&mut self, now: Timestamp, probe: &Probe) {
        // If no helper replied, the problem is more likely local.
        if probe.witnesses == 0 {
            self.local_health.worsen(probe.asked);
        }
        let held = self.peers.get(probe.target);
        if held.is_some_and(|held| held.refutation == probe.refutation && is_living(held.life)) {
            let asked = probe.asked;
            let witnesses = probe.witnesses;
            self.suspect(now, probe.target, Evidence::Probe { asked, witnesses });
        }
    }

    /// Handles a packet's body and returns whether it was acknowledged. If `correct` is set, the
    /// reply includes this peer's own state.
    pub(super) fn answer(
        &mut self,
        now: Timestamp,
        sender: Receiver<A>,
        body: Body,
        correct: bool,
    ) -> bool {
        let staying = self.me.life != Life::Left;
        match body {
            Body::Ping { to, probe } if to == self.me.peer && staying => {
                if self.peers.get(sender.peer).is_none() {
                    self.send(sender.clone(), Body::Nack { probe }, false);
                }
                self.send(sender, Body::Ack { of: to, probe }, correct);
                return true;
            }
            Body::PingReq { target, probe } if target == self.me.peer && staying => {
                self.send(sender, Body::Ack { of: target, probe }, correct);
                return true;
            }
            Body::PingReq { target, probe } if staying => self.relay(now, sender, target, probe),
            Body::Ack { of, probe } => self.acknowledged(of, probe),
            Body::Nack { probe } => self.nacked(sender, probe),
            Body::Ping { .. } | Body::PingReq { .. } | Body::Gossip => {}
        }
        false
    }

    /// Probes `target` on behalf of another peer.
    fn relay(&mut self, now: Timestamp, requester: Receiver<A>, target: PeerId, number: u64) {
        let Some(target) = self.peers.get(target).cloned() else {
            self.send(requester, Body::Nack { probe: number }, false);
            return;
        };
        let relays = &self.probes.relays;
        let known =
            |relay: &Relay<A>| (relay.requester.peer, relay.number) == (requester.peer, number);
        if relays.len() >= MAX_RELAYS || relays.values().any(known) {
            return;
        }
        let due = now + self.timing.probe_timeout * 4 / 5;
        let relay = Relay { target: target.peer, requester, number, due, nacked: false };
        let probe = self.probes.take_number();
        self.probes.relays.insert(probe, relay);
        let ping = Body::Ping { to: target.peer, probe };
        self.send(Receiver::datagram(&target), ping, false);
    }

    /// Sends a `Nack` for each timed-out indirect probe, and expires the probe one interval later.
    pub(super) fn run_relays(&mut self, now: Timestamp) {
        let due: Vec<u64> = self
            .probes
            .relays
            .iter()
            .filter(|(_, relay)| relay.due <= now)
            .map(|(number, _)| *number)
            .collect();
        for number in due {
            let Some(relay) = self.probes.relays.get_mut(&number) else { continue };
            if relay.nacked {
                self.probes.relays.remove(&number);
                continue;
            }
            relay.nacked = true;
            relay.due = now + self.timing.probe_interval;
            let requester = relay.requester.clone();
            let probe = relay.number;
            self.send(requester, Body::Nack { probe }, false);
        }
    }

    /// Completes a local probe, or relays the `Ack` of an indirect probe to its requester.
    fn acknowledged(&mut self, of: PeerId, number: u64) {
        if self.probes.open.get(&number).is_some_and(|probe| probe.target == of) {
            self.probes.open.remove(&number);
            self.local_health.improve();
        }
        if self.probes.relays.get(&number).is_some_and(|relay| relay.target == of)
            && let Some(relay) = self.probes.relays.remove(&number)
        {
            self.send(relay.requester, Body::Ack { of, probe: relay.number }, false);
        }
    }

    /// Handles a `Nack`: either a helper cannot reach the target, or the target does not know this
    /// peer.
    fn nacked(&mut self, sender: Receiver<A>, number: u64) {
        let Some(probe) = self.probes.open.get_mut(&number) else { return };
        if probe.target == sender.peer {
            self.send(sender, Body::Gossip, true);
        } else {
            probe.witnesses = (probe.witnesses + 1).min(probe.asked);
        }
    }
}
