//! Runs real child tasks in place of simulated ones, for the test kit.

use std::{
    collections::BTreeMap,
    fmt,
    num::NonZeroU32,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, SystemTime},
};

use pogo_core::{
    id::{ChildId, IdError, MemberName},
    membership::MemberMetadata,
    node::{ChildInfo, Config, Input, Output, StartChild, Status},
    spec::ChildSpec,
    time::Timestamp,
};
use pogo_runtime::{
    ChildKinds, ChildRunner,
    internal::{self, sharding::use_rows},
};
use tokio::{runtime::Handle, sync::mpsc, time::Instant};

use super::{
    World,
    aborts::{Abort, AbortHook},
    call_network::Net,
    host::{HostClock, SharedClock},
    supervisor_handles::Handles,
};
use crate::{
    invariant::{Laws, Violation},
    observed_state::Picture,
    plan::{BackendKind, Options, Plan, roles::is_client},
    trace_event::Fact,
};

/// Creates the kinds of one process.
pub(crate) type MakeKinds = Rc<dyn Fn() -> Result<ChildKinds, IdError>>;
/// Lists of children, by the name of their set.
pub(crate) type Sets = BTreeMap<String, Vec<ChildSpec>>;

/// The program that every member runs.
pub(crate) struct Application {
    pub(crate) kinds: MakeKinds,
    pub(crate) metadata: MemberMetadata,
    pub(crate) declared: Sets,
    pub(crate) net: Net,
    pub(crate) aborts: mpsc::UnboundedSender<Abort>,
    pub(crate) may_abort: bool,
    pub(crate) runtime: Handle,
    /// When the simulation began, on the clock of `runtime`.
    pub(crate) began: Instant,
}

impl Application {
    /// Starts a process, and completes the configuration of its node.
    pub(super) fn boot(
        &self,
        host: &MemberName,
        config: &mut Config,
        clock: HostClock,
        options: &Options,
        seed: u64,
    ) -> (ChildRunner, Handles) {
        // The test kit has validated the kinds and the lists.
        let kinds = (self.kinds)().unwrap_or_default();
        config.missing_state = kinds.missing_state();
        config.check_moves = true;
        config.entities = internal::entity_modes(&kinds);
        let clock = Arc::new(SharedClock::since(self.began, clock));
        let mut runner = ChildRunner::new(kinds, self.runtime.clone())
            .with_leases(Arc::<SharedClock>::clone(&clock), options.lease_ttl);
        for (set, specs) in self.declared.iter().filter(|_| !is_client(host)) {
            drop(runner.declare(set, specs.clone(), config, seed));
        }
        let (mut runner, driver) = self.net.join(host, runner);
        if options.backend != BackendKind::Gossip {
            use_rows(&mut runner, host.clone(), seed);
        }
        AbortHook::install(&driver.supervisor(), host, &self.aborts);
        (runner, Handles::new(driver, clock))
    }
}

impl fmt::Debug for Application {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Application").field("metadata", &self.metadata).finish_non_exhaustive()
    }
}

impl World {
    /// Creates a world whose members run `application`. It schedules only the plan's operations at time zero.
    pub(crate) fn with_application(plan: &Plan, application: Application, laws: Laws) -> Self {
        let mut world =
            Self { application: Some(application), laws, promises: None, ..Self::new(plan) };
        let mut boots = plan.clone();
        boots.ops.retain(|(at, _)| at.is_zero());
        world.oracle.allow_idle();
        world.take_plan(&boots);
        world.record(Fact::Phase("run"));
        world
    }

    /// Sets the lists that members declare when they start.
    pub(crate) fn declare(&mut self, sets: Sets) {
        if let Some(application) = &mut self.application {
            application.declared = sets;
        }
    }

    /// Sets the quorum in the URL of the processes that start from now on.
    pub(crate) const fn configure_quorum(&mut self, quorum: Option<NonZeroU32>) {
        self.options.quorum = quorum;
    }

