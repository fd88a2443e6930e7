//! S30: a replacement of a child's state that has succeeded fences the old state, and retains it (R41).
//!
//! * Afterwards, no checkpoint is acknowledged to an instance that continues the old state, unless the fork has it.
//! * If the child has one history, the fork has every checkpoint that was acknowledged earlier.
//!
//! That is not required if the child may have ended, or if the backend has lost data since. Without a store, an available child
//! is fenced only on the members that the replacing member knows.

use std::collections::{BTreeMap, BTreeSet};

use pogo_core::{
    id::{BootId, ChildId, RunId},
    spec::Exclusivity,
    time::Timestamp,
};

use super::{Allowance, Allowances, Counted, Law, Ledger, Violation};
use crate::{
    observation::{Checkpoint, Observation},
    observed_state::Picture,
    plan::BackendKind,
    trace_event::Fact,
};

#[derive(Debug)]
pub(super) struct Replacement {
    ledger: Ledger,
    backend: BackendKind,
    histories: BTreeMap<ChildId, History>,
}

#[derive(Debug, Default)]
struct History {
    runs: BTreeMap<(BootId, RunId), Run>,
    /// The run that has written each state.
    writers: BTreeMap<u64, (BootId, RunId)>,
    /// When each checkpoint was requested.
    requested: BTreeMap<u64, Timestamp>,
    /// The states that replacements have written to their forks, even if they failed afterwards.
    retained: BTreeSet<u64>,
    /// When each replacement last sent its state.
    sent: BTreeMap<u64, Timestamp>,
    ranks: BTreeMap<u64, Rank>,
    succeeded: BTreeMap<u64, Success>,
    /// The time of each acknowledged checkpoint, if the child has one history.
    acked: BTreeMap<u64, Timestamp>,
    may_end: bool,
    /// When the backend last lost data. A replacement in progress may have read or written what was lost.
    last_loss: Option<Timestamp>,
    /// When a member last reported a fork after such a loss. A run may have continued from an older entry.
    last_fork_after_loss: Option<Timestamp>,
}

#[derive(Debug, Clone, Copy)]
struct Run {
    boot: BootId,
    started: Timestamp,
    inherited: Option<u64>,
    /// Whether the backend fences the run even if its member is unknown to the others.
    is_ordered: bool,
    is_start_first: bool,
}

#[derive(Debug)]
struct Success {
    lowest_rank: u64,
    sent: Timestamp,
    at: Timestamp,
    members: Vec<BootId>,
}

/// The bounds on the rank of a replacement's entry (R41).
#[derive(Debug, Clone, Copy)]
struct Rank {
    lowest: u64,
    highest: u64,
}

impl History {
    /// Records the clock of the replacement that writes `state`. It may also have read, and so outrank, any other one.
    fn note_clock(&mut self, state: u64, second: u64) {
        let others =
            self.ranks.iter().filter(|(it, _)| **it != state && self.sent.contains_key(it));
        let above_others = others.map(|(_, it)| it.highest + 1).max().unwrap_or_default();
        let rank = self.ranks.entry(state).or_insert(Rank { lowest: second, highest: second });
        rank.lowest = rank.lowest.min(second);
        rank.highest = rank.highest.max(second).max(above_others);
    }

    /// Returns the reasons why the backend may lack an entry that was `written` at that time.
    fn allowances(&self, written: Timestamp) -> Allowances {
        Allowance::EndedChild.when(self.may_end)
            | Allowance::DataLoss.when(Some(written) <= self.last_loss)
    }

    /// Returns whether a replacement that was `sent` at that time may have read either branch of a fork. An earlier replacement ends both.
    fn may_be_forked(&self, sent: Timestamp) -> bool {
        self.last_fork_after_loss.is_some_and(|forked| {
            !self.succeeded.values().any(|earlier| forked < earlier.sent && earlier.at < sent)
        })
    }

    /// Returns whether the fork of a replacement has `state`, or a later state of the same run.
    fn is_retained(&self, state: u64) -> bool {
        let writer = self.writers.get(&state);
        self.retained.range(state..).any(|retained| self.writers.get(retained) == writer)
    }

    /// Iterates over `run` and the runs whose state it continues.
    fn lineage<'a>(&'a self, run: &'a Run) -> impl Iterator<Item = &'a Run> {
        std::iter::successors(Some(run), |it| self.runs.get(self.writers.get(&it.inherited?)?))
    }

