//! A child's health reaches every member and ends with its run.

use pogo_core::node::Status;
use pogo_runtime::ChildContext;
use tokio::sync::broadcast;

use crate::cluster::{Cluster, Supervisor, WITHIN, child, eventually, id, ready};

/// Starts two members and a child that reports each health value sent to it.
async fn cluster() -> ([Supervisor; 2], broadcast::Sender<Option<String>>) {
    let cluster = Cluster::new();
    let health = broadcast::Sender::<Option<String>>::new(8);
    let member = |name| {
        let health = health.clone();
        ready(cluster.member(name).kind_fn("reporter", move |(): (), cx: ChildContext| {
            let mut health = health.subscribe();
            async move {
                loop {
                    tokio::select! {
                        _ = cx.stopping() => return Ok(()),
                        next = health.recv() => match next.unwrap() {
                            Some(reason) => cx.set_unhealthy(reason),
                            None => cx.set_healthy(),
                        },
                    }
                }
            }
        }))
    };
    let members = [member("a").await, member("b").await];
    members[1].start_child(child("reporter", "c", &())).await.unwrap();
    members[1].wait_running(&id("c"), WITHIN).await.unwrap();
    eventually("subscribed", || async { health.send(None) }).await;
    (members, health)
}

async fn all_see(members: &[Supervisor], expected: Option<&str>) {
    for member in members {
        eventually("saw the health", || async {
            let child = member.lookup(&id("c")).await.unwrap();
            let seen = child.as_ref().map(|it| (&it.status, it.restarts, it.unhealthy.as_deref()));
            if seen == Some((&Status::Running, 0, expected)) { Ok(()) } else { Err(child) }
        })
        .await;
        let counted = member.metrics().await.unwrap().children_unhealthy;
        assert_eq!(counted, u64::from(expected.is_some()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_member_sees_health_changes_while_the_child_keeps_running() {
    let (members, health) = cluster().await;
    let long = "ü".repeat(5000);
    let truncated = "ü".repeat(128);
    for (reported, shown) in [
        (Some("disk full"), Some("disk full")),
        (Some(long.as_str()), Some(truncated.as_str())),
        (Some(""), Some("no reason given")),
        (None, None),
    ] {
        health.send(reported.map(str::to_owned)).unwrap();
        all_see(&members, shown).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_run_starts_healthy() {
    let (members, health) = cluster().await;
    health.send(Some("disk full".to_owned())).unwrap();
    all_see(&members, Some("disk full")).await;
    members[0].restart_child(&id("c")).await.unwrap();
    all_see(&members, None).await;
}
