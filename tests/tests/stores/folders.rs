//! Folders for what servers and examples store. They are in memory where there is room: dozens of processes that sync
//! to one disk hold each other up for longer than a lease lasts.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process,
    sync::LazyLock,
};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

/// The file with the id of a process that must not outlive its folder.
pub(crate) const PID: &str = "pid";
/// What the names of folders begin with; the run's process id follows.
const PREFIX: &str = "pogo-stores-";
const MEMORY: &str = "/dev/shm";
/// Each server of etcd sets 128 MB aside for its log, and again whenever it is wiped.
const ROOM_BYTES: u64 = 6 << 30;

static PARENT: LazyLock<PathBuf> = LazyLock::new(|| {
    let (memory, disk) = (PathBuf::from(MEMORY), env::temp_dir());
    remove_old(&memory);
    remove_old(&disk);
    let room = rustix::fs::statvfs(&memory).map_or(0, |it| it.f_bavail * it.f_frsize);
    if room >= ROOM_BYTES { memory } else { disk }
});

/// An empty one, which goes when this is dropped.
pub(crate) fn folder() -> TempDir {
    let prefix = format!("{PREFIX}{}-", process::id());
    tempfile::Builder::new().prefix(&prefix).tempdir_in(&*PARENT).expect("a folder")
}

/// Removes what runs left behind that were killed, and only that: the run is over, and the process is its server.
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
