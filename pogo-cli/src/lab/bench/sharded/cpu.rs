//! Reads the CPU time of a process and its children from `/proc`.

use std::{fs, io, time::Duration};

/// The unit of the times in `/proc/PID/stat`.
const TICK: Duration = Duration::from_millis(10);

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Process {
    pub(super) name: String,
    pub(super) parent: u32,
    /// Includes the children that have exited.
    cpu: Duration,
}

impl Process {
    pub(super) fn read(pid: u32) -> Option<Self> {
        Self::parse(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
    }

    fn parse(stat: &str) -> Option<Self> {
        let (name, rest) = stat.split_once('(')?.1.rsplit_once(')')?;
        let fields: Vec<_> = rest.split_whitespace().map(|it| it.parse::<u32>().ok()).collect();

        let ticks: u32 = fields.get(11..15)?.iter().copied().sum::<Option<_>>()?;
        Some(Self { name: name.to_owned(), parent: (*fields.get(1)?)?, cpu: TICK * ticks })
    }
}

/// Returns the CPU time of the processes `parents` and of their children.
pub(super) fn of_families(parents: &[u32]) -> io::Result<Duration> {
    let pids = fs::read_dir("/proc")?.filter_map(|it| it.ok()?.file_name().to_str()?.parse().ok());
    let family = pids.filter_map(|pid: u32| {
        Process::read(pid).filter(|it| parents.contains(&pid) || parents.contains(&it.parent))
    });
    Ok(family.map(|it| it.cpu).sum())
}
