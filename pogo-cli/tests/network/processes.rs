//! Helpers for finding and signalling local processes.

use std::fs;

use rustix::process::{Pid, Signal, kill_process};

/// Returns the PIDs of all descendants of `roots`.
pub(crate) fn descendants(roots: &[u32]) -> Vec<u32> {
    let parents: Vec<(u32, u32)> = fs::read_dir("/proc")
        .expect("failed to list processes")
        .filter_map(|entry| {
            let entry = entry.ok()?;
            let id = entry.file_name().to_str()?.parse().ok()?;
            let stat = fs::read_to_string(entry.path().join("stat")).ok()?;
            Some((id, stat.rsplit_once(") ")?.1.split(' ').nth(1)?.parse().ok()?))
        })
        .collect();
    let mut found = roots.to_vec();
    let mut next = 0;
    while let Some(top) = found.get(next).copied() {
        found.extend(parents.iter().filter(|(_, parent)| *parent == top).map(|(id, _)| *id));
        next += 1;
    }
    found.split_off(roots.len())
}

/// Sends `signal` to each process.
pub(crate) fn send(signal: Signal, processes: &[u32]) {
    for process in processes {
        let process = Pid::from_raw(i32::try_from(*process).expect("valid pid"));
        // The process may already have exited.
        let _ = kill_process(process.expect("valid pid"), signal);
    }
}
