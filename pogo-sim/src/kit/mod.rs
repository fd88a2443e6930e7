//! Tests your own children in a simulated cluster: real [`Child`](pogo_runtime::Child)
//! types, real nodes, virtual time, and all of the simulator's invariants.
//!
//! ```
//! use pogo_runtime::{Child, ChildContext, ChildKinds, Exit};
//! use pogo_core::spec::ChildSpec;
//! use pogo_sim::kit::SimCluster;
//!
//! struct Poller;
//! impl Child for Poller {
//!     const KIND: &'static str = "poller";
//!     type Args = u32;
//!     type State = u64;
//!     async fn run(&self, _tenant: u32, cx: ChildContext<u64>) -> Exit {
//!         let polls = cx.inherited()?.unwrap_or(0);
//!         cx.ready();
//!         cx.stopping().await;
//!         Ok(cx.hand_over(&(polls + 1))?)
//!     }
//! }
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let mut cluster = SimCluster::new(3, 42, || ChildKinds::default().kind(Poller))?;
//! for tenant in 0..10 {
//!     cluster.start_child(ChildSpec::new::<Poller>(tenant, &tenant)?)?;
//! }
//! cluster.cut(&[&["m0"], &["m1", "m2"]])?;
//! cluster.run_for(std::time::Duration::from_secs(5))?;
//! cluster.heal();
//! cluster.crash("m1")?;
//! cluster.settle()?; // wait until each child runs exactly once, on its owner
//! assert_eq!(cluster.holders("poller/3")?.len(), 1);
//! # Ok(())
//! # }
//! ```
//!
//! Children run on tokio with its clock paused: `tokio::time` in them is virtual, and an hour
//! takes milliseconds. Sockets, files, threads and `std::time` are real and not controlled by the
//! seed. Inject fakes for them through the fields of your `Child` type.
//! A `tokio::select!` that is not `biased`, and a `watch` channel with several receivers, draw from tokio's own randomness.
//!
//! [`FaultTest`] chooses the faults and the requests for you.
//!
//! Children can become idle, set alarms and use their supervisor. A test gets the same handle from
//! [`SimCluster::supervisor`]. The simulated wall clock, which alarms use, starts at Unix time 1,700,000,000 s.

mod checker;
mod clients;
mod conditions;
mod error;
mod failure_report;
mod fatal_inputs;
mod fault_run;
mod fault_test;
mod linearizability;
mod orders;
mod states;
#[cfg(test)]
mod tests;
mod workload;

use std::{
    collections::BTreeSet,
    future::{Future, poll_fn},
    pin::pin,
    rc::Rc,
    sync::{Arc, Mutex, PoisonError},
    task::Poll,
    time::Duration,
};

use futures_util::future::BoxFuture;
use pogo_core::{
    id::{ChildId, IdError, MemberName},
    membership::MemberMetadata,
    node::StartMode,
    spec::{ChildSpec, Restart},
    time::Timestamp,
};
use pogo_runtime::{Asker, Callable, ChildKinds, Supervisor, internal::sharding::placed_child};
use tokio::{
    runtime::{self, Runtime},
    sync::mpsc,
    task::JoinHandle,
    time::Instant,
};

use self::failure_report::{last_error, report};
pub use self::{
    checker::{Alarm, Contents, FaultReport},
    error::KitError,
    fatal_inputs::crash_member,
    fault_test::FaultTest,
    states::States,
    workload::{Entities, Member, Model, Workload, WriteResult},
};
use crate::{
    invariant::Laws,
    observed_state::Instance,
    plan::{BackendKind, Op, Options, Plan},
    trace_event::Fact,
    world::{Abort, Action, Application, MakeKinds, Net, Sets, World},
};

