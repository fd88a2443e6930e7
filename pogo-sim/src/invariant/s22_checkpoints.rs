//! S22: acknowledged state never goes backwards (R9).
//!
//! * A new instance inherits nothing older than an acknowledged checkpoint.
//! * An instance of a strict or quorum child cannot overwrite its successor's checkpoint.
//! * With a list of voters and their disks, neither a partition nor a lost disk excuses a quorum child (R42).
//! * On a store, no instance overwrites a checkpoint that it has not inherited, unless the child
//!   is start-first.
//! * Even after the backend has lost data, a strict or quorum child does not start empty on a process that has had
//!   a checkpoint acknowledged, unless an operator allows that.
//!
//! Without a store, a fault excuses a process only if neither the checkpoint nor a descendant has reached it.
//!
//! An operator's replacement begins a new history, which S30 compares with the earlier ones.
//!
//! Two instances of an available child may run at once. Their states are unordered if both had
//! checkpoints acknowledged. Checkpoints are deleted when their child is stopped or completes. They are lost only if the backend
//! loses that child's state record.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
};

use pogo_core::{
    id::{BootId, ChildId, MemberName, RunId},
    spec::{Exclusivity, Restart},
    time::Timestamp,
};

use super::{
    Allowance, Allowances, Counted, Law, Ledger, Violation,
    delivered_states::DeliveredStates,
    knowledge::{AckedWrite, Knowledge, sees},
};
use crate::{
    observation::{Checkpoint, Observation},
    observed_state::Picture,
    plan::BackendKind,
    trace_event::{Fact, Started},
    transfer::Transfer,
};

/// An instance, and the states that it wrote.
#[derive(Debug)]
struct Writer {
    host: MemberName,
    boot: BootId,
    run: RunId,
    is_exclusive: bool,
    is_start_first: bool,
    /// When its member decided to run the child.
    decided: Timestamp,
    started: Timestamp,
    inherited: Option<u64>,
    is_superseded: bool,
    /// When it last changed or handled its alarm, which writes its state again (R35).
    alarm_changed: Option<Timestamp>,
    /// When each state was written, by number.
    states: BTreeMap<u64, Timestamp>,
    /// The state with which it exited.
    final_state: Option<u64>,
    acked: Vec<Ack>,
}

/// An acknowledged checkpoint.
#[derive(Debug)]
struct Ack {
    state: u64,
    write: AckedWrite,
    /// The reasons why the backend may no longer have it.
    losses: Allowances,
    /// Whether a quorum of listed voters has it on disk, and every instance has read from such a quorum.
    is_on_quorum: bool,
}

impl Writer {
    /// Iterates over the acknowledged checkpoints that the backend cannot have lost or deleted.
    fn durable(&self) -> impl Iterator<Item = &Ack> {
        self.acked.iter().filter(|it| it.losses.is_empty())
    }

    /// Returns whether all states of this instance are older than those of `other`.
    fn precedes(&self, other: &Self) -> bool {
        // If both duplicates had checkpoints acknowledged, either history may remain (R9).
        let is_replaced =
            self.is_exclusive || (self.is_superseded && self.durable().next().is_none());
        self.started < other.started && is_replaced && !other.is_superseded
    }
}

/// The instances of one child, oldest first.
#[derive(Debug, Default)]
struct History {
    writers: Vec<Writer>,
    /// The stop requests: the process that received each, and when it was sent or answered.
    stops: Vec<(BootId, Timestamp)>,
    /// Whether the child may have completed, which deletes its state at an unknown time.
    may_have_completed: bool,
    /// When the backend last lost the state record. An earlier write may be acknowledged after that.
    last_loss: Timestamp,
    /// The processes that have had a checkpoint acknowledged since the last stop request.
    witnesses: BTreeSet<BootId>,
    /// When an operator first let the child start empty.
    reset: Option<Timestamp>,
    /// The states that an operator has written.
    replacements: BTreeSet<u64>,
}

impl History {
    fn is_exclusive(&self) -> bool {
        self.writers.iter().all(|it| it.is_exclusive)
    }

    fn excuse_checkpoints(&mut self, allowance: Allowance) {
        for ack in self.writers.iter_mut().flat_map(|it| &mut it.acked) {
            ack.losses.insert(allowance);
        }
    }

    /// Records that the child's life may end, and its checkpoints with it.
    fn end_life(&mut self) {
        self.excuse_checkpoints(Allowance::EndedChild);
        self.witnesses.clear();
    }

