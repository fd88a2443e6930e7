//! What a refused dial proves.
//!
//! Where a link has closed and nobody listens any more, a process was killed; or something between
//! the two refuses: a firewall, or a proxy that is down. The others know the difference. So they are
//! asked, over their links, and each answers from its own: `Ack` where that stands, `Nack` where it
//! has closed and a dial is refused there too. Nobody needs a timer for it, so a killed process is
//! known to be dead one round trip after its links closed. Whoever is heard by one of them is left
//! to the failure detector.

use std::collections::{BTreeMap, BTreeSet};

use super::{Engine, LinkId, Target};
use crate::{
    LOG,
    message::Message,
    peer::{Address, Life, PeerId},
    swim::{Body, Packet},
};

/// The numbers of these questions, which are none of the failure detector's probes.
const FIRST: u64 = 1 << 63;

/// Who refuses, here and elsewhere.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    /// Peers whose last dial was refused, and to whom no link has stood since.
    refused: BTreeSet<PeerId>,
    /// Peers that speak from another address than they listen on: what refuses there is not they.
    fronted: BTreeSet<PeerId>,
    /// Peers that are dead unless somebody hears them.
    doubts: BTreeMap<PeerId, Doubt>,
    /// Who asks about a peer while it is dialled.
    askers: BTreeMap<PeerId, Vec<(LinkId, u64)>>,
    last: u64,
}

#[derive(Debug)]
struct Doubt {
    number: u64,
    /// Who has not said yet whether it hears that peer.
    missing: BTreeSet<PeerId>,
}

impl<A: Address> Engine<A> {
    /// A datagram of a peer came from this address.
    pub(super) fn note_source(&mut self, peer: PeerId, from: &A) {
        match self.swim.peer(peer) {
            Some(_) if pogo_core::mutant::planted("proxy refuses for its peer") => false,
            Some(held) if held.life < Life::Dead && held.addr != *from => {
                self.refusals.fronted.insert(peer)
            }
            Some(_) | None => self.refusals.fronted.remove(&peer),
        };
    }

    /// Whether a refusal at this address may prove a death.
    pub fn heeds_refusal_at(&self, addr: &A) -> bool {
        self.unlinked_at(addr).any(|peer| self.dies_of_refusal(peer))
    }

    /// Who is held to live at this address, and has no link.
    fn unlinked_at(&self, addr: &A) -> impl Iterator<Item = PeerId> {
        let living = self.swim.peers().filter(move |it| it.addr == *addr && it.life < Life::Dead);
        living.map(|it| it.peer).filter(|peer| self.links.to(*peer).is_none())
    }

    fn dies_of_refusal(&self, peer: PeerId) -> bool {
        self.config.timing.refusal_is_death && !self.refusals.fronted.contains(&peer)
    }

    /// A dial of this address made no link.
    pub(super) fn on_missed(&mut self, addr: &A, refused: bool) {
        let living: Vec<PeerId> = self.unlinked_at(addr).collect();
        for peer in living {
            if refused && self.dies_of_refusal(peer) {
                self.on_refused(peer);
            } else {
                self.refusals.refused.remove(&peer);
                self.refusals.doubts.remove(&peer);
                self.answer_askers(peer, true);
            }
        }
    }

    /// Nobody listens where a peer did. That is looked into once for each link that closed.
    fn on_refused(&mut self, peer: PeerId) {
        self.refusals.refused.insert(peer);
        // Who asks is refused itself.
        let askers = self.answer_askers(peer, false);
        if self.dials.parted.remove(&peer) {
            // What it has acknowledged may be gone with it.
            self.forget_writes_of(peer);
            let is_mesh = self.is_mesh();
            let may_know = |it: &PeerId| {
                *it != peer
                    && !pogo_core::mutant::planted("nobody is asked about a refusal")
                    && !askers.contains(it)
                    && !self.refusals.refused.contains(it)
                    && (is_mesh || self.links.to(*it).is_some())
            };
            let missing: BTreeSet<PeerId> = self.alive().filter(may_know).collect();
            let number = FIRST | self.refusals.last;
            self.refusals.last += 1;
            for witness in &missing {
                self.ask_about(*witness, peer, number);
            }
            self.refusals.doubts.insert(peer, Doubt { number, missing });
        }
        self.miss_no_longer(peer);
    }

    fn ask_about(&mut self, witness: PeerId, target: PeerId, probe: u64) {
        if let Some(link) = self.links.to(witness) {
            self.testify(link, Body::PingReq { target, probe });
        }
    }

