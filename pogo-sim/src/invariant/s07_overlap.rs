//! S7: a second instance of a child begins only where the two members' views explain it.
//!
//! Either one of them does not see the other at that moment, or saw it come back while the start or
//! the report of it was under way, or the starter gained a member, the
//! views do not agree yet (or nobody can know: the feed is slow, the cluster divided), and the time for views to settle ran
//! out (R6). Where nothing has gone
//! wrong for longer than it takes to notice, nothing explains it: planned joins, leaves and drains
//! stop the old instance first (R7). Only a request that may take longer than views have to settle does then.
//!
//! A member without a session is seen by nobody, and an evicted one joins again only once its strict
//! children have ended (R15): that is trouble for as long as it takes. One that is refused its name as it
//! joins again may stay so for ever; it has told its instances to stop (R13), and nobody can wait for
//! the end of one that does not heed that. One that it has not told to stop breaks the law.
//!
//! A restart in place begins nothing: where there were two before, R8 settles it. Nor does what a
//! child asks for whose successor is to start before it stops (R7), nor the move of one of two to a
//! member that cannot have heard of the other.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::{id::BootId, time::Timestamp};

use super::{Law, Violation, knowledge::Knowledge};
use crate::{
    fact::{Fact, Started},
    picture::{Instance, Picture},
};

#[derive(Debug)]
pub(super) struct Overlap {
    view_settle: Duration,
    knowledge: Knowledge,
    /// How long a request takes to the backend at most.
    way: Duration,
    /// Who was evicted, and when it first had an answer to a join after that.
    evicted: BTreeMap<BootId, Timestamp>,
}

impl Overlap {
    /// Creates the invariant for members that wait at most `view_settle` for their views to agree.
    pub(super) fn new(view_settle: Duration, knowledge: Knowledge) -> Self {
        Self { view_settle, knowledge, way: Duration::ZERO, evicted: BTreeMap::new() }
    }

    /// The same where a request may take so long to the backend.
    pub(super) fn asking_within(self, way: Duration) -> Self {
        Self { way, ..self }
    }

    fn is_explained(
        &self,
        now: Timestamp,
        started: &Started,
        other: &Instance,
        picture: &Picture,
    ) -> bool {
        let (Some(newer), Some(older)) =
            (picture.hosts.get(&started.host), picture.hosts.get(&other.host))
        else {
            return false;
        };
        let is_refused = !older.joined && other.stopping.is_some();
        if is_refused || picture.is_restart(&started.child, started.boot) {
            return true;
        }
        // There and back again, and the wait for a publish that was under way: views that need not
        // agree for any time at all settle before anybody can have heard of them.
        let slow = picture.delay * 3 >= self.view_settle;
        let late = newer.starts_late_by(now);
        let on_its_way = self.knowledge.delivery(started.boot, now, picture);
        let is_recovering = !self.knowledge.is_detected(picture.disturbed, now, picture);
        let trouble = !self.knowledge.is_stable_since(now, picture)
            || slow
            || self.evicted.get(&other.boot).is_some_and(|until| now <= *until + on_its_way);

        let in_view = older.view.get(&started.boot).copied().unwrap_or_default();
        let met = newer.gained.max(older.gained).max(in_view);
        let just_met = now <= met + on_its_way;
        // Whose cordon was taken back is its children's owner before the others know.
        let cordoned = [&started.host, &other.host];
        let cordoned = cordoned.iter().filter_map(|host| picture.cordoned.get(*host)).max();
        let cordoned = cordoned.copied().unwrap_or_default();
        let due = newer.gained.max(cordoned) + self.view_settle;
        // What went wrong may hold up a start that was decided before the two could agree. It gives way only to
        // what is known to run its own version, or a newer one (R8).
        let decided = now.earlier_by(started.decided);
        let is_unheard =
            |at| !self.knowledge.must_know(started.boot, (other.boot, at), now, picture);
        let goes_on = other.ready.is_none_or(is_unheard)
            || other.stamp < started.record.map(|(stamp, _)| stamp);
        let is_held_up = goes_on
            && decided + on_its_way < now
            && decided <= met.max(cordoned) + self.view_settle + on_its_way;
        let just_due = (slow || !late.is_zero() || picture.divided) && now <= due + on_its_way;
        let apart = !newer.view.keys().eq(older.view.keys());
        // The other began before it knew of the starter, who was cut off then and only now catches up.
        let catches_up = (newer.gained..=in_view).contains(&other.held) && is_recovering;
        // The starter's clock measured that, and clocks differ a little.
        let drift = self.view_settle / 50;
        let ran_out = now + drift >= due && (apart || just_due || catches_up);
        // It may begin what it had prepared, whoever owns that by now: on the other side of a division the
        // owner has, perhaps, and nobody can have heard of it (R23).
        let keeps = !self.knowledge.is_connected_since(now, picture)
            && [&started.host, &other.host].iter().any(|it| picture.cordoned.contains_key(*it));
        // What either of them published was still on its way when the time had run out.
        let is_outrun = self.way + picture.delay * 3 >= self.view_settle
            && now <= due + on_its_way
            && due <= decided + drift
            && due <= other.since + on_its_way
            && other.stopping != Some("moving");
        // Later the starter would have heard of it, or noticed the division.
        let is_handed_on = is_unheard(other.since)
            && !self.knowledge.is_detected(other.since, now, picture)
            && is_passed_on_beside(now, started, other, picture, on_its_way);
        let is_apart = keeps
            || is_handed_on
            || just_met
            || is_held_up
            || !newer.sees_member(other.boot)
            || !older.sees_member(started.boot)
            || ran_out;
        is_outrun || (trouble && is_apart)
    }
}

