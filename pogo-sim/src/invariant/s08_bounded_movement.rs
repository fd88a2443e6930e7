//! S8: a child moves only because a view or a cordon changed, or a member rejected it.
//!
//! A join moves children only to the new member. A leave moves children only from the leaving
//! member. In steady state, no child moves.
//!
//! A load bound or a group also moves a child that its holder offers (R21). A member makes no more offers than the
//! imbalance that it knows requires. L9 checks the result of those moves, and L5 that they end.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use pogo_core::{
    id::{BootId, ChildId, MemberName},
    membership::MemberStatus,
    record::{Stage, Stamp},
    spec::Exclusivity,
    time::Timestamp,
};

use super::{
    Allowance, Counted, Law, Ledger, Violation,
    knowledge::Knowledge,
    rebalancing::{Offers, needless_offer},
};
use crate::{
    observation::Observation,
    observed_state::{Host, Instance, Picture},
    plan::Options,
    plan::roles::votes,
    trace_event::{Fact, Started},
};

#[derive(Debug)]
pub(super) struct BoundedMovement {
    ledger: Ledger,
    knowledge: Knowledge,
    window: Duration,
    quarantine: Duration,
    release: Duration,
    /// When a member last rejected each child (R31).
    rejected: BTreeMap<ChildId, Timestamp>,
    /// When a change of each child was last requested or answered.
    changed: BTreeMap<ChildId, Timestamp>,
    /// When a leave last reduced the cluster to each number of members.
    shrunk: BTreeMap<usize, Timestamp>,
    /// When each member last lost its quorum just after another one had joined.
    fenced: BTreeMap<MemberName, Timestamp>,
    /// The members that a client has asked to forget.
    forgotten: BTreeSet<MemberName>,
    offers: Offers,
    /// When each child last had duplicates, and since when their members had held it.
    duplicates: BTreeMap<ChildId, (Timestamp, Timestamp)>,
    options: Options,
}

impl BoundedMovement {
    /// Creates the invariant. A start waits until peers have its report, which takes up to two
    /// detection windows if they do not respond (R11). A quarantine lasts for `quarantine`.
    pub(super) fn new(knowledge: Knowledge, window: Duration, quarantine: Duration) -> Self {
        Self {
            ledger: Ledger::default(),
            knowledge,
            window,
            quarantine,
            release: Duration::ZERO,
            rejected: BTreeMap::new(),
            changed: BTreeMap::new(),
            shrunk: BTreeMap::new(),
            fenced: BTreeMap::new(),
            forgotten: BTreeSet::new(),
            offers: Offers::default(),
            duplicates: BTreeMap::new(),
            options: Options::default(),
        }
    }

    /// Sets how long a released child stays reserved for its successor.
    pub(super) fn with_handover_timeout(self, release: Duration) -> Self {
        Self { release, ..self }
    }

    /// Sets the load bound and the groups.
    pub(super) fn with_balancing(self, options: Options) -> Self {
        Self { options, ..self }
    }

    /// Returns the longest time for a move: the cordon, view, handover request and release each
    /// take one message.
    fn in_flight(&self, picture: &Picture) -> Duration {
        self.knowledge.round_trips(2, picture)
    }

    /// Returns whether the starter cannot have been the owner when it decided to start the child.
    fn is_not_owner(&self, now: Timestamp, started: &Started, picture: &Picture) -> bool {
        let Some(host) = picture.hosts.get(&started.host) else { return true };
        let mut in_flight = self.in_flight(picture);
        let last_gain = host.view.values().max().copied().unwrap_or_default();
        if !self.knowledge.is_stable_since(now.earlier_by(self.window), picture) {
            in_flight += self.window * 2;
        }
        // A cordoned member keeps a quarantined child and retries it when the quarantine ends (R11,
        // R23).
        let has_failed =
            picture.failures.contains_key(&started.child) || outlived_its_holder(started, picture);
        if picture.cordoned.contains_key(&started.host) && has_failed {
            in_flight += self.quarantine;
        }
        // The start may wait for an earlier release to expire, if its author missed the takeover
        // (R7).
        let stopped = picture.last.get(&started.child).and_then(|last| last.told);
        if stopped.is_some_and(|at| {
            !self.knowledge.is_detected(picture.disturbed + self.window, at, picture)
        }) {
            in_flight += self.release;
        }
        // If all members are cordoned or leaving by now, a stuck child still goes to its original
        // target (R7, R23).
        let was_stuck = picture
            .last
            .get(&started.child)
            .is_some_and(|last| last.stuck && last.stopping == Some("moving"));
        let is_closed = |(name, host): (&MemberName, &Host)| {
            host.leaving || picture.cordoned.contains_key(name)
        };
        let is_due = was_stuck && picture.hosts.iter().all(is_closed);
        let decided = stopped.filter(|_| is_due).unwrap_or_else(|| now.earlier_by(started.decided));
        decided > last_gain.max(last_cordon(picture)) + in_flight
    }

