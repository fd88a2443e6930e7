//! The sans-IO node: who runs what, and when (R1-R28).
//!
//! ```text
//!            Input                                   Output
//!  session, runs, users, time  ──►  handle  ──►  requests to the session, starts and stops,
//!                                                replies, events
//! ```
//!
//! Four kinds of method: [`Node::handle`] takes inputs, [`Node::poll_output`] is drained fully
//! after each of them, [`Node::poll_timeout`] names the one deadline, and [`Node::inspect`] reads.
//! Time and randomness are arguments.
//!
//! Inputs change the picture (members, desired specs, reports, local instances) and mark the
//! children that they bear on; `plan` then compares desired with actual for those alone. The
//! slow sweep is the safety net, never the mechanism.
//!
//! Beside this file stands what others rely on: what goes in and comes out, and the records that
//! members read of each other. The folders hold the rest: the `picture`, the `decision`, the `runs`
//! on this member, the `requests` of users, and the `session` with the backend.

pub mod config;
pub mod event;
pub mod input;
pub mod inspect;
pub mod output;
pub mod request;

mod claim;
mod decision;
mod invariants;
mod picture;
mod requests;
mod runs;
mod session;
mod timers;
mod transfer;
mod wire;

use std::{collections::VecDeque, time::Duration};

#[cfg(feature = "runtime")]
pub(crate) use self::picture::http_text;
pub use self::{
    config::{Config, RestartPolicy},
    decision::{is_long_enough_a_lease, lease_margin},
    event::{Event, StopReason},
    input::{Contact, ExitReason, Input, RunEnd, StateUsage},
    inspect::{
        ChildInfo, Ending, Exclusion, Explanation, LeavePlan, Listing, MemberView, PendingReason,
        Status, View,
    },
    output::{Output, StartChild},
    picture::Only,
    request::{
        DrainReport, Drained, Reply, Request, RequestError, StartChildError, StartMode, Started,
        Terminated,
    },
    requests::Inspect,
};
use self::{
    decision::{Gates, Losses, Moves, Tenure},
    picture::{Children, Members},
    requests::{Departure, Requests},
    session::{Outbox, Publisher, Session},
    timers::{Timer, Timers},
};
/// What the node asks of its session, and the answer.
pub use crate::membership::{Answer, MembershipRequest};
use crate::{
    id::{BootId, RunId},
    random::Rng,
    record::Hlc,
    time::{Now, Timestamp},
};

/// A member's state machine.
#[derive(Debug, Clone)]
pub struct Node {
    config: Config,
    boot: BootId,
    rng: Rng,
    now: Now,
    hlc: Hlc,
    session: Session,
    members: Members,
    children: Children,
    moves: Moves,
    publisher: Publisher,
    outbox: Outbox,
    requests: Requests,
    departure: Departure,
    timers: Timers,
    tenure: Tenure,
    losses: Losses,
    last_run: RunId,
    /// The gates that observers know of.
    told_gates: Gates,
    outputs: VecDeque<Output>,
}

/// A law that a node found broken in itself.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{law}: {what}")]
pub struct Violation {
    /// The law's id.
    pub law: &'static str,
    /// What was found.
    pub what: String,
}

impl Node {
    /// A node that has not joined; `seed` spreads its delays.
    pub fn new(config: Config, boot: BootId, seed: u64, now: Now) -> Self {
        let mut timers = Timers::default();
        timers.arm(Timer::Sync, now.mono + config.sync_interval);
        Self {
            config,
            boot,
            rng: Rng::new(seed),
            now,
            hlc: Hlc::default(),
            session: Session::default(),
            members: Members::new(boot),
            children: Children::default(),
            moves: Moves::default(),
            publisher: Publisher::default(),
            outbox: Outbox::default(),
            requests: Requests::default(),
            departure: Departure::default(),
            timers,
            tenure: Tenure::default(),
            losses: Losses::default(),
            last_run: RunId::default(),
            told_gates: Gates::default(),
            outputs: VecDeque::new(),
        }
    }

    /// Takes an input. Total: any input in any state, never panics, never blocks.
    pub fn handle(&mut self, now: Now, input: Input) {
        // What was not asked for yet is told as it was before this input.
        while let Some(change) = self.next_change() {
            self.tell(change);
        }
        self.now = Now { mono: self.now.mono.max(now.mono), wall: now.wall };
        self.fire_timers();
        match input {
            Input::Timeout => {}
            Input::Joined { me, capabilities } => self.on_joined(me, capabilities),
            Input::NameTaken => self.on_name_taken(),
            Input::Membership(event) => self.on_membership(event),
            Input::Answer(request, answer) => self.on_answer(request, answer),
            Input::Client(request, asked) => self.on_request(request, asked),
            Input::ChildReady { child, run, endpoint } => self.on_ready(&child, run, endpoint),
            Input::ChildFound { child, run, finding } => self.on_finding(&child, run, finding),
            Input::ChildKeeps { child, run, number, state } => {
                self.on_keep(&child, run, number, state);
            }
            Input::ChildUsesState { child, run, usage } => self.on_state_usage(&child, run, usage),
            Input::ChildExited { child, run, end } => self.on_exited(&child, run, end),
            Input::ChildStuck { child, run } => self.on_stuck(&child, run),
            Input::Contact(contact) => self.on_contact(contact),
            Input::Shutdown => self.on_shutdown(),
        }
        self.fill_window();
        self.reconcile();
        self.continue_departure();
        self.flush();
        self.note_gates();
    }

    /// The next effect; to be drained fully after each `handle`, in order.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front().or_else(|| self.next_change().map(Output::Event))
    }

    /// The earliest deadline; firing early or late is legal.
    pub fn poll_timeout(&self) -> Option<Timestamp> {
        self.timers.next()
    }

    /// A read-only look.
    pub const fn inspect(&self) -> Inspect<'_> {
        Inspect::new(self)
    }

    fn emit(&mut self, output: Output) {
        self.outputs.push_back(output);
    }

    fn tell(&mut self, event: Event) {
        self.emit(Output::Event(event));
    }

    /// Something that cannot be: told, and the safe choice taken by the caller.
    fn bug(&mut self, what: &str) {
        debug_assert!(false, "{what}");
        self.tell(Event::Bug { what: what.to_owned() });
    }

    fn fire_timers(&mut self) {
        while let Some(timer) = self.timers.pop_due(self.now.mono) {
            match timer {
                Timer::Sync => self.on_sync(),
                Timer::Settle => self.try_settle(),
                Timer::MassLoss => self.end_mass_loss(),
                Timer::Retry => {
                    self.outbox.retry();
                    self.publisher.resume();
                }
                Timer::Child(id) => self.on_child_due(&id),
                Timer::Request(request) => self.on_request_due(request),
                Timer::Tenure => self.on_tenure_due(),
                Timer::Moves => self.on_moves_due(),
                Timer::Leaving => self.on_departure_due(),
            }
        }
    }

    fn on_sync(&mut self) {
        let each = if crate::mutant::planted("looks again and again") { 500 } else { 1 };
        // One that is due at once would fire for ever.
        let pause = (self.config.sync_interval / each).max(Duration::from_millis(1));
        self.timers.arm(Timer::Sync, self.now.mono + pause);
        self.sweep();
        self.children.unblock();
    }
}

#[cfg(test)]
mod tests;