    fn complete(&mut self) {
        self.may_have_completed = true;
        self.end_life();
    }

    /// Returns whether a data loss may have hidden from `writer` an entry or a choice of that time, which appears later.
    fn may_have_missed(&self, writer: &Writer, at: Timestamp) -> bool {
        at <= self.last_loss && self.last_loss <= writer.started
    }

    /// Returns the instance that wrote `state`.
    fn source_of(&self, state: Option<u64>) -> Option<&Writer> {
        let state = state?;
        self.writers.iter().find(|it| it.states.contains_key(&state))
    }

    /// Returns the operator's state from which `state` descends, if there is one.
    fn replacement_of(&self, state: Option<u64>) -> Option<u64> {
        if self.replacements.is_empty() {
            return None;
        }
        std::iter::successors(state, |it| self.source_of(Some(*it))?.inherited)
            .find(|it| self.replacements.contains(it))
    }

    /// Returns whether `writer` continues from `state` of `source` or from a later state of it.
    fn derives_from(&self, writer: &Writer, source: &Writer, state: Option<u64>) -> bool {
        let ancestors = std::iter::successors(Some(writer), |it| self.source_of(it.inherited));
        ancestors
            .filter_map(|it| it.inherited)
            .any(|it| source.states.contains_key(&it) && state <= Some(it))
    }
}

#[derive(Debug)]
pub(super) struct Checkpoints {
    ledger: Ledger,
    knowledge: Knowledge,
    delivered: DeliveredStates,
    backend: BackendKind,
    has_durable_voters: bool,
    histories: BTreeMap<ChildId, History>,
}

impl Checkpoints {
    pub(super) fn new(knowledge: Knowledge, backend: BackendKind) -> Self {
        Self {
            ledger: Ledger::default(),
            knowledge,
            delivered: DeliveredStates::default(),
            backend,
            has_durable_voters: false,
            histories: BTreeMap::new(),
        }
    }

    pub(super) fn with_durable_voters(self, has_durable_voters: bool) -> Self {
        Self { has_durable_voters, ..self }
    }

    /// Returns the newest state of `writer` that had reached `reader` by the time `at`, by itself or as an ancestor of the
    /// reader's newest entry.
    fn newest_delivered(
        &self,
        reader: BootId,
        child: &ChildId,
        writer: &Writer,
        at: Timestamp,
    ) -> Option<u64> {
        let history = self.histories.get(child)?;
        let entries = self.delivered.newest_first(reader, child);
        let mut states =
            entries.filter(|entry| entry.arrived <= at).filter_map(|entry| entry.state);

        let lineage = std::iter::successors(states.next(), |state| {
            history.source_of(Some(*state))?.inherited
        });

        lineage.chain(states).find(|state| writer.states.contains_key(state))
    }

    /// Returns the reasons why `reader` may not find a checkpoint if it looks `at` that time.
    ///
    /// `delivered` is the newest state of the checkpoint's writer that has reached the reader.
    fn read_allowances(
        &self,
        reader: BootId,
        ack: &Ack,
        delivered: &LazyCell<Option<u64>, impl FnOnce() -> Option<u64>>,
        at: Timestamp,
        picture: &Picture,
    ) -> Allowances {
        let write = &ack.write;
        let is_replicated = || {
            self.knowledge.has_spread(write, at, picture)
                && self.knowledge.must_know(reader, write.by, write.at, at, picture)
        };
        // A store has one copy, which a partition can make unavailable but not stale.
        let is_visible = self.backend == BackendKind::Store
            || ack.is_on_quorum
            || self.knowledge.must_have(reader, write, picture)
            || is_replicated()
            || **delivered >= Some(ack.state);
        ack.losses
            | Allowance::StateInFlight.when(at <= write.at)
            | Allowance::UnreplicatedWrite.when(!is_visible)
    }

