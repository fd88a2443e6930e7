//! `pogo bench`: benchmarks a cluster of local processes and checks for lost or duplicate children.

mod entities;
mod options;
#[cfg(any(feature = "etcd", feature = "redis"))]
mod plain_writes;
mod report;
mod rolling;
#[cfg(feature = "postgres")]
mod sharded;
mod traffic;
mod trial;
mod wallets;

use std::{
    io,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use pogo::{
    backend::{AllBackends, Backends, placement::MaxLoad},
    error::{BackendError, IdError, SpecError},
};
use pogo_core::membership::MembershipError;

pub(crate) use self::options::{BenchArgs, Scenario};
use self::{
    report::{Printer, Row},
    traffic::Meter,
    trial::Plan,
};
use super::local_cluster::{FleetError, Template, TemplateError, with_calls};
use crate::{client::ClientError, interrupts::Interrupts, verdict::Verdict};

/// An error that aborted a benchmark.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BenchError {
    /// The backend URL is invalid. Nothing was started.
    #[error("--backend")]
    Backend(#[from] BackendError),
    /// Per-agent URLs cannot be derived from the backend URL. Nothing was started.
    #[error("--backend")]
    Template(#[from] TemplateError),
    /// This system cannot freeze a process. Nothing was started.
    #[error("--scenario heal freezes a process, which needs Unix")]
    Heal,
    /// The children of a frozen agent were not started elsewhere.
    #[error("the children of the frozen agent {name} did not fail over within 60 s")]
    NotTakenOver {
        /// The name of the frozen agent.
        name: String,
    },
    /// Too few agents for the scenario.
    #[error("--scenario {scenario} needs --nodes {least} or more")]
    Nodes {
        /// The selected scenario.
        scenario: Scenario,
        /// The minimum number of agents.
        least: u16,
    },
    /// The scenario needs at least one child.
    #[error("--scenario {scenario} needs --children 1 or more")]
    Children {
        /// The selected scenario.
        scenario: Scenario,
    },
    /// The children of the scenario have no state.
    #[error("--state-bytes needs --scenario rolling or entities")]
    Stateless,
    /// The `--for` duration is too short to measure.
    #[error("--for must be at least 1s")]
    Looks,
    /// Starting or controlling an agent process failed.
    #[error(transparent)]
    Fleet(#[from] FleetError),
    /// An HTTP request to an agent failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A child's spec is invalid.
    #[error(transparent)]
    Spec(#[from] SpecError),
    /// A name is invalid.
    #[error(transparent)]
    Id(#[from] IdError),
    /// Some children did not start in time.
    #[error("only {running} of {children} children are running after 60 s")]
    NotRunning {
        /// The number of running children.
        running: usize,
        /// The number of requested children.
        children: usize,
    },
    /// An agent did not list all children as running in time.
    #[error("{name} lists only {running} children as running after 60 s")]
    NotVisible {
        /// The name of the agent.
        name: String,
        /// The number of running children that the agent lists.
        running: usize,
    },
    /// The load bound did not fill an agent in time.
    #[error("an agent still runs fewer than {least} children after 60 s")]
    NotBalanced {
        /// The lower limit of each agent's load.
        least: usize,
    },
    /// A phase of the `entities` or `sharded` scenario failed.
    #[error("the {name} phase failed: {reason}")]
    Workload {
        /// The name of the phase.
        name: String,
        /// A description of the failure.
        reason: String,
    },
    /// No agent is running.
    #[error("no agent is running")]
    NoMember,
    /// Reading the store's traffic counters failed.
    #[error(transparent)]
    Store(#[from] MembershipError),
    /// The backend has no readable traffic counters.
    #[error(
        "--scenario idle cannot read traffic counters for {scheme}://; use gossip://, libp2p://, etcd:// or redis://"
    )]
    NoMeter {
        /// The backend's scheme.
        scheme: String,
    },
    /// An expected traffic counter is missing from the metrics.
    #[error("the metric {counter} is missing")]
    NoCounter {
        /// The name of the missing counter.
        counter: &'static str,
    },
    /// A signal interrupted the benchmark.
    #[error("interrupted by a signal")]
    Interrupted,
    /// A local I/O operation failed.
    #[error(transparent)]
    System(#[from] io::Error),
    /// The scenario has no setting for its callers.
    #[error("--callers needs --scenario entities or sharded")]
    Callers,
    /// The scenario loads no rows.
    #[error("--rows needs --scenario sharded")]
    Rows,
    /// The `sharded` scenario has no rows or no entities to measure.
    #[error("--scenario sharded needs a postgres:// backend, and --children 1 or more")]
    Sharded,
    /// The scenario has no parts.
    #[error("--only needs --scenario sharded")]
    Only,
}

impl BenchError {
    /// Returns whether this is a usage error, such as an invalid option or input file.
    pub(crate) const fn is_usage(&self) -> bool {
        matches!(
            self,
            Self::Backend(_)
                | Self::Template(_)
                | Self::Heal
                | Self::Nodes { .. }
                | Self::Children { .. }
                | Self::Stateless
                | Self::Callers
                | Self::Rows
                | Self::Sharded
                | Self::Only
                | Self::Looks
                | Self::NoMeter { .. }
        )
    }
}

/// Runs all trials and prints each result to stdout.
///
/// # Errors
/// Returns [`BenchError`] if the options are invalid or a trial fails. Nothing is left running.
pub(crate) async fn run(args: BenchArgs) -> Result<Verdict, BenchError> {
    let plan = plan(&args)?;
    let mut interrupts = Interrupts::listen()?;

    #[cfg(feature = "postgres")]
    if args.scenario == Scenario::Sharded {
        return tokio::select! {
            outcome = sharded::run(&plan, &args) => outcome.map(|()| Verdict::Kept),
            () = interrupts.next() => Err(BenchError::Interrupted),
        };
    }

    let mut printer = Printer::new(args.json);
    let mut verdict = Verdict::Kept;
    for number in 1..=args.trials {
        let results = tokio::select! {
            results = plan.run(number) => results?,
            () = interrupts.next() => return Err(BenchError::Interrupted),
        };
        if !results.is_clean() {
            verdict = Verdict::Broken;
        }
        printer.add(Row {
            scenario: args.scenario.to_string(),
            backend: plan.template.scheme().to_owned(),
            nodes: args.nodes,
            children: args.children,
            state_bytes: args.state_bytes,
            callers: args.callers,
            max_load: args.max_load.map(MaxLoad::factor),
            trial: number,
            results,
        })?;
    }
    printer.close()?;
    Ok(verdict)
}

fn plan(args: &BenchArgs) -> Result<Plan, BenchError> {
    let scenario = args.scenario;
    let is_entities = scenario == Scenario::Entities;
    let is_sharded = scenario == Scenario::Sharded;

    if scenario == Scenario::Heal && !cfg!(unix) {
        return Err(BenchError::Heal);
    }
    let least = scenario.min_nodes();
    if args.nodes < least {
        return Err(BenchError::Nodes { scenario, least });
    }
    if is_sharded && (args.children == 0 || !args.backend.starts_with("postgres")) {
        return Err(BenchError::Sharded);
    }
    if args.rows.is_some() && !is_sharded {
        return Err(BenchError::Rows);
    }
    if args.only.is_some() && !is_sharded {
        return Err(BenchError::Only);
    }
    if args.children == 0 && scenario != Scenario::Idle && !is_entities {
        return Err(BenchError::Children { scenario });
    }
    if args.state_bytes.is_some() && scenario != Scenario::Rolling && !is_entities {
        return Err(BenchError::Stateless);
    }
    let has_callers = is_entities || is_sharded;
    if args.callers.is_some() && !has_callers {
        return Err(BenchError::Callers);
    }
    if args.looks < Duration::from_secs(1) {
        return Err(BenchError::Looks);
    }
    let backend = if has_callers { with_calls(&args.backend) } else { args.backend.clone() };
    let template = Template::new(&backend)?;
    AllBackends::open(&backend)?;
    let meter = Meter::of(&backend)?;
    // PostgreSQL does not count its traffic, so only CPU and memory are measured there.
    if scenario == Scenario::Idle && meter.is_none() && !backend.starts_with("postgres") {
        return Err(BenchError::NoMeter { scheme: template.scheme().to_owned() });
    }
    let run_id = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    let program = args.program.clone().map_or_else(std::env::current_exe, Ok)?;
    Ok(Plan {
        program,
        scenario,
        #[cfg(any(feature = "etcd", feature = "redis"))]
        backend,
        template,
        nodes: args.nodes,
        children: args.children,
        state_bytes: args.state_bytes,
        callers: args.callers,
        looks: args.looks,
        max_load: args.max_load,
        meter,
        run_id,
    })
}
