//! Reads the log of the jobs of `cart_member --jobs`.

use std::{collections::BTreeMap, fs, time::Duration};

use crate::{cluster::Cluster, control::now};

/// A singleton, a scheduled job and six workers.
const JOBS: usize = 8;
/// A job that has logged a tick this recently is working.
const RECENT: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy)]
pub(super) struct Run {
    pub(super) member: usize,
    pub(super) started: Duration,
    last_tick: Duration,
}

pub(super) struct Jobs {
    /// The runs of each job, in the order of their starts.
    runs: BTreeMap<String, Vec<Run>>,
    /// When the log was read. Parsing a long one can take longer than `RECENT`.
    read_at: Duration,
}

impl Jobs {
    pub(super) fn read(cluster: &Cluster) -> Self {
        let read_at = now();
        let log = fs::read_to_string(cluster.directory().join("jobs.log")).unwrap_or_default();
        let mut jobs: BTreeMap<String, Vec<Run>> = BTreeMap::new();

        for line in log.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')) {
            let [job, member, started, tick] = line.split(' ').collect::<Vec<_>>()[..] else {
                panic!("invalid line {line:?}");
            };
            let [started, last_tick] =
                [started, tick].map(|micros| Duration::from_micros(micros.parse().unwrap()));

            let runs = jobs.entry(job.to_owned()).or_default();
            runs.retain(|run| run.started != started);
            runs.push(Run {
                member: member.trim_start_matches('m').parse().unwrap(),
                started,
                last_tick,
            });
            runs.sort_by_key(|run| run.started);
        }
        Self { runs: jobs, read_at }
    }

    fn latest(&self) -> impl Iterator<Item = &Run> {
        self.runs.values().filter_map(|runs| runs.last())
    }

    /// Returns whether every job is working on one of `members`.
    pub(super) fn work_on(&self, members: &[usize]) -> bool {
        let works =
            |run: &&Run| run.last_tick + RECENT > self.read_at && members.contains(&run.member);
        self.latest().filter(works).count() == JOBS
    }

    pub(super) fn holder_of_singleton(&self) -> usize {
        self.runs["relay"].last().unwrap().member
    }

    /// Returns the runs that have started since `time`, with their jobs.
    pub(super) fn started_since(&self, time: Duration) -> Vec<(&str, Run)> {
        let runs =
            self.runs.iter().flat_map(|(job, runs)| runs.iter().map(|run| (job.as_str(), *run)));
        runs.filter(|(_, run)| run.started >= time).collect()
    }

    pub(super) fn assert_no_overlap(&self) {
        for (job, runs) in &self.runs {
            for pair in runs.windows(2) {
                assert!(pair[0].last_tick <= pair[1].started, "{job} ran twice: {pair:?}");
            }
        }
    }
}