    fn testify(&mut self, link: LinkId, body: Body) {
        let packet = Packet { from: self.config.me, body, updates: Vec::new() };
        self.send(link, Message::Swim(packet));
    }

    /// Takes a question of this kind that came over a link, or the answer to one; says whether that
    /// was all. (The failure detector asks by datagram alone, and answers may bring it news.)
    pub(super) fn is_testimony(&mut self, link: LinkId, message: &Message<A>) -> bool {
        let (Message::Swim(packet), Some(from)) = (message, self.links.peer(link)) else {
            return false;
        };
        match packet.body {
            Body::PingReq { target, probe } if target != self.config.me => {
                self.on_asked_about(from, link, target, probe);
                return true;
            }
            Body::Ack { of, probe } if probe >= FIRST => {
                if self.refusals.doubts.get(&of).is_some_and(|doubt| doubt.number == probe) {
                    tracing::debug!(
                        target: LOG,
                        peer = ?of,
                        heard_by = ?from,
                        "a peer refuses and lives"
                    );
                    self.refusals.doubts.remove(&of);
                }
            }
            Body::Nack { probe } if probe >= FIRST => {
                let mut doubts = self.refusals.doubts.values_mut();
                if let Some(doubt) = doubts.find(|doubt| doubt.number == probe) {
                    doubt.missing.remove(&from);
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

    /// Another peer is refused, and asks. Who has no link either dials, and says what comes of it.
    fn on_asked_about(&mut self, from: PeerId, link: LinkId, target: PeerId, probe: u64) {
        if let Some(doubt) = self.refusals.doubts.get_mut(&target) {
            doubt.missing.remove(&from);
        }
        let living =
            self.swim.peer(target).filter(|it| it.life < Life::Dead).map(|it| it.addr.clone());
        let hears = match living {
            Some(_) if self.links.to(target).is_some() => true,
            Some(addr) if !self.refusals.refused.contains(&target) => {
                let there = Target::Peer(addr);
                self.dial(there.clone());
                if self.dials.dialling.contains(&there) {
                    return self.refusals.askers.entry(target).or_default().push((link, probe));
                }
                true
            }
            Some(_) | None => false,
        };
        self.answer_about(link, target, probe, hears);
        self.conclude();
    }

    fn answer_about(&mut self, link: LinkId, target: PeerId, probe: u64, hears: bool) {
        let body = if hears { Body::Ack { of: target, probe } } else { Body::Nack { probe } };
        self.testify(link, body);
    }

    /// Tells those who asked about a peer whether it may live; answers who they are.
    fn answer_askers(&mut self, peer: PeerId, hears: bool) -> BTreeSet<PeerId> {
        let askers = self.refusals.askers.remove(&peer).unwrap_or_default();
        for (link, probe) in &askers {
            self.answer_about(*link, peer, *probe, hears);
        }
        askers.into_iter().filter_map(|(link, _)| self.links.peer(link)).collect()
    }

    /// A link to a peer stands: it lives, and can say what it knows of others.
    pub(super) fn on_heard(&mut self, peer: PeerId) {
        self.refusals.refused.remove(&peer);
        self.refusals.doubts.remove(&peer);
        self.answer_askers(peer, true);
        let doubts = self.refusals.doubts.iter().filter(|(_, it)| it.missing.contains(&peer));
        let doubts: Vec<_> = doubts.map(|(target, it)| (*target, it.number)).collect();
        for (target, number) in doubts {
            self.ask_about(peer, target, number);
        }
    }

    /// A peer is dead or has left.
    pub(super) fn no_testimony_from(&mut self, peer: PeerId) {
        self.refusals.refused.remove(&peer);
        self.refusals.fronted.remove(&peer);
        self.refusals.doubts.remove(&peer);
        self.answer_askers(peer, false);
        self.miss_no_longer(peer);
    }

    /// Nobody waits for what a peer has to say.
    fn miss_no_longer(&mut self, peer: PeerId) {
        for doubt in self.refusals.doubts.values_mut() {
            doubt.missing.remove(&peer);
        }
        self.conclude();
    }

    /// Whom nobody hears is dead.
    fn conclude(&mut self) {
        let doubts = self.refusals.doubts.iter();
        let proven = doubts.filter(|(_, doubt)| doubt.missing.is_empty());
        let proven: Vec<PeerId> = proven.map(|(peer, _)| *peer).collect();
        for peer in proven {
            self.refusals.doubts.remove(&peer);
            self.swim.proof_of_death(self.now.mono, peer);
        }
    }
}
