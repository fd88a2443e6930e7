//! Tracks links (peer connections) and their initial synchronization.
//!
//! Each side sends `Hello`, then the versions of its owned-record replicas (`Progress`). The other
//! side replies with the missing deltas, followed by `InStep`. From then on the link is
//! *subscribed*: every new change is pushed over it.

use std::collections::BTreeMap;

use pogo_core::time::Timestamp;

use super::{Engine, LinkId, Output, Target, keepalive::IdleState, pacing::Pacer};
use crate::{
    LOG,
    message::{Hello, Message},
    owned_records::Progress,
    peer::{Address, Life, PeerId, Update},
    shared_records::SyncMessage,
    swim::{Body, Packet},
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

    pub(super) fn take_deferred_roots(&mut self) -> Vec<(LinkId, SyncMessage)> {
        let links = self.by_id.iter_mut();
        links.filter_map(|(id, link)| Some((*id, link.deferred_root.take()?))).collect()
    }

    pub(super) fn in_step(&self) -> impl Iterator<Item = LinkId> {
        self.by_id.iter().filter(|(_, link)| link.in_step).map(|(id, _)| *id)
    }

    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(super) fn pacer_mut(&mut self, id: LinkId) -> Option<&mut Pacer> {
        self.by_id.get_mut(&id).map(|link| &mut link.pacer)
    }

    /// Returns the flow control state of each link to `peer`.
    pub(super) fn pacers(&self, peer: PeerId) -> impl Iterator<Item = &Pacer> {
        let links = self.by_peer.get(&peer).into_iter().flatten();
        links.filter_map(|id| self.by_id.get(id)).map(|link| &link.pacer)
    }

    pub(super) fn idle_states(&mut self) -> impl Iterator<Item = (LinkId, &mut IdleState)> {
        self.by_id.iter_mut().map(|(id, link)| (*id, &mut link.idle))
    }

    /// Resets the link's idle timer after receiving a message.
    pub(super) fn heard(&mut self, id: LinkId) {
        if let Some(link) = self.by_id.get_mut(&id) {
            link.idle.end();
        }
    }

    /// Updates the link's keepalive state after sending a message.
    pub(super) fn on_sent(&mut self, id: LinkId, message: &Message<A>) {
        if let Some(link) = self.by_id.get_mut(&id) {
            link.idle.on_sent(message);
        }
    }

    fn remove(&mut self, id: LinkId) -> Option<Link<A>> {
        let link = self.by_id.remove(&id)?;
        if let Some(peer) = link.peer
            && let Some(links) = self.by_peer.get_mut(&peer)
        {
            links.retain(|it| *it != id);
            if links.is_empty() {
                self.by_peer.remove(&peer);
            }
        }
        Some(link)
    }
}

