//! The driver's table of runs, and the timers that limit how long they take to stop.
//!
//! Timers fire on the driver thread, so they work even if a child blocks every thread of its own
//! runtime (R24).

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU16,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use pogo_core::{
    id::{MemberName, RunId},
    node::{Input, Output, StartChild, StopReason},
    shard::ShardArgs,
    spec::{ChildSpec, Shutdown},
    time::{Timestamp, WallTime},
};
use tokio::{runtime::Handle, sync::mpsc::UnboundedSender};

use super::{hosting::Hosting, process_abort::DeadlineWatch, stuck_log};
use crate::{
    calls::local_runs::LocalRuns,
    child::{
        context::CheckpointError,
        fence::{Fence, KILL},
        kinds::Kinds,
        poll_gate::Gate,
        reason::{panic_text, shorten},
        run::{Execution, Prepared, Run},
    },
    handle::supervisor::Supervisor,
    host::{HostInput, is_hosted},
    messages::notice::{HostNotice, Notice},
    operations::{loss, rows::sample, shards},
};

/// How long an aborted run may take before it counts as stuck.
const STUCK_AFTER: Duration = Duration::from_secs(1);

/// Maximum number of runs spawned in one batch.
const SPAWN_BATCH: usize = 128;

/// The runs that have not exited.
#[derive(Debug)]
pub(crate) struct RunTable {
    kinds: Kinds,
    runtime: Handle,
    notices: UnboundedSender<Notice>,
    /// The local runs that can receive calls.
    registry: Arc<LocalRuns>,
    /// Suspends polling while a process pause is simulated.
    gate: Arc<Gate>,
    /// The handle that children get, or `None` for a `ChildRunner` without a supervisor.
    supervisor: Option<Supervisor<()>>,
    deadlines: DeadlineWatch,
    /// Whether all runs must stay on the thread of a simulation.
    is_simulated: bool,
    live: BTreeMap<RunId, Live>,
    prepared: Vec<Prepared>,
    timers: BTreeSet<(Timestamp, RunId)>,
    /// The latest run that starts without its state.
    without_state: Option<RunId>,
    /// `None` unless this member runs sharded entities.
    hosting: Option<Box<Hosting>>,
}

#[derive(Debug)]
struct Live {
    run: Arc<Run>,
    timer: Option<(Timestamp, StopTimer)>,
    /// The end of the grace period, or `Timestamp::MAX` if none is running.
    stops_until: Timestamp,
    is_stuck: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StopTimer {
    Abort,
    Stuck,
}

impl RunTable {
    pub(crate) fn new(kinds: Kinds, runtime: Handle, notices: UnboundedSender<Notice>) -> Self {
        Self {
            kinds,
            runtime,
            notices,
            registry: Arc::default(),
            gate: Arc::default(),
            supervisor: None,
            deadlines: DeadlineWatch::default(),
            is_simulated: false,
            live: BTreeMap::new(),
            prepared: Vec::new(),
            timers: BTreeSet::new(),
            without_state: None,
            hosting: None,
        }
    }

    pub(super) fn watched_by(mut self, deadlines: DeadlineWatch) -> Self {
        self.deadlines = deadlines;
        self
    }

    pub(crate) const fn simulated(mut self, is_simulated: bool) -> Self {
        self.is_simulated = is_simulated;
        self
    }

    pub(crate) fn with_supervisor(mut self, supervisor: Supervisor<()>) -> Self {
        self.supervisor = Some(supervisor);
        self
    }

    /// Records that the backend has rows, so that calls to a sharded kind wait for its shards.
    pub(super) fn expect_rows(&self, shards: NonZeroU16) {
        self.registry.homes.connect(self.notices.clone(), self.kinds.host, shards);
    }

    /// Records that the backend has rows, and starts the host if a kind is sharded. A new kind gets `shards` shards.
    pub(crate) fn use_rows(&mut self, member: MemberName, shards: NonZeroU16, seed: u64) {
        let Some(supervisor) = &self.supervisor else { return };
        self.expect_rows(shards);

        self.hosting =
            Hosting::new(supervisor.clone(), member, self.notices.clone(), seed).map(Box::new);
        if self.hosting.is_some() {
            self.runtime.spawn(shards::maintain(supervisor.clone()));
        }
    }

