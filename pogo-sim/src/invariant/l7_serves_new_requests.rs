//! L7: after all faults have healed, the cluster still starts and stops children on request.

use std::collections::BTreeMap;

use pogo_core::{id::ChildId, time::Timestamp};

use super::{Allowance, Counted, Law, Ledger, Violation};
use crate::{observed_state::Picture, steady_state::Rest, trace_event::Fact};

#[derive(Debug, Default)]
pub(super) struct Service {
    ledger: Ledger,
    serves: bool,
    /// Whether each child requested in the final phase should be running.
    asked: BTreeMap<ChildId, bool>,
}

impl Counted for Service {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for Service {
    fn name(&self) -> &'static str {
        "L7 service"
    }

    fn on_fact(&mut self, _: Timestamp, fact: &Fact, _: &Picture) -> Result<(), Violation> {
        match fact {
            Fact::Phase(phase) => self.serves |= *phase == "serve",
            Fact::Asked { changes, .. } if self.serves => {
                let asked = changes.iter().map(|(child, plan)| (child.clone(), plan.is_some()));
                self.asked.extend(asked);
            }
            _ => {}
        }
        Ok(())
    }

    fn at_rest(&mut self, _: Timestamp, rest: &Rest<'_>) -> Result<(), Violation> {
        for (child, wanted) in &self.asked {
            let running = rest.picture.of(child).iter().filter(|one| one.is_running()).count();
            let waiting = Allowance::NoEligibleMember.when(rest.nobody_may_run(child))
                | Allowance::TooFewMembers.when(rest.is_short_of_members(child));
            // A child that started next to one that crashes its member may be quarantined too
            // (R11).
            let allowances =
                (waiting | rest.failure_allowances(child)).when(*wanted && running == 0);
            if !self.ledger.accepts(running == usize::from(*wanted), allowances) {
                let what = format_args!(
                    "{running} instances are running, expected {}",
                    usize::from(*wanted)
                );
                return self.broken(Some(child), what);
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
    fn request_after_healing_must_take_effect() {
        let mut world = World::of(Service::default(), &["a"]);
        world.asks(Some(ChildPlan::default())).unwrap();
        world.rests().unwrap();
        world.see(&Fact::Phase("serve")).unwrap();
        world.asks(Some(ChildPlan::default())).unwrap();
        assert!(world.rests().is_err());
        world.starts("a", 1).unwrap();
        world.readies("a", 1).unwrap();
        world.rests().unwrap();
        world.asks(None).unwrap();
        assert!(world.rests().is_err());
    }
}
