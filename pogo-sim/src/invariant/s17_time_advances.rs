//! S17: virtual time advances. No node loops at a single instant, and no input causes unbounded
//! outputs.

use pogo_core::{id::MemberName, time::Timestamp};
use rustc_hash::FxHashMap;

use super::{Counted, Law, Ledger, Violation};
use crate::{observed_state::Picture, trace_event::Fact};

/// The maximum number of timeouts of one node at one instant.
const WAKE_UPS: u32 = 32;
/// The maximum number of inputs of one node at one instant. With zero latency, a whole burst may
/// arrive at once.
const INPUTS: u32 = 4_096;
/// The maximum number of outputs per input: a fixed amount, plus an amount per child.
const OUTPUTS: usize = 2_048;
const OUTPUTS_PER_CHILD: usize = 16;

/// The inputs that one node handled at one instant.
#[derive(Debug, Default)]
struct Moment {
    at: Timestamp,
    inputs: u32,
    wake_ups: u32,
}

#[derive(Debug, Default)]
pub(super) struct TimeAdvances {
    ledger: Ledger,
    moments: FxHashMap<MemberName, Moment>,
    children: usize,
}

impl Counted for TimeAdvances {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for TimeAdvances {
    fn name(&self) -> &'static str {
        "S17 time advances"
    }

    fn counts_inputs(&self) -> bool {
        true
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        let Fact::Handled { host, input, outputs, .. } = fact else { return Ok(()) };
        self.ledger.count();
        self.children = self.children.max(picture.instances.len() + picture.last.len());
        if *outputs > OUTPUTS + OUTPUTS_PER_CHILD * self.children {
            return self.broken(None, format_args!("{host}: {input} caused {outputs} outputs"));
        }
        let moment = self.moments.entry(host.clone()).or_default();
        if moment.at != now {
            *moment = Moment { at: now, ..Moment::default() };
        }
        moment.inputs += 1;
        moment.wake_ups += u32::from(*input == "timeout");
        if moment.wake_ups > WAKE_UPS || moment.inputs > INPUTS {
            return self.broken(None, format_args!("{host} handles the input `{input}` in a loop"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};

    fn took(input: &'static str, outputs: usize) -> Fact {
        Fact::Handled { host: name("a"), input, outputs, next: None }
    }

    #[test]
    fn node_that_spins_is_a_violation() {
        let mut world = World::of(TimeAdvances::default(), &["a"]);
        for second in 0..100 {
            world.at(second);
            world.see(&took("timeout", 0)).unwrap();
        }
        assert!((0..WAKE_UPS).any(|_| world.see(&took("timeout", 0)).is_err()));
        world.at(200);
        assert!((0..=INPUTS).any(|_| world.see(&took("answer", 0)).is_err()));
    }

    #[test]
    fn unbounded_outputs_are_a_violation() {
        let mut world = World::of(TimeAdvances::default(), &["a"]);
        world.see(&took("timeout", OUTPUTS)).unwrap();
        assert!(world.see(&took("timeout", OUTPUTS + 1)).is_err());
        world.starts("a", 1).unwrap();
        world.see(&took("timeout", OUTPUTS + 1)).unwrap();
    }
}
