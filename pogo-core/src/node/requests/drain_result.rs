//! Records what a drain does to each child, and keeps the results that other members publish (R23).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{Inspect, leaving::Departure};
use crate::{
    id::{BootId, ChildId, MemberId, MemberName},
    mutant::is_mutated,
    node::{
        DrainReport, Drained, Node, StopDelay,
        child::{Child, DrainNote, Phase},
        cluster::Leaving,
        table::Children,
        wire::ReportPhase,
    },
};

/// The number of other members' results that are kept.
const PEER_RESULTS: usize = 16;

/// A child's outcome in a drain. A later outcome replaces an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Moved,
    Stopped,
    LeftBehind,
}

/// What has happened to the children since this member began to leave.
#[derive(Debug, Clone, Default)]
pub(super) struct DrainResult {
    outcomes: BTreeMap<ChildId, Outcome>,
    /// The moved children whose successor is not ready yet.
    not_ready: BTreeSet<ChildId>,
    /// The released children that no member has taken yet, and whether each was healthy.
    not_taken: BTreeMap<ChildId, bool>,
    state_lost: BTreeSet<ChildId>,
    interrupted: BTreeSet<ChildId>,
    aborted: BTreeSet<ChildId>,
    overridden: BTreeMap<ChildId, StopDelay>,
}

impl DrainResult {
    pub(super) fn awaits_successor(&self) -> bool {
        !self.not_ready.is_empty() || !self.not_taken.is_empty()
    }
}

/// The results of the latest drains of other members, oldest first.
pub(super) type PeerResults = VecDeque<(MemberId, DrainReport)>;

impl Departure {
    pub(in crate::node) fn record(&mut self, id: &ChildId, note: DrainNote) {
        match note {
            DrainNote::Moved { .. } if is_mutated("drain hides what moved") => {}
            DrainNote::Moved { was_healthy } => {
                self.note(id, Outcome::Moved);
                if was_healthy && self.leaving() == Leaving::Drain {
                    self.result.not_ready.insert(id.clone());
                }
            }
            DrainNote::NotTakenOver { was_healthy } => {
                self.note(id, Outcome::LeftBehind);
                if self.leaving() == Leaving::Drain && !is_mutated("drain ends with its releases") {
                    self.result.not_taken.insert(id.clone(), was_healthy);
                }
            }
            DrainNote::Stopped => self.note(id, Outcome::Stopped),
            DrainNote::LeftBehind => self.note(id, Outcome::LeftBehind),
            DrainNote::Aborted => drop(self.result.aborted.insert(id.clone())),
            DrainNote::Interrupted => drop(self.result.interrupted.insert(id.clone())),
        }
    }

    /// Ends a drain's wait for a successor that is ready, or is no longer expected to run.
    pub(in crate::node) fn track_successor(&mut self, id: &ChildId, children: &Children) {
        if let Some(&was_healthy) = self.result.not_taken.get(id) {
            self.track_orphan(id, children.get(id), was_healthy);
        }
        let is_expected = |child: &Child| {
            child.live_spec().is_some()
                && child.suspension().is_none()
                && child.owner().is_some()
                && !child.is_ready()
                && !child.reports().any(|it| it.report.phase == ReportPhase::Done)
        };
        let not_ready = &mut self.result.not_ready;
        if not_ready.contains(id) && !children.get(id).is_some_and(is_expected) {
            not_ready.remove(id);
        }
    }

    /// Ends a drain's wait for a child whose release was not taken, once its outcome is known.
    fn track_orphan(&mut self, id: &ChildId, child: Option<&Child>, was_healthy: bool) {
        match child.filter(|it| it.live_spec().is_some()) {
            Some(child) if child.is_held_elsewhere() || child.suspension().is_some() => {
                self.record(id, DrainNote::Moved { was_healthy });
            }
            Some(child) if child.owner().is_some() => return,
            Some(_) => self.note(id, Outcome::Stopped),
            None => drop(self.result.outcomes.remove(id)),
        }
        self.result.not_taken.remove(id);
    }

    fn note(&mut self, id: &ChildId, outcome: Outcome) {
        if self.leaving() == Leaving::Drain {
            self.result.outcomes.insert(id.clone(), outcome);
        }
    }

    pub(in crate::node) fn note_state_lost(&mut self, id: &ChildId) {
        if self.leaving() != Leaving::No {
            self.result.state_lost.insert(id.clone());
        }
    }

    pub(in crate::node) fn report(&self) -> DrainReport {
        let result = &self.result;
        let with = |outcome| {
            let ids = result.outcomes.iter().filter(move |(_, it)| **it == outcome);
            ids.map(|(id, _)| id.clone()).collect()
        };
        DrainReport {
            children: Drained {
                moved: with(Outcome::Moved),
                stopped: with(Outcome::Stopped),
                left_behind: with(Outcome::LeftBehind),
            },
            state_lost: result.state_lost.iter().cloned().collect(),
            interrupted: result.interrupted.iter().cloned().collect(),
            aborted: result.aborted.iter().cloned().collect(),
            not_ready: result.not_ready.iter().cloned().collect(),
            overridden: result.overridden.iter().map(|(id, it)| (id.clone(), *it)).collect(),
            omitted: 0,
        }
    }
}

impl Node {
    /// Records the children that are still here at the deadline, and the delays that the drain overrides.
    pub(super) fn note_deadline(&mut self) {
        for (id, child) in self.children.local() {
            if child.local().is_some_and(|it| !matches!(it.phase(), Phase::Done { .. })) {
                self.departure.note(id, Outcome::LeftBehind);
            }
            if let Some((holder, delay)) = self.delayed_stop(child)
                && holder == self.boot
            {
                self.departure.result.overridden.insert(id.clone(), delay);
            }
        }
    }

    pub(in crate::node) fn on_peer_drained(&mut self, by: BootId, report: DrainReport) {
        let Some(member) = self.members.id(by).cloned() else { return };
        let results = &mut self.departure.peer_results;
        results.retain(|(it, _)| it.name != member.name);
        if results.len() == PEER_RESULTS {
            results.pop_front();
        }
        results.push_back((member, report));
    }

    /// Reports all unacknowledged state writes as lost, because this member is about to leave.
    pub(super) fn report_unfinished_exports(&mut self) {
        let own = self.children.local().filter_map(|(id, child)| child.exporting().map(|_| id));
        for id in own.chain(self.send_queue.forwarded()).cloned().collect::<BTreeSet<_>>() {
            let reason = "the member shut down before the backend acknowledged the state";
            self.report_state_lost(&id, reason);
        }
    }
}

impl Inspect<'_> {
    /// Returns what has happened to the children since this member began to leave.
    pub fn drain_report(&self) -> DrainReport {
        self.node().departure.report()
    }

    /// Returns the result of the latest drain of another member with this name, and the process that was drained.
    pub fn last_drain(&self, name: &MemberName) -> Option<(MemberId, DrainReport)> {
        self.node().departure.peer_results.iter().find(|(it, _)| it.name == *name).cloned()
    }

    /// Returns the children whose state was lost since this member began to leave, sorted by id.
    pub fn state_lost(&self) -> Vec<ChildId> {
        self.drain_report().state_lost
    }

    /// Returns the busy children that this member stopped in order to leave, sorted by id.
    pub fn interrupted(&self) -> Vec<ChildId> {
        self.drain_report().interrupted
    }
}
