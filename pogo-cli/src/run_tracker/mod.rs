//! Records when and where each child ran, to detect lost and duplicate children.
//!
//! Cluster listings lag behind reality, so each run records its own start and end (a span) on the
//! machine's monotonic clock. In-process children write to the ledger directly. Other processes
//! write span files, which are imported. Old spans are compacted, so a demo can run for days.

mod timeline;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use pogo_http::clock::monotonic;
use tokio::sync::Notify;

use self::timeline::Timeline;
pub(crate) use self::timeline::{Changes, RunKey, Standing, Totals};

/// The start and end times of all runs. Clones share the same data.
#[derive(Debug, Clone)]
pub(crate) struct Ledger {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    origin: Duration,
    next_run: AtomicU64,
    changed: Notify,
    timeline: Mutex<Timeline>,
}

/// A guard that records the end of a run when dropped.
#[derive(Debug)]
#[must_use = "the run ends when this is dropped"]
pub(crate) struct RunSpan {
    ledger: Ledger,
    child: String,
    key: RunKey,
}

/// A start or end record imported from another process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    /// The child id.
    pub child: String,
    /// The run that the record belongs to.
    pub key: RunKey,
    /// The member that runs the child.
    pub member: Arc<str>,
    /// Whether the run started or ended.
    pub edge: Edge,
    /// The timestamp, on the machine's monotonic clock.
    pub at: Duration,
}

/// The start or the end of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Edge {
    /// The run started.
    Begin,
    /// The run ended.
    End,
}

/// The process number used for runs in this process.
const THIS_PROCESS: u64 = 0;

impl Default for Ledger {
    fn default() -> Self {
        let inner = Inner {
            origin: monotonic(),
            next_run: AtomicU64::new(0),
            changed: Notify::new(),
            timeline: Mutex::default(),
        };
        Self { inner: Arc::new(inner) }
    }
}

impl Ledger {
    /// Records the start of a run of `child` on `member`.
    pub(crate) fn begin(&self, child: &str, member: &str) -> RunSpan {
        let run = self.inner.next_run.fetch_add(1, Ordering::Relaxed);
        let key = RunKey { process: THIS_PROCESS, run };
        let mut timeline = self.timeline();
        timeline.begin(child, key, &member.into(), self.now());
        drop(timeline);
        self.inner.changed.notify_waiters();
        RunSpan { ledger: self.clone(), child: child.to_owned(), key }
    }

    fn end(&self, child: &str, key: RunKey) {
        // Read the clock before locking, so that contention does not lengthen the run.
        let at = self.now();
        self.timeline().end(child, key, at);
        self.inner.changed.notify_waiters();
    }

    /// Imports records from other processes. Runs may arrive in any order.
    pub(crate) fn enter(&self, entries: impl IntoIterator<Item = Entry>) {
        let mut timeline = self.timeline();
        for Entry { child, key, member, edge, at } in entries {
            let at = self.at(at);
            match edge {
                Edge::Begin => timeline.begin(&child, key, &member, at),
                Edge::End => timeline.end(&child, key, at),
            }
        }
        drop(timeline);
        self.inner.changed.notify_waiters();
    }

    /// Ends all runs of a process that exited at `at` on the machine's monotonic clock.
    pub(crate) fn end_process(&self, process: u64, at: Duration) {
        self.timeline().end_process(process, self.at(at));
        self.inner.changed.notify_waiters();
    }

    /// Returns the ledger time: the time since the ledger was created.
    pub(crate) fn now(&self) -> Duration {
        self.at(monotonic())
    }

    /// Converts a reading of the machine's monotonic clock to ledger time.
    pub(crate) fn at(&self, at: Duration) -> Duration {
        at.saturating_sub(self.inner.origin)
    }

    /// Counts the runs that started while another run of the same child was active.
    pub(crate) fn overlaps(&self) -> u64 {
        self.timeline().overlaps()
    }