    fn check_start(
        &self,
        now: Timestamp,
        started: &Started,
        picture: &Picture,
    ) -> Result<(), Violation> {
        let Some(history) = self.histories.get(&started.child) else { return Ok(()) };
        let Started { host, boot, inherited, .. } = started;
        let must_wait = started.exclusivity != Exclusivity::Available && history.reset.is_none();
        if must_wait && inherited.is_none() && history.witnesses.contains(boot) {
            let what =
                format_args!("{host} started the child empty, although it has had a checkpoint");
            return self.broken(Some(&started.child), what);
        }
        let source = history.source_of(*inherited);
        let mut latest = None;
        let mut missed = Vec::new();
        for writer in history.writers.iter().rev() {
            let Some(last) = writer.acked.last() else { continue };
            let read = self.read_time(now, started, writer, picture);
            let branch = self.branch_allowances(history, writer, *inherited);
            let delivered =
                LazyCell::new(|| self.newest_delivered(*boot, &started.child, writer, now));
            let allowances =
                |ack| branch | self.read_allowances(*boot, ack, &delivered, read, picture);
            latest.get_or_insert_with(|| allowances(last));
            let is_source = source.is_some_and(|it| (it.boot, it.run) == (writer.boot, writer.run));
            let fork = match source {
                Some(source) if !is_source && !history.derives_from(writer, source, *inherited) => {
                    if !source.precedes(writer) {
                        continue;
                    }
                    Allowance::DataLoss.when(history.may_have_missed(writer, source.started))
                }
                _ => Allowances::NONE,
            };
            let newer =
                writer.acked.iter().rev().filter(|it| !is_source || *inherited < Some(it.state));
            missed.extend(newer.map(|ack| ((writer, ack), fork | allowances(ack))));
        }
        let Some(((writer, ack), allowances)) = self.ledger.least_excused(missed) else {
            if let Some(allowances) = latest {
                self.ledger.pass(allowances);
            }
            return Ok(());
        };
        if self.ledger.accepts(false, allowances) {
            return Ok(());
        }
        let what = format_args!(
            "{host} inherited state {inherited:?}, but {} checkpointed {} at {:?}",
            writer.host, ack.state, ack.write.at
        );
        self.broken(Some(&started.child), what)
    }

    /// Returns the time until which a start must find the checkpoints of `writer`.
    fn read_time(
        &self,
        now: Timestamp,
        started: &Started,
        writer: &Writer,
        picture: &Picture,
    ) -> Timestamp {
        if writer.boot == started.boot {
            return now;
        }
        // A member reads the state when it decides to run the child, not on each restart.
        let decided = now.earlier_by(started.decided);
        let is_duplicate = picture.of(&started.child).iter().any(|it| it.boot == writer.boot);
        if is_duplicate && !sees(started.boot, writer.boot, picture) {
            // The starter does not know of this duplicate, and learns of its checkpoints by event.
            return decided.earlier_by(self.knowledge.delivery(started.boot, now, picture));
        }
        decided
    }

    /// Returns the reasons why the `inherited` state may win against all checkpoints of `writer`.
    fn branch_allowances(
        &self,
        history: &History,
        writer: &Writer,
        inherited: Option<u64>,
    ) -> Allowances {
        if inherited.is_none() {
            return Allowance::DataLoss
                .when(history.reset.is_some_and(|at| history.may_have_missed(writer, at)));
        }
        let replacement = history.replacement_of(inherited);
        let is_replaced =
            replacement.is_some() && replacement != history.replacement_of(writer.inherited);
        // A duplicate that has written the inherited state again has forked the history, and may win a tie (R9).
        let has_forked = |it: &Writer| {
            !it.is_exclusive
                && it.boot != writer.boot
                && it.inherited == inherited
                && it.alarm_changed > Some(writer.started)
        };
        // Unlike a checkpoint, the final state of an idle stop does not make a history longer.
        let may_tie = self.backend != BackendKind::Store
            && writer.durable().all(|it| Some(it.state) == writer.final_state);
        Allowance::ReplacedState.when(is_replaced)
            | Allowance::ForkedHistory.when(may_tie && history.writers.iter().any(has_forked))
    }

