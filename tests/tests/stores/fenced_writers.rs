//! Strict children that write continuously to a database that rejects stale fencing tokens.
//!
//! A run that loses ownership deliberately keeps writing until its fencing deadline.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use pogo::{Builder, ChildContext, ChildId, Exclusivity, FencingToken, MemberName, StopReason};
use rusqlite::{Connection, params};
use tokio::time::interval;

use crate::supervisors::{KIND, bare, monotonic};

/// Interval between a child's writes.
const TICK: Duration = Duration::from_millis(50);
/// An upsert that has no effect if the stored token is higher.
const WRITE: &str = "INSERT INTO written VALUES (?1, ?2, 1)
    ON CONFLICT (child) DO UPDATE SET token = excluded.token, times = times + 1 WHERE token <= excluded.token";

/// One run of a writer. Times come from [`monotonic`].
#[derive(Debug, Clone)]
pub(crate) struct Run {
    id: ChildId,
    pub(crate) member: MemberName,
    pub(crate) token: Option<FencingToken>,
    pub(crate) began: Duration,
    pub(crate) ended: Option<Duration>,
    /// The stop reason, if a stop was requested.
    pub(crate) stop_reason: Option<StopReason>,
    /// The latest fencing deadline that the run observed.
    valid_until: Duration,
    /// Time of the run's last accepted write.
    wrote: Option<Duration>,
}

#[derive(Debug)]
struct Rows {
    runs: Vec<Run>,
    /// Holds one row per child with the last writer's token, and rejects lower tokens.
    database: Connection,
    /// Pairs of overlapping runs of the same child.
    overlaps: Vec<[Run; 2]>,
}

/// The fenced database and the record of all runs. Clones share the same data.
#[derive(Debug, Clone)]
pub(crate) struct Table(Arc<Mutex<Rows>>);

impl Default for Table {
    fn default() -> Self {
        let database = Connection::open_in_memory().expect("failed to open database");
        let made = database.execute_batch(
            "CREATE TABLE written (child TEXT PRIMARY KEY, token INTEGER NOT NULL, times INTEGER NOT NULL)",
        );
        made.expect("failed to create table");
        Self(Arc::new(Mutex::new(Rows { runs: Vec::new(), database, overlaps: Vec::new() })))
    }
}

/// A guard that records the end of a run on drop.
struct Writer(Table, usize);

impl Table {
    fn open(&self, cx: &ChildContext) -> Writer {
        let mut rows = self.0.lock().expect("no panic under this lock");
        let now = monotonic();
        let run = Run {
            id: cx.id().clone(),
            member: cx.member().clone(),
            token: cx.token(),
            began: now,
            ended: None,
            stop_reason: None,
            valid_until: now,
            wrote: None,
        };
        let beside = rows.runs.iter().find(|it| it.id == run.id && it.ended.is_none()).cloned();
        rows.overlaps.extend(beside.map(|beside| [beside, run.clone()]));
        rows.runs.push(run);
        Writer(self.clone(), rows.runs.len() - 1)
    }

    pub(crate) fn of(&self, id: &ChildId) -> Vec<Run> {
        let rows = self.0.lock().expect("no panic under this lock");
        rows.runs.iter().filter(|run| run.id == *id).cloned().collect()
    }

    /// Checks that each child has one active run with a recently accepted write. The error lists
    /// the other children.
    pub(crate) fn takes_writes_of(&self, ids: &[ChildId]) -> Result<(), Vec<(ChildId, Vec<Run>)>> {
        let now = monotonic();
        let is_writing = |run: &Run| run.wrote.is_some_and(|wrote| now < wrote + TICK * 10);
        let missing = ids.iter().filter_map(|id| {
            let mut runs = self.of(id);
            runs.retain(|run| run.ended.is_none());
            let is_well = matches!(runs.as_slice(), [run] if is_writing(run));
            (!is_well).then(|| (id.clone(), runs))
        });
        let missing: Vec<_> = missing.collect();
        if missing.is_empty() { Ok(()) } else { Err(missing) }
    }

