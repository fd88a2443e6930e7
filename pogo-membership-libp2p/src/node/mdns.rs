//! Peer discovery by mDNS. The engine treats the local network as one additional seed.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use libp2p::{Multiaddr, PeerId};
use pogo_gossip::engine::Target;

use super::{Node, TaskEvent};
use crate::identity::Identity;

/// How long to wait for mDNS responses.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(3);

/// Interval between dials of discovered but unconnected peers.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Maximum number of peers per retry. mDNS lists a departed peer for several minutes.
const PEERS_PER_RETRY: usize = 2;

/// How long to skip a rejected peer. It is retried because an allow-list may change.
const REJECTION_TTL: Duration = Duration::from_secs(60);

/// The peers discovered by mDNS.
#[derive(Debug, Default)]
pub(super) struct MdnsPeers {
    all: BTreeMap<Identity, Vec<Multiaddr>>,
    /// Peers whose handshake was rejected.
    foreign: BTreeSet<Identity>,
    /// The engine's dial that is waiting for a first discovery.
    waiting: Option<u64>,
    is_redial_scheduled: bool,
    /// Round-robin position among the unconnected peers.
    retries: usize,
}

impl Node {
    /// Dials all discovered peers that have no link, or waits for a discovery.
    pub(super) fn dial_discovered(&mut self, target: Target<Identity>) {
        let number = self.dials.begin(Some(target));
        if self.discovered.all.is_empty() {
            self.discovered.waiting = Some(number);
            return self.schedule(DISCOVERY_TIMEOUT, TaskEvent::Alone(number));
        }

        let missing = self.unconnected_discovered();
        if missing.is_empty() {
            if self.discovered.all.keys().any(|peer| self.is_linked(*peer)) {
                self.dials.note_answered(number);
            } else {
                // Every discovered peer was rejected, so this member is alone.
                self.dials.note_self(number);
            }
        }

        for (peer, addrs) in missing {
            self.try_peer(number, peer, addrs);
        }
        self.advance_dial(number);
    }

    /// Returns the next few discovered peers that have no link.
    fn unconnected_discovered(&mut self) -> Vec<(Identity, Vec<Multiaddr>)> {
        let discovered = self.discovered.all.iter();
        let missing = discovered
            .filter(|(peer, _)| !self.is_linked(**peer) && !self.discovered.foreign.contains(peer));
        let mut missing: Vec<_> = missing.map(|(peer, addrs)| (*peer, addrs.clone())).collect();

        // Rotate, so that departed peers that mDNS still lists do not take every retry.
        let first = self.discovered.retries % missing.len().max(1);
        self.discovered.retries = first + PEERS_PER_RETRY;
        missing.rotate_left(first);
        missing.truncate(PEERS_PER_RETRY);
        missing
    }

    /// Handles a discovery timeout as if the seed resolved only to this member.
    pub(super) fn on_alone(&mut self, number: u64) {
        if self.discovered.waiting == Some(number) {
            self.discovered.waiting = None;
            self.dials.note_self(number);
            self.advance_dial(number);
        }
    }

    pub(super) fn on_discovered(&mut self, found: Vec<(PeerId, Multiaddr)>) {
        let mut to_dial = BTreeMap::new();
        for (node, addr) in found {
            let Ok(peer) = Identity::of_node(node) else { continue };
            let addrs = self.discovered.all.entry(peer).or_default();
            if !addrs.contains(&addr) {
                addrs.push(addr);
            }
            to_dial.insert(peer, addrs.clone());
        }

        to_dial.retain(|peer, _| !self.is_linked(*peer) && !self.discovered.foreign.contains(peer));
        if to_dial.is_empty() {
            return;
        }

        let number = self.discovered.waiting.take().unwrap_or_else(|| self.dials.begin(None));
        for (peer, addrs) in to_dial {
            self.try_peer(number, peer, addrs);
        }
        self.advance_dial(number);

        self.schedule_redial();
    }

    pub(super) fn on_expired(&mut self, gone: &[(PeerId, Multiaddr)]) {
        for (node, addr) in gone {
            let Ok(peer) = Identity::of_node(*node) else { continue };
            if let Some(addrs) = self.discovered.all.get_mut(&peer) {
                addrs.retain(|known| known != addr);
                if addrs.is_empty() {
                    self.discovered.all.remove(&peer);
                    self.discovered.foreign.remove(&peer);
                }
            }
        }
    }

    /// Suspends dials of a discovered peer after a rejected handshake.
    pub(super) fn on_foreign(&mut self, peer: Identity) {
        if self.discovered.all.contains_key(&peer) && self.discovered.foreign.insert(peer) {
            self.schedule(REJECTION_TTL, TaskEvent::RejectionExpired(peer));
        }
    }

    pub(super) fn on_rejection_expired(&mut self, peer: Identity) {
        if self.discovered.foreign.remove(&peer) {
            self.redial_discovered();
        }
    }

    /// Redials discovered peers that have no link, since they may have been starting up.
    pub(super) fn redial_discovered(&mut self) {
        self.discovered.is_redial_scheduled = false;

        let missing = self.unconnected_discovered();
        if missing.is_empty() {
            return;
        }

        for (peer, addrs) in missing {
            let number = self.dials.begin(None);
            self.try_peer(number, peer, addrs);
            self.advance_dial(number);
        }

        self.schedule_redial();
    }

    fn schedule_redial(&mut self) {
        if !std::mem::replace(&mut self.discovered.is_redial_scheduled, true) {
            self.schedule(RETRY_DELAY, TaskEvent::RedialDiscovered);
        }
    }
}
