//! Starts the driver thread, which joins the cluster and runs until the member has left (R24).

use std::{
    io,
    sync::{Arc, Once},
    thread,
    time::Duration,
};

use futures_util::{
    FutureExt,
    future::{self, BoxFuture, LocalBoxFuture},
};
use pogo_core::{
    id::BootId,
    invisible::Escaped,
    membership::{Backoff, Role, Session},
    node::{Config, Node, Reply, Request, StartChildError, StartMode},
    random::Rng,
    spec::ChildSpec,
    time::Clock,
};
use pogo_membership_memory as memory;
use tokio::{
    runtime::{self, Handle},
    sync::{mpsc, oneshot, watch},
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    assembly::{Member, Parts, assemble},
    dispatcher::Dispatcher,
    dropped_runs::DroppedRuns,
    event_loop::{Driver, HeldRequests},
    monitoring::{
        freezes::Freezes, problem_log::ProblemLog, slow_failover::SlowFailover, story::Story,
        wait_log::WaitLog, watchdog::Watchdog,
    },
    process_abort::{AbortPolicy, DeadlineWatch},
    quorum_fences::QuorumFences,
    requirements::Requirements,
    run_table::RunTable,
    session::{Joiner, SessionManager},
};
use crate::{
    LOG,
    calls::timer::CallTimer,
    child::kinds::Kinds,
    error::StartError,
    handle::{
        declared::DeclaredSet, process_exit::DriverThread, stop_signal::forward_stop_signal,
        supervisor::Inner,
    },
    messages::{command::Command, notice::Notice},
    operations::{reachability::CallPort, shards},
    primitives::{clock::MemberClock, fifo_watch},
};

/// Time allowed for the backend to send its last messages at shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The validated settings for starting a supervisor.
pub(crate) struct Plan {
    pub(crate) joiner: Joiner,
    pub(crate) requirements: Requirements,
    pub(crate) config: Config,
    pub(crate) kinds: Kinds,
    pub(crate) children: Vec<ChildSpec>,
    pub(crate) sets: Vec<Arc<DeclaredSet>>,
    pub(crate) clock: Arc<dyn Clock>,
    /// The runtime on which children are spawned.
    pub(crate) runtime: Handle,
    pub(crate) abort_policy: AbortPolicy,
    /// Runs beside the join. If it finishes first, the start returns without a session, or with the error.
    pub(crate) preflight: Option<BoxFuture<'static, Result<(), StartError>>>,
    /// If this is set, the thread installs the signal handlers, and cancels it at a stop signal.
    pub(crate) stop_request: Option<CancellationToken>,
}

/// A member's handle. If the member has not joined yet, the receiver resolves once it has.
type Launched = (Inner, Option<oneshot::Receiver<()>>);

/// The channel that returns the startup result to the builder.
type Report = oneshot::Sender<Result<Launched, StartError>>;

/// Starts the thread and waits for the join or the [preflight](Plan::preflight).
pub(crate) async fn launch(plan: Plan) -> Result<Launched, StartError> {
    warn_where_panics_abort();
    let deadlines = DeadlineWatch::start(plan.abort_policy)
        .map_err(|source| StartError::System { what: "a thread", source })?;

    let (report, started) = oneshot::channel();
    thread::Builder::new()
        .name("pogo-driver".to_owned())
        .spawn(move || drive(plan, deadlines, report))
        .map_err(|source| StartError::System { what: "a thread", source })?;
    started.await.unwrap_or_else(|_| {
        let source = io::Error::other("it panicked during the join");
        Err(StartError::System { what: "the driver's thread", source })
    })
}

/// Joins on the current runtime, and returns the driver as a future. `clock` and `seed` replace the system's.
pub(crate) async fn launch_in_virtual_time(
    mut plan: Plan,
    clock: Arc<dyn Clock>,
    seed: u64,
) -> Result<(Inner, BoxFuture<'static, ()>), StartError> {
    let mut rng = Rng::new(seed);
    plan.joiner.join.boot =
        BootId::from_random(u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64()));
    plan.joiner.seed = rng.next_u64();

    // A simulated start makes no checks.
    join_without_thread(plan, clock, |_, _| false).await
}

