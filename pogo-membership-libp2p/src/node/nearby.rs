//! Peer discovery by mDNS. The engine treats the local network as one additional seed.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use libp2p::{Multiaddr, PeerId};
use pogo_gossip::engine::Target;

use super::{Arrival, Node};
use crate::identity::Identity;

/// How long to wait for mDNS responses.
const SILENCE: Duration = Duration::from_secs(3);

/// Interval between dials of discovered but unconnected peers.
const AGAIN: Duration = Duration::from_secs(10);

/// How long to skip a rejected peer. It is retried because an allow-list may change.
const FORGIVEN: Duration = Duration::from_secs(60);

/// The peers discovered by mDNS.
#[derive(Debug, Default)]
pub(super) struct Nearby {
    all: BTreeMap<Identity, Vec<Multiaddr>>,
    /// Peers whose handshake was rejected.
    foreign: BTreeSet<Identity>,
    /// The engine's dial that is waiting for a first discovery.
    waiting: Option<u64>,
    comes_back: bool,
}

impl Node {
    /// Dials all discovered peers that have no link, or waits for a discovery.
    pub(super) fn dial_nearby(&mut self, target: Target<Identity>) {
        let number = self.calls.begin(Some(target));
        if self.nearby.all.is_empty() {
            self.nearby.waiting = Some(number);
            return self.later(SILENCE, Arrival::Alone(number));
        }
        let missing = self.missing_nearby();
        if missing.is_empty() {
            if self.nearby.all.keys().any(|peer| self.is_linked(*peer)) {
                self.calls.note_answered(number);
            } else {
                self.calls.note_self(number);
            }
        }
        for (peer, ways) in missing {
            self.try_peer(number, peer, ways);
        }
        self.go_on(number);
    }

    fn missing_nearby(&self) -> Vec<(Identity, Vec<Multiaddr>)> {
        let nearby = self.nearby.all.iter();
        let missing = nearby
            .filter(|(peer, _)| !self.is_linked(**peer) && !self.nearby.foreign.contains(peer));
        missing.map(|(peer, ways)| (*peer, ways.clone())).collect()
    }

    /// Handles a discovery timeout as if the seed resolved only to this member.
    pub(super) fn on_alone(&mut self, number: u64) {
        if self.nearby.waiting == Some(number) {
            self.nearby.waiting = None;
            self.calls.note_self(number);
            self.go_on(number);
        }
    }

    pub(super) fn on_discovered(&mut self, found: Vec<(PeerId, Multiaddr)>) {
        let mut new = BTreeMap::new();
        for (node, addr) in found {
            let Ok(peer) = Identity::of_node(node) else { continue };
            let ways = self.nearby.all.entry(peer).or_default();
            if !ways.contains(&addr) {
                ways.push(addr);
            }
            new.insert(peer, ways.clone());
        }
        new.retain(|peer, _| !self.is_linked(*peer) && !self.nearby.foreign.contains(peer));
        if new.is_empty() {
            return;
        }
        let number = self.nearby.waiting.take().unwrap_or_else(|| self.calls.begin(None));
        for (peer, ways) in new {
            self.try_peer(number, peer, ways);
        }
        self.go_on(number);
        self.come_back();
    }

    pub(super) fn on_expired(&mut self, gone: &[(PeerId, Multiaddr)]) {
        for (node, addr) in gone {
            let Ok(peer) = Identity::of_node(*node) else { continue };
            if let Some(ways) = self.nearby.all.get_mut(&peer) {
                ways.retain(|it| it != addr);
                if ways.is_empty() {
                    self.nearby.all.remove(&peer);
                    self.nearby.foreign.remove(&peer);
                }
            }
        }
    }

    /// Suspends dials of a discovered peer after a rejected handshake.
    pub(super) fn on_foreign(&mut self, peer: Identity) {
        if self.nearby.all.contains_key(&peer) && self.nearby.foreign.insert(peer) {
            self.later(FORGIVEN, Arrival::Forgiven(peer));
        }
    }

    pub(super) fn on_forgiven(&mut self, peer: Identity) {
        if self.nearby.foreign.remove(&peer) {
            self.look_nearby();
        }
    }

    /// Redials discovered peers that have no link, since they may have been starting up.
    pub(super) fn look_nearby(&mut self) {
        self.nearby.comes_back = false;
        let missing = self.missing_nearby();
        if missing.is_empty() {
            return;
        }
        for (peer, ways) in missing {
            let number = self.calls.begin(None);
            self.try_peer(number, peer, ways);
            self.go_on(number);
        }
        self.come_back();
    }

    fn come_back(&mut self) {
        if !std::mem::replace(&mut self.nearby.comes_back, true) {
            self.later(AGAIN, Arrival::LookNearby);
        }
    }
}
