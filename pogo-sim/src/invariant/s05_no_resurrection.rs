//! S5: a removed child stays removed.
//!
//! * No member starts a child from a tombstone, or from a record older than one it has used.
//! * A temporary child starts at most once.
//! * In steady state a stopped child is gone, even if a replace or restart raced with the stop.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::{
    id::{BootId, ChildId},
    record::{Stamp, Version},
    spec::Restart,
    time::Timestamp,
};

use super::{Allowance, Counted, Law, Ledger, Violation};
use crate::{
    observation::Observation,
    observed_state::Picture,
    oracle::Expected,
    steady_state::Rest,
    trace_event::{Fact, Started},
};

#[derive(Debug, Default)]
pub(super) struct NoResurrection {
    ledger: Ledger,
    acted_on: BTreeMap<(BootId, ChildId), Stamp>,
    /// The longest time until all members have detected a fault.
    detection: Duration,
    /// When a fault of the network or the backend last began or ended.
    last_link_fault: Timestamp,
    /// The start marker of each version of a temporary child.
    spent: BTreeMap<(ChildId, Version), AckedWrite>,
}

/// A write that the backend has acknowledged.
#[derive(Debug)]
struct AckedWrite {
    by: BootId,
    at: Timestamp,
    /// The processes for which the writer did not wait. It had declared them failed while they were paused or slow, or it was
    /// isolated from them for good.
    skipped: Vec<BootId>,
}

impl AckedWrite {
    fn new(by: BootId, at: Timestamp, picture: &Picture) -> Self {
        // The healing phase removes the members outside its core, and may leave them in a partition of their own.
        let writer = picture.hosts.values().find(|host| host.boot == by);
        let skipped = picture.hosts.values().filter(|host| {
            let is_stalled = host.paused.is_some() || !host.slow.is_zero();
            writer.is_none_or(|writer| is_stalled && !writer.sees_member(host.boot))
        });

        Self { by, at, skipped: skipped.map(|host| host.boot).collect() }
    }
}

impl NoResurrection {
    pub(super) fn new(detection: Duration) -> Self {
        Self { detection, ..Self::default() }
    }

    /// Checks that a temporary child does not start again on a member that must have its start
    /// marker (R5).
    fn check_spent(
        &mut self,
        now: Timestamp,
        started: &Started,
        version: Version,
        picture: &Picture,
    ) -> Result<(), Violation> {
        let key = (started.child.clone(), version);
        let earlier = self.spent.insert(key, AckedWrite::new(started.boot, now, picture));
        let Some(earlier) = earlier else { return Ok(()) };

        let was_reachable = !picture.divided && self.last_link_fault + self.detection < earlier.at;
        let is_known = started.boot == earlier.by
            || (was_reachable && !earlier.skipped.contains(&started.boot));
        if self.ledger.accepts(false, Allowance::MissedStartMarker.when(!is_known)) {
            return Ok(());
        }
        let AckedWrite { by: boot, at, .. } = earlier;
        let host = &started.host;
        let what = format_args!("{host} reran a temporary child that {boot:?} started at {at:?}");
        self.broken(Some(&started.child), what)
    }
}

impl Counted for NoResurrection {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for NoResurrection {
    fn name(&self) -> &'static str {
        "S5 no resurrection"
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        if fact.is_about_links() || matches!(fact, Fact::Disturbed(_)) {
            self.last_link_fault = now;
        }

        let Fact::Started(started) = fact else { return Ok(()) };
        self.ledger.count();
        let child = Some(&started.child);
        let host = &started.host;
        let Some((stamp, true)) = started.record else {
            return self
                .broken(child, format_args!("{host} started the child from {:?}", started.record));
        };
        if started.plan.restart == Restart::Temporary {
            self.check_spent(now, started, stamp.version, picture)?;
        }
        let before = self.acted_on.insert((started.boot, started.child.clone()), stamp);
        match before {
            Some(before) if stamp < before => self.broken(
                child,
                format_args!("{host} started the child from {stamp:?} after using {before:?}"),
            ),
            _ => Ok(()),
        }
    }

