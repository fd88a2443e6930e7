//! Implementation of `pogo sim`, which searches the simulator's seeds for violations and shrinks the failing plans.
//!
//! This library is internal, and exports only what the `pogo` binary uses. To test an application under faults, depend
//! on `pogo-sim`.

mod batch;
mod clock;
mod failures;
mod options;
mod output;
mod shrink;
mod single_plan;

use std::{
    io,
    num::{NonZeroU64, NonZeroUsize},
    path::PathBuf,
    process::ExitCode,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::available_parallelism,
    time::Instant,
};

use pogo_sim::{
    plan::{self, BackendKind, PlanError, Profile},
    runner::{self, Cases, Source},
    scenario,
};

pub use self::options::SimArgs;
use self::{batch::Batch, failures::FailureHandler, options::Span, output::Printer};

/// The default cluster size.
const NODES: Span = Span { first: 2, last: 7 };
const CHILDREN: Span = Span { first: 5, last: 40 };
const SECONDS: u64 = 60;
/// The default range of seeds.
const SEEDS: Span = Span { first: 0, last: 999 };
/// The maximum cluster size.
const MAX_NODES: u64 = 200;
const MAX_CHILDREN: u64 = 100_000;

/// Version information included in reports.
#[derive(Debug, Clone, Copy)]
struct Build {
    /// The Pogo version.
    version: &'static str,
    /// The commit hash, if it was supplied at build time.
    commit: Option<&'static str>,
}

/// An error that prevented the simulation from starting or finishing.
#[derive(Debug, thiserror::Error)]
pub enum SimError {
    /// The scenario name is unknown.
    #[error("unknown scenario {name:?}: choose one of {}", names.join(", "))]
    Scenario {
        /// The requested name.
        name: String,
        /// The valid scenario names.
        names: Vec<&'static str>,
    },
    /// The selected backend does not support the exclusivity mode.
    #[error("{backend} does not support {mode} mode: it has no locks; use --backend hub or store")]
    Mode {
        /// The requested exclusivity mode.
        mode: plan::Mode,
        /// The selected backend.
        backend: BackendKind,
    },
    /// The profile has no plans for the selected backend.
    #[error("the profile {profile} has no plans for {backend}: use --backend store")]
    Profile {
        /// The requested profile.
        profile: Profile,
        /// The selected backend.
        backend: BackendKind,
    },
    /// The number of members or children is out of range.
    #[error("--{flag} must be between {least} and {most}")]
    Size {
        /// The name of the flag.
        flag: &'static str,
        /// The minimum allowed value.
        least: u64,
        /// The maximum allowed value.
        most: u64,
    },
    /// The plan file cannot be read.
    #[error("cannot read {}", path.display())]
    Read {
        /// The path of the plan file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The file is not a valid plan.
    #[error("{} is not a valid simulation plan", path.display())]
    Plan {
        /// The path of the plan file.
        path: PathBuf,
        /// The parse error.
        source: PlanError,
    },
    /// An operating system call failed.
    #[error(transparent)]
    System(#[from] io::Error),
}

impl SimError {
    /// Returns whether the arguments were invalid, in which case nothing was simulated.
    pub const fn is_usage(&self) -> bool {
        !matches!(self, Self::System(_))
    }
}

/// Runs `pogo sim`, prints the results and returns the exit code. Reports name `commit`, if it is given.
///
/// `listen` is called just before a search of seeds begins, and the search ends early once its future completes. It is
/// not called to print or replay a plan, so a signal handler that it installs does not affect those.
///
/// # Errors
/// Returns [`SimError`] if the arguments or the plan file are invalid, or if output fails.
pub async fn run<Interrupt: Future<Output = ()>>(
    args: SimArgs,
    commit: Option<&'static str>,
    listen: impl FnOnce() -> io::Result<Interrupt>,
) -> Result<ExitCode, SimError> {
    let failures = FailureHandler {
        dir: args.save.clone(),
        shrinks: !args.no_shrink,
        sizes: sizes(&args),
        build: Build { version: env!("CARGO_PKG_VERSION"), commit },
    };

    if let Some(path) = &args.plan {
        return single_plan::run(path, &args, &failures);
    }

    let cases = cases(&args)?;
    let seeds = args.seeds.unwrap_or(match args.minutes {
        Some(_) => Span { first: 0, last: u64::MAX - 1 },
        None => SEEDS,
    });
    if args.print {
        single_plan::print(&cases.case(seeds.first).plan)?;
        return Ok(ExitCode::SUCCESS);
    }

    let interrupt = listen()?;
    let interrupted = Arc::new(AtomicBool::new(false));
    let batch = Batch {
        cases,
        seeds: seeds.first..seeds.last.saturating_add(1),
        jobs: args.jobs.unwrap_or_else(|| available_parallelism().unwrap_or(NonZeroUsize::MIN)),
        repeat_every: if args.check_determinism { NonZeroU64::MIN } else { runner::REPEAT_EVERY },
        until: args.minutes.map(|minutes| Instant::now() + minutes),
        interrupted: Arc::clone(&interrupted),
        coverage: args.coverage,
        failures,
        printer: Printer::new(args.json),
    };

    // Simulation is CPU-bound, so keep it off the async runtime.
    let mut batch = tokio::task::spawn_blocking(|| batch.run());
    let done = tokio::select! {
        done = &mut batch => done,
        () = interrupt => {
            interrupted.store(true, Ordering::Relaxed);
            batch.await
        }
    };
    done.map_err(|error| SimError::System(io::Error::other(error)))?
}

/// Returns the size and duration flags needed to regenerate a random plan from its seed.
fn sizes(args: &SimArgs) -> String {
    if args.scenario.is_some() {
        return String::new();
    }
    let flag = |name, span: Option<Span>| span.map(|span| format!(" --{name} {span}"));
    let flags = [flag("nodes", args.nodes), flag("children", args.children)];
    let seconds = (args.seconds != SECONDS).then(|| format!(" --seconds {}", args.seconds));
    flags.into_iter().flatten().chain(seconds).collect()
}

fn cases(args: &SimArgs) -> Result<Cases, SimError> {
    if let Some((profile, backend)) = args.profile.zip(args.backend)
        && !profile.is_on(backend)
    {
        return Err(SimError::Profile { profile, backend });
    }

    let source = match &args.scenario {
        None => args.profile.map_or(Source::Cluster, Source::Profile),
        Some(name) => Source::Scenario(scenario::find(name).ok_or_else(|| SimError::Scenario {
            name: name.clone(),
            names: scenario::ALL.iter().map(|scenario| scenario.name).collect(),
        })?),
    };
    // A scenario sets the exclusivity of its own children, so one mode is enough.
    let mode = args.scenario.as_ref().map(|_| plan::Mode::Available);
    let mode = args.mode.map(plan::Mode::from).or(mode);
    let kinds = Cases::kinds(mode, args.backend);
    if let (true, Some(mode), Some(backend)) = (kinds.is_empty(), mode, args.backend) {
        return Err(SimError::Mode { mode, backend });
    }
    let size = |flag, span: Option<Span>, default: Span, least, most| {
        let span = span.unwrap_or(default);
        let fits = least <= span.first && span.last <= most;
        if fits { Ok(span.range()) } else { Err(SimError::Size { flag, least, most }) }
    };
    Ok(Cases {
        source,
        kinds,
        nodes: size("nodes", args.nodes, NODES, 2, MAX_NODES)?,
        children: size("children", args.children, CHILDREN, 1, MAX_CHILDREN)?,
        seconds: args.seconds,
    })
}