impl<A: Address> Engine<A> {
    pub(super) fn on_link_up(&mut self, id: LinkId, dialled: Option<Target<A>>) {
        if let Some(target) = &dialled {
            self.dials.dialling.remove(target);
        }
        let link = Link {
            since: self.now.mono,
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
        self.links.by_id.insert(id, link);
        let (peer, addr, wall) = (self.config.me, self.config.addr.clone(), self.now.wall);
        // Omit dead peers that were never seen alive here. Otherwise their entries would circulate
        // forever, reintroduced to peers that had already expired them.
        let mut peers = self.swim.all();
        peers.retain(|it| it.life < Life::Dead || self.required.contains_key(&it.peer));
        let hello = Hello { peer, addr, wall, peers };
        self.send(id, Message::Hello(hello));
    }

    pub(super) fn on_hello(&mut self, id: LinkId, hello: &Hello<A>) {
        let Some(link) = self.links.by_id.get_mut(&id) else { return };
        let dialled = link.dialled.clone();
        if link.peer.is_some() {
            return self.close(id);
        }
        if hello.peer == self.config.me {
            if let Some(Target::Seed(seed)) = dialled {
                self.seeds.found(seed, hello.peer);
            }
            return self.close(id);
        }
        link.peer = Some(hello.peer);
        link.addr = Some(hello.addr.clone());
        self.links.by_peer.entry(hello.peer).or_default().push(id);
        self.detect_cluster_merge(hello);
        self.on_connected(hello.peer);
        self.skew.learn(self.now.mono, hello.peer, hello.wall);
        self.on_dial_succeeded(dialled.as_ref(), hello);
        self.swim.learn(self.now.mono, &hello.peers);
        if let Some(own) = hello.peers.iter().find(|it| it.peer == hello.peer) {
            self.require(own);
        }
        // Tell the peer that it is considered dead, because our `Hello` may have omitted that.
        if let Some(wrong) = self.swim.peer(hello.peer).filter(|it| it.life >= Life::Dead) {
            let (body, updates) = (Body::Gossip, vec![wrong.clone()]);
            self.send(id, Message::Swim(Packet { from: self.config.me, body, updates }));
        }
        let (of, others) = if self.is_mesh() {
            // In a full mesh, each peer's records are fetched directly from that peer.
            (vec![Progress { owner: hello.peer, at: self.owned.at(hello.peer) }], false)
        } else {
            (self.live_progress(), true)
        };
        self.send(id, Message::Progress { of, others });
        self.on_clock_reading(id, dialled.as_ref(), hello.peer);
    }

    /// Marks the link as subscribed after catch-up and resends pending requests.
    pub(super) fn mark_subscribed(&mut self, id: LinkId) {
        let Some(link) = self.links.by_id.get_mut(&id) else { return };
        let was_subscribed = std::mem::replace(&mut link.subscribed, true);
        if let (false, Some(peer)) = (was_subscribed, link.peer) {
            self.resend_pending(peer);
        }
    }

    pub(super) fn on_in_step(&mut self, id: LinkId) {
        let Some(link) = self.links.by_id.get_mut(&id) else { return };
        let was_in_step = std::mem::replace(&mut link.in_step, true);
        let Some(peer) = link.peer else { return };
        self.add_to_view_if_synced(peer);
        if !was_in_step && self.bootstrap.is_done() {
            let root = self.shared.compare();
            self.send(id, Message::Sync(root));
        }
    }

    pub(super) fn on_link_down(&mut self, id: LinkId) {
        let Some(link) = self.links.remove(id) else { return };
        self.owned.drop_link(id);
        self.on_bootstrap_link_lost(id);
        match link.peer {
            Some(peer) if self.links.to(peer).is_none() => {
                self.dials.disconnected.insert(peer);
                self.reconnect(peer, self.now.mono.since(link.since));
                if !self.is_alive(peer) {
                    self.redial_seeds_of(peer);
                }
            }
            Some(peer) => self.resend_all(peer),
            // The link closed before `Hello`, so retry after a backoff.
            None => self.dial_again(link.dialled),
        }
    }

    pub(super) fn close_links(&mut self, peer: PeerId) {
        while let Some(link) = self.links.to(peer) {
            self.close(link);
        }
    }

    pub(super) fn close(&mut self, id: LinkId) {
        if self.links.remove(id).is_some() {
            self.owned.drop_link(id);
            self.on_bootstrap_link_lost(id);
            self.emit(Output::Close(id));
        }
    }

    /// Closes links to a peer's previous address. Returns whether there were any.
    pub(super) fn close_links_elsewhere(&mut self, update: &Update<A>) -> bool {
        let links = self.links.by_peer.get(&update.peer).into_iter().flatten().copied();
        let is_elsewhere = |id: &LinkId| {
            let addr = self.links.by_id.get(id).and_then(|link| link.addr.as_ref());
            addr.is_some_and(|addr| *addr != update.addr)
        };
        let elsewhere: Vec<LinkId> = links.filter(is_elsewhere).collect();
        for id in &elsewhere {
            self.close(*id);
        }
        !elsewhere.is_empty()
    }

    /// Handles a change of the local address by redialling every peer. The old links no longer
    /// work, and peers that know only the old address cannot reconnect.
    pub(super) fn on_moved(&mut self, addr: A) {
        if addr == self.config.addr || self.has_left() {
            return;
        }
        tracing::info!(
            target: LOG,
            from = %self.config.addr,
            to = %addr,
            "the advertised address changed; reconnecting to peers"
        );
        self.config.addr = addr.clone();
        self.close_all();
        self.swim.moved(self.now.mono, addr);
        let others: Vec<PeerId> = self.alive().collect();
        for peer in others {
            self.link_to(peer);
        }
    }

    pub(super) fn close_all(&mut self) {
        let all: Vec<LinkId> = self.links.by_id.keys().copied().collect();
        for id in all {
            self.close(id);
        }
    }

    /// Returns the time by which a peer that went silent at `since` is declared failed.
    pub(super) fn detected_by(&self, since: Timestamp) -> Timestamp {
        since + self.config.timing.detection
    }
}