    /// Returns whether `run` continues a replacement that `success` need not outrank, from a member that it did not know.
    fn continues_concurrent_replacement(&self, run: &Run, success: &Success) -> bool {
        let Some(first) = self.lineage(run).last() else { return false };
        let Some(rank) = first.inherited.and_then(|it| self.ranks.get(&it)) else { return false };
        rank.highest >= success.lowest_rank
            && !first.is_ordered
            && !success.members.contains(&first.boot)
    }

    /// Returns whether `run` continues a state that was current before the time `sent`.
    fn precedes(&self, run: &Run, sent: Timestamp) -> bool {
        self.lineage(run).any(|it| {
            let replacement = it.inherited.and_then(|state| self.succeeded.get(&state));
            it.started < sent
                || replacement
                    .is_some_and(|earlier| earlier.at < sent && self.last_loss < Some(earlier.sent))
        })
    }
}

impl Replacement {
    pub(super) fn new(backend: BackendKind) -> Self {
        Self { ledger: Ledger::default(), backend, histories: BTreeMap::new() }
    }

    fn history(&mut self, child: &ChildId) -> &mut History {
        self.histories.entry(child.clone()).or_default()
    }

    fn on_ack(&mut self, now: Timestamp, checkpoint: &Checkpoint) -> Result<(), Violation> {
        let Checkpoint { child, boot, run, state } = checkpoint;
        let history = self.histories.entry(child.clone()).or_default();
        let Some(run) = history.runs.get(&(*boot, *run)).copied() else {
            return Ok(());
        };
        if run.is_ordered && !run.is_start_first {
            history.acked.insert(*state, now);
        }

        // The response to a write that preceded a replacement may be late.
        let is_retained = history.is_retained(*state);
        let requested = history.requested.get(state).copied().unwrap_or(now);

        let fence = history.succeeded.iter().find(|(_, it)| {
            let unknown =
                Allowance::UnknownMember.when(!run.is_ordered && !it.members.contains(boot));
            let fork =
                Allowance::ForkedHistory.when(history.continues_concurrent_replacement(&run, it));
            let allowances = history.allowances(it.sent.min(requested)) | unknown | fork;
            !self.ledger.accepts(is_retained || !history.precedes(&run, it.sent), allowances)
        });
        let Some(new) = fence.map(|(new, _)| *new) else { return Ok(()) };
        let what = format_args!("checkpoint {state} continues a state that {new} has replaced");
        self.broken(Some(child), what)
    }

    fn on_success(
        &mut self,
        child: &ChildId,
        state: u64,
        retained: Option<u64>,
        at: Timestamp,
        members: Vec<BootId>,
    ) -> Result<(), Violation> {
        let history = self.histories.entry(child.clone()).or_default();
        let Some(&sent) = history.sent.get(&state) else { return Ok(()) };
        let lowest_rank = history.ranks.get(&state).map_or(0, |it| it.lowest);
        history.succeeded.insert(state, Success { lowest_rank, sent, at, members });
        let Some((&latest, &acked)) = history.acked.iter().rfind(|(_, at)| **at < sent) else {
            return Ok(());
        };
        // An earlier replacement has its own fork.
        let is_replacement = retained.is_some_and(|it| history.sent.contains_key(&it));
        let allowances =
            history.allowances(acked) | Allowance::DataLoss.when(history.may_be_forked(sent));
        if self.ledger.accepts(is_replacement || retained >= Some(latest), allowances) {
            return Ok(());
        }
        let what = format_args!("{state} retains {retained:?}, but {latest} was acknowledged");
        self.broken(Some(child), what)
    }
}

