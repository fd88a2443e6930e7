//! B0: the backend honours its contract, on which all other invariants depend. The simulated
//! backend reports its own violations.

use pogo_core::time::Timestamp;

use super::{Counted, Law, Ledger, Violation};
use crate::{observed_state::Picture, trace_event::Fact};

pub(crate) const BACKEND_CONTRACT: &str = "B0 the backend keeps its contract";

#[derive(Debug, Default)]
pub(super) struct BackendContract {
    ledger: Ledger,
}

impl Counted for BackendContract {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for BackendContract {
    fn name(&self) -> &'static str {
        BACKEND_CONTRACT
    }

    fn on_fact(&mut self, _: Timestamp, fact: &Fact, _: &Picture) -> Result<(), Violation> {
        match fact {
            Fact::BackendBroke { host, what } => self.broken(None, format_args!("{host}: {what}")),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};

    #[test]
    fn backend_that_breaks_its_contract_is_a_violation() {
        let mut world = World::of(BackendContract::default(), &["a"]);
        world.starts("a", 1).unwrap();
        let what = "two answers to one request".to_owned();
        assert!(world.see(&Fact::BackendBroke { host: name("a"), what }).is_err());
    }
}