/// The interval between convergence checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The request timeout, in virtual time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// A simulated cluster whose members `m0`, `m1`, ... run your own children.
///
/// Every method that advances time also checks all invariants, and returns the first violation as
/// [`KitError::Broken`]. See the [module documentation](self) for an example.
#[derive(Debug)]
pub struct SimCluster {
    world: World,
    // Declared after `world`, so that the children are dropped before their runtime.
    runtime: Runtime,
    net: Net,
    aborts: mpsc::UnboundedReceiver<Abort>,
    began: Instant,
    /// Permanent children that were started and not terminated.
    wanted: BTreeSet<ChildId>,
    seed: u64,
}

impl SimCluster {
    /// Starts a cluster on the in-memory backend. Each member registers the child types that
    /// `kinds` returns. `seed` determines all random choices of the simulation.
    ///
    /// # Errors
    /// Fails if `kinds` fails or the cluster cannot form. Nothing is left running.
    pub fn new(
        members: usize,
        seed: u64,
        kinds: impl Fn() -> Result<ChildKinds, IdError> + 'static,
    ) -> Result<Self, KitError> {
        Self::over(BackendKind::Hub, members, seed, kinds)
    }

    /// Starts a cluster like [`new`](Self::new), but on the given backend.
    ///
    /// # Errors
    /// Fails if `kinds` fails or the cluster cannot form. Nothing is left running.
    pub fn over(
        backend: BackendKind,
        members: usize,
        seed: u64,
        kinds: impl Fn() -> Result<ChildKinds, IdError> + 'static,
    ) -> Result<Self, KitError> {
        let mut plan =
            Plan::new(seed, Options { backend, clock_skew: Duration::ZERO, ..Options::default() });
        for member in 0..members {
            plan.at(0, Op::Boot(MemberName::new(format!("m{member}"))?));
        }
        Self::of_plan(&plan, kinds)
    }

    /// Starts a cluster with the operations of `plan` at time zero. The times of the others count from its convergence.
    #[doc(hidden)]
    pub fn of_plan(
        plan: &Plan,
        kinds: impl Fn() -> Result<ChildKinds, IdError> + 'static,
    ) -> Result<Self, KitError> {
        let mut cluster = Self::create(plan, Rc::new(kinds), Laws::new(&plan.options))?;
        cluster.settle()?;

        let mut later = plan.clone();
        later.ops.retain(|(at, _)| !at.is_zero());
        cluster.change(|world| world.take_plan(&later));
        Ok(cluster)
    }

    /// Creates a cluster whose time has not begun.
    fn create(plan: &Plan, kinds: MakeKinds, laws: Laws) -> Result<Self, KitError> {
        let runtime = runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .map_err(KitError::Runtime)?;
        let offered: BTreeSet<_> = kinds()?.names().cloned().collect();
        let handle = runtime.handle().clone();
        let metadata = MemberMetadata { kinds: offered, ..MemberMetadata::default() };
        let net = Net::new(handle.clone(), plan.options.delay);
        let began = runtime.block_on(async { Instant::now() });
        let (abort_sender, aborts) = mpsc::unbounded_channel();
        let application = Application {
            kinds,
            metadata,
            declared: Sets::new(),
            net: net.clone(),
            aborts: abort_sender,
            may_abort: true,
            runtime: handle,
            began,
        };
        let world = World::with_application(plan, application, laws);
        Ok(Self { world, runtime, net, aborts, began, wanted: BTreeSet::new(), seed: plan.seed })
    }

    /// Changes the world between two steps. Outside the runtime, tokio's clock would return the real time.
    fn change<T>(&mut self, change: impl FnOnce(&mut World) -> T) -> T {
        let _entered = self.runtime.enter();
        change(&mut self.world)
    }

    fn advance(&mut self, time: Duration) {
        let until = self.world.time() + time;
        self.runtime.block_on(run(&mut self.world, &mut self.aborts, self.began, until));
    }

    /// Returns the virtual time elapsed since the cluster started.
    pub fn now(&self) -> Duration {
        self.world.time().since(Timestamp::ZERO)
    }