    /// Returns whether a failed instance may have left an orphan. That needs a fault, a lost quorum (R17), or a new spec
    /// that its member has seen before the starter (R21).
    fn may_be_dropped(&self, child: &ChildId, last: &Instance, picture: &Picture) -> bool {
        let was_below = |size| self.shrunk.range(..size as usize).any(|(_, at)| *at >= last.held);
        let was_fenced = self.fenced.get(&last.host).is_some_and(|at| *at >= last.held);

        !self.knowledge.is_stable_since(last.held, picture)
            || matches!(last.exclusivity, Exclusivity::Quorum { size } if was_below(size.get()) || was_fenced)
            || self.changed.get(child).is_some_and(|at| *at >= last.since)
    }

    /// Records the quorums that a leaving member takes with it, and the offers that a partition delays.
    fn track_leaves(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) {
        if let Fact::Stopped { host } = fact {
            // A forgotten member counts towards no quorum (R17).
            let others = picture.hosts.iter().filter(|(name, it)| *name != host && it.synced);
            let voters = others.filter(|(name, _)| votes(name) && !self.forgotten.contains(*name));
            self.shrunk.insert(voters.count(), now);
            // A leaving holder offers its children (R21). A partition can delay that offer until another member has started one.
            for (child, _) in picture.last.iter().filter(|(_, it)| it.host == *host) {
                if !self.knowledge.is_connected_since(now, picture) && self.options.balances(child)
                {
                    self.offers.insert(child, now);
                }
            }
        }

        // The offers of a leaving member also arrive late if it returns from a partition before it exits.
        if let Fact::Sees { host, boot, status: Some(MemberStatus::Draining), .. } = fact
            && picture.hosts.get(host).is_some_and(|observer| !observer.sees_member(*boot))
        {
            for (child, _) in picture.ended.keys().filter(|(_, holder)| holder == boot) {
                if self.options.balances(child) {
                    self.offers.insert(child, now);
                }
            }
        }
    }

    fn is_explained(&self, started: &Started, last: &Instance, picture: &Picture) -> bool {
        if started.record.map(|(stamp, _)| stamp) != last.stamp {
            return true;
        }
        // The offer may be that of a duplicate.
        let overlap = self.duplicates.get(&started.child).filter(|(at, _)| *at >= last.since);
        if self.offers.has_since(&started.child, overlap.map_or(last.held, |(_, held)| *held)) {
            return true;
        }
        let Some(from) = picture.hosts.get(&last.host) else { return true };
        let Some(to) = picture.hosts.get(&started.host) else { return false };
        let gives_up =
            from.boot != last.boot || from.leaving || !from.view.contains_key(&last.boot);
        gives_up
            || self.rejected.get(&started.child).is_some_and(|at| *at >= last.held)
            || last_cordon(picture) + self.in_flight(picture) >= last.held
            || self.gained_since(from, started.boot, last, picture)
            || self.gained_since(to, last.boot, last, picture)
    }

    /// Returns whether `other` is missing from the view of `host`, or entered it after `last` was
    /// placed.
    fn gained_since(&self, host: &Host, other: BootId, last: &Instance, picture: &Picture) -> bool {
        let in_flight = self.in_flight(picture);
        host.view.get(&other).is_none_or(|since| *since + in_flight >= last.held)
    }
}

impl Counted for BoundedMovement {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for BoundedMovement {
    fn name(&self) -> &'static str {
        "S8 bounded movement"
    }