impl Counted for Replacement {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for Replacement {
    fn name(&self) -> &'static str {
        "S30 replacement"
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        match fact {
            Fact::Started(started) => {
                let run = Run {
                    boot: started.boot,
                    started: now,
                    inherited: started.inherited,
                    is_ordered: self.backend == BackendKind::Store
                        || matches!(started.exclusivity, Exclusivity::Quorum { .. }),
                    is_start_first: started.plan.start_first,
                };
                self.history(&started.child).runs.insert((started.boot, started.run), run);
            }
            Fact::Exited { host, child, run, exported: Some(state), .. } => {
                let writer = picture.hosts.get(host).map(|it| (*state, (it.boot, *run)));
                self.history(child).writers.extend(writer);
            }
            Fact::HandoverLost { child, .. } => {
                let history = self.history(child);
                history.last_fork_after_loss = history.last_loss.map(|_| now);
            }
            Fact::Asked { .. } | Fact::Replied { .. } => {
                for (child, wanted) in picture.changes_by(fact) {
                    self.history(child).may_end |= wanted.is_none_or(|it| it.may_complete());
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn on_observation(
        &mut self,
        now: Timestamp,
        observation: &Observation,
        _: &Picture,
    ) -> Result<(), Violation> {
        match observation {
            Observation::CheckpointRequested(Checkpoint { child, boot, run, state }) => {
                let history = self.history(child);
                history.writers.insert(*state, (*boot, *run));
                history.requested.insert(*state, now);
            }
            Observation::Retaining { child, state } => {
                self.history(child).retained.insert(*state);
            }
            Observation::CheckpointAcked(checkpoint) => return self.on_ack(now, checkpoint),
            Observation::Replacing { child, state } => {
                self.history(child).sent.insert(*state, now);
            }
            Observation::ReplacementClock { child, state, second } => {
                self.history(child).note_clock(*state, *second);
            }
            Observation::Replaced { child, state, retained, members } => {
                return self.on_success(child, *state, *retained, now, members.clone());
            }
            Observation::WritesLost => {
                for history in self.histories.values_mut() {
                    history.last_loss = Some(now);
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
    use crate::trace_event::Started;

    fn start(world: &mut World<Replacement>, host: &str, inherited: Option<u64>) {
        let started = Started { inherited, ..World::<Replacement>::start_of(host, 1) };
        world.see(&Fact::Started(started)).unwrap();
    }

    fn keep(world: &mut World<Replacement>, host: &str, state: u64) -> Result<(), Violation> {
        let checkpoint = Checkpoint { child: child(), boot: boot(host), run: RunId::new(1), state };
        world.observe(&Observation::CheckpointRequested(checkpoint.clone()))?;
        world.observe(&Observation::CheckpointAcked(checkpoint))
    }

    /// Replaces the checkpoint 2 of `a` with the state 3.
    fn replaced(retained: Option<u64>) -> Result<World<Replacement>, Violation> {
        let mut world = World::of(Replacement::new(BackendKind::Store), &["a", "b", "c"]);
        start(&mut world, "a", None);
        keep(&mut world, "a", 2)?;
        world.at(10);
        world.observe(&Observation::Replacing { child: child(), state: 3 })?;
        let members = Vec::new();
        world.observe(&Observation::Replaced { child: child(), state: 3, retained, members })?;
        world.at(20);
        Ok(world)
    }

    #[test]
    fn fork_must_have_the_last_acknowledged_checkpoint() {
        assert_eq!([None, Some(1), Some(2)].map(|it| replaced(it).is_ok()), [false, false, true]);
    }

    #[test]
    fn replacement_on_an_unknown_member_may_win_only_if_it_is_not_outranked() {
        let replace = |world: &mut World<Replacement>, host, state, second| {
            let members = vec![boot(host)];
            for observation in [
                Observation::ReplacementClock { child: child(), state, second },
                Observation::Replacing { child: child(), state },
                Observation::Replaced { child: child(), state, retained: None, members },
            ] {
                world.observe(&observation).unwrap();
            }
        };
        for (second, may_win) in [(99, true), (100, true), (101, false)] {
            let mut world = World::of(Replacement::new(BackendKind::Gossip), &["a", "b"]);
            replace(&mut world, "a", 1, 100);
            start(&mut world, "a", Some(1));
            world.at(2);
            replace(&mut world, "b", 2, second);
            keep(&mut world, "a", 3).unwrap();
            start(&mut world, "b", Some(3));
            assert_eq!(keep(&mut world, "b", 4).is_ok(), may_win, "{second}");
        }
    }

    #[test]
    fn only_an_instance_that_continues_the_new_state_may_write() {
        let mut world = replaced(Some(2)).unwrap();
        start(&mut world, "b", Some(3));
        start(&mut world, "c", Some(2));
        keep(&mut world, "b", 4).unwrap();
        assert!(keep(&mut world, "a", 5).is_err());
        assert!(keep(&mut world, "c", 6).is_err());
    }
}
