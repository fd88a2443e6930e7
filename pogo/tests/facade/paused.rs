//! Tests children under tokio's paused clock, which advances whenever the runtime is idle.

use std::{assert_matches, sync::Arc, time::Duration};

use pogo::{
    Args, ChildInfo, ChildSpec, Exclusivity, Status, Stopped,
    cluster::MemberName,
    error::WaitError,
    memory::{HubConfig, MemoryBackend},
    prelude::*,
};
use tokio::time::{Instant, sleep};

use crate::WITHIN;

const DAY: Duration = Duration::from_hours(24);

fn spec(name: &str) -> ChildSpec {
    let id = name.parse().unwrap();
    ChildSpec::of_kind(id, "daily".parse().unwrap(), Args::new(&()).unwrap())
}

/// Sleeps for a day, then signals readiness and waits to be stopped.
async fn daily((): (), cx: ChildContext) -> Exit {
    sleep(DAY).await;
    cx.ready();
    cx.stopping().await;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn waiting_for_a_child_does_not_time_out_when_a_paused_clock_advances() {
    let builder = Supervisor::builder("test").backend("memory://facade-paused");
    let member = builder.kind_fn("daily", daily).start().await.unwrap();
    let spec = spec("x");
    let id = spec.id.clone();
    member.start_child(spec).await.unwrap();
    // Keep a timer pending so that the paused clock advances continuously.
    let busy = tokio::spawn(async {
        loop {
            sleep(DAY).await;
        }
    });
    member.wait_running(&id, WITHIN).await.unwrap();
    member.terminate_child(&id).await.unwrap();
    member.wait_gone(&id, WITHIN).await.unwrap();
    busy.abort();
}

#[tokio::test(start_paused = true)]
async fn wait_times_out_in_real_time_while_the_clock_is_paused() {
    let builder = Supervisor::builder("test").backend("memory://facade-in-vain");
    let member = builder.start().await.unwrap();
    let id = "nobody".parse().unwrap();
    let before = Instant::now();
    let error = member.wait_running(&id, Duration::from_millis(20)).await.unwrap_err();
    assert_matches!(error, WaitError::Timeout { last: None, .. });
    assert_eq!(before.elapsed(), Duration::ZERO, "the paused clock should not advance");
}

async fn until(
    member: &Supervisor,
    id: &ChildId,
    predicate: impl Fn(&ChildInfo) -> bool,
) -> Result<(), Stopped> {
    let mut child = member.watch(id).await?;
    while child.changed().await {
        if child.latest().is_some_and(|child| predicate(&child)) {
            return Ok(());
        }
    }
    Err(Stopped)
}

#[tokio::test(start_paused = true)]
async fn partition_is_detected_after_days_of_paused_time() {
    let detection = Duration::from_millis(200);
    let backend = MemoryBackend::with_config(HubConfig { detection, ..HubConfig::default() });
    let faults = backend.faults(&"pogo".parse().unwrap(), &"test".parse().unwrap());
    let start = |name: &str| {
        let membership = Arc::new(backend.clone());
        let builder = Supervisor::builder("test").name(name).membership(membership);
        builder.kind_fn("daily", daily).start()
    };
    let a = start("a").await.unwrap();
    let b = start("b").await.unwrap();
    let usual = spec("x");
    let strict = spec("y").exclusivity(Exclusivity::Strict);
    let ids = [usual.id.clone(), strict.id.clone()];
    a.start_child(usual).await.unwrap();
    a.start_child(strict).await.unwrap();
    sleep(3 * DAY).await;
    for id in &ids {
        let child = a.wait_running(id, WITHIN).await.unwrap();
        assert_eq!(child.restarts, 0, "{child:?}");
    }
    let [usual, _strict] = ids;
    faults.partition(&[["a".parse().unwrap()].into(), ["b".parse().unwrap()].into()]);
    for (member, name) in [(&a, "a"), (&b, "b")] {
        let is_here = |child: &ChildInfo| {
            let holder = child.member.as_ref().map(MemberName::as_str);
            child.status == Status::Running && holder == Some(name)
        };
        until(member, &usual, is_here).await.unwrap();
    }
    faults.heal();
    b.wait_running(&usual, WITHIN).await.unwrap();
}
