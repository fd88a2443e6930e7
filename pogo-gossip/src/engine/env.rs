//! The time, randomness, timers and output queue that the engine lends to its parts.

use std::time::Duration;

use pogo_core::{membership::MembershipError, node::Answer, random::Rng, time::Now};

use super::{
    CallId, Output,
    outputs::{Effect, Outputs},
    timers::{Timer, Timers},
};
use crate::peer::Address;

/// A part's substitute for I/O. It holds no protocol state.
#[derive(Debug)]
pub(super) struct Env<A> {
    /// The time of the current input.
    pub(super) now: Now,
    pub(super) rng: Rng,
    pub(super) timers: Timers<A>,
    pub(super) outputs: Outputs<A>,
}

impl<A: Address> Env<A> {
    pub(super) fn new(now: Now, seed: u64) -> Self {
        Self { now, rng: Rng::new(seed), timers: Timers::default(), outputs: Outputs::new() }
    }

    pub(super) fn emit(&mut self, output: Output<A>) {
        self.outputs.push(Effect::One(output));
    }

    /// Fails the request `call`.
    pub(super) fn refuse(&mut self, call: CallId, error: MembershipError) {
        self.emit(Output::Answer { call, answer: Answer::Failed(error) });
    }

    /// Sets `timer` to expire after `delay`, replacing any deadline that it had.
    pub(super) fn arm_after(&mut self, timer: Timer<A>, delay: Duration) {
        self.timers.arm(timer, self.now.mono + delay);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::fixture::{advance, env};

    #[test]
    fn delay_counts_from_the_current_input() {
        let mut env = env();
        advance(&mut env, Duration::from_secs(3));
        env.arm_after(Timer::Leave, Duration::from_secs(1));
        assert_eq!(env.timers.next(), Some(env.now.mono + Duration::from_secs(1)));
    }
}
