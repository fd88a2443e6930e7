//! Computes gaps and overlaps from the start and end times of runs.
//!
//! Records from different processes arrive late and interleaved, so results depend only on
//! timestamps and not on arrival order.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// Identifies one run of a child.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct RunKey {
    /// A number that is unique to each process start.
    pub process: u64,
    /// A number that is unique among the child's runs in that process.
    pub run: u64,
}

/// The runs of all children. Old runs are compacted into counters.
#[derive(Debug, Default)]
pub(super) struct Timeline {
    children: BTreeMap<String, ChildRuns>,
    /// Number of overlaps among the compacted runs.
    compacted_overlaps: u64,
    pub(super) totals: Totals,
}

/// Running totals, maintained incrementally so that reading them does not disturb a benchmark.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    /// Number of active runs.
    pub open: usize,
    /// When a run last began or ended.
    pub changed_at: Duration,
}

impl Totals {
    fn end(&mut self, run: &mut Run, at: Duration) {
        if run.ended_at.is_none() {
            run.ended_at = Some(at);
            self.open -= 1;
            self.changed_at = self.changed_at.max(at);
        }
    }
}

/// The runs of one child, ordered by start time.
#[derive(Debug, Default)]
struct ChildRuns {
    runs: Vec<Run>,
    /// The latest end time among the compacted runs.
    compacted_until: Option<Duration>,
}

#[derive(Debug)]
struct Run {
    key: RunKey,
    member: Arc<str>,
    began_at: Duration,
    ended_at: Option<Duration>,
}

/// A summary of the active runs of a set of children.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Standing {
    /// Number of children that are running.
    pub running: usize,
    /// The earliest start time among the running children.
    pub first_began_at: Duration,
    /// The latest start time among the running children.
    pub last_began_at: Duration,
    /// The longest downtime before the current run of any child.
    pub longest_gap: Duration,
}

/// A summary of the runs that started since a given time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Changes {
    /// The children that began a run.
    pub began: BTreeSet<String>,
    /// When the first run began.
    pub first_began_at: Duration,
    /// When the last run began.
    pub last_began_at: Duration,
    /// The longest downtime before any of these runs.
    pub longest_gap: Duration,
}

/// Number of most recent runs per child that are never compacted.
const MIN_RUNS_KEPT: usize = 4;
/// The age at which a finished run may be compacted. Records delayed by more than this may be
/// miscounted.
const COMPACT_AFTER: Duration = Duration::from_secs(30);

impl Timeline {
    pub(super) fn begin(&mut self, child: &str, key: RunKey, member: &Arc<str>, at: Duration) {
        if !self.children.contains_key(child) {
            self.children.insert(child.to_owned(), ChildRuns::default());
        }
        let Some(track) = self.children.get_mut(child) else { return };
        let run = Run { key, member: Arc::clone(member), began_at: at, ended_at: None };
        let index = track.runs.partition_point(|other| other.began_at <= at);
        track.runs.insert(index, run);
        self.compacted_overlaps += track.compact(at);
        self.totals.open += 1;
        self.totals.changed_at = self.totals.changed_at.max(at);
    }

    pub(super) fn end(&mut self, child: &str, key: RunKey, at: Duration) {
        let runs = self.children.get_mut(child).map(|track| track.runs.iter_mut());
        if let Some(run) = runs.and_then(|mut runs| runs.find(|run| run.key == key)) {
            self.totals.end(run, at);
        }
    }

    /// Ends all runs of a process that has exited.
    pub(super) fn end_process(&mut self, process: u64, at: Duration) {
        let runs = self.children.values_mut().flat_map(|track| &mut track.runs);
        for run in runs.filter(|run| run.key.process == process) {
            // Clamp the time, so that a run never ends before it starts.
            let at = at.max(run.began_at);
            self.totals.end(run, at);
        }
    }

    pub(super) fn overlaps(&self) -> u64 {
        self.compacted_overlaps + self.children.values().map(ChildRuns::overlaps).sum::<u64>()
    }

    pub(super) fn by_member(&self) -> BTreeMap<String, BTreeSet<String>> {
        let mut members: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (child, track) in &self.children {
            for run in track.open() {
                members.entry(run.member.to_string()).or_default().insert(child.clone());
            }
        }
        members
    }

    pub(super) fn standing<'a>(&self, children: impl IntoIterator<Item = &'a String>) -> Standing {
        let mut standing = Standing::default();
        for child in children {
            let Some(track) = self.children.get(child) else { continue };
            let Some(began_at) = track.open().map(|run| run.began_at).min() else { continue };
            let first = if standing.running == 0 { began_at } else { standing.first_began_at };
            standing.running += 1;
            standing.first_began_at = first.min(began_at);
            standing.last_began_at = standing.last_began_at.max(began_at);
            standing.longest_gap = standing.longest_gap.max(track.gap_before(began_at));
        }
        standing
    }

    pub(super) fn changes_since(&self, since: Duration) -> Changes {
        let mut changes = Changes::default();
        for (child, track) in &self.children {
            for run in track.runs.iter().filter(|run| run.began_at >= since) {
                let first =
                    if changes.began.is_empty() { run.began_at } else { changes.first_began_at };
                changes.first_began_at = first.min(run.began_at);
                changes.began.insert(child.clone());
                changes.last_began_at = changes.last_began_at.max(run.began_at);
                changes.longest_gap = changes.longest_gap.max(track.gap_before(run.began_at));
            }
        }
        changes
    }
}

