//! Chooses the peers that watch this one's lifelines, and passes their proofs of death to the sessions (R53).

use std::collections::BTreeMap;

use pogo_core::membership::Event;

use crate::{
    LOG,
    engine::Engine,
    peer::{Address, PeerId},
    swim::FULL_MESH,
};

impl<A: Address> Engine<A> {
    /// Returns the peers that could skip the takeover wait with a proof of this peer's death. Each voter needs its own proof.
    pub fn watchers(&self) -> BTreeMap<PeerId, A> {
        let mut voters = self.view.all_voter_hosts();
        if self.voters.settings.is_none()
            || voters.len() > FULL_MESH
            || !voters.remove(&self.config.me)
        {
            return BTreeMap::new();
        }

        let with_address = |peer| Some((peer, self.swim.addr_of(peer)?.clone()));
        voters.into_iter().filter_map(with_address).collect()
    }

    pub(in crate::engine) fn on_proved_dead(&mut self, peer: PeerId) {
        if peer == self.config.me {
            return;
        }

        // The sessions must learn of the failure first.
        self.swim.proof_of_death(self.env.now.mono, peer);
        while let Some(output) = self.swim.poll_output() {
            self.on_swim(output);
        }

        for (scope, member) in self.view.hosted_by(peer) {
            tracing::info!(target: LOG, member = %member.id, "a member has failed: its kernel has proved that the process has ended");
            self.sessions.notify(scope, None, Event::ProvedDead(member.id.boot), &mut self.env);
        }
    }
}
