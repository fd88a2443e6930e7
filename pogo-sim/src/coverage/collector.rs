//! Collects coverage during a run, and keeps the history that the state detectors need.

use std::collections::{BTreeMap, BTreeSet};

use pogo_core::{
    id::{BootId, ChildId, FencingToken, MemberName, RequestId},
    node::{Input, Inspect, MembershipRequest, Output},
    time::Timestamp,
};

use super::{
    Coverage, matrix,
    states::{By, ByFact, ByInput, ByObservation, ByOutput, STATES},
};
use crate::{
    invariant::CheckCounts, observation::Observation, observed_state::Picture, trace_event::Fact,
};

/// Collects the coverage of one run.
#[derive(Debug)]
pub(crate) struct Watch {
    history: History,
    coverage: Coverage,
    /// The detectors of the states that this run has not reached yet.
    by_fact: Vec<(&'static str, ByFact)>,
    by_input: Vec<(&'static str, ByInput)>,
    by_output: Vec<(&'static str, ByOutput)>,
    by_observation: Vec<(&'static str, ByObservation)>,
}

/// The history of the run that the state detectors need.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The latest boot id of each member name.
    pub(super) boots: BTreeMap<MemberName, BootId>,
    /// The sides of the current partition; empty if there is none.
    pub(super) sides: Vec<BTreeSet<MemberName>>,
    /// The sides of the current partition on which each child was started.
    pub(super) started_on: BTreeMap<ChildId, BTreeSet<usize>>,
    /// The instances whose member considered itself the owner when it started them.
    pub(super) owned: BTreeSet<(ChildId, BootId)>,
    /// The highest fencing token with which each child has written to its protected resource.
    pub(super) tokens: BTreeMap<ChildId, FencingToken>,
    /// The members that have joined but have not begun to read their first snapshot.
    pub(super) joined: BTreeSet<MemberName>,
    /// The pending requests to acquire claims, with the children that they name.
    pub(super) claims: BTreeMap<(MemberName, RequestId), Vec<ChildId>>,
    /// The pending requests to release claims.
    pub(super) releases: BTreeSet<(MemberName, RequestId)>,
    /// The process that wrote each checkpoint, by state number.
    pub(super) checkpoints: BTreeMap<u64, BootId>,
}

/// A fact, with the cluster state and history just before it.
pub(super) struct FactContext<'a> {
    pub(super) now: Timestamp,
    pub(super) fact: &'a Fact,
    pub(super) picture: &'a Picture,
    pub(super) history: &'a History,
}

/// A node input, with the node, cluster state and history just before it.
pub(super) struct InputContext<'a> {
    pub(super) host: &'a MemberName,
    pub(super) input: &'a Input,
    pub(super) inspect: Inspect<'a>,
    pub(super) picture: &'a Picture,
    pub(super) history: &'a History,
}

impl Watch {
    pub(crate) fn new() -> Self {
        let mut watch = Self {
            history: History::default(),
            coverage: Coverage::default(),
            by_fact: Vec::new(),
            by_input: Vec::new(),
            by_output: Vec::new(),
            by_observation: Vec::new(),
        };
        for state in STATES {
            match state.by {
                By::Fact(is_reached) => watch.by_fact.push((state.name, is_reached)),
                By::Input(is_reached) => watch.by_input.push((state.name, is_reached)),
                By::Output(is_reached) => watch.by_output.push((state.name, is_reached)),
                By::Observation(is_reached) => watch.by_observation.push((state.name, is_reached)),
                By::Backend | By::Waits(_) => {}
            }
        }
        watch
    }

