//! Fast failure detection from refused connections.
//!
//! If a link closes and a redial is refused, either the process died or a firewall or proxy is
//! refusing for it. To distinguish the two, this peer asks the others. A witness replies `Ack` if
//! it is still connected to the target, and `Nack` if it is refused too. If all reply `Nack`, the
//! target is declared failed one round trip after its links closed, without a timeout. Otherwise
//! the SWIM failure detector decides.

use std::collections::{BTreeMap, BTreeSet};

use super::{Engine, LinkId, Target};
use crate::{
    LOG,
    message::Message,
    peer::{Address, Life, PeerId},
    swim::{Body, Packet},
};

/// First probe number for witness requests, chosen not to collide with SWIM probe numbers.
const FIRST_WITNESS_PROBE: u64 = 1 << 63;

/// Tracks peers that refuse connections.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    /// Peers that refused the last dial and have not connected since.
    refused: BTreeSet<PeerId>,
    /// Peers whose datagram source differs from their advertised address. They are probably behind
    /// a proxy, so a refusal proves nothing.
    proxied: BTreeSet<PeerId>,
    /// Peers that will be declared failed unless a witness can reach them.
    checks: BTreeMap<PeerId, WitnessCheck>,
    /// Witness requests waiting for the result of our own dial, by target.
    requesters: BTreeMap<PeerId, Vec<(LinkId, u64)>>,
    last: u64,
}

#[derive(Debug)]
struct WitnessCheck {
    number: u64,
    /// Witnesses that have not replied yet.
    missing: BTreeSet<PeerId>,
}

impl<A: Address> Engine<A> {
    /// Checks the source address of a peer's datagram to detect a proxy.
    pub(super) fn note_source(&mut self, peer: PeerId, from: &A) {
        match self.swim.peer(peer) {
            Some(_) if pogo_core::mutant::is_mutated("proxy refuses for its peer") => false,
            Some(held) if held.life < Life::Dead && held.addr != *from => {
                self.refusals.proxied.insert(peer)
            }
            Some(_) | None => self.refusals.proxied.remove(&peer),
        };
    }

    /// Returns whether a refused connection to `addr` can prove that a peer failed.
    pub fn heeds_refusal_at(&self, addr: &A) -> bool {
        self.unlinked_at(addr).any(|peer| self.refusal_proves_failure(peer))
    }

    /// Returns the live peers at `addr` that have no link.
    fn unlinked_at(&self, addr: &A) -> impl Iterator<Item = PeerId> {
        let living = self.swim.peers().filter(move |it| it.addr == *addr && it.life < Life::Dead);
        living.map(|it| it.peer).filter(|peer| self.links.to(*peer).is_none())
    }

    fn refusal_proves_failure(&self, peer: PeerId) -> bool {
        self.config.timing.refusal_is_death && !self.refusals.proxied.contains(&peer)
    }

    /// Handles a failed dial of `addr`.
    pub(super) fn on_missed(&mut self, addr: &A, refused: bool) {
        let living: Vec<PeerId> = self.unlinked_at(addr).collect();
        for peer in living {
            if refused && self.refusal_proves_failure(peer) {
                self.on_refused(peer);
            } else {
                self.refusals.refused.remove(&peer);
                self.refusals.checks.remove(&peer);
                self.answer_requesters(peer, true);
            }
        }
    }

    /// Handles a refused dial by asking witnesses, at most once per closed link.
    fn on_refused(&mut self, peer: PeerId) {
        self.refusals.refused.insert(peer);
        // Peers that asked us were refused too, so there is no need to ask them.
        let requesters = self.answer_requesters(peer, false);
        if self.dials.disconnected.remove(&peer) {
            // The peer may have lost the writes that it acknowledged.
            self.forget_writes_of(peer);
            let is_mesh = self.is_mesh();
            let may_know = |it: &PeerId| {
                *it != peer
                    && !pogo_core::mutant::is_mutated("nobody is asked about a refusal")
                    && !requesters.contains(it)
                    && !self.refusals.refused.contains(it)
                    && (is_mesh || self.links.to(*it).is_some())
            };
            let missing: BTreeSet<PeerId> = self.alive().filter(may_know).collect();
            let number = FIRST_WITNESS_PROBE | self.refusals.last;
            self.refusals.last += 1;
            for witness in &missing {
                self.ask_about(*witness, peer, number);
            }
            self.refusals.checks.insert(peer, WitnessCheck { number, missing });
        }
        self.remove_witness(peer);
    }

    fn ask_about(&mut self, witness: PeerId, target: PeerId, probe: u64) {
        if let Some(link) = self.links.to(witness) {
            self.send_witness_packet(link, Body::PingReq { target, probe });
        }
    }

