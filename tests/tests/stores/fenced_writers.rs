//! Strict children that write continuously to a database that rejects stale fencing tokens.
//!
//! A run that loses ownership deliberately keeps writing until its fencing deadline.

use std::{
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use pogo::{Builder, ChildContext, ChildId, Exclusivity, StopReason};
use pogo_test_support::ledger::{Ledger, Run, Span};
use rusqlite::{Connection, params};
use tokio::time::interval;

use crate::supervisors::{KIND, bare};

/// Interval between a child's writes.
const TICK: Duration = Duration::from_millis(50);
/// An upsert that has no effect if the stored token is higher.
const WRITE: &str = "INSERT INTO written VALUES (?1, ?2, 1)
    ON CONFLICT (child) DO UPDATE SET token = excluded.token, times = times + 1 WHERE token <= excluded.token";

/// The fenced database and the record of all runs. Clones share the same data.
#[derive(Debug, Clone)]
pub(crate) struct Table {
    ledger: Ledger,
    /// Holds one row per child with the last writer's token, and rejects lower tokens.
    database: Arc<Mutex<Connection>>,
}

impl Default for Table {
    fn default() -> Self {
        let database = Connection::open_in_memory().expect("failed to open database");
        let made = database.execute_batch(
            "CREATE TABLE written (child TEXT PRIMARY KEY, token INTEGER NOT NULL, times INTEGER NOT NULL)",
        );
        made.expect("failed to create table");
        Self { ledger: Ledger::default(), database: Arc::new(Mutex::new(database)) }
    }
}

impl Table {
    /// Writes once and records the current fencing deadline.
    fn write(&self, span: &Span, cx: &ChildContext) {
        let database = self.database.lock().expect("no panic under this lock");
        let now = Instant::now();
        let valid_until = now + cx.valid_for().expect("a strict child has a deadline");
        let token = cx.token().expect("a strict child has a token");
        let row = params![cx.id().as_str(), token.get().cast_signed()];
        let changed = database.execute(WRITE, row).expect("database write failed");
        span.record_write(now, valid_until, changed > 0);
    }

    pub(crate) fn of(&self, id: &ChildId) -> Vec<Run> {
        self.ledger.of(id)
    }

    /// Checks that each child has one active run with a recently accepted write. The error lists
    /// the other children.
    pub(crate) fn takes_writes_of(&self, ids: &[ChildId]) -> Result<(), Vec<(ChildId, Vec<Run>)>> {
        let now = Instant::now();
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
        self.ledger.assert_no_overlap();
        self.assert_tokens_grow();
    }

    /// Asserts that each run of a child has a higher token than the previous one.
    pub(crate) fn assert_tokens_grow(&self) {
        for runs in self.ledger.by_child().values() {
            for pair in runs.windows(2) {
                assert!(pair[0].token < pair[1].token, "the token did not increase: {pair:#?}");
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
            let span = table.ledger.open(&cx, 0);
            let mut ticks = interval(TICK);
            loop {
                tokio::select! {
                    _ = ticks.tick() => table.write(&span, &cx),
                    reason = cx.stopping() => {
                        span.record_stop(reason.clone());
                        if reason != StopReason::OwnershipLost {
                            return Ok(());
                        }
                        break;
                    }
                }
            }
            loop {
                ticks.tick().await;
                table.write(&span, &cx);
            }
        }
    })
}
