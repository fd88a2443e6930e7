//! The sans-IO state machine that decides which member runs each child.
//!
//! ```text
//!            Input                                   Output
//!  session, runs, users, time  ──►  handle  ──►  requests to the session, starts and stops,
//!                                                replies, events
//! ```
//!
//! Pass each input to [`Node::handle`], then call [`Node::poll_output`] until it returns `None`.
//! [`Node::poll_timeout`] returns the next deadline, and [`Node::inspect`] gives read-only access.
//! Time and randomness are arguments.
//!
//! Inputs update the local copy of the cluster state and mark the affected children. Only those
//! children are reconciled. A periodic sweep over all children is a safety net.
//!
//! `design/architecture.md` lists the private modules by layer.

mod interface;

// The plain supervisor.
mod child;
mod cluster;
mod decision;
mod dispatch;
mod disruption;
pub mod failures;
mod garbage_collection;
mod invariants;
mod register;
mod requests;
mod send_queue;
mod session;
mod table;
mod timers;
mod updates;
mod wire;

// What builds on it.
pub mod features;
mod takeover;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

pub(crate) use self::wire::fuzz as record_fuzz;
pub use self::{
    child::{
        AlarmChange,
        state::{ALARM_OVERDUE, STATE_WAS_LOST},
    },
    cluster::{AllowList, AllowListError},
    config::{Config, Consistency, MissingState, RestartPolicy},
    disruption::StopDelay,
    event::{Event, StopReason},
    failures::CrashSuspects,
    features::signals::Signal,
    input::{Contact, ExitReason, Input, Reading, RunEnd, StateUsage},
    inspect::{
        ChildInfo, Ending, Exclusion, Explanation, FailedChild, KindCounts, LastFailure, LeavePlan,
        Listing, MemberView, PendingReason, Status, StuckWrites, View,
    },
    interface::{config, event, input, inspect, output, request},
    output::{Output, StartChild},
    register::after_spec_merge,
    request::{
        DrainReport, Drained, Reply, Request, RequestError, StartChildError, StartMode, Started,
        Terminated,
    },
    requests::Inspect,
    takeover::{grace, is_long_enough_a_lease, lease_margin},
};
use self::{
    child::{Effect, Evidence, Generators, run, state, stop},
    cluster::{Members, Session},
    decision::{Gates, Moves, Replacements, StartLimits},
    disruption::Disruptions,
    failures::{MemberFailures, rollout},
    features::{balance::planning::Balancer, idle_state, sets},
    garbage_collection::Collector,
    requests::{Departure, Requests},
    send_queue::SendQueue,
    session::Publisher,
    table::{Children, ForkTable},
    takeover::Takeover,
    timers::{Timer, Timers},
};
pub use self::{
    config::EntityMode,
    features::saved_child::{RestorePlan, SavedChild, Stored, state_json},
    requests::ListRequest,
    wire::{Declaration, ListId, alarm_key, is_forgotten, is_spec_key, lacks_pause_of},
};
pub use crate::history::{
    StateSummary, after_state_merge, claim_of_state, is_commit, is_completion, is_quorum_state,
    is_state_key,
};
/// Requests from the node to its backend session, and their responses.
pub use crate::membership::{Answer, MembershipRequest};
use crate::{
    id::{BootId, ChildId},
    time::{Now, Timestamp, WallTime},
};

/// A member's state machine.
#[derive(Debug, Clone)]
pub struct Node {
    config: Config,
    boot: BootId,
    generators: Generators,
    now: Now,
    session: Session,
    members: Members,
    failures: MemberFailures,
    children: Children,
    forks: ForkTable,
    recovery: features::recovery::Recovery,
    idle_copies: idle_state::IdleCopies,
    /// When each alarm next becomes due, is retried or becomes overdue (R35).
    alarms: BTreeSet<(WallTime, ChildId)>,
    moves: Moves,
    start_limits: StartLimits,
    replacements: Replacements,
    disruptions: Disruptions,
    /// The children that this member cannot run (R31).
    rejections: BTreeMap<ChildId, Evidence>,
    rollout: rollout::Rollout,
    balancer: Balancer,
    publisher: Publisher,
    /// The signals that this member has raised, oldest first.
    signals: Vec<Signal>,
    send_queue: SendQueue,
    requests: Requests,
    departure: Departure,
    collector: Collector,
    sets: sets::Sets,
    own_lists: sets::own_lists::OwnLists,
    timers: Timers,
    takeover: Takeover,
    /// The buffer for the effects of a child. It is empty outside `with_child`.
    effects: Vec<Effect>,
    /// The start conditions that subscribers were last notified of.
    notified_gates: Gates,
    outputs: VecDeque<Output>,
}

