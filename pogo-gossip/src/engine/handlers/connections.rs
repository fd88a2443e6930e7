//! Handles links that open and close, and dials that fail.

use crate::{
    LOG,
    engine::{
        DialError, Engine, LinkId, Output, Target, links::TICKS_PER_WINDOW,
        refused_dials::RefusalOutput, timers::Timer, topology::Topology,
    },
    message::{Hello, Message},
    owned_records::Progress,
    peer::{Address, Life, PeerId, Update},
    swim::{Body, Packet},
};

impl<A: Address> Engine<A> {
    /// Returns whether a refused connection to `addr` can prove that a peer failed.
    pub fn heeds_refusal_at(&self, addr: &A) -> bool {
        self.topology().unlinked_at(addr).any(|peer| self.refusals.can_prove_failure(peer))
    }

    pub(in crate::engine) fn on_link_up(&mut self, id: LinkId, dialled: Option<Target<A>>) {
        if let Some(target) = &dialled {
            self.dialler.on_link_up(target);
        }
        self.links.open(id, dialled, self.env.now.mono);

        // Omit dead peers that were never seen alive here. Otherwise their entries would circulate
        // forever, reintroduced to peers that had already expired them.
        let mut peers = self.swim.all();
        peers.retain(|state| state.life < Life::Dead || self.view.was_seen_alive(state.peer));
        let addr = self.config.addr.clone();
        let hello = Hello { peer: self.config.me, addr, wall: self.env.now.wall, peers };
        self.links.send(id, Message::Hello(hello), &mut self.env);
        self.send_voter_lists(vec![id]);
    }

    pub(super) fn on_hello(&mut self, id: LinkId, hello: &Hello<A>) {
        if !self.links.contains(id) {
            return;
        }
        if self.links.peer(id).is_some() {
            return self.close(id);
        }

        let dialled = self.links.dialled(id).cloned();
        if hello.peer == self.config.me {
            if let Some(target) = &dialled {
                self.dialler.on_reached_self(target, hello.peer);
            }
            return self.close(id);
        }

        self.links.identify(id, hello);
        self.screening.accept(hello.peer);
        self.merge_warning.on_hello(hello, &self.swim, &self.view);
        self.refusals.on_connected(hello.peer, &self.links);
        self.apply_refusal_outputs();
        self.skew.learn(self.env.now.mono, hello.peer, hello.wall);
        if let Some(target) = &dialled {
            self.on_dial_succeeded(target, hello.peer);
        }

        self.swim.learn(self.env.now.mono, &hello.peers);
        if let Some(own) = hello.peers.iter().find(|state| state.peer == hello.peer) {
            self.view.require(own);
        }

        // Tell the peer that it is considered dead, because our `Hello` may have omitted that.
        if let Some(wrong) = self.swim.peer(hello.peer).filter(|state| state.life >= Life::Dead) {
            let updates = vec![wrong.clone()];
            let packet = Packet { from: self.config.me, body: Body::Gossip, updates };
            self.links.send(id, Message::Swim(packet), &mut self.env);
        }

        let (of, others) = if self.swim.is_mesh() {
            // In a full mesh, each peer's records are fetched directly from that peer.
            (vec![Progress { owner: hello.peer, at: self.owned.at(hello.peer) }], false)
        } else {
            (self.live_progress(), true)
        };
        self.links.send(id, Message::Progress { of, others }, &mut self.env);

        self.on_clock_reading(id, dialled.as_ref(), hello.peer);
    }

    /// Handles a dial that reached `peer`. Any other peer recorded at that address must be dead.
    fn on_dial_succeeded(&mut self, target: &Target<A>, peer: PeerId) {
        self.dialler.on_reached(target, peer);

        let Target::Peer(addr) = target else { return };
        let has_addr = |state: &&Update<A>| state.addr == *addr && state.peer != peer;
        let former: Vec<_> = self.swim.peers().filter(has_addr).map(|state| state.peer).collect();
        for peer in former {
            self.swim.proof_of_death(self.env.now.mono, peer);
        }
    }