    pub(super) fn run(&self, id: RunId) -> Option<&Arc<Run>> {
        self.live.get(&id).map(|live| &live.run)
    }

    pub(crate) const fn kinds(&self) -> &Kinds {
        &self.kinds
    }

    /// Returns the gate that pauses and resumes all runs.
    pub(crate) fn gate(&self) -> &Gate {
        &self.gate
    }

    /// Returns the table of local runs that can receive calls.
    pub(crate) fn local_runs(&self) -> Arc<LocalRuns> {
        Arc::clone(&self.registry)
    }

    /// Returns the runtime on which children are spawned.
    pub(crate) const fn runtime(&self) -> &Handle {
        &self.runtime
    }

    pub(super) fn is_empty(&self) -> bool {
        self.live.is_empty()
    }

    /// Returns the runs whose code a thread of the application's runtime is executing right now.
    pub(super) fn being_polled(&self) -> impl Iterator<Item = &Arc<Run>> {
        let runs = self.live.values().map(|live| &live.run);
        runs.filter(|run| run.polls.any() && run.execution != Execution::Isolated)
    }

    /// Adds a run. It is spawned no later than the next [`launch`](Self::launch).
    pub(crate) fn start(&mut self, member: MemberName, start: StartChild, fence: Option<Fence>) {
        if let Some(Output::StartChild(start)) = self.offer_to_host(Output::StartChild(start)) {
            self.add(member, start, fence);
        }

        if self.prepared.len() >= SPAWN_BATCH {
            self.launch();
        }
    }

    /// Adds a run, which the next [`launch`](Self::launch) spawns.
    pub(super) fn add(
        &mut self,
        member: MemberName,
        start: StartChild,
        fence: Option<Fence>,
    ) -> &Run {
        let id = start.run;
        let code = self.kinds.code(&start.spec.kind);
        let execution = self.execution_of(&start.spec);
        let run = Run::new(
            start,
            member,
            fence,
            Arc::clone(&self.gate),
            self.runtime.clone(),
            execution,
            self.notices.clone(),
            self.supervisor.clone(),
        );
        if self.without_state == Some(id) {
            run.control().has_lost_state = true;
        }

        if !is_hosted(id) {
            let is_entity = || code.as_ref().is_some_and(|code| code.entity_settings().is_some());
            self.deadlines.watch(&run, is_entity);
        }

        self.registry.begin(Arc::clone(&run));
        self.prepared.push(run.prepare(code));

        let live = Live { run, timer: None, stops_until: Timestamp::MAX, is_stuck: false };
        &self.live.entry(id).or_insert(live).run
    }

    fn execution_of(&self, spec: &ChildSpec) -> Execution {
        if self.is_simulated {
            Execution::Simulated
        } else if self.kinds.isolated.contains(&spec.kind) {
            Execution::Isolated
        } else if self.kinds.jobs.contains(&spec.kind) {
            Execution::Job
        } else {
            Execution::Shared
        }
    }

    /// Returns the node's output, unless it concerns a shard.
    fn offer_to_host(&self, output: Output) -> Option<Output> {
        match &self.hosting {
            Some(hosting) => hosting.intercept(output),
            None => Some(output),
        }
    }

    fn notify_host(&mut self, now: Timestamp, notice: HostNotice) -> Option<Input> {
        // The host is taken out of the table, because it needs mutable access to the rest.
        let mut hosting = self.hosting.take()?;
        let input = hosting.handle(now, notice, self);
        self.hosting = Some(hosting);
        input
    }

    /// Keeps a quorum that this member regains from reviving the runs that other members may have replaced.
    pub(crate) fn close_past_fences(&self) {
        let fences = self.live.values().filter_map(|live| live.run.fence.as_ref());
        let quorum_fences = fences.filter(|fence| !fence.is_of_lease());
        quorum_fences.for_each(Fence::close_if_past);
    }

