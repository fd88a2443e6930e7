//! Temporary data directories, on tmpfs if it has enough space. On a shared disk, fsyncs from
//! dozens of processes can stall for longer than a lease TTL.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process,
    sync::LazyLock,
};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

/// Name of the PID file of the server that uses a directory.
pub(crate) const PID: &str = "pid";
/// Prefix of directory names. The test process's PID follows it.
const PREFIX: &str = "pogo-stores-";
const MEMORY: &str = "/dev/shm";
/// Free space required to use tmpfs. Each etcd server preallocates 128 MB for its log, and again
/// after each wipe.
const MIN_FREE_BYTES: u64 = 6 << 30;

static PARENT: LazyLock<PathBuf> = LazyLock::new(|| {
    let memory = PathBuf::from(MEMORY);
    let disk = env::temp_dir();
    remove_old(&memory);
    remove_old(&disk);
    let free_bytes = rustix::fs::statvfs(&memory).map_or(0, |it| it.f_bavail * it.f_frsize);
    if free_bytes >= MIN_FREE_BYTES { memory } else { disk }
});

/// Creates an empty directory that is removed on drop.
pub(crate) fn temp_dir() -> TempDir {
    let prefix = format!("{PREFIX}{}-", process::id());
    tempfile::Builder::new()
        .prefix(&prefix)
        .tempdir_in(&*PARENT)
        .expect("failed to create directory")
}

/// Removes the directories of test processes that no longer exist, and kills the servers that still
/// use them.
fn remove_old(parent: &Path) {
    let is_running = |pid: &str| Path::new("/proc").join(pid).exists();
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let run = name.strip_prefix(PREFIX).and_then(|rest| rest.split('-').next());
        if run.is_none_or(is_running) {
            continue;
        }
        let pid = fs::read_to_string(entry.path().join(PID)).unwrap_or_default();
        let command = fs::read_to_string(Path::new("/proc").join(&pid).join("cmdline"));
        if command.is_ok_and(|command| command.contains(&name)) {
            let pid = pid.parse().ok().and_then(Pid::from_raw);
            let _ = pid.map(|pid| kill_process(pid, Signal::KILL));
        }
        drop(fs::remove_dir_all(entry.path()));
    }
}
