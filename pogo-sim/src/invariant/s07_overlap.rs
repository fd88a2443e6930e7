//! S7: a second instance of a child starts only if the two members' views explain it.
//!
//! Without faults, joins, leaves and drains stop the old instance first (R7), unless a backend
//! request can take longer than `view_settle`. During or shortly after a fault, an overlap is
//! allowed if:
//! * one member does not see the other, or has just met it and decided on the start before its report arrived; or
//! * the views still differed when `view_settle` expired (R6).
//!
//! No fault explains a start by a member that must have had the report of the other instance when it decided (R6, R8).
//!
//! A balanced available child may also overlap if another member's wait for its recipient's report expired (R21). That
//! wait is `handover_timeout` from the release, or `view_settle` from when the release disappeared. The report must have
//! been delayed by a fault or a slow backend. There is no wait if a partition hides the release.
//!
//! An eviction counts as a fault until the member tries to rejoin, which waits for its strict
//! children to stop (R15). A member whose name is taken may never rejoin. It must ask its instances
//! to stop (R13), but other members cannot wait for them.
//!
//! These are not new overlaps: a restart in place, a start-first handover, and the move of one of
//! two duplicates to a member that cannot know of the other.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::{id::BootId, spec::Exclusivity, time::Timestamp};

use super::{
    Allowance, Allowances, Counted, Law, Ledger, Violation,
    delivered_reports::DeliveredReports,
    knowledge::{Knowledge, all_reachable, sees},
    releases::{Release, Releases},
};
use crate::{
    observation::Observation,
    observed_state::{Host, Instance, Picture},
    trace_event::{Fact, Started},
    transfer::Transfer,
};

#[derive(Debug)]
pub(super) struct Overlap {
    ledger: Ledger,
    view_settle: Duration,
    knowledge: Knowledge,
    /// The longest time for a request to reach the backend.
    way: Duration,
    /// For each evicted process, when its first attempt to rejoin got a response.
    evicted: BTreeMap<BootId, Timestamp>,
    handover_timeout: Duration,
    releases: Releases,
    reports: DeliveredReports,
    /// The process, time and length of each jump of a monotonic clock.
    jumps: Vec<(BootId, Timestamp, Duration)>,
    /// When one process last learned that another was gone.
    losses: BTreeMap<(BootId, BootId), Timestamp>,
    /// When the backend last lost data, which may include reports.
    last_data_loss: Timestamp,
}

impl Overlap {
    /// Creates the invariant for members that wait at most `view_settle` for their views to agree.
    pub(super) fn new(view_settle: Duration, knowledge: Knowledge) -> Self {
        Self {
            ledger: Ledger::default(),
            view_settle,
            knowledge,
            way: Duration::ZERO,
            evicted: BTreeMap::new(),
            handover_timeout: Duration::ZERO,
            releases: Releases::default(),
            reports: DeliveredReports::default(),
            jumps: Vec::new(),
            losses: BTreeMap::new(),
            last_data_loss: Timestamp::ZERO,
        }
    }

    /// Sets the longest time for a request to reach the backend.
    pub(super) fn with_request_latency(self, way: Duration) -> Self {
        Self { way, ..self }
    }

    /// Sets how long a released child stays reserved for its recipient.
    pub(super) fn with_handover_timeout(self, handover_timeout: Duration) -> Self {
        Self { handover_timeout, ..self }
    }

    /// Returns the earliest time at which `owner` can have seen a release disappear, if it can have.
    fn disappearance(
        &self,
        release: Release,
        owner: BootId,
        picture: &Picture,
    ) -> Option<Timestamp> {
        let lost = self.losses.get(&(owner, release.by)).copied();
        let lost = lost.filter(|at| *at >= release.published);
        // A snapshot removes a member without an event.
        let unseen = (!sees(owner, release.by, picture)).then_some(release.published);
        let disappeared = lost.or(unseen).into_iter().chain(release.withdrawn).min()?;

        // The owner's own release counts only if it has expired, which begins the same wait.
        let has_expired = disappeared >= release.published + self.handover_timeout;
        (release.by != owner || has_expired).then_some(disappeared)
    }

