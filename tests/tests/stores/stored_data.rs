//! Opens the dumps of etcd, Redis and PostgreSQL that each release wrote.

#[path = "../stored_data/contents.rs"]
mod contents;

use std::{process::Command, sync::Arc};

use pogo::Supervisor;
use pogo_membership_postgres::Schema;

use self::contents::{
    assert_complete,
    kinds::{Account, ShardedWallet, Wallet},
    parts, path, start,
};
use crate::{etcd::EtcdServer, postgres::PostgresServer, redis::RedisServer};

/// Returns a dump in which the idempotency keys expire in 2277, instead of ten minutes after they were written.
fn dump(fixture: &str) -> String {
    let output = Command::new("gzip").arg("-dc").arg(path(fixture)).output().unwrap();
    assert!(output.status.success(), "{output:?}");

    // PostgreSQL dumps the same text in hexadecimal.
    let dump = String::from_utf8(output.stdout).unwrap();
    dump.replace(",17040678", ",97040678").replace("2c3137303430363738", "2c3937303430363738")
}

/// Checks that a repeated write gets its stored reply.
async fn assert_remembers_key(member: &Supervisor, fixture: &str) {
    let (reply, opening) = match parts(fixture).1 {
        "accounts" => (Account::named(member, "ada").unwrap().add(100).key("opening").await, 100),
        "wallets" => (Wallet::named(member, "bob").unwrap().add(1000).key("opening").await, 1000),
        "rows" => {
            (ShardedWallet::named(member, "bob").unwrap().add(1000).key("opening").await, 1000)
        }
        _ => return,
    };

    assert_eq!(reply.unwrap(), opening);
}

async fn open(fixture: &str, url: &str) {
    let member = start(fixture, url).await;

    assert_complete(&member, fixture).await;
    assert_remembers_key(&member, fixture).await;
    member.shutdown().await;
}

async fn open_etcd(fixture: &str) {
    let server = EtcdServer::start().await;
    server.load(&dump(fixture)).await;

    open(fixture, &format!("etcd://{}/shop?calls=127.0.0.1:0", server.endpoint())).await;
}

async fn open_redis(fixture: &str) {
    let server = RedisServer::start().await;
    server.load(&dump(fixture)).await;

    open(fixture, &format!("redis://{}/shop?calls=127.0.0.1:0", server.endpoint())).await;
}

/// Loads a dump and migrates its schema, as an operator would. Returns the server with its URL.
async fn migrated(fixture: &str) -> (Arc<PostgresServer>, String) {
    let server = PostgresServer::start().await;
    server.load_dump(dump(fixture).as_bytes()).await;
    server.sql(&format!("SET ROLE shop; {}", Schema::default().sql())).await;

    let url = format!("postgres://shop@{}/shop?lossless=yes&calls=127.0.0.1:0", server.endpoint());
    (server, url)
}

async fn open_postgres(fixture: &str) {
    let (_server, url) = migrated(fixture).await;
    open(fixture, &url).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn loss_that_0_8_0_recorded_keeps_the_kind_closed() {
    let (_server, url) = migrated("0.8.0/loss.sql.gz").await;
    let member = start("0.8.0/loss.sql.gz", &url).await;

    let losses = member.data_losses().await.unwrap();
    let is_closed = losses.iter().any(|loss| loss.kind().as_str() == "wallet" && loss.is_closed());
    assert!(is_closed, "{losses:?}");
    member.shutdown().await;
}

macro_rules! fixtures {
    ($($test:ident: $open:ident($fixture:literal),)+) => {$(
        #[tokio::test(flavor = "multi_thread")]
        async fn $test() {
            Box::pin($open($fixture)).await;
        }
    )+};
}

fixtures! {
    etcd_with_agent_of_early_0_1_0_opens: open_etcd("early-0.1.0/agent.etcd.gz"),
    etcd_with_lists_of_0_2_0_opens: open_etcd("0.2.0/lists.etcd.gz"),
    etcd_with_lists_of_0_3_0_opens: open_etcd("0.3.0/lists.etcd.gz"),
    etcd_with_accounts_of_0_4_0_opens: open_etcd("0.4.0/accounts.etcd.gz"),
    etcd_with_wallets_of_0_5_0_opens: open_etcd("0.5.0/wallets.etcd.gz"),
    etcd_with_wallets_of_0_8_0_opens: open_etcd("0.8.0/wallets.etcd.gz"),
    redis_with_agent_of_0_1_0_opens: open_redis("0.1.0/agent.redis.gz"),
    redis_with_lists_of_0_2_0_opens: open_redis("0.2.0/lists.redis.gz"),
    redis_with_lists_of_0_3_0_opens: open_redis("0.3.0/lists.redis.gz"),
    redis_with_lists_of_0_4_0_opens: open_redis("0.4.0/lists.redis.gz"),
    redis_with_wallets_of_0_8_0_opens: open_redis("0.8.0/wallets.redis.gz"),
    postgres_with_wallets_of_0_6_0_opens: open_postgres("0.6.0/wallets.sql.gz"),
    postgres_with_rows_of_0_7_0_opens: open_postgres("0.7.0/rows.sql.gz"),
    postgres_with_rows_of_0_8_0_opens: open_postgres("0.8.0/rows.sql.gz"),
}
