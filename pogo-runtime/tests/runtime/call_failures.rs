//! What callers learn when a child fails or hangs, and what that costs other callers.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use pogo_runtime::{CallError, Callable, Child, ChildContext, ChildRef, Exit};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::cluster::{Cluster, Supervisor, WITHIN, eventually, ready};

#[derive(Clone, Default)]
struct Worker {
    cannot_start: Arc<AtomicBool>,
    release: Arc<Notify>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
enum Order {
    Reply,
    Panic,
    /// The handler replies, and then waits for `release`.
    Hang,
}

impl Child for Worker {
    const KIND: &'static str = "worker";
    type Args = ();
    type State = ();

    async fn run(&self, (): (), cx: ChildContext) -> Exit {
        if self.cannot_start.load(Ordering::SeqCst) {
            return Err("no database".into());
        }
        cx.ready();
        while let Some((order, reply)) = cx.next_request::<Self>().await {
            assert!(!matches!(order, Order::Panic), "bad request");
            reply.send(());
            if matches!(order, Order::Hang) {
                self.release.notified().await;
            }
        }
        Ok(())
    }
}

impl Callable for Worker {
    type Request = Order;
    type Reply = ();
}

/// Returns the member that runs the children, and one that calls them remotely.
async fn members(worker: &Worker) -> [Supervisor; 2] {
    let cluster = Cluster::new();
    let member = |name, weight| {
        let builder = cluster.member(name).weight(weight).kind(worker.clone());
        ready(builder.restart_delays(Duration::from_millis(10), WITHIN * 4))
    };
    [member("a", 1).await, member("b", 0).await]
}

fn child(member: &Supervisor) -> ChildRef<Worker> {
    member.on_demand("x", &()).unwrap()
}

async fn call(member: &Supervisor, order: Order) -> Result<(), CallError> {
    child(member).call(&order).within(WITHIN).await
}

#[tokio::test(flavor = "multi_thread")]
async fn panic_reaches_its_caller_is_counted_and_does_not_raise_the_backoff() {
    for member in &members(&Worker::default()).await {
        // If the delay doubled with each panic, the last calls would time out.
        for _ in 0..10 {
            call(member, Order::Reply).await.unwrap();
            let error = call(member, Order::Panic).await.unwrap_err();
            let is_explained = matches!(&error, CallError::Panicked { reason, .. } if reason.contains("bad request"));
            assert!(is_explained && error.may_have_run(), "{error}");
        }
        let metrics = member.metrics().await.unwrap();
        let calls = &metrics.calls["worker"];
        assert_eq!(calls.outcomes, [("ok", 10), ("panicked", 10)].into());
        assert_eq!(calls.latency.count(), 20);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn start_error_reaches_callers_and_a_call_succeeds_after_the_outage() {
    let worker = Worker::default();
    worker.cannot_start.store(true, Ordering::SeqCst);
    let members = members(&worker).await;
    for member in &members {
        // The first calls may time out before the child has failed.
        eventually("the caller learns the cause", || async {
            let result = child(member).call(&Order::Reply).within(Duration::from_millis(300)).await;
            let is_explained = matches!(&result, Err(CallError::Failing { reason, .. }) if reason.contains("no database"));
            if is_explained { Ok(()) } else { Err(result) }
        })
        .await;
    }
    worker.cannot_start.store(false, Ordering::SeqCst);
    call(&members[1], Order::Reply).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn hung_handler_is_unhealthy_until_it_reads_again() {
    let worker = Worker::default();
    let [_a, b] = members(&worker).await;
    let hung = child(&b);
    let health = || async { b.lookup(hung.id()).await.unwrap().unwrap().unhealthy };
    call(&b, Order::Hang).await.unwrap();
    let reason = eventually("the child is unhealthy", || async {
        hung.call(&Order::Reply).within(Duration::from_millis(100)).await.unwrap_err();
        health().await.ok_or("healthy")
    })
    .await;
    assert!(reason.contains("a handler hangs"), "{reason}");

    worker.release.notify_one();
    eventually("the child is healthy", || async { health().await.map_or(Ok(()), Err) }).await;
    call(&b, Order::Reply).await.unwrap();
}