    /// Checks that each child is still in its first run and was not asked to stop.
    pub(crate) fn runs_on(&self, ids: &[ChildId]) -> Result<(), Vec<Run>> {
        for id in ids {
            let runs = self.of(id);
            if !matches!(runs.as_slice(), [run] if run.ended.is_none() && run.stop_reason.is_none())
            {
                return Err(runs);
            }
        }
        Ok(())
    }

    /// Asserts that no runs overlapped and that fencing tokens increased.
    pub(crate) fn assert_strict(&self) {
        let overlaps = self.0.lock().expect("no panic under this lock").overlaps.clone();
        assert!(overlaps.is_empty(), "overlapping runs: {overlaps:#?}");
        self.assert_tokens_grow();
    }

    /// Asserts that each run of a child has a higher token than the previous one.
    pub(crate) fn assert_tokens_grow(&self) {
        let runs = self.0.lock().expect("no panic under this lock").runs.clone();
        let mut last: BTreeMap<&ChildId, &Run> = BTreeMap::new();
        for run in &runs {
            if let Some(former) = last.insert(&run.id, run) {
                assert!(
                    former.token < run.token,
                    "the token did not increase: {former:#?} {run:#?}"
                );
            }
        }
    }

    /// Asserts that no other member started the child before the previous run's fencing deadline.
    pub(crate) fn assert_deadlines_respected(&self, id: &ChildId) {
        for pair in self.of(id).windows(2) {
            let [former, latter] = pair else { continue };
            // A run that stops for another reason releases its claim early.
            let is_lost = matches!(former.stop_reason, None | Some(StopReason::OwnershipLost));
            let is_kept = former.valid_until <= latter.began;
            assert!(is_kept || !is_lost || former.member == latter.member, "{pair:#?}");
        }
    }
}

impl Writer {
    /// Writes once and records the current fencing deadline.
    fn write(&self, cx: &ChildContext) {
        let mut rows = self.0.0.lock().expect("no panic under this lock");
        let Rows { runs, database, .. } = &mut *rows;
        let run = &mut runs[self.1];
        let now = monotonic();
        run.valid_until = now + cx.valid_for().expect("a strict child has a deadline");
        let token = run.token.expect("a strict child has a token");
        let row = params![run.id.as_str(), token.get().cast_signed()];
        if database.execute(WRITE, row).expect("database write failed") > 0 {
            run.wrote = Some(now);
        }
    }

    fn record_stop(&self, reason: StopReason) {
        self.0.0.lock().expect("no panic under this lock").runs[self.1].stop_reason = Some(reason);
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.0.0.lock().expect("no panic under this lock").runs[self.1].ended = Some(monotonic());
    }
}

/// Returns a supervisor builder for etcd with the writer kind registered.
pub(crate) fn writing(endpoints: &[String], cluster: &str, name: &str, table: &Table) -> Builder {
    with_writers(bare(endpoints, cluster, name), table)
}

/// Enables strict mode and registers the writer kind on `member`.
pub(crate) fn with_writers(member: Builder, table: &Table) -> Builder {
    let table = table.clone();
    let member = member.exclusivity(Exclusivity::Strict);
    member.kind_fn(KIND, move |(): (), cx: ChildContext| {
        let table = table.clone();
        async move {
            let writer = table.open(&cx);
            let mut ticks = interval(TICK);
            loop {
                tokio::select! {
                    _ = ticks.tick() => writer.write(&cx),
                    reason = cx.stopping() => {
                        writer.record_stop(reason.clone());
                        if reason != StopReason::OwnershipLost {
                            return Ok(());
                        }
                        break;
                    }
                }
            }
            loop {
                ticks.tick().await;
                writer.write(&cx);
            }
        }
    })
}
