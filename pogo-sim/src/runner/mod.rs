//! Runs many seeds in parallel and aggregates the results.

mod cases;

use std::{
    collections::BTreeMap,
    num::{NonZeroU64, NonZeroUsize},
    ops::Range,
    panic::{self, AssertUnwindSafe},
    sync::{
        atomic::{AtomicU64, Ordering},
        mpsc::{self, RecvTimeoutError, SyncSender},
    },
    thread,
    time::Duration,
};

use pogo_core::time::Timestamp;

pub use self::cases::{Cases, FILE, Source};
pub use crate::report::Failure;
use crate::{
    coverage::Coverage,
    invariant::{PURITY, Violation, same_run},
    keyed_random::{Draws, first_difference},
    plan::{BackendKind, Mode, Plan},
    scenario::{Check, Scenario},
    world::{Outcome, Stats, run_plan},
};

/// By default, one seed in this many runs twice to check determinism (S19).
pub const REPEAT_EVERY: NonZeroU64 = NonZeroU64::MIN.saturating_add(99);
/// The invariant name under which panics are reported.
pub const PANIC: &str = "S0 nothing panics";
/// The maximum interval between progress callbacks.
const TICK: Duration = Duration::from_millis(250);

/// The test case generated for one seed.
#[derive(Debug, Clone)]
pub struct Case {
    /// The plan to run.
    pub plan: Plan,
    /// The name of the scenario or other source that produced the plan.
    pub scenario: &'static str,
    /// The exclusivity mode of the children.
    pub mode: Mode,
    /// A scenario-specific check of the outcome, in addition to the invariants.
    pub check: Option<Check>,
}

impl Case {
    /// Generates a scenario's test case for `seed`.
    pub fn of_scenario(scenario: &Scenario, backend: BackendKind, seed: u64) -> Self {
        let plan = scenario.plan_on(backend, seed);
        Self { plan, scenario: scenario.name, mode: Mode::Available, check: scenario.check }
    }

    /// Runs the plan, then the scenario's check.
    pub fn run(&self) -> Outcome {
        let mut outcome = run_plan(&self.plan);
        if outcome.violation.is_none()
            && let Some(check) = self.check
            && let Err(what) = check(&self.plan, &outcome)
        {
            let violation = Violation { law: self.scenario, child: None, what };
            outcome.violation = Some((Timestamp::ZERO + outcome.stats.virtual_time, violation));
        }
        outcome
    }

    /// Runs the case and catches panics. If `twice` is set, also checks determinism.
    ///
    /// # Errors
    /// Returns a [`PANIC`] violation if the run panics. No trace is available then.
    pub fn run_caught(&self, twice: bool) -> Result<Outcome, Violation> {
        let run = || if twice { self.run_twice() } else { self.run() };
        panic::catch_unwind(AssertUnwindSafe(run)).map_err(|payload| {
            let text = payload.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| payload.downcast_ref::<&str>().copied());
            let what = text.unwrap_or("panic without a message").to_owned();
            Violation { law: PANIC, child: None, what }
        })
    }

    /// Runs the case twice and reports the first difference as a determinism violation (S19).
    fn run_twice(&self) -> Outcome {
        let mut outcome = self.run();
        let again = self.run();
        let one = (outcome.trace_hash, outcome.trace.as_slice());
        if let Err(mut violation) = same_run(one, (again.trace_hash, &again.trace)) {
            let draw = first_difference(|| drop(self.run()));
            let draw = draw.unwrap_or_else(|| "no random draw differs in two more runs".to_owned());
            violation.what = format!("{}; {draw}", violation.what);
            outcome.violation = Some((Timestamp::ZERO, violation));
        }
        outcome
    }
}

/// The settings for running a batch of seeds.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The seeds to run.
    pub seeds: Range<u64>,
    /// The number of worker threads.
    pub jobs: NonZeroUsize,
    /// One seed in this many runs twice to check determinism (S19).
    pub repeat_every: NonZeroU64,
    /// Returns the CPU time used by the calling thread.
    pub cpu: fn() -> Duration,
}

