//! Starts the driver thread, which joins the cluster and runs until the member has left (R24).

use std::{
    io,
    sync::{Arc, Once},
    thread,
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::{
    runtime::{self, Handle},
    sync::{mpsc, oneshot},
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    assembly::{Member, Parts, assemble},
    dropped_runs::DroppedRuns,
    event_loop::Driver,
    monitoring::{
        problem_log::ProblemLog, slow_failover::SlowFailover, story::Story, wait_log::WaitLog,
        watchdog::Watchdog,
    },
    quorum_fences::QuorumFences,
    requirements::Requirements,
    run_table::RunTable,
    session::{Joiner, SessionManager},
};
use crate::{
    LOG,
    id::BootId,
    invisible::Escaped,
    membership::{Backoff, Role, Session},
    memory,
    node::{Config, Node, Reply, Request, StartChildError, StartMode},
    random::Rng,
    runtime::{
        calls::timer::CallTimer,
        child::kinds::Kinds,
        error::StartError,
        handle::{declared::DeclaredSet, process_exit::DriverThread, supervisor::Inner},
        messages::command::Command,
        operations::shards,
        primitives::{clock::MemberClock, fifo_watch},
    },
    spec::ChildSpec,
    time::Clock,
};

/// Time allowed for the backend to send its last messages at shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The validated settings for starting a supervisor.
pub(in crate::runtime) struct Plan {
    pub(in crate::runtime) joiner: Joiner,
    pub(in crate::runtime) requirements: Requirements,
    pub(in crate::runtime) config: Config,
    pub(in crate::runtime) kinds: Kinds,
    pub(in crate::runtime) children: Vec<ChildSpec>,
    pub(in crate::runtime) sets: Vec<Arc<DeclaredSet>>,
    pub(in crate::runtime) clock: Arc<dyn Clock>,
    /// The runtime on which children are spawned.
    pub(in crate::runtime) runtime: Handle,
    pub(in crate::runtime) abort_past_deadline: bool,
}

/// The channel that returns the startup result to the builder.
type Report = oneshot::Sender<Result<Inner, StartError>>;

/// Starts the thread and waits for the join.
pub(in crate::runtime) async fn launch(plan: Plan) -> Result<Inner, StartError> {
    warn_where_panics_abort();
    let (report, started) = oneshot::channel();
    thread::Builder::new()
        .name("pogo-driver".to_owned())
        .spawn(move || drive(plan, report))
        .map_err(|source| StartError::System { what: "a thread", source })?;
    started.await.unwrap_or_else(|_| {
        let source = io::Error::other("it panicked during the join");
        Err(StartError::System { what: "the driver's thread", source })
    })
}

/// Joins on the current runtime, and returns the driver as a future. `clock` and `seed` replace the system's.
pub(in crate::runtime) async fn launch_in_virtual_time(
    mut plan: Plan,
    clock: Arc<dyn Clock>,
    seed: u64,
) -> Result<(Inner, BoxFuture<'static, ()>), StartError> {
    let mut rng = Rng::new(seed);
    plan.joiner.join.boot =
        BootId::from_random(u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64()));
    plan.joiner.seed = rng.next_u64();
    plan.joiner.join.clock = Arc::clone(&clock);
    plan.clock = Arc::clone(&clock);

    let session = plan.requirements.join(&mut plan.joiner).await?;
    let (driver, inner) = new_driver(plan, session, Some(MemberClock(clock)));
    Ok((inner, driver.run().map(drop).boxed()))
}

fn drive(plan: Plan, report: Report) {
    match runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => {
            let ended = runtime.block_on(serve(plan, report));
            drop(runtime);
            // Drop this last, because `shutdown` returns as soon as it is dropped.
            drop(ended);
        }
        Err(source) => {
            drop(report.send(Err(StartError::System { what: "a runtime", source })));
        }
    }
}

async fn serve(mut plan: Plan, mut report: Report) -> Option<fifo_watch::Sender<bool>> {
    let joined = tokio::select! {
        joined = plan.requirements.join(&mut plan.joiner) => joined,
        () = report.closed() => return None,
    };
    let membership = Arc::clone(&plan.joiner.membership);
    let (driver, mut inner) = match joined {
        Ok(session) => new_driver(plan, session, None),
        Err(error) => {
            drop(report.send(Err(error)));
            return None;
        }
    };

    // An in-memory cluster ends with the process, so no other member would benefit from a wait.
    if membership.name() != memory::NAME {
        inner.awaited_driver = Some(DriverThread::new(inner.ready.clone()));
    }

    // If the caller stopped waiting, this drops the only handle and the driver leaves immediately.
    drop(report.send(Ok(inner)));
    let ended = Box::pin(driver.run()).await;
    let _flushed = timeout(FLUSH_TIMEOUT, membership.flush()).await;
    Some(ended)
}

fn new_driver(
    mut plan: Plan,
    session: Session,
    virtual_clock: Option<MemberClock>,
) -> (Driver, Inner) {
    let me = session.me.clone();
    let seed = plan.joiner.seed;
    let (command_sender, commands) = mpsc::unbounded_channel();
    let (notice_sender, notices) = mpsc::unbounded_channel();

    // A start in virtual time makes no checks.
    plan.config.awaits_checks = virtual_clock.is_none() && may_be_refused(&plan, &session);
    let initial_children = submit_or_defer_initial(&mut plan, &command_sender);

    let runs = RunTable::new(plan.kinds.clone(), plan.runtime.clone(), notice_sender)
        .simulated(virtual_clock.is_some())
        .abort_past_deadline(plan.abort_past_deadline);
    let capabilities = plan.joiner.membership.capabilities();

    let is_simulated = virtual_clock.is_some();
    let parts = Parts {
        commands: command_sender,
        sets: plan.sets.into_iter().map(|set| (set, seed)).collect(),
        clock: virtual_clock,
        call_timer: if is_simulated { CallTimer::by(plan.runtime) } else { CallTimer::default() },
        scope: Some(plan.joiner.join.scope.clone()),
        drain_timeout: capabilities.drain_timeout,
        background: Handle::current(),
    };
    let Member { supervisor, dispatcher, call_port } = assemble(&runs, parts);

    let mut inner = Inner::clone(&supervisor.inner);
    inner.detached = Some(Arc::clone(&supervisor.inner));

    let mut runs = runs.with_supervisor(supervisor);
    if session.records.rows().is_some() {
        plan.config.sharded_kinds = inner.kinds.sharded().map(|(kind, _)| kind.clone()).collect();
        runs.use_rows(me.name.clone(), shards::count_on(plan.joiner.membership.name()), seed);
    }

    let driver = Driver {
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
        lacks_listener: false,
        call_port,
        initial_children,
        problems: ProblemLog::default(),
    };
    (driver, inner)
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
