//! Reads the start and end times that children record for their runs on the host's monotonic clock.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{Read, Seek, SeekFrom},
    path::PathBuf,
    time::Duration,
};

use rustix::time::{ClockId, clock_gettime};
use serde::Deserialize;

/// Returns the current time on the monotonic clock that spans use.
pub(crate) fn now() -> Duration {
    let now = clock_gettime(ClockId::Monotonic);
    let part = |number: i64| u64::try_from(number).expect("negative timestamp");
    Duration::from_secs(part(now.tv_sec)) + Duration::from_nanos(part(now.tv_nsec))
}

/// Identifies a run by member index and that member's run number.
pub(crate) type Run = (usize, u64);

/// The start and end times of all runs in a cluster.
#[derive(Debug)]
pub(crate) struct Spans {
    files: Vec<(PathBuf, u64)>,
    runs: BTreeMap<String, BTreeMap<Run, Span>>,
}

#[derive(Debug, Clone, Copy)]
struct Span {
    began: Duration,
    ended: Option<Duration>,
}

#[derive(Debug, Deserialize)]
struct Line {
    child: String,
    run: u64,
    event: Edge,
    at_ns: u64,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Edge {
    Begin,
    End,
}

impl Spans {
    /// Creates a reader for `files`, one per member.
    pub(crate) fn of(files: impl IntoIterator<Item = PathBuf>) -> Self {
        let files = files.into_iter().map(|path| (path, 0)).collect();
        Self { files, runs: BTreeMap::new() }
    }

    /// Reads the lines appended since the last call.
    pub(crate) fn read(&mut self) {
        for (member, (path, read)) in self.files.iter_mut().enumerate() {
            let Ok(mut file) = File::open(path) else { continue };
            file.seek(SeekFrom::Start(*read)).expect("seek failed");
            let mut text = String::new();
            file.read_to_string(&mut text).expect("failed to read run log");
            // Leave an incomplete last line for the next call.
            let (lines, _) = text.rsplit_once('\n').unwrap_or_default();
            *read += if lines.is_empty() { 0 } else { lines.len() as u64 + 1 };
            for line in lines.lines() {
                let line: Line = serde_json::from_str(line).expect("invalid run record");
                let at = Duration::from_nanos(line.at_ns);
                let runs = self.runs.entry(line.child).or_default();
                match line.event {
                    Edge::Begin => {
                        let span = Span { began: at, ended: None };
                        assert!(
                            runs.insert((member, line.run), span).is_none(),
                            "duplicate start record"
                        );
                    }
                    Edge::End => {
                        let span =
                            runs.get_mut(&(member, line.run)).expect("end record without a start");
                        assert!(span.ended.replace(at).is_none(), "duplicate end record");
                    }
                }
            }
        }
    }

    /// Returns the active runs on `members`, grouped by child.
    pub(crate) fn open(&self, members: &[usize]) -> BTreeMap<&str, Vec<Run>> {
        let open = |runs: &BTreeMap<Run, Span>| -> Vec<Run> {
            let open = runs.iter().filter(|(_, span)| span.ended.is_none()).map(|(run, _)| *run);
            open.filter(|(member, _)| members.contains(member)).collect()
        };
        self.runs.iter().map(|(child, runs)| (child.as_str(), open(runs))).collect()
    }

    /// Returns each child's active run on `members`. Fails if a child has none or several.
    pub(crate) fn one_of_each(
        &self,
        children: &BTreeSet<String>,
        members: &[usize],
    ) -> Result<BTreeMap<String, Run>, String> {
        let open = self.open(members);
        let mut wrong = Vec::new();
        let mut found = BTreeMap::new();
        for child in children {
            match open.get(child.as_str()).map_or(&[][..], Vec::as_slice) {
                [run] => drop(found.insert(child.clone(), *run)),
                other => wrong.push(format!("{child}: {other:?}")),
            }
        }
        if wrong.is_empty() {
            Ok(found)
        } else {
            Err(format!("not one run each on {members:?}: {}", wrong.join(", ")))
        }
    }

    /// Returns the time of the latest start or end of a run.
    pub(crate) fn last_change(&self) -> Duration {
        let spans = self.runs.values().flat_map(BTreeMap::values);
        spans.map(|span| span.ended.unwrap_or(span.began)).max().unwrap_or_default()
    }

