//! Warns when two separately formed clusters merge.
//!
//! Clusters with the same name and key merge as soon as two of their peers connect, which is needed
//! if they formed during a partition (R12). A merge can also be accidental, for example after an
//! address is reused, so it is logged.

use super::Engine;
use crate::{
    LOG,
    message::Hello,
    peer::{Address, Life, PeerId},
};

impl<A: Address> Engine<A> {
    /// Notes whether the sender of `hello` may belong to a separately formed cluster.
    pub(super) fn detect_cluster_merge(&mut self, hello: &Hello<A>) {
        if self.is_from_other_cluster(hello)
            && !pogo_core::mutant::is_mutated("clusters meet in silence")
        {
            let alive = hello.peers.iter().filter(|it| it.life < Life::Dead);
            self.view.merges.insert(hello.peer, alive.map(|it| it.addr.clone()).collect());
        }
    }

    /// Returns whether the sender knows none of our peers. It could also just be a new process; the
    /// status of its members settles that later.
    fn is_from_other_cluster(&self, hello: &Hello<A>) -> bool {
        let is_known = |peer: PeerId| peer == self.config.me || self.swim.peer(peer).is_some();
        let has_cluster =
            self.view.hosts_joined_member(self.config.me) || self.alive().next().is_some();
        has_cluster && !is_known(hello.peer) && !hello.peers.iter().any(|it| is_known(it.peer))
    }

    /// Warns if an unrelated peer enters the view with active members. A new process's members
    /// would still be joining.
    pub(super) fn on_added_to_view(&mut self, peer: PeerId) {
        let Some(cluster) = self.view.merges.remove(&peer) else { return };
        if self.view.hosts_joined_member(peer) {
            self.warn_of_merge(peer, &cluster);
        }
    }

    fn warn_of_merge(&self, peer: PeerId, cluster: &[A]) {
        let members = self.view.names_at(peer);
        tracing::warn!(
            target: LOG,
            ?members,
            ?cluster,
            "merged with another cluster that has the same name and key; if they were meant to \
             stay apart, give each a `cluster` name and a `key` of its own"
        );
    }
}
