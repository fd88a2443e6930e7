//! Moves wait for busy children, and are prevented or undone if the new member cannot run them.

use std::time::Duration;

use pogo_core::{
    id::MemberName,
    placement::{Candidate, ChildKey, owner},
    spec::{ChildSpec, Handover},
};
use pogo_runtime::{ChildContext, Exit};

use crate::cluster::{Builder, Cluster, Supervisor, WITHIN, child, eventually, ready};

/// Returns a child that moves from `a` to `b` when `b` joins.
fn mover() -> ChildSpec {
    let names = ["a", "b"].map(|name| MemberName::new(name).unwrap());
    let candidates = names.each_ref().map(|name| Candidate::new(name, 1));
    let moves = |id: &String| *owner(ChildKey::new(id), &candidates).unwrap().name() == names[1];
    child("k", &(0..100).map(|n| format!("c{n}")).find(moves).unwrap(), &())
}

/// Counts its runs in its state, and publishes the count as its endpoint.
async fn count_runs((): (), cx: ChildContext<u32>) -> Exit {
    let runs = cx.inherited()?.unwrap_or(0) + 1;
    cx.ready_at(runs.to_string());
    cx.stopping().await;
    Ok(cx.hand_over(&runs)?)
}

/// Adds a member that cannot run the child, and waits until the child is on `a` in run `runs`.
async fn survives(handover: Handover, newcomer: fn(Builder) -> Builder, runs: &str, reason: &str) {
    let cluster = Cluster::new();
    let spec = mover().handover(handover);
    let a = ready(cluster.member("a").kind_fn("k", count_runs)).await;
    start(&a, &spec).await;
    let _b = ready(newcomer(cluster.member("b"))).await;
    eventually("rejected by b and running on a", || async {
        let it = a.explain(&spec.id).await.unwrap().unwrap();
        let is_rejected = it.rejected.iter().any(|(_, why)| why.contains(reason));
        if is_rejected && it.child.endpoint.as_deref() == Some(runs) { Ok(()) } else { Err(it) }
    })
    .await;
}

async fn start(supervisor: &Supervisor, spec: &ChildSpec) {
    supervisor.start_child(spec.clone()).await.unwrap();
    supervisor.wait_running(&spec.id, WITHIN).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn child_is_not_stopped_for_a_member_that_cannot_decode_its_arguments() {
    let newcomer = |b: Builder| b.kind_fn("k", |_: u32, cx| count_runs((), cx));
    survives(Handover::StopFirst, newcomer, "1", "expected u32").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn child_returns_with_the_state_that_the_new_member_cannot_decode() {
    async fn other_state((): (), cx: ChildContext<String>) -> Exit {
        cx.ready();
        cx.inherited()?;
        cx.absorbed().await?;
        Ok(())
    }
    for handover in [Handover::StopFirst, Handover::StartFirst] {
        survives(handover, |b| b.kind_fn("k", other_state), "2", "state type").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn child_returns_from_a_member_on_which_it_keeps_failing() {
    let newcomer =
        |b: Builder| b.kind_fn("k", |(): (), _: ChildContext| async { Err("port in use".into()) });
    survives(Handover::StopFirst, newcomer, "2", "port in use").await;
    survives(Handover::StartFirst, newcomer, "1", "port in use").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn busy_child_stays_until_a_drain_interrupts_it() {
    async fn work((): (), cx: ChildContext) -> Exit {
        let _guard = cx.busy().await;
        cx.ready_at("working");
        cx.stopping().await;
        Ok(())
    }
    let cluster = Cluster::new();
    let spec = mover();
    let a = ready(cluster.member("a").kind_fn("k", work)).await;
    start(&a, &spec).await;
    eventually("busy", || async { a.lookup(&spec.id).await.unwrap().unwrap().endpoint.ok_or(()) })
        .await;
    let b = ready(cluster.member("b").kind_fn("k", work)).await;
    let holder = eventually("delayed", || async {
        b.explain(&spec.id).await.unwrap().and_then(|it| it.busy_on).ok_or(())
    })
    .await;
    assert_eq!(holder.as_str(), "a");
    let report = a.leave().within(Duration::from_millis(50)).await.unwrap();
    assert_eq!(report.interrupted, [spec.id]);
}
