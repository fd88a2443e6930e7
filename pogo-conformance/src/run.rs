//! Runs cases and reports their results.

use std::{
    collections::{BTreeSet, VecDeque},
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};

use tokio::runtime::{Builder, Runtime};

use crate::{
    case::{Applicability, Case, Need, cases},
    case_environment::World,
    cases::holds,
    failure::{Failure, Outcome},
    harness::{Harness, Time},
};

/// The number of cases that [`run`] runs concurrently. They mostly wait.
const CONCURRENCY: usize = 4;

/// The result of one case.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// The backend behaved as required.
    Passed,
    /// The case was skipped because this requirement is not met.
    Skipped(Need),
    /// The backend misbehaved, or advertises a guarantee that the harness cannot test.
    Failed(String),
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Passed => f.write_str("passed"),
            Self::Skipped(need) => write!(f, "skipped: it needs {need}"),
            Self::Failed(why) => write!(f, "FAILED: {why}"),
        }
    }
}

/// The results of a test run, sorted by case number.
#[derive(Debug, Clone)]
pub struct Report {
    rows: Vec<(Case, Verdict, Duration)>,
}

impl Report {
    /// Iterates over each case with its verdict and its duration in real time.
    pub fn rows(&self) -> impl Iterator<Item = (&Case, &Verdict, Duration)> {
        self.rows.iter().map(|(case, verdict, took)| (case, verdict, *took))
    }

    /// Returns the names of the cases that failed.
    pub fn failed(&self) -> impl Iterator<Item = &'static str> {
        let failed =
            self.rows.iter().filter(|(_, verdict, _)| matches!(verdict, Verdict::Failed(_)));
        failed.map(|(case, ..)| case.name)
    }

    /// Returns the names of the cases that were skipped.
    pub fn skipped(&self) -> impl Iterator<Item = &'static str> {
        let skipped = |verdict: &Verdict| matches!(verdict, Verdict::Skipped(_));
        self.rows.iter().filter(move |(_, it, _)| skipped(it)).map(|(case, ..)| case.name)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (case, verdict, took) in &self.rows {
            writeln!(f, "{:>2} {:<62} {:>7.2?}  {verdict}", case.number, case.name, took)?;
        }
        Ok(())
    }
}

/// Runs the cases that `filter` keeps, a few at a time, each in a cluster and a runtime of its own.
pub fn run(harness: &dyn Harness, filter: impl Fn(&Case) -> bool) -> Report {
    let waiting: VecDeque<Case> = cases().iter().copied().filter(filter).collect();
    let waiting = Mutex::new(waiting);
    let rows = Mutex::new(Vec::new());
    let work = || {
        loop {
            let next = waiting.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
            let Some(case) = next else { return };
            let began = Instant::now();
            let verdict = run_case(harness, &case);
            let row = (case, verdict, began.elapsed());
            rows.lock().unwrap_or_else(PoisonError::into_inner).push(row);
        }
    };
    thread::scope(|scope| (0..CONCURRENCY).for_each(|_| drop(scope.spawn(work))));
    let mut rows = rows.into_inner().unwrap_or_else(PoisonError::into_inner);
    rows.sort_by_key(|(case, ..)| case.number);
    Report { rows }
}

/// Runs one case in a runtime of its own.
pub fn run_case(harness: &dyn Harness, case: &Case) -> Verdict {
    let ran = catch_unwind(AssertUnwindSafe(|| {
        let (runtime, is_paused) = runtime(harness.time())?;
        runtime.block_on(async {
            let world = World::new(harness, is_paused).await?;
            match case.applicability(&world.promises, &world.means) {
                Applicability::Skipped(need) => return Ok(Verdict::Skipped(need)),
                Applicability::Untestable(need) => {
                    return Ok(Verdict::Failed(format!(
                        "testing this advertised guarantee needs {need}"
                    )));
                }
                Applicability::Runnable => {}
            }
            if case.needs.contains(&Need::Holds) && !holds::is_supported(&world).await? {
                return Ok(Verdict::Skipped(Need::Holds));
            }
            (case.run)(&world).await?;
            world.check_invariants()?;
            Ok(Verdict::Passed)
        })
    }));
    match ran {
        Ok(Ok(verdict)) => verdict,
        Ok(Err(failure)) => Verdict::Failed(Failure::to_string(&failure)),
        Err(panic) => {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
            Verdict::Failed(format!("a panic: {}", text.unwrap_or("no message")))
        }
    }
}

