//! S24: a planned move never stops a busy instance (R30), and a member does not start a child that
//! it rejects (R31).
//!
//! A cordoned member keeps its children, so it may retry one that it has rejected. A temporary child
//! starts on the member that reserved its single start (R5).

use std::collections::BTreeSet;

use pogo_core::{
    id::{BootId, ChildId, MemberName, RunId},
    spec::Restart,
    time::Timestamp,
};

use super::{Allowance, Counted, Law, Ledger, Violation};
use crate::{
    observation::Observation,
    observed_state::Picture,
    trace_event::{Fact, Started},
};

#[derive(Debug, Default)]
pub(super) struct HarmlessMoves {
    ledger: Ledger,
    busy: BTreeSet<(BootId, RunId)>,
    rejected: BTreeSet<(MemberName, ChildId)>,
}

impl HarmlessMoves {
    fn is_busy(&self, host: &MemberName, run: RunId, picture: &Picture) -> bool {
        self.ledger.count();
        picture.hosts.get(host).is_some_and(|it| self.busy.contains(&(it.boot, run)))
    }

    fn is_rejected(&self, started: &Started, picture: &Picture) -> bool {
        let is_rejected = self.rejected.contains(&(started.host.clone(), started.child.clone()));
        let allowances = Allowance::TemporaryChild.when(started.plan.restart == Restart::Temporary)
            | Allowance::CordonedHolder.when(picture.cordoned.contains_key(&started.host));
        !self.ledger.accepts(!is_rejected, allowances)
    }
}

impl Counted for HarmlessMoves {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for HarmlessMoves {
    fn name(&self) -> &'static str {
        "S24 harmless moves"
    }

    fn on_observation(
        &mut self,
        _: Timestamp,
        observation: &Observation,
        _: &Picture,
    ) -> Result<(), Violation> {
        match observation {
            Observation::Busy(boot, run) => {
                self.busy.insert((*boot, *run));
            }
            Observation::Idle(boot, run) => {
                self.busy.remove(&(*boot, *run));
            }
            Observation::Rejected(host, child) => {
                self.rejected.insert((host.clone(), child.clone()));
            }
            Observation::RejectionWithdrawn(host, child) => {
                self.rejected.remove(&(host.clone(), child.clone()));
            }
            _ => {}
        }
        Ok(())
    }

    fn on_fact(&mut self, _: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        match fact {
            Fact::Booted { host, .. } => {
                self.rejected.retain(|(by, _)| by != host);
                Ok(())
            }
            Fact::StopAsked { host, child, run, reason: "moving" | "draining" }
                if self.is_busy(host, *run, picture) =>
            {
                self.broken(Some(child), format_args!("{host} stopped a busy child for a move"))
            }
            Fact::Started(started) if self.is_rejected(started, picture) => self.broken(
                Some(&started.child),
                format_args!("{} started a child that it rejects", started.host),
            ),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};

    #[test]
    fn instance_moves_only_while_idle() {
        let mut world = World::of(HarmlessMoves::default(), &["a"]);
        let run = RunId::new(1);
        let stop = Fact::StopAsked { host: name("a"), child: child(), run, reason: "moving" };
        world.observe(&Observation::Busy(boot("a"), run)).unwrap();
        assert!(world.see(&stop).is_err());
        world.observe(&Observation::Idle(boot("a"), run)).unwrap();
        world.see(&stop).unwrap();
    }

    #[test]
    fn rejected_child_starts_only_after_the_withdrawal() {
        let mut world = World::of(HarmlessMoves::default(), &["a"]);
        world.observe(&Observation::Rejected(name("a"), child())).unwrap();
        assert!(world.starts("a", 1).is_err());
        world.observe(&Observation::RejectionWithdrawn(name("a"), child())).unwrap();
        world.starts("a", 2).unwrap();
    }
}
