//! Drains or shuts down the local member (R23).

use std::time::Duration;

use super::drain_result::{DrainResult, PeerResults};
use crate::{
    id::{ChildId, RequestId},
    membership::MemberStatus,
    mutant::is_mutated,
    node::{
        MembershipRequest, Node, Output, Reply, RequestError,
        child::{Child, Phase, state},
        cluster::Leaving,
        send_queue::Open,
        timers::Timer,
        wire::OwnedKey,
    },
    time::Timestamp,
};

/// How long to wait for the backend to acknowledge a leave. After that, the exit looks like a crash
/// to other members.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The progress of this member's drain or shutdown.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Departure {
    stage: Stage,
    /// The drain requests to reply to when the drain ends.
    waiting: Vec<RequestId>,
    /// Whether another member has requested the drain, and may be waiting for its result.
    is_ordered: bool,
    /// The grace period of the driver's work outside any child. That work counts like a pending write.
    pub(in crate::node) delay: Option<Duration>,
    pub(super) result: DrainResult,
    pub(super) peer_results: PeerResults,
    /// The first child that was still running at the last check. No child starts during shutdown,
    /// so the next scan resumes here and the total work is linear.
    first_running: Option<ChildId>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Staying,
    /// Children are moving to other members, until the deadline.
    Draining {
        until: Timestamp,
    },
    /// Children are stopping. Once all have exited, their final writes have until `give_up`.
    Stopping {
        give_up: Option<Timestamp>,
    },
    /// The leave request has been sent to the backend.
    Leaving,
    Left,
}

impl Departure {
    pub(in crate::node) const fn leaving(&self) -> Leaving {
        match self.stage {
            Stage::Staying => Leaving::No,
            Stage::Draining { .. } => Leaving::Drain,
            Stage::Stopping { .. } | Stage::Leaving | Stage::Left => Leaving::Now,
        }
    }

    pub(super) fn add_waiter(&mut self, request: RequestId) {
        self.waiting.push(request);
    }
}

impl Node {
    /// Moves this member's children away, then leaves. `request` is `None` if another member has requested it.
    pub(in crate::node) fn begin_drain(&mut self, request: Option<RequestId>, deadline: Duration) {
        self.departure.waiting.extend(request);
        self.departure.is_ordered |= request.is_none();
        if self.departure.stage != Stage::Staying {
            return;
        }
        let until = self.now.mono + deadline;
        self.departure.stage = Stage::Draining { until };
        self.timers.arm(Timer::Leaving, until);
        self.begin_leaving();
    }

    /// Stops every child, then leaves.
    pub(in crate::node) fn on_shutdown(&mut self) {
        if matches!(self.departure.leaving(), Leaving::No | Leaving::Drain) {
            self.stop_all();
        }
    }

    fn stop_all(&mut self) {
        self.timers.disarm(&Timer::Leaving);
        self.departure.stage = Stage::Stopping { give_up: None };
        self.begin_leaving();
    }

    fn begin_leaving(&mut self) {
        self.refuse_queued();
        self.set_my_status(MemberStatus::Draining);
        for id in self.children.local_ids() {
            self.with_child(&id, state::allow_store_attempt);
            self.children.revisit(&id);
        }
    }

    pub(in crate::node) fn on_departure_due(&mut self) {
        match self.departure.stage {
            Stage::Draining { .. } => {
                self.note_deadline();
                self.stop_all();
            }
            Stage::Stopping { .. } => self.leave(),
            Stage::Leaving => self.on_left(),
            Stage::Staying | Stage::Left => {}
        }
    }

    /// Advances the drain or shutdown if the children and pending writes allow it.
    pub(in crate::node) fn continue_departure(&mut self) {
        match self.departure.stage {
            Stage::Staying | Stage::Leaving | Stage::Left => {}
            Stage::Draining { .. } => {
                let clear = self.children.local().all(|(_, child)| {
                    child
                        .local()
                        .is_none_or(|it| matches!(it.phase(), Phase::Done { until: Some(_) }))
                });
                let clear = clear && !self.departure.result.awaits_successor();
                let clear = clear || is_mutated("leaves before its children");
                if clear && self.is_flushed() {
                    self.leave();
                }
            }
            Stage::Stopping { give_up } => self.continue_stopping(give_up),
        }
    }

