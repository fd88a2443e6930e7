//! Checks the real `run` and `state` machines in every order of checkpoints, alarm changes and completions.
//!
//! Each commit has one bit. A state has the bits of its checkpoints, and the due time of an alarm has those of all
//! commits before it. A member is *frozen* or cut off for as long as it takes no step, and it restarts from an *old disk*
//! if it has missed records. The record `alarm/<id>` is never stored. In every reachable state, the model heals the
//! cluster and checks the result.

use std::collections::BTreeSet;

use pogo_test_support::max_states;

use super::*;
use crate::{
    history::{Entry, after_state_merge},
    membership::{Expect, PutOutcome},
    node::{
        register::{self, Intent},
        wire::{spec_key, state_key},
    },
    record::Key,
};

const STATE: usize = 0;
const SPEC: usize = 1;
const ALARM_BASE: u64 = 1 << 40;

/// The scenario, and how many more of each event may happen.
#[derive(Debug, Clone, Copy)]
struct Setup {
    has_store: bool,
    /// Whether a completion only marks the spec record, as in 0.3.0.
    is_unconditional: bool,
    starts: u8,
    commits: u8,
    completions: u8,
    restarts: u8,
    creations: u8,
}

#[derive(Debug, Clone, Copy)]
enum Action {
    Start,
    Checkpoint,
    SetAlarm,
    Finish,
    /// Starts a completed child again.
    Create,
    /// Lets the member's oldest write reach the store.
    Flush,
    /// Receives a record from the store or from the other member.
    Receive(usize),
    Restart,
}

#[derive(Clone)]
struct Member {
    it: Fixture,
    send_queue: Vec<(Put, Purpose)>,
    /// The commits that the current run has inherited or requested.
    seen: u8,
}

/// Sets of commits.
#[derive(Debug, Clone, Default)]
struct Ledger {
    checkpoints: u8,
    acknowledged: u8,
    retained: u8,
    /// What the runs that finished had seen.
    finished: u8,
    /// What the runs whose completion was published had seen.
    ended: u8,
    /// What each commit's run had seen, including that commit.
    commits: Vec<u8>,
}

#[derive(Clone)]
struct World {
    left: Setup,
    members: [Member; 2],
    /// The state and spec records of each member's disk. The first is also the store.
    disks: [[Option<Record>; 2]; 2],
    ledger: Ledger,
    is_created_again: bool,
}

fn alarm_bits(child: &Child) -> u8 {
    child.latest_alarm().at.map_or(0, |it| u8::try_from(it.as_millis() - ALARM_BASE).unwrap())
}

fn state_bits(record: &Record) -> u8 {
    Entry::read(record).and_then(|it| it.state()).map_or(0, |it| it[0])
}

impl Member {
    fn new(boot: u128, has_store: bool) -> Self {
        let it = Fixture { has_store, ..Fixture::new(BootId::from_random(boot)) };
        Self { it, send_queue: Vec::new(), seen: 0 }
    }
}

impl World {
    fn new(left: Setup) -> Self {
        let members = [1, 2].map(|boot| Member::new(boot, left.has_store));
        Self {
            left,
            members,
            disks: Default::default(),
            ledger: Ledger::default(),
            is_created_again: false,
        }
    }

    fn child(&self, at: usize) -> &Child {
        &self.members[at].it.child
    }

    fn disk(&mut self, at: usize) -> &mut [Option<Record>; 2] {
        &mut self.disks[if self.left.has_store { 0 } else { at }]
    }

    fn key(&self, slot: usize) -> Key {
        [state_key, spec_key][slot](&self.members[0].it.id)
    }

    fn digest(&self) -> u64 {
        let members = self.members.each_ref().map(|it| (&it.it.child, &it.send_queue, it.seen));
        let text = format!("{:?}", (self.left, members, &self.disks, &self.ledger));
        xxhash_rust::xxh3::xxh3_64(text.as_bytes())
    }

