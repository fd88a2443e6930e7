//! Tracks links (peer connections) and their initial synchronization.
//!
//! Each side sends `Hello`, then the versions of its owned-record replicas (`Progress`). The other
//! side replies with the missing deltas, followed by `InStep`. From then on the link is
//! *subscribed*: every new change is pushed over it.

mod keepalive;
mod pacing;

use std::collections::BTreeMap;

use pogo_core::time::Timestamp;

use self::{keepalive::IdleState, pacing::Pacer};
pub(super) use self::{
    keepalive::TICKS_PER_WINDOW,
    pacing::{Purpose, parts},
};
use super::{LinkId, Output, Target, env::Env, outputs::Effect};
use crate::{
    message::{Hello, Message},
    peer::{Address, PeerId, Update},
    shared_records::SyncMessage,
};

#[derive(Debug)]
struct Link<A> {
    since: Timestamp,
    dialled: Option<Target<A>>,
    peer: Option<PeerId>,
    /// The address that the peer advertised in its `Hello`.
    addr: Option<A>,
    idle: IdleState,
    pacer: Pacer,
    /// Whether the remote peer has been caught up and now receives every change.
    subscribed: bool,
    /// Whether this peer has been caught up by the remote peer.
    in_step: bool,
    /// Whether this peer has received all of the remote peer's shared records at least once.
    copied: bool,
    /// The start of this peer's periodic anti-entropy round, until the remote peer completes it.
    comparing_since: Option<Timestamp>,
    /// An anti-entropy request that is answered once bootstrap is done.
    deferred_root: Option<SyncMessage>,
}

/// The facts about a removed link that decide whether to dial again.
#[derive(Debug)]
pub(super) struct Removed<A> {
    pub(super) since: Timestamp,
    pub(super) dialled: Option<Target<A>>,
    /// The remote peer, if its `Hello` had arrived.
    pub(super) peer: Option<PeerId>,
}

/// All links.
#[derive(Debug)]
pub(super) struct Links<A> {
    by_id: BTreeMap<LinkId, Link<A>>,
    /// Links per peer, oldest first.
    by_peer: BTreeMap<PeerId, Vec<LinkId>>,
}

impl<A> Default for Links<A> {
    fn default() -> Self {
        Self { by_id: BTreeMap::new(), by_peer: BTreeMap::new() }
    }
}

impl<A: Address> Links<A> {
    pub(super) fn open(&mut self, id: LinkId, dialled: Option<Target<A>>, now: Timestamp) {
        let link = Link {
            since: now,
            dialled,
            peer: None,
            addr: None,
            idle: IdleState::default(),
            pacer: Pacer::default(),
            subscribed: false,
            in_step: false,
            copied: false,
            comparing_since: None,
            deferred_root: None,
        };
        self.by_id.insert(id, link);
    }

    /// Assigns the link to the sender of its first `Hello`.
    pub(super) fn identify(&mut self, id: LinkId, hello: &Hello<A>) {
        let Some(link) = self.by_id.get_mut(&id) else { return };
        link.peer = Some(hello.peer);
        link.addr = Some(hello.addr.clone());
        self.by_peer.entry(hello.peer).or_default().push(id);
    }

    pub(super) fn remove(&mut self, id: LinkId) -> Option<Removed<A>> {
        let link = self.by_id.remove(&id)?;
        if let Some(peer) = link.peer
            && let Some(links) = self.by_peer.get_mut(&peer)
        {
            links.retain(|other| *other != id);
            if links.is_empty() {
                self.by_peer.remove(&peer);
            }
        }
        Some(Removed { since: link.since, dialled: link.dialled, peer: link.peer })
    }

    pub(super) fn send(&mut self, link: LinkId, message: Message<A>, env: &mut Env<A>) {
        self.on_sent(link, &message);
        env.emit(Output::Send { link, message });
    }

    pub(super) fn send_to_all(
        &mut self,
        links: Vec<LinkId>,
        message: Message<A>,
        env: &mut Env<A>,
    ) {
        debug_assert!(
            !matches!(message, Message::PutAck(_)),
            "a broadcast acknowledgement would bypass the wait for fsync (R3)"
        );

        for link in &links {
            self.on_sent(*link, &message);
        }
        if !links.is_empty() {
            env.outputs.push(Effect::ToAll(links, message));
        }
    }

    /// Returns the links for a broadcast: one per subscribed peer that matches `include`.
    pub(super) fn for_broadcast(&self, include: impl Fn(PeerId, LinkId) -> bool) -> Vec<LinkId> {
        let subscribed = self.all_subscribed().into_iter();
        subscribed.filter_map(|(peer, link)| include(peer, link).then_some(link)).collect()
    }