    fn continue_stopping(&mut self, give_up: Option<Timestamp>) {
        let from = self.departure.first_running.clone();
        let runs = |(_, child): &(&ChildId, &Child)| unfinished_work(child) == Unfinished::Run;
        let first_running = self.children.local_from(from).find(runs).map(|(id, _)| id.clone());
        if first_running.is_some() {
            self.departure.first_running = first_running;
            return;
        }
        let writes =
            self.children.local().any(|(_, child)| unfinished_work(child) != Unfinished::Nothing);
        if !writes && self.is_flushed() {
            return self.leave();
        }

        let grace = self.departure.delay.unwrap_or_default();
        if give_up.is_none() && grace < Duration::MAX {
            let until = self.now.mono + grace + self.config.handover_timeout;
            self.departure.stage = Stage::Stopping { give_up: Some(until) };
            self.timers.arm(Timer::Leaving, until);
        }
    }

    fn is_flushed(&self) -> bool {
        let is_idle = self.publisher.is_idle() && !self.send_queue.has_puts();
        let is_needed = self.departure.delay.is_some() || self.is_needed_by_candidate();
        !self.session.is_live() || (is_idle && !is_needed)
    }

    /// Leaves the cluster, which tells the other members that no child runs here.
    ///
    /// A stuck instance runs until the process exits. If there is one, no leave is announced, and
    /// the other members detect the exit as a crash (R7).
    fn leave(&mut self) {
        self.report_unfinished_exports();
        let is_stuck = |child: &Child| {
            child.local().is_some_and(|it| matches!(it.phase(), Phase::Stuck { .. }))
        };
        if !self.session.is_open() || self.children.local().any(|(_, child)| is_stuck(child)) {
            return self.on_left();
        }
        self.departure.stage = Stage::Leaving;
        self.timers.arm(Timer::Leaving, self.now.mono + LEAVE_TIMEOUT);
        if self.departure.is_ordered {
            self.publish_now(vec![OwnedKey::Drained]);
        }
        self.send_request(Open::Leave, MembershipRequest::Leave);
    }

    pub(in crate::node) fn on_left(&mut self) {
        if self.departure.stage == Stage::Left {
            return;
        }
        self.departure.stage = Stage::Left;
        self.timers.disarm(&Timer::Leaving);
        self.refuse_open_requests();
        let members: Vec<_> = self.requests.members.keys().copied().collect();
        for request in members {
            self.reply_about_member(request, Err(RequestError::Stopping));
        }
        let drained = self.departure.report().children;
        for request in std::mem::take(&mut self.departure.waiting) {
            self.emit(Output::Reply(request, Reply::Drained(drained.clone())));
        }
        self.emit(Output::Stopped);
    }

    pub(in crate::node) fn is_leaving(&self) -> bool {
        self.departure.leaving() != Leaving::No
    }
}

/// The unfinished work of a child that delays shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Unfinished {
    Nothing,
    Write,
    Run,
}

fn unfinished_work(child: &Child) -> Unfinished {
    let Some(local) = child.local() else { return Unfinished::Nothing };
    match local.phase() {
        Phase::Exporting { .. } | Phase::Unclaiming { .. } | Phase::Done { until: None } => {
            Unfinished::Write
        }
        Phase::Preparing(_)
        | Phase::Starting { .. }
        | Phase::Running { .. }
        | Phase::Stopping { .. }
        | Phase::Ended { .. }
        | Phase::Backoff { .. }
        | Phase::Quarantined { .. } => Unfinished::Run,
        // Only the exit of the process can end a stuck instance, so do not wait for it.
        Phase::Stuck { .. } | Phase::Released { .. } | Phase::Done { until: Some(_) } => {
            Unfinished::Nothing
        }
    }
}
