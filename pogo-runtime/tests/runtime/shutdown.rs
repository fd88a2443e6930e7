//! Supervisor shutdown stops all children and leaves nothing running.

use std::{future::pending, time::Duration};

use pogo_core::{
    node::StopReason,
    spec::{Exclusivity, Restart, Shutdown, limits},
};
use pogo_runtime::ChildContext;
use tokio::time::timeout;

use crate::cluster::{Builder, Cluster, Count, WITHIN, alone, child, eventually, id, ready};

/// Registers a child kind that stops slowly and counts its exits.
fn slow(builder: Builder, ended: &Count) -> Builder {
    let ended = ended.clone();
    builder.kind_fn("slow", move |(): (), cx: ChildContext| {
        let ended = ended.clone();
        async move {
            assert_eq!(cx.stopping().await, StopReason::SupervisorStopped);
            let takes_a_while = timeout(Duration::from_millis(200), pending::<()>()).await;
            assert!(takes_a_while.is_err());
            ended.add();
            Ok(())
        }
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_waits_until_every_child_has_stopped() {
    let ended = Count::default();
    let supervisor = ready(slow(alone(), &ended)).await;
    for name in ["a", "b", "c"] {
        supervisor.start_child(child("slow", name, &())).await.unwrap();
        supervisor.wait_running(&id(name), WITHIN).await.unwrap();
    }
    supervisor.shutdown().await;
    assert_eq!(ended.now(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn dropping_the_last_handle_stops_the_children_and_leaves() {
    let cluster = Cluster::new();
    let observer = ready(cluster.member("observer").weight(0)).await;
    let ended = Count::default();
    let supervisor = ready(slow(cluster.member("a"), &ended)).await;
    supervisor.start_child(child("slow", "c", &())).await.unwrap();
    supervisor.wait_running(&id("c"), WITHIN).await.unwrap();
    let events = supervisor.events();
    let watch = supervisor.watch(&id("c")).await.unwrap();
    let second = supervisor.clone();
    drop(supervisor);
    assert!(second.lookup(&id("c")).await.unwrap().is_some());
    drop(second);
    ended.reaches(1).await;
    eventually("gone", || async {
        let members = observer.members().await.unwrap();
        if members.len() == 1 { Ok(()) } else { Err(members) }
    })
    .await;
    drop((events, watch));
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_start_leaves_nothing_behind() {
    let cluster = Cluster::new();
    let observer = ready(cluster.member("observer").weight(0)).await;
    let given_up = timeout(Duration::ZERO, cluster.member("a").start()).await;
    drop(given_up);
    // If the join had already begun, the member joins and then leaves.
    let again = eventually("free", || cluster.member("a").start()).await;
    again.shutdown().await;
    eventually("alone", || async {
        let members = observer.members().await.unwrap();
        if members.len() == 1 { Ok(()) } else { Err(members) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn child_that_does_not_stop_delays_shutdown_by_its_grace_only() {
    let dropped = Count::default();
    let drops = dropped.clone();
    let builder = alone().kind_fn("deaf", move |(): (), _cx: ChildContext| {
        let dropped = drops.on_drop();
        async move {
            let _dropped = dropped;
            pending().await
        }
    });
    let supervisor = ready(builder).await;
    let deaf = child("deaf", "c", &()).shutdown(Shutdown::Grace(Duration::from_millis(100)));
    supervisor.start_child(deaf).await.unwrap();
    supervisor.wait_running(&id("c"), WITHIN).await.unwrap();
    timeout(WITHIN, supervisor.shutdown()).await.expect("shutdown timed out");
    assert_eq!(dropped.now(), 1);
}

/// If a service manager signals all processes at once, children may exit before their supervisor
/// starts to shut down.
#[tokio::test(flavor = "multi_thread")]
async fn normal_exit_during_shutdown_is_not_a_completion() {
    let cluster = Cluster::new();
    let (signal, signalled) = tokio::sync::watch::channel(false);
    let kind = move |(): (), cx: ChildContext| {
        let mut signalled = signalled.clone();
        async move {
            tokio::select! {
                _ = cx.stopping() => {}
                _ = signalled.wait_for(|it| *it) => {}
            }
            Ok(())
        }
    };
    let leaves = ready(cluster.member("a").kind_fn("job", kind)).await;
    let spec = child("job", "c", &()).restart(Restart::Transient);
    leaves.start_child(spec).await.unwrap();
    leaves.wait_running(&id("c"), WITHIN).await.unwrap();
    let idle = |(): (), cx: ChildContext| async move {
        cx.stopping().await;
        Ok(())
    };
    let stays = ready(cluster.member("b").weight(0).kind_fn("job", idle)).await;
    signal.send(true).unwrap();
    leaves.shutdown().await;
    let next = ready(cluster.member("c").kind_fn("job", idle)).await;
    let runs = next.wait_running(&id("c"), WITHIN).await.unwrap();
    assert_eq!(runs.member.unwrap().as_str(), "c");
    drop(stays);
}

#[tokio::test(flavor = "multi_thread")]
async fn grace_above_the_limit_is_rejected_and_the_maximum_works() {
    let quorum = Exclusivity::Quorum { size: std::num::NonZeroU32::MIN };
    let supervisor = ready(slow(alone().join_timeout(Duration::MAX), &Count::default())).await;
    let spec = child("slow", "c", &()).exclusivity(quorum);
    let refused =
        supervisor.start_child(spec.clone().shutdown(Shutdown::Grace(Duration::MAX))).await;
    let text = refused.unwrap_err().to_string();
    assert!(text.contains("grace period of 18446744073709551615 s"), "{text}");
    let longest = Shutdown::Grace(limits::GRACE);
    supervisor.start_child(spec.shutdown(longest)).await.unwrap();
    supervisor.wait_running(&id("c"), WITHIN).await.unwrap();
    supervisor.shutdown().await;
}
