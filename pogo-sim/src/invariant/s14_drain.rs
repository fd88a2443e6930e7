//! S14: a leaving member stops all its children, reports what happened to each, and meets its
//! deadline.
//!
//! Time during a pause does not count, and a member that is never healed is exempt. The result may
//! omit a child that a client changes or stops during the drain.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use pogo_core::{
    id::{ChildId, MemberName},
    spec::Restart,
    time::Timestamp,
};

use super::{Allowance, Counted, Law, Ledger, Violation};
use crate::{
    observed_state::{Instance, Picture},
    oracle::Oracle,
    trace_event::Fact,
};

/// The time allowed after the last child exits, for final writes and the leave itself.
const FINAL_WRITES: Duration = Duration::from_secs(7);

/// A member that is draining or shutting down.
#[derive(Debug)]
struct Leaver {
    since: Timestamp,
    until: Timestamp,
    /// The children that it ran when it began to leave and that no client has changed since.
    ran: BTreeSet<ChildId>,
}

#[derive(Debug)]
pub(super) struct Drain {
    ledger: Ledger,
    handover: Duration,
    slack: Duration,
    leavers: BTreeMap<MemberName, Leaver>,
    /// When a stop of each child was last requested or answered. The holder may see it only during
    /// the drain.
    terminated: BTreeMap<ChildId, Timestamp>,
}

impl Drain {
    /// Creates the invariant. A member waits up to `handover` for the final writes of its children.
    pub(super) fn new(handover: Duration, slack: Duration) -> Self {
        Self {
            ledger: Ledger::default(),
            handover,
            slack,
            leavers: BTreeMap::new(),
            terminated: BTreeMap::new(),
        }
    }

    fn begin(
        &mut self,
        now: Timestamp,
        host: &MemberName,
        deadline: Option<Duration>,
        picture: &Picture,
    ) {
        let here: Vec<_> = on(host, picture).filter(|(_, it)| !it.is_blocked()).collect();
        let longest = here.iter().map(|(_, one)| one.plan.grace).max().unwrap_or_default();
        let given = deadline.unwrap_or_default() + longest * 2 + self.handover;
        let until = now + given + FINAL_WRITES + self.slack;
        let alone = here.iter().filter(|(child, one)| {
            picture.of(child).len() == 1 && one.is_running() && one.plan.is_healthy()
        });
        let ran = alone
            .filter(|(_, one)| one.plan.restart == Restart::Permanent)
            .filter(|(child, one)| {
                self.terminated.get(*child).is_none_or(|at| *at + self.slack < one.since)
            })
            .map(|(child, _)| (*child).clone())
            .collect();
        self.leavers.insert(host.clone(), Leaver { since: now, until, ran });
    }

    /// Extends the member's deadline by the time for which it was paused.
    fn resume(&mut self, now: Timestamp, host: &MemberName, picture: &Picture) {
        let paused = picture.hosts.get(host).and_then(|host| host.paused);
        if let (Some(leaver), Some(paused)) = (self.leavers.get_mut(host), paused) {
            leaver.until = leaver.until + now.since(paused.max(leaver.since));
        }
    }

    /// Returns a child that a member should have stopped before it left.
    fn remaining_child<'a>(
        &self,
        host: &'a MemberName,
        picture: &'a Picture,
    ) -> Option<&'a ChildId> {
        self.ledger.count();
        let is_excused = |it: &Instance| {
            self.ledger.accepts(false, Allowance::BlockedInstance.when(it.is_blocked()))
        };
        on(host, picture).find(|(_, it)| !is_excused(it)).map(|(child, _)| child)
    }

    fn check_drained(
        &self,
        host: &MemberName,
        named: [&[ChildId]; 3],
        picture: &Picture,
    ) -> Result<(), Violation> {
        if let Some(child) = self.remaining_child(host, picture) {
            return self
                .broken(Some(child), format_args!("{host} is drained and still runs the child"));
        }
        let Some(leaver) = self.leavers.get(host) else { return Ok(()) };
        let fault =
            Allowance::DrainDuringFault.when(picture.divided || picture.disturbed >= leaver.since);
        let boot = picture.hosts.get(host).map(|host| host.boot);
        let gave_up = |child: &ChildId| {
            let ended = boot.and_then(|boot| picture.ended.get(&(child.clone(), boot)));
            let told = ended.and_then(|it| it.stopping);
            matches!(told, Some("moving" | "draining" | "supervisor stopped"))
        };
        let named = named.concat();

        let is_ending = |child: &ChildId| {
            picture.open.values().flatten().any(|(id, wanted)| id == child && wanted.is_none())
        };
        let is_accounted_for = |child| {
            self.ledger.accepts(
                named.contains(child),
                fault | Allowance::EndedChild.when(is_ending(child)),
            )
        };
        match leaver.ran.iter().find(|child| gave_up(child) && !is_accounted_for(child)) {
            Some(child) => self.broken(
                Some(child),
                format_args!("{host} omitted the child from its drain result"),
            ),
            None => Ok(()),
        }
    }
}

