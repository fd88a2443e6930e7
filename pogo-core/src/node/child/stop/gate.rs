//! Advances each voluntary stop as far as the rule allows, and grants busy guards.
//!
//! One state machine orders guards and stops, so a guard cannot race with a move.

use super::{Move, facts::stop_facts, group_condition};
use crate::{
    id::RunId,
    node::{
        Output,
        child::{ChildView, Effect},
        disruption::{Requests, Stage, StopDelay, StopProgress, Verdict, decide},
        wire::PendingStop,
    },
    spec::Restart,
};

/// The progress of one voluntary stop.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct VoluntaryStop {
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

impl VoluntaryStop {
    /// Returns whether the stop waits only for prompt responses, so that a new guard would needlessly postpone it.
    fn is_imminent(&self) -> bool {
        self.stage > Stage::Waiting && self.delay.is_none()
    }
}

/// A child's voluntary stop that has not begun. A stop that only waits to be requested is not stored.
#[derive(Debug, Clone)]
pub(in crate::node) struct Gate(Option<Box<VoluntaryStop>>);

impl Gate {
    pub(in crate::node::child) const NONE: Self = Self(None);

    pub(in crate::node) const fn is_pending(&self) -> bool {
        self.0.is_some()
    }

    fn get(&self) -> VoluntaryStop {
        self.0.as_deref().copied().unwrap_or_default()
    }

    fn set(&mut self, stop: VoluntaryStop) {
        **self.0.get_or_insert_default() = stop;
    }
}

/// What keeps a local instance from being stopped. It is reset when the run exits.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct RunHold {
    is_busy: bool,
    pending_stop: PendingStop,
}

impl RunHold {
    /// Returns whether the run holds a busy guard. Guards alone are not published, so they cause no traffic in steady state.
    pub(in crate::node) const fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// Returns the voluntary stop that has not begun, as the report shows it.
    pub(in crate::node::child) const fn pending_stop(&self) -> PendingStop {
        self.pending_stop
    }
}

/// Advances the stop for a move. Returns whether it may begin now.
pub(in crate::node::child) fn pass_gate(view: &mut ChildView<'_>, mv: Move) -> bool {
    let Some(facts) = stop_facts(view, mv, &view.child.detail().gate.get()) else { return false };
    let verdict = decide(&facts);
    enter(view, verdict, facts.group.is_some());
    verdict.stage == Stage::Stopping
}

/// Withdraws the pending stop of a child that no longer has to move, if there is one.
pub(in crate::node) fn close_gate(view: &mut ChildView<'_>) {
    if view.child.detail().gate.is_pending() {
        enter(view, Verdict { stage: Stage::Waiting, delay: None }, false);
    }
}

/// Discards the guard and the pending stop of a run that has exited with `state_bytes` of state.
pub(in crate::node::child) fn end_run(view: &mut ChildView<'_>, state_bytes: usize) {
    if let Some(local) = view.child.local_mut() {
        local.hold = RunHold::default();
    }
    view.child.detail_mut().gate = Gate::NONE;
    view.push(Effect::Stop(StopProgress::Exited { state_bytes }));
}

fn enter(view: &mut ChildView<'_>, Verdict { stage, delay }: Verdict, is_in_group: bool) {
    let mut stop = view.child.detail().gate.get();
    let before = std::mem::replace(&mut stop.stage, stage);
    // Every member can see by itself that a child has not been requested.
    let published = delay.filter(|delay| *delay != StopDelay::MoveLimit);
    stop.delay = if stage == Stage::Waiting { published } else { delay };

    let is_announced = is_in_group && matches!(stage, Stage::Announced | Stage::Quiescing);
    if publish_pending_stop(view, PendingStop { delay: published, is_announced }) {
        stop.round = view.generators.next_stop_number();
        // No other member may have to echo it.
        view.push(Effect::Revisit);
    }
    if is_announced {
        view.push(Effect::AskHolders(stop.round));
    }

    update_quiescing(view, before, &mut stop);

    // If the backend works, only the child's own timer ends a wait for storage.
    let delay = delay.filter(|delay| *delay != StopDelay::Storage || !view.member.can_store());
    view.push(Effect::Stop(StopProgress::Decided(Verdict { stage, delay })));

    if stage != Stage::Stopping
        && let Some(number) = stop.guard.take()
    {
        stop.guard = grant_guard(view, &stop, number);
    }

    let is_blank = stage == Stage::Waiting && stop.delay.is_none() && stop.guard.is_none();
    if is_blank || stage == Stage::Stopping {
        view.child.detail_mut().gate = Gate::NONE;
    } else {
        view.child.detail_mut().gate.set(stop);
    }
}

