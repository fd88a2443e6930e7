//! L2: duplicate instances from a partition stop in time, and one instance survives (R8).
//!
//! The deadline is the detection time, plus one second, plus the child's grace period. It counts
//! from the end of the partition or from when the first instance is ready, whichever is later. An
//! instance yields only to one that has been ready, and two instances never yield to each other.
//!
//! Members decide by reports, which may describe an instance that has already ended. Two instances
//! may both yield to such a third one. The owner then starts the child again (R6).
//!
//! A member that rejoins and finds its name taken stops all its children, even if they run nowhere
//! else yet (R13).

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use pogo_core::{
    id::{BootId, ChildId, MemberName},
    time::Timestamp,
};

use super::{Allowance, Allowances, Counted, Law, Ledger, Violation, knowledge::Knowledge};
use crate::{
    observation::Observation,
    observed_state::{Instance, Picture},
    trace_event::Fact,
};

/// The time for a report to reach the backend, in addition to the event delay.
const REPORT_LATENCY: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(super) struct DuplicatesEnd {
    ledger: Ledger,
    knowledge: Knowledge,
    /// Time to stop a duplicate once it is detected, not counting its grace period.
    reaction: Duration,
    /// Above this delay, connection attempts time out and separated members cannot reconnect.
    too_slow: Duration,
    /// The deadline by which each duplicated child must have a single instance.
    due: BTreeMap<ChildId, Deadline>,
    stale: Stale,
    /// The process and time at which an instance of each child was last superseded.
    yielded: BTreeMap<ChildId, (BootId, Timestamp)>,
    /// When an instance of each child last ended for a reason other than being superseded.
    ended: BTreeMap<ChildId, Timestamp>,
    left: Timestamp,
    /// When the last ready instance of each child ended on each process.
    were_ready: BTreeMap<ChildId, BTreeMap<BootId, Timestamp>>,
    /// The process and time at which a ready instance of each child last exited by itself.
    failed: BTreeMap<ChildId, (BootId, Timestamp)>,

    /// The members whose latest attempt to join was rejected.
    refused: BTreeSet<MemberName>,
    /// For each child, the processes on which it has called `keep` or changed its alarm. That supersedes the
    /// instances of other processes even if its writer has ended (R9).
    checkpoint_writers: BTreeMap<ChildId, BTreeSet<BootId>>,
    /// When each instance last received a state record. A restore or a handled alarm supersedes it at that moment (R9).
    state_arrivals: BTreeMap<(BootId, ChildId), Timestamp>,
    /// The process that last received records in a response, and the time of that.
    last_response: Option<(BootId, Timestamp)>,
    /// The children for which an operator has written a state.
    replaced: BTreeSet<ChildId>,
}

#[derive(Debug)]
struct Deadline {
    at: Timestamp,
    /// The reasons why the duplicates may outlive it.
    allowances: Allowances,
}

/// The deadlines that the last fact may have changed. They are recomputed at the next fact, when
/// the cluster state includes the change.
#[derive(Debug)]
enum Stale {
    None,
    Of(ChildId),
    All,
}

impl DuplicatesEnd {
    pub(super) fn new(knowledge: Knowledge, reaction: Duration) -> Self {
        Self {
            ledger: Ledger::default(),
            knowledge,
            reaction,
            too_slow: Duration::MAX,
            due: BTreeMap::new(),
            stale: Stale::None,
            yielded: BTreeMap::new(),
            ended: BTreeMap::new(),
            left: Timestamp::ZERO,
            were_ready: BTreeMap::new(),
            failed: BTreeMap::new(),

            refused: BTreeSet::new(),
            checkpoint_writers: BTreeMap::new(),
            state_arrivals: BTreeMap::new(),
            last_response: None,
            replaced: BTreeSet::new(),
        }
    }

    /// Treats a network delay above `too_slow` as a partition.
    pub(super) fn partitioned_above(self, too_slow: Duration) -> Self {
        Self { too_slow, ..self }
    }

