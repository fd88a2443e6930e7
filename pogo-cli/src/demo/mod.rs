//! `pogo demo`: demonstrates failover on a local cluster.
//!
//! The `runner` module drives the cluster and emits events. This module displays them and handles
//! Ctrl-C.

mod cluster;
mod crash;
mod event;
mod in_process;
mod options;
mod processes;
mod runner;
mod screen;
mod service_report;
mod styled_line;
mod view;

use std::{io, time::Duration};

use pogo::{
    AllBackends, Backend, BackendError, Backends, SpecError, StartChildError, StartError, Stopped,
};
use tokio::{
    sync::{mpsc, watch},
    time::{MissedTickBehavior, interval},
};

pub use self::options::DemoArgs;
use self::{
    cluster::DemoCluster,
    event::Event,
    in_process::InProcessCluster,
    runner::{Plan, Runner, TimedEvent},
    screen::Screen,
    service_report::ServiceReport,
    view::{Frame, View},
};
use crate::{
    client::ClientError,
    demo_services::{self, LocalServices, ServicesError},
    interrupts::Interrupts,
    kinds::service_monitor::{Board, Service, ServiceMonitor},
    local_cluster::{Fleet, FleetError, Template, TemplateError},
    run_tracker::Ledger,
    text::without_login,
    verdict::Verdict,
};

