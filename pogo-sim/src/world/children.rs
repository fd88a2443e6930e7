//! Simulated children. Each instance follows the behaviour in its plan, with random timing.

use std::time::Duration;

use bytes::Bytes;
use pogo_core::{
    id::{ChildId, MemberName, RunId},
    node::{ExitReason, Input, RunEnd, StartChild, StateUsage, StopReason},
    spec::{Exclusivity, Shutdown, limits},
};

use super::{
    World,
    events::{ChildStep, Process, SimEvent},
    host::Run,
    requests::Handler,
};
use crate::{
    plan::{ChildPlan, Start, Stop, Then, Trigger},
    promise::UserEvent,
    trace_event::{Fact, Started},
};

/// How long an aborted instance may keep running before it is reported as stuck.
const STUCK_AFTER: Duration = Duration::from_secs(1);
/// A state size, in bytes, that exceeds the handover limit (R26).
const HUGE: usize = limits::STATE_BYTES + 1;
/// The length of the ID with which each state begins.
const ID_BYTES: usize = 8;

impl World {
    pub(super) fn start_child(&mut self, host: &MemberName, start: &StartChild) {
        let Some((process, up)) = self.process(host) else { return };
        let boot = up.boot;
        let inspect = up.node.inspect();
        let owned = inspect.owner(&start.child).is_some_and(|owner| owner.boot == boot);
        let record = inspect.record(&start.child);
        let plan = ChildPlan::of_spec(&start.spec);
        let exclusivity = start.spec.resolved_exclusivity().unwrap_or(self.options.mode);
        let kind = start.spec.kind.clone();
        // The specs and state of real children are user-defined, so the simulator cannot check
        // them.
        let is_real = up.real.is_some();
        let exact =
            is_real || *start.spec == self.options.with_rule(plan.spec(start.child.clone(), kind));
        let inherited = start.inherited.as_ref().filter(|_| !is_real).map(read_state);
        self.record(Fact::Started(Started {
            host: host.clone(),
            boot,
            child: start.child.clone(),
            run: start.run,
            plan,
            exclusivity,
            exact,
            inherited,
            token: start.token,
            record,
            owned,
        }));
        self.stats.starts += 1;
        self.idle.on_start(&start.child);
        self.add_run(&process, start, plan, exclusivity);
        if !self.start_real(host, start) {
            self.start_scripted(process, start, plan, inherited);
        }
    }

    fn add_run(
        &mut self,
        process: &Process,
        start: &StartChild,
        plan: ChildPlan,
        mode: Exclusivity,
    ) {
        let strict = mode == Exclusivity::Strict;
        let run = Run {
            plan,
            strict,
            token: start.token,
            writes: 0,
            stopping: false,
            handler: Handler::default(),
        };
        if let Some(up) = self.current(process) {
            up.runs.insert((start.child.clone(), start.run), run);
            if strict && !std::mem::replace(&mut up.is_fenced, true) {
                self.queue.add(self.now, SimEvent::Fence(process.clone()));
            }
        }
        self.add_fence(&process.host, start.run, mode, plan.grace);
    }

    fn start_scripted(
        &mut self,
        process: Process,
        start: &StartChild,
        plan: ChildPlan,
        inherited: Option<u64>,
    ) {
        let host = &process.host;
        self.show_start(host, start, inherited);
        self.trigger(Trigger::Start, host);

        if let Some(defect) = self.defect_of_start(host, start) {
            let step = ChildStep::Unfit(defect);
            return self.plan_step(process, &start.child, start.run, self.options.latency, step);
        }
        self.write_later(process.clone(), &start.child, start.run);
        if let Some((mean, step)) = first_step(plan.start) {
            self.plan_step(process, &start.child, start.run, mean, step);
        }
    }

