//! The servers that a member refuses, and the remedies that it names.

use std::assert_matches;

use pogo::{Builder, StartError, Supervisor};

use super::{
    Card, PostgresServer, SCOPE, Service, Wallet, await_singletons, servers_with_later_replica,
    url, with_singleton,
};

fn builder(server: &PostgresServer, query: &str) -> Builder {
    Supervisor::builder(SCOPE).backend(url(&[&server.endpoint()], query))
}

#[track_caller]
fn assert_names(error: &StartError, parts: &[&str]) {
    for part in parts {
        assert!(error.to_string().contains(part), "{part}: {error}");
    }
}

/// Checks that entities and singletons are refused with `remedies`, and that other members are not.
async fn assert_refused(server: &PostgresServer, remedies: &[&str]) {
    // Neither of these parameters accepts a loss of state.
    let weaker = builder(server, "accept_best_effort_claims=yes&accept_lost_rows=yes");
    for stateful in [builder(server, "").kind(Wallet::kind()), weaker.kind(Card::kind())] {
        let error = stateful.start().await.unwrap_err();
        assert_matches!(error, StartError::MayLoseState { .. });
        assert_names(&error, &[remedies, &["`accept_loss=yes`"]].concat());
    }

    let singleton = |query| {
        with_singleton(builder(server, query), &tokio::sync::watch::Sender::default()).start()
    };
    let error = singleton("").await.unwrap_err();
    assert_matches!(error, StartError::MayLoseClaims { .. });
    assert_names(&error, &[remedies, &["`accept_best_effort_claims=yes`"]].concat());

    singleton("accept_best_effort_claims=yes").await.unwrap().shutdown().await;
    builder(server, "").start().await.unwrap().shutdown().await;
}

async fn assert_works(server: &PostgresServer, query: &str) {
    let service = Service::start("one", &[&server.endpoint()], query).await;
    let before = service.balances().await;

    assert_eq!(service.add(1).await, before.map(|cents| cents + 1));
    await_singletons(&[&service], 1).await;
    assert_eq!(service.losses().await, []);
    service.member.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn asynchronous_standby_is_refused_and_each_remedy_works() {
    const REMEDIES: [&str; 2] = ["`synchronous_standby_names`", "`lossless=yes`"];
    let [primary, _standby] = PostgresServer::start_with_standby("").await;

    for query in ["lossless=yes", "accept_loss=yes"] {
        assert_works(&primary, query).await;
    }
    // Those members have stored no verdict.
    assert_refused(&primary, &REMEDIES).await;

    primary.set("synchronous_standby_names", "*").await;
    assert_works(&primary, "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_without_fsync_is_refused_even_after_a_verdict() {
    let server = PostgresServer::start().await;
    assert_works(&server, "").await;

    server.set("fsync", "off").await;

    assert_refused(&server, &["`fsync = on`"]).await;
    assert_works(&server, "accept_loss=yes").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_that_hides_its_timeline_and_statistics_works() {
    const HIDE: &str = "REVOKE EXECUTE ON FUNCTION pg_current_wal_lsn FROM PUBLIC; \
        REVOKE SELECT ON pg_stat_replication FROM PUBLIC";
    let server = PostgresServer::start().await;
    server.sql(HIDE).await;

    assert_works(&server, "").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn later_standby_is_refused_if_its_promotion_would_go_unnoticed() {
    let [primary, _standby] = servers_with_later_replica().await;
    primary.sql("REVOKE EXECUTE ON FUNCTION pg_current_wal_lsn FROM PUBLIC").await;

    assert_refused(&primary, &["`pg_current_wal_lsn`", "`lossless=yes`"]).await;
    assert_works(&primary, "lossless=yes").await;

    primary.sql("GRANT EXECUTE ON FUNCTION pg_current_wal_lsn TO shop").await;
    assert_works(&primary, "").await;
}
