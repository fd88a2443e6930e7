//! Advances each voluntary stop as far as the rule allows, and grants busy guards.
//!
//! One state machine orders guards and stops, so a guard cannot race with a move.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    barrier::{Barrier, BarrierRecord},
    facts::Move,
    groups::Groups,
    reservations::Reservations,
    rule::{Requests, Stage, StopDelay, Verdict, decide},
};
use crate::{
    id::{BootId, ChildId, RunId},
    node::{
        Node, Output,
        child::Child,
        runs::{Local, Phase},
        wire::PendingStop,
    },
    spec::Restart,
};

/// The voluntary stops of this member that have not begun.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Disruptions {
    /// A stop that only waits to be requested has no entry.
    gates: BTreeMap<ChildId, Gate>,
    pub(super) groups: Groups,
    pub(super) barrier: Barrier,
    pub(super) reservations: Reservations,
    /// The children that wait for the backend to accept state again.
    await_storage: BTreeSet<ChildId>,
    /// The children that wait for earlier state to be stored.
    await_capacity: BTreeSet<ChildId>,
    /// The latest number given to a barrier round or to a wait for requests.
    last_number: u64,
}

impl Disruptions {
    /// Returns whether a child has a voluntary stop that has not begun.
    pub(in crate::node) fn is_pending(&self, id: &ChildId) -> bool {
        self.gates.contains_key(id)
    }

    pub(in crate::node) fn barrier_record(&self) -> Option<&BarrierRecord> {
        self.barrier.record()
    }

    pub(in crate::node) fn forget_member(&mut self, boot: BootId) {
        self.barrier.forget(boot);
    }

    /// Discards the pending stop of a run that has exited with `state_bytes` of state.
    pub(in crate::node) fn end_run(&mut self, id: &ChildId, state_bytes: usize) {
        self.gates.remove(id);
        self.reservations.release(id, Some(state_bytes));
    }

    const fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

/// The progress of one voluntary stop.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Gate {
    pub(super) stage: Stage,
    /// The barrier round of the announcement.
    pub(super) round: u64,
    pub(super) requests: Requests,
    /// The number of the latest [`Output::AwaitRequests`].
    number: u64,
    delay: Option<StopDelay>,
    /// The request for a busy guard that is answered by the stop, unless that is delayed.
    guard: Option<u64>,
}

impl Gate {
    /// Returns whether the stop waits only for prompt responses, so that a new guard would needlessly postpone it.
    fn is_imminent(&self) -> bool {
        self.stage > Stage::Waiting && self.delay.is_none()
    }
}

impl Node {
    /// Advances the stop for a move. Returns whether it may begin now.
    pub(in crate::node) fn pass_gate(&mut self, id: &ChildId, mv: Move) -> bool {
        let gate = self.disruptions.gates.get(id).copied().unwrap_or_default();
        let Some(facts) = self.stop_facts(id, mv, &gate) else { return false };
        let verdict = decide(&facts);
        self.enter(id, gate, verdict, facts.group.is_some());
        verdict.stage == Stage::Stopping
    }

    /// Withdraws the pending stop of a child that no longer has to move, if there is one.
    pub(in crate::node) fn close_gate(&mut self, id: &ChildId) {
        if let Some(gate) = self.disruptions.gates.get(id).copied() {
            self.enter(id, gate, Verdict { stage: Stage::Waiting, delay: None }, false);
        }
    }

    fn enter(&mut self, id: &ChildId, mut gate: Gate, verdict: Verdict, is_in_group: bool) {
        let Verdict { stage, delay } = verdict;
        let before = std::mem::replace(&mut gate.stage, stage);
        // Every member can see by itself that a child has not been requested.
        let published = delay.filter(|it| *it != StopDelay::MoveLimit);
        gate.delay = if stage == Stage::Waiting { published } else { delay };
        let is_announced = is_in_group && matches!(stage, Stage::Announced | Stage::Quiescing);
        if self.publish_pending_stop(id, PendingStop { delay: published, is_announced }) {
            gate.round = self.disruptions.next_number();
            // No other member may have to echo it.
            self.children.revisit(id);
        }
        if is_announced {
            self.ask_holders(id, gate.round);
        }
        self.update_quiescing(id, before, &mut gate);
        match delay {
            Some(StopDelay::Storage) if !self.can_store() => {
                self.disruptions.await_storage.insert(id.clone());
            }
            Some(StopDelay::Backlog) => drop(self.disruptions.await_capacity.insert(id.clone())),
            Some(StopDelay::Group) => self.disruptions.groups.enqueue(id),
            Some(_) | None => {}
        }
        if stage != Stage::Stopping
            && let Some(number) = gate.guard.take()
        {
            gate.guard = self.grant_guard(id, &gate, number);
        }
        let is_blank = stage == Stage::Waiting && gate.delay.is_none() && gate.guard.is_none();
        if is_blank || stage == Stage::Stopping {
            self.disruptions.gates.remove(id);
        } else {
            self.disruptions.gates.insert(id.clone(), gate);
        }
    }

    /// Puts the pending stop into the child's report. Returns whether that announces it.
    fn publish_pending_stop(&mut self, id: &ChildId, stop: PendingStop) -> bool {
        let Some(child) = self.children.get_mut(id) else { return false };
        let Some(local) = child.local_mut().filter(|it| it.stop != stop) else { return false };
        let before = std::mem::replace(&mut local.stop, stop);
        if let Some(note) = stop.delay.filter(|_| before.delay != stop.delay).map(note_of) {
            child.detail_mut().note(self.now.wall, note);
        }
        self.publisher.report_changed(id);
        self.update_group(id);
        stop.is_announced && !before.is_announced
    }