    /// Executes a check, or an output for a run that has started. Returns any other output.
    pub(crate) fn execute(&mut self, now: Timestamp, output: Output) -> Option<Output> {
        if matches!(output, Output::Rejoin)
            && let Some(supervisor) = &self.supervisor
        {
            self.runtime.spawn(loss::record_after_rejoin(supervisor.clone()));
        }

        // The driver passes a start back to this table.
        let is_start = matches!(output, Output::StartChild(_));
        let output = if is_start { output } else { self.offer_to_host(output)? };

        match output {
            Output::StopChild { run, reason, shutdown, .. } => {
                self.stop(now, run, reason, shutdown);
            }
            Output::ShortenStop { run, grace, .. } => {
                self.stop(now, run, StopReason::OwnershipLost, Shutdown::Grace(grace));
            }
            Output::Absorb { run, state, .. } => self.absorb(run, state),
            Output::Checkpointed { run, number, refusal, .. } => {
                self.checkpoint_answered(run, number, refusal);
            }
            Output::CheckpointUnknown { run, number, reason, .. } => {
                self.checkpoint_unknown(run, number, reason);
            }
            Output::StateLost { run, .. } => self.state_lost(run),
            Output::BusyGranted { run, number, .. } => self.grant_busy(run, number),
            Output::AwaitRequests { run, number, .. } => self.await_requests(run, number),
            Output::ResumeRequests { run, .. } => self.resume_requests(run),
            Output::AlarmDue { run, number, at, .. } => self.alarm_due(run, number, at),
            Output::AlarmStored { run, number, refusal, .. } => {
                self.alarm_stored(run, number, refusal.as_deref());
            }
            Output::GraceChanged { run, shutdown, .. } => {
                if let Some(run) = self.run(run) {
                    run.set_shutdown(shutdown);
                }
            }
            Output::CheckChild(spec) => self.check(spec),
            // Only a member with a host starts shards.
            Output::ShardSuspected { .. } => {}
            Output::Membership(..)
            | Output::ReadContact
            | Output::ProbeAll(_)
            | Output::SignalsChanged
            | Output::Rejoin
            | Output::StartChild(_)
            | Output::Reply(..)
            | Output::Event(_)
            | Output::Stopped => return Some(output),
        }
        None
    }

    /// Spawns the pending runs. A batch is spawned from inside the target runtime, because every
    /// spawn from outside wakes a worker thread.
    pub(crate) fn launch(&mut self) {
        let prepared = std::mem::take(&mut self.prepared).into_iter();
        if prepared.len() > 1 {
            self.runtime.spawn(async move { prepared.for_each(Prepared::spawn) });
        } else {
            prepared.for_each(Prepared::spawn);
        }
    }

    /// Asks a run to stop. If called again, the earlier deadline applies. A strict run must also
    /// stop before its lease expires (R16).
    #[expect(clippy::match_same_arms, reason = "clippy reports a new variant in the wildcard")]
    pub(crate) fn stop(
        &mut self,
        now: Timestamp,
        id: RunId,
        reason: StopReason,
        shutdown: Shutdown,
    ) {
        let Some(live) = self.live.get_mut(&id) else { return };

        // Another instance may be running, so this one must not begin new work.
        let is_replaced = matches!(reason, StopReason::OwnershipLost | StopReason::Superseded);
        let grace = match shutdown {
            Shutdown::Grace(grace) if !is_replaced => grace,
            Shutdown::Unbounded if !is_replaced => Duration::MAX,
            Shutdown::Grace(_) | Shutdown::Unbounded | Shutdown::Immediate => Duration::ZERO,
            _ => Duration::ZERO,
        };

        let mut returned = None;
        // Both change under one lock, so a child that sees the stop in one place also sees it in the other.
        live.run.update(|control| {
            // The mailbox measures time on the clock of the child's runtime, which a test may have paused.
            let _runtime = self.runtime.enter();
            returned = Some(live.run.mailbox.begin_stop(grace, &reason));
            control.stop.get_or_insert(reason);
        });
        if let Some(calls) = returned {
            calls.send_back();
        }

        match shutdown {
            Shutdown::Grace(grace) => live.stops_until = live.stops_until.min(now + grace),
            Shutdown::Immediate => return self.abort(now, id),
            Shutdown::Unbounded => {}
            _ => {}
        }
        self.bound(now, id);
    }

