//! S13: a node starts and stops instances only in valid states.
//!
//! A start requires that the member has read a snapshot, is not leaving, and has no instance of the
//! child. A stop requires an existing instance and happens only once.
//!
//! A leaving member may still restart a failed child in place. Until its drain deadline, it may
//! also start a temporary child whose start marker it wrote, because no other member can (R5, R23).

use std::{collections::BTreeMap, time::Duration};

use pogo_core::{id::MemberName, record::Stage, spec::Restart, time::Timestamp};

use super::{Allowance, Counted, Law, Ledger, Violation};
use crate::{
    observed_state::Picture,
    trace_event::{Fact, Started},
};

/// The tolerance for actions that are due at a drain deadline.
const LATE: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct LegalEffects {
    ledger: Ledger,
    /// The deadline of each draining member.
    drains: BTreeMap<MemberName, Timestamp>,
}

impl LegalEffects {
    /// Returns whether a draining member starts a temporary child whose start marker it wrote.
    fn is_spent(&self, now: Timestamp, started: &Started) -> bool {
        let by_it = |stage| stage == Stage::Spent(started.boot);
        started.plan.restart == Restart::Temporary
            && started.record.is_some_and(|(stamp, _)| by_it(stamp.stage))
            && self.drains.get(&started.host).is_some_and(|until| now <= *until + LATE)
    }

    fn check_start(
        &self,
        now: Timestamp,
        started: &Started,
        picture: &Picture,
    ) -> Result<(), Violation> {
        let Started { host: name, child, .. } = started;
        let child = Some(child);
        let Some(host) = picture.hosts.get(name) else {
            return self.broken(child, format_args!("started on {name}, which is down"));
        };
        if !host.synced {
            return self
                .broken(child, format_args!("{name} started the child before its first snapshot"));
        }
        // A child whose state is too large to store continues on its member, whatever stopped it (R30).
        let last = picture.last.get(&started.child).filter(|it| it.boot == started.boot);
        let has_unstored_state = started.inherited.is_some() && last.is_some_and(|it| it.plan.huge);
        let allowances = Allowance::UnstoredState.when(has_unstored_state)
            | Allowance::RestartInPlace.when(picture.is_restart(&started.child, started.boot))
            | Allowance::TemporaryChild.when(self.is_spent(now, started));
        if !self.ledger.accepts(!host.leaving, allowances.when(host.leaving)) {
            return self.broken(child, format_args!("{name} started the child while leaving"));
        }
        if picture.of(&started.child).iter().any(|other| other.host == *name) {
            return self.broken(child, format_args!("{name} has an instance already"));
        }
        Ok(())
    }
}

impl Counted for LegalEffects {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for LegalEffects {
    fn name(&self) -> &'static str {
        "S13 legal effects"
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        match fact {
            Fact::Started(started) => self.check_start(now, started, picture),
            Fact::Leaving { host, deadline } => {
                match deadline {
                    Some(deadline) => self.drains.insert(host.clone(), now + *deadline),
                    None => self.drains.remove(host),
                };
                Ok(())
            }
            Fact::StopAsked { host, child, run, reason } => {
                self.ledger.count();
                let known = picture.of(child).iter().find(|i| i.host == *host && i.run == *run);
                match known {
                    None => self.broken(
                        Some(child),
                        format_args!("{host} stops run {run} ({reason}), which does not exist"),
                    ),
                    Some(instance) if instance.stopping.is_some() => self.broken(
                        Some(child),
                        format_args!("{host} stops run {run} ({reason}) a second time"),
                    ),
                    Some(_) => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use pogo_core::id::BootId;

    use super::{super::fixture::*, *};

    #[test]
    fn second_start_on_one_member_is_a_violation() {
        let mut world = World::of(LegalEffects::default(), &["a"]);
        world.starts("a", 1).unwrap();
        assert!(world.starts("a", 2).is_err());
        world.exits("a", 1).unwrap();
        world.starts("a", 2).unwrap();
    }

    #[test]
    fn start_before_the_first_snapshot_or_while_leaving_is_a_violation() {
        let mut world = World::of(LegalEffects::default(), &["a"]);
        assert!(world.starts("b", 1).is_err(), "the member is down");
        let boot = BootId::from_random(9);
        world.see(&Fact::Booted { host: name("b"), boot }).unwrap();
        assert!(world.starts("b", 1).is_err(), "the member has no snapshot");
        world.see(&Fact::Leaving { host: name("a"), deadline: None }).unwrap();
        assert!(world.starts("a", 1).is_err());
        world.picture.apply(world.now, &Fact::Started(World::<LegalEffects>::start_of("a", 1)));
        world.exits("a", 1).unwrap();
        world.starts("a", 2).unwrap();
    }

    /// A partition delays the start marker until the member is draining.
    #[test]
    fn temporary_child_with_a_start_marker_may_start_on_a_draining_member() {
        let mut world = World::of(LegalEffects::default(), &["a"]);
        let mut start = World::<LegalEffects>::start_of("a", 1);
        let deadline = Some(Duration::from_secs(5));
        world.see(&Fact::Leaving { host: name("a"), deadline }).unwrap();
        start.plan.restart = Restart::Temporary;
        assert!(world.see(&Fact::Started(start.clone())).is_err(), "no start marker");
        let stage = Stage::Spent(boot("a"));
        start.record = Some((pogo_core::record::Stamp { stage, ..stamp(5) }, true));
        world.law.on_fact(world.now, &Fact::Started(start.clone()), &world.picture).unwrap();
        world.at(10);
        assert!(world.see(&Fact::Started(start)).is_err(), "the drain is over");
    }

    #[test]
    fn stop_of_an_absent_or_stopping_run_is_a_violation() {
        let mut world = World::of(LegalEffects::default(), &["a"]);
        assert!(world.stops("a", 1).is_err());
        world.starts("a", 1).unwrap();
        world.stops("a", 1).unwrap();
        assert!(world.stops("a", 1).is_err());
    }
}
