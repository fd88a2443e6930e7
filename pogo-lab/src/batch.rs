//! Runs a range of seeds and reports the results.

use std::{
    collections::BTreeSet,
    num::{NonZeroU64, NonZeroUsize},
    ops::Range,
    process::ExitCode,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Instant,
};

use pogo_sim::runner::{self, Cases, Failure, Run, Settings, Source, run_cases};

use super::{FailureHandler, Printer, SimError, clock::thread_cpu, failures::shrink_failure};

/// The seeds to simulate and the settings for reporting their results.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) cases: Cases,
    pub(super) seeds: Range<u64>,
    pub(super) jobs: NonZeroUsize,
    pub(super) repeat_every: NonZeroU64,
    pub(super) until: Option<Instant>,
    /// Set on Ctrl-C to stop the batch early.
    pub(super) interrupted: Arc<AtomicBool>,
    pub(super) coverage: bool,
    pub(super) failures: FailureHandler,
    pub(super) printer: Printer,
}

/// The results accumulated so far.
#[derive(Debug, Default)]
struct Outcome {
    sum: runner::Batch,
    /// The invariants for which one violation has already been printed in full.
    reported: BTreeSet<String>,
}

impl Batch {
    pub(super) fn run(mut self) -> Result<ExitCode, SimError> {
        let settings = Settings {
            seeds: self.seeds.clone(),
            jobs: self.jobs,
            repeat_every: self.repeat_every,
            cpu: thread_cpu,
        };
        let cases = self.cases.clone();
        let mut outcome = Outcome::default();
        let mut first_error = None;
        run_cases(&settings, &|seed| cases.case(seed), &mut |run| {
            let taken = match run {
                Some(run) => self.take(&mut outcome, run),
                None => Ok(()),
            };
            let shown =
                taken.and_then(|()| Ok(self.printer.progress(&outcome.sum, &self.seeds)?));
            // Output failed, for example on a closed pipe, so skip the remaining seeds.
            if let Err(error) = shown {
                first_error.get_or_insert(error);
            }
            first_error.is_none() && !self.is_over()
        });
        match first_error {
            Some(error) => Err(error),
            None => self.conclude(&outcome.sum),
        }
    }

    fn is_over(&self) -> bool {
        self.interrupted.load(Ordering::Relaxed)
            || self.until.is_some_and(|until| until <= Instant::now())
    }

    fn take(&mut self, outcome: &mut Outcome, mut run: Run) -> Result<(), SimError> {
        outcome.sum.add(&run);
        let Some(failure) = run.failure.take() else { return Ok(()) };
        self.printer.clear()?;
        let is_new = outcome.reported.insert(failure.violation.law.to_owned());
        let small = self.shrink_failure(&failure, is_new)?;
        let report = self.failures.save_and_report(&failure, small, is_new);
        Ok(self.printer.violation(&report)?)
    }

    /// Shrinks the plan if shrinking is enabled and it is the first to violate its invariant.
    fn shrink_failure(
        &mut self,
        failure: &Failure,
        is_new: bool,
    ) -> Result<Option<Failure>, SimError> {
        if !is_new || !self.failures.shrinks {
            return Ok(None);
        }
        self.printer.shrinking(failure)?;
        let interrupted = &self.interrupted;
        let small = shrink_failure(failure, &mut || interrupted.load(Ordering::Relaxed));
        self.printer.clear()?;
        Ok(small)
    }

    fn conclude(&mut self, sum: &runner::Batch) -> Result<ExitCode, SimError> {
        self.printer.clear()?;
        let is_random = matches!(self.cases.source, Source::Cluster);
        let missing = if self.coverage && is_random { sum.coverage.missing() } else { Vec::new() };
        if self.coverage {
            self.printer.coverage(&sum.coverage, &missing)?;
        }
        let is_complete = sum.seeds == self.seeds.end - self.seeds.start;
        self.printer.summary(sum, is_complete, self.failures.build)?;
        let passed = sum.violations == 0 && missing.is_empty();
        Ok(if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use pogo_sim::{
        plan::{BackendKind, Mode, Plan},
        scenario::Scenario,
    };

    use super::{
        super::{Build, Span},
        *,
    };

    /// A scenario that always fails because its settle timeout is too short.
    static NEVER_CONVERGES: Scenario =
        Scenario { name: "restless", plan: never_converges, check: None };

    fn never_converges(seed: u64) -> Plan {
        let boots = "set settle=1ms\n0 boot m0\n1000 boot m1\n";
        let start = "3000 start m1 c0,c1,c2 start=4000ms stop=5ms\n";
        format!("seed {seed}\n{boots}{start}").parse().unwrap()
    }

    #[test]
    fn all_failing_plans_are_saved_and_the_first_per_invariant_is_shrunk() {
        let dir = tempfile::tempdir().unwrap();
        let nodes = Span { first: 2, last: 3 };
        let batch = Batch {
            cases: Cases {
                source: Source::Scenario(&NEVER_CONVERGES),
                kinds: Cases::kinds(Some(Mode::Available), Some(BackendKind::Hub)),
                nodes: nodes.range(),
                children: nodes.range(),
                seconds: 1,
            },
            seeds: 4..7,
            jobs: NonZeroUsize::MIN,
            repeat_every: NonZeroU64::MAX,
            until: None,
            interrupted: Arc::default(),
            coverage: false,
            failures: FailureHandler {
                dir: dir.path().to_owned(),
                shrinks: true,
                sizes: String::new(),
                build: Build { version: "0", commit: None },
            },
            printer: Printer::new(true),
        };
        assert_eq!(batch.run().unwrap(), ExitCode::FAILURE);
        let mut sizes: Vec<(String, usize)> = fs::read_dir(dir.path())
            .unwrap()
            .map(|entry| {
                let entry = entry.unwrap();
                let plan: Plan = fs::read_to_string(entry.path()).unwrap().parse().unwrap();
                (entry.file_name().into_string().unwrap(), plan.ops.len())
            })
            .collect();
        sizes.sort();
        let sizes: Vec<usize> = sizes.into_iter().map(|(_, operations)| operations).collect();
        assert_eq!(sizes.len(), 3);
        assert!(sizes[0] < 3 && sizes[1..] == [3, 3], "{sizes:?}");
    }
}
