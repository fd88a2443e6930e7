//! Tests that a member that stores state acknowledges only writes that are synced or replicated.

use std::{sync::Arc, time::Duration};

use pogo::{StartError, entity::Entity};

use super::{RedisServer, Settings, sentinel::wait_for_replication};
use crate::{
    entities::wallet::Wallet,
    first_start::{bank, deposit},
    members::WITHIN,
    wait::eventually,
};

const META: &str = "{pogo:shop}:v1:bank:meta";

fn url(server: &RedisServer, parameters: &str) -> String {
    format!("redis://{}/shop?new=yes&ttl=60s{parameters}", server.endpoint())
}

async fn server_with(line: &str) -> Arc<RedisServer> {
    RedisServer::start_with(Settings { lines: vec![line.to_owned()], ..Settings::default() }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn server_that_may_lose_writes_needs_the_waiver() {
    for (line, remedy) in [
        ("appendonly no", "`appendonly yes`"),
        ("appendfsync everysec", "`appendfsync always`"),
        ("no-appendfsync-on-rewrite yes", "`no-appendfsync-on-rewrite`"),
        ("user default on nopass ~* +@all -info", "`+info`"),
    ] {
        let server = server_with(line).await;

        let error = bank(&url(&server, "")).start().await.unwrap_err();
        assert!(matches!(error, StartError::MayLoseState { .. }), "{line}: {error}");
        assert!(error.to_string().contains(remedy), "{line}: {error}");

        let member = bank(&url(&server, "&accept_loss=yes")).start().await.unwrap();
        assert_eq!(deposit(&member).await, 1, "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn member_that_cannot_read_the_settings_waits_for_each_sync_or_is_refused() {
    let server = server_with("user default on nopass ~* +@all -config").await;
    let has_waitaof = server.redis_cli(&["waitaof", "0", "0", "0"]).await.is_ok();

    let started = bank(&url(&server, "")).start().await;
    if has_waitaof {
        assert_eq!(deposit(&started.unwrap()).await, 1);
        let statistics = server.admin(&["info", "commandstats"]).await;
        let calls = statistics.split_once("cmdstat_waitaof:calls=").unwrap().1;
        // The test and the member have each made one call to find out whether the command exists.
        assert!(calls.split_once(',').unwrap().0.parse::<u32>().unwrap() > 2, "{statistics}");
    } else {
        let error = started.unwrap_err().to_string();
        assert!(error.contains("`+config|get` before Redis 7.2"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn write_waits_for_a_replica_that_is_gone_until_an_operator_lowers_the_number() {
    let (primary, replica) = RedisServer::start_with_replica().await;
    let member = bank(&url(&primary, "&name=a")).start().await.unwrap();
    assert_eq!(deposit(&member).await, 1);
    assert_eq!(primary.admin(&["hget", META, "replicas"]).await, "1");

    replica.admin(&["replicaof", "no", "one"]).await;
    let wallet = Wallet::named(&member, "ann").unwrap();
    wallet.write(Wallet::deposit, ()).key("2").within(Duration::from_secs(1)).await.unwrap_err();
    let joiner = bank(&url(&primary, "&name=b")).join_timeout(Duration::from_secs(5));
    let error = joiner.start().await.unwrap_err();
    assert!(error.to_string().contains("too few replicas"), "{error}");

    let _operator = bank(&url(&primary, "&name=c&replicas=0")).weight(0).start().await.unwrap();
    let deposits = eventually("the first member follows the new number", WITHIN * 2, || async {
        wallet.write(Wallet::deposit, ()).key("2").await.map_err(|error| error.to_string())
    });
    assert_eq!(deposits.await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn url_with_too_many_replicas_stops_only_its_own_member() {
    let server = RedisServer::start().await;
    let member = bank(&url(&server, "&name=a")).start().await.unwrap();

    let mistaken = bank(&url(&server, "&name=b&replicas=1")).join_timeout(Duration::from_secs(3));
    mistaken.start().await.unwrap_err();

    assert_eq!(server.admin(&["hget", META, "replicas"]).await, "0");
    assert_eq!(deposit(&member).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn running_member_notices_a_new_replica() {
    let (primary, replica) = RedisServer::start_pair(Settings::default()).await;
    let member = bank(&url(&primary, "")).start().await.unwrap();
    assert_eq!(primary.admin(&["hget", META, "replicas"]).await, "0");

    let [host, port] = primary.host_and_port().await;
    replica.admin(&["replicaof", &host, &port]).await;
    wait_for_replication(&replica).await;

    eventually("the number is raised", WITHIN, || async {
        let number = primary.admin(&["hget", META, "replicas"]).await;
        if number == "1" { Ok(()) } else { Err(number) }
    })
    .await;
    assert_eq!(deposit(&member).await, 1);
}
