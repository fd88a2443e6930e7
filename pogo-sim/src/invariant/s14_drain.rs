//! S14: a leaving member stops all its children, reports what happened to each, and meets its
//! deadline.
//!
//! The result must list each child that was running when the drain began, and that the drain has stopped.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::{
    id::{ChildId, MemberName},
    time::Timestamp,
};

use super::{Allowance, Allowances, Counted, Law, Ledger, Violation};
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
    /// The total length of its completed pauses since it began to leave.
    paused_for: Duration,
    /// Whether a pause has already been counted as the reason for missing `until`.
    is_excused: bool,
    /// The children that it ran when it began to leave, with the reasons why the result may omit each.
    ran: BTreeMap<ChildId, Allowances>,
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
        let mut ran = BTreeMap::new();
        for (child, one) in here.into_iter().filter(|(_, one)| one.is_running()) {
            let is_stopped =
                self.terminated.get(child).is_some_and(|at| *at + self.slack >= one.since);
            let may_end = is_stopped || one.plan.may_complete();
            ran.insert(child.clone(), Allowance::EndedChild.when(may_end));
        }
        let leaver =
            Leaver { since: now, until, paused_for: Duration::ZERO, is_excused: false, ran };
        self.leavers.insert(host.clone(), leaver);
    }

    /// Records the length of a pause that has just ended.
    fn resume(&mut self, now: Timestamp, host: &MemberName, picture: &Picture) {
        let Some(leaver) = self.leavers.get_mut(host) else { return };
        let Some(paused) = picture.hosts.get(host).and_then(|host| host.paused) else { return };
        leaver.paused_for += now.since(paused.max(leaver.since));
    }

    /// Applies an allowance to `child` in the result of each drain in progress.
    fn allow(&mut self, child: &ChildId, allowance: Allowance) {
        for allowances in self.leavers.values_mut().filter_map(|it| it.ran.get_mut(child)) {
            allowances.insert(allowance);
        }
    }

    /// Checks that no member has exceeded its deadline by more than the length of its pauses.
    fn check_deadlines(&mut self, now: Timestamp, picture: &Picture) -> Result<(), Violation> {
        for (host, leaver) in self.leavers.iter_mut().filter(|(_, it)| it.until < now) {
            let is_paused = picture.hosts.get(host).is_some_and(|it| it.paused.is_some());
            let is_stalled = is_paused || now <= leaver.until + leaver.paused_for;
            if is_stalled && leaver.is_excused {
                continue;
            }
            if !self.ledger.accepts(false, Allowance::StalledProcess.when(is_stalled)) {
                let what = format!("{host} has been leaving since {:?}", leaver.since);
                return self.broken(None, format_args!("{what}"));
            }
            leaver.is_excused = true;
        }
        Ok(())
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
        for (child, earlier) in leaver.ran.iter().filter(|(child, _)| gave_up(child)) {
            let allowances = *earlier | fault | Allowance::EndedChild.when(is_ending(child));
            if !self.ledger.accepts(named.contains(child), allowances) {
                let what = format_args!("{host} omitted the child from its drain result");
                return self.broken(Some(child), what);
            }
        }
        Ok(())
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
                for (child, wanted) in changes {
                    if wanted.is_none() {
                        self.terminated.insert(child.clone(), now);
                        self.allow(child, Allowance::EndedChild);
                    } else if matches!(fact, Fact::Asked { .. }) {
                        self.allow(child, Allowance::ChangedDuringDrain);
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
        self.check_deadlines(now, picture)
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