    /// Returns whether a timeout was too short for the report of a balanced child's new holder.
    ///
    /// Such a child can move without its hash owner (R21). That owner waits for the report for
    /// `handover_timeout`, or for `view_settle` after the release disappears (R7). It may then
    /// duplicate an available child.
    fn is_successor_report_late(
        &self,
        now: Timestamp,
        started: &Started,
        other: &Instance,
        picture: &Picture,
    ) -> bool {
        let is_in_flight = now <= other.since + self.knowledge.delivery(started.boot, now, picture);
        let is_unknown = is_in_flight
            || !(self.knowledge.must_know(started.boot, other.boot, other.since, now, picture)
                || self.knowledge.is_detected(other.since, now, picture));
        let has_timed_out = |release: Release, owner: BootId| {
            let had_fault = !all_reachable(picture) || picture.disturbed >= release.published;
            let decided =
                if owner == other.boot { other.held } else { now.earlier_by(started.decided) };
            let jumps = self
                .jumps
                .iter()
                .filter(|(boot, at, _)| *boot == owner && *at >= release.published);
            let jumped: Duration = jumps.map(|(.., by)| *by).sum();
            let was_too_short = |since: Timestamp, wait: Duration| {
                let is_slow = self.way + picture.delay * 3 >= wait;
                // The member measures the wait with its own clock, which may drift or jump.
                since + wait <= decided + jumped + (wait + started.decided) / 50
                    && ((is_slow && is_in_flight) || (had_fault && is_unknown))
            };
            // A member cannot wait for a release that a partition hides from it.
            let is_hidden = picture.divided
                && !self.knowledge.must_know(owner, release.by, release.published, now, picture);
            let wait = if is_hidden { Duration::ZERO } else { self.view_settle };
            was_too_short(release.published, self.handover_timeout)
                || self
                    .disappearance(release, owner, picture)
                    .is_some_and(|at| was_too_short(at, wait))
        };
        let is_late_recipient = |boot: BootId, held: Timestamp| {
            // A release explains nothing if its recipient has since taken the child and given it up.
            let earlier = picture.ended.get(&(started.child.clone(), boot));
            let earlier = earlier.map(|it| it.held).filter(|earlier| *earlier < held);
            let owner = if boot == other.boot { started.boot } else { other.boot };
            self.releases
                .addressed_to(boot, &started.child)
                .filter(|it| earlier < Some(it.published) && it.published <= other.since)
                .any(|release| has_timed_out(release, owner))
        };
        // If the release itself is late, the recipient starts after the owner.
        [started.exclusivity, other.exclusivity] == [Exclusivity::Available; 2]
            && (is_late_recipient(other.boot, other.held) || is_late_recipient(started.boot, now))
    }

    /// Returns whether the starter must have had the report of `other` when it decided to start the child.
    fn knows_instance(
        &self,
        now: Timestamp,
        started: &Started,
        other: &Instance,
        picture: &Picture,
    ) -> bool {
        let Some(host) = picture.hosts.get(&started.host) else { return false };
        let Some(ready) = other.ready else { return false };
        // A report disappears with its member's session or with the backend's data, and takes time to return.
        let rejoined = self.evicted.get(&other.boot).copied().unwrap_or_default();
        let published = ready.max(rejoined.min(now)).max(self.last_data_loss).max(host.gained);
        let delivered = self.knowledge.detected_by(published, picture);
        let decided = now.earlier_by(started.decided);
        host.sees_member(other.boot)
            && self.knowledge.must_know(started.boot, other.boot, delivered, decided, picture)
    }

    /// Returns whether a report of `other` had arrived that should have kept the starter from deciding on its start.
    fn had_report(&self, now: Timestamp, started: &Started, other: &Instance) -> bool {
        // The starter measures this time with its own clock, which may drift.
        let decided = now.earlier_by(started.decided + started.decided / 50);

        !started.plan.start_first
            && self.reports.has_arrived(started.boot, &started.child, other, decided)
    }

