//! Process pauses, slowdowns and clock faults, and self-fencing of strict instances.
//!
//! Every event for a process goes through [`World::dispatch`], so delays are applied in one place.
//! Pausing a process also pauses its part of the backend.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use pogo_core::{id::MemberName, node::ExitReason, node::Input, time::Timestamp};

use super::{
    World,
    clients::{Action, Attempt},
    events::{Process, SimEvent},
};
use crate::{plan::Stop, trace_event::Fact};

/// The minimum safety margin before lease expiry. A tenth of the TTL applies if larger (R16).
const MIN_MARGIN: Duration = Duration::from_millis(250);

/// The pause and slowdown state that delays a process's events.
#[derive(Debug, Default)]
pub(super) struct Stall {
    /// When the current pause ends.
    until: Option<Timestamp>,
    /// The events buffered during the pause.
    held: VecDeque<SimEvent>,
    /// The delay with which the process handles each event.
    by: Duration,
    /// When the process will have handled its current backlog.
    busy_until: Timestamp,
    /// Whether a timer event is already in the backlog.
    is_waking: bool,
    /// Whether the real children have resumed ahead of the node.
    is_thawing: bool,
}

impl Stall {
    pub(super) const fn is_paused(&self) -> bool {
        self.until.is_some()
    }

    fn is_prompt(&self, now: Timestamp) -> bool {
        self.by.is_zero() && self.busy_until <= now
    }
}

impl World {
    /// Runs an event now, or defers it if its process is paused or slow.
    pub(super) fn dispatch(&mut self, event: SimEvent) {
        let now = self.now;
        let Some(process) = event.process() else { return self.run_event(event) };
        let Some(up) = self.current(process) else { return };
        let stall = &mut up.stall;
        // While a resumed process catches up, new events queue behind its backlog.
        if stall.is_paused() || !stall.held.is_empty() {
            // Timers are not buffered, because they are rescheduled on resume.
            if matches!(event, SimEvent::Wake(_)) {
                up.wakes_at = None;
            } else {
                stall.held.push_back(event);
            }
            return;
        }
        if stall.is_prompt(now) {
            return self.run_event(event);
        }
        self.pass_on(&process.clone(), event);
    }

    /// Runs an event on an unpaused process, after its processing delay if it is slow.
    fn pass_on(&mut self, process: &Process, event: SimEvent) {
        let now = self.now;
        let Some(up) = self.current(process) else { return };
        let stall = &mut up.stall;
        let is_wake = matches!(event, SimEvent::Wake(_));
        let is_late = matches!(event, SimEvent::Late(..) | SimEvent::Fence(_));
        if is_late || stall.is_prompt(now) {
            return self.run_event(event);
        }
        if is_wake && std::mem::replace(&mut stall.is_waking, true) {
            return;
        }
        stall.busy_until = stall.busy_until.max(now + stall.by);
        let due = stall.busy_until;
        self.queue.add(due, SimEvent::Late(process.clone(), Box::new(event)));
    }

    pub(super) fn late(&mut self, process: &Process, event: SimEvent) {
        if matches!(event, SimEvent::Wake(_)) {
            if let Some(up) = self.current(process) {
                up.stall.is_waking = false;
                up.wakes_at = None;
            }
            self.handle(&process.host, "timeout", Input::Timeout);
        } else {
            self.run_event(event);
        }
    }

    pub(super) fn pause(&mut self, name: &MemberName, lasts: Duration) {
        let now = self.now;
        let clock = self.true_clock();
        let Some((process, up)) = self.process_mut(name) else { return };
        let until = now + lasts;
        let was_paused = up.stall.is_paused();
        up.stall.until = up.stall.until.max(Some(until));
        up.stall.is_thawing = false;
        self.set_real_paused(name, true);
        if !was_paused {
            self.backend.pause(clock, &process);
            self.record(Fact::Paused { host: name.clone() });
        }
        self.queue.add(until, SimEvent::Resume(process));
    }

    /// Resumes a process if its pause is over. Expired strict instances are aborted first.
    pub(super) fn resume(&mut self, process: &Process) {
        let now = self.now;
        let Some(up) = self.current(process) else { return };
        if up.stall.until.is_some_and(|until| until <= now) {
            self.thaw(process);
        }
    }

    /// Ends a pause. The threads of a process wake in any order, so its children may serve requests before its node runs.
    fn thaw(&mut self, process: &Process) {
        let lag = self.options.thaw_lag;
        let until = self.now + lag;
        let Some(up) = self.current(process).filter(|up| up.stall.is_paused()) else { return };
        if lag.is_zero() || std::mem::replace(&mut up.stall.is_thawing, true) {
            return self.end_pause(process);
        }
        up.stall.until = Some(until);
        self.set_real_paused(&process.host, false);
        self.queue.add(until, SimEvent::Resume(process.clone()));
    }

    /// Pauses or resumes the real children of a process, and its calls.
    fn set_real_paused(&self, name: &MemberName, is_paused: bool) {
        let real = self.process(name).and_then(|(_, up)| up.real.as_ref());
        if let Some((real, application)) = real.zip(self.application.as_ref()) {
            real.set_paused(is_paused);
            application.net.set_paused(name, is_paused);
        }
    }

    pub(super) fn end_pause(&mut self, process: &Process) {
        let clock = self.true_clock();
        let Some(up) = self.current(process).filter(|up| up.stall.is_paused()) else { return };
        up.stall.until = None;
        self.set_real_paused(&process.host, false);
        self.record(Fact::Resumed { host: process.host.clone() });
        self.fence(process);
        self.show_resumed_runs(&process.host);
        self.backend.resume(clock, process);
        // Handle the backlog before any new events that resuming the backend has produced.
        while let Some(event) = self.take_held(process) {
            self.pass_on(process, event);
        }
        self.rewake(&process.host);
    }