/// The result of running one seed.
#[derive(Debug)]
pub struct Run {
    /// The seed.
    pub seed: u64,
    /// The exclusivity mode of the children.
    pub mode: Mode,
    /// The simulated backend.
    pub backend: BackendKind,
    /// The run's statistics.
    pub stats: Stats,
    /// The coverage states that the run reached.
    pub coverage: Coverage,
    /// The CPU time used.
    pub cpu: Duration,
    /// The invariant violation, if any.
    pub failure: Option<Failure>,
}

/// The aggregated results of a batch of seeds.
#[derive(Debug, Clone, Default)]
pub struct Batch {
    /// The number of seeds run.
    pub seeds: u64,
    /// The total virtual time simulated.
    pub virtual_time: Duration,
    /// The total number of inputs that nodes processed.
    pub inputs: u64,
    /// The total number of child instances started.
    pub starts: u64,
    /// The total CPU time used.
    pub cpu: Duration,
    /// The number of seeds that violated an invariant.
    pub violations: u64,
    /// The coverage states that the runs reached.
    pub coverage: Coverage,
    /// Subtotals by mode and backend.
    pub tallies: BTreeMap<(Mode, String), Tally>,
    /// The number of seeds that violated each invariant.
    pub laws: BTreeMap<&'static str, u64>,
    /// The failures, sorted by seed, if the caller collects them.
    pub failures: Vec<Failure>,
}

/// The totals for a subset of a batch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    /// The number of seeds run.
    pub seeds: u64,
    /// The total virtual time simulated.
    pub virtual_time: Duration,
    /// The total CPU time used.
    pub cpu: Duration,
    /// The number of seeds that violated an invariant.
    pub violations: u64,
}

impl Batch {
    /// Adds a run's results to the totals.
    pub fn add(&mut self, run: &Run) {
        let violations = u64::from(run.failure.is_some());
        self.seeds += 1;
        self.virtual_time += run.stats.virtual_time;
        self.inputs += run.stats.inputs;
        self.starts += run.stats.starts;
        self.cpu += run.cpu;
        self.violations += violations;
        if let Some(failure) = &run.failure {
            *self.laws.entry(failure.violation.law).or_default() += 1;
        }
        self.coverage.add(&run.coverage);
        self.coverage.count_run(run.mode, run.backend);
        let tally = self.tallies.entry((run.mode, run.backend.to_string())).or_default();
        tally.seeds += 1;
        tally.virtual_time += run.stats.virtual_time;
        tally.cpu += run.cpu;
        tally.violations += violations;
    }

    /// Returns the totals over all modes and backends.
    pub fn whole(&self) -> Tally {
        Tally {
            seeds: self.seeds,
            virtual_time: self.virtual_time,
            cpu: self.cpu,
            violations: self.violations,
        }
    }
}

impl Tally {
    /// Returns the number of simulated seconds per second of CPU time.
    pub fn cluster_seconds_per_cpu_second(&self) -> u64 {
        let rate = self.virtual_time.as_micros().checked_div(self.cpu.as_micros());
        u64::try_from(rate.unwrap_or(0)).unwrap_or(u64::MAX)
    }
}

/// Runs one seed of a scenario, its own check included.
pub fn run_seed(scenario: &Scenario, backend: BackendKind, seed: u64) -> Outcome {
    Case::of_scenario(scenario, backend, seed).run()
}

/// Runs seeds of a scenario on `jobs` threads; stops early once something has failed.
pub fn run_seeds(
    scenario: &Scenario,
    backend: BackendKind,
    seeds: Range<u64>,
    jobs: NonZeroUsize,
) -> Batch {
    let settings = Settings { seeds, jobs, repeat_every: REPEAT_EVERY, cpu: || Duration::ZERO };
    let mut batch = Batch::default();
    run_cases(&settings, &|seed| Case::of_scenario(scenario, backend, seed), &mut |run| {
        let Some(mut run) = run else { return true };
        batch.add(&run);
        batch.failures.extend(run.failure.take());
        batch.failures.is_empty()
    });
    batch.failures.sort_by_key(|failure| failure.plan.seed);
    batch
}