    /// Returns whether a third member has declared the member of `other` failed, and has forwarded the orphan to a starter
    /// that has no report of that instance yet (R21).
    fn is_forwarded_past(
        &self,
        now: Timestamp,
        started: &Started,
        other: &Instance,
        picture: &Picture,
    ) -> bool {
        let lacks_holder = |boot: BootId| {
            picture.hosts.values().any(|host| host.boot == boot && !host.sees_member(other.boot))
        };
        let mut releases = self.releases.addressed_to(started.boot, &started.child);

        !self.had_report(now, started, other)
            && releases.any(|release| release.withdrawn.is_none() && lacks_holder(release.by))
    }

    /// Returns the reasons why the child may start while `other` exists.
    fn allowances(
        &self,
        now: Timestamp,
        started: &Started,
        other: &Instance,
        picture: &Picture,
    ) -> Allowances {
        let (Some(newer), Some(older)) =
            (picture.hosts.get(&started.host), picture.hosts.get(&other.host))
        else {
            return Allowances::NONE;
        };
        // A start-first successor does not wait for the instance that it knows.
        let must_wait =
            !started.plan.start_first && self.knows_instance(now, started, other, picture);
        Allowance::StartFirst.when(started.plan.start_first && other.is_running())
            | Allowance::RestartInPlace.when(picture.is_restart(&started.child, started.boot))
            | Allowance::NameLost.when(!older.joined && other.stopping.is_some())
            | Allowance::LateRecipientReport
                .when(self.is_successor_report_late(now, started, other, picture))
            | self.view_allowances(now, started, newer, other, older, picture).when(!must_wait)
    }

    /// Returns the reasons why the starter `newer` and the holder `older` may both consider the child theirs.
    fn view_allowances(
        &self,
        now: Timestamp,
        started: &Started,
        newer: &Host,
        other: &Instance,
        older: &Host,
        picture: &Picture,
    ) -> Allowances {
        // Agreeing on a view takes a round trip and the wait for an earlier publish. A shorter
        // `view_settle` expires before that.
        let slow = picture.delay * 3 >= self.view_settle;
        let late = newer.starts_late_by(now);
        let delivery = self.knowledge.delivery(started.boot, now, picture);
        let is_recovering = !self.knowledge.is_detected(picture.disturbed, now, picture);
        let has_fault = !self.knowledge.is_stable_since(now, picture)
            || slow
            || self.evicted.get(&other.boot).is_some_and(|until| now <= *until + delivery);

        let in_view = older.view.get(&started.boot).copied().unwrap_or_default();
        let met = newer.gained.max(older.gained).max(in_view);
        let just_met = now <= met + delivery && !self.had_report(now, started, other);
        // An uncordoned member owns its children again before the others know.
        let cordoned = [&started.host, &other.host];
        let cordoned = cordoned.iter().filter_map(|host| picture.cordoned.get(*host)).max();
        let cordoned = cordoned.copied().unwrap_or_default();
        let due = newer.gained.max(cordoned) + self.view_settle;
        // A fault may delay a start that was decided before the views agreed. Such a start yields
        // only to an instance that is known to run the same or a newer version (R8).
        let decided = now.earlier_by(started.decided);
        let is_unknown = |at| !self.knowledge.must_know(started.boot, other.boot, at, now, picture);
        let goes_on = other.ready.is_none_or(is_unknown)
            || other.stamp < started.record.map(|(stamp, _)| stamp);
        let is_held_up = goes_on
            && decided + delivery < now
            && decided <= met.max(cordoned) + self.view_settle + delivery;
        let just_due = (slow || !late.is_zero() || picture.divided) && now <= due + delivery;
        let apart = !newer.view.keys().eq(older.view.keys());
        // The other member started before it saw the starter, which was isolated and is still
        // catching up.
        let catches_up = (newer.gained..=in_view).contains(&other.held) && is_recovering;
        // The starter measures `view_settle` with its own clock, which may drift.
        let drift = self.view_settle / 50;
        let ran_out = now + drift >= due && (apart || just_due || catches_up);
        // A cordoned member completes a prepared start, while the new owner may start the child on
        // the other side of a partition (R23).
        let keeps = !self.knowledge.is_connected_since(now, picture)
            && [&started.host, &other.host].iter().any(|it| picture.cordoned.contains_key(*it));
        // A view or report was still in flight when `view_settle` expired.
        let is_outrun = self.way + picture.delay * 3 >= self.view_settle
            && now <= due + delivery
            && due <= decided + drift
            && due <= other.since + delivery
            && other.stopping != Some("moving");
        // After the detection time, the starter knows of either the other instance or the
        // partition.
        let is_handed_on = is_unknown(other.since)
            && !self.knowledge.is_detected(other.since, now, picture)
            && is_passed_on_beside(now, started, other, picture, delivery);
        let see_each_other = newer.sees_member(other.boot) && older.sees_member(started.boot);
        if has_fault && (!see_each_other || self.is_forwarded_past(now, started, other, picture)) {
            return Allowance::DeclaredFailed.when(true);
        }
        let races = Allowance::CordonInPartition.when(keeps)
            | Allowance::DuplicateMoved.when(is_handed_on)
            | Allowance::JustMet.when(just_met)
            | Allowance::DelayedStart.when(is_held_up);
        races.when(has_fault)
            | Allowance::ViewSettleExpired.when(is_outrun || (has_fault && ran_out))
    }
}