    /// Advances virtual time by `time`.
    ///
    /// # Errors
    /// [`KitError::Broken`] if an invariant is violated.
    pub fn run_for(&mut self, time: Duration) -> Result<(), KitError> {
        self.advance(time);
        self.check_invariants()
    }

    /// Advances time until the cluster converges: each desired child has exactly one ready
    /// instance, on its owner, and all members list it there. Idle and paused children have none.
    ///
    /// # Errors
    /// [`KitError::Broken`] if an invariant is violated or the cluster does not converge.
    /// [`KitError::NotRunning`] if a permanent child does not run, for example because it fails.
    pub fn settle(&mut self) -> Result<(), KitError> {
        let deadline = self.world.time() + self.world.settle_timeout();
        loop {
            self.run_for(CHECK_INTERVAL)?;
            let at = self.world.time();
            let checked =
                self.world.check_converged().map_err(|broken| KitError::broken(at, broken));
            match checked.and_then(|()| self.all_run()) {
                Err(_) if at < deadline => {}
                Err(error) => return Err(self.print_failure(error)),
                Ok(()) => return Ok(()),
            }
        }
    }

    fn all_run(&self) -> Result<(), KitError> {
        let picture = self.world.picture();
        let runs = |id: &&ChildId| picture.of(id).iter().any(Instance::is_running);
        match self.wanted.iter().find(|id| !runs(id) && self.world.should_run(id)) {
            Some(id) => Err(KitError::NotRunning(id.clone())),
            None => Ok(()),
        }
    }

    /// Starts a child, or replaces it, through any live member; returns once that is accepted.
    ///
    /// # Errors
    /// [`KitError::Refused`] if the request is rejected. See also [`run_for`](Self::run_for).
    pub fn start_child(&mut self, spec: ChildSpec) -> Result<(), KitError> {
        spec.validate()?;
        let id = spec.id.clone();
        let restart = spec.restart;
        self.ask(Action::Spec(Box::new(spec), StartMode::StartOrReplace))?;
        self.wanted.remove(&id);
        if restart == Restart::Permanent {
            self.wanted.insert(id);
        }
        Ok(())
    }

    /// Terminates a child through any live member; returns once that is accepted.
    ///
    /// # Errors
    /// As [`run_for`](Self::run_for).
    pub fn terminate_child(&mut self, id: &str) -> Result<(), KitError> {
        let id = ChildId::new(id)?;
        self.ask(Action::Terminate(id.clone()))?;
        self.wanted.remove(&id);
        Ok(())
    }

    /// Pauses a member's process for `lasts`, like a suspended machine. Its children are not
    /// polled. Other members take over if the pause outlasts its lease or
    /// [`detection`](Self::detection).
    ///
    /// # Errors
    /// [`KitError::Name`] if the member name is invalid.
    pub fn pause(&mut self, member: &str, lasts: Duration) -> Result<(), KitError> {
        self.happen(Op::Pause { member: MemberName::new(member)?, lasts })
    }

    /// Returns the time that members need to detect a failed peer.
    pub const fn detection(&self) -> Duration {
        self.world.detection()
    }

    /// Returns the running members, sorted by name.
    pub fn members(&self) -> Vec<MemberName> {
        self.world.live().cloned().collect()
    }

    /// Returns the child's most recent exit reason, if it has exited.
    ///
    /// # Errors
    /// [`KitError::Name`] if the child ID is invalid.
    pub fn last_end(&self, id: &str) -> Result<Option<&str>, KitError> {
        Ok(last_error(&ChildId::new(id)?, self.trace()))
    }

    /// Ends a member's process at once, as `kill -9` does.
    ///
    /// # Errors
    /// [`KitError::Name`] if the member name is invalid.
    pub fn crash(&mut self, member: &str) -> Result<(), KitError> {
        self.happen(Op::Crash { member: MemberName::new(member)?, silent: false })
    }

