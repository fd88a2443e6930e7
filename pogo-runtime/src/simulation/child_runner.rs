//! Runs real children for a manually driven node, for example in a simulated cluster.

use std::{
    fmt,
    future::Future,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use pogo_core::{
    id::{IdError, Kind, MemberName, RunId},
    membership::Incoming,
    node::{Config, EntityMode, Input, Inspect, MissingState, Output, StartChild, StopReason},
    spec::{ChildSpec, Shutdown},
    time::{Clock, Timestamp, WallTime},
};
use serde::de::DeserializeOwned;
use tokio::{runtime::Handle, sync::mpsc};

use super::{
    asker::{Asker, ClusterView},
    manual_driver::ManualDriver,
};
use crate::{
    calls::listener::Listener,
    child::{
        context::ChildContext,
        definition::{Child, Exit},
        fence::{Fence, Lease, ManualLease},
        kinds::{Closure, Kinds, Typed},
    },
    driver::{quorum_fences::QuorumFences, run_table::RunTable},
    error::StartError,
    handle::declared::DeclaredSet,
    host::HostConfig,
    messages::{command::PendingStream, notice::Notice},
    primitives::clock::MemberClock,
};

/// The registry of child kinds that a member can run.
#[derive(Clone, Default)]
pub struct ChildKinds(pub(crate) Kinds);

impl ChildKinds {
    /// Registers a kind, replacing any earlier kind with the same name.
    ///
    /// # Errors
    /// Returns [`IdError`] if the name is too long or contains invalid characters.
    pub fn kind<C: Child>(mut self, child: C) -> Result<Self, IdError> {
        self.0.add(Kind::new(C::KIND)?, Typed::erase(child));
        Ok(self)
    }

    /// Registers a kind implemented by a closure. Its children become ready when first polled.
    ///
    /// # Errors
    /// Returns [`IdError`] if the name is too long or contains invalid characters.
    pub fn kind_fn<A, S, F, Fut>(mut self, kind: &str, code: F) -> Result<Self, IdError>
    where
        F: Fn(A, ChildContext<S>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Exit> + Send + 'static,
        A: DeserializeOwned + Send + 'static,
        S: 'static,
    {
        self.0.add(Kind::new(kind)?, Closure::erase(code));
        Ok(self)
    }

    /// Like [`Builder::max_running_entities`](crate::Builder::max_running_entities). A limit below 4 counts as 4.
    #[must_use]
    pub fn max_running_entities(mut self, limit: usize) -> Self {
        self.0.host.max_running = limit.max(HostConfig::MIN_RUNNING);
        self
    }

    /// Returns the value of [`Config::missing_state`] for these kinds.
    pub fn missing_state(&self) -> std::collections::BTreeMap<Kind, MissingState> {
        self.0.missing_state()
    }

    /// Returns the names of the registered kinds.
    pub fn names(&self) -> impl Iterator<Item = &Kind> {
        self.0.names()
    }
}

impl fmt::Debug for ChildKinds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Runs one member's children without a [`Supervisor`](crate::Supervisor), for tests and
/// simulation. The caller passes the node's outputs to the runner and feeds the resulting inputs
/// back to the node.
///
/// The runner starts no threads: [`ChildContext::spawn_blocking`] calls its closure in a task. Dropping the runner aborts every run.
#[derive(Debug)]
pub struct ChildRunner {
    pub(crate) runs: RunTable,
    notices: mpsc::UnboundedReceiver<Notice>,
    /// The listener for calls from other members.
    listener: Option<Listener>,
    /// A notice that `poll` received and `take_inputs` has not yet processed.
    next: Option<Notice>,
    leases: Option<Leases>,
    /// The declared sets, each with the seed of its retries.
    sets: Vec<(Arc<DeclaredSet>, u64)>,
}

/// The lease state used to fence strict and quorum runs.
struct Leases {
    clock: Arc<dyn Clock>,
    ttl: Duration,
    /// The number and lease of the most recent session.
    last: Option<(u64, Arc<ManualLease>)>,
    quorums: QuorumFences,
}

impl fmt::Debug for Leases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Leases").field("last", &self.last).finish_non_exhaustive()
    }
}