    pub(super) fn absorb(&mut self, host: &MemberName, child: ChildId, run: RunId, state: &Bytes) {
        let state = read_state(state);
        self.record(Fact::Absorbed { host: host.clone(), child: child.clone(), run, state });
        self.show_in_run(host, &child, run, |_| UserEvent::Absorbed(state));
        if let Some((process, _)) = self.process(host) {
            self.queue.add(self.now, SimEvent::Child(process, child, run, ChildStep::Merged));
        }
    }

    pub(super) fn stop_child(
        &mut self,
        host: &MemberName,
        child: ChildId,
        run: RunId,
        reason: &StopReason,
        shutdown: Shutdown,
    ) {
        self.call_during_stop(&child, reason);
        if matches!(reason, StopReason::Moving { .. }) {
            self.show_in_run(host, &child, run, UserEvent::Moving);
        }

        let Some((process, up)) = self.process_mut(host) else { return };
        let Some(found) = up.runs.get_mut(&(child.clone(), run)) else { return };
        found.stopping = true;
        let manner = found.plan.stop;
        let grace = match shutdown {
            Shutdown::Grace(grace) => grace,
            Shutdown::Unbounded => Duration::MAX,
            _ => Duration::ZERO,
        };
        let (obeys_in, obeys) = match manner {
            Stop::After(mean) => {
                (self.run_draw("stop", &process, &child, run, mean), ChildStep::Obeys)
            }
            Stop::Fails(mean) => {
                (self.run_draw("stop", &process, &child, run, mean), ChildStep::Fails)
            }
            Stop::Ignored | Stop::Blocks(_) => (Duration::MAX, ChildStep::Obeys),
        };
        if obeys_in < grace {
            self.queue.add(self.now + obeys_in, SimEvent::Child(process, child, run, obeys));
            return;
        }
        let aborted = self.now + grace;
        let Stop::Blocks(ends) = manner else {
            self.queue.add(aborted, SimEvent::Child(process, child, run, ChildStep::Aborted));
            return;
        };
        let stuck = SimEvent::Child(process.clone(), child.clone(), run, ChildStep::Stuck);
        self.queue.add(aborted + STUCK_AFTER, stuck);
        let ends = ends.or_else(|| self.is_healing.then_some(STUCK_AFTER * 2));
        if let Some(mean) = ends {
            let after = self.run_draw("unblock", &process, &child, run, mean);
            let ended = SimEvent::Child(process, child, run, ChildStep::Aborted);
            self.queue.add(aborted + after, ended);
        }
    }

    /// Aborts a stopping instance after `grace`, unless it has ended by then. One that blocks its thread cannot be aborted.
    pub(super) fn shorten_stop(
        &mut self,
        host: &MemberName,
        child: ChildId,
        run: RunId,
        grace: Duration,
    ) {
        let Some((process, up)) = self.process(host) else { return };
        let Some(found) = up.runs.get(&(child.clone(), run)) else { return };

        if !matches!(found.plan.stop, Stop::Blocks(_)) {
            let aborted = SimEvent::Child(process, child, run, ChildStep::Aborted);
            self.queue.add(self.now + grace, aborted);
        }
    }

    /// Schedules the exit of every instance that is blocking its thread indefinitely.
    pub(super) fn unblock_all(&mut self) {
        self.is_healing = true;
        let mut blocked = Vec::new();
        for (name, host) in &self.hosts {
            let Some(up) = &host.up else { continue };
            let stuck = up
                .runs
                .iter()
                .filter(|(_, run)| run.stopping && run.plan.stop == Stop::Blocks(None));
            blocked.extend(stuck.map(|((child, run), found)| {
                let ends =
                    SimEvent::Child(host.process(name), child.clone(), *run, ChildStep::Aborted);
                (found.plan.grace, ends)
            }));
        }
        for (grace, ends) in blocked {
            self.queue.add(self.now + grace, ends);
        }
    }

    /// Makes every instance of the child fail.
    pub(super) fn fail_child(&mut self, child: &ChildId) {
        let instances: Vec<_> =
            self.picture.of(child).iter().map(|one| (one.host.clone(), one.run)).collect();
        for (host, run) in instances {
            if let Some((process, _)) = self.process(&host) {
                self.dispatch(SimEvent::Child(process, child.clone(), run, ChildStep::Fails));
            }
        }
    }