/// Returns whether a third member just stopped its instance for a move, and `other` had started by the end of the
/// grace period.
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
        && last.told.is_some_and(|at| {
            other.since <= at + last.plan.grace && now <= at + last.plan.grace + way
        })
}

impl Counted for Overlap {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    fn on_transfer(&mut self, now: Timestamp, transfer: &Transfer, picture: &Picture) {
        self.reports.on_transfer(now, transfer, picture);
    }
}

impl Law for Overlap {
    fn name(&self) -> &'static str {
        "S7 overlap only when allowed"
    }

    fn on_observation(
        &mut self,
        now: Timestamp,
        observation: &Observation,
        _: &Picture,
    ) -> Result<(), Violation> {
        self.releases.observe(now, observation);
        if matches!(observation, Observation::WritesLost) {
            self.last_data_loss = now;
        }
        Ok(())
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        self.knowledge.record(now, fact, picture);
        self.reports.on_fact(fact, picture);
        let boot = || picture.hosts.get(fact.host()?).map(|host| host.boot);
        if matches!(fact, Fact::Evicted { .. }) {
            self.evicted.extend(boot().map(|boot| (boot, Timestamp::MAX)));
        } else if let Fact::Jumped { by, .. } = fact {
            self.jumps.extend(boot().map(|boot| (boot, now, *by)));
        } else if let Fact::Sees { boot: gone, status: None, .. } = fact {
            self.losses.extend(boot().map(|boot| ((boot, *gone), now)));
        } else if matches!(fact, Fact::Joined { .. } | Fact::Refused { .. })
            && let Some(until) = boot().and_then(|boot| self.evicted.get_mut(&boot))
        {
            *until = now.min(*until);
        }
        let Fact::Started(started) = fact else { return Ok(()) };
        let others = picture.of(&started.child);
        // Each move from a live member could have been an overlap.
        if let ([], Some(last)) = (others, picture.last.get(&started.child))
            && last.host != started.host
            && picture.hosts.get(&last.host).is_some_and(|it| it.boot == last.boot)
        {
            self.ledger.pass(self.allowances(now, started, last, picture));
        }
        for other in others.iter().filter(|it| it.host != started.host) {
            if !self.ledger.accepts(false, self.allowances(now, started, other, picture)) {
                return self.broken(
                    Some(&started.child),
                    format_args!(
                        "the child started on {} while it was running on {}",
                        started.host, other.host
                    ),
                );
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};
    use crate::transfer::TransferKind;

    fn world() -> World<Overlap> {
        let law = Overlap::new(Duration::from_secs(1), knowledge(0, 10));
        World::of(law, &["a", "b", "c"])
    }

    #[test]
    fn overlap_in_steady_state_is_a_violation() {
        let mut world = world();
        world.at(20);
        world.starts("a", 1).unwrap();
        assert!(world.starts("b", 1).is_err());
        world.stops("a", 1).unwrap();
        assert!(world.starts("b", 1).is_err(), "the old instance has not exited");
        world.exits("a", 1).unwrap();
        world.starts("b", 1).unwrap();
    }

    #[test]
    fn start_first_successor_may_overlap_a_ready_instance() {
        let mut world = world();
        world.at(20);
        let begins = |host: &str| {
            let mut started = World::<Overlap>::start_of(host, 1);
            started.plan.start_first = true;
            Fact::Started(started)
        };
        world.see(&begins("a")).unwrap();
        assert!(world.see(&begins("b")).is_err(), "the old instance is not ready");
        world.readies("a", 1).unwrap();
        world.see(&begins("b")).unwrap();
    }

    #[test]
    fn partition_explains_an_overlap_only_once_noticed() {
        let mut world = world();
        world.starts("a", 1).unwrap();
        world.see(&Fact::Cut(Vec::new())).unwrap();
        world.at(3);
        assert!(world.starts("b", 1).is_err());
        world.loses("b", "a");
        world.starts("b", 1).unwrap();
    }

    #[test]
    fn late_report_explains_an_overlap_only_after_a_release_times_out() {
        for (recipient, is_cut, second, exclusivity, holds) in [
            ("a", true, 25, Exclusivity::Available, true),
            ("c", true, 25, Exclusivity::Available, false),
            ("a", false, 25, Exclusivity::Available, false),
            ("a", true, 23, Exclusivity::Available, false),
            ("a", true, 25, Exclusivity::Strict, false),
        ] {
            let law = world().law.with_handover_timeout(Duration::from_secs(5));
            let mut world = World::of(law, &["a", "b", "c"]);
            let start = |host| {
                Fact::Started(Started { exclusivity, ..World::<Overlap>::start_of(host, 1) })
            };
            world.at(20);
            let by = boot("b");
            let released_to = Some(boot(recipient));
            world
                .observe(&Observation::BalancedReport { by, child: child(), released_to })
                .unwrap();
            world.see(&start("a")).unwrap();
            if is_cut {
                world.see(&Fact::Cut(Vec::new())).unwrap();
            }
            world.at(second);
            assert_eq!(
                world.see(&start("b")).is_ok(),
                holds,
                "{recipient} {is_cut} {second} {exclusivity:?}"
            );
        }
    }

    #[test]
    fn wait_for_a_late_report_counts_from_the_withdrawal_to_the_decision() {
        for (second, decided, holds) in [(31, 0, true), (30, 0, false), (32, 2, false)] {
            let law = world().law.with_handover_timeout(Duration::from_secs(60));
            let mut world = World::of(law, &["a", "b", "c"]);
            let report = |released_to| Observation::BalancedReport {
                by: boot("c"),
                child: child(),
                released_to,
            };
            world.at(20);
            world.observe(&report(Some(boot("a")))).unwrap();
            world.at(30);
            world.starts("a", 1).unwrap();
            world.see(&Fact::Cut(Vec::new())).unwrap();
            world.observe(&report(None)).unwrap();
            world.at(second);
            let decided = Duration::from_secs(decided);
            let start = Started { decided, ..World::<Overlap>::start_of("b", 1) };
            let is_late = world.law.is_successor_report_late(
                world.now,
                &start,
                &world.picture.of(&child())[0],
                &world.picture,
            );
            assert_eq!(is_late, holds, "at {second}");
        }
    }

    #[test]
    fn duplicate_may_move_while_a_partition_is_undetected() {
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
    fn eviction_explains_an_overlap_until_the_member_tries_to_rejoin() {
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

    /// With a `view_settle` of zero, the new owner does not wait for the other views.
    #[test]
    fn zero_view_settle_explains_an_overlap_after_a_join() {
        for (settle, is_legal) in [(0, true), (1, false)] {
            let settle = Duration::from_secs(settle);
            let law = Overlap::new(settle, knowledge(2, 10));
            let mut world = World::of(law, &["a", "b"]);
            world.starts("a", 1).unwrap();
            world.at(30);
            assert!(world.starts("b", 1).is_err(), "the views agreed long ago");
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

    /// A slow member handles its uncordon late, and also learns late what others started meanwhile.
    #[test]
    fn slow_member_may_start_late_by_its_lag() {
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

    /// The other member is uncordoned, and `view_settle` is zero.
    #[test]
    fn slow_member_may_duplicate_a_child_of_a_just_uncordoned_member() {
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

    /// The instance blocks its thread, and another process has taken its member's name.
    #[test]
    fn instance_that_ignores_a_stop_may_overlap_only_if_its_member_was_evicted() {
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
    fn long_after_the_fault_nothing_explains_an_overlap() {
        let mut world = world();
        world.see(&Fact::Cut(Vec::new())).unwrap();
        world.see(&Fact::Healed).unwrap();
        world.starts("a", 1).unwrap();
        world.loses("b", "a");
        world.at(30);
        assert!(world.starts("b", 1).is_err());
    }

    #[test]
    fn fault_does_not_explain_a_duplicate_of_an_instance_that_the_starter_knows() {
        for (second, holds) in [(2, true), (30, false)] {
            let mut world = world();
            world.starts("a", 1).unwrap();
            world.readies("a", 1).unwrap();
            world.at(second);
            world.crashes("c");
            world.views("b", &["a", "b"]);
            assert_eq!(world.starts("b", 1).is_ok(), holds, "at {second}");
        }
    }

    #[test]
    fn meeting_explains_an_overlap_only_until_the_report_has_arrived() {
        let release = Some("released");
        let running = Some("running");

        for (delivered, decided, holds) in [
            (vec![], 0, true),
            (vec![release], 0, true),
            (vec![release, running], 0, false),
            (vec![running], 1, true),
            (vec![running, None], 0, true),
        ] {
            let law = Overlap::new(Duration::from_secs(5), knowledge(2, 10));
            let mut world = World::of(law, &["a", "b"]);
            world.see(&Fact::Cut(Vec::new())).unwrap();
            world.loses("b", "a");
            world.publishes("a", "released");
            world.starts("a", 1).unwrap();
            world.at(2);
            world.publishes("a", "running");

            world.at(20);
            world.see(&Fact::Healed).unwrap();
            world.sees("b", "a");
            for report in &delivered {
                let report = report.map(Into::into);
                world.transfers("b", TransferKind::ReportReceived { by: boot("a"), report });
            }

            world.at(21);
            let decided = Duration::from_secs(decided);
            let start = Started { decided, ..World::<Overlap>::start_of("b", 1) };
            assert_eq!(world.see(&Fact::Started(start)).is_ok(), holds, "{delivered:?}");
        }
    }

    #[test]
    fn divergent_views_explain_an_overlap() {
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
    fn feed_counts_as_slow_until_in_flight_requests_complete() {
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
    fn latency_above_view_settle_explains_an_overlap() {
        let second = Duration::from_secs(1);
        for (way, at, holds) in [(3, 33, true), (3, 31, false), (3, 40, false), (1, 33, false)] {
            let law = Overlap::new(second * 2, knowledge(3, 10)).with_request_latency(second * way);
            let mut world = World::of(law, &["a"]);
            world.at(30);
            world.boots("b");
            world.sees("b", "a");
            world.starts("a", 1).unwrap();
            world.at(at);
            assert_eq!(world.starts("b", 1).is_ok(), holds, "latency {way} s, at {at} s");
        }
    }

    #[test]
    fn member_that_was_slow_explains_an_overlap_until_it_has_caught_up() {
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
    fn isolated_new_member_may_start_a_duplicate_only_until_it_catches_up() {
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