    fn take_held(&mut self, process: &Process) -> Option<SimEvent> {
        self.current(process)?.stall.held.pop_front()
    }

    /// Reschedules a node's timer.
    fn rewake(&mut self, name: &MemberName) {
        let now = self.now;
        let Some((process, up)) = self.process_mut(name) else { return };
        let due = up.deadline(now);
        up.wakes_at = due;
        if let Some(due) = due {
            self.queue.add(due, SimEvent::Wake(process));
        }
    }

    pub(super) fn slow(&mut self, name: &MemberName, by: Duration) {
        let Some((process, up)) = self.process_mut(name) else { return };
        if up.stall.by == by {
            return;
        }
        up.stall.by = by;
        self.backend.slow(&process, by);
        self.record(Fact::Slowed { host: name.clone(), by });
    }

    /// Returns whether any process is paused or has a backlog.
    pub(super) fn has_backlog(&self) -> bool {
        let is_late = |stall: &Stall| stall.is_paused() || stall.busy_until > self.now;
        self.hosts.values().filter_map(|host| host.up.as_ref()).any(|up| is_late(&up.stall))
    }

    /// Ends all pauses and slowdowns.
    pub(super) fn unstall_all(&mut self) {
        let names: Vec<MemberName> = self.expected_hosts().cloned().collect();
        for name in names {
            self.slow(&name, Duration::ZERO);
            if let Some((process, up)) = self.process(&name) {
                // The backlog may contain a plan operation, so convergence must wait for it.
                self.earliest_convergence = self.earliest_convergence.max(up.stall.busy_until);
                self.thaw(&process);
            }
        }
    }

    /// Moves a host's monotonic clock forward.
    pub(super) fn jump(&mut self, name: &MemberName, by: Duration) {
        let now = self.now;
        self.set_clock(name, |clock| *clock = clock.jumping(now, by));
        self.record(Fact::Jumped { host: name.clone(), by });
        if let Some((process, _)) = self.process(name) {
            self.dispatch(SimEvent::Fence(process));
        }
        self.rewake(name);
    }

    /// Steps the wall clocks of these hosts by `millis`.
    pub(super) fn step(&mut self, hosts: BTreeSet<MemberName>, millis: i64) {
        for name in &hosts {
            self.set_clock(name, |clock| {
                clock.skew_millis = clock.skew_millis.saturating_add(millis);
            });
        }
        self.record(Fact::Stepped { hosts, millis });
    }

    /// Moves all wall clocks forward for good, as if the cluster had been idle for `time`.
    pub(crate) fn skip(&mut self, time: Duration) {
        let millis = i64::try_from(time.as_millis()).unwrap_or_default();
        self.skipped_millis += millis;
        self.step(self.hosts.keys().cloned().collect(), millis);
    }

    fn set_clock(&mut self, name: &MemberName, change: impl Fn(&mut super::host::HostClock)) {
        let now = self.now;
        let Some(host) = self.hosts.get_mut(name) else { return };
        change(&mut host.clock);
        let process = host.process(name);
        if let Some(up) = &mut host.up {
            change(&mut up.clock);
            if let Some(handles) = &up.handles {
                handles.clock.set(now, up.clock);
            }
            self.backend.set_clock(now, &process, up.clock);
        }
    }

    /// Tells a member to drain within the given time, or to shut down if there is none.
    pub(super) fn leave(&mut self, process: &Process, drain: Option<Duration>) {
        let name = &process.host;
        if !self.begin_leaving(name, drain) {
            return;
        }
        let Some(deadline) = drain else {
            return self.handle(name, "shutdown", Input::Shutdown);
        };
        if let Some((id, request)) =
            self.open_call(name, Attempt { action: Action::Drain(deadline), tries: 0 })
        {
            self.handle(name, "client", Input::Client(id, request));
        }
    }

    /// Returns the time on the clock of a process by which its strict instances must have ended, if it has a lease.
    pub(super) fn lease_deadline(&mut self, process: &Process) -> Option<Timestamp> {
        let up = self.current(process)?;
        let clock = up.clock;
        let session = up.session?;
        let lease = self.backend.contact(self.now, session, clock).lease?;

        let margin = MIN_MARGIN.max(self.options.lease_ttl / 10);
        let hold = self.hold_deadline(process).unwrap_or(Timestamp::MAX);
        Some(lease.earlier_by(margin).min(hold))
    }

    /// Aborts a process's strict instances if its lease is about to expire, as the real runtime
    /// does on each poll (R16). Otherwise schedules the next check.
    pub(super) fn fence(&mut self, process: &Process) {
        let now = self.now;
        let Some(up) = self.current(process) else { return };
        up.is_fenced = false;
        if up.real.is_some() {
            // Real children check the lease on every poll.
            return;
        }
        let clock = up.clock;
        // An instance that blocks its thread cannot be aborted.
        let strict: Vec<_> = up
            .runs
            .iter()
            .filter(|(_, run)| run.strict)
            .filter(|(_, run)| !(run.stopping && matches!(run.plan.stop, Stop::Blocks(_))))
            .map(|(key, _)| key.clone())
            .collect();
        let Some(deadline) = self.lease_deadline(process).filter(|_| !strict.is_empty()) else {
            return;
        };
        if clock.local_time(now) < deadline {
            if let Some(up) = self.current(process) {
                up.is_fenced = true;
            }
            let due = clock.world_time(deadline, now);
            self.queue.add(due, SimEvent::Fence(process.clone()));
            return;
        }
        for (child, run) in strict {
            self.child_ends(process, &child, run, ExitReason::Aborted, None);
        }
    }
}
