//! `ChildContext::watchdog`, in virtual time.

use std::{future::pending, time::Duration};

use pogo_core::spec::{Args, ChildSpec};
use pogo_runtime::{ChildContext, ChildKinds, Exit};
use pogo_sim::{kit::SimCluster, plan::BackendKind};
use tokio::time::timeout;

const INTERVAL: Duration = Duration::from_secs(1);
const ID: &str = "worker";

/// Takes `tenths` of the interval. It has many steps, so that a pause does not complete it.
async fn work(tenths: u32) {
    for _ in 0..tenths {
        timeout(INTERVAL / 10, pending::<()>()).await.unwrap_err();
    }
}

fn running<F>(worker: fn(ChildContext) -> F) -> SimCluster
where
    F: Future<Output = Exit> + Send + 'static,
{
    let kinds = move || ChildKinds::default().kind_fn(ID, move |(): (), cx| worker(cx));
    let mut cluster = SimCluster::over(BackendKind::Gossip, 1, 0, kinds).unwrap();

    let spec =
        ChildSpec::of_kind(ID.parse().unwrap(), ID.parse().unwrap(), Args::new(&()).unwrap());
    cluster.start_child(spec).unwrap();
    cluster
}

#[test]
fn hung_worker_fails_with_that_reason_and_restarts_healthy() {
    let mut cluster = running(|cx| async move {
        let watchdog = cx.watchdog(INTERVAL);
        let _busy = cx.busy().await;
        loop {
            work(if cx.attempt() == 1 { u32::MAX } else { 1 }).await;
            watchdog.progress();
        }
    });

    cluster.run_for(INTERVAL).unwrap();
    assert_eq!(cluster.last_end(ID).unwrap(), None);

    cluster.run_for(INTERVAL / 2).unwrap();
    let reason = cluster.last_end(ID).unwrap().unwrap();
    assert!(reason.contains("watchdog expired: the child reported no progress for 1s"), "{reason}");

    cluster.run_for(10 * INTERVAL).unwrap();
    let member = cluster.supervisor("m0").unwrap();
    let lookup = async move { member.lookup(&ID.parse().unwrap()).await.unwrap().unwrap() };
    let child = cluster.block_on(lookup).unwrap();
    assert_eq!((child.restarts, child.unhealthy), (1, None));
}

#[test]
fn pause_of_the_process_is_not_a_hang() {
    let mut cluster = running(|cx| async move {
        let watchdog = cx.watchdog(INTERVAL);
        loop {
            work(9).await;
            watchdog.progress();
        }
    });

    for phase in 0..20 {
        cluster.run_for(INTERVAL + phase * INTERVAL / 20).unwrap();
        cluster.pause("m0", 30 * INTERVAL).unwrap();
        cluster.run_for(32 * INTERVAL).unwrap();
    }

    assert_eq!(cluster.last_end(ID).unwrap(), None);
    assert_eq!(cluster.holders(ID).unwrap().len(), 1);
}

#[test]
fn drop_and_stop_request_disarm_the_watchdog() {
    let mut cluster = running(|cx| async move {
        drop(cx.watchdog(INTERVAL));
        cx.stopping().await;

        let _watchdog = cx.watchdog(INTERVAL);
        work(30).await;
        Err("the cleanup has finished".into())
    });

    cluster.run_for(5 * INTERVAL).unwrap();
    assert_eq!(cluster.last_end(ID).unwrap(), None);

    cluster.terminate_child(ID).unwrap();
    cluster.run_for(5 * INTERVAL).unwrap();
    assert!(cluster.last_end(ID).unwrap().unwrap().contains("the cleanup has finished"));
}
