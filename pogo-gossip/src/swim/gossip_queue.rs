//! The queue of peer updates to piggyback on packets, each a limited number of times (SWIM, section
//! 4.1).

use std::collections::{BTreeMap, BTreeSet};

use crate::peer::{Address, PeerId, Update};

/// Maximum datagram payload: 1,200 bytes minus 60 for the header and authentication tag.
pub(super) const DATAGRAM: usize = 1200 - 60;
/// Maximum size of a packet without updates: two ids, a probe number and three tags.
pub(super) const BARE_PACKET: usize = 60;

/// The latest update per peer, ordered with the least often sent first.
#[derive(Debug)]
pub(super) struct GossipQueue<A> {
    pending: BTreeMap<PeerId, (u32, Update<A>)>,
    order: BTreeSet<(u32, PeerId)>,
}

impl<A> Default for GossipQueue<A> {
    fn default() -> Self {
        Self { pending: BTreeMap::new(), order: BTreeSet::new() }
    }
}

impl<A: Address> GossipQueue<A> {
    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Queues an update, replacing any older one about the same peer.
    pub(super) fn add(&mut self, update: Update<A>) {
        let peer = update.peer;
        if let Some((sent, _)) = self.pending.insert(peer, (0, update)) {
            self.order.remove(&(sent, peer));
        }
        self.order.insert((0, peer));
    }

    pub(super) fn remove(&mut self, peer: PeerId) {
        if let Some((sent, _)) = self.pending.remove(&peer) {
            self.order.remove(&(sent, peer));
        }
    }

    /// Adds as many queued updates as fit, skipping peers already in `updates`. An update is
    /// dropped after `limit` transmissions.
    pub(super) fn fill(&mut self, updates: &mut Vec<Update<A>>, limit: u32) {
        let mut space = DATAGRAM - BARE_PACKET;
        for update in updates.iter() {
            space = space.saturating_sub(size(update));
        }
        let lead = updates.len();
        let mut chosen = Vec::new();
        for (sent, peer) in &self.order {
            let Some((_, update)) = self.pending.get(peer) else { continue };
            if updates.iter().take(lead).any(|update| update.peer == *peer) {
                continue;
            }
            let Some(rest) = space.checked_sub(size(update)) else { break };
            space = rest;
            updates.push(update.clone());
            chosen.push((*sent, *peer));
        }
        for (sent, peer) in chosen {
            self.order.remove(&(sent, peer));
            if sent + 1 >= limit {
                self.pending.remove(&peer);
            } else if let Some((count, _)) = self.pending.get_mut(&peer) {
                *count = sent + 1;
                self.order.insert((sent + 1, peer));
            }
        }
    }
}

/// Returns how often to send an update so that it reaches all `living` peers with high probability.
pub(super) const fn retransmits(living: usize) -> u32 {
    2 + 3 * living.bit_width() / 2
}

/// Returns an upper bound on an update's encoded size.
fn size(update: &Update<impl Address>) -> usize {
    20 + update.addr.wire_bytes() + varint(update.refutation) + varint(update.owned)
}

/// Returns the size of `number` as a postcard varint, which has 7 bits per byte.
const fn varint(number: u64) -> usize {
    1 + (63 - (number | 1).leading_zeros() as usize) / 7
}