/// Like [`launch`], but the driver is a task of the current runtime, so that a paused clock cannot advance while it has work.
pub(crate) async fn launch_on_current_runtime(
    plan: Plan,
    clock: Arc<dyn Clock>,
) -> Result<Launched, StartError> {
    let (inner, driver) = Box::pin(join_without_thread(plan, clock, may_be_refused)).await?;
    tokio::spawn(driver);
    Ok((inner, None))
}

async fn join_without_thread(
    mut plan: Plan,
    clock: Arc<dyn Clock>,
    awaits_checks: fn(&Plan, &Session) -> bool,
) -> Result<(Inner, BoxFuture<'static, ()>), StartError> {
    plan.joiner.join.clock = Arc::clone(&clock);
    plan.clock = Arc::clone(&clock);

    let session = plan.requirements.join(&mut plan.joiner).await?;
    let awaits_checks = awaits_checks(&plan, &session);
    let (unjoined, inner) =
        Unjoined::new(plan, DeadlineWatch::default(), awaits_checks, Some(MemberClock(clock)));
    Ok((inner, unjoined.into_driver(session).run().map(drop).boxed()))
}

fn drive(plan: Plan, deadlines: DeadlineWatch, report: Report) {
    match runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => {
            let ended = runtime.block_on(serve(plan, deadlines, report));
            drop(runtime);
            // Drop this last, because `shutdown` returns as soon as it is dropped.
            drop(ended);
        }
        Err(source) => {
            drop(report.send(Err(StartError::System { what: "a runtime", source })));
        }
    }
}

async fn serve(
    mut plan: Plan,
    deadlines: DeadlineWatch,
    mut report: Report,
) -> Option<fifo_watch::Sender<bool>> {
    let membership = Arc::clone(&plan.joiner.membership);
    let stop_request = plan.stop_request.clone();
    let preflight = plan.preflight.take().unwrap_or_else(|| future::pending().boxed());
    if let Some(request) = &stop_request {
        forward_stop_signal(request.clone());
    }

    let mut joining = first_join(&mut plan);
    let interrupted = stop_request.unwrap_or_default();
    let outcome = tokio::select! {
        biased;
        () = interrupted.cancelled() => Err(StartError::Interrupted),
        joined = &mut joining => joined.map(Some),
        checked = preflight => checked.map(|()| None),
        () = report.closed() => return None,
    };
    let joined = match outcome {
        Ok(joined) => joined,
        Err(error) => {
            drop(report.send(Err(error)));
            return None;
        }
    };

    let awaits_checks = joined.as_ref().is_none_or(|(session, _)| may_be_refused(&plan, session));
    let (mut unjoined, mut inner) = Unjoined::new(plan, deadlines, awaits_checks, None);
    // An in-memory cluster ends with the process, so no other member would benefit from a wait.
    if membership.name() != memory::NAME {
        inner.awaited_driver = Some(DriverThread::new(inner.ready.clone()));
    }

    // If the caller stopped waiting, the report drops the only handle and the driver leaves immediately.
    let driver = if let Some((session, joiner)) = joined {
        unjoined.plan.joiner = joiner;
        let driver = unjoined.into_driver(session);
        drop(report.send(Ok((inner, None))));
        driver
    } else {
        let (has_joined, joined) = oneshot::channel();
        let held = unjoined.anticipate();
        drop(report.send(Ok((inner, Some(joined)))));

        let Some(session) = unjoined.wait(joining, held).await else {
            return Some(unjoined.dispatcher.ready);
        };
        let driver = unjoined.into_driver(session);
        let _sent = has_joined.send(());
        driver
    };

    let ended = Box::pin(driver.run()).await;
    let _flushed = timeout(FLUSH_TIMEOUT, membership.flush()).await;
    Some(ended)
}

