//! Shrinks and saves plans that violate an invariant.

use std::{
    env, fs, io, panic,
    path::{Path, PathBuf},
    time::Instant,
};

use pogo_core::shell::ShellWord;
use pogo_sim::runner::{Failure, PANIC};

use super::{Build, shrink};

/// Settings for shrinking and saving failing plans.
#[derive(Debug)]
pub(super) struct FailureHandler {
    pub(super) dir: PathBuf,
    pub(super) shrinks: bool,
    /// The cluster size flags to append to a replay command.
    pub(super) sizes: String,
    pub(super) build: Build,
}

/// An invariant violation, ready to print.
#[derive(Debug)]
pub(super) struct Report {
    /// The failure to print, after any shrinking.
    pub(super) shown: Failure,
    /// Whether to print the full report instead of one line.
    pub(super) is_full: bool,
    /// The number of operations before and after shrinking.
    pub(super) shrunk: Option<(usize, usize)>,
    /// The path of the saved plan, or the error from saving it.
    pub(super) saved: Result<PathBuf, (PathBuf, io::Error)>,
    /// The shell command that reproduces the failure.
    pub(super) replay: String,
    /// The Pogo version that ran the plan.
    pub(super) build: Build,
}

impl FailureHandler {
    /// Saves the plan and returns a report with a replay command.
    pub(super) fn save_and_report(
        &self,
        failure: &Failure,
        small: Option<Failure>,
        is_full: bool,
    ) -> Report {
        let shrunk = small.as_ref().map(|small| (failure.plan.ops.len(), small.plan.ops.len()));
        let shown = small.unwrap_or_else(|| failure.clone());
        let saved = save(&self.dir, &shown);
        let by_file = saved.as_ref().ok().filter(|_| shown.is_in_plan());
        let args = match by_file {
            Some(file) => plan_args(file),
            None => format!("{}{}", failure.seed_args(), self.sizes),
        };
        Report { shown, is_full, shrunk, saved, replay: command(&args), build: self.build }
    }

    /// Returns the report for a plan that is already saved in `file`.
    pub(super) fn report_saved(&self, shown: Failure, file: PathBuf) -> Report {
        let replay = command(&plan_args(&file));
        Report { shown, is_full: true, shrunk: None, saved: Ok(file), replay, build: self.build }
    }
}

/// Searches for a smaller plan with the same failure, within the time budget.
pub(super) fn shrink_failure(
    failure: &Failure,
    interrupted: &mut dyn FnMut() -> bool,
) -> Option<Failure> {
    let until = Instant::now() + shrink::BUDGET;
    let silence = failure.violation.law == PANIC;
    // Silence the panic hook, or every candidate plan would print the same panic.
    let hook = silence.then(|| {
        let hook = panic::take_hook();
        panic::set_hook(Box::new(|_| {}));
        hook
    });
    let small = shrink::shrunk(failure, &mut || interrupted() || until <= Instant::now());
    if let Some(hook) = hook {
        panic::set_hook(hook);
    }
    small
}

fn plan_args(file: &Path) -> String {
    format!("--plan {}", quoted(file))
}

/// Returns a command line that runs this executable's `sim` command with `args`.
fn command(args: &str) -> String {
    let program = env::args().next().unwrap_or_else(|| "pogo".to_owned());
    format!("{} sim {args}", quoted(Path::new(&program)))
}

fn save(dir: &Path, failure: &Failure) -> Result<PathBuf, (PathBuf, io::Error)> {
    let file = dir.join(failure.file_name());
    let written = fs::create_dir_all(dir).and_then(|()| fs::write(&file, failure.file_text()));
    match written {
        Ok(()) => Ok(file),
        Err(error) => Err((file, error)),
    }
}

/// Quotes a path so that a shell reads it as one word.
fn quoted(path: &Path) -> String {
    ShellWord(&path.display().to_string()).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_shell_quoted_if_needed() {
        assert_eq!(quoted(Path::new("target/a-b_1.plan")), "target/a-b_1.plan");
        assert_eq!(quoted(Path::new("my plans/it's")), r"'my plans/it'\''s'");
    }
}