    pub(super) fn child_step(
        &mut self,
        process: &Process,
        child: &ChildId,
        run: RunId,
        step: ChildStep,
    ) {
        let Some(up) = self.current(process) else { return };
        let Some(found) = up.runs.get(&(child.clone(), run)) else { return };
        let plan = found.plan;
        let is_blocked = found.stopping && matches!(plan.stop, Stop::Blocks(_));
        let step =
            if is_blocked || self.may_poll(&process.host, run) { step } else { ChildStep::Aborted };
        match step {
            ChildStep::Kills => {
                self.crash(&process.host, false);
                self.note_kill(child);
            }
            ChildStep::EndsProcess => self.end_process_of_fatal_child(&process.host),
            // An instance that blocks its thread is not polled, so it takes no further steps.
            ChildStep::Ready
            | ChildStep::Ends
            | ChildStep::Fails
            | ChildStep::Panics
            | ChildStep::Writes
            | ChildStep::Checkpoints
            | ChildStep::Busy(_)
            | ChildStep::Alarm(_)
            | ChildStep::Replies
            | ChildStep::Unfit(_)
                if is_blocked => {}
            ChildStep::Merged => {
                let usage = StateUsage::Merged;
                let input = Input::ChildUsesState { child: child.clone(), run, usage };
                self.handle(&process.host, "uses state", input);
            }
            ChildStep::Checkpoints => self.checkpoint(process, child, run),
            ChildStep::Busy(is_busy) => self.set_busy(process, child.clone(), run, is_busy),
            ChildStep::Suspends => self.suspend(process, child, run),
            ChildStep::Alarm(step) => self.alarm_step(process, child, run, step),
            ChildStep::Replies => self.reply(process, child, run),
            ChildStep::Quiesces => self.report_requests(process, child, run),
            ChildStep::Unfit(defect) => self.fail_start(process, child, run, defect),
            ChildStep::Writes => self.write(process, child, run),
            ChildStep::Ready => self.child_ready(process, child, run, plan),
            ChildStep::Ends => self.child_ends(process, child, run, ExitReason::Normal, None),
            ChildStep::Aborted => self.child_ends(process, child, run, ExitReason::Aborted, None),
            ChildStep::Stuck => {
                self.record(Fact::Stuck { host: process.host.clone(), child: child.clone(), run });
                let input = Input::ChildStuck { child: child.clone(), run };
                self.handle(&process.host, "stuck", input);
            }
            ChildStep::Obeys => {
                self.exported += 1;
                self.note_idle_state(&process.host, child, run, self.exported);
                self.child_ends(process, child, run, ExitReason::Normal, Some(self.exported));
            }
            ChildStep::Fails => {
                let reason = ExitReason::Failed("as planned".to_owned());
                self.child_ends(process, child, run, reason, None);
            }
            ChildStep::Panics => {
                let reason = ExitReason::Panicked("as planned".to_owned());
                self.child_ends(process, child, run, reason, None);
            }
        }
    }

    fn child_ready(&mut self, process: &Process, child: &ChildId, run: RunId, plan: ChildPlan) {
        let host = &process.host;
        let usage = StateUsage::Stateful;
        self.handle(host, "uses state", Input::ChildUsesState { child: child.clone(), run, usage });
        self.record(Fact::Ready { host: host.clone(), child: child.clone(), run });
        let endpoint = Some(format!("sim://{host}/{child}"));
        self.handle(host, "ready", Input::ChildReady { child: child.clone(), run, endpoint });
        self.read_request(process, child, run);
        self.plan_fatal_step(process, child, run);
        match plan.then {
            Then::Runs => {}
            Then::Ends(mean) => self.plan_step(process.clone(), child, run, mean, ChildStep::Ends),
            Then::Fails(mean) => {
                self.plan_step(process.clone(), child, run, mean, ChildStep::Fails);
            }
            Then::Panics(mean) => {
                self.plan_step(process.clone(), child, run, mean, ChildStep::Panics);
            }
        }
    }

