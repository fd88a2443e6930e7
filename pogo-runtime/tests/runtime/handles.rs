//! Supervisor handles in children, and waiting for a supervisor to stop.

use std::pin::pin;

use futures_util::FutureExt;
use pogo_runtime::ChildContext;
use tokio::time::timeout;

use crate::cluster::{Builder, Cluster, Count, WITHIN, alone, child, id, ready};

fn with_worker(builder: Builder) -> Builder {
    builder.kind_fn("worker", |(): (), cx: ChildContext| async move {
        cx.stopping().await;
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn handle_of_an_initial_child_works_throughout_and_does_not_keep_the_member_alive() {
    let finished = Count::default();
    let count = finished.clone();
    let builder = with_worker(alone()).kind_fn("parent", move |(): (), cx: ChildContext| {
        let supervisor = cx.supervisor().unwrap();
        let count = count.clone();
        async move {
            supervisor.start_child(child("worker", "w", &())).await?;
            count.add();
            cx.stopping().await;
            assert_eq!(supervisor.metrics().await?.runs_failed, 0);
            count.add();
            Ok(())
        }
    });
    let supervisor = builder.children([child("parent", "p", &())]).start().await.unwrap();
    finished.reaches(1).await;
    supervisor.wait_running(&id("w"), WITHIN).await.unwrap();
    let stopped = tokio::spawn(supervisor.stopped());
    drop(supervisor);
    timeout(WITHIN, stopped).await.unwrap().unwrap();
    assert_eq!(finished.now(), 2);
}

#[tokio::test]
async fn leave_moves_the_children_and_is_idempotent() {
    let cluster = Cluster::new();
    let a = ready(with_worker(cluster.member("a"))).await;
    a.start_child(child("worker", "w", &())).await.unwrap();
    a.wait_running(&id("w"), WITHIN).await.unwrap();
    let b = ready(with_worker(cluster.member("b"))).await;
    assert!(a.leave().await.is_some());
    assert!(a.stopped().now_or_never().is_some());
    assert!(a.leave().await.is_none());
    b.wait_running(&id("w"), WITHIN).await.unwrap();
}

#[tokio::test]
async fn stopped_resolves_if_another_member_requests_the_drain() {
    let cluster = Cluster::new();
    let a = ready(cluster.member("a")).await;
    let b = ready(cluster.member("b")).await;
    let mut stopped = pin!(a.stopped());
    assert!(stopped.as_mut().now_or_never().is_none());
    b.drain(&"a".parse().unwrap(), WITHIN).await.unwrap();
    timeout(WITHIN, stopped).await.unwrap();
}
