//! Read-only queries that combine the liveness, the links and the members of peers.

use std::collections::BTreeSet;

use xxhash_rust::xxh3::xxh3_64;

use super::{links::Links, view::View};
use crate::{
    peer::{Address, Life, PeerId},
    swim::Swim,
};

/// Number of neighbours that each peer dials when the cluster is too large for a full mesh.
const SPARSE_NEIGHBOURS: usize = 4;

/// The facts about other peers that a part may read, but cannot change.
#[derive(Debug)]
pub(super) struct Topology<'a, A> {
    pub(super) swim: &'a Swim<A>,
    pub(super) links: &'a Links<A>,
    pub(super) view: &'a View,
}

impl<'a, A: Address> Topology<'a, A> {
    pub(super) const fn new(swim: &'a Swim<A>, links: &'a Links<A>, view: &'a View) -> Self {
        Self { swim, links, view }
    }

    /// Returns the live peers that are expected to respond: all in a full mesh, otherwise linked
    /// ones.
    pub(super) fn expected_responders(&self) -> BTreeSet<PeerId> {
        let is_mesh = self.swim.is_mesh();
        let is_expected = |peer: &PeerId| {
            self.links.subscribed(*peer).is_some() || (is_mesh && self.view.has_peer(*peer))
        };
        self.swim.live_peers().filter(is_expected).collect()
    }

    /// Returns the live peers at `addr` that have no link.
    pub(super) fn unlinked_at(&self, addr: &A) -> impl Iterator<Item = PeerId> {
        let living =
            self.swim.peers().filter(move |state| state.addr == *addr && state.life < Life::Dead);
        living.map(|state| state.peer).filter(|peer| self.links.to(*peer).is_none())
    }

    /// Returns the peers that host voters, if every peer links to them directly.
    pub(super) fn chosen_voters(&self) -> Option<BTreeSet<PeerId>> {
        self.view.chosen_voters(self.swim.mesh())
    }

    /// Returns whether this peer should maintain a link to `peer`.
    pub(super) fn is_neighbour(&self, peer: PeerId) -> bool {
        if self.swim.is_mesh() || self.chosen_voters().is_some_and(|voters| voters.contains(&peer))
        {
            return true;
        }

        let me = self.view.me();
        let limit = distance(me, peer);
        let closer = self.swim.live_peers().filter(|other| distance(me, *other) < limit);
        closer.count() < SPARSE_NEIGHBOURS
    }

    /// Returns the live peers that this peer should maintain a link to.
    pub(super) fn neighbours(&self) -> impl Iterator<Item = PeerId> {
        let me = self.view.me();
        let mut all: Vec<_> = self.swim.live_peers().map(|peer| distance(me, peer)).collect();
        if !self.swim.is_mesh() {
            all.sort_unstable();
            // A quorum needs direct links to the voters, however many other members there are.
            let voters = self.chosen_voters().unwrap_or_default();
            let far = all.split_off(SPARSE_NEIGHBOURS.min(all.len()));
            all.extend(far.into_iter().filter(|(_, peer)| voters.contains(peer)));
        }
        all.into_iter().map(|(_, peer)| peer)
    }
}

/// Returns a pseudorandom distance to `other`, so that each peer picks different neighbours.
pub(super) fn distance(me: PeerId, other: PeerId) -> (u64, PeerId) {
    let mut bytes = [0; 32];
    let (first, second) = bytes.split_at_mut(16);
    first.copy_from_slice(&me.min(other).bits().to_le_bytes());
    second.copy_from_slice(&me.max(other).bits().to_le_bytes());
    (xxh3_64(&bytes), other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::fixture::{Peers, peer};

    #[test]
    fn unlinked_peer_is_expected_to_respond_only_in_a_full_mesh() {
        let mut peers = Peers::linked(&[2, 3]);
        peers.unlink(3);
        assert_eq!(peers.topology().expected_responders(), [peer(2), peer(3)].into());
        peers.swim.set_mesh(2);
        assert_eq!(peers.topology().expected_responders(), [peer(2)].into());
    }

    #[test]
    fn number_of_neighbours_is_limited_beyond_a_full_mesh() {
        let mut peers = Peers::linked(&[2, 3, 4, 5, 6, 7, 8]);
        assert_eq!(peers.topology().neighbours().count(), 7);
        peers.swim.set_mesh(3);
        let topology = peers.topology();
        let neighbours: BTreeSet<_> = topology.neighbours().collect();
        assert_eq!(neighbours.len(), SPARSE_NEIGHBOURS);
        assert!(peers.swim.live_peers().filter(|it| topology.is_neighbour(*it)).eq(neighbours));
    }
}
