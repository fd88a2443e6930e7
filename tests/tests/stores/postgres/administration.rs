//! An administrator's routine does no harm.

use pogo_core::record::Key;

use super::{PostgresServer, access::assert_refused, create, pair, quiet_member};
use crate::{
    members::{Observed, all_work},
    redis::claim,
};

const TABLES: &str =
    "SELECT string_agg('pogo.' || tablename, ', ') FROM pg_tables WHERE schemaname = 'pogo'";

#[tokio::test]
async fn running_member_waits_for_a_restore_instead_of_creating_the_schema() {
    let server = PostgresServer::start().await;
    let member = quiet_member(&server.endpoint(), "one").await;
    let dump = server.dump().await;

    server.sql("ALTER SCHEMA pogo RENAME TO former").await;
    member.sees("the cause", |it| it.reasons.iter().any(|it| it.contains("restore it"))).await;
    assert_eq!(server.sql(TABLES).await, "");

    server.load_dump(&dump).await;
    member.sees("the recovery", Observed::is_healthy).await;
    assert!(member.records.get(&[Key::new("one")]).await.unwrap()[0].is_some());
}

#[tokio::test]
async fn no_member_joins_while_a_parallel_restore_loads_its_last_table() {
    let server = PostgresServer::start().await;
    drop(quiet_member(&server.endpoint(), "one").await);

    server.sql("ALTER TABLE pogo.records DROP CONSTRAINT records_pkey").await;

    assert_refused(&server.url(""), "finish the restore").await;
}

#[tokio::test]
async fn member_starts_on_empty_tables() {
    let server = PostgresServer::start().await;
    super::access::pogo(&["epoch", "--backend", &server.url("")]).await;

    server.sql(&format!("TRUNCATE {}", server.sql(TABLES).await)).await;

    claim(&quiet_member(&server.endpoint(), "one").await, "one").await;
}

#[tokio::test]
async fn members_continue_after_a_table_without_records_is_truncated() {
    let server = PostgresServer::start().await;
    let members = pair(&server).await;
    all_work(&members).await;

    for table in ["anchors", "counters", "log"] {
        server.sql(&format!("TRUNCATE pogo.{table}")).await;

        claim(&members[0], table).await;
        members[0].writes(table, "is repaired").await;
        members[1].sees(table, |it| it.shared.contains_key(&Key::new(table))).await;
    }
}

#[tokio::test]
async fn rewrite_of_the_tables_is_no_loss_but_a_reload_may_be() {
    const RELOAD: &str = "CREATE TEMPORARY TABLE saved AS TABLE pogo.scopes; TRUNCATE pogo.scopes; \
        INSERT INTO pogo.scopes OVERRIDING SYSTEM VALUE TABLE saved";
    let server = PostgresServer::start().await;
    let member = quiet_member(&server.endpoint(), "before").await;

    server.sql(&format!("VACUUM (FULL, FREEZE) {}", server.sql(TABLES).await)).await;
    claim(&quiet_member(&server.endpoint(), "after").await, "is not paused").await;
    create(&member, "after the rewrite").await.unwrap();
    assert_eq!(member.observed().reasons, [""; 0]);

    server.sql(RELOAD).await;
    member.sees("the recovery", Observed::is_healthy).await;
    let error = member.claims.as_ref().unwrap().acquire(&[Key::new("one")]).await.unwrap_err();
    assert!(error.to_string().contains("delayed"), "{error}");
}

#[tokio::test]
async fn view_refuses_row_locks() {
    let server = PostgresServer::start().await;
    let _member = quiet_member(&server.endpoint(), "one").await;

    for lock in ["FOR KEY SHARE", "FOR SHARE", "FOR NO KEY UPDATE", "FOR UPDATE"] {
        let error = server.try_sql(&format!("SELECT FROM pogo.entities {lock}")).await.unwrap_err();
        assert!(error.contains(&format!("{lock} is not allowed")), "{error}");
    }
}
