//! No result counts until a later commit has confirmed it.

use pogo_core::{
    membership::{MembershipError, PutOutcome},
    record::Key,
};

use super::{
    PostgresServer, create,
    pooler::{Pooler, Protection},
    quiet_member,
};
use crate::{
    etcd::Identity,
    members::{Observed, all_work},
};

const WAITING: &str = "SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
const IS_STORED: &str = "SELECT count(*) = 1 FROM pogo.records WHERE key = 'new'";

/// Makes every synchronous commit wait, as on a primary whose standby has been promoted.
pub(super) async fn lose_standby(server: &PostgresServer) {
    server.set("synchronous_standby_names", "absent").await;
    // The checkpointer applies this setting, and does so before its next checkpoint.
    server.sql("CHECKPOINT").await;
}

fn assert_unknown(result: &Result<Vec<PutOutcome>, MembershipError>, cause: &str) {
    let is_unknown =
        matches!(result, Err(MembershipError::Ambiguous { reason, .. }) if reason.contains(cause));
    assert!(is_unknown, "{result:?}");
}

#[tokio::test]
async fn unreplicated_write_reaches_no_read_feed_or_repeated_write() {
    let server = PostgresServer::start().await;
    let endpoint = server.endpoint();
    let members =
        [quiet_member(&endpoint, "writer").await, quiet_member(&endpoint, "reader").await];
    let [writer, reader] = &members;
    let keys = [Key::new("new")];
    lose_standby(&server).await;
    let later_requests = async {
        server.shows(IS_STORED, "t").await;
        // The write waits, but has released its lock.
        server.sql("SELECT FROM pogo.scopes FOR UPDATE NOWAIT").await;
        tokio::join!(reader.records.stamps(&keys), create(reader, "new"))
    };
    let (write, (read, repetition)) = tokio::join!(create(writer, "new"), later_requests);
    assert_unknown(&write, "synchronous standbys");
    assert!(read.is_err() && repetition.is_err(), "{read:?}, {repetition:?}");
    assert!(!reader.observed().shared.contains_key(&keys[0]));

    server.set("synchronous_standby_names", "").await;
    reader.sees("the confirmed write", |it| it.shared.contains_key(&keys[0])).await;
    all_work(&members).await;
}

async fn cancelled_wait_is_no_acknowledgement(server: &PostgresServer, endpoint: &str) {
    server.sql("ALTER ROLE shop SET statement_timeout = '2s'").await;
    let member = quiet_member(endpoint, "writer").await;
    lose_standby(server).await;
    assert_unknown(&create(&member, "new").await, "canceling wait for synchronous replication");
}

#[tokio::test]
async fn cancelled_wait_for_the_standby_has_an_unknown_outcome() {
    let server = PostgresServer::start().await;
    cancelled_wait_is_no_acknowledgement(&server, &server.endpoint()).await;
}

#[tokio::test]
async fn pooler_passes_on_the_warning_of_a_cancelled_wait() {
    let server = PostgresServer::start().await;
    let pooler = Pooler::start(&server, Protection::None).await;
    cancelled_wait_is_no_acknowledgement(&server, &pooler.endpoint()).await;
}

async fn abandoned_calls_end(server: &PostgresServer, endpoint: &str) {
    let member = quiet_member(endpoint, "writer").await;
    lose_standby(server).await;
    let (write, ()) = tokio::join!(create(&member, "new"), server.shows(WAITING, "t"));
    assert_unknown(&write, "no response");
    drop(member);
    server.shows(WAITING, "f").await;
}

#[tokio::test]
async fn abandoned_call_frees_its_server_process() {
    let server = PostgresServer::start().await;
    abandoned_calls_end(&server, &server.endpoint()).await;
}

#[tokio::test]
async fn abandoned_call_frees_its_server_process_behind_a_pooler() {
    for protection in [Protection::None, Protection::Tls(Identity::self_signed("pooler"))] {
        let server = PostgresServer::start().await;
        let pooler = Pooler::start(&server, protection).await;
        abandoned_calls_end(&server, &pooler.endpoint()).await;
    }
}

#[tokio::test]
async fn error_after_the_first_commit_has_an_unknown_outcome_and_fences_the_connection() {
    const LATE_WRITE: &str = "SELECT pogo.lock_session_v1(scope, generation, session, (connection >> 32 << 32) + 1) FROM pogo.members, pogo.clusters";
    let server = PostgresServer::start().await;
    let member = quiet_member(&server.endpoint(), "writer").await;
    server.sql("REVOKE UPDATE ON pogo.anchors FROM shop").await;
    assert_unknown(&create(&member, "new").await, "permission denied");
    assert_eq!(server.sql(IS_STORED).await, "t");

    server.sql("GRANT UPDATE ON pogo.anchors TO shop").await;
    member.sees("the recovery", Observed::is_healthy).await;
    assert!(server.try_sql(LATE_WRITE).await.unwrap_err().contains("no longer current"));
}

#[tokio::test]
async fn unrelated_warning_fails_no_request() {
    const WARN: &str = "CREATE FUNCTION warn() RETURNS trigger LANGUAGE plpgsql \
            AS 'BEGIN SET client_min_messages = warning; RAISE WARNING ''must be vacuumed''; RETURN NULL; END'; \
        CREATE TRIGGER warn AFTER INSERT ON pogo.records EXECUTE FUNCTION warn()";
    let server = PostgresServer::start().await;
    let member = quiet_member(&server.endpoint(), "writer").await;

    server.sql(WARN).await;

    assert_eq!(create(&member, "new").await.unwrap(), [PutOutcome::Applied]);
}

#[tokio::test]
async fn read_only_server_serves_no_read() {
    let server = PostgresServer::start().await;
    let member = quiet_member(&server.endpoint(), "reader").await;
    server.set("default_transaction_read_only", "on").await;
    let error = member.records.stamps(&[Key::new("reader")]).await.unwrap_err();
    assert!(error.to_string().contains("read-only"), "{error}");
}