impl ChildRunner {
    /// Creates a runner that spawns children on `runtime`.
    pub fn new(kinds: ChildKinds, runtime: Handle) -> Self {
        let (sender, notices) = mpsc::unbounded_channel();
        let runs = RunTable::new(kinds.0, runtime, sender).simulated(true);
        Self { runs, notices, listener: None, next: None, leases: None, sets: Vec::new() }
    }

    /// Makes strict runs stop before their session's lease expires, as a real supervisor does.
    /// Leases last for `ttl`. All timestamps passed to the runner must come from `clock`.
    #[must_use]
    pub fn with_leases(mut self, clock: Arc<dyn Clock>, ttl: Duration) -> Self {
        let quorums = QuorumFences::new(Arc::clone(&clock));
        self.leases = Some(Leases { clock, ttl, last: None, quorums });
        self
    }

    /// Declares a set like [`Builder::declare`](crate::Builder::declare), and adds it to the `config` from which the node
    /// will be created. `seed` randomizes the retries. Call this once for each set, before
    /// [`with_supervisor`](Self::with_supervisor).
    ///
    /// # Errors
    /// Returns [`StartError`] if the name or a spec is invalid, or if a child is listed twice.
    pub fn declare(
        &mut self,
        set: &str,
        specs: Vec<ChildSpec>,
        config: &mut Config,
        seed: u64,
    ) -> Result<(), StartError> {
        let mut listed =
            self.sets.iter().flat_map(|(set, _)| &set.specs).map(|it| it.id.clone()).collect();
        let set = DeclaredSet::new(set, specs, self.runs.kinds(), config, &mut listed)?;
        config.declared_lists.insert(set.name.clone(), set.digest);
        self.sets.push((Arc::new(set), seed));
        Ok(())
    }

    /// Gives the children a [`Supervisor`](crate::Supervisor) handle, which they also need to become idle. The caller
    /// serves the handle through the returned driver. `connect` opens a stream to another member.
    ///
    /// Call [`with_leases`](Self::with_leases) first, so that [`ChildContext::now`] reads that clock.
    #[must_use]
    pub fn with_supervisor(
        mut self,
        connect: impl Fn(&MemberName) -> PendingStream + Send + 'static,
    ) -> (Self, ManualDriver) {
        let clock = self.leases.as_ref().map(|it| MemberClock(Arc::clone(&it.clock)));
        let driver = ManualDriver::new(&self.runs, Box::new(connect), clock, &self.sets);
        self.runs = self.runs.with_supervisor(driver.supervisor());
        (self, driver)
    }

    /// Extends the lease of the given session to `until`. A lease is never shortened.
    pub fn renew(&mut self, session: u64, until: Timestamp) {
        let Some(leases) = &mut self.leases else { return };
        let last = leases.last.take().filter(|(number, _)| *number == session);
        let (_, lease) = leases.last.insert(last.unwrap_or_else(|| (session, Arc::default())));
        lease.renew(until);
    }

    /// Gives quorum runs the deadlines that `node` knows. Call it after each input, before executing the outputs. `convert`
    /// translates a time of the node to the clock of [`with_leases`](Self::with_leases).
    pub fn renew_quorums(&mut self, node: Inspect<'_>, convert: impl Fn(Timestamp) -> Timestamp) {
        if let Some(leases) = &mut self.leases {
            leases.quorums.renew(node, convert, || self.runs.close_past_fences());
        }
    }

    /// Simulates suspending or resuming the process. No run is polled while paused.
    pub fn set_paused(&self, is_paused: bool) {
        if is_paused { self.runs.gate().close() } else { self.runs.gate().open() }
    }

    /// Executes [`Output::StartChild`].
    pub fn start(&mut self, member: MemberName, start: StartChild) {
        let strict = self.leases.as_ref().filter(|_| start.token.is_some());
        let fence = strict.map(|Leases { clock, ttl, last, .. }| {
            let lease =
                last.as_ref().map(|(_, lease)| Arc::<ManualLease>::clone(lease) as Arc<dyn Lease>);
            Fence::over(lease, Arc::clone(clock), *ttl)
        });
        let fence = fence.or_else(|| self.leases.as_ref()?.quorums.fence(&start.spec));
        self.runs.start(member, start, fence);
        self.runs.launch();
    }

    /// Executes [`Output::CheckChild`], or any output for a run that has started. Returns every other output.
    pub fn execute(&mut self, now: Timestamp, output: Output) -> Option<Output> {
        self.runs.execute(now, output)
    }

