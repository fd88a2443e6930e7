//! The hazards of rows that the conformance suite cannot produce: concurrent transactions, standbys and older members.

use std::{num::NonZeroU16, sync::Arc};

use pogo_backend::store::random_u64;
use pogo_core::membership::{
    MembershipError,
    rows::{Home, PageQuery, RowChange, RowCommit, RowRequest, RowResponse, RowStatus, Tag},
};
use pogo_membership_postgres::Schema;
use tokio_postgres::Client;

use super::{
    MANUAL, PostgresServer,
    confirmation::lose_standby,
    create,
    migrations::start_with_first_version,
    pooler::{Pooler, Protection},
    quiet_member,
};
use crate::members::Member;

const ADA: &str = "wallet/ada";
const BOB: &str = "wallet/bob";
const STATE: &str = r#"{"entity_format":1,"state":{"cents":7,"note":"secret"}}"#;
const IDS: &str = "SELECT id FROM pogo.entity_rows ORDER BY id";
const UNTIL_ANOTHER_WAITS: &str = "SET statement_timeout = '60s'; DO 'BEGIN \
    WHILE NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted) LOOP PERFORM pg_sleep(0.01); END LOOP; END'";

pub(super) async fn execute(
    member: &Member,
    request: RowRequest,
) -> Result<RowResponse, MembershipError> {
    member.records.rows().expect("PostgreSQL has rows").execute(request).await
}

pub(super) async fn shard(member: &Member) -> Result<RowResponse, MembershipError> {
    let kind = "wallet".parse().expect("a valid kind");
    execute(member, RowRequest::Homes(vec![Home { kind, shards: NonZeroU16::MIN }])).await
}

async fn assert_cannot_shard(member: &Member, remedy: &str) {
    let error = shard(member).await.expect_err("the kind should be refused");
    assert!(!error.is_retryable() && error.to_string().contains(remedy), "{error}");
}

pub(super) async fn start() -> (Arc<PostgresServer>, Member) {
    let server = PostgresServer::start().await;
    let member = quiet_member(&server.endpoint(), "one").await;
    shard(&member).await.expect("the kind should be sharded");
    (server, member)
}

fn tag() -> Tag {
    Tag(random_u64("test").expect("a random number"))
}

pub(super) fn write(value: &'static str) -> RowChange {
    let status = RowStatus::default();
    RowChange::Write { tag: tag(), status, value: Some(value.into()), notes: value.into() }
}

pub(super) fn load(id: &str, confirm: bool) -> RowRequest {
    RowRequest::Load { ids: vec![id.parse().expect("a valid id")], confirm }
}

/// Loads a row, and returns the request that would change it.
pub(super) async fn prepare(member: &Member, id: &str, change: RowChange) -> RowRequest {
    let response = execute(member, load(id, false)).await;
    let Ok(RowResponse::Loaded { rows, .. }) = response else { panic!("{response:?}") };

    let id = id.parse().expect("a valid id");
    let kind = "wallet".parse().expect("a valid kind");
    let expected = rows[0].expected;
    RowRequest::Commit(vec![RowCommit { id, kind, shard: 0, expected, change, hold: None }])
}

async fn is_applied(member: &Member, commit: RowRequest) -> bool {
    execute(member, commit).await.expect("the commit failed") == RowResponse::Committed(vec![true])
}

pub(super) async fn change(member: &Member, id: &str, change: RowChange) {
    assert!(is_applied(member, prepare(member, id, change).await).await);
}

/// Runs `statements` in a transaction that stays open.
pub(super) async fn begin(server: &PostgresServer, statements: &str) -> Client {
    let client = server.admin().await;
    client.batch_execute(&format!("BEGIN; {statements}")).await.expect("a statement failed");
    client
}

/// Sends `commit`, and commits `transaction` as soon as the request waits for it.
async fn is_applied_behind(transaction: Client, member: &Member, commit: RowRequest) -> bool {
    let ending = format!("{UNTIL_ANOTHER_WAITS}; COMMIT");
    let (ended, outcome) =
        tokio::join!(transaction.batch_execute(&ending), is_applied(member, commit));
    ended.expect("the request should wait for the transaction");
    outcome
}