    fn actions(&self, at: usize) -> Vec<Action> {
        let left = self.left;
        let child = self.child(at);
        let is_live = child.live_spec().is_some();
        let has_writes = !self.members[at].send_queue.is_empty();
        let runs = child.local().is_some_and(Local::is_running);
        let known = [child.stored().stamp(), child.desired().map(Desired::stamp)];
        let source = &self.disks[if left.has_store { 0 } else { 1 - at }];
        let is_behind = |slot: usize| source[slot].as_ref().map(|it| it.stamp) > known[slot];
        let all = [
            (left.starts > 0 && is_live && child.local().is_none(), Action::Start),
            (left.commits > 0 && runs && !has_writes, Action::Checkpoint),
            (left.commits > 0 && runs && !has_writes, Action::SetAlarm),
            (left.completions > 0 && runs, Action::Finish),
            (left.creations > 0 && !is_live, Action::Create),
            (has_writes, Action::Flush),
            (is_behind(STATE), Action::Receive(STATE)),
            (is_behind(SPEC), Action::Receive(SPEC)),
            (left.restarts > 0 && known[STATE].is_some(), Action::Restart),
        ];
        all.into_iter().filter_map(|(is_possible, action)| is_possible.then_some(action)).collect()
    }

    fn apply(&mut self, at: usize, action: Action) {
        match action {
            Action::Start => {
                self.left.starts -= 1;
                self.start(at);
            }
            Action::Checkpoint => self.commit(at, true),
            Action::SetAlarm => self.commit(at, false),
            Action::Finish => self.finish(at),
            Action::Create => self.create(at),
            Action::Flush => self.flush(at),
            Action::Receive(slot) => {
                let record = self.disk(1 - at)[slot].clone().unwrap();
                self.store(at, &Put { key: self.key(slot), record, expect: Expect::Newer });
            }
            Action::Restart => {
                self.left.restarts -= 1;
                self.members[at] = Member::new(3, self.left.has_store);
                self.read(at, SPEC);
                self.read(at, STATE);
            }
        }
        self.reconcile(at);
        // Gossip writes to the member's own replica.
        while !self.left.has_store && !self.members[at].send_queue.is_empty() {
            self.flush(at);
            self.reconcile(at);
        }
        self.members[at].it.child.detail_mut().history.clear();
    }

