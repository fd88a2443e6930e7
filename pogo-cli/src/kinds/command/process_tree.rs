//! Reads the process tree from `/proc`.
//!
//! Orphaned and daemonised processes stay in a shim's tree, because the shim is their nearest
//! subreaper.

use std::{collections::BTreeMap, fs};

use rustix::process::{Pid, Signal, kill_process};

/// A snapshot of one process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ProcessInfo {
    pub(super) id: i32,
    pub(super) parent: i32,
    pub(super) group: i32,
    /// Start time in hundredths of a second since boot.
    pub(super) start_time: u64,
}

/// Returns the direct children of a process.
pub(super) fn children(of: i32) -> Vec<ProcessInfo> {
    listed(of).unwrap_or_else(|| all().remove(&of).unwrap_or_default())
}

/// Returns all descendants of a process, parents first.
///
/// A process that is reparented during the scan may be missed, so callers must scan repeatedly.
pub(super) fn descendants(top: i32) -> Vec<ProcessInfo> {
    if let Some(first) = listed(top) {
        return walk(first, |of| listed(of).unwrap_or_default());
    }
    let mut all = all();
    let mut children = |of| all.remove(&of).unwrap_or_default();
    walk(children(top), children)
}

/// Returns the given processes and all their descendants, breadth first.
fn walk(
    mut found: Vec<ProcessInfo>,
    mut children: impl FnMut(i32) -> Vec<ProcessInfo>,
) -> Vec<ProcessInfo> {
    let mut next = 0;
    while let Some(process) = found.get(next) {
        found.extend(children(process.id));
        next += 1;
    }
    found
}

/// Returns a process's children from `/proc/PID/task/*/children`, or `None` if the kernel lacks
/// these files. This is much cheaper than a full scan, which matters when hundreds of shims stop at
/// once.
fn listed(of: i32) -> Option<Vec<ProcessInfo>> {
    let mut found = Vec::new();
    // A process that has exited has no threads and no children.
    for thread in fs::read_dir(format!("/proc/{of}/task")).into_iter().flatten().flatten() {
        match fs::read_to_string(thread.path().join("children")) {
            Ok(ids) => found.extend(ids.split_whitespace().filter_map(stat)),
            // If the thread still exists, the kernel does not provide the file.
            Err(_) if thread.path().exists() => return None,
            Err(_) => {}
        }
    }
    Some(found)
}

/// Returns all visible processes, grouped by parent id.
fn all() -> BTreeMap<i32, Vec<ProcessInfo>> {
    let mut of = BTreeMap::<_, Vec<_>>::new();
    // If `/proc` cannot be read, the result is empty and the caller scans again later.
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let name = entry.file_name();
        let id = name.to_str().filter(|name| name.bytes().all(|it| it.is_ascii_digit()));
        if let Some(process) = id.and_then(stat) {
            of.entry(process.parent).or_default().push(process);
        }
    }
    of
}

/// Reads `/proc/PID/stat`. Returns `None` if the process no longer exists.
fn stat(id: &str) -> Option<ProcessInfo> {
    read(&String::from_utf8_lossy(&fs::read(format!("/proc/{id}/stat")).ok()?))
}

/// Sends a signal. Ignores errors, which mean that the process has exited or belongs to another
/// user.
pub(super) fn signal(process: i32, signal: Signal) {
    if let Some(process) = Pid::from_raw(process) {
        let _ = kill_process(process, signal);
    }
}

/// Parses a `/proc/PID/stat` line. The process name is in parentheses and may itself contain
/// parentheses.
fn read(stat: &str) -> Option<ProcessInfo> {
    let (head, rest) = stat.rsplit_once(')')?;
    let id = head.split(' ').next()?.parse().ok()?;
    let fields: Vec<_> = rest.split_whitespace().collect();
    let parent = fields.get(1)?.parse().ok()?;
    let group = fields.get(2)?.parse().ok()?;
    let start_time = fields.get(19)?.parse().ok()?;
    Some(ProcessInfo { id, parent, group, start_time })
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, process::Command, thread};

    use super::*;

    #[test]
    fn stat_parser_handles_spaces_and_parentheses_in_the_process_name() {
        let stat = "12 (a) S (b c) S 3 4 5 0 -1 4194560 0 0 0 0 0 0 0 0 20 0 1 0 6789 0 0";
        assert_eq!(read(stat), Some(ProcessInfo { id: 12, parent: 3, group: 4, start_time: 6789 }));
        assert_eq!(read("12 (a"), None);
    }

    #[test]
    fn indirect_descendants_are_found() {
        let process = |id, parent| ProcessInfo { id, parent, group: 0, start_time: 0 };
        let all = [process(2, 1), process(3, 2), process(4, 3), process(5, 1)];
        let children = |of| all.into_iter().filter(|it| it.parent == of).collect();
        let descendants: Vec<_> = walk(children(2), children).iter().map(|it| it.id).collect();
        assert_eq!(descendants, [3, 4]);
    }

    #[test]
    fn thread_lists_and_full_process_scan_both_find_all_children() {
        let start = || Command::new("/bin/sleep").arg("60").spawn().unwrap();
        let mut children = [start(), thread::spawn(start).join().unwrap()];
        let me = i32::try_from(std::process::id()).unwrap();
        let ids = |found: Vec<ProcessInfo>| found.iter().map(|it| it.id).collect::<BTreeSet<_>>();
        let among_all = ids(all().remove(&me).unwrap_or_default());
        let listed = listed(me).map(ids);
        for child in &mut children {
            child.kill().unwrap();
            child.wait().unwrap();
        }
        let started = children.map(|it| i32::try_from(it.id()).unwrap());
        for found in [Some(among_all), listed].into_iter().flatten() {
            assert!(
                started.iter().all(|it| found.contains(it)),
                "{started:?} should all be in {found:?}"
            );
        }
    }
}
