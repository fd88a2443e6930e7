//! The runs of one entity, their commits, and the faults of the store.

use std::{fmt::Debug, hash::Hash};

use super::{
    BLOCKED, Flaw, LEAKED, LOST, REPEATED, SELF_FENCED, STALE, Setup,
    store::{Contents, Expected, Store, Value},
};
use crate::protocol::tests::Model;

/// The entity's part in a delivery protocol. The value is the state of the other party and of the network.
pub(super) trait Role: Clone + Debug + Hash {
    /// What the entity stores beside its state.
    type Records: Clone + Debug + Default + Hash;
    /// What a run keeps only in memory.
    type Memory: Clone + Debug + Hash;
    /// What leaves a run after a commit.
    type Output: Clone + Debug + Hash;

    fn new() -> Self;

    /// Prepares a run that has just loaded `records`.
    fn start(&self, records: &mut Self::Records) -> Self::Memory;

    /// Returns whether the records may be deleted.
    fn is_vacant(&self, records: &Self::Records) -> bool;

    /// Adds the turns of the idle runs, and the events outside the entity.
    fn successors(world: &World<Self>, next: &mut Vec<World<Self>>);

    /// Returns whether `output` can still have an effect. Dropping the others keeps the state space small.
    fn awaits(&self, output: &Self::Output) -> bool;

    /// Returns whether `output` passes the gate even if the kind is available.
    fn is_always_gated(_output: &Self::Output) -> bool {
        false
    }

    fn deliver(&mut self, output: Self::Output);

    /// Delivers "not applied" in place of `output`.
    fn refuse(&mut self, _output: Self::Output) {}

    fn violation(world: &World<Self>) -> Option<&'static str>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Commit {
    Gate,
    /// Writes bookkeeping, a rejection or the deletion of the state.
    Write,
    /// Writes the changes of a handler that must take effect only once.
    Apply,
    /// The transaction has read `epoch`, which may be outdated when it commits.
    Delete {
        epoch: u8,
    },
}

#[derive(Debug, Clone, Hash)]
pub(super) struct Run<R: Role> {
    pub(super) draft: Contents<R::Records>,
    pub(super) memory: R::Memory,
    expected: Expected,
    /// Whether the run has loaded or written a row that it can delete.
    has_live_row: bool,
    /// The commit in flight. The late commit of a crashed run equals a slow commit whose response is lost.
    commit: Option<Commit>,
    output: Option<R::Output>,
    /// Only for [`Flaw::TombstoneHasTheEpochOfItsLoad`].
    load_epoch: Option<u8>,
    /// Only for [`Flaw::GateOverlapsAWrite`].
    overlapping_gate: Option<Expected>,
}

#[derive(Debug, Clone, Hash)]
pub(super) struct World<R: Role> {
    pub(super) setup: Setup,
    pub(super) role: R,
    pub(super) primary: Store<R::Records>,
    /// The replicated data, if it is behind the primary's.
    standby: Option<Store<R::Records>>,
    /// Oldest first.
    runs: Vec<Run<R>>,
    /// Only for [`Flaw::PurgeIgnoresTheTag`]: the epoch of the tombstone that a purge has selected.
    selected: Option<u8>,
}

impl<R: Role> World<R> {
    pub(super) fn new(setup: Setup) -> Self {
        Self {
            setup,
            role: R::new(),
            primary: Store::new(setup),
            standby: None,
            runs: Vec::new(),
            selected: None,
        }
    }

    /// Returns the runs without a commit in flight.
    pub(super) fn idle_runs(&self) -> impl Iterator<Item = (usize, &Run<R>)> {
        self.runs.iter().enumerate().filter(|(_, it)| it.commit.is_none())
    }

    /// Returns the world after a turn of an idle run, which has then sent its commit.
    pub(super) fn after_turn(
        &self,
        id: usize,
        turn: impl FnOnce(&mut R, &mut Run<R>) -> (Commit, Option<R::Output>),
    ) -> Self {
        self.after(|it| {
            let run = &mut it.runs[id];
            let (commit, output) = turn(&mut it.role, run);
            run.commit = Some(commit);
            run.output = output;
        })
    }