    /// Aborts a stopping run if its deadline has passed, or sets a timer for that deadline.
    fn bound(&mut self, now: Timestamp, id: RunId) {
        let Some(live) = self.live.get(&id).filter(|live| !live.run.control().abort) else {
            return;
        };
        match live.bound() {
            Timestamp::MAX => {}
            bound if bound <= now => self.abort(now, id),
            bound => self.set_timer(id, bound, StopTimer::Abort),
        }
    }

    /// Delivers the state of a superseded instance to a run.
    pub(crate) fn absorb(&self, id: RunId, state: Bytes) {
        if let Some(live) = self.live.get(&id) {
            live.run.absorb(state);
        }
    }

    /// Delivers the result of a checkpoint request to a run.
    pub(crate) fn checkpoint_answered(&self, id: RunId, number: u64, refusal: Option<String>) {
        let result = match refusal {
            Some(reason) => Err(CheckpointError::Refused { reason }),
            None => Ok(()),
        };
        self.finish_checkpoint(id, number, result);
    }

    /// Fails a checkpoint request that may nevertheless have been stored.
    pub(crate) fn checkpoint_unknown(&self, id: RunId, number: u64, reason: String) {
        self.finish_checkpoint(id, number, Err(CheckpointError::Unknown { reason }));
    }

    fn finish_checkpoint(&self, id: RunId, number: u64, result: Result<(), CheckpointError>) {
        if let Some(live) = self.live.get(&id) {
            live.run.update(|control| control.states().checkpoints.finish(number, result));
        }
    }

    /// Notifies a run that its alarm is due.
    pub(crate) fn alarm_due(&self, id: RunId, number: u64, at: WallTime) {
        if let Some(live) = self.live.get(&id) {
            live.run.alarm_due(number, at);
        }
    }

    /// Delivers the result of a run's changes to its alarm.
    pub(crate) fn alarm_stored(&self, id: RunId, number: u64, refusal: Option<&str>) {
        if let Some(live) = self.live.get(&id) {
            live.run.alarm_stored(number, refusal);
        }
    }

    /// Records that the run `id`, which is started next, lacks its latest state.
    pub(crate) const fn state_lost(&mut self, id: RunId) {
        self.without_state = Some(id);
    }

    /// Completes a run's request for a busy guard.
    pub(crate) fn grant_busy(&self, id: RunId, number: u64) {
        if let Some(live) = self.live.get(&id) {
            live.run.update(|control| control.guards.get_or_insert_default().grant(number));
        }
    }

    /// Makes a run finish the requests that it has read.
    pub(crate) fn await_requests(&self, id: RunId, number: u64) {
        if let Some(live) = self.live.get(&id) {
            let _runtime = self.runtime.enter();
            live.run.mailbox.await_requests(&live.run, number);
        }
    }

    /// Lets a run read requests again.
    pub(crate) fn resume_requests(&self, id: RunId) {
        if let Some(live) = self.live.get(&id) {
            // The update also wakes a child that waits for its alarm.
            live.run.update(|_| live.run.mailbox.resume());
        }
    }

    /// Checks whether this member can run `spec`. The check is application code, which may block or
    /// panic, so it runs on the application's runtime (R24).
    pub(crate) fn check(&self, spec: Arc<ChildSpec>) {
        let code = self.kinds.code(&spec.kind);
        let notices = self.notices.clone();
        let member = self.supervisor.clone().filter(|_| self.hosting.is_some());

        self.runtime.spawn(async move {
            let code = code.ok_or_else(|| format!("kind {} is unknown", spec.kind));
            let mut result = catch_unwind(AssertUnwindSafe(|| code?.accepts(&spec.args)))
                .unwrap_or_else(|panic| Err(format!("panicked: {}", panic_text(&*panic))));

            if result.is_ok()
                && let Some((member, (kind, shard))) = member.zip(ShardArgs::parse(&spec))
            {
                result = Box::pin(sample::check(&member, &kind, shard)).await;
            }

            // Sending fails only if the driver is gone.
            drop(notices.send(Notice::Checked(spec, result.map_err(shorten))));
        });
    }