    fn ask_holders(&mut self, id: &ChildId, round: u64) {
        for holder in self.silent_holders(id, round).collect::<Vec<_>>() {
            if self.disruptions.barrier.ask(holder, round) {
                self.publisher.barrier_changed();
            }
        }
    }

    /// Makes the run finish its requests or read new ones again, if the stage has changed accordingly.
    fn update_quiescing(&mut self, id: &ChildId, before: Stage, gate: &mut Gate) {
        let Some(child) = self.children.get(id) else { return };
        let Some((local, run)) = child.local().and_then(|it| Some((it, it.run?))) else { return };
        let (was_quiescing, is_stopping) =
            (before == Stage::Quiescing, matches!(local.phase, Phase::Stopping { .. }));
        if !was_quiescing && gate.stage >= Stage::Quiescing && local.state.needs_storing(true) {
            self.disruptions.reservations.reserve(id, child.detail().state.stored_bytes());
        }
        if !was_quiescing && gate.stage == Stage::Quiescing {
            gate.number = self.disruptions.next_number();
            self.emit(Output::AwaitRequests { child: id.clone(), run, number: gate.number });
        } else if was_quiescing && gate.stage < Stage::Quiescing && !is_stopping {
            gate.requests = Requests::Unknown;
            self.disruptions.reservations.release(id, None);
            self.emit(Output::ResumeRequests { child: id.clone(), run });
        }
    }

    /// Handles the driver's response to [`Output::AwaitRequests`].
    pub(in crate::node) fn on_requests(&mut self, id: &ChildId, number: u64, are_open: bool) {
        let gate = self.disruptions.gates.get_mut(id);
        if let Some(gate) = gate.filter(|it| it.stage == Stage::Quiescing && it.number == number) {
            gate.requests = if are_open { Requests::Open } else { Requests::Answered };
            self.children.revisit(id);
        }
    }

    pub(in crate::node) fn on_barrier(&mut self, by: BootId, record: &BarrierRecord) {
        let received = self.disruptions.barrier.receive(self.boot, by, record);
        if received.must_publish {
            self.publisher.barrier_changed();
        }
        if received.has_new_echo {
            let gates = self.disruptions.gates.iter();
            for (id, _) in gates.filter(|(_, gate)| gate.stage == Stage::Announced) {
                self.children.revisit(id);
            }
        }
    }

    /// Queues stops whose wait may have ended for reconciliation. Returns `false` if there are none.
    pub(in crate::node) fn wake_delayed_stops(&mut self) -> bool {
        let woken = if let Some(affected) = self.disruptions.groups.take_affected(self.boot) {
            affected
        } else if !self.disruptions.await_storage.is_empty() && self.can_store() {
            Vec::from_iter(std::mem::take(&mut self.disruptions.await_storage))
        } else if !self.disruptions.await_capacity.is_empty() && self.has_store_capacity() {
            Vec::from_iter(self.disruptions.await_capacity.pop_first())
        } else {
            return false;
        };
        for id in woken {
            self.children.revisit(&id);
        }
        true
    }

    /// Handles a run's request for a busy guard.
    pub(in crate::node) fn on_busy(&mut self, id: &ChildId, run: RunId, number: u64) {
        if self.children.get(id).and_then(Child::local).is_none_or(|it| it.run != Some(run)) {
            return;
        }
        let gate = self.disruptions.gates.get(id).copied().unwrap_or_default();
        if let guard @ Some(_) = self.grant_guard(id, &gate, number) {
            self.disruptions.gates.insert(id.clone(), Gate { guard, ..gate });
        }
    }

    /// Grants a guard unless the run is stopping or about to. Returns the request if it stays open.
    fn grant_guard(&mut self, id: &ChildId, gate: &Gate, number: u64) -> Option<u64> {
        let is_leaving = self.is_leaving();
        let is_active =
            |it: &&mut Local| matches!(it.phase, Phase::Starting { .. } | Phase::Running { .. });
        let local = self.children.get_mut(id)?.local_mut().filter(is_active)?;
        // A temporary child has no successor that could do the work instead.
        let is_draining = is_leaving && local.spec.restart != Restart::Temporary;
        // The stop waits for an open request, whose handler may be waiting for this guard.
        if (is_draining || gate.is_imminent()) && gate.requests != Requests::Open {
            return Some(number);
        }
        local.is_busy = true;
        let run = local.run?;
        self.children.revisit(id);
        self.emit(Output::BusyGranted { child: id.clone(), run, number });
        None
    }

    /// Handles a run that has dropped its last busy guard, or has cancelled its request for one.
    pub(in crate::node) fn on_idle(&mut self, id: &ChildId, run: RunId) {
        let local = self.children.get_mut(id).and_then(Child::local_mut);
        let Some(local) = local.filter(|local| local.run == Some(run)) else { return };
        local.is_busy = false;
        if let Some(gate) = self.disruptions.gates.get_mut(id) {
            gate.guard = None;
        }
        self.children.revisit(id);
    }
}

const fn note_of(delay: StopDelay) -> &'static str {
    match delay {
        StopDelay::Busy => "move delayed: the child is busy",
        StopDelay::Request => "move delayed: a caller is waiting",
        StopDelay::Storage => "move delayed: its state cannot be stored",
        StopDelay::Backlog => "move delayed: other state is being stored",
        StopDelay::Group => "move delayed: another child of its group is not ready",
        StopDelay::MoveLimit => "move delayed: not requested yet",
    }
}