    fn on_observation(
        &mut self,
        now: Timestamp,
        observation: &Observation,
        _: &Picture,
    ) -> Result<(), Violation> {
        if let Observation::Rejected(_, child) = observation {
            self.rejected.insert(child.clone(), now);
        } else if let Observation::ForgetRequested(member) = observation {
            self.forgotten.insert(member.clone());
        }
        self.offers.observe(now, observation);
        if let Observation::Rebalanced(pass) = observation
            && let Some(child) = needless_offer(pass, &self.options)
        {
            return self
                .broken(Some(child), format_args!("no imbalance requires this offer: {pass:?}"));
        }
        Ok(())
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        self.changed.extend(picture.changes_by(fact).iter().map(|(child, _)| (child.clone(), now)));
        // A voter that has just joined does not count until it has answered a probe (R17).
        if let Fact::StopAsked { host, reason: "ownership lost", .. } = fact
            && picture.hosts.get(host).is_some_and(|it| it.gained + self.window >= now)
        {
            self.fenced.insert(host.clone(), now);
        }
        self.track_leaves(now, fact, picture);
        if let Fact::Exited { child, .. } = fact
            && let [first, second, ..] = picture.of(child)
        {
            self.duplicates.insert(child.clone(), (now, first.held.min(second.held)));
        }
        let Fact::Started(started) = fact else { return Ok(()) };
        let child = Some(&started.child);
        let last = picture.last.get(&started.child);
        // A state that is too large to store keeps the child on its member, also if a resume overtakes a pause (R30).
        let is_retained = |it: &Instance| {
            it.boot == started.boot && it.plan.huge && it.stopping == Some("paused")
        };
        let restarts = Allowance::RestartInPlace
            .when(picture.is_restart(&started.child, started.boot))
            | Allowance::UnstoredState
                .when(started.inherited.is_some() && last.is_some_and(is_retained));
        let is_reserved = |(stamp, _): (Stamp, bool)| stamp.stage == Stage::Spent(started.boot);
        let allowances = restarts
            | Allowance::TemporaryChild.when(started.record.is_some_and(is_reserved))
            | Allowance::FormerOwner.when(!self.is_not_owner(now, started, picture));
        let host = &started.host;
        if !self.ledger.accepts(started.owned, allowances) {
            return self.broken(child, format_args!("{host} started a child that it does not own"));
        }
        let Some(last) = last.filter(|it| it.host != *host) else { return Ok(()) };
        let is_orphan = match last.stopping {
            Some(reason) => reason != "moving",
            None => self.may_be_dropped(&started.child, last, picture),
        };
        let orphan =
            Allowance::BalancedOrphan.when(is_orphan && self.options.balances(&started.child));
        if self.ledger.accepts(self.is_explained(started, last, picture), restarts | orphan) {
            return Ok(());
        }
        let from = &last.host;
        self.broken(
            child,
            format_args!("the child moved from {from} to {host} without a view change"),
        )
    }
}

/// Returns whether the process that last ran the child has exited.
fn outlived_its_holder(started: &Started, picture: &Picture) -> bool {
    let last = picture.last.get(&started.child);
    last.is_some_and(|it| picture.hosts.get(&it.host).is_none_or(|host| host.boot != it.boot))
}