    /// Returns whether either member of `pair` may still see a third instance that has already ended.
    fn may_see_ended_instance(
        &self,
        now: Timestamp,
        child: &ChildId,
        pair: [BootId; 2],
        picture: &Picture,
    ) -> bool {
        let ended = self.were_ready.get(child).into_iter().flatten();
        let elsewhere =
            ended.filter(|(boot, _)| !pair.contains(boot)).map(|(boot, at)| (*boot, *at));
        let mut ends = elsewhere.chain(self.failed.get(child).copied());
        ends.any(|(by, at)| {
            pair.iter().any(|it| !self.knowledge.must_know(*it, by, at, now, picture))
        })
    }

    fn note_end(&mut self, now: Timestamp, child: &ChildId, one: &Instance) {
        if one.ready.is_some() {
            self.were_ready.entry(child.clone()).or_default().insert(one.boot, now);
        }
    }

    fn deadline(&self, instances: &[Instance], picture: &Picture) -> Option<Deadline> {
        if picture.divided {
            return None;
        }
        // No instance yields to a blocked one (R8).
        let free = instances.iter().filter(|one| !one.is_blocked());
        let allowances = Allowance::BlockedInstance.when(free.clone().count() < 2)
            | Allowance::StalledProcess.when(picture.has_stalled())
            | Allowance::ConnectTimeout.when(picture.delay > self.too_slow);
        let first_ready = free.filter_map(|instance| instance.ready).min()?;
        let youngest = instances.iter().map(|instance| instance.since).max()?;
        let grace = instances.iter().map(|instance| instance.plan.grace).max()?;
        let from = picture.disturbed.max(first_ready).max(youngest);
        // Reconnecting takes several round trips, which the detection bound includes.
        let at = self.knowledge.detected_by(from, picture) + self.reaction + grace;
        Some(Deadline { at, allowances })
    }

    /// Checks that a superseded instance yields to one that has been ready and does not also yield.
    fn check_yield(
        &mut self,
        now: Timestamp,
        child: &ChildId,
        host: &MemberName,
        picture: &Picture,
    ) -> Result<(), Violation> {
        let boot = picture.hosts.get(host).map_or(BootId::from_random(0), |it| it.boot);
        let may_see_state =
            self.checkpoint_writers.get(child).is_some_and(|all| all.iter().any(|it| *it != boot))
                || self.state_arrivals.get(&(boot, child.clone())) == Some(&now)
                || (self.replaced.contains(child) && self.last_response == Some((boot, now)));
        let other_causes = Allowance::SupersededByState.when(may_see_state)
            | Allowance::NameLost.when(self.refused.contains(host));
        let others = || picture.of(child).iter().filter(|one| one.boot != boot);
        let was_ready = |one: &Instance| one.ready.is_some();
        let before = self.yielded.get(child).copied();
        if other_causes.is_empty() {
            self.yielded.insert(child.clone(), (boot, now));
        }
        let may_seem_alive = |(by, ended): (&BootId, &Timestamp)| {
            let retracted = self.knowledge.detected_by(*ended, picture);
            !self.knowledge.must_know(boot, *by, retracted, now, picture)
        };
        let had_one = self.were_ready.get(child).is_some_and(|all| all.iter().any(may_seem_alive));
        if !self.ledger.accepts(
            others().any(was_ready),
            other_causes | Allowance::OutdatedReport.when(had_one),
        ) {
            return self.broken(
                Some(child),
                format_args!("an instance was superseded, but no other was ready"),
            );
        }
        let way = picture.delay * 4 + REPORT_LATENCY;
        let recent = |at: Timestamp| now <= at + way;
        let ended = self.ended.get(child).is_some_and(|at| recent(*at)) || recent(self.left);
        let Some((other, _)) = before.filter(|(other, at)| *other != boot && recent(*at)) else {
            return Ok(());
        };
        let is_outdated = ended || self.may_see_ended_instance(now, child, [boot, other], picture);
        let allowances = other_causes | Allowance::OutdatedReport.when(is_outdated);
        if self.ledger.accepts(others().any(Instance::is_running), allowances) {
            return Ok(());
        }
        self.broken(Some(child), format_args!("two instances superseded each other"))
    }

    fn look_at(&mut self, child: &ChildId, picture: &Picture) {
        let instances = picture.of(child);
        let due = if instances.len() > 1 { self.deadline(instances, picture) } else { None };
        match due {
            Some(due) => self.due.insert(child.clone(), due),
            None => self.due.remove(child),
        };
    }