    fn send_witness_packet(&mut self, link: LinkId, body: Body) {
        let packet = Packet { from: self.config.me, body, updates: Vec::new() };
        self.send(link, Message::Swim(packet));
    }

    /// Handles witness requests and replies. Returns `true` if the message was consumed. SWIM sends
    /// `PingReq` only by datagram, but it must still see replies for their piggybacked updates.
    pub(super) fn handle_witness_packet(&mut self, link: LinkId, message: &Message<A>) -> bool {
        let (Message::Swim(packet), Some(from)) = (message, self.links.peer(link)) else {
            return false;
        };
        match packet.body {
            Body::PingReq { target, probe } if target != self.config.me => {
                self.on_asked_about(from, link, target, probe);
                return true;
            }
            Body::Ack { of, probe } if probe >= FIRST_WITNESS_PROBE => {
                if self.refusals.checks.get(&of).is_some_and(|check| check.number == probe) {
                    tracing::debug!(
                        target: LOG,
                        peer = ?of,
                        heard_by = ?from,
                        "a peer refuses our connections, but another peer can reach it"
                    );
                    self.refusals.checks.remove(&of);
                }
            }
            Body::Nack { probe } if probe >= FIRST_WITNESS_PROBE => {
                let mut checks = self.refusals.checks.values_mut();
                if let Some(check) = checks.find(|check| check.number == probe) {
                    check.missing.remove(&from);
                }
                self.conclude();
            }
            Body::Ping { .. }
            | Body::PingReq { .. }
            | Body::Ack { .. }
            | Body::Nack { .. }
            | Body::Gossip => {}
        }
        false
    }

    /// Answers a witness request. Dials `target` first if there is no link to it.
    fn on_asked_about(&mut self, from: PeerId, link: LinkId, target: PeerId, probe: u64) {
        if let Some(check) = self.refusals.checks.get_mut(&target) {
            check.missing.remove(&from);
        }
        let living =
            self.swim.peer(target).filter(|it| it.life < Life::Dead).map(|it| it.addr.clone());
        let reachable = match living {
            Some(_) if self.links.to(target).is_some() => true,
            Some(addr) if !self.refusals.refused.contains(&target) => {
                let there = Target::Peer(addr);
                self.dial(there.clone());
                if self.dials.dialling.contains(&there) {
                    return self.refusals.requesters.entry(target).or_default().push((link, probe));
                }
                true
            }
            Some(_) | None => false,
        };
        self.answer_about(link, target, probe, reachable);
        self.conclude();
    }

    fn answer_about(&mut self, link: LinkId, target: PeerId, probe: u64, reachable: bool) {
        let body = if reachable { Body::Ack { of: target, probe } } else { Body::Nack { probe } };
        self.send_witness_packet(link, body);
    }

    /// Answers the pending witness requests about `peer` and returns the requesters.
    fn answer_requesters(&mut self, peer: PeerId, reachable: bool) -> BTreeSet<PeerId> {
        let requesters = self.refusals.requesters.remove(&peer).unwrap_or_default();
        for (link, probe) in &requesters {
            self.answer_about(*link, peer, *probe, reachable);
        }
        requesters.into_iter().filter_map(|(link, _)| self.links.peer(link)).collect()
    }

    /// Marks a newly connected peer as alive and resends any witness requests to it.
    pub(super) fn on_heard(&mut self, peer: PeerId) {
        self.refusals.refused.remove(&peer);
        self.refusals.checks.remove(&peer);
        self.answer_requesters(peer, true);
        let checks = self.refusals.checks.iter().filter(|(_, it)| it.missing.contains(&peer));
        let checks: Vec<_> = checks.map(|(target, it)| (*target, it.number)).collect();
        for (target, number) in checks {
            self.ask_about(peer, target, number);
        }
    }

    /// Clears the refusal state of a peer that failed or left.
    pub(super) fn forget_refusals_of(&mut self, peer: PeerId) {
        self.refusals.refused.remove(&peer);
        self.refusals.proxied.remove(&peer);
        self.refusals.checks.remove(&peer);
        self.answer_requesters(peer, false);
        self.remove_witness(peer);
    }

    /// Stops waiting for `peer` as a witness.
    fn remove_witness(&mut self, peer: PeerId) {
        for check in self.refusals.checks.values_mut() {
            check.missing.remove(&peer);
        }
        self.conclude();
    }

    /// Declares failed every peer that no witness can reach.
    fn conclude(&mut self) {
        let checks = self.refusals.checks.iter();
        let proven = checks.filter(|(_, check)| check.missing.is_empty());
        let proven: Vec<PeerId> = proven.map(|(peer, _)| *peer).collect();
        for peer in proven {
            self.refusals.checks.remove(&peer);
            self.swim.proof_of_death(self.now.mono, peer);
        }
    }
}
