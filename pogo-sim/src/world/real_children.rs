//! Runs real child tasks in place of simulated ones, for the test kit.

use std::{
    collections::BTreeMap,
    fmt::{self, Debug},
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use pogo_core::{
    id::{ChildId, Kind, MemberName, RequestId, RunId},
    membership::MemberMetadata,
    node::{
        ChildInfo, Contact, Event, Input, Inspect, MissingState, Node, Reply, StartChild, Status,
        StopReason,
    },
    spec::{ChildSpec, Shutdown},
    time::{Timestamp, WallTime},
};

use super::{
    World,
    children::read_state,
    events::{ChildStep, SimEvent},
};
use crate::{
    invariant::Violation, observation::Observation, observed_state::Picture, plan::Plan,
    trace_event::Fact,
};

/// Runs the children of one process.
pub(crate) trait Executor: Debug {
    fn start(&mut self, member: &MemberName, start: StartChild);
    fn stop(&mut self, now: Timestamp, run: RunId, reason: StopReason, shutdown: Shutdown);
    fn absorb(&mut self, run: RunId, state: Bytes);
    /// Reports the result of a checkpoint to the instance that requested it.
    fn kept(&mut self, run: RunId, number: u64, refusal: Option<String>);
    /// Fails a checkpoint that may nevertheless have been stored.
    fn checkpoint_unknown(&mut self, run: RunId, number: u64, reason: String);
    /// Tells the run that starts next that it lacks its latest state.
    fn state_lost(&mut self, run: RunId);
    fn grant_busy(&mut self, run: RunId, number: u64);
    /// Begins the numbered wait for a run's requests or, with `None`, ends it.
    fn await_requests(&mut self, run: RunId, number: Option<u64>);
    /// Checks whether the member can run a child, without starting it.
    fn check(&mut self, spec: Arc<ChildSpec>);
    /// Sets the lease deadline of the numbered session.
    fn renew(&mut self, session: u64, until: Timestamp);
    /// Pauses or resumes all children of the process.
    fn set_paused(&mut self, is_paused: bool);
    fn alarm_due(&mut self, run: RunId, number: u64, at: WallTime);
    fn alarm_stored(&mut self, run: RunId, number: u64, refusal: Option<&str>);
    /// Passes an event of the node to the supervisor handles. `now` is on the node's clock.
    fn observe(&mut self, now: Timestamp, event: Event, node: Inspect<'_>);
    /// Serves the supervisor handles until one of them has an input for the node.
    fn next_input(
        &mut self,
        now: Timestamp,
        node: &Node,
        contact: Option<&Contact>,
    ) -> Option<Input>;
    /// Completes a request that `next_input` has returned.
    fn reply(&mut self, id: RequestId, reply: Reply, node: Inspect<'_>);
    /// Lets pending calls finish after the member has left gracefully.
    fn leave(self: Box<Self>);
    fn next_alarm(&self) -> Option<Timestamp>;
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()>;
    fn take_inputs(&mut self, now: Timestamp) -> Vec<Input>;
}

/// Creates the executor for a new process of the given member.
type Make = Box<dyn FnMut(&MemberName) -> Box<dyn Executor>>;

/// A factory for child executors, with the metadata that their members advertise.
pub(crate) struct ExecutorFactory {
    pub(crate) metadata: MemberMetadata,
    pub(crate) missing_state: BTreeMap<Kind, MissingState>,
    pub(crate) make: Make,
}

impl Debug for ExecutorFactory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Workshop").field("metadata", &self.metadata).finish_non_exhaustive()
    }
}

impl World {
    /// Members that boot from now on run real children.
    pub(crate) fn set_executor_factory(&mut self, executor_factory: ExecutorFactory) {
        self.executor_factory = Some(executor_factory);
        self.oracle.allow_idle();
    }

    pub(super) fn start_real(&mut self, host: &MemberName, start: &StartChild) -> bool {
        // The child's lock may depend on a lease that the executor has not seen yet.
        self.renew_real(host);
        let Some(real) = self.real(host) else { return false };
        real.start(host, start.clone());
        true
    }

    pub(super) fn stop_real(
        &mut self,
        host: &MemberName,
        run: RunId,
        reason: &StopReason,
        shutdown: Shutdown,
    ) -> bool {
        let now = self.now;
        let Some(real) = self.real(host) else { return false };
        real.stop(now, run, reason.clone(), shutdown);
        true
    }

    pub(super) fn absorb(&mut self, host: &MemberName, child: ChildId, run: RunId, state: Bytes) {
        if let Some(real) = self.real(host) {
            return real.absorb(run, state);
        }
        let state = read_state(&state);
        self.record(Fact::Absorbed { host: host.clone(), child: child.clone(), run, state });
        if let Some((process, _)) = self.process(host) {
            self.queue.add(self.now, SimEvent::Child(process, child, run, ChildStep::Merged));
        }
    }

    pub(super) fn real(&mut self, host: &MemberName) -> Option<&mut Box<dyn Executor>> {
        self.up(host)?.real.as_mut()
    }

    /// Returns `Ready` once any real child has an update for its node.
    pub(crate) fn poll_real(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let ups = self.hosts.values_mut().filter_map(|host| host.up.as_mut());
        let ups = ups.filter(|up| !up.stall.is_paused()).filter_map(|up| up.real.as_mut());
        let ready = ups.map(|real| real.poll(context)).filter(Poll::is_ready).count();
        if ready > 0 { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Refreshes the real children's lease deadlines and passes their updates to the nodes.
    pub(crate) fn take_real(&mut self) {
        let now = self.now;
        let names: Vec<MemberName> = self.hosts.keys().cloned().collect();
        for host in names {
            if self.up(&host).is_none_or(|up| up.stall.is_paused()) {
                continue;
            }
            self.renew_real(&host);
            let inputs = self.real(&host).map(|real| real.take_inputs(now)).unwrap_or_default();
            for input in inputs {
                self.take_input(&host, input);
            }
            self.serve_handles(&host);
        }
    }

    fn renew_real(&mut self, host: &MemberName) {
        let now = self.now;
        let Some(up) = self.up(host) else { return };
        let (clock, joins) = (up.clock, up.joins);
        let Some(session) = up.session else { return };
        let lease = self.backend.contact(now, session, clock).lease;
        if let Some((lease, real)) = lease.zip(self.real(host)) {
            real.renew(joins, clock.world_time(lease, now));
        }
    }

    fn take_input(&mut self, host: &MemberName, input: Input) {
        let name = host.clone();
        let label = match &input {
            Input::ChildReady { child, run, .. } => {
                self.record(Fact::Ready { host: name, child: child.clone(), run: *run });
                "ready"
            }
            Input::ChildExited { child, run, end } => {
                if let Some(up) = self.up(host) {
                    up.runs.remove(&(child.clone(), *run));
                }
                let how = end.reason.to_string();
                self.record(Fact::Exited {
                    host: name,
                    child: child.clone(),
                    run: *run,
                    how,
                    exported: None,
                });
                "exited"
            }
            Input::ChildStuck { child, run } => {
                self.record(Fact::Stuck { host: name, child: child.clone(), run: *run });
                "stuck"
            }
            Input::ChildSuspends { child, .. } => {
                if let Some(boot) = self.up(host).map(|up| up.boot) {
                    self.observe(&Observation::Suspends(boot, child.clone()));
                }
                "suspends"
            }
            Input::ChildSetsAlarm { .. } => "sets alarm",
            Input::ChildHandledAlarm { .. } => "handled alarm",
            Input::ChildFound { .. } => "status",
            Input::ChildKeeps { .. } => "keeps",
            Input::ChildUsesState { .. } => "uses state",
            Input::ChildBusy { .. } => "busy",
            Input::ChildRequests { .. } => "requests",
            Input::ChildHealth { .. } => "health",
            Input::ChildIdle { .. } => "idle",
            Input::ChildChecked { .. } => "checked",
            _ => "child",
        };
        self.handle(host, label, input);
    }

    /// Schedules the plan's operations and begins the run.
    pub(crate) fn begin(&mut self, plan: &Plan) {
        self.take_plan(plan);
        self.record(Fact::Phase("run"));
    }

    pub(crate) const fn time(&self) -> Timestamp {
        self.now
    }

    /// Returns the time that the cluster is allowed for converging.
    pub(crate) const fn settle_timeout(&self) -> Duration {
        self.options.settle
    }

    /// Returns the failure detection time.
    pub(crate) const fn detection(&self) -> Duration {
        self.options.detection
    }

    /// Returns the running members.
    pub(crate) fn live(&self) -> impl Iterator<Item = &MemberName> {
        self.hosts.iter().filter(|(_, host)| host.up.is_some()).map(|(name, _)| name)
    }

    pub(crate) const fn picture(&self) -> &Picture {
        &self.picture
    }

    pub(crate) fn trace(&self) -> &[(Timestamp, Fact)] {
        &self.trace
    }

    pub(crate) fn broken(&self) -> Option<(Timestamp, &Violation)> {
        self.violation.as_ref().map(|(at, violation)| (*at, violation))
    }

    pub(crate) fn has_open_requests(&self) -> bool {
        self.clients.is_open() || self.clients.is_retrying()
    }

    /// Takes the error message of the latest start request, if it was rejected.
    pub(crate) fn take_refusal(&mut self) -> Option<String> {
        self.clients.take_refusal()
    }

    /// Returns a child's status as the given member sees it.
    pub(crate) fn seen_by(&self, member: &MemberName, child: &ChildId) -> Option<ChildInfo> {
        self.hosts.get(member)?.up.as_ref()?.node.inspect().child(child)
    }

    /// Returns `false` if every running member lists the child as idle or paused, or knows that it has ended.
    pub(crate) fn should_run(&self, child: &ChildId) -> bool {
        let mut listed = self.live().map(|member| self.seen_by(member, child)).peekable();
        listed.peek().is_none()
            || listed.flatten().any(|it| !matches!(it.status, Status::Idle | Status::Paused))
    }

    /// Returns the time of the next simulation event or executor timer.
    pub(crate) fn next_at(&self) -> Option<Timestamp> {
        let steps = self.backend.next_step_at();
        let ups = self.hosts.values().filter_map(|host| host.up.as_ref());
        let ups = ups.filter(|up| !up.stall.is_paused()).filter_map(|up| up.real.as_ref());
        let alarms = ups.filter_map(|real| real.next_alarm());
        self.queue.next_at().into_iter().chain(steps).chain(alarms).min()
    }
}
