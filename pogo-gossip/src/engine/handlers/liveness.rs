//! Handles the failure detector's outputs, and expires peers that have failed or left.

use std::time::Duration;

use pogo_core::id::{MemberName, Scope};

use crate::{
    LOG,
    engine::{Engine, Output, timers::Timer, topology::Topology},
    message::Message,
    peer::{Address, Life, PeerId, Update},
    swim::SwimOutput,
};

/// How long the records of a dead peer are kept, in case it returns.
const RECORD_RETENTION: Duration = Duration::from_secs(600);
/// How long a failed peer is redialled and delays tombstone collection (R19).
const FAILED_PEER_RETENTION: Duration = Duration::from_hours(7 * 24);

impl<A: Address> Engine<A> {
    pub(in crate::engine) fn on_swim(&mut self, output: SwimOutput<A>) {
        match output {
            SwimOutput::Datagram { to, packet } => self.env.emit(Output::Datagram { to, packet }),
            SwimOutput::Link { to, packet } => {
                if let Some(link) = self.links.to(to) {
                    self.links.send(link, Message::Swim(packet), &mut self.env);
                }
            }
            SwimOutput::Changed { update, before } => self.on_peer_state(&update, before),
        }
    }

    /// Handles a peer state change reported by the failure detector.
    fn on_peer_state(&mut self, update: &Update<A>, before: Option<Life>) {
        let peer = update.peer;
        tracing::debug!(
            target: LOG,
            ?peer,
            addr = %update.addr,
            life = ?update.life,
            ?before,
            "peer state changed"
        );

        if let Some(after) =
            self.suspicion_times.on_change(peer, update.life, before, self.env.now.mono)
        {
            self.env.emit(Output::Detected { after });
        }

        match update.life {
            Life::Alive | Life::Suspect if update.addr == self.config.addr => {
                // This peer now owns the address, so its previous owner is dead.
                self.view.require(update);
                self.swim.proof_of_death(self.env.now.mono, peer);
            }
            Life::Alive | Life::Suspect => self.on_peer_alive(update, before),
            Life::Dead => self.on_peer_failed(peer, before),
            Life::Left => {
                self.remove_from_view(peer);
                self.stop_waiting_for(peer);
                self.disconnect(peer);
                self.owned.drop_owner(peer);
                self.dialler.redial_seeds_of(peer, &self.swim, &mut self.env);
                self.env.arm_after(Timer::ExpirePeer(peer), RECORD_RETENTION);
            }
        }
    }

    fn on_peer_alive(&mut self, update: &Update<A>, before: Option<Life>) {
        let peer = update.peer;
        self.env.timers.disarm(Timer::ExpirePeer(peer));
        self.dialler.on_alive(peer);

        self.view.require(update);
        self.add_to_view_if_synced(peer);

        let stale = self.links.to_old_address(update);
        for link in &stale {
            self.close(*link);
        }
        if !stale.is_empty() || before.is_none_or(|life| life >= Life::Dead) {
            let topology = Topology::new(&self.swim, &self.links, &self.view);
            self.dialler.connect_to_new_peer(peer, &topology, &mut self.env);
        }
    }

    fn on_peer_failed(&mut self, peer: PeerId, before: Option<Life>) {
        self.remove_from_view(peer);
        self.stop_waiting_for(peer);
        self.env.arm_after(Timer::ExpirePeer(peer), RECORD_RETENTION);

        if before != Some(Life::Dead) {
            let now = self.env.now.mono;
            if let Some(oldest) =
                self.dialler.track_failure(peer, before.is_some(), self.config.me, now)
            {
                self.expire_records(oldest);
            }
            self.dialler.schedule_rotation(&self.swim, &mut self.env);
        }

        // After a partition, the old connections would stay stalled for a long time.
        self.close_links(peer);
        self.dialler.redial_failed_peer(peer, &self.swim, &mut self.env);
        self.dialler.redial_seeds_of(peer, &self.swim, &mut self.env);

        // The peer may have answered for a seed, and have had a cluster that this one has not read yet.
        if self.bootstrap.needs_evidence() && before.is_some_and(|life| life < Life::Dead) {
            self.dialler.ask_seeds_again(&self.swim, &mut self.env);
        }
    }

    /// Stops waiting for responses from a peer that failed or left.
    fn stop_waiting_for(&mut self, peer: PeerId) {
        self.refusals.forget(peer);
        self.apply_refusal_outputs();
        self.writes.forget(peer);
        self.reads.forget(peer, &self.view, &self.shared, &mut self.env);
    }

    /// Closes the links to a departed peer and stops dialling it.
    fn disconnect(&mut self, peer: PeerId) {
        self.close_links(peer);
        self.refusals.forget_disconnection(peer);
        self.dialler.forget(peer, &self.swim, &mut self.env);
    }

    /// Expires a departed peer in two steps: first drops its records, and later stops redialling
    /// it.
    pub(in crate::engine) fn expire_peer(&mut self, peer: PeerId) {
        if !self.expire_records(peer) {
            self.forget_peer(peer);
        }
        self.dialler.slow_down(peer, self.env.now.mono);
    }

    /// Drops the records of a failed peer that hosted members. Returns whether there were any.
    fn expire_records(&mut self, peer: PeerId) -> bool {
        let life = self.swim.peer(peer).map(|state| state.life);
        let has_records =
            life == Some(Life::Dead) && self.view.had_servers(peer) && self.owned.at(peer) > 0;
        if has_records {
            self.owned.drop_owner(peer);
            self.env.arm_after(Timer::ExpirePeer(peer), FAILED_PEER_RETENTION);
        }
        has_records
    }

    /// Forgets failed peers whose member names have all been taken over, since they will not
    /// return.
    pub(super) fn forget_predecessors(&mut self, scope: &Scope, name: &MemberName) {
        let dead = self.swim.peers().filter(|state| state.life == Life::Dead);
        let dead: Vec<PeerId> = dead.map(|state| state.peer).collect();
        for peer in dead {
            if self.view.is_replaced(peer, scope, name) {
                self.forget_peer(peer);
            }
        }
    }

    /// Forgets a peer that is dead or has left.
    fn forget_peer(&mut self, peer: PeerId) {
        if self.swim.peer(peer).is_none_or(|state| state.life < Life::Dead) {
            return;
        }

        self.disconnect(peer);
        self.env.timers.disarm(Timer::ExpirePeer(peer));
        self.owned.drop_owner(peer);
        self.shared.forget(peer);
        self.view.forget_peer(peer);
        self.merge_warning.forget(peer);
        self.skew.forget(peer);
        self.swim.forget(peer);
    }
}