/// A violation of one of the node's internal invariants.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{law}: {what}")]
pub struct Violation {
    /// The id of the invariant, such as `S12`.
    pub law: &'static str,
    /// A description of the violation.
    pub what: String,
}

impl Node {
    /// Creates a node that has not joined yet. `seed` determines the jitter of its delays.
    pub fn new(config: Config, boot: BootId, seed: u64, now: Now) -> Self {
        let mut timers = Timers::default();
        timers.arm(Timer::Sync, now.mono + config.sync_interval);
        let start_limits = StartLimits::new(&config.max_starts);

        Self {
            members: Members::new(boot, config.exclusivity),
            config,
            boot,
            generators: Generators::new(seed),
            now,
            session: Session::default(),
            failures: MemberFailures::default(),
            children: Children::default(),
            forks: ForkTable::default(),
            recovery: features::recovery::Recovery::default(),
            idle_copies: idle_state::IdleCopies::default(),
            alarms: BTreeSet::new(),
            moves: Moves::default(),
            start_limits,
            replacements: Replacements::default(),
            disruptions: Disruptions::default(),
            rejections: BTreeMap::new(),
            rollout: rollout::Rollout::default(),
            balancer: Balancer::default(),
            publisher: Publisher::default(),
            signals: Vec::new(),
            send_queue: SendQueue::default(),
            requests: Requests::default(),
            departure: Departure::default(),
            collector: Collector::default(),
            sets: sets::Sets::new(),
            own_lists: sets::own_lists::OwnLists::default(),
            timers,
            takeover: Takeover::default(),
            effects: Vec::new(),
            notified_gates: Gates::default(),
            outputs: VecDeque::new(),
        }
    }

    /// Processes an input. Accepts any input in any state, and never panics or blocks.
    pub fn handle(&mut self, now: Now, input: Input) {
        // Queue unpolled change events now, so that they show the state before this input.
        while let Some(change) = self.next_change() {
            self.emit_event(change);
        }

        self.detect_stall(now.mono);
        self.now = Now { mono: self.now.mono.max(now.mono), wall: now.wall };
        self.send_queue.set_time(self.now.mono);
        self.fire_timers();

        let is_timeout = matches!(input, Input::Timeout);
        self.on_input(input);

        self.update_failures();
        self.fill_window();
        self.reconcile();
        self.confirm_stops();
        self.continue_departure();

        self.flush();
        self.note_gates();
        if !is_timeout {
            rollout::request_review(self);
        }
    }

