//! Checks the real [`Replica`] and [`Writer`] in every order of events, for three members.
//!
//! A state is a set of bits, one per checkpoint. A partition is any period in which two members exchange nothing. In every
//! reachable state, the model also heals the cluster and checks the result.

use std::{
    collections::BTreeSet,
    hash::{Hash, Hasher},
};

use pogo_test_support::max_states;

use super::*;
use crate::{
    history::state_key,
    id::StateSequence,
    membership::Expect,
    record::{Record, Stamp},
    time::WallTime,
};

const MEMBERS: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Backend {
    Gossip,
    Store,
}

/// What a start does if the store has gone back to an older checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum AfterRollback {
    Continues,
    /// It waits if its own member has seen the lost checkpoint, as in 0.6.0.
    WaitsIfSeen,
    WaitsIfAnnounced,
}

/// The scenario, and how many more of each event may happen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Setup {
    backend: Backend,
    /// Whether at most one instance runs at a time. On gossip, its checkpoints then need a quorum.
    is_exclusive: bool,
    /// Whether the latest launch wins and nothing is written back, as in 0.2.0.
    has_old_order: bool,
    after_rollback: AfterRollback,
    starts: u8,
    writes: u8,
    crashes: u8,
    rollbacks: u8,
    stops: u8,
}

/// A record as the model's state needs it: hashable.
type Stored = Option<(Stamp, Option<Bytes>)>;

fn record(stored: &Stored) -> Option<Record> {
    stored.clone().map(|(stamp, value)| Record { stamp, value })
}

