//! A cgroup for each program, if the agent may create one: as root, or as a systemd service with
//! delegation.
//!
//! A cgroup kills all its processes at once, including those that switched to a user whom the shim
//! may not signal. The shim also works without one.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// Usual mount points of cgroup v2.
const ROOTS: [&str; 2] = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"];

/// The cgroup of one shim's program.
#[derive(Debug)]
pub(super) struct ControlGroup(PathBuf);

impl ControlGroup {
    /// Returns the cgroup for the shim with this process id, without creating it. It lies below the
    /// current process's cgroup, which the agent and its shims share.
    pub(super) fn of(shim: u32) -> Option<Self> {
        let own = fs::read_to_string("/proc/self/cgroup").ok()?;
        let own = own.lines().find_map(|line| line.strip_prefix("0::/"))?;
        let mut roots = ROOTS.iter().map(|root| Path::new(root).join(own));
        let parent = roots.find(|it| it.join("cgroup.controllers").exists())?;
        Some(Self(parent.join(format!("program-{shim}"))))
    }

    /// Creates the cgroup. Returns `None` if that fails or the kernel lacks `cgroup.kill`.
    pub(super) fn make(self) -> Option<Self> {
        // An earlier process with the same id may have left an empty cgroup behind.
        self.remove();
        fs::create_dir(&self.0).ok()?;
        if self.0.join("cgroup.kill").exists() {
            return Some(self);
        }
        self.remove();
        None
    }

    /// Moves the current process into the cgroup. Its future children inherit it.
    pub(super) fn join(&self) -> io::Result<()> {
        fs::write(self.0.join("cgroup.procs"), "0")
    }

    /// Kills all processes in the cgroup.
    pub(super) fn kill(&self) {
        // If the cgroup was never created, there is nothing to kill.
        drop(fs::write(self.0.join("cgroup.kill"), "1"));
    }

    /// Removes the cgroup if it is empty.
    pub(super) fn remove(&self) {
        drop(fs::remove_dir(&self.0));
    }
}