/// Puts the pending stop into the child's report. Returns whether that announces it.
fn publish_pending_stop(view: &mut ChildView<'_>, stop: PendingStop) -> bool {
    let Some(local) = view.child.local_mut() else { return false };
    let before = std::mem::replace(&mut local.hold.pending_stop, stop);

    if let Some(delay) = stop.delay.filter(|_| before.delay != stop.delay) {
        view.note(note_of(delay));
    }
    if before != stop {
        view.push(Effect::ReportChanged);
        view.push(Effect::GroupCondition(group_condition(view.child, view.member.boot)));
    }
    stop.is_announced && !before.is_announced
}

/// Makes the run finish its requests or read new ones again, if the stage has changed accordingly.
fn update_quiescing(view: &mut ChildView<'_>, before: Stage, stop: &mut VoluntaryStop) {
    let Some((local, run)) = view.child.local().and_then(|local| Some((local, local.run()?)))
    else {
        return;
    };
    let was_quiescing = before == Stage::Quiescing;
    let is_stopping = local.stop_cause().is_some();

    if !was_quiescing && stop.stage >= Stage::Quiescing && local.state.needs_storing(true) {
        let stored_bytes = view.child.stored().stored_bytes();
        view.push(Effect::Stop(StopProgress::WillStore { stored_bytes }));
    }

    if !was_quiescing && stop.stage == Stage::Quiescing {
        stop.number = view.generators.next_stop_number();
        view.emit(Output::AwaitRequests { child: view.id.clone(), run, number: stop.number });
    } else if was_quiescing && stop.stage < Stage::Quiescing && !is_stopping {
        stop.requests = Requests::Unknown;
        view.push(Effect::Stop(StopProgress::Resumed));
        view.emit(Output::ResumeRequests { child: view.id.clone(), run });
    }
}

/// Handles the driver's response to [`Output::AwaitRequests`].
pub(in crate::node) fn on_requests(view: &mut ChildView<'_>, number: u64, are_open: bool) {
    let stop = view.child.detail().gate.get();
    if stop.stage == Stage::Quiescing && stop.number == number {
        let requests = if are_open { Requests::Open } else { Requests::Answered };
        view.child.detail_mut().gate.set(VoluntaryStop { requests, ..stop });
        view.push(Effect::Revisit);
    }
}

/// Handles a run's request for a busy guard.
pub(in crate::node) fn on_guard_request(view: &mut ChildView<'_>, run: RunId, number: u64) {
    let stop = view.child.detail().gate.get();
    if view.child.local_with(run).is_some()
        && let guard @ Some(_) = grant_guard(view, &stop, number)
    {
        view.child.detail_mut().gate.set(VoluntaryStop { guard, ..stop });
    }
}

/// Grants a guard unless the run is stopping or about to. Returns the request if it stays open.
fn grant_guard(view: &mut ChildView<'_>, stop: &VoluntaryStop, number: u64) -> Option<u64> {
    let local = view.child.local_mut()?;
    let run = local.active_run()?;

    // A temporary child has no successor that could do the work instead.
    let is_draining = view.member.is_leaving() && local.spec().restart != Restart::Temporary;
    // The stop waits for an open request, whose handler may be waiting for this guard.
    if (is_draining || stop.is_imminent()) && stop.requests != Requests::Open {
        return Some(number);
    }

    local.hold.is_busy = true;
    view.push(Effect::Revisit);
    view.emit(Output::BusyGranted { child: view.id.clone(), run, number });
    None
}

/// Handles a run that has dropped its last busy guard, or has cancelled its request for one.
pub(in crate::node) fn on_guard_dropped(view: &mut ChildView<'_>, run: RunId) {
    let Some(local) = view.child.local_with(run) else { return };
    local.hold.is_busy = false;
    if let Some(stop) = &mut view.child.detail_mut().gate.0 {
        stop.guard = None;
    }
    view.push(Effect::Revisit);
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
