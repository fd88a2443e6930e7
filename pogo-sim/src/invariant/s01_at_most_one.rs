//! S1: a strict child has at most one instance, including starting and stopping ones.
//!
//! These instances do not count:
//! * One whose process is paused or has just resumed. Fencing tokens cover that case (S2).
//! * One that blocks its thread and is reported as stuck (R16).
//! * One that was started in another mode (R25).
//!
//! A backup restored under the store's old id must stay closed for one lease time
//! (docs/backends/etcd.md).
//! Otherwise it may grant a claim that is still in use, and for one lease time only fencing tokens
//! protect the child.

use std::time::Duration;

use pogo_core::{id::ChildId, spec::Exclusivity, time::Timestamp};

use super::{Allowance, Counted, Law, Ledger, Violation};
use crate::{
    observed_state::{Instance, Picture},
    trace_event::Fact,
};

#[derive(Debug)]
pub(super) struct AtMostOne {
    ledger: Ledger,
    kill: Duration,
    /// When to recheck all children, because an exemption expires.
    due: Option<Timestamp>,
    lease: Duration,
    /// Until this time, a restored store may grant claims that are still in use.
    exempt_until: Timestamp,
}

impl AtMostOne {
    /// Creates the invariant. A resumed process has `kill` to stop its instances, and `lease` is
    /// the lease time.
    pub(super) fn new(kill: Duration, lease: Duration) -> Self {
        Self { ledger: Ledger::default(), kill, due: None, lease, exempt_until: Timestamp::ZERO }
    }

    fn check(
        &self,
        now: Timestamp,
        child: &ChildId,
        instances: &[Instance],
        picture: &Picture,
    ) -> Result<(), Violation> {
        let restored = Allowance::RestoredClaims.when(now < self.exempt_until);
        let allowances_of = |one: &Instance| {
            Allowance::BlockedInstance.when(one.is_blocked())
                | Allowance::StalledProcess.when(picture.is_excused(one, now, self.kill))
        };
        let mut strict = instances.iter().filter(|it| it.exclusivity == Exclusivity::Strict);
        while let Some(one) = strict.next() {
            for other in strict.clone() {
                if !self.ledger.accepts(false, restored | allowances_of(one) | allowances_of(other))
                {
                    let [one, other] = [&one.host, &other.host];
                    let what =
                        format_args!("{one} and {other} run a strict child at the same time");
                    return self.broken(Some(child), what);
                }
            }
        }
        Ok(())
    }
}

impl Counted for AtMostOne {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for AtMostOne {
    fn name(&self) -> &'static str {
        "S1 at most one"
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        if self.due.is_some_and(|due| due < now) {
            self.due = None;
            self.on_picture(now, picture)?;
        }
        match fact {
            Fact::CopyOpened => {
                self.exempt_until = now + self.lease;
                self.due = self.due.max(Some(self.exempt_until));
            }
            Fact::Resumed { .. } => self.due = self.due.max(Some(now + self.kill)),
            Fact::Started(started) if !picture.of(&started.child).is_empty() => {
                let mut instances = picture.of(&started.child).to_vec();
                instances.push(Instance::new(started));
                return self.check(now, &started.child, &instances, picture);
            }
            Fact::Started(started) if started.exclusivity == Exclusivity::Strict => {
                self.ledger.pass(Allowance::RestoredClaims.when(now < self.exempt_until));
            }
            _ => {}
        }
        Ok(())
    }

    fn on_picture(&mut self, now: Timestamp, picture: &Picture) -> Result<(), Violation> {
        let mut doubled = picture.doubled();
        doubled.try_for_each(|(child, instances)| self.check(now, child, instances, picture))
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};

    fn world() -> World<AtMostOne> {
        World::of(AtMostOne::new(Duration::from_secs(1), Duration::from_secs(10)), &["a", "b"])
    }

    fn strict(host: &str, run: u64) -> Fact {
        let mut started = World::<AtMostOne>::start_of(host, run);
        started.exclusivity = Exclusivity::Strict;
        Fact::Started(started)
    }