    pub(in crate::engine) fn on_dial_failed(&mut self, target: Target<A>, error: &DialError) {
        self.skew.end_dial(&target);
        if !self.dialler.on_failed(&target, error, &self.swim) {
            return;
        }

        if let Target::Peer(addr) = &target {
            let living: Vec<PeerId> = self.topology().unlinked_at(addr).collect();
            for peer in living {
                let topology = Topology::new(&self.swim, &self.links, &self.view);
                self.refusals.on_dial_failed(peer, *error == DialError::Refused, &topology);
                self.apply_refusal_outputs();
            }
        }

        self.dialler.retry(target, self.bootstrap.is_done(), &self.swim, &mut self.env);
    }

    /// Handles witness requests and replies. Returns `true` if the message was consumed.
    pub(super) fn on_witness_packet(&mut self, link: LinkId, message: &Message<A>) -> bool {
        let Message::Swim(packet) = message else { return false };
        let topology = Topology::new(&self.swim, &self.links, &self.view);
        let is_consumed = self.refusals.on_packet(link, packet.body, &topology, |target| {
            self.dialler.dial(target.clone(), &topology, &mut self.env);
            self.dialler.is_pending(&target)
        });
        self.apply_refusal_outputs();
        is_consumed
    }

    pub(super) fn apply_refusal_outputs(&mut self) {
        while let Some(output) = self.refusals.poll_output() {
            match output {
                RefusalOutput::Send(link, body) => {
                    let packet = Packet { from: self.config.me, body, updates: Vec::new() };
                    self.links.send(link, Message::Swim(packet), &mut self.env);
                }
                RefusalOutput::ForgetAcks(peer) => self.writes.forget(peer),
                RefusalOutput::DeclareFailed(peer) => {
                    self.swim.proof_of_death(self.env.now.mono, peer);
                }
            }
        }
    }

    pub(in crate::engine) fn on_link_down(&mut self, id: LinkId) {
        let Some(link) = self.links.remove(id) else { return };
        self.owned.drop_link(id);
        self.bootstrap.on_link_lost(id);

        match (link.peer, link.dialled) {
            (Some(peer), _) if self.links.to(peer).is_none() => {
                self.refusals.on_disconnected(peer);
                let uptime = self.env.now.mono.since(link.since);
                let topology = Topology::new(&self.swim, &self.links, &self.view);
                self.dialler.reconnect(peer, uptime, &topology, &mut self.env);
                if !self.swim.is_live(peer) {
                    self.dialler.redial_seeds_of(peer, &self.swim, &mut self.env);
                }
            }
            (Some(peer), _) => self.resend_all(peer),
            // The link closed before `Hello`, so retry after a backoff.
            (None, Some(target)) => {
                self.dialler.retry(target, self.bootstrap.is_done(), &self.swim, &mut self.env);
            }
            (None, None) => {}
        }
    }

    /// Sends keepalives on idle links and closes unresponsive ones.
    pub(in crate::engine) fn check_idle_links(&mut self) {
        self.env.arm_after(Timer::Keepalive, self.config.timing.detection / TICKS_PER_WINDOW);
        let idle = self.links.tick();

        for link in idle.unresponsive {
            tracing::debug!(
                target: LOG,
                link = link.0,
                peer = ?self.links.peer(link),
                "closing an unresponsive peer connection"
            );
            self.env.emit(Output::Close(link));
            self.on_link_down(link);
        }

        for link in idle.silent {
            // An empty `Progress` serves as a ping: the peer always replies with `InStep`.
            let ping = Message::Progress { of: Vec::new(), others: false };
            self.links.send(link, ping, &mut self.env);
        }
    }

    /// Handles a change of the local address by redialling every peer. The old links no longer
    /// work, and peers that know only the old address cannot reconnect.
    pub(in crate::engine) fn on_moved(&mut self, addr: A) {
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
        self.swim.moved(self.env.now.mono, addr);

        let topology = Topology::new(&self.swim, &self.links, &self.view);
        self.dialler.link_to_all(&topology, &mut self.env);
    }

    pub(super) fn close(&mut self, id: LinkId) {
        if self.links.remove(id).is_some() {
            self.owned.drop_link(id);
            self.bootstrap.on_link_lost(id);
            self.env.emit(Output::Close(id));
        }
    }

    pub(super) fn close_links(&mut self, peer: PeerId) {
        while let Some(link) = self.links.to(peer) {
            self.close(link);
        }
    }

    pub(super) fn close_all(&mut self) {
        for id in self.links.all() {
            self.close(id);
        }
    }
}