    /// Starts the process of a member that is down.
    ///
    /// # Errors
    /// [`KitError::Name`] if the member name is invalid.
    pub fn boot(&mut self, member: &str) -> Result<(), KitError> {
        self.happen(Op::Boot(MemberName::new(member)?))
    }

    /// Starts draining a member: it hands its children over to other members, then leaves.
    ///
    /// # Errors
    /// [`KitError::Name`] if the member name is invalid.
    pub fn drain(&mut self, member: &str, deadline: Duration) -> Result<(), KitError> {
        self.happen(Op::Drain { member: MemberName::new(member)?, deadline })
    }

    /// Partitions the network into groups that cannot reach each other.
    ///
    /// # Errors
    /// [`KitError::Name`] if a member name is invalid.
    #[doc(alias = "partition")]
    pub fn cut(&mut self, groups: &[&[&str]]) -> Result<(), KitError> {
        let group = |names: &&[&str]| names.iter().map(|name| MemberName::new(*name)).collect();
        let groups: Result<Vec<BTreeSet<MemberName>>, IdError> = groups.iter().map(group).collect();
        self.happen(Op::Cut(groups?))
    }

    /// Heals the network partition.
    pub fn heal(&mut self) {
        self.change(|world| world.operate(Op::Heal));
    }

    /// Applies any plan operation immediately.
    ///
    /// # Errors
    /// [`KitError::Broken`] if an invariant is violated.
    pub fn happen(&mut self, op: Op) -> Result<(), KitError> {
        self.change(|world| world.operate(op));
        self.check_invariants()
    }

    /// Calls a child through the member `via` and advances time until it replies.
    ///
    /// # Errors
    /// [`KitError::Call`] if the call fails. See also [`run_for`](Self::run_for).
    pub fn call<C: Callable>(
        &mut self,
        via: &str,
        id: &str,
        request: &C::Request,
    ) -> Result<C::Reply, KitError> {
        let asker = self.asker(via)?;
        let id = ChildId::new(id)?;
        let request = request.clone();
        let call = async move { asker.call::<C>(&id, &request, REQUEST_TIMEOUT).await };
        // The call's own timeout gives the more useful error, so it must expire first.
        Ok(self.complete(call, REQUEST_TIMEOUT * 2)??)
    }

    /// Returns a handle to a member's supervisor, like the one that its children get. Await its methods in
    /// [`block_on`](Self::block_on) or [`spawn`](Self::spawn).
    ///
    /// # Errors
    /// [`KitError::Down`] if the member is not running.
    pub fn supervisor(&self, member: &str) -> Result<Supervisor<()>, KitError> {
        let name = MemberName::new(member)?;
        self.net.handles(&name).map(|(_, supervisor)| supervisor).ok_or(KitError::Down(name))
    }

    /// Advances time until `task` has finished, and returns its result.
    ///
    /// # Errors
    /// [`KitError::NoAnswer`] if the task panics or takes more than a minute of virtual time. See also
    /// [`run_for`](Self::run_for).
    pub fn block_on<T: Send + 'static>(
        &mut self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, KitError> {
        self.complete(task, REQUEST_TIMEOUT)
    }