#[tokio::test]
async fn insert_that_waits_for_a_purge_sees_its_horizon() {
    const PURGE: &str = "DELETE FROM pogo.entity_rows; UPDATE pogo.row_epochs SET horizon = epoch, epoch = epoch + 1";
    let (server, member) = start().await;
    let slow = prepare(&member, ADA, write(STATE)).await;
    change(&member, ADA, RowChange::Delete(tag())).await;

    assert!(!is_applied_behind(begin(&server, PURGE).await, &member, slow).await);
    assert_eq!(server.sql(IDS).await, "");
}

#[tokio::test]
async fn inserted_tombstone_gets_the_epoch_of_a_concurrent_advance() {
    const ADVANCE: &str =
        "SELECT FROM pogo.row_epochs FOR UPDATE; UPDATE pogo.row_epochs SET epoch = 7";
    let (server, member) = start().await;
    let deletion = prepare(&member, ADA, RowChange::Delete(tag())).await;

    assert!(is_applied_behind(begin(&server, ADVANCE).await, &member, deletion).await);
    assert_eq!(server.sql("SELECT deleted_in FROM pogo.entity_rows").await, "7");
}

#[tokio::test]
async fn purge_spares_a_row_that_is_being_created_again() {
    let (server, member) = start().await;
    change(&member, ADA, RowChange::Delete(tag())).await;
    let creation = begin(&server, "UPDATE pogo.entity_rows SET tag = 1, deleted_in = NULL").await;

    execute(&member, RowRequest::Purge).await.unwrap();
    creation.batch_execute("COMMIT").await.unwrap();

    assert_eq!(server.sql(IDS).await, ADA);
}

#[tokio::test]
async fn only_the_load_of_a_gated_row_returns_without_the_standby() {
    let (server, member) = start().await;
    change(&member, ADA, write(STATE)).await;
    let requests = [
        prepare(&member, "wallet/new", write(STATE)).await,
        prepare(&member, ADA, RowChange::Confirm).await,
        load(BOB, false),
        load(ADA, true),
        RowRequest::Page(PageQuery::new("wallet".parse().unwrap(), 1)),
    ];
    let mut senders = Vec::new();
    for (number, request) in requests.into_iter().enumerate() {
        senders.push((quiet_member(&server.endpoint(), &format!("m{number}")).await, request));
    }

    lose_standby(&server).await;
    execute(&member, load(ADA, false)).await.unwrap();

    let checks = senders.iter().map(async |(sender, request)| {
        let error = execute(sender, request.clone()).await.unwrap_err();
        let is_unknown = matches!(error, MembershipError::Ambiguous { .. });
        assert_eq!(is_unknown, matches!(request, RowRequest::Commit(_)), "{request:?}: {error}");
    });
    futures_util::future::join_all(checks).await;
}

#[tokio::test]
async fn rows_and_records_do_not_wait_for_each_other() {
    const END_WAITER: &str = "SELECT pg_terminate_backend(pid) FROM pg_locks WHERE NOT granted";
    let (server, member) = start().await;

    let blocker = begin(&server, "LOCK pogo.scopes, pogo.log IN EXCLUSIVE MODE").await;
    change(&member, ADA, write(STATE)).await;
    blocker
        .batch_execute("ROLLBACK; BEGIN; SELECT FROM pogo.entity_rows FOR UPDATE")
        .await
        .unwrap();

    let commit = prepare(&member, ADA, write(STATE)).await;
    let (outcome, ()) = tokio::join!(execute(&member, commit), async {
        blocker.batch_execute(UNTIL_ANOTHER_WAITS).await.unwrap();
        create(&member, "record").await.unwrap();
        blocker.batch_execute(END_WAITER).await.unwrap();
    });
    outcome.unwrap_err();

    change(&member, BOB, write(STATE)).await;
    assert_eq!(member.observed().reasons, [""; 0]);
}

#[tokio::test]
async fn older_members_and_sharded_kinds_exclude_each_other() {
    let server = PostgresServer::start().await;
    let member = quiet_member(&server.endpoint(), "new").await;
    let scope = server
        .sql("SELECT format('NULL, %s, %L', id, generation) FROM pogo.scopes, pogo.clusters")
        .await;
    // 0.6.0 counts its connections from 1.
    let join = |name| format!("CALL pogo.register_v1({scope}, '{name}', 1, '{name}', 600000, '')");

    server.sql(&join("old")).await;
    assert_cannot_shard(&member, "first upgrade or stop old").await;

    server.sql("UPDATE pogo.leases SET renewed_at = now() - ttl WHERE session = 'old'").await;
    shard(&member).await.unwrap();

    for (request, refusal) in [
        (join("late"), "upgrade this member"),
        (format!("CALL pogo.resume_v1({scope}, 'old', 2)"), "upgrade this member"),
        (format!("CALL pogo.release_v1({scope}, 'old', 1, '{{}}')"), "no longer current"),
    ] {
        let error = server.try_sql(&request).await.unwrap_err();
        assert!(error.contains(refusal), "{error}");
    }
    quiet_member(&server.endpoint(), "newer").await;
}