    fn on_observation(
        &mut self,
        _: Timestamp,
        observation: &Observation,
        _: &Picture,
    ) -> Result<(), Violation> {
        // After the retention, a restore writes the saved record again, although it is older than the stop.
        if let Observation::Restoring { child, is_revived: true, .. } = observation {
            self.acted_on.retain(|(_, id), _| id != child);
            self.spent.retain(|(id, _), _| id != child);
        }
        Ok(())
    }

    fn at_rest(&mut self, _now: Timestamp, rest: &Rest<'_>) -> Result<(), Violation> {
        for child in rest.oracle.children() {
            if rest.oracle.expected(child) != Expected::Absent {
                continue;
            }
            self.ledger.count();
            if let Some(instance) = rest.picture.of(child).first() {
                return self.broken(
                    Some(child),
                    format_args!("a child that must be absent runs on {}", instance.host),
                );
            }
            for (host, node) in &rest.nodes {
                let record = node.known.get(child).and_then(|known| known.record);
                if record.is_some_and(|(_, live)| live) || node.children.contains_key(child) {
                    return self.broken(
                        Some(child),
                        format_args!("{host} has {record:?} for a child that must be absent"),
                    );
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};

    fn start(record: Option<(Stamp, bool)>) -> Fact {
        let started = World::<NoResurrection>::start_of("a", 1);
        Fact::Started(Started { record, ..started })
    }

    fn temporary(host: &str) -> Fact {
        let mut started = World::<NoResurrection>::start_of(host, 1);
        started.plan.restart = Restart::Temporary;
        Fact::Started(started)
    }

    #[test]
    fn start_without_a_live_record_is_a_violation() {
        let mut world = World::of(NoResurrection::default(), &["a"]);
        assert!(world.see(&start(None)).is_err());
        assert!(world.see(&start(Some((stamp(5), false)))).is_err());
        world.see(&start(Some((stamp(5), true)))).unwrap();
        assert!(world.see(&start(Some((stamp(4), true)))).is_err());
        world.see(&start(Some((stamp(6), true)))).unwrap();
    }

    #[test]
    fn temporary_child_that_starts_twice_is_a_violation() {
        let mut world = World::of(NoResurrection::new(Duration::from_secs(5)), &["a", "b"]);
        world.at(10);
        world.see(&temporary("a")).unwrap();
        assert!(world.see(&temporary("b")).is_err());
        world.see(&Fact::Cut(Vec::new())).unwrap();
        world.boots("c");
        world.see(&temporary("c")).unwrap();
        assert!(world.see(&temporary("c")).is_err(), "a process always knows its own writes");
    }

    #[test]
    fn terminated_child_present_in_steady_state_is_a_violation() {
        let mut world = World::of(NoResurrection::default(), &["a", "b"]);
        world.accepts(None, stamp(9));
        world.all_know(Some((stamp(9), false)), "a");
        world.rests().unwrap();
        world.all_know(Some((stamp(9), true)), "a");
        assert!(world.rests().is_err());
        world.nodes.values_mut().for_each(|node| node.children.clear());
        world.all_know(Some((stamp(9), false)), "a");
        world.starts("b", 1).unwrap();
        assert!(world.rests().is_err());
    }

    #[test]
    fn paused_member_may_repeat_a_temporary_child_only_if_declared_failed() {
        for is_held_dead in [true, false] {
            let mut world = World::of(NoResurrection::new(Duration::from_secs(5)), &["a", "b"]);
            world.at(10);
            world.see(&Fact::Paused { host: name("b") }).unwrap();
            if is_held_dead {
                world.loses("a", "b");
            }
            world.see(&temporary("a")).unwrap();
            assert_eq!(world.see(&temporary("b")).is_ok(), is_held_dead);
        }
    }
}