impl ChildRuns {
    fn open(&self) -> impl Iterator<Item = &Run> {
        self.runs.iter().filter(|run| run.ended_at.is_none())
    }

    /// Counts the runs that started while an earlier run was still active.
    fn overlaps(&self) -> u64 {
        let mut until = self.compacted_until.unwrap_or_default();
        let mut overlaps = 0;
        for run in &self.runs {
            overlaps += u64::from(run.began_at < until);
            until = until.max(run.ended_at.unwrap_or(Duration::MAX));
        }
        overlaps
    }

    /// Returns the downtime just before `at`, or zero if there was no earlier run.
    fn gap_before(&self, at: Duration) -> Duration {
        let earlier = self.runs.iter().filter(|run| run.began_at < at);
        let ends = earlier.map(|run| run.ended_at.unwrap_or(Duration::MAX));
        let last = ends.chain(self.compacted_until).max();
        last.map_or(Duration::ZERO, |last| at.saturating_sub(last))
    }

    /// Removes old runs and returns the number of overlaps among them.
    fn compact(&mut self, now: Duration) -> u64 {
        let mut overlaps = 0;
        while self.runs.len() > MIN_RUNS_KEPT {
            let Some(Run { began_at, ended_at: Some(ended_at), .. }) = self.runs.first() else {
                break;
            };
            if *ended_at + COMPACT_AFTER > now {
                break;
            }
            let until = self.compacted_until.unwrap_or_default();
            overlaps += u64::from(*began_at < until);
            self.compacted_until = Some(until.max(*ended_at));
            self.runs.remove(0);
        }
        overlaps
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Records `(process, run, start, end)` tuples in the given order.
    fn timeline(runs: &[(u64, u64, u64, Option<u64>)]) -> Timeline {
        let mut timeline = Timeline::default();
        for (process, run, began, ended) in runs {
            let key = RunKey { process: *process, run: *run };
            timeline.begin("a", key, &format!("m{process}").into(), ms(*began));
            if let Some(ended) = ended {
                timeline.end("a", key, ms(*ended));
            }
        }
        timeline
    }

    fn ids() -> BTreeSet<String> {
        BTreeSet::from(["a".to_owned()])
    }

    #[test]
    fn arrival_order_does_not_matter() {
        let records = [(1, 1, 100, Some(200)), (2, 1, 205, Some(300)), (1, 2, 290, None)];
        let mut backwards = records;
        backwards.reverse();
        for runs in [records, backwards] {
            let timeline = timeline(&runs);
            assert_eq!(timeline.overlaps(), 1, "only the run at 290 should overlap: {timeline:?}");
            let standing = timeline.standing(&ids());
            assert_eq!((standing.running, standing.last_began_at), (1, ms(290)));
            assert_eq!(standing.longest_gap, ms(0));
            assert_eq!(timeline.changes_since(ms(150)).longest_gap, ms(5));
        }
    }

    #[test]
    fn killed_run_ends_with_its_process() {
        let mut timeline = timeline(&[(1, 1, 100, None), (2, 1, 250, None)]);
        assert_eq!(timeline.overlaps(), 1, "the exit of process 1 is not recorded yet");
        timeline.end_process(1, ms(240));
        assert_eq!(timeline.overlaps(), 0);
        let standing = timeline.standing(&ids());
        assert_eq!((standing.running, standing.longest_gap), (1, ms(10)));
        assert_eq!(timeline.by_member(), BTreeMap::from([("m2".to_owned(), ids())]));
    }

    #[test]
    fn successor_that_starts_before_its_predecessor_ends_is_a_duplicate() {
        let mut timeline = timeline(&[(1, 1, 100, None), (2, 1, 230, None)]);
        timeline.end_process(1, ms(240));
        assert_eq!(timeline.overlaps(), 1);
    }

    #[test]
    fn runs_of_a_restarted_process_are_tracked_separately() {
        let mut timeline = timeline(&[(1, 1, 100, None)]);
        timeline.end_process(1, ms(200));
        timeline.begin("a", RunKey { process: 2, run: 1 }, &"m1".into(), ms(300));
        timeline.end("a", RunKey { process: 1, run: 1 }, ms(350));
        let standing = timeline.standing(&ids());
        assert_eq!((standing.running, standing.longest_gap), (1, ms(100)));
        assert_eq!(timeline.overlaps(), 0);
    }

    #[test]
    fn changes_since_lists_only_children_started_after_that_time() {
        let mut timeline = timeline(&[(1, 1, 100, Some(500)), (3, 1, 520, None)]);
        timeline.begin("b", RunKey { process: 1, run: 1 }, &"m1".into(), ms(100));
        let changes = timeline.changes_since(ms(400));
        assert_eq!(changes.began, ids());
        assert_eq!((changes.last_began_at, changes.longest_gap), (ms(520), ms(20)));
        assert_eq!(timeline.changes_since(ms(600)), Changes::default());
    }

    #[test]
    fn compaction_preserves_the_overlap_count() {
        let mut timeline = Timeline::default();
        for run in 0..100_u64 {
            let key = RunKey { process: 1, run };
            // Each run starts 1 s before the previous one ends.
            timeline.begin("a", key, &"m".into(), ms(run * 10_000));
            timeline.end("a", key, ms(run * 10_000 + 11_000));
        }
        assert_eq!(timeline.overlaps(), 99);
        assert!(timeline.children["a"].runs.len() <= MIN_RUNS_KEPT + 2, "{timeline:?}");
        assert_eq!(timeline.standing(&ids()).running, 0);
    }
}