    fn complete<T: Send + 'static>(
        &mut self,
        task: impl Future<Output = T> + Send + 'static,
        within: Duration,
    ) -> Result<T, KitError> {
        let task = self.spawn(task);
        let deadline = self.world.time() + within;
        while !task.handle.is_finished() && self.world.time() < deadline {
            self.run_for(Duration::from_millis(1))?;
        }
        self.finished(task).ok_or(KitError::NoAnswer(within))
    }

    /// Returns a member's client for calling children. Use it in a task started with
    /// [`spawn`](Self::spawn).
    ///
    /// # Errors
    /// [`KitError::Down`] if the member is not running.
    pub fn asker(&self, member: &str) -> Result<Asker, KitError> {
        let name = MemberName::new(member)?;
        self.net.handles(&name).map(|(asker, _)| asker).ok_or(KitError::Down(name))
    }

    /// Spawns a background task that runs whenever the cluster's time advances.
    pub fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Beside<T> {
        let output = Arc::new(Mutex::new(None));
        let slot = Arc::clone(&output);

        // Tokio's task code is generic over the future and its output. With one type for all
        // tasks, a test program compiles that code once instead of once for each call.
        let task: BoxFuture<'static, ()> = Box::pin(async move {
            let value = task.await;
            *slot.lock().unwrap_or_else(PoisonError::into_inner) = Some(value);
        });
        Beside { handle: self.runtime.spawn(task), output }
    }

    /// Returns a background task's result. If the task has not finished, aborts it and returns
    /// `None`.
    pub fn finished<T>(&self, task: Beside<T>) -> Option<T> {
        let Beside { handle, output } = task;
        handle.abort();
        output.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Returns the members that currently run the child, or the shard of a sharded entity.
    ///
    /// # Errors
    /// [`KitError::Name`] if the child ID is invalid.
    pub fn holders(&self, id: &str) -> Result<Vec<MemberName>, KitError> {
        let id = ChildId::new(id)?;
        let member = self.world.live().find_map(|it| self.net.handles(it));
        let id = member.map(|(_, it)| placed_child(&it, &id)).unwrap_or(id);
        Ok(self.world.picture().of(&id).iter().map(|one| one.host.clone()).collect())
    }

    /// Returns all recorded events with their timestamps.
    pub fn trace(&self) -> &[(Timestamp, Fact)] {
        self.world.trace()
    }

    fn ask(&mut self, action: Action) -> Result<(), KitError> {
        let via = MemberName::new("m0")?;
        self.change(|world| world.submit(via, action));
        let deadline = self.world.time() + REQUEST_TIMEOUT;
        while self.world.has_open_requests() {
            self.run_for(Duration::from_millis(1))?;
            if self.world.time() >= deadline {
                return Err(KitError::NoAnswer(REQUEST_TIMEOUT));
            }
        }
        match self.world.take_refusal() {
            Some(why) => Err(KitError::Refused(why)),
            None => Ok(()),
        }
    }

    fn check_invariants(&self) -> Result<(), KitError> {
        match self.world.broken() {
            Some((at, violation)) => {
                Err(self.print_failure(KitError::broken(at, violation.clone())))
            }
            None => Ok(()),
        }
    }

    /// Prints the events that led to `error` to stderr, then returns the error.
    #[expect(clippy::print_stderr, reason = "the test harness shows stderr on failure")]
    fn print_failure(&self, error: KitError) -> KitError {
        eprintln!("{}", report(self.seed, &error, self.trace()));
        error
    }
}

impl Drop for SimCluster {
    fn drop(&mut self) {
        self.net.end();
    }
}

/// A handle to a background task started with [`SimCluster::spawn`].
#[derive(Debug)]
pub struct Beside<T> {
    handle: JoinHandle<()>,
    /// Empty until the task returns.
    output: Arc<Mutex<Option<T>>>,
}

/// Runs the simulation and the real child tasks in lockstep until `until`.
async fn run(
    world: &mut World,
    aborts: &mut mpsc::UnboundedReceiver<Abort>,
    began: Instant,
    until: Timestamp,
) {
    let mut requested = Vec::new();
    loop {
        let now = Timestamp::from_start(Instant::now() - began);
        world.run_until(now.min(until));
        requested.drain(..).for_each(|it| world.abort(it));
        world.take_real();
        if now >= until || world.broken().is_some() {
            return;
        }
        let next = world.next_at().map_or(until, |at| at.min(until));
        let mut wait = pin!(tokio::time::sleep_until(began + next.since(Timestamp::ZERO)));
        poll_fn(|context| {
            let has_abort = aborts.poll_recv_many(context, &mut requested, usize::MAX).is_ready();
            if world.poll_real(context).is_ready() || has_abort {
                return Poll::Ready(());
            }
            wait.as_mut().poll(context)
        })
        .await;
    }
}