/// The first join. It also returns the joiner, whose name it may have changed.
type FirstJoin = LocalBoxFuture<'static, Result<(Session, Joiner), StartError>>;

fn first_join(plan: &mut Plan) -> FirstJoin {
    let mut requirements = std::mem::take(&mut plan.requirements);
    let mut joiner = plan.joiner.clone();
    Box::pin(async move {
        let session = requirements.join(&mut joiner).await?;
        Ok((session, joiner))
    })
}

/// The parts of a driver that need no session.
struct Unjoined {
    plan: Plan,
    runs: RunTable,
    dispatcher: Dispatcher,
    commands: mpsc::UnboundedReceiver<Command>,
    held: Option<HeldRequests>,
    notices: mpsc::UnboundedReceiver<Notice>,
    call_port: watch::Sender<CallPort>,
    initial_children: Option<BoxFuture<'static, ()>>,
}

impl Unjoined {
    fn new(
        mut plan: Plan,
        deadlines: DeadlineWatch,
        awaits_checks: bool,
        virtual_clock: Option<MemberClock>,
    ) -> (Self, Inner) {
        let seed = plan.joiner.seed;
        let (command_sender, commands) = mpsc::unbounded_channel();
        let (notice_sender, notices) = mpsc::unbounded_channel();

        plan.config.awaits_checks = awaits_checks;
        let initial_children = submit_or_defer_initial(&mut plan, &command_sender);

        let is_simulated = virtual_clock.is_some();
        let runs = RunTable::new(plan.kinds.clone(), plan.runtime.clone(), notice_sender)
            .simulated(is_simulated)
            .watched_by(deadlines);

        let parts = Parts {
            commands: command_sender,
            sets: plan.sets.iter().map(|set| (Arc::clone(set), seed)).collect(),
            clock: virtual_clock,
            call_timer: if is_simulated {
                CallTimer::by(plan.runtime.clone())
            } else {
                CallTimer::default()
            },
            scope: Some(plan.joiner.join.scope.clone()),
            drain_timeout: plan.joiner.membership.capabilities().drain_timeout,
            background: Handle::current(),
        };
        let Member { supervisor, dispatcher, call_port } = assemble(&runs, parts);

        let mut inner = Inner::clone(&supervisor.inner);
        inner.detached = Some(Arc::clone(&supervisor.inner));
        if let Some(request) = plan.stop_request.take() {
            inner.facts.start.stop_request.get_or_init(|| request);
        }

        let runs = runs.with_supervisor(supervisor);
        let unjoined = Self {
            plan,
            runs,
            dispatcher,
            commands,
            held: None,
            notices,
            call_port,
            initial_children,
        };
        (unjoined, inner)
    }

    /// Gives the handles what they would otherwise learn from the join, and delays their calls.
    fn anticipate(&self) -> HeldRequests {
        let Joiner { membership, join, .. } = &self.plan.joiner;
        let capabilities = membership.capabilities();
        if capabilities.rows {
            self.runs.expect_rows(shards::count_on(membership.name()));
        }

        self.dispatcher.facts.anticipate(join.boot, capabilities);
        HeldRequests { commands: Vec::new(), _calls: self.dispatcher.router.delay_until_joined() }
    }

    /// Holds the commands of the handles until the join has ended. Returns `None` after a failure or a shutdown.
    async fn wait(&mut self, mut joining: FirstJoin, mut held: HeldRequests) -> Option<Session> {
        let outcome = loop {
            tokio::select! {
                biased;
                outcome = &mut joining => break outcome,
                command = self.commands.recv() => match command {
                    None | Some(Command::Shutdown) => return None,
                    Some(command) => held.commands.push(command),
                },
            }
        };

        let start = &self.dispatcher.facts.start;
        let (session, joiner) = outcome.map_err(|error| start.refuse(error)).ok()?;
        self.held = Some(held);
        self.plan.joiner = joiner;
        Some(session)
    }