impl Counted for Drain {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for Drain {
    fn name(&self) -> &'static str {
        "S14 drain"
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        let changes = picture.changes_by(fact);
        if self.leavers.is_empty() && changes.is_empty() && !matches!(fact, Fact::Leaving { .. }) {
            return Ok(());
        }
        match fact {
            Fact::Leaving { host, deadline } => self.begin(now, host, *deadline, picture),
            Fact::Asked { .. } | Fact::Replied { .. } => {
                let ended = changes.iter().filter(|(_, wanted)| wanted.is_none());
                self.terminated.extend(ended.map(|(child, _)| (child.clone(), now)));
                let is_new = matches!(fact, Fact::Asked { .. });
                for (child, _) in changes.iter().filter(|(_, wanted)| is_new || wanted.is_none()) {
                    for leaver in self.leavers.values_mut() {
                        leaver.ran.remove(child);
                    }
                }
            }
            Fact::Crashed { host, .. } | Fact::Abandoned { host, .. } => {
                self.leavers.remove(host);
            }
            Fact::Resumed { host } => self.resume(now, host, picture),
            Fact::Drained { host, moved, stopped, left_behind } => {
                return self.check_drained(host, [moved, stopped, left_behind], picture);
            }
            Fact::Stopped { host } => {
                self.leavers.remove(host);
                if let Some(child) = self.remaining_child(host, picture) {
                    return self.broken(
                        Some(child),
                        format_args!("{host} left while the child was running"),
                    );
                }
            }
            _ => {}
        }
        let is_paused =
            |host: &MemberName| picture.hosts.get(host).is_some_and(|host| host.paused.is_some());
        let overdue = |(host, leaver): &(&_, &Leaver)| leaver.until < now && !is_paused(host);
        match self.leavers.iter().find(overdue) {
            Some((host, leaver)) => {
                self.broken(None, format_args!("{host} has been leaving since {:?}", leaver.since))
            }
            None => Ok(()),
        }
    }

    fn may_rest(&mut self, _: Timestamp, picture: &Picture, _: &Oracle) -> Result<(), Violation> {
        match picture.hosts.iter().find(|(_, host)| host.leaving) {
            Some((name, _)) => self.broken(None, format_args!("{name} has not finished leaving")),
            None => Ok(()),
        }
    }
}

/// Returns the instances on a member.
fn on<'a>(
    host: &'a MemberName,
    picture: &'a Picture,
) -> impl Iterator<Item = (&'a ChildId, &'a Instance)> {
    let all = picture.instances.iter();
    all.filter_map(move |(child, all)| Some((child, all.iter().find(|one| one.host == *host)?)))
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};

    fn world() -> World<Drain> {
        let law = Drain::new(Duration::from_secs(10), Duration::ZERO);
        let mut world = World::of(law, &["a", "b"]);
        world.starts("a", 1).unwrap();
        world.readies("a", 1).unwrap();
        let deadline = Some(Duration::from_secs(20));
        world.see(&Fact::Leaving { host: name("a"), deadline }).unwrap();
        world
    }

    fn drained(moved: &[ChildId]) -> Fact {
        let moved = moved.to_vec();
        let stopped = Vec::new();
        let left_behind = Vec::new();
        Fact::Drained { host: name("a"), moved, stopped, left_behind }
    }

    #[test]
    fn drained_member_with_a_child_is_a_violation() {
        let mut world = world();
        assert!(world.see(&drained(&[child()])).is_err());
        assert!(world.see(&Fact::Stopped { host: name("a") }).is_err());
        world.exits("a", 1).unwrap();
        world.see(&drained(&[child()])).unwrap();
        world.see(&Fact::Stopped { host: name("a") }).unwrap();
    }

    #[test]
    fn child_missing_from_the_drain_result_is_a_violation() {
        let mut world = world();
        world.stops("a", 1).unwrap();
        world.exits("a", 1).unwrap();
        assert!(world.see(&drained(&[])).is_err());
        world.asks(None).unwrap();
        world.see(&drained(&[])).unwrap();
    }

    #[test]
    fn termination_before_the_drain_exempts_a_child_only_if_still_pending() {
        for (answered, holds) in [(Some(1), false), (Some(4), true), (None, true)] {
            let law = Drain::new(Duration::from_secs(10), Duration::ZERO);
            let mut world = World::of(law, &["a", "b"]);
            world.asks(None).unwrap();
            if answered == Some(1) {
                world.answers().unwrap();
            }
            world.at(2);
            world.starts("a", 1).unwrap();
            world.readies("a", 1).unwrap();
            world.see(&Fact::Leaving { host: name("a"), deadline: None }).unwrap();
            world.stops("a", 1).unwrap();
            world.exits("a", 1).unwrap();
            world.at(4);
            if answered == Some(4) {
                world.answers().unwrap();
            }
            assert_eq!(world.see(&drained(&[])).is_ok(), holds, "{answered:?}");
        }
    }

    #[test]
    fn leave_that_does_not_end_is_a_violation() {
        let mut world = world();
        world.at(30);
        world.see(&Fact::Healed).unwrap();
        world.at(50);
        assert!(world.see(&Fact::Healed).is_err());
        assert!(world.rests().is_err());
    }

    #[test]
    fn paused_time_does_not_count_towards_the_leave_deadline() {
        let mut world = world();
        world.at(20);
        world.see(&Fact::Paused { host: name("a") }).unwrap();
        world.at(60);
        world.see(&Fact::Healed).unwrap();
        world.see(&Fact::Resumed { host: name("a") }).unwrap();
        world.at(70);
        world.see(&Fact::Healed).unwrap();
        world.at(90);
        assert!(world.see(&Fact::Healed).is_err());
    }

    #[test]
    fn abandoned_member_has_no_drain_deadline() {
        let mut world = world();
        world.see(&Fact::Abandoned { host: name("a"), how: "paused" }).unwrap();
        world.at(90);
        world.see(&Fact::Healed).unwrap();
        world.rests().unwrap();
    }
}
