//! Delivers proofs of a killed process's death to some members, soon or late (R53).
//!
//! The simulator has no signed segments. `pogo-net` tests that only a death produces a proof.

use std::time::Duration;

use pogo_core::{id::MemberId, membership::PROOF_SETTLING_TIME};

use super::{
    World,
    backend::Backend,
    events::{Process, SimEvent},
};
use crate::{
    plan::BackendKind,
    store::{HoldRequest, SessionId},
};

/// The mean delay of an ordinary proof.
const USUAL_DELAY: Duration = Duration::from_millis(10);
/// The mean delay of one proof in five, as during a core dump.
const LONG_DELAY: Duration = Duration::from_secs(3);

impl World {
    /// Schedules the proofs for the members that are running. The dead process's messages stay in flight.
    pub(super) fn prove_death(&mut self, dead: &Process, member: &MemberId) {
        // A node waits by itself, whereas the watcher of a store waits before its request.
        let is_store = self.options.backend == BackendKind::Store;
        let settling = if is_store { PROOF_SETTLING_TIME } else { Duration::ZERO };

        let watchers = self.hosts.keys().filter_map(|host| Some(self.process(host)?.0));
        for watcher in watchers.collect::<Vec<_>>() {
            let pair = format!("{}/{}", dead.host, watcher.host);
            if !self.draws.chance("proof", &pair, dead.start, self.options.proofs) {
                continue;
            }

            let is_late = self.draws.chance("late proof", &pair, dead.start, 200);
            let mean = if is_late { LONG_DELAY } else { USUAL_DELAY };
            let delay = self.draws.exponential("proof delay", &pair, dead.start, mean);
            let proof = SimEvent::Proof(watcher, dead.clone(), member.clone());
            self.queue.add(self.now + delay + settling, proof);
        }
    }

    pub(super) fn on_proof(&mut self, watcher: &Process, dead: &Process, member: MemberId) {
        let session = self.current(watcher).and_then(|up| up.session);

        if let Some((store, session)) = self.backend.store().zip(session) {
            let request = HoldRequest::Expel(member, u64::MAX);
            store.request_hold(self.now, SessionId(session.0), request);
        } else if let Backend::Gossip(net) = &mut self.backend {
            net.prove_death(self.now, watcher, dead);
        }
    }
}