    /// Passes an input to the machines, and applies their effects.
    fn input<T>(&mut self, at: usize, input: impl FnOnce(&mut ChildView<'_>) -> T) {
        self.members[at].it.with(input);
        for effect in std::mem::take(&mut self.members[at].it.effects) {
            if let Effect::Write(write) = effect {
                let (put, purpose) = write.into_parts(&self.members[at].it.id);
                if matches!(purpose, Purpose::Child(_, ChildWrite::Completion)) {
                    self.ledger.ended |= self.members[at].seen;
                }
                self.members[at].send_queue.push((put, purpose));
            } else if let Effect::Merge(key, record) = effect {
                self.merge(at, &key, record);
            } else if let Effect::Output(Output::AlarmStored { refusal: None, .. }) = effect {
                self.ledger.acknowledged |= self.members[at].seen;
            }
        }
    }

    fn merge(&mut self, at: usize, key: &Key, record: Record) {
        if *key == self.key(STATE) {
            self.input(at, |view| {
                responses::on_state_record(view, state::Received::decode(&record).unwrap());
            });
        } else if *key == self.key(SPEC) && record.stamp > self.child(at).desired().unwrap().stamp()
        {
            let before = self.child(at).life();
            let value = SpecRecord::read(record.value.as_ref().unwrap());
            self.members[at].it.child.set_desired(Some(Desired::new(
                record,
                value.ok(),
                Timestamp::ZERO,
            )));
            if self.child(at).life().after > before.after {
                self.input(at, |view| state::end_life(view, true));
            }
        }
    }

    /// Takes the planner's part: removes an instance that is fenced, complete or of another spec version.
    fn reconcile(&mut self, at: usize) {
        self.input(at, |view| state::reconcile(view, true));
        let child = self.child(at);
        let version = child.live_spec().map(|(_, version)| version);
        let is_over = |it: &Local| it.stop_cause().is_some() || Some(it.version()) != version;
        if child.local().is_some_and(is_over) && child.exporting().is_none() {
            self.input(at, |view| run::remove(view, DropReason::OtherVersion));
        }
    }

    fn read(&mut self, at: usize, slot: usize) {
        if let Some(record) = self.disk(at)[slot].clone() {
            self.merge(at, &self.key(slot), record);
        }
    }

    /// Writes a record, and lets the member see the result. Returns whether the write was applied.
    fn store(&mut self, at: usize, Put { key, record, expect }: &Put) -> bool {
        let Some(slot) = [STATE, SPEC].into_iter().find(|it| self.key(*it) == *key) else {
            self.ledger.retained |= state_bits(record);
            return true;
        };
        let outcome = expect.judge(record, self.disk(at)[slot].as_ref());
        if outcome.is_none()
            && let Some(old) = self.disk(at)[slot].replace(record.clone())
            && !self.left.has_store
            && let Some((key, record)) =
                after_state_merge(key, &old, record, WallTime::from_millis(0))
        {
            self.store(at, &Put { key, record, expect: Expect::Newer });
        }
        self.read(at, slot);
        outcome.is_none_or(|it| it == PutOutcome::Applied)
    }

    fn flush(&mut self, at: usize) {
        let (put, purpose) = self.members[at].send_queue.remove(0);
        let is_applied = self.store(at, &put);
        let Purpose::Child(_, write) = purpose else { return };
        let found = self.disk(at)[STATE].as_ref().map(|it| it.stamp);
        if is_applied {
            self.input(at, |view| responses::on_written(view, write, &put.record));
        } else {
            self.input(at, |view| responses::on_conflict(view, write, &put, found));
        }
    }

    fn start(&mut self, at: usize) {
        self.input(at, run::prepare);
        self.read(at, STATE);
        self.members[at].seen = alarm_bits(self.child(at));
        self.input(at, run::launch);
        if let Some(run) = self.child(at).local().and_then(Local::run) {
            self.input(at, |view| state::on_usage(view, run, crate::node::StateUsage::Stateful));
            self.input(at, |view| run::on_ready(view, run, None));
        }
    }

    fn commit(&mut self, at: usize, is_checkpoint: bool) {
        self.left.commits -= 1;
        let bit = 1 << self.left.commits;
        let run = self.child(at).local().unwrap().run().unwrap();
        self.members[at].seen |= bit;
        let seen = self.members[at].seen;
        self.ledger.commits.push(seen);
        let change = AlarmChange::At(WallTime::from_millis(ALARM_BASE + u64::from(seen)));
        if is_checkpoint {
            self.ledger.checkpoints |= bit;
            let state = vec![seen & self.ledger.checkpoints].into();
            self.input(at, |view| state::on_checkpoint(view, run, 1, state, Some(change)));
        } else {
            self.input(at, |view| state::on_alarm_change(view, run, 1, change));
        }
    }

    fn finish(&mut self, at: usize) {
        self.left.completions -= 1;
        self.ledger.finished |= self.members[at].seen;
        if self.left.is_unconditional {
            return self.input(at, |view| state::mark_complete(view, None));
        }
        let run = self.child(at).local().unwrap().run().unwrap();
        let end = RunEnd { reason: ExitReason::Normal, finished: true, state: None };
        self.input(at, |view| run::on_exited(view, run, end));
    }

    fn create(&mut self, at: usize) {
        self.left.creations = 0;
        self.is_created_again = true;
        let known = self.child(at).desired().unwrap();
        let writer = register::Writer {
            boot: self.members[at].it.boot,
            time: 2_000_000,
            lists_child: false,
            is_outranked: false,
            prior_grace: None,
            previous_end: known.life().after,
        };
        let intent = Intent::Put(known.written_spec().unwrap(), register::Put::OnDemand);
        let (record, _) = register::write(intent, Some(known), &writer).unwrap();
        self.store(at, &Put { key: self.key(SPEC), record, expect: Expect::Newer });
    }

    fn deliver_all(&mut self) -> Result<(), &'static str> {
        for _ in 0..100 {
            let mut steps =
                (0..2).flat_map(|at| self.actions(at).into_iter().map(move |it| (at, it)));
            let Some((at, action)) =
                steps.find(|(_, it)| matches!(it, Action::Flush | Action::Receive(_)))
            else {
                return Ok(());
            };
            self.apply(at, action);
        }
        Err("the repairs do not end")
    }

