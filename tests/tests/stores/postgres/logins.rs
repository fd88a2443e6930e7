//! A member keeps the connections that work, also if the server refuses new ones.

use std::{
    assert_matches,
    future::{pending, ready},
    sync::{Arc, Mutex},
};

use pogo_core::{membership::MembershipError, record::Key};
use pogo_membership_postgres::{PostgresConfig, PostgresMembership};
use tokio::net::TcpListener;

use super::{
    CLUSTER, PostgresServer, access::assert_refused, backend, confirmation::lose_standby, create,
    migrations::under_load, quiet_member, server::PASSWORD, url,
};
use crate::members::{Member, Observed, refusal};

const SOCKETS: &str = "FROM pg_stat_activity WHERE application_name = 'pogo'";

#[tokio::test]
async fn member_works_on_one_connection_and_opens_more_when_it_may() {
    let server = PostgresServer::start().await;
    server.sql("ALTER ROLE shop CONNECTION LIMIT 1").await;
    let member = Member::join(&backend(&server.url("ttl=4s")), CLUSTER, "one").await;

    server.sql("UPDATE pogo.leases SET renewals = 0").await;
    under_load(&member, server.shows("SELECT renewals >= 2 FROM pogo.leases", "t")).await;
    member.sees("its writes", |it| it.shared.contains_key(&Key::new("one/0"))).await;

    server.sql("ALTER ROLE shop CONNECTION LIMIT -1").await;
    let count = format!("SELECT count(*) {SOCKETS}");
    // Reads and writes need a socket each only while they overlap.
    let reads = async {
        loop {
            member.records.get(&[Key::new("one/0")]).await.unwrap();
        }
    };
    let opens_four = async {
        tokio::select! {
            () = server.shows(&count, "4") => {}
            () = reads => {}
        }
    };
    under_load(&member, opens_four).await;

    server.shows(&count, "3").await;
    assert_eq!(member.observed().reasons, [""; 0]);
}

#[tokio::test]
async fn idle_member_only_compares_the_log_and_finds_a_change_without_a_notification() {
    let server = PostgresServer::start().await;
    let member = quiet_member(&server.endpoint(), "one").await;
    let _other = quiet_member(&server.endpoint(), "two").await;
    server.shows(&format!("SELECT count(*) {SOCKETS} AND query LIKE '%AS has_changed'"), "2").await;

    server.sql("SELECT pogo.remove_member_v1(scope, session, 'f') FROM pogo.members WHERE name = 'two'").await;

    member.sees("the failure", |observed| !observed.down.is_empty()).await;
}

#[tokio::test]
async fn only_connection_outlasts_a_timeout_while_logins_are_refused() {
    let server = PostgresServer::start().await;
    server.sql("ALTER ROLE shop CONNECTION LIMIT 1").await;
    let member = quiet_member(&server.endpoint(), "one").await;
    server.sql("ALTER ROLE shop NOLOGIN").await;

    lose_standby(&server).await;
    create(&member, "late").await.expect_err("no standby has confirmed the write");
    server.set("synchronous_standby_names", "").await;

    member.sees("the recovery", Observed::is_healthy).await;
    member.writes("later", "value").await;
}

#[tokio::test]
async fn member_at_the_limit_frees_its_connections_for_a_rejoin() {
    let server = PostgresServer::start().await;
    server.sql("ALTER ROLE shop CONNECTION LIMIT 2").await;
    let member = quiet_member(&server.endpoint(), "one").await;

    server.sql("SELECT pogo.remove_member_v1(scope, session, 'f') FROM pogo.members").await;

    member.back().await.writes("later", "value").await;
}

#[tokio::test]
async fn lock_timeout_fails_only_its_request() {
    let server = PostgresServer::start().await;
    let member = quiet_member(&server.endpoint(), "one").await;
    let index_build = server.admin().await;
    index_build.batch_execute("BEGIN; LOCK pogo.records IN SHARE MODE").await.unwrap();

    let result = create(&member, "new").await;
    assert_matches!(&result, Err(MembershipError::Unavailable { reason, .. }) if reason.contains("pg_locks"));
    member.records.get(&[Key::new("one")]).await.unwrap();

    index_build.batch_execute("COMMIT").await.unwrap();
    create(&member, "new").await.unwrap();
    assert_eq!(member.observed().reasons, [""; 0]);
}

#[tokio::test]
async fn password_function_is_called_for_each_login() {
    let server = PostgresServer::start().await;
    let token = Arc::new(Mutex::new(Ok(PASSWORD)));
    let current = Arc::clone(&token);
    let (config, _) = PostgresConfig::from_url(&server.url("user=guarded")).unwrap();
    let config = config.password_with(move || ready(current.lock().unwrap().map(str::to_owned)));
    let member = Member::join(&Arc::new(PostgresMembership::new(config)), CLUSTER, "one").await;
    server.sql("ALTER ROLE guarded PASSWORD 'rotated'").await;

    // The member loses a socket in each round, and in the end all of them.
    for (key, next, lost) in [
        ("outdated", Ok(PASSWORD), "1"),
        ("unavailable", Err("the vault is sealed"), "1"),
        ("current", Ok("rotated"), "ALL"),
    ] {
        *token.lock().unwrap() = next;
        server.sql(&format!("SELECT pg_terminate_backend(pid, 10000) FROM (SELECT pid {SOCKETS} LIMIT {lost}) lost")).await;

        member.writes(key, "value").await;
        member.sees(key, |it| it.shared.contains_key(&Key::new(key))).await;
    }
    assert_eq!(member.observed().lost(), None);
}

#[tokio::test]
async fn connect_timeout_limits_a_silent_server_and_the_password_function() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = url(&silent.local_addr().unwrap().to_string(), "connect_timeout=1");
    assert_refused(&url, "no connection within 1s").await;

    let (config, _) = PostgresConfig::from_url(&url).unwrap();
    let config = config.password_with(pending::<Result<String, String>>);
    let error = refusal(&PostgresMembership::new(config)).await;
    assert!(error.is_retryable() && error.to_string().contains("no result within 1s"), "{error}");
}