fn bits(entry: &Entry) -> u8 {
    entry.state().map_or(0, |it| it[0])
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Run {
    writer: Writer,
    launched: u64,
    state: u8,
    /// The entry that waits for a quorum.
    pending: Option<Entry>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Member {
    boot: u8,
    /// The member's gossip replica, which survives a crash.
    disk: Stored,
    replica: Replica,
    knows_stop: bool,
    run: Option<Run>,
}

#[derive(Debug, Clone, Copy)]
enum Action {
    /// Starts an instance, after a read that includes the second member.
    Start(usize, usize),
    Checkpoint(usize),
    Acknowledge(usize),
    /// Ends an instance, as after a loss of ownership.
    End(usize),
    Send(usize, usize),
    Feed(usize),
    Repair(usize),
    /// Writes the sequence number of a lost checkpoint to the spec record.
    Announce(StateSequence),
    Crash(usize),
    /// Puts the store back to its state before so many writes.
    RollBack(usize),
    Stop,
    LearnOfStop(usize),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct World {
    left: Setup,
    members: [Member; MEMBERS],
    /// The store's record, preceded by its earlier ones while a rollback can still happen.
    store: Vec<Stored>,
    is_stopped: bool,
    has_rolled_back: bool,
    /// The sequence number in the spec record.
    announced: Option<StateSequence>,
    /// The checkpoints that were acknowledged, that forks retain, and that belong to the first life.
    acknowledged: u8,
    retained: u8,
    first_life: u8,
}

impl World {
    fn new(setup: Setup) -> Self {
        let members = [0, 1, 2].map(|boot| Member { boot, ..Member::default() });
        Self {
            left: setup,
            members,
            store: vec![None],
            is_stopped: false,
            has_rolled_back: false,
            announced: None,
            acknowledged: 0,
            retained: 0,
            first_life: 0,
        }
    }

    fn life(&self, at: usize) -> Life {
        if self.members[at].knows_stop { SECOND_LIFE } else { FIRST_LIFE }
    }

    fn observer(&self, at: usize) -> Observer {
        Observer { life: self.life(at), keeps_value: self.members[at].run.is_some(), ..OBSERVER }
    }

    fn is_store(&self) -> bool {
        self.left.backend == Backend::Store
    }

    fn needs_quorum(&self) -> bool {
        self.left.is_exclusive && !self.is_store()
    }

    fn stored(&self, at: usize) -> &Stored {
        if self.is_store() { self.store.last().unwrap() } else { &self.members[at].disk }
    }

    fn repair(&self, at: usize) -> Option<(Record, Expect)> {
        let repair = self.members[at].replica.repair(self.life(at), self.is_store());
        repair.filter(|_| !self.left.has_old_order)
    }

    fn announcement(&self, at: usize) -> Option<StateSequence> {
        let lost = self.members[at].replica.rolled_back_from(self.life(at), &kind());
        let announces = self.left.after_rollback == AfterRollback::WaitsIfAnnounced;
        lost.filter(|_| announces && lost > self.announced)
    }

    /// Returns whether a member knows that the stored checkpoint is outdated, and has nothing left to write about that.
    fn is_loss_known(&self) -> bool {
        (0..MEMBERS).any(|at| {
            let replica = &self.members[at].replica;
            replica.stamp() == self.stored(at).as_ref().map(|it| it.0)
                && replica.is_lost(self.life(at), &kind())
                && self.repair(at).is_none()
                && self.announcement(at).is_none()
        })
    }

    fn actions(&self) -> Vec<Action> {
        let Setup { starts, writes, crashes, rollbacks, stops, is_exclusive, .. } = self.left;
        let may_start = starts > 0
            && writes > 0
            && !(is_exclusive && self.members.iter().any(|it| it.run.is_some()));
        // The members are interchangeable until the first start.
        let is_first =
            self.members.iter().all(|it| it.replica == Replica::default() && it.run.is_none());
        let mut actions = Vec::new();
        let mut add = |condition: bool, action| actions.extend(condition.then_some(action));
        for (at, member) in self.members.iter().enumerate() {
            let run = member.run.as_ref();
            let pending = run.and_then(|it| it.pending.as_ref());
            for other in 0..MEMBERS {
                let is_read = (other != at) == self.needs_quorum();
                add(
                    may_start && run.is_none() && is_read && (at == 0 || !is_first),
                    Action::Start(at, other),
                );
                let stamp = |it: &Member| it.disk.as_ref().map(|it| it.0);
                add(stamp(member) > stamp(&self.members[other]), Action::Send(at, other));
            }
            add(writes > 0 && run.is_some() && pending.is_none(), Action::Checkpoint(at));
            // A peer also acknowledges a record that is older than its own.
            let copies = |entry: &Entry| {
                self.members
                    .iter()
                    .filter(|it| it.disk.as_ref().is_some_and(|it| it.0.version >= entry.version))
                    .count()
            };
            add(pending.is_some_and(|it| copies(it) >= 2), Action::Acknowledge(at));
            add(run.is_some() && is_exclusive && starts > 0, Action::End(at));
            add(self.is_store(), Action::Feed(at));
            add(self.repair(at).is_some(), Action::Repair(at));
            add(crashes > 0 && member.replica != Replica::default(), Action::Crash(at));
            add(self.is_stopped && !member.knows_stop, Action::LearnOfStop(at));
        }
        (1..self.store.len()).for_each(|writes| add(rollbacks > 0, Action::RollBack(writes)));
        add(stops > 0 && !is_first, Action::Stop);
        actions.extend((0..MEMBERS).filter_map(|at| self.announcement(at)).map(Action::Announce));
        actions
    }

    fn apply(&mut self, action: Action) -> Result<(), String> {
        match action {
            Action::Start(at, other) => return self.start(at, other),
            Action::Checkpoint(at) => {
                self.left.writes -= 1;
                let bit = 1 << self.left.writes;
                self.members[at].run.as_mut().unwrap().state |= bit;
                self.write(at, bit);
            }
            Action::Acknowledge(at) => self.acknowledge(at),
            Action::End(at) => self.members[at].run = None,
            Action::Send(from, to) => {
                self.put(to, &record(&self.members[from].disk).unwrap(), Expect::Newer);
            }
            Action::Feed(at) => self.observe(at),
            Action::Repair(at) => {
                if let Some((record, expect)) = self.repair(at) {
                    self.put(at, &record, expect);
                }
            }
            Action::Announce(sequence) => self.announced = Some(sequence),
            Action::Crash(at) => {
                self.left.crashes -= 1;
                let Member { boot, disk, knows_stop, .. } = self.members[at].clone();
                self.members[at] = Member { boot: boot + 3, disk, knows_stop, ..Member::default() };
                self.observe(at);
                if self.has_rolled_back {
                    self.excuse_what_no_member_has();
                }
            }
            Action::RollBack(writes) => self.roll_back(writes),
            Action::Stop => {
                self.left.stops = 0;
                self.is_stopped = true;
            }
            Action::LearnOfStop(at) => {
                let member = &mut self.members[at];
                let tombstone = member.replica.deletion(SECOND_LIFE, false);
                member.replica.end_life(SECOND_LIFE);
                member.knows_stop = true;
                member.run = None;
                if let Some(tombstone) = tombstone {
                    self.put(at, &tombstone, Expect::Newer);
                }
            }
        }
        Ok(())
    }

    fn start(&mut self, at: usize, other: usize) -> Result<(), String> {
        self.left.starts -= 1;
        let launched = 1_000 * u64::from(10 - self.left.starts);
        if let Some(record) = record(&self.members[other].disk) {
            self.put(at, &record, Expect::Newer);
        }
        self.observe_as(at, Observer { keeps_value: true, ..self.observer(at) });
        if let Some(sequence) = self.announced {
            self.members[at].replica.announce(sequence);
        }
        let life = self.life(at);
        let replica = &self.members[at].replica;
        let inheritance = replica.inheritance(life, &kind());
        if inheritance.is_lost && inheritance.state.is_none() && self.left.is_exclusive {
            return Ok(());
        }
        if self.left.after_rollback != AfterRollback::Continues {
            let has_every_write = replica.head(life).map(bits) == Some(self.first_life);
            if inheritance.is_behind && has_every_write {
                return Err("a start waits although nothing is lost".to_owned());
            } else if inheritance.is_behind {
                return Ok(());
            } else if self.is_loss_known() && self.repair(at).is_none() {
                return Err("a start ignores a known loss".to_owned());
            }
        }
        let state = inheritance.state.map_or(0, |it| it[0]);
        let writer = Writer::new(replica, life);
        self.members[at].run = Some(Run { writer, launched, state, pending: None });
        if life == SECOND_LIFE && state & self.first_life != 0 {
            return Err("a new life inherits deleted state".to_owned());
        }
        let is_current = self.members[at].knows_stop == self.is_stopped;
        if is_current && !self.may_fork() && self.owed() & !state != 0 {
            return Err("a start lacks an acknowledged checkpoint".to_owned());
        }
        Ok(())
    }

    /// Writes the state of a run, which includes the new checkpoint `bit`.
    fn write(&mut self, at: usize, bit: u8) {
        let needs_quorum = self.needs_quorum();
        let life = self.life(at);
        let is_store = self.is_store();
        let Member { boot, replica, run, .. } = &mut self.members[at];
        let Some(run) = run else { return };
        let launch_clock = self.left.has_old_order.then_some(run.launched);
        let author = Author {
            boot: BootId::from_random(u128::from(*boot) + 1),
            launched: launch_clock.unwrap_or_default(),
            early_crashes: 0,
        };
        let draft =
            Draft { life, needs_quorum, state: vec![run.state].into(), ..draft(Step::Checkpoint) };
        let stored = replica.stamp();
        let mut entry = run.writer.append(replica, draft, author, stored).unwrap();
        if let Some(launched) = launch_clock {
            entry.version.hlc = entry.version.hlc.max(launched);
            entry.version.author = author.boot;
        }
        let expect =
            if is_store { stored.map_or(Expect::Absent, Expect::Exactly) } else { Expect::Newer };
        self.first_life &= !bit;
        if SECOND_LIFE.excludes(entry.history.life) {
            self.first_life |= bit;
        }
        run.pending = Some(entry.clone());
        if !self.put(at, &entry.to_record().unwrap(), expect) {
            self.write(at, bit);
        } else if !self.needs_quorum() {
            self.acknowledge(at);
        }
    }

    fn acknowledge(&mut self, at: usize) {
        let observer = self.observer(at);
        let Member { replica, run: Some(run), .. } = &mut self.members[at] else { return };
        let entry = run.pending.take().unwrap();
        let is_complete = run.writer.acknowledge(&entry);
        let state = run.state;
        let loser = replica.observe_own(entry, observer);
        self.retained |= loser.as_ref().map_or(0, bits);
        if is_complete {
            // The lowest bit is the run's latest checkpoint.
            self.acknowledged |= state.isolate_lowest_one();
        } else {
            self.write(at, 0);
        }
    }

    /// Writes a record to the store or to a member's replica, and lets the member see the result.
    fn put(&mut self, at: usize, new: &Record, expect: Expect) -> bool {
        let old = record(self.stored(at));
        let outcome = expect.judge(new, old.as_ref());
        if outcome.is_none() {
            let stored = Some((new.stamp, new.value.clone()));
            if self.is_store() {
                self.store.retain(|_| self.left.rollbacks > 0);
                self.store.push(stored);
            } else {
                self.members[at].disk = stored;
                let key = state_key(&"x".parse().unwrap());
                let next = old
                    .and_then(|old| after_state_merge(&key, &old, new, WallTime::from_millis(0)));
                match next {
                    Some((same, winner)) if same == key && !self.left.has_old_order => {
                        self.put(at, &winner, Expect::Newer);
                    }
                    next => {
                        self.retained |= next.map_or(0, |(_, it)| bits(&Entry::read(&it).unwrap()));
                    }
                }
            }
        }
        self.observe(at);
        outcome.is_none_or(|it| it == crate::membership::PutOutcome::Applied)
    }

    fn observe(&mut self, at: usize) {
        self.observe_as(at, self.observer(at));
    }

    fn observe_as(&mut self, at: usize, observer: Observer) {
        let Some(record) = record(self.stored(at)) else { return };
        let Member { replica, run, .. } = &mut self.members[at];
        let loser = replica.observe(record.stamp, Entry::read(&record), observer);
        self.retained |= loser.as_ref().map_or(0, bits);
        let head = replica.head(observer.life);
        run.take_if(|run| head.is_some_and(|it| run.writer.is_outdated_by(it, observer.life)));
    }

    fn roll_back(&mut self, writes: usize) {
        self.left.rollbacks = 0;
        self.has_rolled_back = true;
        self.store = vec![self.store[self.store.len() - 1 - writes].clone()];
        for at in 0..MEMBERS {
            self.members[at].replica.roll_back();
            if self.store[0].is_none() {
                self.members[at].replica.observe_absence();
            }
            self.observe(at);
        }
        self.excuse_what_no_member_has();
    }

    fn excuse_what_no_member_has(&mut self) {
        self.acknowledged &=
            self.existing_states().into_iter().fold(self.retained, |all, it| all | it);
    }

    fn existing_states(&self) -> Vec<u8> {
        let stored = (0..MEMBERS).filter_map(|at| Entry::read(&record(self.stored(at))?));
        let copies = self.members.iter().filter_map(|it| it.replica.head(FIRST_LIFE).cloned());
        stored.chain(copies).map(|it| bits(&it)).collect()
    }

    fn may_fork(&self) -> bool {
        self.has_rolled_back || !(self.is_store() || self.left.is_exclusive)
    }

    /// Returns the acknowledged checkpoints that no stop has deleted.
    fn owed(&self) -> u8 {
        self.acknowledged & if self.is_stopped { !self.first_life } else { u8::MAX }
    }

    /// Delivers everything, and checks the state with which the child then continues.
    fn heal(mut self) -> Result<(), String> {
        let owed = self.owed();
        let longest = self.existing_states().into_iter().map(|it| (it & owed).count_ones()).max();
        for round in 0.. {
            let before = self.clone();
            for action in self.actions() {
                if let Action::Send(..)
                | Action::Feed(_)
                | Action::Repair(_)
                | Action::LearnOfStop(_) = action
                {
                    self.apply(action)?;
                }
            }
            if self == before {
                break;
            } else if round > 10 {
                return Err("the repairs do not end".to_owned());
            }
        }
        let stored = record(self.stored(0)).and_then(|it| Entry::read(&it));
        let state =
            stored.filter(|it| !self.life(0).excludes(it.history.life)).map_or(0, |it| bits(&it));
        let violation = if (1..MEMBERS).any(|at| self.stored(at) != self.stored(0)) {
            "the replicas differ"
        } else if self.is_stopped && state & self.first_life != 0 {
            "deleted state has returned"
        } else if owed & !(state | if self.may_fork() { self.retained } else { 0 }) != 0 {
            "an acknowledged checkpoint is lost"
        } else if Some((state & owed).count_ones()) < longest {
            "a shorter history has won"
        } else if self.is_store() && !self.may_fork() && self.retained & !self.first_life != 0 {
            // A quorum child retains its unacknowledged entries, because no replica can tell them from acknowledged ones.
            "a history that cannot fork has retained a fork"
        } else {
            return Ok(());
        };
        Err(violation.to_owned())
    }
}

/// Returns the number of reachable states, or a violation with the events that lead to it.
fn explore(setup: Setup, limit: usize) -> Result<usize, String> {
    fn visit(world: &World, seen: &mut BTreeSet<u64>, limit: usize) -> Result<(), String> {
        let mut hasher = xxhash_rust::xxh3::Xxh3Default::new();
        world.hash(&mut hasher);
        if seen.len() >= limit || !seen.insert(hasher.finish()) {
            return Ok(());
        }
        world.clone().heal()?;
        world.actions().into_iter().try_for_each(|action| {
            let mut next = world.clone();
            let result = next.apply(action).and_then(|()| visit(&next, seen, limit));
            result.map_err(|error| format!("{action:?}, {error}"))
        })
    }
    let mut seen = BTreeSet::new();
    visit(&World::new(setup), &mut seen, limit).map(|()| seen.len())
}

const GOSSIP: Setup = Setup {
    backend: Backend::Gossip,
    is_exclusive: false,
    has_old_order: false,
    after_rollback: AfterRollback::Continues,
    starts: 3,
    writes: 3,
    crashes: 1,
    rollbacks: 0,
    stops: 0,
};
const QUORUM: Setup = Setup { is_exclusive: true, crashes: 0, ..GOSSIP };
const STORE: Setup = Setup { backend: Backend::Store, rollbacks: 1, ..GOSSIP };
const STRICT: Setup = Setup { is_exclusive: true, ..STORE };

fn check(setup: Setup) {
    let states = explore(setup, max_states()).unwrap();
    println!("{states} states of {setup:?}");
    assert!(states > 1_000);
}

#[test]
fn available_child_on_gossip_keeps_or_retains_every_checkpoint() {
    check(GOSSIP);
}

#[test]
fn quorum_child_on_gossip_keeps_every_checkpoint() {
    check(QUORUM);
    check(Setup { starts: 2, writes: 2, crashes: 1, ..QUORUM });
}

#[test]
fn rollback_of_a_store_loses_nothing_that_a_member_has() {
    check(Setup { starts: 2, ..STORE });
    check(Setup { crashes: 0, ..STRICT });
    check(Setup { starts: 2, ..STRICT });
}

#[test]
fn no_start_ignores_an_announced_loss() {
    let setup = |after_rollback| Setup { after_rollback, starts: 2, ..STRICT };
    check(setup(AfterRollback::WaitsIfAnnounced));

    let violation = explore(setup(AfterRollback::WaitsIfSeen), usize::MAX).unwrap_err();
    assert!(violation.ends_with("a known loss"), "{violation}");
}

#[test]
fn stop_deletes_the_state_of_only_the_first_life() {
    for setup in [GOSSIP, QUORUM, STORE, STRICT] {
        check(Setup { starts: 2, writes: 2, stops: 1, ..setup });
    }
}

#[test]
fn order_by_launch_time_loses_checkpoints() {
    for setup in [GOSSIP, STORE, STRICT] {
        let violation = explore(Setup { has_old_order: true, ..setup }, usize::MAX).unwrap_err();
        assert!(violation.ends_with("has won") || violation.ends_with("is lost"), "{violation}");
    }
}