fn runtime(time: Time) -> Outcome<(Runtime, bool)> {
    let mut builder = Builder::new_current_thread();
    builder.enable_all();
    let is_paused = time == Time::Paused;
    #[cfg(feature = "paused")]
    builder.start_paused(is_paused);
    if is_paused && !cfg!(feature = "paused") {
        return Err(Failure::new("paused time needs the feature `paused` of pogo-conformance"));
    }
    let runtime = builder.build();
    let runtime =
        runtime.map_err(|error| Failure::new(format!("cannot create a runtime: {error}")))?;
    Ok((runtime, is_paused))
}

/// Runs the named case for [`conformance_tests!`](crate::conformance_tests). A skipped case passes, and prints the reason.
///
/// # Panics
/// Panics if the case fails or does not exist.
#[expect(clippy::panic, reason = "a test fails by panicking")]
#[expect(clippy::print_stdout, reason = "a test has no other way to report a skip")]
pub fn check(harness: &dyn Harness, name: &str) {
    let Some(case) = cases().iter().find(|case| case.name == name) else {
        panic!("there is no case {name:?}");
    };
    match run_case(harness, case) {
        Verdict::Passed => {}
        skipped @ Verdict::Skipped(_) => println!("case {case:?}: {skipped}"),
        Verdict::Failed(why) => panic!("case {case:?}: {why}"),
    }
}

/// Asserts that exactly the `expected` cases are skipped. Cases from number 59 count only if the list names one of them.
///
/// # Panics
/// Panics if the set of skipped cases differs.
#[expect(clippy::panic, reason = "a test fails by panicking")]
pub fn check_skips(harness: &dyn Harness, expected: &[&str]) {
    let promises = runtime(harness.time()).and_then(|(runtime, is_paused)| {
        runtime.block_on(async { Ok(World::new(harness, is_paused).await?.promises) })
    });
    let promises = promises.unwrap_or_else(|failure| panic!("{failure}"));
    let lists_newer_cases =
        cases().iter().any(|case| case.is_newer_than_0_6() && expected.contains(&case.name));
    let is_skipped = |case: &&Case| {
        // Lists that were written before these features do not name their cases.
        let is_optional = case
            .needs
            .iter()
            .any(|it| matches!(it, Need::Collection | Need::Expulsion | Need::Rows | Need::Holds));
        let is_checked = !is_optional || expected.contains(&case.name);
        is_checked
            && (lists_newer_cases || !case.is_newer_than_0_6())
            && matches!(case.applicability(&promises, &harness.means()), Applicability::Skipped(_))
    };
    let skipped: BTreeSet<&str> = cases().iter().filter(is_skipped).map(|case| case.name).collect();
    let expected: BTreeSet<&str> = expected.iter().copied().collect();
    let silently: Vec<_> = skipped.difference(&expected).collect();
    let wrongly: Vec<_> = expected.difference(&skipped).collect();
    assert!(
        silently.is_empty() && wrongly.is_empty(),
        "skipped and not listed: {silently:?}; listed and not skipped: {wrongly:?}"
    );
}

/// Generates a `#[test]` for each case, and one that checks the list of skipped cases.
///
/// See the [crate documentation](crate) for an example.
#[macro_export]
macro_rules! conformance_tests {
    ($harness:expr, skips: [$($skip:ident),* $(,)?] $(,)?) => {
        fn conformance_harness() -> impl $crate::Harness {
            $harness
        }

        $crate::for_each_case! { [$crate::case_test] }

        #[test]
        fn skipped_cases_are_these_and_no_others() {
            $crate::check_skips(&conformance_harness(), &[$(stringify!($skip)),*]);
        }
    };
}

/// Generates one test function per case.
#[doc(hidden)]
#[macro_export]
macro_rules! case_test {
    ($($number:literal $file:ident $name:ident [$($needs:tt)*];)*) => {$(
        #[test]
        fn $name() {
            $crate::check(&conformance_harness(), stringify!($name));
        }
    )*};
}
