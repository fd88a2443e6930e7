//! Clusters that meet.
//!
//! Two clusters with one name and one key become one as soon as a member of one meets a member of
//! the other, as islands must that formed apart (R12). Where nobody meant that, as when an address
//! is used again, somebody has to be told.

use super::Engine;
use crate::{
    LOG,
    message::Hello,
    peer::{Address, Life, PeerId},
};

impl<A: Address> Engine<A> {
    /// Looks at who is at the other end of a new link.
    pub(super) fn greet(&mut self, hello: &Hello<A>) {
        if self.is_stranger(hello) && !pogo_core::mutant::planted("clusters meet in silence") {
            let alive = hello.peers.iter().filter(|it| it.life < Life::Dead);
            self.shown.strangers.insert(hello.peer, alive.map(|it| it.addr.clone()).collect());
        }
    }

    /// Whether a peer has heard of nobody whom this one knows. It may be a newcomer still: its
    /// members show that.
    fn is_stranger(&self, hello: &Hello<A>) -> bool {
        let is_known = |peer: PeerId| peer == self.config.me || self.swim.peer(peer).is_some();
        let has_cluster =
            self.shown.bears_settled_member(self.config.me) || self.alive().next().is_some();
        has_cluster && !is_known(hello.peer) && !hello.peers.iter().any(|it| is_known(it.peer))
    }

    /// The members of a peer are shown for the first time. Those of a newcomer join only now.
    pub(super) fn on_shown(&mut self, peer: PeerId) {
        let Some(cluster) = self.shown.strangers.remove(&peer) else { return };
        if self.shown.bears_settled_member(peer) {
            self.warn_of_strangers(peer, &cluster);
        }
    }

    fn warn_of_strangers(&self, peer: PeerId, cluster: &[A]) {
        let members = self.shown.names_at(peer);
        tracing::warn!(
            target: LOG,
            ?members,
            ?cluster,
            "met members of another cluster, and both are one cluster now; if they were meant to \
             stay apart, give each a `cluster` name and a `key` of its own"
        );
    }
}