/// Returns when any cordon last changed.
fn last_cordon(picture: &Picture) -> Timestamp {
    picture.cordoned.values().max().copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};

    fn law() -> BoundedMovement {
        let second = Duration::from_secs(1);
        BoundedMovement::new(knowledge(5, 5), second * 5, second * 120)
    }

    fn world() -> World<BoundedMovement> {
        World::of(law(), &["a", "b"])
    }

    #[test]
    fn move_between_old_members_is_a_violation() {
        let mut world = world();
        world.at(10);
        world.starts("a", 1).unwrap();
        world.at(20);
        world.boots("c");
        world.views("a", &["a", "b", "c"]);
        world.views("b", &["a", "b", "c"]);
        world.exits("a", 1).unwrap();
        assert!(world.starts("b", 1).is_err());
        world.starts("c", 1).unwrap();
    }

    #[test]
    fn children_may_move_from_a_leaving_or_crashed_member() {
        let mut world = world();
        world.starts("a", 1).unwrap();
        world.see(&Fact::Leaving { host: name("a"), deadline: None }).unwrap();
        world.exits("a", 1).unwrap();
        world.starts("b", 1).unwrap();
        world.crashes("b");
        world.boots("d");
        world.starts("d", 1).unwrap();
    }

    /// The two sides of a partition take turns retrying a failing child.
    #[test]
    fn retries_on_other_members_do_not_reset_the_holder() {
        let mut world = World::of(law(), &["a", "b", "c"]);
        world.at(10);
        world.starts("a", 1).unwrap();
        world.starts("c", 1).unwrap();
        world.exits("a", 1).unwrap();
        world.at(20);
        world.boots("d");
        for host in ["a", "b", "c"] {
            world.views(host, &["a", "b", "c", "d"]);
        }
        world.exits("c", 1).unwrap();
        world.at(40);
        world.starts("a", 2).unwrap();
        world.exits("a", 2).unwrap();
        world.starts("d", 1).unwrap();
    }

    #[test]
    fn restart_in_place_is_no_move_and_a_new_spec_starts_anywhere() {
        let mut world = world();
        world.starts("a", 1).unwrap();
        world.exits("a", 1).unwrap();
        world.starts("a", 2).unwrap();
        world.exits("a", 2).unwrap();
        let started = World::<BoundedMovement>::start_of("b", 1);
        let record = Some((stamp(6), true));
        world.see(&Fact::Started(Started { record, ..started })).unwrap();
    }

    #[test]
    fn start_by_a_member_that_is_not_the_owner_is_a_violation() {
        let mut world = world();
        let started = World::<BoundedMovement>::start_of("b", 1);
        let stray = Fact::Started(Started { owned: false, ..started });
        world.see(&stray).unwrap();
        world.exits("b", 1).unwrap();
        world.picture.last.clear();
        world.picture.ended.clear();
        world.at(17);
        assert!(world.see(&stray).is_err(), "the view has long been stable");
    }

    #[test]
    fn cordoned_member_may_retry_a_quarantined_child() {
        for (dies, is_legal) in [(true, true), (false, false)] {
            let mut world = world();
            world.starts("a", 1).unwrap();
            if dies {
                world.crashes("a");
            } else {
                world.exits("a", 1).unwrap();
            }
            world.see(&Fact::Cordon(name("b"))).unwrap();
            world.at(100);
            let started = World::<BoundedMovement>::start_of("b", 1);
            let late = Fact::Started(Started { owned: false, ..started });
            assert_eq!(world.see(&late).is_ok(), is_legal);
        }
    }

    /// A strict temporary child may wait a long time for the store's epoch to be set.
    #[test]
    fn temporary_child_may_begin_late_if_its_start_marker_was_written() {
        for (by, is_legal) in [("b", true), ("a", false)] {
            let mut world = world();
            world.at(17);
            let record = Some((Stamp { stage: Stage::Spent(boot(by)), ..stamp(5) }, true));
            let started = World::<BoundedMovement>::start_of("b", 1);
            let late = Fact::Started(Started { owned: false, record, ..started });
            assert_eq!(world.see(&late).is_ok(), is_legal);
        }
    }

    /// The member decided to start before it was cordoned, and no peer acknowledged its report.
    #[test]
    fn start_blocked_by_a_partition_may_begin_late() {
        let mut world = world();
        world.see(&Fact::Cut(Vec::new())).unwrap();
        world.at(12);
        let started = World::<BoundedMovement>::start_of("b", 1);
        let stray = Fact::Started(Started { owned: false, ..started });
        world.see(&stray).unwrap();
        world.exits("b", 1).unwrap();
        world.picture.last.clear();
        world.picture.ended.clear();
        world.at(17);
        assert!(world.see(&stray).is_err(), "an unresponsive peer would have failed by now");
    }

    #[test]
    fn load_bound_explains_a_move_only_after_an_offer() {
        let options = Options { max_load: "1".parse().ok(), ..Options::default() };
        let mut world = World::of(law().with_balancing(options), &["a", "b"]);
        world.at(20);
        world.starts("a", 1).unwrap();
        world.stops("a", 1).unwrap();
        world.exits("a", 1).unwrap();
        assert!(world.starts("b", 1).is_err());
        world.offers("b").unwrap();
        world.starts("b", 1).unwrap();
    }
}
