//! S22: acknowledged state never goes backwards (R9).
//!
//! * A new instance inherits nothing older than an acknowledged checkpoint.
//! * An instance of a strict or quorum child cannot overwrite its successor's checkpoint.
//! * On a store, no instance overwrites a checkpoint that it has not inherited, unless the child
//!   is start-first.
//! * Even after the backend has lost data, a strict or quorum child does not start empty on a process that has had
//!   a checkpoint acknowledged, unless an operator allows that.
//!
//! An operator's replacement begins a new history, which S30 compares with the earlier ones.
//!
//! Two instances of an available child may run at once. Their states are unordered if both had
//! checkpoints acknowledged. Checkpoints are deleted with the child, and lost if the backend loses data.

use std::collections::{BTreeMap, BTreeSet};

use pogo_core::{
    id::{BootId, ChildId, MemberName, RunId},
    spec::Exclusivity,
    time::Timestamp,
};

use super::{
    Law, Violation,
    knowledge::{AckedWrite, Knowledge, sees},
};
use crate::{
    observation::{Checkpoint, Observation},
    observed_state::Picture,
    plan::BackendKind,
    trace_event::{Fact, Started},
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
    /// When it last changed its alarm, which writes its state again (R35).
    alarm_changed: Option<Timestamp>,
    /// When each state was written, by number.
    states: BTreeMap<u64, Timestamp>,
    /// The state with which it exited.
    final_state: Option<u64>,
    acked: Vec<(u64, AckedWrite)>,
}

impl Writer {
    /// Returns whether all states of this instance are older than those of `other`.
    fn precedes(&self, other: &Self) -> bool {
        // If both duplicates had checkpoints acknowledged, either history may remain (R9).
        let is_replaced = self.is_exclusive || (self.is_superseded && self.acked.is_empty());
        self.started < other.started && is_replaced && !other.is_superseded
    }
}

/// The instances of one child, oldest first.
#[derive(Debug, Default)]
struct History {
    writers: Vec<Writer>,
    /// The stop requests: the process that received each, and when it was sent or answered.
    stops: Vec<(BootId, Timestamp)>,
    /// Whether the child may complete, which deletes its state at an unknown time.
    may_complete: bool,
    /// The processes that have had a checkpoint acknowledged since the last stop request.
    witnesses: BTreeSet<BootId>,
    /// When an operator first let the child start empty.
    reset: Option<Timestamp>,
    /// The states that an operator has written.
    replacements: BTreeSet<u64>,
}

impl History {
    /// Returns the instance that wrote `state`.
    fn source_of(&self, state: Option<u64>) -> Option<&Writer> {
        let state = state?;
        self.writers.iter().find(|it| it.states.contains_key(&state))
    }

    /// Returns the operator's state from which `state` descends, if there is one.
    fn replacement_of(&self, state: Option<u64>) -> Option<u64> {
        std::iter::successors(state, |it| self.source_of(Some(*it))?.inherited)
            .find(|it| self.replacements.contains(it))
    }

    /// Iterates over the instances with acknowledged checkpoints, newest first. If `state` descends from an operator's state,
    /// only the instances that do so too count.
    fn writers_not_replaced_by(&self, state: Option<u64>) -> impl Iterator<Item = &Writer> {
        let replacement = self.replacement_of(state);
        let acked = self.writers.iter().rev().filter(|it| !it.acked.is_empty());
        acked.filter(move |it| {
            replacement.is_none() || replacement == self.replacement_of(it.inherited)
        })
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
    knowledge: Knowledge,
    backend: BackendKind,
    histories: BTreeMap<ChildId, History>,
    /// When the backend last lost data. An earlier write may be acknowledged after that.
    last_loss: Timestamp,
}

impl Checkpoints {
    pub(super) const fn new(knowledge: Knowledge, backend: BackendKind) -> Self {
        Self { knowledge, backend, histories: BTreeMap::new(), last_loss: Timestamp::ZERO }
    }