    /// Delivers everything, and checks what a new instance then finds.
    fn heal(mut self) -> Result<(), &'static str> {
        self.deliver_all()?;
        if self.child(0).live_spec().is_some() && self.child(0).local().is_none() {
            self.start(0);
            self.deliver_all()?;
        }
        let child = self.child(0);
        let ledger = &self.ledger;
        let is_live = child.live_spec().is_some();
        let alarm = alarm_bits(child);
        let state =
            self.disks[0][STATE].as_ref().filter(|_| is_live && child.state_head().is_some());
        let state = state.map_or(0, state_bits);
        let owed = ledger.acknowledged & !ledger.finished;
        let is_linear = ledger.commits.windows(2).all(|it| it[0] & !it[1] == 0);
        let is_contested =
            ledger.commits.iter().any(|it| it & !ledger.ended != 0 && it & ledger.ended != 0);
        let violations = [
            (alarm != alarm_bits(self.child(1)), "the members disagree"),
            (
                state != alarm & ledger.checkpoints,
                "the state and the alarm belong to different entries",
            ),
            (owed & ledger.checkpoints & !(state | ledger.retained) != 0, "a checkpoint is lost"),
            ((self.left.has_store || is_linear) && owed & !alarm != 0, "the only history is lost"),
            (
                (self.left.has_store || !is_contested) && alarm & ledger.ended != 0,
                "ended state has returned",
            ),
            (
                ledger.ended != 0 && alarm == 0 && is_live && !self.is_created_again,
                "a completed child runs",
            ),
        ];
        violations.into_iter().find(|it| it.0).map_or(Ok(()), |it| Err(it.1))
    }
}

/// Returns the number of reachable states, or a violation with the events that lead to it.
fn explore(setup: Setup, limit: usize) -> Result<usize, String> {
    fn visit(world: &World, seen: &mut BTreeSet<u64>, limit: usize) -> Result<(), String> {
        if seen.len() >= limit || !seen.insert(world.digest()) {
            return Ok(());
        }
        world.clone().heal()?;
        let mut steps = (0..2).flat_map(|at| world.actions(at).into_iter().map(move |it| (at, it)));
        steps.try_for_each(|(at, action)| {
            let mut next = world.clone();
            next.apply(at, action);
            visit(&next, seen, limit).map_err(|error| format!("{action:?} on {at}, {error}"))
        })
    }
    let mut seen = BTreeSet::new();
    visit(&World::new(setup), &mut seen, limit).map(|()| seen.len())
}

const GOSSIP: Setup = Setup {
    has_store: false,
    is_unconditional: false,
    starts: 2,
    commits: 2,
    completions: 2,
    restarts: 1,
    creations: 0,
};
const STORE: Setup = Setup { has_store: true, ..GOSSIP };

fn check(setup: Setup) {
    let states = explore(setup, max_states()).unwrap();
    println!("{states} states of {setup:?}");
    assert!(states > 1_000);
}

#[test]
fn isolated_member_or_old_disk_ends_only_what_it_has_seen() {
    check(GOSSIP);
}

#[test]
fn frozen_holder_cannot_end_newer_state_in_a_store() {
    check(STORE);
}

#[test]
fn child_that_is_created_again_is_subject_to_the_fork_rule() {
    check(Setup { starts: 3, commits: 3, completions: 1, restarts: 0, creations: 1, ..GOSSIP });
}

#[test]
fn unconditional_completion_loses_commits() {
    for setup in [GOSSIP, STORE] {
        let violation = explore(Setup { is_unconditional: true, ..setup }, usize::MAX).unwrap_err();
        assert!(violation.ends_with("is lost"), "{violation}");
    }
}
