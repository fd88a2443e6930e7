//! Entry points of the helper processes, which the agent starts by re-executing its own binary.

use std::process::ExitCode;

/// The first argument that selects the shim.
#[cfg(target_os = "linux")]
pub(super) const SHIM_ARG: &str = "keep-program";
/// The first argument that selects the helper that executes the program.
#[cfg(unix)]
pub(super) const EXEC_ARG: &str = "become-program";

/// The exit code that shells use for a program that cannot be executed.
#[cfg(unix)]
const NOT_RUN: u8 = 127;

/// Runs this process as a helper if its arguments select one, and returns the exit code. Otherwise
/// returns `None`.
///
/// Call this first in `main`: a shim lives as long as its program and must use little memory.
#[cfg(unix)]
pub(crate) fn run_helper() -> Option<ExitCode> {
    let mut args = std::env::args_os().skip(1);
    let part = args.next()?;
    #[cfg(target_os = "linux")]
    if part == SHIM_ARG {
        let result = super::shim::run();
        return Some(result.map_or_else(
            |error| fail("the program's supervising process", &error),
            |()| ExitCode::SUCCESS,
        ));
    }
    if part != EXEC_ARG {
        return None;
    }
    let parent = args.next()?.to_str()?.parse().ok()?;
    let user = args.next()?;
    let program = args.next()?;
    let error = exec_program(parent, user.to_str().unwrap_or_default(), &program, args);
    Some(fail(&program.display().to_string(), &error))
}

/// Returns `None`, because this platform has no helper processes.
#[cfg(not(unix))]
pub(crate) const fn run_helper() -> Option<ExitCode> {
    None
}

#[cfg(unix)]
fn fail(what: &str, error: &std::io::Error) -> ExitCode {
    use std::io::Write as _;

    // If stderr is closed, the exit code still reports the failure.
    drop(writeln!(std::io::stderr(), "pogo: cannot run {what}: {error}"));
    ExitCode::from(NOT_RUN)
}

/// Replaces this process with the program, and returns only on failure.
///
/// On Linux, the program is killed when its parent dies, even by SIGKILL. A process can request
/// that only for itself, which is why this helper exists.
#[cfg(unix)]
fn exec_program(
    parent: u32,
    user: &str,
    program: &std::ffi::OsStr,
    args: impl Iterator<Item = std::ffi::OsString>,
) -> std::io::Error {
    use std::os::unix::process::{CommandExt as _, parent_id};

    // If the shim created no cgroup, the program stays in the shim's own.
    #[cfg(target_os = "linux")]
    drop(super::cgroup::ControlGroup::of(parent).map(|group| group.join()));
    if !user.is_empty()
        && let Err(error) = super::user::switch_user(user)
    {
        return std::io::Error::other(format!("cannot run as {user}: {error}"));
    }
    // This must come last, because changing the user clears the parent-death signal.
    #[cfg(target_os = "linux")]
    if let Err(error) =
        rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))
    {
        return error.into();
    }
    // The parent may have died before the parent-death signal was set.
    if parent_id() != parent {
        return std::io::Error::other("the parent process has exited");
    }
    std::process::Command::new(program).args(args).exec()
}
