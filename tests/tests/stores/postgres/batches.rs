//! The cost of a batch: locked rows, slow statements and misleading statistics.

use std::sync::Arc;

use pogo_core::{
    id::Kind,
    membership::{
        Expect, MembershipError, Put, PutOutcome,
        rows::{CommitOutcome, PageQuery, RowChange, RowCommit, RowRequest, RowResponse},
    },
    time::WallTime,
};

use super::{
    PostgresServer, quiet_member,
    rows::{begin, change, execute, prepare, shard, start, write},
};
use crate::members::Member;

fn wallet() -> Kind {
    "wallet".parse().expect("a valid kind")
}

/// Returns a commit for each of the wallets `names`.
async fn commits(member: &Member, names: &[&str], change: &RowChange) -> Vec<RowCommit> {
    let mut batch = Vec::new();
    for name in names {
        let request = prepare(member, &format!("wallet/{name}"), change.clone()).await;
        let RowRequest::Commit(commit) = request else { panic!("{request:?}") };
        batch.extend(commit);
    }
    batch
}

/// Starts a server on which a transaction that changes more than five rows of `table` exceeds its `statement_timeout`.
async fn start_slow(table: &str) -> (Arc<PostgresServer>, Member) {
    let (server, member) = start().await;
    let slow_down = format!(
        "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
             IF set_config('slow.rows', concat(current_setting('slow.rows', true), 'x'), true) = 'xxxxxx' THEN \
                 PERFORM pg_sleep(60); \
             END IF; \
             RETURN NULL; \
         END $$; \
         CREATE TRIGGER slow AFTER INSERT OR DELETE ON pogo.{table} FOR EACH ROW EXECUTE FUNCTION slow(); \
         ALTER ROLE shop SET statement_timeout = '1s'"
    );
    server.sql(&slow_down).await;
    drop(member);

    let member = quiet_member(&server.endpoint(), "slow").await;
    (server, member)
}

#[tokio::test]
async fn batch_skips_only_the_rows_that_another_client_has_locked() {
    let (server, member) = start().await;
    for name in ["free", "held", "locked", "stale"] {
        change(&member, &format!("wallet/{name}"), write("old")).await;
    }
    let mut batch = commits(&member, &["stale", "locked", "new", "free"], &write("new")).await;
    let mark = commits(&member, &["held"], &RowChange::Confirm).await.remove(0);
    batch.push(RowCommit { hold: Some(std::time::Duration::from_secs(5)), ..mark });
    change(&member, "wallet/stale", write("other")).await;

    let lock = "SELECT FROM pogo.entity_rows WHERE id <> 'wallet/free' FOR UPDATE";
    let blocker = begin(&server, lock).await;
    let send = async || {
        execute(&member, RowRequest::TryCommit { batch: batch.clone(), is_bulk: false }).await
    };

    let [applied, rejected, locked] =
        [CommitOutcome::Applied, CommitOutcome::Rejected, CommitOutcome::Locked];
    assert_eq!(
        send().await.unwrap(),
        RowResponse::Tried(vec![rejected, locked, applied, applied, locked])
    );

    blocker.batch_execute("ROLLBACK").await.unwrap();
    assert_eq!(
        send().await.unwrap(),
        RowResponse::Tried(vec![rejected, applied, rejected, rejected, applied])
    );
}

#[tokio::test]
async fn locked_record_fails_only_its_own_write() {
    let (server, member) = start().await;
    for key in ["free", "locked"] {
        member.writes(key, "old").await;
    }
    let blocker = begin(&server, "SELECT FROM pogo.records WHERE key = 'locked' FOR SHARE").await;
    let batch = ["free", "locked"].map(|key| member.record(key, "new"));

    let outcomes = member.records.put(batch.to_vec()).await.unwrap();
    assert_eq!(outcomes, [PutOutcome::Applied, PutOutcome::Ambiguous]);

    blocker.batch_execute("ROLLBACK").await.unwrap();
    assert_eq!(member.records.put(batch[1..].to_vec()).await.unwrap(), [PutOutcome::Applied]);
}

