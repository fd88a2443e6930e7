//! S10: a node's outputs per second are bounded by its inputs and the number of children. In steady
//! state, its inputs per second are bounded by a constant.

use std::time::Duration;

use pogo_core::{id::MemberName, time::Timestamp};
use rustc_hash::FxHashMap;

use super::{Allowance, Allowances, Counted, Law, Ledger, Violation};
use crate::{
    observation::Observation,
    observed_state::Picture,
    steady_state::{Rest, STRIKES},
    trace_event::Fact,
};

/// A node's output budget per second: a fixed amount, plus an amount per input and per child.
const EFFECTS: u64 = 2_048;
const EACH_INPUT: u64 = 16;
const EACH_CHILD: u64 = 32;
/// A node's input budget per second in steady state, in addition to its periodic timers.
const IDLE_INPUTS: u64 = 48;

/// The inputs and outputs of one node in one second.
#[derive(Debug, Default)]
struct Second {
    at: u64,
    inputs: u64,
    effects: u64,
}

#[derive(Debug)]
pub(super) struct BoundedWork {
    ledger: Ledger,
    timer_inputs: u64,
    rests: bool,
    /// The reasons why a child may be retried or moved in steady state.
    retries: Allowances,
    children: u64,
    seconds: FxHashMap<MemberName, Second>,
}

impl BoundedWork {
    /// Creates the invariant. A node reconciles every `sync` and checks its lease several times per
    /// `window`.
    pub(super) fn new(sync: Duration, window: Duration) -> Self {
        let each_second =
            |every: Duration| 1_000 / u64::try_from(every.as_millis().max(1)).unwrap_or(1);
        let timer_inputs = 2 * each_second(sync) + 2 * each_second(window / 8);
        Self {
            ledger: Ledger::default(),
            timer_inputs,
            rests: false,
            retries: Allowances::NONE,
            children: 0,
            seconds: FxHashMap::default(),
        }
    }
}

impl Counted for BoundedWork {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for BoundedWork {
    fn name(&self) -> &'static str {
        "S10 bounded work"
    }

    fn counts_inputs(&self) -> bool {
        true
    }

    fn at_rest(&mut self, _: Timestamp, rest: &Rest<'_>) -> Result<(), Violation> {
        let is_struck = rest.picture.strikes.values().any(|boots| boots.len() >= STRIKES);
        self.retries = Allowance::CrashedAtStart.when(is_struck)
            | Allowance::CrashSuspect.when(!rest.oracle.suspects.is_empty());
        Ok(())
    }

    fn on_observation(
        &mut self,
        _: Timestamp,
        observation: &Observation,
        _: &Picture,
    ) -> Result<(), Violation> {
        // L5 checks that a change of the loads allows the move.
        if matches!(observation, Observation::Rebalanced(pass) if !pass.offers.is_empty()) {
            self.retries.insert(Allowance::LoadsChanged);
        }
        Ok(())
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        if let Fact::Phase(phase) = fact {
            self.rests = *phase == "quiet";
            self.seconds.clear();
        }
        self.rests &= !fact.is_trouble();
        let Fact::Handled { host, outputs, .. } = fact else { return Ok(()) };
        let at = now.as_nanos() / 1_000_000_000;
        self.children =
            self.children.max(picture.last.len() as u64 + picture.instances.len() as u64);
        let second = self.seconds.entry(host.clone()).or_default();
        if second.at != at {
            *second = Second { at, ..Second::default() };
        }
        second.inputs += 1;
        second.effects += *outputs as u64;
        let inputs = second.inputs;
        let effects = second.effects;
        self.ledger.count();
        if effects > EFFECTS + EACH_INPUT * inputs + EACH_CHILD * self.children {
            let what = format_args!("{host} made {effects} outputs from {inputs} inputs in 1 s");
            return self.broken(None, what);
        }
        let allowances = self.retries | Allowance::FailingChild.when(!picture.failures.is_empty());
        if self.rests && !self.ledger.accepts(inputs <= IDLE_INPUTS + self.timer_inputs, allowances)
        {
            return self
                .broken(None, format_args!("{host} handled {inputs} inputs in one idle second"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};

    fn world() -> World<BoundedWork> {
        let second = Duration::from_secs(1);
        World::of(BoundedWork::new(second, second * 8), &["a"])
    }

    fn took(outputs: usize) -> Fact {
        Fact::Handled { host: name("a"), input: "answer", outputs, next: None }
    }

    #[test]
    fn unbounded_outputs_are_a_violation() {
        let mut world = world();
        assert!((0..1_000).any(|_| world.see(&took(100)).is_err()));
        let mut world = self::world();
        for second in 0..1_000 {
            world.at(second);
            world.see(&took(100)).unwrap();
        }
    }

    #[test]
    fn busy_node_in_steady_state_is_a_violation() {
        let mut world = world();
        let busy = |world: &mut World<BoundedWork>| (0..100).all(|_| world.see(&took(0)).is_ok());
        assert!(busy(&mut world));
        world.see(&Fact::Phase("quiet")).unwrap();
        assert!(!busy(&mut world));
    }
}
