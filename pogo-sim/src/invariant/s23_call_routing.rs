//! S23: a call finds a child that moves or restarts (R29).
//!
//! The child stays listed throughout, so the call waits instead of failing with "not found". Once
//! the caller must know of the new instance, the call reaches it.

use std::collections::{BTreeMap, BTreeSet};

use pogo_core::{
    id::{BootId, ChildId},
    time::Timestamp,
};

use super::{Allowance, Counted, Law, Ledger, Violation, knowledge::Knowledge};
use crate::{
    observation::{Observation, Route},
    observed_state::Picture,
    trace_event::Fact,
};

#[derive(Debug, Default)]
pub(super) struct CallRouting {
    ledger: Ledger,
    knowledge: Knowledge,
    /// Children that may have been stopped or completed.
    may_be_absent: BTreeSet<ChildId>,
    /// The children that each caller has already found in its list.
    listed: BTreeSet<(BootId, ChildId)>,
    /// When an instance of each child last became ready or exited.
    changed: BTreeMap<ChildId, Timestamp>,
}

impl CallRouting {
    pub(super) fn new(knowledge: Knowledge) -> Self {
        Self { knowledge, ..Self::default() }
    }

    /// Returns whether the child has one instance, and `caller` must know where.
    fn must_reach(
        &self,
        caller: BootId,
        child: &ChildId,
        now: Timestamp,
        picture: &Picture,
    ) -> bool {
        let ([only], Some(changed)) = (picture.of(child), self.changed.get(child)) else {
            return false;
        };
        let published = self.knowledge.detected_by(*changed, picture);
        self.knowledge.is_stable_since(now, picture)
            && self.knowledge.must_know(caller, only.boot, published, now, picture)
    }
}

impl Counted for CallRouting {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for CallRouting {
    fn name(&self) -> &'static str {
        "S23 call routing"
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        self.knowledge.record(now, fact, picture);
        match fact {
            Fact::Ready { child, .. } | Fact::Exited { child, .. } => {
                self.changed.insert(child.clone(), now);
            }
            Fact::Asked { changes, .. } => {
                let ending =
                    changes.iter().filter(|(_, plan)| plan.is_none_or(|it| it.may_complete()));
                self.may_be_absent.extend(ending.map(|(child, _)| child.clone()));
            }
            _ => {}
        }
        Ok(())
    }

    fn on_observation(
        &mut self,
        now: Timestamp,
        observation: &Observation,
        picture: &Picture,
    ) -> Result<(), Violation> {
        let Observation::CallRouted { caller, child, route } = observation else { return Ok(()) };
        let ended = Allowance::EndedChild.when(self.may_be_absent.contains(child));
        let key = (*caller, child.clone());
        if *route != Route::NotFound {
            self.listed.insert(key);
        } else if self.listed.contains(&key) && !self.ledger.accepts(false, ended) {
            return self.broken(
                Some(child),
                format_args!("the child vanished from the list on {caller:?}"),
            );
        }
        if !matches!(picture.of(child), [only] if only.is_running()) {
            return Ok(());
        }
        let in_flight =
            Allowance::RouteInFlight.when(!self.must_reach(*caller, child, now, picture));
        if !self.ledger.accepts(*route == Route::Delivered, ended | in_flight) {
            return self.broken(
                Some(child),
                format_args!("a call from {caller:?} missed the running instance"),
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};

    fn call(route: Route) -> Observation {
        Observation::CallRouted { caller: boot("b"), child: child(), route }
    }

    #[test]
    fn listed_child_vanishes_only_after_a_stop() {
        let mut world = World::of(CallRouting::new(knowledge(1, 5)), &["a", "b"]);
        world.observe(&call(Route::Retry)).unwrap();
        assert!(world.observe(&call(Route::NotFound)).is_err());
        world.asks(None).unwrap();
        world.observe(&call(Route::NotFound)).unwrap();
    }

    #[test]
    fn call_must_reach_an_instance_that_the_caller_must_know() {
        let mut world = World::of(CallRouting::new(knowledge(1, 5)), &["a", "b"]);
        world.starts("a", 1).unwrap();
        world.readies("a", 1).unwrap();
        world.observe(&call(Route::Retry)).unwrap();
        world.at(10);
        assert!(world.observe(&call(Route::Retry)).is_err());
    }
}
