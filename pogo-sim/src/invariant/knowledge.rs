//! Defines what a member could have known. Invariants use it to tell bugs from stale information.
//!
//! The simulator sees every event at once, but a member learns of events through messages. An
//! invariant may hold an event against a member only if the member must have known of it:
//!
//! | Information | A member must know it | Method |
//! |---|---|---|
//! | its own action | immediately | [`Knowledge::must_know`] |
//! | another member's action | one delivery time later, if the two are connected | [`Knowledge::must_know`] |
//! | an acknowledged write | immediately, if the writer could reach the member | [`Knowledge::must_have`] |
//! | a fault, or the end of one | one detection time later | [`Knowledge::is_detected`] |
//!
//! A later fault does not make a member forget what it already had to know.
//!
//! These bounds say what the backend must have delivered, and most of them do not hold during a fault. The modules
//! `delivered_states` and `delivered_reports` record what it has delivered anyway.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::{id::BootId, time::Timestamp};

use crate::{
    observed_state::{Host, Picture},
    trace_event::Fact,
};

/// Above this network delay, probes may time out and a live member may be declared failed.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_millis(200);

/// Bounds on how fast information spreads, and a record of how far it has spread.
#[derive(Debug, Clone, Default)]
pub(super) struct Knowledge {
    /// Longest time for one exchange between members, without injected delays.
    exchange: Duration,
    /// Longest time until all members have detected a fault, without injected delays.
    detection: Duration,
    /// For each process, the time up to which it has exchanged all events with all others.
    synced_until: BTreeMap<BootId, Timestamp>,
    /// When a network or backend fault last began or ended.
    last_link_fault: Timestamp,
}

/// A write that the backend has acknowledged.
#[derive(Debug)]
pub(super) struct AckedWrite {
    pub(super) by: BootId,
    pub(super) at: Timestamp,
    /// The processes for which the writer did not wait. It had declared them failed while they were paused or slow, or it was
    /// isolated from them for good.
    skipped: Vec<BootId>,
}

impl AckedWrite {
    pub(super) fn new(by: BootId, at: Timestamp, picture: &Picture) -> Self {
        // The healing phase removes the members outside its core, and may leave them in a partition of their own.
        if host(by, picture).is_none() {
            return Self { by, at, skipped: picture.hosts.values().map(|it| it.boot).collect() };
        }
        let stalled = picture.hosts.values().filter(|it| it.paused.is_some() || !it.slow.is_zero());
        let skipped = stalled.map(|it| it.boot).filter(|it| !sees(by, *it, picture)).collect();
        Self { by, at, skipped }
    }
}

impl Knowledge {
    pub(super) fn new(exchange: Duration, detection: Duration) -> Self {
        Self { exchange, detection, ..Self::default() }
    }

    /// Returns the same bounds for an exchange that may take `extra` time in addition.
    pub(super) fn allowing(&self, extra: Duration) -> Self {
        Self::new(self.exchange + extra, self.detection)
    }

    /// Records a fact. [`Self::must_know`], [`Self::must_have`] and [`Self::has_spread`] need this
    /// to be called for every fact. `picture` is the cluster just before the fact.
    pub(super) fn record(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) {
        if !fact.is_trouble() {
            return;
        }
        if matches!(fact, Fact::DataLost { .. }) {
            // A restored store serves old records again.
            self.synced_until.clear();
        } else if self.is_stable_since(now, picture) {
            let until = now.earlier_by(self.round_trips(1, picture));
            for host in picture.hosts.values().filter(|it| it.joined && it.synced) {
                let known = self.synced_until.entry(host.boot).or_default();
                *known = until.max(*known);
            }
        }
        if fact.is_about_links() || matches!(fact, Fact::Disturbed(_)) {
            self.last_link_fault = now;
        }
    }

    /// Returns the longest time for an exchange of `count` round trips at the current delay.
    pub(super) fn round_trips(&self, count: u32, picture: &Picture) -> Duration {
        self.exchange + picture.delay * 2 * count
    }

    /// Returns the longest time until `observer` has received an event and acted on it.
    pub(super) fn delivery(&self, observer: BootId, now: Timestamp, picture: &Picture) -> Duration {
        self.round_trips(1, picture) + lag(observer, now, picture)
    }

    /// Returns the time by which all connected members have detected a change that happened `at`.
    pub(super) fn detected_by(&self, at: Timestamp, picture: &Picture) -> Timestamp {
        at + self.detection + picture.delay * 4
    }

    /// Returns whether all connected members have detected a change that happened `at`.
    pub(super) fn is_detected(&self, at: Timestamp, now: Timestamp, picture: &Picture) -> bool {
        self.detected_by(at, picture) < now
    }

    /// Returns whether there has been no partition and no undetected fault since `at`.
    pub(super) fn is_connected_since(&self, at: Timestamp, picture: &Picture) -> bool {
        !picture.divided && self.is_detected(picture.disturbed, at, picture)
    }

    /// Like [`Self::is_connected_since`], but also requires that no process is paused or slow.
    pub(super) fn is_stable_since(&self, at: Timestamp, picture: &Picture) -> bool {
        self.is_connected_since(at, picture) && all_reachable(picture)
    }

