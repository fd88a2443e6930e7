//! Warns when two separately formed clusters merge.
//!
//! Clusters with the same name and key merge as soon as two of their peers connect, which is needed
//! if they formed during a partition (R12). A merge can also be accidental, for example after an
//! address is reused, so it is logged.

use std::collections::BTreeMap;

use super::view::View;
use crate::{
    LOG,
    message::Hello,
    peer::{Address, Life, PeerId},
    swim::Swim,
};

/// Peers that may come from a separately formed cluster and have not entered the view yet.
#[derive(Debug)]
pub(super) struct MergeWarning<A> {
    /// The addresses of each peer's cluster.
    clusters: BTreeMap<PeerId, Vec<A>>,
}

impl<A: Address> MergeWarning<A> {
    pub(super) const fn new() -> Self {
        Self { clusters: BTreeMap::new() }
    }

    /// Notes whether the sender of `hello` may belong to a separately formed cluster.
    pub(super) fn on_hello(&mut self, hello: &Hello<A>, swim: &Swim<A>, view: &View) {
        if is_from_other_cluster(hello, swim, view)
            && !pogo_core::mutant::is_mutated("clusters meet in silence")
        {
            let alive = hello.peers.iter().filter(|state| state.life < Life::Dead);
            self.clusters.insert(hello.peer, alive.map(|state| state.addr.clone()).collect());
        }
    }

    /// Warns if an unrelated peer enters the view with active members. A new process's members
    /// would still be joining.
    pub(super) fn on_added_to_view(&mut self, peer: PeerId, view: &View) {
        let Some(cluster) = self.clusters.remove(&peer) else { return };
        if view.hosts_joined_member(peer) {
            let members = view.names_at(peer);
            tracing::warn!(
                target: LOG,
                ?members,
                ?cluster,
                "merged with another cluster that has the same name and key; if they were meant to \
                 stay apart, give each a `cluster` name and a `key` of its own"
            );
        }
    }

    pub(super) fn forget(&mut self, peer: PeerId) {
        self.clusters.remove(&peer);
    }
}

/// Returns whether the sender knows none of our peers. It could also just be a new process; the
/// status of its members settles that later.
fn is_from_other_cluster<A: Address>(hello: &Hello<A>, swim: &Swim<A>, view: &View) -> bool {
    let is_known = |peer: PeerId| peer == view.me() || swim.peer(peer).is_some();
    let has_cluster = view.hosts_joined_member(view.me()) || !swim.is_alone();
    has_cluster && !is_known(hello.peer) && !hello.peers.iter().any(|state| is_known(state.peer))
}

#[cfg(test)]
mod tests {
    use pogo_core::time::WallTime;

    use super::*;
    use crate::engine::fixture::{Peers, addr, alive, peer};

    #[test]
    fn only_a_sender_that_knows_none_of_our_peers_is_tracked() {
        let peers = Peers::linked(&[2]);
        let mut warning = MergeWarning::new();
        for (sender, knows) in [(3, 2), (4, 5)] {
            let known = vec![alive(sender), alive(knows)];
            let wall = WallTime::from_millis(0);
            let hello = Hello { peer: peer(sender), addr: addr(sender), wall, peers: known };
            warning.on_hello(&hello, &peers.swim, &peers.view);
        }
        assert_eq!(warning.clusters, [(peer(4), vec![addr(4), addr(5)])].into());
        warning.on_added_to_view(peer(4), &peers.view);
        assert!(warning.clusters.is_empty());
    }
}