    fn look_at_all(&mut self, picture: &Picture) {
        self.due = picture
            .doubled()
            .filter_map(|(child, all)| Some((child.clone(), self.deadline(all, picture)?)))
            .collect();
    }

    fn check(&mut self, now: Timestamp, picture: &Picture) -> Result<(), Violation> {
        self.due.retain(|_, due| now <= due.at || !self.ledger.accepts(false, due.allowances));
        match self.due.iter().find(|(_, due)| due.at < now) {
            Some((child, Deadline { at: end, .. })) => {
                let hosts: Vec<_> =
                    picture.of(child).iter().map(|instance| instance.host.as_str()).collect();
                self.broken(
                    Some(child),
                    format_args!(
                        "duplicates on {} outlived their deadline of {end:?}",
                        hosts.join(" and ")
                    ),
                )
            }
            None => Ok(()),
        }
    }
}

impl Counted for DuplicatesEnd {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for DuplicatesEnd {
    fn name(&self) -> &'static str {
        "L2 duplicates end"
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        self.knowledge.record(now, fact, picture);
        if let Fact::StopAsked { host, child, reason: "superseded", .. } = fact {
            self.check_yield(now, child, host, picture)?;
        }
        match fact {
            Fact::Refused { host, .. } => drop(self.refused.insert(host.clone())),
            Fact::Joined { host } => drop(self.refused.remove(host)),
            Fact::StopAsked { host, reason: "superseded", .. } if !self.refused.contains(host) => {}
            Fact::Started(started) if !picture.of(&started.child).is_empty() => self.ledger.count(),
            Fact::StopAsked { host, child, reason, .. } => {
                // The final state of an idle run is a checkpoint (R32).
                if let Some(it) = picture.hosts.get(host).filter(|_| *reason == "idle") {
                    self.checkpoint_writers.entry(child.clone()).or_default().insert(it.boot);
                }
                self.ended.insert(child.clone(), now);
                if let Some(told) = picture.of(child).iter().find(|one| one.host == *host) {
                    self.note_end(now, child, told);
                }
            }
            Fact::Exited { host, child, run, exported, .. } => {
                // The final state of a child that has a checkpoint is a checkpoint too (R9).
                if let Some(writers) = self.checkpoint_writers.get_mut(child) {
                    writers.extend(exported.and(picture.hosts.get(host)).map(|it| it.boot));
                }
                let mut all = picture.of(child).iter();
                let told = all.find(|one| one.host == *host && one.run == *run);
                if let Some(told) = told {
                    if told.stopping != Some("superseded") {
                        self.ended.insert(child.clone(), now);
                    }
                    if told.is_running() {
                        self.failed.insert(child.clone(), (told.boot, now));
                    }
                    self.note_end(now, child, told);
                }
            }
            Fact::Crashed { host, .. } | Fact::Stopped { host } | Fact::Abandoned { host, .. } => {
                self.left = now;
                for (child, all) in &picture.instances {
                    all.iter()
                        .filter(|one| one.host == *host)
                        .for_each(|one| self.note_end(now, child, one));
                }
            }
            _ => {}
        }
        match std::mem::replace(&mut self.stale, Stale::None) {
            Stale::None => {}
            Stale::Of(child) => self.look_at(&child, picture),
            Stale::All => self.look_at_all(picture),
        }
        self.stale = match fact.child() {
            Some(child) => Stale::Of(child.clone()),
            None if fact.is_trouble() => Stale::All,
            None => Stale::None,
        };
        self.check(now, picture)
    }

    fn on_observation(
        &mut self,
        now: Timestamp,
        observation: &Observation,
        _: &Picture,
    ) -> Result<(), Violation> {
        if let Observation::CheckpointRequested(checkpoint) = observation {
            self.checkpoint_writers
                .entry(checkpoint.child.clone())
                .or_default()
                .insert(checkpoint.boot);
        } else if let Observation::AlarmRequested { child, boot, .. } = observation {
            self.checkpoint_writers.entry(child.clone()).or_default().insert(*boot);
        } else if let Observation::AlarmHandling(boot, child) = observation {
            // The instance that handles the alarm writes an entry too (R35).
            self.checkpoint_writers.entry(child.clone()).or_default().insert(*boot);
        } else if let Observation::StateArriving(boot, child) = observation {
            self.state_arrivals.insert((*boot, child.clone()), now);
        } else if let Observation::RecordsReturning(boot) = observation {
            self.last_response = Some((*boot, now));
        } else if let Observation::OperatorWritesState(child) = observation {
            self.replaced.insert(child.clone());
        }
        Ok(())
    }