    pub(super) fn child_ends(
        &mut self,
        process: &Process,
        child: &ChildId,
        run: RunId,
        reason: ExitReason,
        exported: Option<u64>,
    ) {
        let host = &process.host;
        if let Some(state) = exported {
            self.show_in_run(host, child, run, |writer| UserEvent::HandedOver(writer, state));
        }

        let Some(up) = self.up(host) else { return };
        let Some(ended) = up.runs.remove(&(child.clone(), run)) else { return };
        up.fences.remove(&run);
        self.trigger(Trigger::Exit, host);

        let how = reason.to_string();
        self.record(Fact::Exited { host: host.clone(), child: child.clone(), run, how, exported });
        let state = exported.map(|number| self.state_of(ended.plan, number));
        let end = RunEnd { reason, finished: false, state };
        self.handle(host, "exited", Input::ChildExited { child: child.clone(), run, end });
    }

    fn plan_step(
        &mut self,
        process: Process,
        child: &ChildId,
        run: RunId,
        mean: Duration,
        step: ChildStep,
    ) {
        let purpose = if step == ChildStep::Ready { "ready" } else { "end" };
        let after = self.run_draw(purpose, &process, child, run, mean);
        self.queue.add(self.now + after, SimEvent::Child(process, child.clone(), run, step));
    }

    pub(super) fn run_draw(
        &self,
        purpose: &str,
        process: &Process,
        child: &ChildId,
        run: RunId,
        mean: Duration,
    ) -> Duration {
        let entity = format!("{}/{}/{child}", process.host, process.start);
        self.draws.exponential(purpose, &entity, run.get(), mean)
    }

    /// Encodes a state ID as handover state, padded to the size in the plan. A state over the limit is a fault of
    /// the child, which ends when all faults heal.
    fn state_of(&self, plan: ChildPlan, number: u64) -> Bytes {
        let number = write_state(number);
        let size = if plan.huge && !self.is_healing {
            HUGE
        } else {
            self.options.state_size as usize * 1_000
        };
        // A large zeroed allocation is cheap as long as its pages are not touched.
        let mut state = vec![0; size.max(number.len())];
        state.splice(..number.len(), number);
        state.into()
    }
}

/// Returns the step that ends an instance's start, and its mean delay.
const fn first_step(start: Start) -> Option<(Duration, ChildStep)> {
    match start {
        Start::Ready(mean) => Some((mean, ChildStep::Ready)),
        Start::Fails(mean) => Some((mean, ChildStep::Fails)),
        Start::Panics(mean) => Some((mean, ChildStep::Panics)),
        Start::Kills(mean) => Some((mean, ChildStep::Kills)),
        Start::Hangs => None,
    }
}

/// Encodes the ID of a state as JSON with a fixed length.
pub(super) fn write_state(number: u64) -> Bytes {
    format!("{number:ID_BYTES$}").into()
}

/// Decodes the ID of a state. Returns the invalid ID 0 if the state does not begin with one.
pub(super) fn read_state(state: &Bytes) -> u64 {
    let number = state.get(..ID_BYTES).and_then(|number| serde_json::from_slice(number).ok());
    number.unwrap_or(0)
}

pub(super) const fn stop_reason(reason: &StopReason) -> &'static str {
    match reason {
        StopReason::Terminated => "terminated",
        StopReason::Replaced => "replaced",
        StopReason::Moving { .. } => "moving",
        StopReason::Draining => "draining",
        StopReason::OwnershipLost => "ownership lost",
        StopReason::Superseded => "superseded",
        StopReason::Restarted => "restarted",
        StopReason::SupervisorStopped => "supervisor stopped",
        StopReason::Idle => "idle",
        StopReason::Paused => "paused",
        _ => "other",
    }
}