/// Runs the case for each seed on worker threads and passes each result to `on_run`.
///
/// `on_run` runs on the calling thread. While no run finishes, it receives `None` about four times
/// a second, so that it can check deadlines and interrupts. Once it returns `false`, no new seed
/// starts. Workers block if it falls behind.
pub fn run_cases(
    settings: &Settings,
    case: &(dyn Fn(u64) -> Case + Sync),
    on_run: &mut dyn FnMut(Option<Run>) -> bool,
) {
    let next = AtomicU64::new(settings.seeds.start);
    thread::scope(|scope| {
        let (sender, runs) = mpsc::sync_channel(settings.jobs.get());
        for _ in 0..settings.jobs.get() {
            let sender = sender.clone();
            scope.spawn(|| {
                // Owned, so that the last thread to end closes the channel.
                let sender = sender;
                work(settings, case, &next, &sender);
            });
        }
        drop(sender);
        loop {
            let goes_on = match runs.recv_timeout(TICK) {
                Ok(run) => on_run(Some(run)),
                Err(RecvTimeoutError::Timeout) => on_run(None),
                Err(RecvTimeoutError::Disconnected) => return,
            };
            if !goes_on {
                next.store(u64::MAX, Ordering::Relaxed);
            }
        }
    });
}

fn work(
    settings: &Settings,
    case: &(dyn Fn(u64) -> Case + Sync),
    next: &AtomicU64,
    runs: &SyncSender<Run>,
) {
    loop {
        let take = |seed: u64| (seed < settings.seeds.end).then(|| seed + 1);
        let Ok(seed) = next.try_update(Ordering::Relaxed, Ordering::Relaxed, take) else {
            return;
        };
        let began = (settings.cpu)();
        let case = case(seed);
        let ran = case.run_caught(is_repeated(settings, seed));
        let mut run = Run {
            seed,
            mode: case.mode,
            backend: case.plan.options.backend,
            stats: Stats::default(),
            coverage: Coverage::default(),
            cpu: Duration::ZERO,
            failure: None,
        };
        if let Ok(outcome) = &ran {
            run.stats = outcome.stats;
            run.coverage = outcome.coverage.clone();
        }
        run.failure = Failure::of(case, ran);
        run.cpu = (settings.cpu)().saturating_sub(began);
        if runs.send(run).is_err() {
            return;
        }
    }
}

impl Failure {
    /// Extracts the failure from a run's result, or returns `None` if the run passed.
    pub fn of(case: Case, ran: Result<Outcome, Violation>) -> Option<Self> {
        let (at, violation, trace) = match ran {
            Ok(outcome) => {
                let (at, violation) = outcome.violation?;
                (at, violation, outcome.trace)
            }
            Err(violation) => (Timestamp::ZERO, violation, Vec::new()),
        };
        let Case { plan, scenario, mode, .. } = case;
        Some(Self { scenario, mode, plan, at, violation, trace })
    }

    /// Returns whether a plan file is enough to reproduce the failure. It is not for a scenario's
    /// own check, which needs the original plan, or for nondeterminism (S19).
    pub fn is_in_plan(&self) -> bool {
        self.violation.law != self.scenario && self.violation.law != PURITY
    }
}

/// Returns whether to run this seed twice. The first seed of a batch is always repeated.
fn is_repeated(settings: &Settings, seed: u64) -> bool {
    let drawn = Draws::new(seed).below("repeat", "", 0, settings.repeat_every.get());
    seed == settings.seeds.start || drawn == 0
}

#[cfg(test)]
mod tests;
