//! Prints or replays a single plan.

use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
    process::ExitCode,
};

use pogo_core::time::Timestamp;
use pogo_sim::{
    plan::{Mode, Plan},
    runner::{Case, FILE, Failure},
    trace_event::Fact,
};

use super::{FailureHandler, Printer, SimArgs, SimError, failures::shrink_failure};

pub(super) fn print(plan: &Plan) -> io::Result<()> {
    io::stdout().lock().write_all(plan.to_string().as_bytes())
}

/// Replays the plan stored at `path`.
pub(super) fn run(
    path: &Path,
    args: &SimArgs,
    failures: &FailureHandler,
) -> Result<ExitCode, SimError> {
    let text = fs::read_to_string(path)
        .map_err(|source| SimError::Read { path: path.to_owned(), source })?;
    let plan: Plan =
        text.parse().map_err(|source| SimError::Plan { path: path.to_owned(), source })?;
    let mode = Mode::of(plan.options.mode);
    let case = Case { plan, scenario: FILE, mode, check: None };
    let ran = case.run_caught(args.check_determinism);
    let printer = Printer::new(args.json);
    if let Ok(outcome) = &ran {
        if let Some(child) = &args.trace {
            trace(&outcome.trace, child.as_deref())?;
        }
        printer.single(outcome)?;
    }
    let Some(failure) = Failure::of(case, ran) else { return Ok(ExitCode::SUCCESS) };
    // The plan is already saved, so spend time shrinking it only on request.
    let report = if args.shrink {
        let small = shrink_failure(&failure, &mut || false);
        failures.save_and_report(&failure, small, true)
    } else {
        failures.report_saved(failure, PathBuf::from(path))
    };
    printer.violation(&report)?;
    Ok(ExitCode::FAILURE)
}

/// Prints the trace. If `child` is given, omits the events of other children.
fn trace(facts: &[(Timestamp, Fact)], child: Option<&str>) -> io::Result<()> {
    let mut out = io::stdout().lock();
    let is_about =
        |fact: &&Fact| child.is_none_or(|child| fact.child().is_none_or(|it| it.as_str() == child));
    for (at, fact) in facts.iter().filter(|(_, fact)| is_about(&fact)) {
        writeln!(out, "{at:?} {fact:?}")?;
    }
    Ok(())
}