#[tokio::test]
async fn import_and_erasure_shrink_until_they_fit_the_statement_timeout() {
    let (server, member) = start_slow("entity_rows").await;
    let batch = commits(&member, &["a", "b", "c", "d", "e", "f", "g"], &write("state")).await;

    let error = execute(&member, RowRequest::Import(batch.clone())).await.unwrap_err();
    assert!(matches!(error, MembershipError::Unavailable { .. }), "{error}");
    let imported = execute(&member, RowRequest::Import(batch)).await.unwrap();
    assert_eq!(imported, RowResponse::Committed(vec![true; 7]));

    // The largest batch is divided by eight after each timeout.
    for _ in 0..7 {
        drop(execute(&member, RowRequest::Erase(wallet())).await);
    }
    assert_eq!(server.sql("SELECT count(*) FROM pogo.entity_rows").await, "0");
}

#[tokio::test]
async fn batch_of_records_shrinks_until_it_fits_the_statement_timeout() {
    let (_server, member) = start_slow("records").await;
    let put = |key: u8| Put { expect: Expect::Absent, ..member.record(&key.to_string(), "value") };
    let batch: Vec<_> = (0..7).map(put).collect();

    member.records.put(batch.clone()).await.unwrap_err();

    // The timeout has ended the connection.
    member.writes("probe", "has reconnected").await;
    assert_eq!(member.records.put(batch).await.unwrap(), vec![PutOutcome::Applied; 7]);
}

#[tokio::test]
async fn erasure_is_bounded_in_bytes() {
    const FILL: &str = "INSERT INTO pogo.entity_rows (tag, scope, shard, kind, id, value) \
        SELECT n, scope, 0, kind, 'wallet/' || n, repeat('x', 1 << 20)::bytea FROM pogo.homes, generate_series(1, 8) n";
    let (server, member) = start().await;
    server.sql(FILL).await;

    assert_eq!(
        execute(&member, RowRequest::Erase(wallet())).await.unwrap(),
        RowResponse::Erased(5)
    );
}

#[tokio::test]
async fn scans_of_a_new_scope_read_only_the_rows_that_they_report() {
    const ROWS: u32 = 500;
    // Sparse pages make the partial indexes deeper than the primary key, and so less attractive.
    const FILL: &str = "ALTER TABLE pogo.entity_rows SET (autovacuum_enabled = false); \
        ALTER INDEX pogo.entity_rows_due SET (fillfactor = 10); \
        ALTER INDEX pogo.entity_rows_flagged SET (fillfactor = 10); \
        INSERT INTO pogo.entity_rows (tag, due, flags, scope, shard, kind, id, value) \
        SELECT n, n, 1, -1, 0, 'wallet', 'wallet/' || n, 'x' FROM generate_series(1, 5000) n; \
        ANALYZE pogo.entity_rows; \
        INSERT INTO pogo.entity_rows (tag, scope, shard, kind, id, value) \
        SELECT n, scope, 0, kind, 'wallet/' || n, 'x' FROM pogo.homes, generate_series(1, 500) n";
    const READ: &str = "SELECT pg_stat_get_tuples_returned('pogo.entity_rows_pkey'::regclass)";
    const DISCONNECT: &str = "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity \
        WHERE application_name = 'pogo'";

    let server = PostgresServer::start().await;
    let member = quiet_member(&server.endpoint(), "one").await;
    shard(&member).await.unwrap();
    server.sql(FILL).await;

    let flagged = PageQuery { flags: 1, ..PageQuery::new(wallet(), 10) };
    execute(&member, RowRequest::Page(flagged)).await.unwrap();
    execute(&member, RowRequest::Census(WallTime::from_millis(1 << 40))).await.unwrap();

    // A server process reports its counters when it exits. Only the total needs the primary key.
    drop(member);
    server.sql(DISCONNECT).await;
    server.shows(READ, &ROWS.to_string()).await;
}
