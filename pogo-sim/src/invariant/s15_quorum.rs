//! S15: instances of a quorum child never overlap, and the minority side of a partition stops its
//! instances in time (R17).
//!
//! A paused or slow process is exempt, because it cannot stop anything in time. So is a forward
//! clock jump, because quorums assume that clocks run at the same rate. A member whose clock jumps
//! starts the child too early and may hand it on.
//!
//! A minority that still reaches the store learns its size when the other leases expire. A store
//! election renews those leases. No other member can start a child during that time.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use pogo_core::{
    id::{BootId, ChildId, MemberName, RunId},
    spec::Exclusivity,
    time::Timestamp,
};

use super::{Allowance, Allowances, Counted, Law, Ledger, Violation};
use crate::{
    observed_state::{Instance, Picture},
    plan::roles::votes,
    store::ELECTION,
    trace_event::{Fact, Started},
};

#[derive(Debug)]
pub(super) struct Quorum {
    ledger: Ledger,
    window: Duration,
    slack: Duration,
    /// Whether a second process was ever started under an existing member name.
    has_twins: bool,
    /// Until this time, the store may have no leader.
    elected: Timestamp,
    /// When a process last exited, by the number of voters at that time.
    ended_among: BTreeMap<usize, Timestamp>,
    /// The instances on the minority side, ordered by the time they must have exited.
    due: BTreeMap<(Timestamp, ChildId), (BootId, RunId)>,
}

impl Quorum {
    /// Creates the invariant. A probe response is valid for `window`, and `slack` allows for
    /// message delays.
    pub(super) fn new(window: Duration, slack: Duration) -> Self {
        let ended_among = BTreeMap::new();
        let due = BTreeMap::new();
        Self {
            ledger: Ledger::default(),
            window,
            slack,
            has_twins: false,
            elected: Timestamp::ZERO,
            ended_among,
            due,
        }
    }

    /// Returns the reasons why an instance may outlive its quorum.
    fn allowances(&self, one: &Instance, now: Timestamp, picture: &Picture) -> Allowances {
        Allowance::BlockedInstance.when(one.is_blocked())
            | Allowance::StalledProcess.when(picture.is_stalled(&one.host, now, self.lingers(one)))
    }

    /// Returns how long an instance may keep running after its member is isolated.
    fn lingers(&self, one: &Instance) -> Duration {
        self.window + one.plan.grace + self.slack
    }

    /// Returns whether duplicate member names allow two disjoint quorums, now or recently. Members
    /// count names, so they cannot detect this.
    fn are_too_many(&self, one: &Instance, now: Timestamp, picture: &Picture) -> bool {
        let Exclusivity::Quorum { size } = one.exclusivity else { return false };
        let many = 2 * size.get() as usize;
        let were = self.ended_among.range(many..).any(|(_, at)| now <= *at + self.lingers(one));
        self.has_twins && (were || voters(picture) >= many)
    }

    /// Returns whether a recent clock jump explains the overlap. A jump on a third member counts
    /// only if the two members do not see each other.
    fn is_early(
        &self,
        started: &Started,
        one: &Instance,
        now: Timestamp,
        picture: &Picture,
    ) -> bool {
        let are_apart =
            !picture.sees(started.boot, one.boot) || !picture.sees(one.boot, started.boot);
        picture.hosts.iter().any(|(name, host)| {
            (are_apart || *name == started.host || *name == one.host)
                && host.jumped.is_some_and(|at| now <= at + self.lingers(one))
        })
    }

    /// Sets a deadline of one window plus the grace period for each instance on a minority side.
    fn on_cut(&mut self, now: Timestamp, groups: &[BTreeSet<MemberName>], picture: &Picture) {
        self.due.clear();
        let side = |host: &MemberName| groups.iter().position(|group| group.contains(host));
        for (child, one) in
            picture.instances.iter().flat_map(|(id, all)| all.iter().map(move |one| (id, one)))
        {
            let Exclusivity::Quorum { size } = one.exclusivity else { continue };
            let mine = side(&one.host);
            let near =
                picture.hosts.keys().filter(|host| votes(host) && side(host) == mine).count();
            if near < size.get() as usize {
                let within = (self.window + one.plan.grace).mul_f64(1.01) + self.slack;
                self.due
                    .insert((now.max(self.elected) + within, child.clone()), (one.boot, one.run));
            }
        }
    }

    fn check_due(&mut self, now: Timestamp, picture: &Picture) -> Result<(), Violation> {
        while let Some(entry) = self.due.first_entry().filter(|it| it.key().0 < now) {
            let ((_, child), (boot, run)) = entry.remove_entry();
            let mut all = picture.of(&child).iter();
            let Some(one) = all.find(|one| one.boot == boot && one.run == run) else {
                self.ledger.count();
                continue;
            };
            if !self.ledger.accepts(false, self.allowances(one, now, picture)) {
                let host = &one.host;
                return self
                    .broken(Some(&child), format_args!("{host} runs the child without a quorum"));
            }
        }
        Ok(())
    }
}

fn voters(picture: &Picture) -> usize {
    picture.hosts.keys().filter(|it| votes(it)).count()
}