    pub(super) fn contains(&self, id: LinkId) -> bool {
        self.by_id.contains_key(&id)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(super) fn all(&self) -> Vec<LinkId> {
        self.by_id.keys().copied().collect()
    }

    /// Returns the links to a peer's previous addresses.
    pub(super) fn to_old_address(&self, update: &Update<A>) -> Vec<LinkId> {
        let links = self.by_peer.get(&update.peer).into_iter().flatten().copied();
        let is_elsewhere = |id: &LinkId| {
            let addr = self.by_id.get(id).and_then(|link| link.addr.as_ref());
            addr.is_some_and(|addr| *addr != update.addr)
        };
        links.filter(is_elsewhere).collect()
    }

    /// Returns the target of an outbound link.
    pub(super) fn dialled(&self, id: LinkId) -> Option<&Target<A>> {
        self.by_id.get(&id)?.dialled.as_ref()
    }

    /// Returns the preferred link for sending to `peer`.
    pub(super) fn to(&self, peer: PeerId) -> Option<LinkId> {
        self.by_peer.get(&peer)?.first().copied()
    }

    /// Returns a link on which `peer` is subscribed to changes.
    pub(super) fn subscribed(&self, peer: PeerId) -> Option<LinkId> {
        let links = self.by_peer.get(&peer)?;
        links.iter().copied().find(|id| self.by_id.get(id).is_some_and(|link| link.subscribed))
    }

    /// Returns one subscribed link per peer, ordered by peer id.
    pub(super) fn all_subscribed(&self) -> Vec<(PeerId, LinkId)> {
        self.by_peer.keys().filter_map(|peer| Some((*peer, self.subscribed(*peer)?))).collect()
    }

    pub(super) fn peer(&self, link: LinkId) -> Option<PeerId> {
        self.by_id.get(&link)?.peer
    }

    /// Returns whether the initial owned-record sync from `peer` has finished.
    pub(super) fn is_synced_with(&self, peer: PeerId) -> bool {
        let links = self.by_peer.get(&peer).into_iter().flatten();
        links.filter_map(|id| self.by_id.get(id)).any(|link| link.in_step)
    }

    /// Returns whether a full shared-record sync from `peer` has finished.
    pub(super) fn has_copied(&self, peer: PeerId) -> bool {
        let links = self.by_peer.get(&peer).into_iter().flatten();
        links.filter_map(|id| self.by_id.get(id)).any(|link| link.copied)
    }

    /// Marks the remote peer as caught up. Returns whether it was not subscribed before.
    pub(super) fn mark_subscribed(&mut self, id: LinkId) -> bool {
        self.by_id.get_mut(&id).is_some_and(|link| !std::mem::replace(&mut link.subscribed, true))
    }

    /// Marks this peer as caught up. Returns whether it was not in step before.
    pub(super) fn mark_in_step(&mut self, id: LinkId) -> bool {
        self.by_id.get_mut(&id).is_some_and(|link| !std::mem::replace(&mut link.in_step, true))
    }

    pub(super) fn mark_copied(&mut self, id: LinkId) {
        if let Some(link) = self.by_id.get_mut(&id) {
            link.copied = true;
        }
    }

    pub(super) fn comparing_since(&self, id: LinkId) -> Option<Timestamp> {
        self.by_id.get(&id)?.comparing_since
    }

    pub(super) fn begin_comparison(&mut self, id: LinkId, now: Timestamp) {
        if let Some(link) = self.by_id.get_mut(&id) {
            link.comparing_since.get_or_insert(now);
        }
    }

    pub(super) fn end_comparison(&mut self, id: LinkId) {
        if let Some(link) = self.by_id.get_mut(&id) {
            link.comparing_since = None;
        }
    }

    pub(super) fn defer_root(&mut self, id: LinkId, root: SyncMessage) {
        if let Some(link) = self.by_id.get_mut(&id) {
            link.deferred_root = Some(root);
        }
    }

    pub(super) fn has_deferred_root(&self, id: LinkId) -> bool {
        self.by_id.get(&id).is_some_and(|link| link.deferred_root.is_some())
    }

    pub(super) fn take_deferred_roots(&mut self) -> Vec<(LinkId, SyncMessage)> {
        let links = self.by_id.iter_mut();
        links.filter_map(|(id, link)| Some((*id, link.deferred_root.take()?))).collect()
    }

    pub(super) fn in_step(&self) -> impl Iterator<Item = LinkId> {
        self.by_id.iter().filter(|(_, link)| link.in_step).map(|(id, _)| *id)
    }

    /// Resets the link's idle timer after receiving a message.
    pub(super) fn heard(&mut self, id: LinkId) {
        if let Some(link) = self.by_id.get_mut(&id) {
            link.idle.end();
        }
    }

    /// Updates the link's keepalive state after sending a message.
    fn on_sent(&mut self, id: LinkId, message: &Message<A>) {
        if let Some(link) = self.by_id.get_mut(&id) {
            link.idle.on_sent(message);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::fixture::{Peers, link, peer};

    #[test]
    fn removed_link_reports_its_peer_only_after_a_hello() {
        let mut links = Peers::linked(&[2]).links;
        links.open(link(9), Some(Target::Seed(0)), Timestamp::ZERO);
        assert_eq!(links.for_broadcast(|_, _| true), [link(2)]);
        let removed = links.remove(link(9)).unwrap();
        assert_eq!((removed.peer, removed.dialled), (None, Some(Target::Seed(0))));
        assert_eq!(links.remove(link(2)).unwrap().peer, Some(peer(2)));
        assert_eq!(links.to(peer(2)), None);
    }
}
