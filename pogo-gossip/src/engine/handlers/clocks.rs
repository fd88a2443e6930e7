//! Samples the clocks of peers after a jump of the local one (R2).

use pogo_core::node::MembershipRequest;

use crate::{
    engine::{CallId, Engine, LinkId, SessionId, Target, dialling::target_of},
    peer::{Address, PeerId},
};

impl<A: Address> Engine<A> {
    /// Returns whether the write `call` is deferred until peer clocks have been sampled.
    pub fn has_put_off(&self, call: CallId) -> bool {
        self.skew.has_deferred(call)
    }

    /// Defers a write until peer clocks have been sampled or the sampling times out.
    pub(super) fn defer_for_clock_sample(
        &mut self,
        session: SessionId,
        call: CallId,
        write: MembershipRequest,
    ) {
        self.skew.defer(session, call, write);
        self.begin_clock_sample();
    }

    /// Notices a jump of the local clock, or its correction, without waiting for a write.
    pub(super) fn check_own_clock(&mut self) {
        if self.skew.needs_sample(self.env.now) {
            return self.begin_clock_sample();
        }
        let was_ahead = self.skew.is_ahead();
        self.voters.needs_review |= self.skew.check_jump(self.env.now).is_err() != was_ahead;
    }

    fn begin_clock_sample(&mut self) {
        if self.skew.is_sampling() {
            return;
        }

        let peers = self.topology().expected_responders().into_iter().collect();
        let sample = self.sample_clocks(peers);
        if sample.is_empty() {
            return self.finish_clock_sample();
        }
        self.skew.await_sample(sample, self.config.timing.detection, &mut self.env);
    }

    /// Opens extra links to a few of `peers`, whose `Hello` carries a fresh clock reading. Returns
    /// the chosen peers.
    pub(super) fn sample_clocks(&mut self, peers: Vec<PeerId>) -> Vec<PeerId> {
        let sample = self.skew.choose_sample(peers, &mut self.env.rng);
        for target in sample.iter().filter_map(|peer| target_of(*peer, &self.swim)) {
            self.skew.begin_dial(target.clone());
            self.dialler.force_dial(target, &mut self.env);
        }
        sample
    }

    /// Handles a clock reading from a new link. Closes the link if it was opened only for that.
    pub(super) fn on_clock_reading(
        &mut self,
        link: LinkId,
        dialled: Option<&Target<A>>,
        peer: PeerId,
    ) {
        let is_done = dialled.is_some_and(|target| self.skew.end_dial(target));
        if is_done && self.links.to(peer) != Some(link) {
            self.close(link);
        }
        if self.skew.mark_sampled(peer) {
            self.finish_clock_sample();
        }
    }

    /// Retries the deferred writes against the available readings.
    pub(in crate::engine) fn finish_clock_sample(&mut self) {
        let deferred = self.skew.finish_sample(&mut self.env);
        self.check_own_clock();
        for (session, call, write) in deferred {
            self.on_request(session, call, write);
        }
    }
}