impl Counted for Quorum {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for Quorum {
    fn name(&self) -> &'static str {
        "S15 quorum"
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        self.check_due(now, picture)?;
        match fact {
            Fact::Cut(groups) => self.on_cut(now, groups, picture),
            Fact::Twin { .. } => self.has_twins = true,
            Fact::Crashed { .. } | Fact::Stopped { .. } => {
                self.ended_among.insert(voters(picture), now);
            }
            Fact::Disturbed("the store") => {
                self.elected = now + ELECTION * 2;
                self.due.clear();
            }
            // These events may give the minority its quorum back.
            Fact::Healed
            | Fact::Unlinked { .. }
            | Fact::Linked { .. }
            | Fact::Booted { .. }
            | Fact::Delayed(_)
            | Fact::Disturbed(_) => self.due.clear(),
            Fact::Started(started) if matches!(started.exclusivity, Exclusivity::Quorum { .. }) => {
                self.ledger.count();
                if !votes(&started.host) {
                    let what =
                        format_args!("the child started on {}, which does not vote", started.host);
                    return self.broken(Some(&started.child), what);
                }
                let mut others = picture.of(&started.child).iter();
                let other = others.find(|one| {
                    let allowances = self.allowances(one, now, picture)
                        | Allowance::DuplicateVoter.when(self.are_too_many(one, now, picture))
                        | Allowance::ClockJump.when(self.is_early(started, one, now, picture));
                    matches!(one.exclusivity, Exclusivity::Quorum { .. })
                        && !self.ledger.accepts(false, allowances)
                });
                if let Some(other) = other {
                    let host = &started.host;
                    let there = &other.host;
                    let what = format_args!("the child started on {host} while running on {there}");
                    return self.broken(Some(&started.child), what);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use super::{super::fixture::*, *};

    fn world() -> World<Quorum> {
        let second = Duration::from_secs(1);
        World::of(Quorum::new(second * 5, second), &["a", "b", "c"])
    }

    fn starts(host: &str) -> Fact {
        let mut started = World::<Quorum>::start_of(host, 1);
        started.exclusivity = Exclusivity::Quorum { size: NonZeroU32::new(2).unwrap() };
        Fact::Started(started)
    }

    fn cut(host: &str) -> Fact {
        Fact::Cut(vec![[name(host)].into()])
    }

    #[test]
    fn overlap_is_a_violation() {
        let mut world = world();
        world.see(&starts("a")).unwrap();
        assert!(world.see(&starts("b")).is_err());
        world.see(&Fact::Paused { host: name("a") }).unwrap();
        world.see(&starts("b")).unwrap();
    }

    #[test]
    fn minority_that_does_not_stop_in_time_is_a_violation() {
        let mut world = world();
        world.see(&starts("a")).unwrap();
        world.see(&cut("a")).unwrap();
        world.at(5);
        world.see(&Fact::Evicted { host: name("a") }).unwrap();
        world.at(10);
        assert!(world.see(&Fact::Evicted { host: name("a") }).is_err());
    }

    #[test]
    fn minority_gets_extra_time_for_a_store_election() {
        let mut world = world();
        world.see(&starts("a")).unwrap();
        world.see(&Fact::Disturbed("the store")).unwrap();
        world.see(&cut("a")).unwrap();
        world.at(10);
        world.see(&Fact::Evicted { host: name("a") }).unwrap();
        world.at(14);
        assert!(world.see(&Fact::Evicted { host: name("a") }).is_err());
    }

    #[test]
    fn majority_and_a_quickly_healed_minority_may_keep_running() {
        let mut world = world();
        world.see(&starts("a")).unwrap();
        world.see(&cut("b")).unwrap();
        world.at(20);
        world.see(&cut("a")).unwrap();
        world.at(22);
        world.see(&Fact::Healed).unwrap();
        world.at(50);
        world.see(&Fact::Evicted { host: name("a") }).unwrap();
    }

    #[test]
    fn clock_jump_on_either_member_allows_an_overlap_for_a_window_plus_grace_period() {
        for (jumps, second, holds) in
            [("a", 2, true), ("b", 2, true), ("c", 2, false), ("a", 30, false)]
        {
            let mut world = world();
            world.see(&Fact::Jumped { host: name(jumps), by: Duration::from_secs(4) }).unwrap();
            world.see(&starts("a")).unwrap();
            world.at(second);
            assert_eq!(world.see(&starts("b")).is_ok(), holds, "{jumps} at {second}");
        }
    }

    #[test]
    fn child_started_early_by_a_clock_jump_may_be_handed_over() {
        for (second, holds) in [(3, true), (30, false)] {
            let mut world = world();
            world.see(&starts("a")).unwrap();
            world.see(&Fact::Jumped { host: name("b"), by: Duration::from_secs(4) }).unwrap();
            world.loses("c", "a");
            world.at(second);
            assert_eq!(world.see(&starts("c")).is_ok(), holds, "at {second}");
        }
    }

    #[test]
    fn duplicate_member_that_has_just_ended_still_counts() {
        for (second, holds) in [(3, true), (30, false)] {
            let mut world = world();
            world.law.has_twins = true;
            world.boots("d");
            world.see(&starts("a")).unwrap();
            world.crashes("d");
            world.at(second);
            assert_eq!(world.see(&starts("b")).is_ok(), holds, "at {second}");
        }
    }
}