/// An error that aborted the demo.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DemoError {
    /// The services file is unreadable or invalid. Nothing was started.
    #[error(transparent)]
    Services(#[from] ServicesError),
    /// The backend URL is invalid. Nothing was started.
    #[error("--backend")]
    Backend(#[from] BackendError),
    /// Per-agent URLs cannot be derived from the backend URL. Nothing was started.
    #[error("--backend")]
    Template(#[from] TemplateError),
    /// The flags contradict each other. Nothing was started.
    #[error("{0}")]
    Flags(&'static str),
    /// A member did not start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// A member stopped unexpectedly.
    #[error(transparent)]
    Stopped(#[from] Stopped),
    /// A child's spec is invalid.
    #[error(transparent)]
    Spec(#[from] SpecError),
    /// The children were not accepted.
    #[error(transparent)]
    Child(#[from] StartChildError),
    /// Starting or controlling an agent process failed.
    #[error(transparent)]
    Fleet(#[from] FleetError),
    /// An HTTP request to an agent failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// Some children did not start in time.
    #[error("only {running} of {children} children are running after 30 s")]
    NotRunning {
        /// The number of running children.
        running: usize,
        /// The number of requested children.
        children: usize,
    },
    /// No member is running.
    #[error("no member is running")]
    NoMember,
    /// A second signal interrupted the shutdown.
    #[error("interrupted by a signal")]
    Interrupted,
    /// A local I/O operation failed.
    #[error(transparent)]
    System(#[from] io::Error),
}

impl DemoError {
    /// Returns whether this is a usage error, such as an invalid option or input file.
    pub const fn is_usage(&self) -> bool {
        matches!(self, Self::Services(_) | Self::Backend(_) | Self::Template(_) | Self::Flags(_))
    }
}

/// The minimum interval between kills. If a member dies within one second of starting a child, the
/// crash is attributed to that child (R11), so faster kills would quarantine healthy children.
const MIN_KILL_INTERVAL: Duration = Duration::from_secs(2);

const FRAME: Duration = Duration::from_millis(200);

/// Runs the demo and prints its progress to stdout.
///
/// # Errors
/// Returns [`DemoError`] if the options are invalid or the cluster fails. Nothing is left running.
pub async fn run(args: DemoArgs) -> Result<Verdict, DemoError> {
    let kill_every = Some(args.kill_every).filter(|every| !every.is_zero());
    check_kills(args.nodes, kill_every)?;
    let mode = Mode::of(&args.backend)?;
    let (services, local) = open_services(&args).await?;
    let plan = Plan {
        backend: without_login(&args.backend),
        members: (1..=args.nodes).map(|number| format!("pogo-{number}")).collect(),
        children: args.children.map_or(services.len(), usize::from),
        services,
        kill_every,
        lasts: args.lasts,
    };
    let verdict = match mode {
        Mode::InProcess(backend) => {
            let monitor = ServiceMonitor::default();
            let ledger = monitor.ledger.clone();
            let board = Some(monitor.board.clone());
            run_with(plan, InProcessCluster::new(backend, monitor), ledger, board, args.json).await
        }
        Mode::Processes(template) => {
            let ledger = Ledger::default();
            let fleet = Fleet::new(template, ledger.clone())?;
            run_with(plan, fleet, ledger, None, args.json).await
        }
    };
    drop(local);
    verdict
}

/// Whether the members run in this process or as separate processes.
enum Mode {
    InProcess(Backend),
    Processes(Template),
}

impl Mode {
    fn of(url: &str) -> Result<Self, DemoError> {
        let backend = AllBackends::open(url)?;
        if url.starts_with("memory://") {
            Ok(Self::InProcess(backend))
        } else {
            Ok(Self::Processes(Template::new(url)?))
        }
    }
}

async fn run_with(
    plan: Plan,
    cluster: impl DemoCluster,
    ledger: Ledger,
    board: Option<Board>,
    json: bool,
) -> Result<Verdict, DemoError> {
    let ui = Ui::new(&plan, &ledger, board.as_ref(), json)?;
    let (emit, events) = mpsc::unbounded_channel();
    ui.show(Runner::new(plan, cluster, ledger, board, emit), events).await
}

fn check_kills(nodes: u16, kill_every: Option<Duration>) -> Result<(), DemoError> {
    match kill_every {
        Some(_) if nodes == 1 => Err(DemoError::Flags(
            "failover needs a second member: use --kill-every 0, or --nodes 2 or more",
        )),
        Some(every) if every < MIN_KILL_INTERVAL => Err(DemoError::Flags(
            "--kill-every must be 0 or at least 2s: with faster kills, starting children are blamed for the crashes and quarantined",
        )),
        _ => Ok(()),
    }
}

/// Reads the `--services` file, or starts local services. Local services stop when the second
/// return value is dropped.
async fn open_services(
    args: &DemoArgs,
) -> Result<(Vec<Service>, Option<LocalServices>), DemoError> {
    let monitors = args.children.map_or(usize::MAX, usize::from);
    if let Some(path) = &args.services {
        let mut services = demo_services::read(path)?;
        services.truncate(monitors);
        return Ok((services, None));
    }
    let local = LocalServices::open(probe_interval(args.children.map_or(0, usize::from))).await?;
    let services = local.services().iter().take(monitors).cloned().collect();
    Ok((services, Some(local)))
}

/// Returns the probe interval: one second, or longer to stay within 500 probes per second in total.
fn probe_interval(monitors: usize) -> Duration {
    Duration::from_millis(2)
        .saturating_mul(u32::try_from(monitors).unwrap_or(u32::MAX))
        .max(Duration::from_secs(1))
}

/// The demo's display state and output.
#[derive(Debug)]
struct Ui {
    screen: Screen,
    view: View,
    ledger: Ledger,
    board: Option<Board>,
    services: Vec<Service>,
    children: usize,
    verdict: Verdict,
}

impl Ui {
    fn new(
        plan: &Plan,
        ledger: &Ledger,
        board: Option<&Board>,
        json: bool,
    ) -> Result<Self, DemoError> {
        let title =
            format!("{} members, {} children, {}", plan.members.len(), plan.children, plan.backend);
        Ok(Self {
            screen: Screen::open(json)?,
            view: View::new(title, plan.members.clone()),
            ledger: ledger.clone(),
            board: board.cloned(),
            services: plan.services.clone(),
            children: plan.children,
            verdict: Verdict::Broken,
        })
    }

    async fn show(
        mut self,
        runner: Runner<impl DemoCluster>,
        mut events: mpsc::UnboundedReceiver<TimedEvent>,
    ) -> Result<Verdict, DemoError> {
        let stop = watch::Sender::new(false);
        let mut plan = std::pin::pin!(runner.run(stop.subscribe()));
        let mut interrupts = Interrupts::listen()?;
        let mut frames = interval(FRAME);
        frames.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let outcome = loop {
            tokio::select! {
                outcome = &mut plan => break outcome,
                Some((at, event)) = events.recv() => self.emit(at, &event)?,
                _ = frames.tick() => self.draw()?,
                () = interrupts.next() => {
                    if stop.send_replace(true) {
                        return Err(DemoError::Interrupted);
                    }
                }
            }
        };
        self.screen = self.screen.close();
        while let Ok((at, event)) = events.try_recv() {
            self.emit(at, &event)?;
        }
        outcome.map(|()| self.verdict)
    }

    fn emit(&mut self, at: Duration, event: &Event) -> io::Result<()> {
        if let Event::Summary(summary) = event
            && summary.is_clean()
        {
            self.verdict = Verdict::Kept;
        }
        self.view.observe(at, event);
        self.screen.emit(at, event)
    }

    fn draw(&self) -> io::Result<()> {
        self.screen.draw(&self.view, || Frame {
            at: self.ledger.now(),
            children: self.children,
            by_member: self.ledger.by_member(),
            duplicates: self.ledger.overlaps(),
            services: self.board.as_ref().map(|board| ServiceReport::all(&self.services, board)),
        })
    }
}