    /// Keeps a member that has left from being started again.
    pub(crate) fn retire(&mut self, member: &MemberName) {
        if let Some(host) = self.hosts.get_mut(member) {
            host.is_abandoned = true;
        }
    }

    pub(super) fn start_real(&mut self, host: &MemberName, start: &StartChild) -> bool {
        // The child's lock may depend on a lease that the runner has not seen yet.
        self.renew_real(host);
        self.real(host).map(|real| real.start(host.clone(), start.clone())).is_some()
    }

    /// Executes an output for a real child that has started. Returns any other output.
    pub(super) fn execute_real(&mut self, host: &MemberName, output: Output) -> Option<Output> {
        let now = self.now;
        match self.real(host) {
            Some(real) => real.execute(now, output),
            None => Some(output),
        }
    }

    fn real(&mut self, host: &MemberName) -> Option<&mut ChildRunner> {
        self.up(host)?.real.as_mut()
    }

    /// Returns `Ready` once any real child or handle has an update for its node.
    pub(crate) fn poll_real(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let mut poll = Poll::Pending;
        for up in self.hosts.values_mut().filter_map(|host| host.up.as_mut()) {
            if let Some((real, handles)) = up.real.as_mut().zip(up.handles.as_mut())
                && !up.stall.is_paused()
                && (real.poll(context).is_ready() || handles.driver.poll(context).is_ready())
            {
                up.has_changed = true;
                poll = Poll::Ready(());
            }
        }
        poll
    }

    /// Refreshes the real children's lease deadlines and passes their updates to the nodes.
    pub(crate) fn take_real(&mut self) {
        let now = self.now;
        for host in self.live().cloned().collect::<Vec<_>>() {
            let Some(up) = self.up(&host).filter(|up| !up.stall.is_paused()) else { continue };
            let is_due =
                up.real.as_ref().and_then(ChildRunner::next_alarm).is_some_and(|at| at <= now);
            let has_work = std::mem::take(&mut up.has_changed) || is_due;
            if up.runs.values().any(|it| it.strict) {
                self.renew_real(&host);
            }
            if has_work {
                for input in self.real(&host).map_or_default(|real| real.take_inputs(now)) {
                    self.take_input(&host, input);
                }
                self.serve_handles(&host);
            }
        }
    }

    fn renew_real(&mut self, host: &MemberName) {
        let now = self.now;
        let Some(up) = self.up(host) else { return };
        let clock = up.clock;
        let joins = up.joins;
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
            Input::ChildSuspends { .. } => "suspends",
            Input::ChildSetsAlarm { .. } => "sets alarm",
            Input::ChildHandledAlarm { .. } => "handled alarm",
            Input::ChildSetsStatus { .. } => "status",
            Input::ChildCheckpoints { .. } => "keeps",
            Input::ChildConfirms { .. } => "confirms",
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

    pub(crate) fn trace_hash(&self) -> u64 {
        self.trace_hash.value() ^ self.output_hash.value()
    }

    /// Returns the time on a wall clock without skew.
    pub(crate) fn wall_time(&self) -> SystemTime {
        let clock = HostClock { skew_millis: self.skipped_millis, ..HostClock::default() };
        SystemTime::UNIX_EPOCH + Duration::from_millis(clock.read(self.now).wall.as_millis())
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

    /// Returns the time of the next simulation event or stop timer.
    pub(crate) fn next_at(&self) -> Option<Timestamp> {
        let steps = self.backend.next_step_at();
        let ups = self.hosts.values().filter_map(|host| host.up.as_ref());
        let ups = ups.filter(|up| !up.stall.is_paused()).filter_map(|up| up.real.as_ref());
        let alarms = ups.filter_map(ChildRunner::next_alarm);
        self.queue.next_at().into_iter().chain(steps).chain(alarms).min()
    }
}
