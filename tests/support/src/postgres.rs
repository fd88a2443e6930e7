//! Runs PostgreSQL's programs as local processes.

use std::path::Path;

/// A shell command that adds Debian's directory of the programs to `PATH`, unless it already has the server.
pub const FIND_PROGRAMS: &str = r#"command -v postgres >/dev/null || for bin in /usr/lib/postgresql/*/bin; do PATH="$bin:$PATH"; done"#;

/// Returns the start of a command line for a server that refuses to run as root. It needs Linux.
///
/// The server gets namespaces of its own, so that killing the command also ends its child processes and frees its shared
/// memory. A restart waits for that by locking `directory`.
pub fn unprivileged(directory: &Path) -> Vec<String> {
    let words = "unshare --map-user=65534 --map-group=65534 --ipc --pid --kill-child flock";
    words.split(' ').map(str::to_owned).chain([directory.display().to_string()]).collect()
}