    fn on_picture(&mut self, now: Timestamp, picture: &Picture) -> Result<(), Violation> {
        self.stale = Stale::None;
        self.look_at_all(picture);
        self.check(now, picture)
    }
}

#[cfg(test)]
mod tests {
    use pogo_core::id::RunId;

    use super::{super::fixture::*, *};

    fn yields(world: &mut World<DuplicatesEnd>, host: &str) -> Result<(), Violation> {
        let host = name(host);
        let child = child();
        let run = RunId::new(1);
        world.see(&Fact::StopAsked { host, child, run, reason: "superseded" })
    }

    #[test]
    fn superseded_stop_without_a_running_survivor_is_a_violation() {
        let mut world = World::of(DuplicatesEnd::new(knowledge(0, 5), Duration::ZERO), &["a", "b"]);
        world.at(10);
        world.starts("a", 1).unwrap();
        world.readies("a", 1).unwrap();
        world.starts("b", 1).unwrap();
        assert!(yields(&mut world, "a").is_err(), "the other instance is still starting");
        world.readies("b", 1).unwrap();
        yields(&mut world, "a").unwrap();
        assert!(yields(&mut world, "b").is_err(), "both instances are superseded");
    }

    #[test]
    fn stuck_instance_does_not_exempt_two_other_duplicates() {
        let mut world =
            World::of(DuplicatesEnd::new(knowledge(0, 5), Duration::ZERO), &["a", "b", "c"]);
        for host in ["a", "b", "c"] {
            world.starts(host, 1).unwrap();
        }
        world.readies("a", 1).unwrap();
        world.see(&Fact::Stuck { host: name("a"), child: child(), run: RunId::new(1) }).unwrap();
        world.at(100);
        world.readies("b", 1).unwrap();
        world.at(200);
        assert!(world.readies("c", 1).is_err());
    }

    #[test]
    fn member_with_a_name_conflict_may_stop_instances_without_a_survivor() {
        let mut world = World::of(DuplicatesEnd::new(knowledge(0, 5), Duration::ZERO), &["a", "b"]);
        world.at(10);
        world.starts("a", 1).unwrap();
        world.readies("a", 1).unwrap();
        world.see(&Fact::Refused { host: name("a"), why: String::new() }).unwrap();
        yields(&mut world, "a").unwrap();
        world.exits("a", 1).unwrap();
        world.see(&Fact::Joined { host: name("a") }).unwrap();
        world.starts("a", 2).unwrap();
        let host = name("a");
        let child = child();
        let run = RunId::new(2);
        let again = Fact::StopAsked { host, child, run, reason: "superseded" };
        world.at(100);
        assert!(world.see(&again).is_err());
    }

    /// The report of a stopped instance may still be in flight.
    #[test]
    fn exited_instance_counts_as_a_survivor_until_its_exit_is_known() {
        let law = DuplicatesEnd::new(knowledge(0, 5), Duration::ZERO);
        let mut world = World::of(law, &["a", "b", "c"]);
        for host in ["a", "b"] {
            world.starts(host, 1).unwrap();
        }
        world.starts("c", 1).unwrap();
        world.readies("c", 1).unwrap();
        world.stops("c", 1).unwrap();
        world.exits("c", 1).unwrap();
        yields(&mut world, "a").unwrap();
        world.at(10);
        assert!(yields(&mut world, "b").is_err(), "all members know of the exit");
    }