    /// Checks a message or call, whose sender may have learned whether it was applied.
    pub(super) const fn check_result(&self, is_applied: Option<bool>) -> Option<&'static str> {
        match (self.primary.applied, is_applied) {
            (2.., _) | (1, Some(false)) => Some(REPEATED),
            (0, Some(true)) => Some(LOST),
            _ => None,
        }
    }

    /// Returns the primary for a change, which is visible before it is replicated.
    fn change(&mut self) -> &mut Store<R::Records> {
        if self.setup.has_failovers && self.standby.is_none() {
            self.standby = Some(self.primary.clone());
        }
        &mut self.primary
    }

    fn replicate_unless(&mut self, flaw: Flaw) {
        if !self.setup.has(flaw) {
            self.standby = None;
        }
    }

    fn load(&mut self) {
        if self.primary.row.is_none() {
            self.replicate_unless(Flaw::LoadOfMissingRowSkipsReplication);
        } else if !self.setup.is_gated {
            self.replicate_unless(Flaw::UngatedLoadSkipsReplication);
        }

        let mut draft = self.primary.contents().cloned().unwrap_or_default();
        let memory = self.role.start(&mut draft.records);

        let keeps_epoch = self.setup.has(Flaw::TombstoneHasTheEpochOfItsLoad);
        self.runs.push(Run {
            draft,
            memory,
            expected: self.primary.expected(),
            has_live_row: self.primary.contents().is_some(),
            commit: None,
            output: None,
            load_epoch: keeps_epoch.then_some(self.primary.epoch),
            overlapping_gate: None,
        });
    }

    fn end(&mut self, id: usize) {
        self.runs.remove(id);
    }

    fn reload(&mut self, id: usize) {
        let memory = self.runs.remove(id).memory;
        self.load();
        self.runs.last_mut().unwrap().memory = memory;
    }

    /// Executes a commit on the primary. Returns whether the row has matched.
    fn execute(&mut self, run: &Run<R>, commit: Commit) -> bool {
        let setup = self.setup;
        let value = match commit {
            Commit::Gate => {
                let is_gated =
                    setup.is_gated || run.output.as_ref().is_some_and(R::is_always_gated);
                return !is_gated || self.primary.passes_gate(run.expected, setup);
            }
            _ if !self.primary.accepts_write(run.expected, setup) => return false,
            Commit::Write | Commit::Apply => Value::Live(run.draft.clone()),
            Commit::Delete { epoch } => Value::Tombstone { epoch },
        };

        let primary = self.change();
        primary.write(value, setup);
        primary.applied += u8::from(commit == Commit::Apply);
        true
    }

    fn acknowledge(&mut self, id: usize, commit: Commit) {
        if commit != Commit::Gate {
            self.replicate_unless(Flaw::WriteSkipsReplication);
            self.runs[id].expected = self.primary.expected();
            self.runs[id].has_live_row = true;
        } else if self.setup.is_gated {
            self.replicate_unless(Flaw::GateSkipsReplication);
        }

        self.runs[id].commit = None;
        self.runs[id].output = None;
        if matches!(commit, Commit::Delete { .. }) {
            self.end(id);
        }
    }

    /// Adds the outcomes of a commit that reaches the store. The store's response or the run's output can be lost.
    fn commit_successors(&self, id: usize, run: &Run<R>, commit: Commit, next: &mut Vec<Self>) {
        let mut world = self.clone();
        if !world.execute(run, commit) {
            if let Some(output) = run.output.clone() {
                world.role.refuse(output);
            }
            world.end(id);
            next.push(world);
            return;
        }

        if self.setup.has(Flaw::CommitIsRepeated) {
            next.push(world.clone());
        }
        next.push(world.after(|it| it.end(id)));

        world.acknowledge(id, commit);
        next.extend(run.output.clone().map(|output| world.after(|it| it.role.deliver(output))));
        next.push(world);
    }

    fn run_successors(&self, id: usize, run: &Run<R>, next: &mut Vec<Self>) {
        next.push(self.after(|it| it.end(id)));

        if let Some(commit) = run.commit {
            self.commit_successors(id, run, commit, next);
        } else if run.draft.has_state {
            next.push(self.after_turn(id, |_, run| {
                run.draft.has_state = false;
                (Commit::Write, None)
            }));
        } else if run.has_live_row && self.role.is_vacant(&run.draft.records) {
            let epoch = run.load_epoch.unwrap_or(self.primary.epoch);
            next.push(self.after_turn(id, |_, _| (Commit::Delete { epoch }, None)));
        }
    }

    /// Returns the world after a step that only a flawed run takes.
    fn flawed_step(&self, id: usize, run: &Run<R>) -> Option<Self> {
        let expect_missing =
            |epoch| self.after(|it| it.runs[id].expected = Expected::Missing { epoch });

        Some(match (self.setup.flaw?, run.expected, run.commit) {
            (Flaw::RunReloads, _, None) => self.after(|it| it.reload(id)),
            (Flaw::GateOverlapsAWrite, _, Some(Commit::Write)) => {
                self.after(|it| it.runs[id].overlapping_gate = Some(run.expected))
            }
            (Flaw::UnknownMeansNotApplied, ..) => {
                let output = run.output.clone()?;
                self.after(|it| it.role.refuse(output))
            }
            (Flaw::EpochIsReadAfterTheRow, Expected::Missing { .. }, None) => {
                expect_missing(self.primary.epoch)
            }
            (
                Flaw::HorizonIsReadBeforeTheInsert,
                Expected::Missing { epoch },
                Some(Commit::Apply),
            ) if self.primary.is_after_horizon(epoch) => {
                // The check has passed, so no later horizon stops this insert.
                expect_missing(u8::MAX)
            }
            _ => return None,
        })
    }

    fn store_successors(&self, next: &mut Vec<Self>) {
        let Self { setup, ref primary, .. } = *self;
        if primary.epoch < setup.last_epoch {
            next.push(self.after(|it| it.change().epoch += 1));
        }
        if setup.has(Flaw::EpochIsAClock) && primary.is_after_horizon(0) {
            next.push(self.after(|it| it.primary.epoch = 0));
        }

        if let Some(epoch) = primary.purgeable(setup).or(self.selected) {
            next.push(self.after(|it| it.change().purge(epoch, setup)));
            if setup.has(Flaw::PurgeIgnoresTheTag) {
                next.push(self.after(|it| it.selected = Some(epoch)));
            }
        }

        if self.standby.is_some() {
            next.push(self.after(|it| it.standby = None));
            next.push(self.after(|it| it.primary = it.standby.take().unwrap()));
        }
    }

    fn drop_unawaited_outputs(&mut self) {
        for run in &mut self.runs {
            run.output.take_if(|it| !self.role.awaits(it));
            run.commit.take_if(|it| *it == Commit::Gate && run.output.is_none());
        }
    }

    /// Keeps the state space finite. A tag is the primary's, the standby's, or one that never matches again.
    fn rename_tags(&mut self) {
        let stored = [self.primary.tag(), self.standby.as_ref().and_then(Store::tag)];
        let rename = |tag: &mut u8| {
            *tag = (0..).zip(stored).find(|it| it.1 == Some(*tag)).map_or(2, |it| it.0);
        };

        for store in self.standby.iter_mut().chain([&mut self.primary]) {
            if let Some(row) = &mut store.row {
                rename(&mut row.tag);
            }
        }
        for run in &mut self.runs {
            for expected in run.overlapping_gate.iter_mut().chain([&mut run.expected]) {
                if let Expected::Tag(tag) = expected {
                    rename(tag);
                }
            }
        }
    }
}

