//! Hides this process's credentials from other processes of the same user, such as its programs.

use std::io;

use super::log;
use crate::kinds::command;

/// Keeps the variables with the backend's credentials from programs, and logs their names.
pub(super) fn withhold_credentials(backend: &str) {
    let variables = command::withhold_credentials(backend);
    if !variables.is_empty() {
        tracing::info!(
            target: log::TARGET,
            ?variables,
            "programs do not inherit the backend's credentials; give a program its own in `env_files`"
        );
    }
}

/// Makes this process non-dumpable. Reading its environment, memory or open files through `/proc`,
/// or tracing it, then needs `CAP_SYS_PTRACE`. Programs that it executes are not affected.
#[cfg(target_os = "linux")]
pub(super) fn protect() -> io::Result<()> {
    use rustix::process::{DumpableBehavior, set_dumpable_behavior};

    Ok(set_dumpable_behavior(DumpableBehavior::NotDumpable)?)
}

/// Does nothing, because the protection is specific to Linux.
#[cfg(not(target_os = "linux"))]
#[expect(clippy::unnecessary_wraps, reason = "the Linux version can fail")]
pub(super) const fn protect() -> io::Result<()> {
    Ok(())
}
