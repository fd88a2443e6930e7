//! Acknowledged state never goes backwards, and lost state is reported.

use std::{future::pending, time::Duration};

use pogo_core::{
    id::MemberName,
    spec::{Shutdown, limits::STATE_BYTES},
};
use pogo_runtime::{ChildContext, Exit};
use serde_json::{Value, json};

use crate::cluster::{Builder, Cluster, Supervisor, WITHIN, alone, child, eventually, id, ready};

/// Waits until the child publishes `expected` as its endpoint.
async fn publishes(supervisor: &Supervisor, name: &str, expected: &str) {
    eventually(expected, || async {
        let children = supervisor.which_children(pogo_core::node::Listing::Global).await.unwrap();
        let endpoint = children.into_iter().find(|it| it.id == id(name)).and_then(|it| it.endpoint);
        if endpoint.as_deref() == Some(expected) { Ok(()) } else { Err(endpoint) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn checkpoints_replace_an_earlier_handover() {
    async fn add_five((): (), cx: ChildContext<u32>) -> Exit {
        let first = cx.inherited()?.unwrap_or(0);
        cx.hand_over(&first)?;
        for step in 1..=5 {
            cx.checkpoint(&(first + step)).await?;
        }
        cx.ready_at(first.to_string());
        cx.stopping().await;
        Ok(())
    }
    let a = ready(alone().kind_fn("k", add_five)).await;
    a.start_child(child("k", "x", &())).await.unwrap();
    publishes(&a, "x", "0").await;
    a.restart_child(&id("x")).await.unwrap();
    publishes(&a, "x", "5").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn state_survives_a_decoding_error_after_ready() {
    async fn working((): (), cx: ChildContext<Value>) -> Exit {
        cx.ready();
        cx.ready_at(cx.inherited()?.unwrap_or_default().to_string());
        cx.stopping().await;
        Ok(cx.hand_over(&json!([7]))?)
    }
    async fn broken((): (), cx: ChildContext<u32>) -> Exit {
        cx.ready();
        if cx.attempt() == 1 {
            cx.inherited()?;
        }
        cx.ready_at(format!("undecodable: {}", cx.inherited().is_err()));
        cx.stopping().await;
        Ok(())
    }
    let cluster = Cluster::new();
    let a = ready(cluster.member("a").kind_fn("k", working)).await;
    let observer = ready(cluster.member("observer")).await;
    a.start_child(child("k", "x", &())).await.unwrap();
    publishes(&observer, "x", "null").await;
    a.shutdown().await;
    let b = ready(cluster.member("b").kind_fn("k", broken)).await;
    publishes(&observer, "x", "undecodable: true").await;
    b.shutdown().await;
    let _c = ready(cluster.member("c").kind_fn("k", working)).await;
    publishes(&observer, "x", "[7]").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_lists_exactly_the_children_that_lost_state() {
    async fn run(role: String, cx: ChildContext<String>) -> Exit {
        if role != "stateless" {
            cx.inherited()?;
        }
        if role == "checkpointed" {
            cx.checkpoint(&role).await?;
        }
        cx.ready_at("up");
        cx.stopping().await;
        if role == "oversized" {
            assert!(cx.hand_over(&"x".repeat(STATE_BYTES)).is_err());
            return Ok(());
        }
        pending().await
    }
    let with_kind = |builder: Builder| builder.kind_fn("k", run);
    let cluster = Cluster::new();
    let a = ready(with_kind(cluster.member("a"))).await;
    let name = MemberName::new("a").unwrap();
    for role in ["checkpointed", "oversized", "slow", "stateless"] {
        let grace = if role == "oversized" { WITHIN } else { Duration::from_millis(10) };
        a.start_child(child("k", role, &role).shutdown(Shutdown::Grace(grace))).await.unwrap();
        publishes(&a, role, "up").await;
    }
    a.cordon(&name).await.unwrap();
    let _b = ready(with_kind(cluster.member("b"))).await;
    let report = a.leave().within(WITHIN).await.unwrap();
    assert_eq!(report.state_lost, [id("oversized"), id("slow")]);
}