    #[test]
    fn second_instance_of_a_strict_child_is_a_violation() {
        let mut world = world();
        world.see(&strict("a", 1)).unwrap();
        world.stops("a", 1).unwrap();
        assert!(world.see(&strict("b", 1)).is_err(), "a stopping instance counts");
        world.exits("a", 1).unwrap();
        world.see(&strict("b", 1)).unwrap();
        world.law.on_picture(world.now, &world.picture).unwrap();
    }

    #[test]
    fn paused_instance_counts_again_shortly_after_it_resumes() {
        let mut world = world();
        world.see(&strict("a", 1)).unwrap();
        world.see(&Fact::Paused { host: name("a") }).unwrap();
        world.see(&strict("b", 1)).unwrap();
        world.at(20);
        world.law.on_picture(world.now, &world.picture).unwrap();
        world.see(&Fact::Resumed { host: name("a") }).unwrap();
        world.law.on_picture(world.now, &world.picture).unwrap();
        world.at(22);
        assert!(world.see(&Fact::Healed).is_err());
        world.exits("a", 1).unwrap();
        world.law.on_picture(world.now, &world.picture).unwrap();
    }

    /// A restored backup brings back a member whose lease had expired.
    #[test]
    fn restored_backup_allows_an_overlap_for_one_lease_time() {
        let mut world = world();
        world.see(&Fact::CopyOpened).unwrap();
        world.see(&strict("a", 1)).unwrap();
        world.see(&strict("b", 1)).unwrap();
        world.at(9);
        world.see(&Fact::Healed).unwrap();
        world.at(20);
        assert!(world.see(&Fact::Healed).is_err());
    }

    /// The instance is not polled after its deadline, but the slow process notices its exit late.
    #[test]
    fn instance_of_a_slow_process_may_exit_late_by_twice_the_delay() {
        let mut world = world();
        world.see(&strict("a", 1)).unwrap();
        world.see(&Fact::Slowed { host: name("a"), by: Duration::from_secs(1) }).unwrap();
        assert!(world.see(&strict("b", 1)).is_err(), "no stop was requested");
        let mut world = self::world();
        world.see(&strict("a", 1)).unwrap();
        world.see(&Fact::Slowed { host: name("a"), by: Duration::from_secs(1) }).unwrap();
        world.stops("a", 1).unwrap();
        world.see(&strict("b", 1)).unwrap();
        world.at(20);
        assert!(
            world.law.on_picture(world.now, &world.picture).is_err(),
            "the instance has not exited"
        );
    }

    /// The exit is still in the backlog of the formerly slow process.
    #[test]
    fn formerly_slow_process_is_exempt_until_it_catches_up() {
        let mut world = world();
        world.see(&strict("a", 1)).unwrap();
        world.see(&Fact::Slowed { host: name("a"), by: Duration::from_secs(1) }).unwrap();
        world.stops("a", 1).unwrap();
        world.see(&Fact::Slowed { host: name("a"), by: Duration::ZERO }).unwrap();
        world.see(&strict("b", 1)).unwrap();
        world.at(4);
        assert!(
            world.law.on_picture(world.now, &world.picture).is_err(),
            "the process has caught up"
        );
    }

    #[test]
    fn instance_reported_as_stuck_does_not_count() {
        let mut world = world();
        world.see(&strict("a", 1)).unwrap();
        let run = pogo_core::id::RunId::new(1);
        world.see(&Fact::Stuck { host: name("a"), child: child(), run }).unwrap();
        world.see(&strict("b", 1)).unwrap();
    }

    #[test]
    fn full_recount_detects_an_overlap_that_incremental_checks_missed() {
        let mut world = world();
        world.picture.apply(world.now, &strict("a", 1));
        world.picture.apply(world.now, &strict("b", 1));
        assert!(world.law.on_picture(world.now, &world.picture).is_err());
    }

    #[test]
    fn available_children_may_overlap() {
        let mut world = world();
        world.starts("a", 1).unwrap();
        world.starts("b", 1).unwrap();
        world.law.on_picture(world.now, &world.picture).unwrap();
    }
}