    fn into_driver(self, session: Session) -> Driver {
        let Self {
            mut plan,
            mut runs,
            dispatcher,
            commands,
            held,
            notices,
            call_port,
            initial_children,
        } = self;
        let me = session.me.clone();
        let seed = plan.joiner.seed;
        let capabilities = plan.joiner.membership.capabilities();

        if session.records.rows().is_some() {
            plan.config.sharded_kinds =
                plan.kinds.sharded().map(|(kind, _)| kind.clone()).collect();
            runs.use_rows(me.name.clone(), shards::count_on(plan.joiner.membership.name()), seed);
        }

        Driver {
            node: Node::new(plan.config, plan.joiner.join.boot, seed, plan.clock.now()),
            quorums: QuorumFences::new(Arc::clone(&plan.clock)),
            clock: plan.clock,
            rng: Rng::new(seed),
            slow_failover: SlowFailover::new(&capabilities),
            capabilities,
            me,
            sessions: SessionManager::new(plan.joiner, session),
            runs,
            listener: None,
            leaving: JoinSet::new(),
            notices,
            dropped_runs: DroppedRuns::default(),
            commands,
            dispatcher,
            waits: WaitLog::default(),
            story: Story::default(),
            watchdog: Watchdog::default(),
            freezes: Freezes::default(),
            lacks_listener: false,
            call_port,
            initial_children,
            held,
            problems: ProblemLog::default(),
        }
    }
}

/// Submits the initial children. If the member may still be refused, returns the future that does so instead.
fn submit_or_defer_initial(
    plan: &mut Plan,
    commands: &mpsc::UnboundedSender<Command>,
) -> Option<BoxFuture<'static, ()>> {
    if plan.children.is_empty() {
        return None;
    }

    let children = std::mem::take(&mut plan.children);
    let submission = put_initial(commands.downgrade(), children, plan.joiner.seed);
    if plan.config.awaits_checks {
        return Some(submission.boxed());
    }

    tokio::spawn(submission);
    None
}

/// Returns whether `Builder::start` can still refuse a member that has joined. It checks the releases of other processes,
/// non-voters, clients and the homes of entities.
fn may_be_refused(plan: &Plan, session: &Session) -> bool {
    plan.joiner.membership.name() != memory::NAME
        || plan.config.metadata.role() != Role::Voter
        || (session.records.rows().is_some() && !plan.config.entities.is_empty())
}

/// Submits the initial children (R20), retrying after transient backend errors.
async fn put_initial(
    commands: mpsc::WeakUnboundedSender<Command>,
    mut specs: Vec<ChildSpec>,
    seed: u64,
) {
    let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));
    loop {
        let request = Request::Start {
            specs: specs.clone(),
            mode: StartMode::Initial,
            all_or_nothing: false,
        };
        let (reply, answer) = oneshot::channel();
        let sent = commands.upgrade().map(|sender| sender.send(Command::Client(request, reply)));
        let (Some(Ok(())), Ok(Reply::Started(results))) = (sent, answer.await) else { return };
        let outcomes = specs.into_iter().zip(results);
        specs =
            outcomes.filter_map(|(spec, result)| try_again(spec, result.as_ref().err()?)).collect();
        if specs.is_empty() {
            return;
        }
        sleep(backoff.next_delay(seed)).await;
    }
}

fn try_again(spec: ChildSpec, error: &StartChildError) -> Option<ChildSpec> {
    tracing::warn!(target: LOG, child = %Escaped(&spec.id), %error, "initial child was not accepted");
    matches!(error, StartChildError::Request(request) if request.is_retryable()).then_some(spec)
}

/// Warns once if built with `panic = "abort"`, because a child's panic cannot be caught then.
fn warn_where_panics_abort() {
    static WARNED: Once = Once::new();
    if cfg!(panic = "abort") {
        WARNED.call_once(|| {
            tracing::warn!(
                target: LOG,
                "built with panic = \"abort\": a child's panic ends the process"
            );
        });
    }
}