    fn check_ack(&self, checkpoint: &Checkpoint, picture: &Picture) -> Result<(), Violation> {
        let Checkpoint { child, boot, state, .. } = checkpoint;
        let Some(history) = self.histories.get(child) else { return Ok(()) };
        let found = history.writers.iter().find_map(|it| Some((it, *it.states.get(state)?)));
        let Some((writer, requested)) = found else { return Ok(()) };
        let has_one_history = self.backend == BackendKind::Store && !writer.is_start_first;
        let mut overwritten = Vec::new();
        for other in history.writers.iter().filter(|it| it.boot != *boot) {
            let is_successor = writer.is_exclusive && writer.precedes(other);
            // An instance that has outlived a data loss may have the longer of two histories (R9).
            let fork =
                Allowance::DataLoss.when(!is_successor && writer.started < history.last_loss);
            let is_newer = |ack: &&Ack| {
                is_successor
                    || (has_one_history && other.states.get(&ack.state) > Some(&writer.started))
            };
            let delivered = LazyCell::new(|| self.newest_delivered(*boot, child, other, requested));
            for ack in other.acked.iter().filter(is_newer) {
                overwritten.push((
                    &other.host,
                    fork | self.read_allowances(*boot, ack, &delivered, requested, picture),
                ));
            }
        }
        let Some((new, allowances)) = self.ledger.least_excused(overwritten) else {
            // The write could have replaced the latest checkpoint of another process.
            let others = history.writers.iter().filter(|it| it.boot != *boot);
            if let Some((other, ack)) = others.rev().find_map(|it| Some((it, it.acked.last()?))) {
                let delivered =
                    LazyCell::new(|| self.newest_delivered(*boot, child, other, requested));
                self.ledger.pass(self.read_allowances(*boot, ack, &delivered, requested, picture));
            }
            return Ok(());
        };
        if self.ledger.accepts(false, allowances) {
            return Ok(());
        }
        let old = &writer.host;
        self.broken(Some(child), format_args!("{old} overwrote a newer checkpoint from {new}"))
    }

    /// Records an acknowledgement, and whether an earlier stop, completion or data loss may delete the checkpoint.
    fn record_ack(&mut self, now: Timestamp, checkpoint: &Checkpoint, picture: &Picture) {
        let Checkpoint { child, boot, run, state } = checkpoint;
        let Some(history) = self.histories.get_mut(child) else { return };
        let is_on_quorum = self.has_durable_voters && history.is_exclusive();
        let Some(writer) =
            history.writers.iter_mut().rfind(|it| (it.boot, it.run) == (*boot, *run))
        else {
            return;
        };
        let is_over = |&(by, at): &(BootId, Timestamp)| {
            let applied = self.knowledge.detected_by(at, picture);
            applied < writer.decided
                && picture.hosts.values().all(|it| {
                    self.knowledge.must_know(it.boot, by, applied, writer.decided, picture)
                })
        };
        let is_stored = writer.states.get(state).is_some_and(|at| *at > history.last_loss);
        let may_end = history.may_have_completed || !history.stops.iter().all(is_over);
        let losses = Allowance::DataLoss.when(!is_stored) | Allowance::EndedChild.when(may_end);
        writer.acked.push(Ack {
            state: *state,
            write: AckedWrite::new(*boot, now, picture),
            losses,
            is_on_quorum,
        });
        if losses.is_empty() {
            history.witnesses.insert(*boot);
        }
    }

    fn record_requests(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) {
        let Some(host) = fact.host().and_then(|it| picture.hosts.get(it)) else { return };
        for (child, wanted) in picture.changes_by(fact) {
            let history = self.histories.entry(child.clone()).or_default();
            match wanted {
                None => {
                    history.stops.push((host.boot, now));
                    history.end_life();
                }
                // A temporary child can end without an instance, if the member that has reserved its start is lost (R5).
                Some(plan) if plan.restart == Restart::Temporary => {
                    history.complete();
                }
                Some(_) => {}
            }
        }
    }

    fn writer(&mut self, child: &ChildId, is_it: impl Fn(&Writer) -> bool) -> Option<&mut Writer> {
        self.histories.get_mut(child)?.writers.iter_mut().rfind(|it| is_it(it))
    }
}

impl Counted for Checkpoints {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    fn on_transfer(&mut self, now: Timestamp, transfer: &Transfer, _: &Picture) {
        self.delivered.on_transfer(now, transfer);
    }
}