    pub(crate) fn into_coverage(self, checks: Vec<(&'static str, CheckCounts)>) -> Coverage {
        Coverage { checks: checks.into_iter().collect(), ..self.coverage }
    }

    /// Records a fact. `picture` is the cluster state just before it.
    pub(crate) fn see(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) {
        if matches!(fact, Fact::Handled { .. }) {
            return;
        }
        let Self { history, coverage, by_fact, .. } = self;
        let seen = FactContext { now, fact, picture, history };
        coverage.reach_first(by_fact, |is_reached| is_reached(&seen));
        history.remember(fact);
    }

    /// Records a checkpoint, call or request outcome.
    pub(crate) fn observe(&mut self, observation: &Observation, picture: &Picture) {
        self.coverage
            .reach_first(&mut self.by_observation, |is_reached| is_reached(observation, picture));
        if let Observation::CheckpointRequested { boot, state, .. } = observation {
            self.history.checkpoints.insert(*state, *boot);
        }
    }

    /// Returns whether this input matters for coverage. The most frequent inputs do not.
    pub(crate) const fn heeds(input: &Input) -> bool {
        !matches!(input, Input::Timeout | Input::Membership(_))
    }

    /// Records an input before the node handles it.
    pub(crate) fn take(
        &mut self,
        host: &MemberName,
        input: &Input,
        inspect: Inspect<'_>,
        picture: &Picture,
    ) {
        let Self { history, coverage, by_input, .. } = self;
        for cell in matrix::of_input(inspect, input) {
            *coverage.cells.entry(cell).or_default() += 1;
        }
        let taken = InputContext { host, input, inspect, picture, history };
        coverage.reach_first(by_input, |is_reached| is_reached(&taken));
        if let Input::Answer(id, _) = input {
            let request = (host.clone(), *id);
            history.claims.remove(&request);
            history.releases.remove(&request);
        }
    }

    /// Records an output of a node.
    pub(crate) fn give(&mut self, host: &MemberName, output: &Output) {
        self.coverage.reach_first(&mut self.by_output, |is_reached| is_reached(output));
        match output {
            Output::Membership(id, MembershipRequest::Release(_)) => {
                self.history.releases.insert((host.clone(), *id));
            }
            Output::Membership(id, MembershipRequest::Acquire(keys)) => {
                // The key of a claim is the child id.
                let children = keys.iter().filter_map(|key| ChildId::new(key.as_str()).ok());
                self.history.claims.insert((host.clone(), *id), children.collect());
            }
            _ => {}
        }
    }

    /// Marks a state as reached because the backend reported it.
    pub(crate) fn reach(&mut self, state: &'static str) {
        self.coverage.reach(state);
    }
}

impl History {
    /// Returns the index of a member's side of the partition. Unlisted members share one extra
    /// side.
    pub(super) fn side(&self, member: &MemberName) -> usize {
        let side = self.sides.iter().position(|side| side.contains(member));
        side.unwrap_or(self.sides.len())
    }

    /// Returns the children named in a member's pending claim request.
    pub(super) fn claimed(&self, host: &MemberName, id: RequestId) -> &[ChildId] {
        self.claims.get(&(host.clone(), id)).map_or(&[], Vec::as_slice)
    }

    fn remember(&mut self, fact: &Fact) {
        match fact {
            Fact::Booted { host, boot } => drop(self.boots.insert(host.clone(), *boot)),
            Fact::Joined { host } => drop(self.joined.insert(host.clone())),
            Fact::SnapshotBegan { host } => drop(self.joined.remove(host)),
            Fact::Wrote { child, token } => {
                let highest = self.tokens.entry(child.clone()).or_insert(*token);
                *highest = (*highest).max(*token);
            }
            Fact::Cut(sides) => {
                self.sides.clone_from(sides);
                self.started_on.clear();
            }
            Fact::Healed => {
                self.sides.clear();
                self.started_on.clear();
            }
            Fact::Started(started) => {
                if !self.sides.is_empty() {
                    let side = self.side(&started.host);
                    self.started_on.entry(started.child.clone()).or_default().insert(side);
                }
                let key = (started.child.clone(), started.boot);
                if started.owned {
                    self.owned.insert(key);
                } else {
                    self.owned.remove(&key);
                }
            }
            _ => {}
        }
    }
}
