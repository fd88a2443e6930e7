//! S12: each node passes its own internal consistency check.

use pogo_core::time::Timestamp;

use super::{Counted, Law, Ledger, Violation};
use crate::{observed_state::Picture, trace_event::Fact};

pub(crate) const LOCAL_CONSISTENCY: &str = "S12 local consistency";

#[derive(Debug, Default)]
pub(super) struct LocalConsistency {
    ledger: Ledger,
}

impl Counted for LocalConsistency {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for LocalConsistency {
    fn name(&self) -> &'static str {
        LOCAL_CONSISTENCY
    }

    fn on_fact(&mut self, _: Timestamp, fact: &Fact, _: &Picture) -> Result<(), Violation> {
        match fact {
            Fact::NodeBroke { host, what } => self.broken(None, format_args!("{host}: {what}")),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};

    #[test]
    fn failed_self_check_is_a_violation() {
        let mut world = World::of(LocalConsistency::default(), &["a"]);
        world.starts("a", 1).unwrap();
        let what = "a run and its phase disagree".to_owned();
        assert!(world.see(&Fact::NodeBroke { host: name("a"), what }).is_err());
    }
}