    /// Executes [`Output::StopChild`].
    pub fn stop(&mut self, now: Timestamp, run: RunId, reason: StopReason, shutdown: Shutdown) {
        self.runs.stop(now, run, reason, shutdown);
    }

    /// Executes [`Output::Absorb`].
    pub fn absorb(&self, run: RunId, state: Bytes) {
        self.runs.absorb(run, state);
    }

    /// Executes [`Output::Checkpointed`].
    pub fn kept(&self, run: RunId, number: u64, refusal: Option<String>) {
        self.runs.checkpoint_answered(run, number, refusal);
    }

    /// Executes [`Output::CheckpointUnknown`].
    pub fn checkpoint_unknown(&self, run: RunId, number: u64, reason: String) {
        self.runs.checkpoint_unknown(run, number, reason);
    }

    /// Executes [`Output::StateLost`].
    pub const fn state_lost(&mut self, run: RunId) {
        self.runs.state_lost(run);
    }

    /// Executes [`Output::BusyGranted`].
    pub fn grant_busy(&self, run: RunId, number: u64) {
        self.runs.grant_busy(run, number);
    }

    /// Executes [`Output::AwaitRequests`].
    pub fn await_requests(&self, run: RunId, number: u64) {
        self.runs.await_requests(run, number);
    }

    /// Executes [`Output::ResumeRequests`].
    pub fn resume_requests(&self, run: RunId) {
        self.runs.resume_requests(run);
    }

    /// Executes [`Output::AlarmDue`].
    pub fn alarm_due(&self, run: RunId, number: u64, at: WallTime) {
        self.runs.alarm_due(run, number, at);
    }

    /// Executes [`Output::AlarmStored`].
    pub fn alarm_stored(&self, run: RunId, number: u64, refusal: Option<&str>) {
        self.runs.alarm_stored(run, number, refusal);
    }

    /// Executes [`Output::CheckChild`].
    pub fn check(&self, spec: Arc<ChildSpec>) {
        self.runs.check(spec);
    }

    /// Returns a client that calls children on behalf of this member. It uses the argument to
    /// locate children and connect to other members.
    pub fn asker(&self, view: impl ClusterView) -> Asker {
        Asker::new(self.runs.local_runs(), view, self.runs.runtime().clone())
    }

    /// Starts serving calls that other members send over `streams`.
    pub fn listen(&mut self, streams: mpsc::Receiver<Incoming>) {
        self.listener = Some(Listener::open(self.runs.local_runs(), streams, self.runs.runtime()));
    }

    /// Stops serving calls gracefully, as a member does before it leaves.
    ///
    /// The future resolves when all callers have received their responses and disconnected, or after 2 s.
    ///
    /// # Cancel safety
    /// Dropping the future aborts the remaining connections.
    pub fn stop_listening(&mut self) -> impl Future<Output = ()> + Send + use<> {
        let listener = self.listener.take();
        async {
            if let Some(listener) = listener {
                listener.close().await;
            }
        }
    }

    /// Returns the next timer deadline, at which [`take_inputs`](Self::take_inputs) should be
    /// called.
    pub fn next_alarm(&self) -> Option<Timestamp> {
        self.runs.next_timer()
    }

    /// Returns `Poll::Ready` when a run has sent a notice for [`take_inputs`](Self::take_inputs) to
    /// process.
    pub fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.next.is_some() {
            return Poll::Ready(());
        }
        match self.notices.poll_recv(context) {
            Poll::Ready(Some(notice)) => {
                self.next = Some(notice);
                Poll::Ready(())
            }
            // The channel never closes, because `self.runs` holds a sender.
            Poll::Ready(None) | Poll::Pending => Poll::Pending,
        }
    }

    /// Returns the pending inputs for the node, in order.
    pub fn take_inputs(&mut self, now: Timestamp) -> Vec<Input> {
        let mut inputs = self.runs.fire_timers(now);
        let first = self.next.take();
        let rest = std::iter::from_fn(|| self.notices.try_recv().ok());
        for notice in first.into_iter().chain(rest) {
            inputs.extend(self.runs.notice(now, notice));
        }
        inputs
    }
}

/// Returns the value of [`Config::entities`] for these kinds.
pub fn entity_modes(kinds: &ChildKinds) -> std::collections::BTreeMap<Kind, EntityMode> {
    kinds.0.entities()
}