impl<R: Role> Model for World<R> {
    fn successors(&self, next: &mut Vec<Self>) {
        let first = next.len();
        self.store_successors(next);
        if self.runs.len() < self.setup.runs {
            next.push(self.after(Self::load));
        }
        for (id, run) in self.runs.iter().enumerate() {
            self.run_successors(id, run, next);
            next.extend(self.flawed_step(id, run));
        }
        R::successors(self, next);

        for world in &mut next[first..] {
            world.drop_unawaited_outputs();
            if !self.setup.has(Flaw::TagIsACounter) {
                world.rename_tags();
            }
        }
    }

    fn violation(&self) -> Option<&'static str> {
        if !self.primary.is_after_horizon(self.primary.epoch) {
            return Some(BLOCKED);
        }

        let passes = |expected| self.primary.passes_gate(expected, self.setup);
        let has_state = self.primary.contents().is_some_and(|it| it.has_state);
        for (_, run) in self.idle_runs().filter(|(_, it)| passes(it.expected)) {
            if run.draft.has_state != has_state {
                return Some(STALE);
            }
            if run.overlapping_gate.is_some_and(|it| !passes(it)) {
                return Some(SELF_FENCED);
            }
        }

        // A flaw must cause more harm than a leak.
        R::violation(self).filter(|it| *it != LEAKED || self.setup.flaw.is_none())
    }
}