    /// Handles a notice from a run and returns the resulting node input, if any.
    pub(crate) fn notice(&mut self, now: Timestamp, notice: Notice) -> Option<Input> {
        let is_for_host = notice.run().is_some_and(is_hosted);
        let input = self.input_of(now, notice)?;
        if is_for_host {
            self.notify_host(now, HostNotice::Input(HostInput::Run(input)))
        } else {
            Some(input)
        }
    }

    #[expect(clippy::too_many_lines, reason = "it has one short arm for each notice")]
    fn input_of(&mut self, now: Timestamp, notice: Notice) -> Option<Input> {
        let child_of = |run| Some(self.live.get(&run)?.run.start.child.clone());
        Some(match notice {
            Notice::Ready(run, endpoint) => {
                Input::ChildReady { child: child_of(run)?, run, endpoint }
            }
            Notice::Status(run, app_status) => {
                Input::ChildSetsStatus { child: child_of(run)?, run, app_status }
            }
            Notice::Health(run, unhealthy) => {
                Input::ChildHealth { child: child_of(run)?, run, unhealthy }
            }
            Notice::Checkpoint(run, number, state, Some(change)) => {
                Input::ChildCheckpointsWithAlarm {
                    child: child_of(run)?,
                    run,
                    number,
                    state,
                    change,
                }
            }
            Notice::Checkpoint(run, number, state, None) => {
                Input::ChildCheckpoints { child: child_of(run)?, run, number, state }
            }
            Notice::UnrankedCheckpoint(run, number, state, change) => {
                Input::ChildCheckpointsUnranked {
                    child: child_of(run)?,
                    run,
                    number,
                    state,
                    change,
                }
            }
            Notice::Confirm(run, number) => {
                Input::ChildConfirms { child: child_of(run)?, run, number }
            }
            Notice::UsesState(run, usage) => {
                Input::ChildUsesState { child: child_of(run)?, run, usage }
            }
            Notice::Busy(run, number) => Input::ChildBusy { child: child_of(run)?, run, number },
            Notice::Idle(run) => Input::ChildIdle { child: child_of(run)?, run },
            Notice::Requests { run, number, are_open } => {
                Input::ChildRequests { child: child_of(run)?, number, are_open }
            }
            Notice::Suspends(run) => Input::ChildSuspends { child: child_of(run)?, run },
            Notice::ExtendStart(run, by) => {
                Input::ChildExtendsStart { child: child_of(run)?, run, by }
            }
            Notice::AlarmChange(run, number, change) => {
                Input::ChildSetsAlarm { child: child_of(run)?, run, number, change }
            }
            Notice::AlarmHandled(run, number) => {
                Input::ChildHandledAlarm { child: child_of(run)?, run, number }
            }
            Notice::AlarmFailed(run) => Input::ChildFailedAlarm { child: child_of(run)?, run },
            Notice::Served(run) => Input::ChildServed { child: child_of(run)?, run },
            Notice::Failure { run, reason, is_customers } => {
                Input::ChildReportsFailure { child: child_of(run)?, run, reason, is_customers }
            }
            Notice::Host(notice) => return self.notify_host(now, *notice),
            Notice::Checked(spec, result) => Input::ChildChecked { spec, result },
            // A driver handles these itself, with a rate limit.
            Notice::Problem(problem) => {
                problem.log();
                return None;
            }
            Notice::Ending(run) => {
                let stuck_timeout = self.live.get(&run)?.stuck_timeout(now);
                self.set_timer(run, now + stuck_timeout, StopTimer::Stuck);
                return None;
            }
            Notice::Exited(run, end) => {
                let live = self.live.remove(&run)?;
                self.registry.end(&live.run);
                if let Some((at, _)) = live.timer {
                    self.timers.remove(&(at, run));
                }
                Input::ChildExited { child: live.run.start.child.clone(), run, end }
            }
        })
    }

