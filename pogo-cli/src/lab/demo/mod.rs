//! `pogo demo`: demonstrates failover on a local cluster.
//!
//! The `runner` module drives the cluster and emits events. Its workload is `monitors` or `wallets`.
//! This module displays the events and handles Ctrl-C.

mod cluster;
mod crash;
mod event;
mod in_process;
mod monitors;
mod options;
mod processes;
mod runner;
mod screen;
mod service_report;
mod styled_line;
mod view;
mod wallets;
mod workload;

use std::{
    io,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use pogo::{
    StartError, Stopped,
    backend::{AllBackends, Backend, Backends},
    error::{BackendError, SpecError, StartChildError},
};
use tokio::{
    sync::{mpsc, watch},
    time::{MissedTickBehavior, interval},
};

pub(crate) use self::options::DemoArgs;
use self::{
    cluster::DemoCluster,
    event::Event,
    in_process::InProcessCluster,
    monitors::{MonitorSettings, Monitors},
    runner::{Plan, Runner},
    screen::Screen,
    view::{Frame, View},
    wallets::{Scoreboard, Wallets},
    workload::Workload,
};
use super::local_cluster::{Fleet, FleetError, Template, TemplateError};
use crate::{
    client::ClientError,
    demo_services::{self, LocalServices, ServicesError},
    interrupts::Interrupts,
    kinds::service_monitor::{Service, ServiceMonitor},
    run_tracker::Ledger,
    text::without_login,
    verdict::Verdict,
};

/// An error that aborted the demo.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DemoError {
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
    /// The wallets could not be created.
    #[error("cannot open the wallets: {reason}")]
    Wallets {
        /// A description of the failure.
        reason: String,
    },
}

impl DemoError {
    /// Returns whether this is a usage error, such as an invalid option or input file.
    pub(crate) const fn is_usage(&self) -> bool {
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
pub(crate) async fn run(args: DemoArgs) -> Result<Verdict, DemoError> {
    if args.wallets {
        Box::pin(run_wallets(&args)).await
    } else {
        Box::pin(run_monitors(&args)).await
    }
}

async fn run_monitors(args: &DemoArgs) -> Result<Verdict, DemoError> {
    check_kills(args.nodes, args.kill_interval())?;
    let mode = Mode::of(&args.backend)?;
    let (services, local) = open_services(args).await?;
    let plan = plan(args, services.len());
    let children = plan.children;
    let monitor = ServiceMonitor::default();
    let ledger = monitor.ledger.clone();
    let board = matches!(mode, Mode::InProcess(_)).then(|| monitor.board.clone());
    let settings = MonitorSettings { services, ledger: ledger.clone(), board };
    let frame = || settings.frame(children);
    let ui = Ui::new(&plan, "children", &frame, args.json)?;
    let verdict = match mode {
        Mode::InProcess(backend) => {
            let cluster = InProcessCluster::new(backend, monitor);
            ui.show::<_, Monitors>(plan, cluster, ledger, settings.clone()).await
        }
        Mode::Processes(template) => {
            let fleet = Fleet::new(template, ledger.clone())?;
            ui.show::<_, Monitors>(plan, fleet, ledger, settings.clone()).await
        }
    };
    drop(local);
    verdict
}

async fn run_wallets(args: &DemoArgs) -> Result<Verdict, DemoError> {
    let plan = plan(args, wallets::DEFAULT_COUNT);
    wallets::check_plan(&plan)?;
    check_kills(args.nodes, plan.kill_every)?;
    AllBackends::open(&args.backend)?;
    // The wallets of an earlier demo in the same store would change the total.
    let run_id = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    let template = Template::new(&args.backend)?.apart(&run_id.to_string());
    let ledger = Ledger::default();
    let fleet = Fleet::new(template, ledger.clone())?.with_wallets(args.nodes);
    let scoreboard = Scoreboard::new(plan.children);
    let frame = || scoreboard.frame(ledger.now());
    let ui = Ui::new(&plan, "wallets", &frame, args.json)?;
    ui.show::<_, Wallets>(plan, fleet, ledger.clone(), scoreboard.clone()).await
}

fn plan(args: &DemoArgs, default_children: usize) -> Plan {
    Plan {
        backend: without_login(&args.backend),
        members: (1..=args.nodes).map(|number| format!("pogo-{number}")).collect(),
        children: args.children.map_or(default_children, usize::from),
        kill_every: args.kill_interval(),
        lasts: args.lasts,
    }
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
struct Ui<'a> {
    screen: Screen,
    view: View,
    /// Samples the values for a redraw.
    frame: &'a (dyn Fn() -> Frame + Sync),
    verdict: Verdict,
}

impl<'a> Ui<'a> {
    /// Opens the screen. The title calls the children `noun`.
    fn new(
        plan: &Plan,
        noun: &str,
        frame: &'a (dyn Fn() -> Frame + Sync),
        json: bool,
    ) -> Result<Self, DemoError> {
        let title =
            format!("{} members, {} {noun}, {}", plan.members.len(), plan.children, plan.backend);
        Ok(Self {
            screen: Screen::open(json)?,
            view: View::new(title, plan.members.clone()),
            frame,
            verdict: Verdict::Broken,
        })
    }

    async fn show<C: DemoCluster, W: Workload<C>>(
        mut self,
        plan: Plan,
        cluster: C,
        ledger: Ledger,
        settings: W::Settings,
    ) -> Result<Verdict, DemoError> {
        let (emit, mut events) = mpsc::unbounded_channel();
        let runner = Runner::new(plan, cluster, ledger, emit);
        let stop = watch::Sender::new(false);
        let mut plan = std::pin::pin!(runner.run::<W>(settings, stop.subscribe()));
        let mut interrupts = Interrupts::listen()?;
        let mut frames = interval(FRAME);
        frames.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let outcome = loop {
            tokio::select! {
                outcome = &mut plan => break outcome,
                Some((at, event)) = events.recv() => self.emit(at, &event)?,
                _ = frames.tick() => self.screen.draw(&self.view, self.frame)?,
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
        if event.is_clean_summary() {
            self.verdict = Verdict::Kept;
        }
        self.view.observe(at, event);
        self.screen.emit(at, event)
    }
}
