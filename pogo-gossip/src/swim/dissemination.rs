//! Disseminates peer updates: immediately over a full mesh, and in gossip rounds to random peers.

use std::time::Duration;

use pogo_core::time::Timestamp;

use super::{Body, Packet, Swim, SwimOutput, Via, gossip_queue::retransmits};
use crate::peer::{Address, Life, PeerId, Update};

/// When the next round of gossip is due.
#[derive(Debug)]
pub(super) struct Round {
    /// Earliest time for the next round.
    earliest: Timestamp,
    due: Option<Timestamp>,
}

impl Round {
    pub(super) const fn new(now: Timestamp) -> Self {
        Self { earliest: now, due: None }
    }

    pub(super) const fn due(&self) -> Option<Timestamp> {
        self.due
    }
}

/// The destination and route of a packet.
#[derive(Debug, Clone)]
pub(super) struct Receiver<A> {
    pub(super) peer: PeerId,
    pub(super) via: Via<A>,
}

impl<A: Address> Receiver<A> {
    /// Returns the datagram route to the peer's advertised address.
    pub(super) fn datagram(update: &Update<A>) -> Self {
        Self { peer: update.peer, via: Via::Datagram(update.addr.clone()) }
    }

    pub(super) const fn link(peer: PeerId) -> Self {
        Self { peer, via: Via::Link }
    }
}

impl<A: Address> Swim<A> {
    /// Sends a packet with as many updates as fit. If the receiver is not considered alive, its own
    /// state comes first so that it can refute it.
    pub(super) fn send(&mut self, to: Receiver<A>, body: Body, include_self: bool) {
        let held = self.peers.get(to.peer).filter(|held| held.life != Life::Alive);
        let mut updates: Vec<Update<A>> = held.into_iter().cloned().collect();
        if include_self {
            updates.push(self.me.clone());
        }
        self.gossip_queue.fill(&mut updates, retransmits(self.peers.living()));
        self.emit(to, body, updates);
    }

    fn emit(&mut self, to: Receiver<A>, body: Body, updates: Vec<Update<A>>) {
        let packet = Packet { from: self.me.peer, body, updates };
        self.outputs.push_back(match to.via {
            Via::Datagram(addr) => SwimOutput::Datagram { to: addr, packet },
            Via::Link => SwimOutput::Link { to: to.peer, packet },
        });
    }

    /// Runs a gossip round if one is due.
    pub(super) fn gossip(&mut self, now: Timestamp) {
        if self.round.due.is_none_or(|due| now < due) {
            return;
        }
        self.round.due = None;
        self.round.earliest = now + self.timing.gossip_interval;
        for peer in self.peers.sample(self.timing.gossip_fanout, None, &mut self.rng) {
            if self.gossip_queue.is_empty() {
                break;
            }
            self.send(Receiver::datagram(&peer), Body::Gossip, false);
        }
    }

    /// Finishes handling an input: pushes urgent updates and schedules a gossip round for the rest.
    pub(super) fn finish(&mut self, now: Timestamp) {
        let urgent = std::mem::take(&mut self.urgent);
        let meshed = self.is_mesh();
        if !urgent.is_empty() && meshed {
            self.push(&urgent);
        }
        if self.gossip_queue.is_empty() {
            self.round.due = None;
        } else if self.round.due.is_none() {
            // In a full mesh, rounds only repair losses. Otherwise, gossip as soon as the interval
            // allows.
            let wait = if meshed { self.timing.gossip_interval } else { Duration::ZERO };
            self.round.due = Some(self.round.earliest.max(now + wait));
        }
        self.awaited = self.next_deadline(now);
    }

    /// Announces the leave both over links and by datagram, because the process may exit soon.
    pub(super) fn announce_leave(&mut self) {
        self.gossip_queue.add(self.me.clone());
        self.urgent.push(self.me.clone());
        for peer in self.peers.sample(self.mesh, None, &mut self.rng) {
            self.emit(Receiver::datagram(&peer), Body::Gossip, vec![self.me.clone()]);
        }
    }

    fn push(&mut self, urgent: &[Update<A>]) {
        let receivers = self.peers.sample(self.mesh, None, &mut self.rng);
        for peer in receivers {
            self.emit(Receiver::link(peer.peer), Body::Gossip, urgent.to_vec());
        }
    }
}