impl Law for Checkpoints {
    fn name(&self) -> &'static str {
        "S22 checkpoints"
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        self.knowledge.record(now, fact, picture);
        self.delivered.on_fact(fact, picture);
        match fact {
            Fact::Started(started) => {
                if started.exclusivity == Exclusivity::Available
                    && let Some(history) = self.histories.get_mut(&started.child)
                {
                    history
                        .writers
                        .iter_mut()
                        .flat_map(|it| &mut it.acked)
                        .for_each(|it| it.is_on_quorum = false);
                }
                self.check_start(now, started, picture)?;
                let history = self.histories.entry(started.child.clone()).or_default();
                history.writers.push(Writer {
                    host: started.host.clone(),
                    boot: started.boot,
                    run: started.run,
                    is_exclusive: started.exclusivity != Exclusivity::Available,
                    is_start_first: started.plan.start_first,
                    decided: now.earlier_by(started.decided),
                    started: now,
                    inherited: started.inherited,
                    is_superseded: false,
                    alarm_changed: None,
                    states: BTreeMap::new(),
                    final_state: None,
                    acked: Vec::new(),
                });
            }
            Fact::StopAsked { host, child, run, reason: "superseded" } => {
                if let Some(writer) = self.writer(child, |it| it.host == *host && it.run == *run) {
                    writer.is_superseded = true;
                }
            }
            Fact::Exited { host, child, run, exported, .. } => {
                if let Some(writer) = self.writer(child, |it| it.host == *host && it.run == *run) {
                    writer.states.extend(exported.map(|state| (state, now)));
                    writer.final_state = *exported;
                }
                if let Some(history) = self.histories.get_mut(child)
                    && picture.completed_by(fact).is_some()
                {
                    history.complete();
                }
            }

            Fact::Asked { .. } | Fact::Replied { .. } => self.record_requests(now, fact, picture),
            _ => {}
        }
        Ok(())
    }

    fn on_observation(
        &mut self,
        now: Timestamp,
        observation: &Observation,
        picture: &Picture,
    ) -> Result<(), Violation> {
        match observation {
            Observation::CheckpointRequested(Checkpoint { child, boot, run, state }) => {
                if let Some(writer) = self.writer(child, |it| it.boot == *boot && it.run == *run) {
                    writer.states.insert(*state, now);
                }
            }
            Observation::CheckpointAcked(checkpoint) => {
                self.check_ack(checkpoint, picture)?;
                self.record_ack(now, checkpoint, picture);
            }
            Observation::AlarmRequested { child, boot, .. }
            | Observation::AlarmHandling(boot, child) => {
                if let Some(writer) = self.writer(child, |it| it.boot == *boot) {
                    writer.alarm_changed = Some(now);
                }
            }
            Observation::StartedEmpty(child) => {
                self.histories.entry(child.clone()).or_default().reset.get_or_insert(now);
            }
            Observation::Replacing { child, state } => {
                self.histories.entry(child.clone()).or_default().replacements.insert(*state);
            }
            Observation::StatesLost { intact } => {
                for (_, history) in
                    self.histories.iter_mut().filter(|(id, _)| !intact.contains(*id))
                {
                    if self.has_durable_voters && history.is_exclusive() {
                        continue;
                    }
                    history.last_loss = now;
                    history.excuse_checkpoints(Allowance::DataLoss);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};
    use crate::plan::{ChildPlan, Then};

    fn start(
        world: &mut World<Checkpoints>,
        host: &str,
        inherited: Option<u64>,
    ) -> Result<(), Violation> {
        world.now = world.now + std::time::Duration::from_secs(10);
        let exclusivity = Exclusivity::Strict;
        world.see(&Fact::Started(Started {
            exclusivity,
            inherited,
            ..World::<Checkpoints>::start_of(host, 1)
        }))
    }

    fn keep(world: &mut World<Checkpoints>, host: &str, state: u64) -> Result<(), Violation> {
        world.now = world.now + std::time::Duration::from_secs(1);
        let checkpoint = Checkpoint { child: child(), boot: boot(host), run: RunId::new(1), state };
        world.observe(&Observation::CheckpointRequested(checkpoint.clone()))?;
        world.observe(&Observation::CheckpointAcked(checkpoint))
    }

    /// Returns a cluster in which `a` has written the checkpoints 1 and 2.
    fn world(backend: BackendKind) -> World<Checkpoints> {
        let mut world = World::of(Checkpoints::new(knowledge(1, 5), backend), &["a", "b", "c"]);
        start(&mut world, "a", None).unwrap();
        keep(&mut world, "a", 1).unwrap();
        keep(&mut world, "a", 2).unwrap();
        world
    }

    #[test]
    fn successor_must_inherit_the_last_checkpoint_after_a_crash() {
        let mut world = world(BackendKind::Gossip);
        world.crashes("a");
        assert!(start(&mut world, "b", None).is_err());
        assert!(start(&mut world, "b", Some(1)).is_err());
        start(&mut world, "b", Some(2)).unwrap();
    }

    #[test]
    fn replaced_instance_must_not_overwrite_its_successor() {
        let mut world = world(BackendKind::Store);
        start(&mut world, "b", Some(2)).unwrap();
        keep(&mut world, "b", 3).unwrap();
        assert!(keep(&mut world, "a", 4).is_err());
        assert!(start(&mut world, "c", Some(4)).is_err());
        start(&mut world, "c", Some(3)).unwrap();
    }

    #[test]
    fn partition_hides_a_checkpoint_on_gossip_but_not_on_a_store() {
        for (backend, is_hidden) in [(BackendKind::Gossip, true), (BackendKind::Store, false)] {
            let mut world = world(backend);
            world.see(&Fact::Cut(Vec::new())).unwrap();
            keep(&mut world, "a", 3).unwrap();
            world.crashes("a");
            assert_eq!(start(&mut world, "b", Some(2)).is_ok(), is_hidden);
        }
    }

    #[test]
    fn partition_does_not_hide_a_checkpoint_that_has_reached_the_starter() {
        let mut world = world(BackendKind::Gossip);
        world.see(&Fact::Cut(Vec::new())).unwrap();
        keep(&mut world, "a", 3).unwrap();
        world.replicates("a", "b", 3, Some(3));
        keep(&mut world, "a", 4).unwrap();
        world.crashes("a");

        assert!(start(&mut world, "b", Some(2)).is_err());
        start(&mut world, "b", Some(3)).unwrap();
        start(&mut world, "c", Some(2)).unwrap();
    }

    #[test]
    fn partition_excuses_an_outdated_writer_only_until_its_successors_checkpoint_arrives() {
        let mut world = world(BackendKind::Gossip);
        world.see(&Fact::Cut(Vec::new())).unwrap();
        start(&mut world, "b", Some(2)).unwrap();
        keep(&mut world, "b", 3).unwrap();
        keep(&mut world, "a", 4).unwrap();

        world.replicates("b", "a", 3, Some(3));
        assert!(keep(&mut world, "a", 5).is_err());
    }

    #[test]
    fn available_child_may_inherit_from_a_duplicate_but_not_from_an_ancestor() {
        let mut world =
            World::of(Checkpoints::new(knowledge(1, 5), BackendKind::Gossip), &["a", "b", "c"]);
        let start = |host, state| {
            Fact::Started(Started {
                inherited: Some(state),
                ..World::<Checkpoints>::start_of(host, 1)
            })
        };
        world.at(10);
        world.starts("a", 1).unwrap();
        keep(&mut world, "a", 1).unwrap();
        world.see(&start("b", 1)).unwrap();
        keep(&mut world, "b", 2).unwrap();
        world.at(20);
        assert!(world.see(&start("c", 1)).is_err());
        keep(&mut world, "a", 3).unwrap();
        world.see(&start("c", 3)).unwrap();
    }

    #[test]
    fn strict_child_starts_empty_after_data_loss_only_if_an_operator_allows_it() {
        let mut world = world(BackendKind::Store);
        world.observe(&Observation::StatesLost { intact: BTreeSet::new() }).unwrap();
        assert!(start(&mut world, "a", None).is_err());
        world.observe(&Observation::StartedEmpty(child())).unwrap();
        start(&mut world, "a", None).unwrap();
    }

    #[test]
    fn data_loss_excuses_only_the_children_whose_record_it_changed() {
        for (intact, holds) in [(BTreeSet::new(), true), ([child()].into(), false)] {
            let mut world = world(BackendKind::Store);
            world.observe(&Observation::StatesLost { intact }).unwrap();
            assert_eq!(start(&mut world, "b", Some(1)).is_ok(), holds);
        }
    }

    #[test]
    fn transient_child_keeps_its_checkpoints_until_it_completes() {
        let then = Then::Ends(std::time::Duration::from_secs(1));
        let plan = ChildPlan { then, restart: Restart::Transient, ..ChildPlan::default() };
        for is_moved in [true, false] {
            let mut world = world(BackendKind::Store);
            world.asks(Some(plan)).unwrap();
            world.picture.instances.get_mut(&child()).unwrap()[0].plan = plan;
            if is_moved {
                world.stops("a", 1).unwrap();
            }
            world.exits("a", 1).unwrap();
            assert_eq!(start(&mut world, "b", None).is_err(), is_moved);
        }
    }

    #[test]
    fn stop_deletes_checkpoints() {
        let mut world = world(BackendKind::Store);
        world.asks(None).unwrap();
        start(&mut world, "b", None).unwrap();
    }
}