/// Whether a third member stopped its instance just now to go on elsewhere, when `other` was there already.
fn is_passed_on_beside(
    now: Timestamp,
    started: &Started,
    other: &Instance,
    picture: &Picture,
    way: Duration,
) -> bool {
    let Some(last) = picture.last.get(&started.child) else { return false };
    ![other.boot, started.boot].contains(&last.boot)
        && matches!(last.stopping, Some("moving" | "replaced" | "supervisor stopped"))
        && last.told.is_some_and(|at| other.since <= at && now <= at + last.plan.grace + way)
}

impl Law for Overlap {
    fn name(&self) -> &'static str {
        "S7 overlap only when allowed"
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        self.knowledge.record(now, fact, picture);
        let boot = || picture.hosts.get(fact.host()?).map(|host| host.boot);
        if matches!(fact, Fact::Evicted { .. }) {
            self.evicted.extend(boot().map(|boot| (boot, Timestamp::MAX)));
        } else if matches!(fact, Fact::Joined { .. } | Fact::Refused { .. })
            && let Some(until) = boot().and_then(|boot| self.evicted.get_mut(&boot))
        {
            *until = now.min(*until);
        }
        let Fact::Started(started) = fact else { return Ok(()) };
        for other in picture.of(&started.child) {
            let relieves = started.plan.start_first && other.is_running();
            if other.host != started.host
                && !relieves
                && !self.is_explained(now, started, other, picture)
            {
                return self.broken(
                    Some(&started.child),
                    format_args!("started on {} while {} has it", started.host, other.host),
                );
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::handmade::*, *};

    fn world() -> World<Overlap> {
        let law = Overlap::new(Duration::from_secs(1), knowledge(0, 10));
        World::of(law, &["a", "b", "c"])
    }

    #[test]
    fn overlap_in_a_calm_cluster_breaks_it() {
        let mut world = world();
        world.at(20);
        world.starts("a", 1).unwrap();
        assert!(world.starts("b", 1).is_err());
        world.stops("a", 1).unwrap();
        assert!(world.starts("b", 1).is_err(), "the old one has not ended");
        world.exits("a", 1).unwrap();
        world.starts("b", 1).unwrap();
    }

    #[test]
    fn successor_starts_beside_one_that_runs_where_the_child_asks_for_it() {
        let mut world = world();
        world.at(20);
        let begins = |host: &str| {
            let mut started = World::<Overlap>::start_of(host, 1);
            started.plan.start_first = true;
            Fact::Started(started)
        };
        world.see(&begins("a")).unwrap();
        assert!(world.see(&begins("b")).is_err(), "it is not ready");
        world.readies("a", 1).unwrap();
        world.see(&begins("b")).unwrap();
    }

    #[test]
    fn division_explains_it_only_once_noticed() {
        let mut world = world();
        world.starts("a", 1).unwrap();
        world.see(&Fact::Cut(Vec::new())).unwrap();
        world.at(3);
        assert!(world.starts("b", 1).is_err());
        world.loses("b", "a");
        world.starts("b", 1).unwrap();
    }

    #[test]
    fn one_of_two_moves_on_while_a_division_is_not_noticed() {
        for (stopped_at, taken_at, holds) in [(3, 3, true), (3, 9, false), (30, 30, false)] {
            let mut world = world();
            world.starts("a", 1).unwrap();
            world.see(&Fact::Cut(Vec::new())).unwrap();
            world.at(3);
            world.loses("b", "a");
            world.starts("b", 1).unwrap();
            world.at(stopped_at);
            world.stops("a", 1).unwrap();
            world.exits("a", 1).unwrap();
            world.at(taken_at);
            assert_eq!(world.starts("c", 1).is_ok(), holds);
        }
    }

    #[test]
    fn eviction_explains_it_until_the_member_has_tried_to_join_again() {
        let mut world = world();
        world.starts("a", 1).unwrap();
        world.see(&Fact::Evicted { host: name("a") }).unwrap();
        world.loses("b", "a");
        world.at(30);
        world.starts("b", 1).unwrap();
        world.exits("b", 1).unwrap();
        world.see(&Fact::Refused { host: name("a"), why: String::new() }).unwrap();
        world.loses("c", "a");
        world.at(31);
        assert!(world.starts("c", 1).is_err());
    }

    /// The taker's time for views to settle was none at all (random clusters, seed 1441).
    #[test]
    fn views_that_need_not_settle_explain_it_while_a_member_is_new() {
        for (settle, is_legal) in [(0, true), (1, false)] {
            let settle = Duration::from_secs(settle);
            let law = Overlap::new(settle, knowledge(2, 10));
            let mut world = World::of(law, &["a", "b"]);
            world.starts("a", 1).unwrap();
            world.at(30);
            assert!(world.starts("b", 1).is_err(), "all have long agreed");
            world.boots("c");
            for host in ["a", "b"] {
                world.sees(host, "c");
                world.sees("c", host);
            }
            for host in ["a", "b", "c"] {
                world.views(host, &["a", "b", "c"]);
            }
            world.at(31);
            assert_eq!(world.starts("b", 1).is_ok(), is_legal);
        }
    }

    /// A slow member took up that it may own children again, and what others started meanwhile
    /// reached it as late (random clusters, seed 1968).
    #[test]
    fn slow_member_starts_later_by_what_it_is_late() {
        let by = Duration::from_secs(1);
        for (second, is_legal) in [(33, true), (34, false)] {
            let law = Overlap::new(Duration::ZERO, knowledge(0, 10));
            let mut world = World::of(law, &["a", "b"]);
            world.see(&Fact::Slowed { host: name("b"), by }).unwrap();
            world.at(30);
            world.see(&Fact::Cordon(name("b"))).unwrap();
            world.starts("a", 1).unwrap();
            world.at(second);
            assert_eq!(world.starts("b", 1).is_ok(), is_legal);
        }
    }

    /// The other one was uncordoned, and views need not settle for any time (random clusters on a
    /// store, seed 441).
    #[test]
    fn slow_member_starts_what_one_that_was_uncordoned_has_started() {
        for (uncordoned, is_legal) in [("a", true), ("c", false)] {
            let law = Overlap::new(Duration::ZERO, knowledge(0, 10));
            let mut world = World::of(law, &["a", "b", "c"]);
            let by = Duration::from_secs(1);
            world.see(&Fact::Slowed { host: name("b"), by }).unwrap();
            world.at(30);
            world.see(&Fact::Cordon(name(uncordoned))).unwrap();
            world.starts("a", 1).unwrap();
            world.at(33);
            assert_eq!(world.starts("b", 1).is_ok(), is_legal);
        }
    }

    /// It blocked its thread, and its member's name had been taken over for good (random clusters over
    /// gossip, seed 1138).
    #[test]
    fn instance_that_does_not_heed_its_stop_is_waited_for_only_where_it_is_seen() {
        for (is_evicted, is_told, is_legal) in
            [(true, true, true), (true, false, false), (false, true, false)]
        {
            let mut world = world();
            world.starts("a", 1).unwrap();
            if is_evicted {
                world.see(&Fact::Evicted { host: name("a") }).unwrap();
            }
            if is_told {
                world.stops("a", 1).unwrap();
            }
            world.at(30);
            assert_eq!(world.starts("b", 1).is_ok(), is_legal);
        }
    }

    #[test]
    fn long_after_the_trouble_nothing_explains_it() {
        let mut world = world();
        world.see(&Fact::Cut(Vec::new())).unwrap();
        world.see(&Fact::Healed).unwrap();
        world.starts("a", 1).unwrap();
        world.loses("b", "a");
        world.at(30);
        assert!(world.starts("b", 1).is_err());
    }

    #[test]
    fn views_that_settled_apart_explain_it() {
        let mut world = world();
        world.starts("a", 1).unwrap();
        world.crashes("c");
        world.views("b", &["a", "b"]);
        world.starts("b", 1).unwrap();
        world.stops("b", 1).unwrap();
        world.exits("b", 1).unwrap();
        world.views("a", &["a", "b"]);
        assert!(world.starts("b", 2).is_err());
    }

    #[test]
    fn feed_is_slow_until_what_was_on_its_way_is_answered() {
        let mut world = world();
        world.see(&Fact::Delayed(Duration::from_secs(2))).unwrap();
        world.see(&Fact::Delayed(Duration::ZERO)).unwrap();
        for (second, delay) in [(4, 2), (5, 0)] {
            world.at(second);
            world.sees("a", "b");
            assert_eq!(world.picture.delay, Duration::from_secs(delay));
        }
    }

    #[test]
    fn way_that_outlasts_the_settling_explains_it_once_that_has_run_out() {
        let second = Duration::from_secs(1);
        for (way, at, holds) in [(3, 33, true), (3, 31, false), (3, 40, false), (1, 33, false)] {
            let law = Overlap::new(second * 2, knowledge(3, 10)).asking_within(second * way);
            let mut world = World::of(law, &["a"]);
            world.at(30);
            world.boots("b");
            world.sees("b", "a");
            world.starts("a", 1).unwrap();
            world.at(at);
            assert_eq!(world.starts("b", 1).is_ok(), holds, "way of {way} s, at {at} s");
        }
    }

    #[test]
    fn member_that_was_slow_explains_it_until_it_has_caught_up() {
        for (second, holds) in [(33, true), (34, false)] {
            let mut world = world();
            world.starts("a", 1).unwrap();
            world.at(30);
            for by in [Duration::from_secs(1), Duration::ZERO] {
                world.see(&Fact::Slowed { host: name("b"), by }).unwrap();
            }
            world.loses("a", "b");
            world.sees("a", "b");
            world.at(second);
            assert_eq!(world.starts("b", 1).is_ok(), holds, "at {second}");
        }
    }

    #[test]
    fn newcomer_that_was_cut_off_may_start_what_began_meanwhile_only_as_it_catches_up() {
        for (second, holds) in [(5, true), (16, false)] {
            let mut world = world();
            world.boots("d");
            world.sees("d", "a");
            world.views("d", &["a", "d"]);
            world.see(&Fact::Cut(Vec::new())).unwrap();
            world.starts("a", 1).unwrap();
            world.at(2);
            world.sees("a", "d");
            world.views("a", &["a", "d"]);
            world.at(5);
            world.see(&Fact::Healed).unwrap();
            world.at(second);
            assert_eq!(world.starts("d", 1).is_ok(), holds, "at {second}");
        }
    }
}