    /// Returns whether `reader` must find `write` if it looks `at` that time.
    fn is_visible(
        &self,
        reader: BootId,
        write: &AckedWrite,
        at: Timestamp,
        picture: &Picture,
    ) -> bool {
        let is_replicated = || {
            self.knowledge.has_spread(write, at, picture)
                && self.knowledge.must_know(reader, write.by, write.at, at, picture)
        };
        // A store has one copy, which a partition can make unavailable but not stale.
        write.at < at
            && (self.backend == BackendKind::Store
                || self.knowledge.must_have(reader, write, picture)
                || is_replicated())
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
        let decided = now.earlier_by(started.decided);
        for writer in history.writers_not_replaced_by(*inherited) {
            // An instance that started after a data loss may have forked from an entry or a choice that appears later.
            let may_have_missed =
                |at: Timestamp| at <= self.last_loss && self.last_loss <= writer.started;
            if inherited.is_none() && history.reset.is_some_and(may_have_missed) {
                continue;
            }
            // A duplicate that has written the inherited state again has forked the history, and may win a tie (R9).
            let has_forked = |it: &Writer| {
                !it.is_exclusive
                    && it.boot != writer.boot
                    && it.inherited == *inherited
                    && it.alarm_changed > Some(writer.started)
            };
            // Unlike a checkpoint, the final state of an idle stop does not make a history longer.
            let may_tie = self.backend != BackendKind::Store
                && writer.acked.iter().all(|(state, _)| Some(*state) == writer.final_state);
            if may_tie && inherited.is_some() && history.writers.iter().any(has_forked) {
                continue;
            }
            let is_newer = |state: u64| {
                source.is_none_or(|source| {
                    (source.precedes(writer) && !may_have_missed(source.started))
                        || history.derives_from(writer, source, *inherited)
                        || ((source.boot, source.run) == (writer.boot, writer.run)
                            && *inherited < Some(state))
                })
            };
            // A member reads the state when it decides to run the child, not on each restart.
            let read = if writer.boot == *boot {
                now
            } else if picture.of(&started.child).iter().any(|it| it.boot == writer.boot)
                && !sees(*boot, writer.boot, picture)
            {
                // The starter does not know of this duplicate, and learns of its checkpoints by event.
                decided.earlier_by(self.knowledge.delivery(*boot, now, picture))
            } else {
                decided
            };
            let mut newer = writer.acked.iter().rev().filter(|(state, _)| is_newer(*state));
            if let Some((state, write)) =
                newer.find(|(_, it)| self.is_visible(*boot, it, read, picture))
            {
                let by = &writer.host;
                let at = write.at;
                let what = format_args!(
                    "{host} inherited state {inherited:?}, but {by} checkpointed {state} at {at:?}"
                );
                return self.broken(Some(&started.child), what);
            }
        }
        Ok(())
    }

    fn check_ack(&self, checkpoint: &Checkpoint, picture: &Picture) -> Result<(), Violation> {
        let Checkpoint { child, boot, state, .. } = checkpoint;
        let writers = || self.histories.get(child).into_iter().flat_map(|it| &it.writers);
        let found = writers().find_map(|it| Some((it, *it.states.get(state)?)));
        let Some((writer, requested)) = found else { return Ok(()) };
        // An instance that has outlived a data loss may have the longer of two histories (R9).
        let has_one_history = self.backend == BackendKind::Store
            && !writer.is_start_first
            && writer.started >= self.last_loss;
        for other in writers().filter(|it| it.boot != *boot) {
            let is_newer = |state| {
                (writer.is_exclusive && writer.precedes(other))
                    || (has_one_history && other.states.get(state) > Some(&writer.started))
            };
            let mut newer = other.acked.iter().filter(|(state, _)| is_newer(state));
            if newer.any(|(_, it)| self.is_visible(*boot, it, requested, picture)) {
                let old = &writer.host;
                let new = &other.host;
                let what = format_args!("{old} overwrote a newer checkpoint from {new}");
                return self.broken(Some(child), what);
            }
        }
        Ok(())
    }

    /// Records an acknowledgement, unless a stop, completion or data loss may delete the checkpoint.
    fn record_ack(&mut self, now: Timestamp, checkpoint: &Checkpoint, picture: &Picture) {
        let Checkpoint { child, boot, run, state } = checkpoint;
        let Some(history) = self.histories.get_mut(child) else { return };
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
        let is_stored = writer.states.get(state).is_some_and(|at| *at > self.last_loss);
        if is_stored && !history.may_complete && history.stops.iter().all(is_over) {
            writer.acked.push((*state, AckedWrite::new(*boot, now, picture)));
            history.witnesses.insert(*boot);
        }
    }

    fn record_requests(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) {
        let Some(host) = fact.host().and_then(|it| picture.hosts.get(it)) else { return };
        for (child, wanted) in picture.changes_by(fact) {
            let history = self.histories.entry(child.clone()).or_default();
            match wanted {
                None => history.stops.push((host.boot, now)),
                Some(plan) if plan.may_complete() => history.may_complete = true,
                Some(_) => continue,
            }
            history.writers.iter_mut().for_each(|it| it.acked.clear());
            history.witnesses.clear();
        }
    }

    fn writer(&mut self, child: &ChildId, is_it: impl Fn(&Writer) -> bool) -> Option<&mut Writer> {
        self.histories.get_mut(child)?.writers.iter_mut().rfind(|it| is_it(it))
    }
}

impl Law for Checkpoints {
    fn name(&self) -> &'static str {
        "S22 checkpoints"
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        self.knowledge.record(now, fact, picture);
        match fact {
            Fact::Started(started) => {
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
            Observation::AlarmRequested { child, boot, .. } => {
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
            Observation::WritesLost => {
                self.last_loss = now;
                for writer in self.histories.values_mut().flat_map(|it| &mut it.writers) {
                    writer.acked.clear();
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
        world.observe(&Observation::WritesLost).unwrap();
        assert!(start(&mut world, "a", None).is_err());
        world.observe(&Observation::StartedEmpty(child())).unwrap();
        start(&mut world, "a", None).unwrap();
    }

    #[test]
    fn stop_deletes_checkpoints() {
        let mut world = world(BackendKind::Store);
        world.asks(None).unwrap();
        start(&mut world, "b", None).unwrap();
    }
}
