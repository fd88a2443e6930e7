//! Tests what a member that stores state checks when it starts on a store.

use std::assert_matches;

use pogo::{Builder, StartError, Supervisor, entity::Entity};
use pogo_core::membership::MembershipError;
use tokio::process::Command;

use crate::{
    each_store::{Store, on_each_store, short_ttl},
    entities::wallet::Wallet,
    members::WITHIN,
    support::{output, program},
};

pub(crate) fn bank(url: &str) -> Builder {
    Supervisor::builder("bank").backend(url).kind(Wallet::kind(()))
}

/// Makes a deposit, and returns the number of deposits.
pub(crate) async fn deposit(member: &Supervisor) -> u64 {
    let wallet = Wallet::named(member, "ann").unwrap();
    wallet.write(Wallet::deposit, ()).within(WITHIN).await.unwrap()
}

fn url_without_new(store: Store, endpoints: &[String]) -> String {
    store.url(endpoints, "shop", &short_ttl()).replace("new=yes&", "")
}

async fn init(url: &str) -> String {
    let mut command = Command::new(program("pogo"));
    command.args(["init", "--backend", url]);
    output(command).await.unwrap()
}

async fn wiped_store_serves_no_state_until_it_is_initialized(store: Store) {
    let server = store.start().await;
    let url = url_without_new(store, &server.endpoints());
    let first = init(&url).await;
    let epoch = first.strip_prefix("initialized a new cluster with the epoch ").expect(&first);
    let member = bank(&url).start().await.unwrap();
    assert_eq!(deposit(&member).await, 1);
    let second = init(&url).await;
    assert_eq!(second, format!("the cluster was already initialized, and keeps its epoch {epoch}"));
    member.shutdown().await;

    server.wipe().await;
    if store == Store::Postgres {
        // This creates the schema, but no epoch for the cluster.
        store.join(&server.endpoints(), "another", "ash").await;
    } else {
        pogo::prepare(&url).await.unwrap();
    }
    let error = bank(&url).start().await.unwrap_err();
    assert_matches!(error, StartError::EmptyStore { .. });
    assert!(error.to_string().contains("pogo init"), "{error}");

    assert!(init(&url).await.starts_with("initialized a new cluster"));
    assert_eq!(deposit(&bank(&url).start().await.unwrap()).await, 1);
}

/// Release 0.8.0 has needed an epoch only for strict children.
async fn cluster_with_entities_and_no_epoch_keeps_running(store: Store) {
    let server = store.start().await;
    store.join(&server.endpoints(), "another", "ash").await;
    let url = url_without_new(store, &server.endpoints());

    let member = bank(&format!("{url}&accept_loss=yes")).start().await.unwrap();
    assert_eq!(deposit(&member).await, 1);
    member.shutdown().await;

    assert_eq!(deposit(&bank(&url).start().await.unwrap()).await, 2);
}

async fn only_a_default_name_gets_a_suffix(store: Store) {
    let server = store.start().await;
    let url = store.url(&server.endpoints(), "shop", &short_ttl());
    let first = bank(&url).start().await.unwrap();
    let second = bank(&url).start().await.unwrap();
    second.ready().await.unwrap();

    let members = second.members().await.unwrap();
    let [host, other] = [0, 1].map(|at| members[at].id.name.to_string());
    assert!(other.starts_with(&format!("{host}-")), "{host} {other}");

    let error = bank(&url).name(host).start().await.unwrap_err();
    assert_matches!(error, StartError::Join { source: MembershipError::NameTaken { .. }, .. });
    first.shutdown().await;
}

on_each_store! {
    etcd: default, redis: default, postgres: default;
    wiped_store_serves_no_state_until_it_is_initialized,
    cluster_with_entities_and_no_epoch_keeps_running,
    only_a_default_name_gets_a_suffix,
}

#[tokio::test(flavor = "multi_thread")]
async fn prepare_creates_the_schema_on_postgres() {
    let server = Store::Postgres.start().await;
    let url = url_without_new(Store::Postgres, &server.endpoints());

    pogo::prepare(&url).await.unwrap();
    assert_eq!(deposit(&bank(&url).start().await.unwrap()).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn prepare_waits_for_a_server_that_is_restarting() {
    let server = Store::Postgres.start().await;
    let url = url_without_new(Store::Postgres, &server.endpoints());
    server.kill().await;

    let (prepared, ()) = tokio::join!(biased; pogo::prepare(&url), server.start_again());
    prepared.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn postgres_without_fsync_needs_the_waiver() {
    let server = crate::postgres::PostgresServer::start().await;
    server.sql("ALTER SYSTEM SET fsync = off").await;
    server.kill().await;
    server.start_again().await;
    let url = format!("postgres://shop@{}/shop?new=yes", server.endpoint());

    let error = bank(&url).start().await.unwrap_err();
    assert!(error.to_string().contains("set `fsync = on`"), "{error}");
    let member = bank(&format!("{url}&accept_loss=yes")).start().await.unwrap();
    assert_eq!(deposit(&member).await, 1);
}