    /// Returns the earliest timer deadline.
    pub(crate) fn next_timer(&self) -> Option<Timestamp> {
        let run_timer = self.timers.first().map(|(at, _)| *at);
        [run_timer, self.host_timer()].into_iter().flatten().min()
    }

    fn host_timer(&self) -> Option<Timestamp> {
        self.hosting.as_ref()?.next_timer()
    }

    /// Fires expired timers and returns the resulting node inputs.
    pub(crate) fn fire_timers(&mut self, now: Timestamp) -> Vec<Input> {
        if self.host_timer().is_some_and(|at| at <= now) {
            self.notify_host(now, HostNotice::Input(HostInput::Timeout));
        }

        let mut stuck = Vec::new();
        while let Some(&(_, run)) = self.timers.first().filter(|(at, _)| *at <= now) {
            self.timers.pop_first();
            let Some(live) = self.live.get_mut(&run) else { continue };

            live.is_stuck |= matches!(live.timer, Some((_, StopTimer::Stuck)));
            match live.timer.take() {
                Some((_, StopTimer::Abort)) => self.bound(now, run),
                // The run has exited, but its notice has not been processed yet.
                Some((_, StopTimer::Stuck)) if live.run.is_over() => {}
                // The entity keeps its place until it exits.
                Some((_, StopTimer::Stuck)) if is_hosted(run) => {
                    let input = Input::ChildStuck { child: live.run.start.child.clone(), run };
                    self.notify_host(now, HostNotice::Input(HostInput::Run(input)));
                }
                Some((_, StopTimer::Stuck)) => {
                    stuck.push(Input::ChildStuck { child: live.run.start.child.clone(), run });
                }
                None => {}
            }
        }
        stuck
    }

    fn abort(&mut self, now: Timestamp, id: RunId) {
        let Some(live) = self.live.get(&id) else { return };
        if live.run.control().abort {
            return;
        }

        live.run.update(|control| control.abort = true);
        let stuck_timeout = live.stuck_timeout(now);
        self.set_timer(id, now + stuck_timeout, StopTimer::Stuck);
    }

    /// Sets a run's timer. Never replaces a `Stuck` timer, and never postpones an abort.
    fn set_timer(&mut self, id: RunId, at: Timestamp, timer: StopTimer) {
        let Some(live) = self.live.get_mut(&id) else { return };

        let keeps_current = match live.timer {
            Some((_, StopTimer::Stuck)) => true,
            Some((current_at, StopTimer::Abort)) => timer == StopTimer::Abort && current_at <= at,
            None => false,
        };
        if keeps_current {
            return;
        }

        if let Some((previous_at, _)) = live.timer.replace((at, timer)) {
            self.timers.remove(&(previous_at, id));
        }
        self.timers.insert((at, id));
    }
}

impl Live {
    /// Returns when to abort a stopping run: at the end of its grace period, or just before its
    /// current lease deadline if that is earlier.
    fn bound(&self) -> Timestamp {
        let Some(fence) = self.run.lease_fence() else { return self.stops_until };
        let before_expiry = fence.deadline().earlier_by(KILL);
        self.stops_until.min(before_expiry)
    }

    /// Returns how long an aborted or ended run may take to exit before it counts as stuck.
    fn stuck_timeout(&self, now: Timestamp) -> Duration {
        let Some(fence) = self.run.lease_fence() else { return STUCK_AFTER };
        let lease_left = fence.deadline().since(now);
        lease_left.clamp(KILL, STUCK_AFTER)
    }
}

impl Drop for RunTable {
    /// Aborts all runs, so that none continues unsupervised, and logs those that are stuck.
    fn drop(&mut self) {
        let stuck = self.live.values().filter(|live| live.is_stuck && !live.run.is_over());
        stuck_log::log_at_shutdown(stuck.map(|live| &*live.run).collect(), &self.kinds);

        for live in self.live.values() {
            live.run.update(|control| control.abort = true);
            // Callers share this table. A strict run left in it would keep the session's lease
            // alive.
            self.registry.end(&live.run);
        }
    }
}