    /// Returns the number of active runs and the time of the last change.
    pub(crate) fn totals(&self) -> Totals {
        self.timeline().totals
    }

    /// Returns the running children, grouped by member.
    pub(crate) fn by_member(&self) -> BTreeMap<String, BTreeSet<String>> {
        self.timeline().by_member()
    }

    /// Summarizes the active runs of `children`.
    pub(crate) fn standing<'a>(&self, children: impl IntoIterator<Item = &'a String>) -> Standing {
        self.timeline().standing(children)
    }

    /// Summarizes the runs that started at or after the ledger time `since`.
    pub(crate) fn changes_since(&self, since: Duration) -> Changes {
        self.timeline().changes_since(since)
    }

    /// Waits until all of `children` run.
    ///
    /// # Cancel safety
    /// Nothing is lost by dropping the future.
    pub(crate) async fn all_running(&self, children: &BTreeSet<String>) -> Standing {
        loop {
            // Register for notification before checking, to avoid a lost wakeup.
            let mut changed = std::pin::pin!(self.inner.changed.notified());
            changed.as_mut().enable();
            if self.totals().open >= children.len() {
                let standing = self.standing(children);
                if standing.running == children.len() {
                    return standing;
                }
            }
            changed.await;
        }
    }

    fn timeline(&self) -> MutexGuard<'_, Timeline> {
        self.inner.timeline.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for RunSpan {
    fn drop(&mut self) {
        self.ledger.end(&self.child, self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[&str]) -> BTreeSet<String> {
        ids.iter().map(|id| (*id).to_owned()).collect()
    }

    #[test]
    fn second_run_of_one_child_counts_as_a_duplicate() {
        let ledger = Ledger::default();
        let first = ledger.begin("a", "m1");
        let _other = ledger.begin("b", "m1");
        assert_eq!(ledger.overlaps(), 0);
        let second = ledger.begin("a", "m2");
        assert_eq!(ledger.overlaps(), 1);
        drop(first);
        drop(second);
        let _third = ledger.begin("a", "m2");
        assert_eq!(ledger.overlaps(), 1, "sequential runs should not overlap");
    }

    #[test]
    fn child_that_ended_or_never_began_counts_as_lost() {
        let ledger = Ledger::default();
        let all = ids(&["a", "b", "c"]);
        let a = ledger.begin("a", "m1");
        let b = ledger.begin("b", "m2");
        assert_eq!(ledger.standing(&all).running, 2, "c never began");
        drop(b);
        assert_eq!(ledger.standing(&all).running, 1, "b ended");
        assert_eq!(ledger.by_member(), BTreeMap::from([("m1".to_owned(), ids(&["a"]))]));
        drop(a);
        assert_eq!(ledger.standing(&all), Standing::default());
    }

    #[test]
    fn gap_is_the_time_without_any_run() {
        let ledger = Ledger::default();
        let all = ids(&["a"]);
        let first = ledger.begin("a", "m1");
        assert_eq!(
            ledger.standing(&all).longest_gap,
            Duration::ZERO,
            "the first run should have no gap"
        );
        drop(first);
        let ended = ledger.now();
        while ledger.now() < ended + Duration::from_millis(5) {}
        let _second = ledger.begin("a", "m2");
        let standing = ledger.standing(&all);
        assert!(standing.longest_gap >= Duration::from_millis(5), "{standing:?}");
        assert!(standing.last_began_at >= ended + Duration::from_millis(5), "{standing:?}");
    }

    #[tokio::test]
    async fn all_running_resolves_when_the_last_child_starts() {
        let ledger = Ledger::default();
        let all = ids(&["a", "b"]);
        let _a = ledger.begin("a", "m1");
        let waiting = tokio::spawn({
            let ledger = ledger.clone();
            let all = all.clone();
            async move { ledger.all_running(&all).await }
        });
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished(), "b does not run yet");
        let _b = ledger.begin("b", "m1");
        assert_eq!(waiting.await.unwrap(), ledger.standing(&all));
    }
}