    /// Returns the next effect to execute. After each `handle`, call this until it returns `None`.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front().or_else(|| self.next_change().map(Output::Event))
    }

    /// Returns when to send [`Input::Timeout`]. Sending it early or late is allowed.
    pub fn poll_timeout(&self) -> Option<Timestamp> {
        self.timers.next()
    }

    /// Returns a read-only view of the node.
    pub const fn inspect(&self) -> Inspect<'_> {
        Inspect::new(self)
    }

    #[expect(clippy::too_many_lines, reason = "it has one short arm for each input")]
    fn on_input(&mut self, input: Input) {
        match input {
            Input::Timeout => {}
            Input::Joined { me, capabilities } => self.on_joined(me, capabilities),
            Input::Signal { signal, is_raised } => self.on_signal(signal, is_raised),
            Input::NameTaken => self.on_name_taken(),
            Input::RejoinFailed(reason) => self.on_rejoin_failed(reason),
            Input::Membership(event) => self.on_membership(event),
            Input::Answer(request, answer) => self.on_answer(request, answer),
            Input::Client(request, asked) => self.on_request(request, asked),
            Input::ChildReady { child, run, endpoint } => {
                self.with_child(&child, |view| run::on_ready(view, run, endpoint));
            }
            Input::ChildSetsStatus { child, run, app_status } => {
                self.with_child(&child, |view| run::on_app_status(view, run, app_status));
            }
            Input::ChildHealth { child, run, unhealthy } => {
                self.with_child(&child, |view| run::on_health(view, run, unhealthy));
            }
            Input::ChildCheckpoints { child, run, number, state } => {
                self.with_child(&child, |view| {
                    state::on_checkpoint(view, run, number, state, None);
                });
            }
            Input::ChildCheckpointsWithAlarm { child, run, number, state, change } => {
                self.with_child(&child, |view| {
                    state::on_checkpoint(view, run, number, state, Some(change));
                });
            }
            Input::ChildCheckpointsUnranked { child, run, number, state, change } => {
                self.with_child(&child, |view| {
                    state::on_unranked_checkpoint(view, run, number, state, change);
                });
            }
            Input::ChildConfirms { child, run, number } => {
                self.with_child(&child, |view| state::on_confirm(view, run, number));
            }
            Input::ChildUsesState { child, run, usage } => {
                self.with_child(&child, |view| state::on_usage(view, run, usage));
            }
            Input::ChildExited { child, run, end } => {
                self.on_exited(&child, run, end);
                self.rejoin_when_clear();
            }
            Input::ChildStuck { child, run } => {
                self.with_child(&child, |view| run::on_stuck(view, run));
                self.rejoin_when_clear();
            }
            Input::ChildBusy { child, run, number } => {
                self.with_child(&child, |view| stop::on_guard_request(view, run, number));
            }
            Input::ChildRequests { child, number, are_open } => {
                self.with_child(&child, |view| stop::on_requests(view, number, are_open));
            }
            Input::ChildIdle { child, run } => {
                self.with_child(&child, |view| stop::on_guard_dropped(view, run));
            }
            Input::ChildSuspends { child, run } => {
                self.with_child(&child, |view| run::on_idle_timeout(view, run));
            }
            Input::ChildChecked { spec, result } => {
                self.with_child(&spec.id, |view| run::on_checked(view, &spec, result));
            }
            Input::ChildExtendsStart { child, run, by } => {
                self.with_child(&child, |view| run::extend_start(view, run, by));
            }
            Input::ChildReportsFailure { child, run, reason, is_customers } => {
                self.with_child(&child, |view| {
                    run::on_failure_report(view, run, reason, is_customers);
                });
            }
            Input::ChildServed { child, run } => {
                self.with_child(&child, |view| run::on_served(view, run));
            }
            Input::ChildSetsAlarm { child, run, number, change } => {
                self.with_child(&child, |view| state::on_alarm_change(view, run, number, change));
            }
            Input::ChildHandledAlarm { child, run, number } => {
                self.with_child(&child, |view| state::on_alarm_handled(view, run, number));
            }
            Input::ChildFailedAlarm { child, run } => {
                self.with_child(&child, |view| run::on_alarm_failed(view, run));
            }
            Input::AllowLists(lists) => self.on_allow_lists(lists),
            Input::Hold(deadline) => self.notify_takeover(takeover::Event::HoldRead(deadline)),
            Input::Contact(contact) => self.on_contact(contact),
            Input::Shutdown => self.on_shutdown(),
            Input::DelayDeparture(grace) => self.departure.delay = grace,
            Input::ChecksPassed => self.on_checks_passed(),
        }
    }

    fn emit(&mut self, output: Output) {
        self.outputs.push_back(output);
    }

    fn emit_event(&mut self, event: Event) {
        self.emit(Output::Event(event));
    }

    fn fire_timers(&mut self) {
        while let Some(timer) = self.timers.pop_due(self.now.mono) {
            match timer {
                Timer::Sync => self.on_sync(),
                Timer::Settle => self.try_settle(),
                Timer::Probation | Timer::StallCheck => self.failures.invalidate(),
                Timer::MassLoss => self.end_mass_loss(),
                Timer::Retry => {
                    self.send_queue.retry();
                    self.publisher.resume();
                }
                Timer::Child(id) => self.on_child_due(&id),
                Timer::Request(request) => self.on_request_due(request),
                Timer::Validity => self.on_validity_due(),
                Timer::Moves => self.on_moves_due(),
                Timer::Recheck => self.on_recheck_due(),
                Timer::Review => rollout::review(self),
                Timer::Rebalance => self.on_rebalance_due(),
                // `confirm_stops` runs after every input.
                Timer::Stops => {}
                Timer::Alarms => self.check_alarms(),
                Timer::Reports => self.publisher.end_deferral(),
                Timer::Hold(id) => self.on_hold_expired(id),
                Timer::Leaving => self.on_departure_due(),
            }
        }
    }

    fn on_sync(&mut self) {
        let each = if crate::mutant::is_mutated("looks again and again") { 500 } else { 1 };
        // A zero interval would fire in an endless loop.
        let pause = (self.config.sync_interval / each).max(Duration::from_millis(1));
        self.timers.arm(Timer::Sync, self.now.mono + pause);

        self.failures.invalidate();
        if self.session.is_live() {
            self.track_cluster_quorum();
        }

        self.sweep();
        self.check_alarms();
        self.collect_garbage();
        self.children.unblock();
    }
}

#[cfg(test)]
mod tests;