    /// Returns whether `observer` must know by `now` what the process `source` did `at` that time.
    pub(super) fn must_know(
        &self,
        observer: BootId,
        source: BootId,
        at: Timestamp,
        now: Timestamp,
        picture: &Picture,
    ) -> bool {
        if observer == source {
            return true;
        }
        let is_offline =
            |boot| host(boot, picture).is_some_and(|it| !it.joined || it.paused.is_some());
        let arrival = at + self.delivery(observer, now, picture) + lag(source, now, picture);
        let was_synced = self.synced_until.get(&observer).is_some_and(|until| at < *until);
        let is_connected = || {
            self.is_connected_since(now, picture)
                && !is_offline(observer)
                && !is_offline(source)
                && !is_falsely_suspected(observer, source, now, picture)
        };
        arrival < now && (was_synced || is_connected())
    }

    /// Returns whether the acknowledgement of `write` implies that `observer` can read it.
    pub(super) fn must_have(
        &self,
        observer: BootId,
        write: &AckedWrite,
        picture: &Picture,
    ) -> bool {
        let was_reachable = !picture.divided && self.last_link_fault + self.detection < write.at;
        observer == write.by || (was_reachable && !write.skipped.contains(&observer))
    }

    /// Returns whether the writer lived long enough in a stable cluster to replicate `write` to all.
    pub(super) fn has_spread(&self, write: &AckedWrite, now: Timestamp, picture: &Picture) -> bool {
        self.synced_until.get(&write.by).is_some_and(|until| write.at < *until)
            || (host(write.by, picture).is_some_and(|it| it.joined)
                && self.is_stable_since(now, picture))
    }
}

/// Returns whether messages flow freely now: there is no partition, and no paused or slow process.
pub(super) fn all_reachable(picture: &Picture) -> bool {
    !picture.divided && !picture.has_stalled()
}

/// Returns whether `observer` considers `other` an active or draining member.
pub(super) fn sees(observer: BootId, other: BootId, picture: &Picture) -> bool {
    host(observer, picture).is_some_and(|it| it.sees_member(other))
}

/// Returns whether `observer` may have considered `other` failed at any time from `since` on, although
/// `other` is only slow or distant. A member that left gracefully is not suspected.
pub(super) fn is_falsely_suspected(
    observer: BootId,
    other: BootId,
    since: Timestamp,
    picture: &Picture,
) -> bool {
    let is_late = |it: &Host| !it.slow.is_zero() || (picture.delay > PROBE_TIMEOUT && !it.leaving);
    host(other, picture).is_some_and(is_late)
        && host(observer, picture)
            .is_some_and(|it| !it.sees.contains_key(&other) || it.gained >= since)
}

/// Returns how much later than a healthy process this process acts.
pub(super) fn lag(boot: BootId, now: Timestamp, picture: &Picture) -> Duration {
    host(boot, picture).map_or(Duration::ZERO, |it| it.starts_late_by(now))
}

fn host(boot: BootId, picture: &Picture) -> Option<&Host> {
    picture.hosts.values().find(|it| it.boot == boot)
}

#[cfg(test)]
mod tests {
    use super::{
        super::{Law, Violation, fixture::*},
        *,
    };

    impl Law for Knowledge {
        fn name(&self) -> &'static str {
            "knowledge"
        }

        fn on_fact(
            &mut self,
            now: Timestamp,
            fact: &Fact,
            picture: &Picture,
        ) -> Result<(), Violation> {
            self.record(now, fact, picture);
            Ok(())
        }
    }

    /// Returns whether `b` must know at second `now` what `a` did at second 10.
    fn must_know(faults: &[(u64, Fact)], now: u64) -> bool {
        let mut world = World::of(knowledge(1, 5), &["a", "b", "c"]);
        for (second, fault) in faults {
            world.at(*second);
            world.see(fault).unwrap();
        }
        world.at(now);
        let at = Timestamp::from_start(Duration::from_secs(10));
        world.law.must_know(boot("b"), boot("a"), at, world.now, &world.picture)
    }

    #[test]
    fn event_is_known_after_the_delivery_time() {
        assert!(!must_know(&[], 11));
        assert!(must_know(&[], 12));
    }

    #[test]
    fn partition_hides_an_event_until_its_end_is_detected() {
        let faults = [(9, Fact::Cut(Vec::new())), (20, Fact::Healed)];
        assert!(!must_know(&faults, 25));
        assert!(must_know(&faults, 26));
    }

    #[test]
    fn partition_does_not_hide_an_event_that_was_already_delivered() {
        assert!(!must_know(&[(11, Fact::Cut(Vec::new()))], 30));
        assert!(must_know(&[(12, Fact::Cut(Vec::new()))], 30));
    }

    #[test]
    fn pause_hides_an_event_only_if_it_affects_the_source_or_the_observer() {
        for (paused, is_known) in [("a", false), ("b", false), ("c", true)] {
            assert_eq!(must_know(&[(10, Fact::Paused { host: name(paused) })], 30), is_known);
        }
    }
}
