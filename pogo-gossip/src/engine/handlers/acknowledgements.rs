//! Passes acknowledgements to pending writes, delivers their results, and resends what a link may
//! have lost.

use pogo_core::node::Answer;

use crate::{
    engine::{
        Engine, Output,
        holds::Acknowledgement,
        links::Purpose,
        quorum::Quorum,
        topology::Topology,
        writes::{Begun, Payload, Resolution, Waiter},
    },
    message::Message,
    peer::{Address, PeerId},
};

impl<A: Address> Engine<A> {
    /// Registers a pending write and returns its id. If no acknowledgement is needed, responds
    /// immediately and returns `None`.
    pub(super) fn await_acks(
        &mut self,
        waiter: Waiter,
        payload: Payload,
        quorum: Option<Quorum>,
    ) -> Option<u64> {
        let topology = Topology::new(&self.swim, &self.links, &self.view);
        match self.writes.begin(waiter, payload, quorum, &topology, &self.shared, &mut self.env) {
            Begun::Pending(id) => Some(id),
            Begun::Done(resolution) => {
                self.resolve(resolution);
                None
            }
        }
    }

    /// Handles a peer's acknowledgement of the write `id`.
    pub(super) fn on_ack(&mut self, peer: PeerId, id: u64) {
        if self.writes.ack(id, peer) {
            self.check_write(id);
        }
    }

    /// Handles a peer's acknowledgement of our owned records up to version `at`.
    pub(super) fn on_owned_ack(&mut self, peer: PeerId, at: u64) {
        let at = at.min(self.owned.at(self.config.me));
        for id in self.writes.ack_version(peer, at) {
            self.on_ack(peer, id);
        }
    }

    /// Rechecks the writes affected by membership changes. Returns whether there were any.
    pub(in crate::engine) fn recheck_writes(&mut self) -> bool {
        let to_recheck = self.writes.take_rechecks();
        for id in &to_recheck {
            self.check_write(*id);
        }
        !to_recheck.is_empty()
    }

    pub(in crate::engine) fn check_write(&mut self, id: u64) {
        let topology = Topology::new(&self.swim, &self.links, &self.view);
        if let Some((links, records)) = self.writes.redirect_if_lost(id, &topology) {
            self.send_paced(links, Purpose::Write(id), records);
        }

        let topology = Topology::new(&self.swim, &self.links, &self.view);
        let checked = self.writes.check(id, &topology, &self.shared, &mut self.env);
        if let Some(resolution) = checked.resolution {
            self.resolve(resolution);
        }

        self.complete_leaves(checked.leaves);
    }

    fn resolve(&mut self, resolution: Resolution) {
        match resolution {
            Resolution::Answer(waiter, answer) => self.answer(waiter, answer),
            Resolution::Ambiguous { call, error, records } => {
                self.sessions.notify_shared(records, None, &mut self.env);
                self.env.refuse(call, error);
            }
        }
    }

    /// Delivers the result of a write to its waiter.
    fn answer(&mut self, waiter: Waiter, answer: Answer) {
        match waiter {
            Waiter::Call(call) if matches!(answer, Answer::Put(_)) => {
                let acknowledgement = Acknowledgement::Local(call, answer);
                self.holds.send(acknowledgement, &mut self.links, &mut self.env);
            }
            Waiter::Call(call) => self.env.emit(Output::Answer { call, answer }),
            Waiter::Name(session, suffix) => self.complete_join(session, suffix),
            Waiter::Nobody => {}
        }
    }

    /// Resends unacknowledged data over a remaining link after another link to `peer` failed.
    pub(super) fn resend_all(&mut self, peer: PeerId) {
        let Some(link) = self.links.subscribed(peer) else { return };
        for delta in self.owned.delta_since(self.config.me, self.writes.acked_version(peer)) {
            self.links.send(link, Message::Owned(delta), &mut self.env);
        }
        self.resend_pending(peer);
    }

    /// Resends the writes and reads that `peer` has not answered.
    pub(super) fn resend_pending(&mut self, peer: PeerId) {
        let Some(link) = self.links.subscribed(peer) else { return };
        self.voters.needs_review = true;

        for (batch, records) in self.writes.unacknowledged_by(peer) {
            self.send_paced(vec![link], Purpose::Write(batch), records);
        }
        for request in self.reads.unanswered_by(peer, &self.shared) {
            self.links.send(link, request, &mut self.env);
        }
    }
}
