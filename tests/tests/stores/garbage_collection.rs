//! Rounds of unique starts and stops leave nothing behind once the retention has passed (R19).

use std::time::Duration;

use pogo::{Args, cluster::Batch, prelude::*};
use pogo_runtime::internal;
use pogo_test_support::by_tier;

use crate::{
    backend_change::joining,
    each_store::{Store, on_each_store},
    supervisors::SCOPE,
    wait::eventually,
};

const WITHIN: Duration = Duration::from_secs(120);

async fn member(url: &str, name: &str) -> Supervisor {
    let worker = |is_stateful: bool, cx: ChildContext<u8>| async move {
        if is_stateful {
            cx.checkpoint(&1).await?;
        }
        cx.stopping().await;
        Ok(())
    };
    let builder = Supervisor::builder(SCOPE).backend(url).name(name).kind_fn("worker", worker);
    let builder =
        builder.retention(Duration::from_secs(1)).sync_interval(Duration::from_millis(200));
    let member = builder.start().await.unwrap();
    member.ready().await.unwrap();
    member
}

/// Runs two rounds. After each, no member may know any id, and `records` must count none.
async fn churn(url: &str, records: impl AsyncFn() -> usize) {
    let first = member(url, "a").await;
    let second = member(&joining(url, &first).await, "b").await;
    for round in 0..2 {
        let ids: Vec<ChildId> =
            (0..by_tier(500, 200_000)).map(|n| format!("{round}/{n}").parse().unwrap()).collect();
        for ids in ids.chunks(2_000) {
            let specs = ids.iter().map(|id| {
                let is_stateful = Args::new(&id.as_str().ends_with('0')).unwrap();
                ChildSpec::of_kind(id.clone(), "worker".parse().unwrap(), is_stateful)
            });
            for result in second.start_children(specs, Batch::EachAlone).await {
                result.unwrap();
            }
            second.wait_running(ids.last().unwrap(), WITHIN).await.unwrap();
            for result in second.terminate_children(ids.to_vec()).await {
                result.unwrap();
            }
        }
        for ids in ids.chunks(500) {
            eventually("the members forget the ids", WITHIN, || async {
                for member in [&first, &second] {
                    for id in ids {
                        if internal::lookup_child(member, id).await.unwrap().is_some()
                            || member.ending(id).await.unwrap().is_some()
                        {
                            return Err(format!("{id} is still known"));
                        }
                    }
                }
                Ok(())
            })
            .await;
        }
        eventually("all records are collected", WITHIN, || async {
            let count = records().await;
            if count == 0 { Ok(()) } else { Err(format!("{count} records remain")) }
        })
        .await;
    }
    tokio::join!(first.shutdown(), second.shutdown());
}

async fn store_forgets_stopped_children(store: Store) {
    let server = store.start().await;
    let url = store.url(&server.endpoints(), "churn", "");
    churn(&url, async || server.count_records("churn").await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn gossip_forgets_stopped_children() {
    // The members have the only copies.
    churn("gossip://127.0.0.1:0?preset=lan&accept_loss=yes", async || 0).await;
}

on_each_store! {
    etcd: default, redis: default, postgres: default;
    store_forgets_stopped_children,
}
