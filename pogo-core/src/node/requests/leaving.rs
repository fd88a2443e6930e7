//! How this member leaves: by a drain or a shutdown (R23).

use std::{collections::BTreeMap, time::Duration};

use crate::{
    id::{ChildId, RequestId},
    membership::MemberStatus,
    mutant::planted,
    node::{
        Drained, MembershipRequest, Node, Output, Reply, RequestError, decision::Leaving,
        picture::Child, runs::Phase, session::Open, timers::Timer,
    },
    time::Timestamp,
};

/// How long a leave is waited for; without an answer the member ends as a crashed one.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// How far this member is in leaving.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Departure {
    stage: Stage,
    /// Who waits for the drain's end.
    waiting: Vec<RequestId>,
    /// What became of the children that ran here.
    fates: BTreeMap<ChildId, Fate>,
    /// The first child that still ran when looked last. Nothing begins any more, so what is before it
    /// needs no second look, however many end one by one.
    first_running: Option<ChildId>,
}

/// What became of a child in a drain; what came last counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Moved,
    Stopped,
    LeftBehind,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Staying,
    /// Children move away, until then.
    Draining {
        until: Timestamp,
    },
    /// Children stop; with none running, their last writes are waited for until then.
    Stopping {
        give_up: Option<Timestamp>,
    },
    /// The session was told.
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

    pub(super) fn also_tell(&mut self, request: RequestId) {
        self.waiting.push(request);
    }

    pub(in crate::node) fn note_moved(&mut self, id: &ChildId) {
        if planted("drain hides what moved") {
            return;
        }
        self.note(id, Fate::Moved);
    }

    /// It was released, and nobody took it up (R23).
    pub(in crate::node) fn note_left_behind(&mut self, id: &ChildId) {
        self.note(id, Fate::LeftBehind);
    }

    pub(in crate::node) fn note_stopped(&mut self, id: &ChildId) {
        self.note(id, Fate::Stopped);
    }

    fn note(&mut self, id: &ChildId, fate: Fate) {
        if matches!(self.stage, Stage::Draining { .. }) {
            self.fates.insert(id.clone(), fate);
        }
    }

    fn drained(&self) -> Drained {
        let of = |fate| {
            let ids = self.fates.iter().filter(move |(_, it)| **it == fate);
            ids.map(|(id, _)| id.clone()).collect()
        };
        Drained {
            moved: of(Fate::Moved),
            stopped: of(Fate::Stopped),
            left_behind: of(Fate::LeftBehind),
        }
    }
}

impl Node {
    /// Moves this member's children away, then leaves.
    pub(in crate::node) fn begin_drain(&mut self, request: Option<RequestId>, deadline: Duration) {
        self.departure.waiting.extend(request);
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
        self.refuse_line();
        self.set_my_status(MemberStatus::Draining);
        for id in self.children.local_ids() {
            self.children.revisit(&id);
        }
    }

    pub(in crate::node) fn on_departure_due(&mut self) {
        match self.departure.stage {
            Stage::Draining { .. } => {
                let is_done = |child: &Child| {
                    child.local().is_none_or(|it| matches!(it.phase, Phase::Done { .. }))
                };
                for (id, _) in self.children.local().filter(|(_, child)| !is_done(child)) {
                    self.departure.note_left_behind(id);
                }
                self.stop_all();
            }
            Stage::Stopping { .. } => self.leave(),
            Stage::Leaving => self.on_left(),
            Stage::Staying | Stage::Left => {}
        }
    }

    /// Goes on with leaving as far as the children allow.
    pub(in crate::node) fn continue_departure(&mut self) {
        match self.departure.stage {
            Stage::Staying | Stage::Leaving | Stage::Left => {}
            Stage::Draining { .. } => {
                let clear = self.children.local().all(|(_, child)| {
                    child
                        .local()
                        .is_none_or(|it| matches!(it.phase, Phase::Done { until: Some(_) }))
                });
                let clear = clear || planted("leaves before its children");
                if clear && self.is_all_told() {
                    self.leave();
                }
            }
            Stage::Stopping { give_up } => self.continue_stopping(give_up),
        }
    }

    fn continue_stopping(&mut self, give_up: Option<Timestamp>) {
        let from = self.departure.first_running.clone();
        let runs = |(_, child): &(&ChildId, &Child)| rest_of(child) == Rest::Run;
        let first_running = self.children.local_from(from).find(runs).map(|(id, _)| id.clone());
        if first_running.is_some() {
            self.departure.first_running = first_running;
            return;
        }
        let writes = self.children.local().any(|(_, child)| rest_of(child) != Rest::Nothing);
        if !writes && self.is_all_told() {
            return self.leave();
        }
        if give_up.is_none() {
            let until = self.now.mono + self.config.handover_timeout;
            self.departure.stage = Stage::Stopping { give_up: Some(until) };
            self.timers.arm(Timer::Leaving, until);
        }
    }

    fn is_all_told(&self) -> bool {
        !self.session.is_live() || (self.publisher.is_idle() && !self.outbox.has_puts())
    }

    /// Who leaves says that nothing runs here any more. A stuck instance still does, until this
    /// process ends: its member ends as a crashed one, and the others find that out then (R7).
    fn leave(&mut self) {
        self.tell_open_exports();
        let is_stuck =
            |child: &Child| child.local().is_some_and(|it| matches!(it.phase, Phase::Stuck { .. }));
        if !self.session.is_open() || self.children.local().any(|(_, child)| is_stuck(child)) {
            return self.on_left();
        }
        self.departure.stage = Stage::Leaving;
        self.timers.arm(Timer::Leaving, self.now.mono + LEAVE_TIMEOUT);
        self.ask(Open::Leave, MembershipRequest::Leave);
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
        let drained = self.departure.drained();
        for request in std::mem::take(&mut self.departure.waiting) {
            self.emit(Output::Reply(request, Reply::Drained(drained.clone())));
        }
        self.emit(Output::Stopped);
    }

    pub(in crate::node) fn is_leaving(&self) -> bool {
        self.departure.leaving() != Leaving::No
    }
}

/// What the end of a supervisor waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rest {
    Nothing,
    Write,
    Run,
}

fn rest_of(child: &Child) -> Rest {
    let Some(local) = child.local() else { return Rest::Nothing };
    match &local.phase {
        Phase::Exporting { .. } | Phase::Unclaiming { .. } | Phase::Done { until: None } => {
            Rest::Write
        }
        Phase::Preparing(_)
        | Phase::Starting { .. }
        | Phase::Running { .. }
        | Phase::Stopping { .. }
        | Phase::Ended { .. }
        | Phase::Backoff { .. }
        | Phase::Quarantined { .. } => Rest::Run,
        // Nothing here can end a stuck one; the end of the process can.
        Phase::Stuck { .. } | Phase::Released { .. } | Phase::Done { until: Some(_) } => {
            Rest::Nothing
        }
    }
}
