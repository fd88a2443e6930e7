//! Kills the processes that are left behind when a shim is killed.
//!
//! The agent is a subreaper, so these orphans become its children. Every child process that is not
//! a shim is killed, except those that existed before the first shim. A wrapper script may have
//! started those before it executed the agent.

use std::{
    collections::BTreeSet,
    io,
    process::ExitStatus,
    sync::{Mutex, OnceLock, PoisonError, RwLock},
    time::Duration,
};

use rustix::process::{Pid, Signal, WaitOptions, getpid, set_child_subreaper, waitpid};
use tokio::{
    process::{Child, ChildStderr, ChildStdout, Command},
    time::sleep,
};

use super::{
    cgroup::ControlGroup,
    process_tree::{self, ProcessInfo},
};

/// Process ids of the shims that have not been reaped yet.
static SHIMS: Mutex<BTreeSet<i32>> = Mutex::new(BTreeSet::new());
/// Held for reading while a shim starts, and for writing during a search for orphans. This keeps a
/// shim that is not registered yet from being mistaken for an orphan.
static STARTS: RwLock<()> = RwLock::new(());
/// Child processes that existed before the first shim started.
static PREEXISTING: OnceLock<Vec<ProcessInfo>> = OnceLock::new();

const FIRST_PAUSE: Duration = Duration::from_millis(5);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// A handle to a shim process that this agent started.
#[derive(Debug)]
pub(super) struct Shim {
    id: i32,
    child: Child,
}

/// Starts and registers a shim process.
pub(super) fn start(mut command: Command) -> io::Result<Shim> {
    // Record the existing children before this process can adopt orphans.
    PREEXISTING.get_or_init(children);
    set_child_subreaper(Some(getpid()))?;
    let _starts = STARTS.read().unwrap_or_else(PoisonError::into_inner);
    let child = command.spawn()?;
    let id = child.id().and_then(|id| i32::try_from(id).ok()).unwrap_or_default();
    with_shims(|all| all.insert(id));
    Ok(Shim { id, child })
}

impl Shim {
    pub(super) const fn id(&self) -> i32 {
        self.id
    }

    /// Takes the stdout and stderr pipes, which the shim shares with its program.
    pub(super) fn outputs(&mut self) -> (Option<ChildStdout>, Option<ChildStderr>) {
        (self.child.stdout.take(), self.child.stderr.take())
    }

    /// Waits for the shim to exit.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub(super) async fn end(&mut self) -> io::Result<ExitStatus> {
        self.child.wait().await
    }

    /// Kills the processes that the shim left behind. Call it after the shim has exited.
    pub(super) async fn kill_descendants(&self) {
        let group = u32::try_from(self.id).ok().and_then(ControlGroup::of);
        if let Some(group) = &group {
            group.kill();
        }
        kill_orphans().await;
        if let Some(group) = &group {
            group.remove();
        }
    }
}

impl Drop for Shim {
    fn drop(&mut self) {
        with_shims(|all| all.remove(&self.id));
    }
}

/// Returns the direct children of this process.
fn children() -> Vec<ProcessInfo> {
    process_tree::children(getpid().as_raw_pid())
}

/// Returns true if the process is in [`PREEXISTING`]. Compares start times too, because process ids
/// are reused.
fn is_preexisting(process: &ProcessInfo) -> bool {
    let known = PREEXISTING.get().map_or_default(Vec::as_slice);
    known.iter().any(|it| (it.id, it.start_time) == (process.id, process.start_time))
}

fn with_shims<T>(change: impl FnOnce(&mut BTreeSet<i32>) -> T) -> T {
    change(&mut SHIMS.lock().unwrap_or_else(PoisonError::into_inner))
}

/// Kills orphaned processes repeatedly until none are left.
async fn kill_orphans() {
    let mut pause = FIRST_PAUSE;
    while kill() {
        sleep(pause).await;
        pause = (pause * 2).min(LONGEST_PAUSE);
    }
}

/// Kills the current orphans. Returns true if there were any.
fn kill() -> bool {
    let _starts = STARTS.write().unwrap_or_else(PoisonError::into_inner);
    let mut found = false;
    for child in children() {
        if is_preexisting(&child) || with_shims(|all| all.contains(&child.id)) {
            continue;
        }
        found = true;
        // List the descendants first, because they are reparented when the process dies.
        let descendants = process_tree::descendants(child.id);
        process_tree::signal(child.id, Signal::KILL);
        for process in descendants {
            process_tree::signal(process.id, Signal::KILL);
        }
        let _ = waitpid(Pid::from_raw(child.id), WaitOptions::NOHANG);
    }
    found
}
