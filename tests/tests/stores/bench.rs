//! Runs `pogo bench` on each store with real agent processes. Checks correctness, not speed.

use pogo_test_support::by_tier;
use serde_json::Value;
use tokio::process::Command;

use crate::{
    etcd::EtcdServer,
    postgres::PostgresServer,
    redis::RedisServer,
    support::{output, program},
};

/// Runs one trial, asserts that no child was lost or duplicated, and returns the results.
async fn trial(url: &str, scenario: &str, children: u32) -> Value {
    trial_with(url, scenario, children, &[]).await
}

async fn trial_with(url: &str, scenario: &str, children: u32, flags: &[&str]) -> Value {
    let children = children.to_string();
    let mut command = Command::new(program("pogo"));
    command.args(["bench", "--json", "--trials", "1", "--for", "3s", "--backend", url]);
    command.args(["--scenario", scenario, "--children", &children]).args(flags);
    let printed = output(command).await.unwrap_or_else(|error| panic!("{error}"));
    let trial: Value = serde_json::from_str(&printed).expect("an object");
    assert_eq!((&trial["lost"], &trial["duplicates"]), (&0.into(), &0.into()), "{trial}");
    trial
}

fn figure(trial: &Value, name: &str) -> f64 {
    trial[name].as_f64().unwrap_or_else(|| panic!("{name} in {trial}"))
}

/// The tests of `pogo-cli` run these scenarios on gossip, and the fault tests kill members on each store.
mod soak {
    use super::{EtcdServer, PostgresServer, RedisServer, loses_none};

    #[tokio::test]
    async fn no_child_is_lost_or_doubled_over_postgres_whoever_joins_or_is_killed() {
        loses_none(&PostgresServer::start().await.url("ttl=5s")).await;
    }

    #[tokio::test]
    async fn no_child_is_lost_or_doubled_over_etcd_whoever_joins_or_is_killed() {
        let server = EtcdServer::start().await;
        loses_none(&format!("etcd://{}/bench?new=yes", server.endpoint())).await;
    }

    #[tokio::test]
    async fn no_child_is_lost_or_doubled_over_redis_whoever_joins_or_is_killed() {
        let server = RedisServer::start().await;
        loses_none(&format!("redis://{}/bench?new=yes", server.endpoint())).await;
    }
}

async fn loses_none(server: &str) {
    let children = 2_000;
    let start = trial(server, "start", children).await;
    assert!(
        figure(&start, "all_visible_ms") > 0.0,
        "a cluster of its own, empty at first: {start}"
    );
    let join = trial(server, "join", children).await;
    assert!(
        join["moved"] == join["moved_minimum"] && figure(&join, "moved") > f64::from(children / 5),
        "{join}"
    );
    for scenario in ["failover", "acknowledged"] {
        let killed = trial(server, scenario, children).await;
        assert!(figure(&killed, "all_running_ms") > 0.0, "{killed}");
    }
}

#[tokio::test]
async fn rolling_restart_with_large_states_loses_nothing_on_any_backend() {
    let etcd = EtcdServer::start().await;
    let redis = RedisServer::start().await;
    let urls = [
        "gossip://127.0.0.1:0?preset=lan".to_owned(),
        "libp2p://127.0.0.1:0?preset=lan".to_owned(),
        format!("etcd://{}/bench?new=yes&calls=127.0.0.1:0", etcd.endpoint()),
        format!("redis://{}/bench?new=yes&calls=127.0.0.1:0", redis.endpoint()),
    ];
    for url in urls {
        let trial =
            trial_with(&url, "rolling", by_tier(30, 1_000), &["--state-bytes=200000"]).await;
        assert_eq!(
            (&trial["state_lost"], &trial["calls_failed"]),
            (&0.into(), &0.into()),
            "{trial}"
        );
        assert!(
            trial["state_bytes"] == 200_000 && figure(&trial, "moves_per_child") >= 1.0,
            "{trial}"
        );
    }
}

#[tokio::test]
async fn idle_agents_are_measured_by_their_servers() {
    let etcd = EtcdServer::start().await;
    let redis = RedisServer::start().await;
    let urls = [
        format!("etcd://{}/bench?new=yes", etcd.endpoint()),
        format!("redis://{}/bench?new=yes", redis.endpoint()),
    ];
    for url in urls {
        let idle = trial(&url, "idle", 0).await;
        for name in
            ["messages_per_s_per_node", "bytes_per_s_per_node", "received_bytes_per_s_per_node"]
        {
            assert!(figure(&idle, name) > 0.0, "{idle}");
        }
    }
}

#[tokio::test]
async fn idle_agents_on_postgres_are_measured_without_traffic() {
    let idle = trial(&PostgresServer::start().await.url(""), "idle", 10).await;
    assert!(
        figure(&idle, "rss_mb_per_node") > 0.0 && idle["bytes_per_s_per_node"].is_null(),
        "{idle}"
    );
}
