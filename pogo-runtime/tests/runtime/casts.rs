//! An accepted cast is either read, or logged and counted as dropped.

use std::{future::pending, time::Duration};

use pogo_core::{
    id::ChildId,
    spec::{ChildSpec, Shutdown},
};
use pogo_runtime::{Callable, Child, ChildContext, Exit};
use serde::{Deserialize, Serialize};

use crate::{
    cluster::{Cluster, Supervisor, WITHIN, ready},
    logging::{lines, wait_for_line},
};

struct Counter;

#[derive(Debug, Clone, Serialize, Deserialize)]
enum Order {
    Add(u64),
    /// Lets a backlog build up until the child is asked to stop.
    AwaitStop,
    /// Advances the test's clock by this many minutes, and adds 1.
    Slow(u64),
    /// Casts to the child itself, and fails.
    Fail,
}

impl Child for Counter {
    const KIND: &'static str = "counter";
    type Args = ();
    type State = u64;

    async fn run(&self, (): (), cx: ChildContext<u64>) -> Exit {
        let mut sum = cx.inherited()?.unwrap_or(0);
        cx.ready();
        while let Some((order, reply)) = cx.next_request::<Self>().await {
            match order {
                Order::Add(number) => sum += number,
                Order::AwaitStop => drop(cx.stopping().await),
                Order::Slow(minutes) => {
                    tokio::time::pause();
                    tokio::time::advance(Duration::from_secs(60 * minutes)).await;
                    tokio::time::resume();
                    sum += 1;
                }
                Order::Fail => {
                    cx.supervisor()?
                        .child_ref::<Self>(cx.id().clone())
                        .cast(&Order::Add(1))
                        .await?;
                    return Err("broken".into());
                }
            }
            reply.send(sum);
            tokio::task::yield_now().await;
        }
        tokio::task::yield_now().await;
        Ok(cx.hand_over(&sum)?)
    }
}

impl Callable for Counter {
    type Request = Order;
    type Reply = u64;
}

/// Another release of [`Counter`], with an incompatible request type.
struct NextCounter;

impl Child for NextCounter {
    const KIND: &'static str = Counter::KIND;
    type Args = ();
    type State = ();

    async fn run(&self, (): (), _cx: ChildContext) -> Exit {
        pending().await
    }
}

impl Callable for NextCounter {
    type Request = bool;
    type Reply = ();
}

/// Starts the member `a` and a counter with a grace period of one hour.
async fn start(cluster: &Cluster, name: &str) -> (Supervisor, ChildId) {
    let a = ready(cluster.member("a").kind(Counter)).await;
    let spec = ChildSpec::new::<Counter>(name, &()).unwrap();
    let id = spec.id.clone();
    a.start_child(spec.shutdown(Shutdown::Grace(Duration::from_secs(3600)))).await.unwrap();
    a.wait_running(&id, WITHIN).await.unwrap();
    (a, id)
}

async fn sum(member: &Supervisor, id: &ChildId) -> u64 {
    member.child_ref::<Counter>(id.clone()).call(&Order::Add(0)).within(WITHIN).await.unwrap()
}

#[tokio::test]
async fn drain_loses_neither_queued_nor_concurrent_casts() {
    let cluster = Cluster::new();
    let (a, id) = start(&cluster, "drained").await;
    a.child_ref::<Counter>(id.clone()).cast(&Order::AwaitStop).await.unwrap();
    for _ in 0..500 {
        a.child_ref::<Counter>(id.clone()).cast(&Order::Add(1)).await.unwrap();
    }
    let b = ready(cluster.member("b").kind(Counter)).await;
    let (report, ()) = tokio::join!(a.leave().within(WITHIN), async {
        for _ in 0..500 {
            b.child_ref::<Counter>(id.clone()).cast(&Order::Add(1)).await.unwrap();
        }
    });
    assert!(report.unwrap().state_lost.is_empty());
    assert_eq!(sum(&b, &id).await, 1000);
    assert!(lines("child=counter/drained").is_empty());
}

#[tokio::test]
async fn long_backlog_is_dropped_in_time_for_the_handover() {
    let (a, id) = start(&Cluster::new(), "overloaded").await;
    a.child_ref::<Counter>(id.clone()).cast(&Order::AwaitStop).await.unwrap();
    for _ in 0..10 {
        a.child_ref::<Counter>(id.clone()).cast(&Order::Slow(10)).await.unwrap();
    }
    a.restart_child(&id).await.unwrap();
    // The wait must not use the clock that the child advances.
    while a.metrics().await.unwrap().runs_started < 2 {
        tokio::task::yield_now().await;
    }
    assert_eq!(sum(&a, &id).await, 4, "a fifth request would end after 45 minutes");
    assert_eq!(lines("casts were dropped child=counter/overloaded casts=6").len(), 1);
    assert_eq!(a.metrics().await.unwrap().casts_dropped, 6);
}

#[tokio::test]
async fn undecodable_mistyped_and_unread_casts_are_logged_and_counted() {
    let cluster = Cluster::new();
    let (a, id) = start(&cluster, "dropping").await;
    let b = ready(cluster.member("b").weight(0)).await;
    b.wait_running(&id, WITHIN).await.unwrap();
    for member in [&a, &b] {
        member.child_ref::<NextCounter>(id.clone()).cast(&true).await.unwrap();
        // A call returns its error to the caller, so it is not counted.
        member.child_ref::<NextCounter>(id.clone()).call(&true).await.unwrap_err();
    }
    a.child_ref::<Counter>(id.clone()).cast(&Order::Fail).await.unwrap();
    for reason in ["request is for another", "request cannot be decoded", "run ended"] {
        wait_for_line(&format!("child=counter/dropping casts=1 reason=\"the {reason}")).await;
    }
    assert_eq!(a.metrics().await.unwrap().casts_dropped, 3);
}