#[tokio::test]
async fn rows_work_through_a_pooler_after_an_upgrade_without_a_new_grant() {
    let server = start_with_first_version().await;
    server.sql(&Schema::default().sql()).await;
    let pooler = Pooler::start(&server, Protection::None).await;
    let member = quiet_member(&pooler.endpoint(), "one").await;

    let homes = execute(&member, RowRequest::Homes(Vec::new())).await.unwrap();
    assert_eq!(homes, RowResponse::Homes(Vec::new()));

    shard(&member).await.unwrap();
    change(&member, ADA, write(STATE)).await;
    change(&member, BOB, RowChange::Delete(tag())).await;
    execute(&member, RowRequest::Purge).await.unwrap();

    assert_eq!(server.sql(IDS).await, ADA);
}

#[tokio::test]
async fn deletion_erases_the_state_at_once_and_the_id_after_two_epochs() {
    const COPIES: &str = "SELECT count(*) FROM (SELECT r::text FROM pogo.entity_rows r \
        UNION ALL SELECT s::text FROM pg_stats s WHERE schemaname = 'pogo') copies (text) WHERE text ~";
    let view = MANUAL.lines().find(|it| it.starts_with("SELECT")).unwrap();
    let (server, member) = start().await;
    let ids = [ADA, "wallet/eu/zoë"];

    change(&member, "wallet/vacant", write(r#"{"entity_format":1,"keys":[]}"#)).await;
    for id in ids {
        change(&member, id, write(STATE)).await;
    }
    server.sql("ANALYZE pogo.entity_rows").await;
    assert_eq!(server.sql(view).await, "ada|7\neu/zoë|7");

    for id in ids {
        change(&member, id, RowChange::Delete(tag())).await;
    }
    assert_eq!(server.sql(&format!("{COPIES} encode('secret', 'hex')")).await, "0");

    // A new member purges at once. The second epoch ends by a backward step of the clock.
    for (epoch, shift, copies) in [("1", "-5 min", "1"), ("2", "1 day", "0")] {
        server.sql(&format!("UPDATE pogo.row_epochs SET began = now() + '{shift}'")).await;
        let _purger = quiet_member(&server.endpoint(), epoch).await;

        server.shows("SELECT epoch FROM pogo.row_epochs", epoch).await;
        server.shows(&format!("{COPIES} '{ADA}'"), copies).await;
    }
}

#[tokio::test]
async fn truncated_epochs_admit_only_later_loads() {
    let (server, member) = start().await;
    let slow = prepare(&member, ADA, write(STATE)).await;

    server.sql("TRUNCATE pogo.row_epochs").await;
    execute(&member, RowRequest::Purge).await.unwrap();

    assert!(!is_applied(&member, slow).await);
    change(&member, ADA, write(STATE)).await;
}

#[tokio::test]
async fn loss_of_rows_alone_is_detected_and_blocks_rows_until_it_is_recorded() {
    let (server, member) = start().await;
    change(&member, ADA, write("1")).await;
    server.back_up().await;
    change(&member, ADA, write("2")).await;

    server.restore().await;
    member.sees("the end of its session", |observed| observed.evicted).await;
    let member = member.back().await;
    let error = execute(&member, load(ADA, false)).await.unwrap_err();
    assert!(error.to_string().contains("has lost data"), "{error}");

    let response = execute(&member, RowRequest::Loss { recorded: None }).await;
    let Ok(RowResponse::Loss(recorded @ Some(_))) = response else { panic!("{response:?}") };
    let remaining = execute(&member, RowRequest::Loss { recorded }).await.unwrap();
    assert_eq!(remaining, RowResponse::Loss(None));

    // The first commit of the new session deletes the counter of the old one.
    change(&member, ADA, write("3")).await;
    assert_eq!(server.sql("SELECT count(*) FROM pogo.counters WHERE name ~ '/'").await, "1");
}
