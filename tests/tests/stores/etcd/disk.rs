//! Simulates a hung disk by delaying a server's fsync calls with `strace`.
//!
//! The fault affects one process and ends when `strace` exits for any reason.

use std::{
    fs,
    future::ready,
    io,
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};

use crate::wait::eventually;

const HELD: &str = "fsync,fdatasync";
/// Maximum delay per call, in case the test never releases the server.
const HELD_SECONDS: u64 = 120;
const WITHIN: Duration = Duration::from_secs(10);

/// A guard that blocks a server's fsync calls until it is dropped.
#[derive(Debug)]
pub(super) struct HungDisk(Child);

impl HungDisk {
    /// Blocks the fsync calls of the process with this PID.
    pub(super) async fn of(process: u32) -> Self {
        let inject = format!("inject={HELD}:delay_enter={}", HELD_SECONDS * 1_000_000);
        let trace = format!("trace={HELD}");
        let pid = process.to_string();
        let strace = Command::new("strace")
            .args(["-f", "-qq", "-o", "/dev/null", "-e", &trace, "-e", &inject, "-p", &pid])
            .args(logs(process).into_iter().flat_map(|log| ["-P".into(), log]))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn();
        let strace = strace.unwrap_or_else(|error| panic!("this test needs strace: {error}"));
        let mut hung = Self(strace);
        eventually("strace holds the server", WITHIN, || {
            if hung.0.try_wait().expect("try_wait failed").is_some() {
                let text = hung.0.stderr.take().map(io::read_to_string);
                panic!("strace exited; attaching to a container needs root: {text:?}");
            }
            ready(is_held(process))
        })
        .await;
        hung
    }
}

impl Drop for HungDisk {
    fn drop(&mut self) {
        // On SIGTERM, `strace` detaches from each thread and the delayed calls resume.
        let _ = kill_process(Pid::from_child(&self.0), Signal::TERM);
        drop(self.0.wait());
    }
}

/// Returns the server's write-ahead log files. Only these are blocked: blocking the database too
/// would stop the stale lease renewals that the tests need.
fn logs(process: u32) -> Vec<PathBuf> {
    let open =
        fs::read_dir(format!("/proc/{process}/fd")).expect("inspecting a container needs root");
    let files = open.flatten().filter_map(|it| fs::read_link(it.path()).ok());
    let logs: Vec<_> = files.filter(|it| it.extension().is_some_and(|it| it == "wal")).collect();
    assert!(!logs.is_empty(), "the server has no log open");
    logs
}

/// Checks that `strace` is attached to every thread.
fn is_held(process: u32) -> Result<(), String> {
    let tasks = fs::read_dir(format!("/proc/{process}/task")).map_err(|error| error.to_string())?;
    for task in tasks.flatten() {
        let status = fs::read_to_string(task.path().join("status")).unwrap_or_default();
        if status.lines().any(|line| line == "TracerPid:\t0") {
            return Err(format!("{} is free", task.path().display()));
        }
    }
    Ok(())
}
