//! S27: in steady state, the children of a declared set run the specs of its newest list (R34).
//!
//! S4 and S5 check that the listed children exist and that the others do not.

use pogo_core::time::Timestamp;

use super::{Counted, Law, Ledger, Violation};
use crate::{oracle::Expected, steady_state::Rest};

#[derive(Debug, Default)]
pub(super) struct NewestList {
    ledger: Ledger,
}

impl Counted for NewestList {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for NewestList {
    fn name(&self) -> &'static str {
        "S27 newest list"
    }

    fn at_rest(&mut self, _: Timestamp, rest: &Rest<'_>) -> Result<(), Violation> {
        for (child, instances) in
            rest.picture.instances.iter().filter(|(id, _)| rest.oracle.is_declared(id))
        {
            let Expected::Present(plan) = rest.oracle.expected(child) else { continue };
            self.ledger.count();
            if let Some(it) = instances.iter().find(|it| it.plan != plan) {
                return self.broken(
                    Some(child),
                    format_args!("{} runs `{}` instead of `{plan}`", it.host, it.plan),
                );
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};
    use crate::plan::ChildPlan;

    #[test]
    fn spec_of_an_older_list_is_a_violation() {
        let mut world = World::of(NewestList::default(), &["a"]);
        world.starts("a", 1).unwrap();
        for (value, holds) in [(0, true), (1, false)] {
            world
                .oracle
                .declare(vec![(child(), Some(ChildPlan { value, ..ChildPlan::default() }))]);
            assert_eq!(world.rests().is_ok(), holds);
        }
    }
}
