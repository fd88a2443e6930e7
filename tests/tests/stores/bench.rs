//! Runs `pogo bench` on each store with real agent processes. Checks correctness, not speed.

use pogo_test_support::by_tier;
use serde_json::Value;
use tokio::process::Command;

use crate::{
    each_store::{Store, on_each_store},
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
async fn no_child_is_lost_or_doubled_in_joins_and_kills(store: Store) {
    let server = store.start().await;
    let url = store.url(&server.endpoints(), "bench", "ttl=5s");

    let children = 2_000;
    let start = trial(&url, "start", children).await;
    assert!(
        figure(&start, "all_visible_ms") > 0.0,
        "a cluster of its own, empty at first: {start}"
    );
    let join = trial(&url, "join", children).await;
    assert!(
        join["moved"] == join["moved_minimum"] && figure(&join, "moved") > f64::from(children / 5),
        "{join}"
    );
    for scenario in ["failover", "acknowledged"] {
        let killed = trial(&url, scenario, children).await;
        assert!(figure(&killed, "all_running_ms") > 0.0, "{killed}");
    }
}

async fn rolling_restart_loses_nothing(url: &str) {
    let trial = trial_with(url, "rolling", by_tier(30, 1_000), &["--state-bytes=200000"]).await;

    assert_eq!((&trial["state_lost"], &trial["calls_failed"]), (&0.into(), &0.into()), "{trial}");
    assert!(trial["state_bytes"] == 200_000 && figure(&trial, "moves_per_child") >= 1.0, "{trial}");
}

/// The backends share one test, because each needs the machine to itself.
#[tokio::test]
async fn rolling_restart_with_large_states_loses_nothing_on_any_backend() {
    for scheme in ["gossip", "libp2p"] {
        rolling_restart_loses_nothing(&format!("{scheme}://127.0.0.1:0?preset=lan")).await;
    }

    for store in Store::ALL {
        let server = store.start().await;
        let url = store.url(&server.endpoints(), "bench", "calls=127.0.0.1:0");
        rolling_restart_loses_nothing(&url).await;
    }
}

async fn idle_agents_are_measured(store: Store) {
    let server = store.start().await;
    let idle = trial(&store.url(&server.endpoints(), "bench", ""), "idle", 10).await;

    assert!(figure(&idle, "rss_mb_per_node") > 0.0, "{idle}");
    for name in ["messages_per_s_per_node", "bytes_per_s_per_node", "received_bytes_per_s_per_node"]
    {
        match store {
            Store::Etcd | Store::Redis => assert!(figure(&idle, name) > 0.0, "{idle}"),
            // This server does not count its traffic.
            Store::Postgres => assert!(idle[name].is_null(), "{idle}"),
        }
    }
}

on_each_store! {
    etcd: default, redis: default, postgres: default;
    idle_agents_are_measured,
}

on_each_store! {
    etcd: soak, redis: soak, postgres: soak;
    no_child_is_lost_or_doubled_in_joins_and_kills,
}