    /// Describes all starts and ends since `since` in chronological order.
    pub(crate) fn since(&self, since: Duration) -> Vec<String> {
        let edges = |(child, (member, _), span): (&String, Run, &Span)| {
            let edge = |at: Duration, what| (at, format!("{child} {what} on {member}"));
            [Some(edge(span.began, "begins")), span.ended.map(|at| edge(at, "ends"))]
        };
        let runs = self
            .runs
            .iter()
            .flat_map(|(child, runs)| runs.iter().map(move |(run, span)| (child, *run, span)));
        let mut edges: Vec<_> = runs.flat_map(edges).flatten().filter(|it| it.0 >= since).collect();
        edges.sort();
        let ms = |at: Duration| at.saturating_sub(since).as_millis();
        edges.into_iter().map(|(at, what)| format!("+{} ms {what}", ms(at))).collect()
    }

    /// Returns the previously started children that had no active run at some time after `since`.
    pub(crate) fn lost(&self, since: Duration) -> BTreeSet<&str> {
        let lost = |runs: &BTreeMap<Run, Span>| {
            let mut spans: Vec<_> = runs.values().collect();
            spans.sort_by_key(|span| span.began);
            let mut until = Duration::ZERO;
            let mut gap = false;
            for span in spans {
                gap |= until > Duration::ZERO && span.began > until && span.began > since;
                until = until.max(span.ended.unwrap_or(Duration::MAX));
            }
            gap || until < Duration::MAX
        };
        let all = self.runs.iter().filter(|(_, runs)| lost(runs));
        all.map(|(child, _)| child.as_str()).collect()
    }

    /// Returns the children with overlapping runs on `members` between `since` and `until`.
    pub(crate) fn duplicated(
        &self,
        members: &[usize],
        since: Duration,
        until: Duration,
    ) -> BTreeSet<&str> {
        let duplicated = |runs: &BTreeMap<Run, Span>| {
            let here = runs.iter().filter(|((member, _), _)| members.contains(member));
            let cut = |span: &Span| {
                (span.began.max(since), span.ended.unwrap_or(Duration::MAX).min(until))
            };
            let mut spans: Vec<_> =
                here.map(|(_, span)| cut(span)).filter(|(from, to)| from < to).collect();
            spans.sort_unstable();
            spans.windows(2).any(|pair| pair[1].0 < pair[0].1)
        };
        let all = self.runs.iter().filter(|(_, runs)| duplicated(runs));
        all.map(|(child, _)| child.as_str()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Builds spans for child `a` from `(member, start, end)` tuples.
    fn spans(runs: &[(usize, u64, Option<u64>)]) -> Spans {
        let mut spans = Spans::of([]);
        for (number, (member, began, ended)) in (0..).zip(runs) {
            let span = Span { began: ms(*began), ended: ended.map(ms) };
            spans.runs.entry("a".to_owned()).or_default().insert((*member, number), span);
        }
        spans
    }

    #[test]
    fn gap_between_runs_counts_as_lost() {
        let a = BTreeSet::from(["a"]);
        assert_eq!(spans(&[(0, 1, Some(5)), (1, 6, None)]).lost(ms(2)), a);
        assert_eq!(spans(&[(0, 1, Some(5))]).lost(ms(2)), a, "the child is no longer running");
        assert!(
            spans(&[(0, 1, Some(5)), (1, 6, None)]).lost(ms(7)).is_empty(),
            "the gap is before the window"
        );
        assert!(spans(&[(0, 1, Some(5)), (1, 4, None)]).lost(ms(2)).is_empty());
        assert!(spans(&[(0, 1, None), (1, 4, Some(5))]).lost(ms(2)).is_empty());
    }

    #[test]
    fn overlapping_runs_on_one_side_count_as_duplicates() {
        let two = spans(&[(0, 1, None), (1, 10, Some(20))]);
        assert_eq!(two.duplicated(&[0, 1], ms(0), ms(100)), BTreeSet::from(["a"]));
        assert!(
            two.duplicated(&[0, 1], ms(20), ms(100)).is_empty(),
            "the overlap is before the window"
        );
        assert!(
            two.duplicated(&[0, 1], ms(0), ms(10)).is_empty(),
            "the overlap is after the window"
        );
        assert!(
            two.duplicated(&[0, 2], ms(0), ms(100)).is_empty(),
            "the second run is across the partition"
        );
    }

    #[test]
    fn one_of_each_rejects_missing_and_duplicate_runs() {
        let children = BTreeSet::from(["a".to_owned()]);
        let two = spans(&[(0, 1, None), (1, 10, None), (2, 1, Some(2))]);
        assert_eq!(
            two.one_of_each(&children, &[1, 2]).expect("each child should run once")["a"],
            (1, 1)
        );
        assert!(two.one_of_each(&children, &[0, 1]).is_err());
        assert!(two.one_of_each(&children, &[2]).is_err());
        assert_eq!(two.last_change(), ms(10));
    }
}