    #[test]
    fn instance_that_exited_in_a_partition_counts_as_a_survivor_at_the_heal() {
        for is_divided in [true, false] {
            let law = DuplicatesEnd::new(knowledge(0, 5), Duration::ZERO);
            let mut world = World::of(law, &["a", "b", "c"]);
            let runs = |world: &mut World<DuplicatesEnd>, host| {
                world.starts(host, 1).unwrap();
                world.readies(host, 1).unwrap();
            };
            runs(&mut world, "c");
            if is_divided {
                world.see(&Fact::Cut(Vec::new())).unwrap();
            }
            world.stops("c", 1).unwrap();
            world.exits("c", 1).unwrap();
            world.at(100);
            runs(&mut world, "a");
            runs(&mut world, "b");
            world.see(&Fact::Healed).unwrap();
            yields(&mut world, "a").unwrap();
            assert_eq!(yields(&mut world, "b").is_ok(), is_divided);
        }
    }

    /// Two instances yield to a third one, because a slow event stream delays the news of its exit.
    #[test]
    fn exited_instance_counts_as_a_survivor_until_a_slow_feed_catches_up() {
        for (second, is_late) in [(30, true), (90, false)] {
            let law = DuplicatesEnd::new(knowledge(0, 5), Duration::ZERO);
            let mut world = World::of(law, &["a", "b", "c"]);
            for host in ["a", "c"] {
                world.starts(host, 1).unwrap();
                world.readies(host, 1).unwrap();
            }
            world.see(&Fact::Delayed(Duration::from_secs(10))).unwrap();
            world.exits("c", 1).unwrap();
            world.at(second);
            world.see(&Fact::Delayed(Duration::ZERO)).unwrap();
            world.starts("b", 1).unwrap();
            world.readies("b", 1).unwrap();
            yields(&mut world, "a").unwrap();
            world.exits("a", 1).unwrap();
            assert_eq!(yields(&mut world, "b").is_ok(), is_late);
        }
    }

    #[test]
    fn instance_that_failed_in_a_partition_counts_as_a_survivor_only_briefly_after_the_heal() {
        for (second, is_late) in [(10, true), (30, false)] {
            let mut world =
                World::of(DuplicatesEnd::new(knowledge(0, 5), Duration::ZERO), &["a", "b"]);
            world.see(&Fact::Cut(vec![[name("b")].into()])).unwrap();
            for host in ["a", "b"] {
                world.starts(host, 1).unwrap();
                world.readies(host, 1).unwrap();
            }
            world.exits("b", 1).unwrap();
            world.at(10);
            world.see(&Fact::Healed).unwrap();
            world.sees("a", "b");
            world.at(second);
            world.starts("b", 1).unwrap();
            world.readies("b", 1).unwrap();
            world.at(second + 1);
            yields(&mut world, "a").unwrap();
            assert_eq!(yields(&mut world, "b").is_ok(), is_late);
        }
    }

    #[test]
    fn duplicate_that_outlives_the_bound_is_a_violation() {
        let law = DuplicatesEnd::new(knowledge(0, 5), Duration::ZERO);
        let mut world = World::of(law, &["a", "b"]);
        world.see(&Fact::Cut(Vec::new())).unwrap();
        world.starts("a", 1).unwrap();
        world.readies("a", 1).unwrap();
        world.starts("b", 1).unwrap();
        world.at(100);
        world.see(&Fact::Healed).unwrap();
        world.at(106);
        world.readies("b", 1).unwrap();
        world.see(&Fact::Joined { host: name("b") }).unwrap();
        world.at(107);
        let handled = Fact::Handled { host: name("a"), input: "x", outputs: 0, next: None };
        assert!(world.see(&handled).is_err());
        world.exits("b", 1).unwrap_err();
        world.picture.instances.clear();
        world.law.on_picture(world.now, &world.picture).unwrap();
        world.see(&handled).unwrap();
    }

    #[test]
    fn duplicate_that_blocks_its_thread_is_exempt() {
        let mut world = World::of(DuplicatesEnd::new(knowledge(0, 5), Duration::ZERO), &["a", "b"]);
        for host in ["a", "b"] {
            world.starts(host, 1).unwrap();
            world.readies(host, 1).unwrap();
        }
        let stuck = Fact::Stuck { host: name("b"), child: child(), run: RunId::new(1) };
        world.see(&stuck).unwrap();
        world.at(100);
        let handled = Fact::Handled { host: name("a"), input: "x", outputs: 0, next: None };
        world.see(&handled).unwrap();
    }
}
