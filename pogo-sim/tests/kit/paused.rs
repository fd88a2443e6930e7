//! Tests of strict children on paused members.

use std::sync::Mutex;

use pogo_core::{id::MemberName, spec::Exclusivity};
use tokio::time::{Instant, sleep};

use super::*;

/// A log of a child's actions: the time, the member and the remaining lease validity.
type Acts = Arc<Mutex<Vec<(Instant, MemberName, Duration)>>>;

/// A child that logs an action every 10 ms.
struct Actor(Acts);

impl Child for Actor {
    const KIND: &'static str = "actor";
    type Args = ();
    type State = ();

    async fn run(&self, (): (), cx: ChildContext) -> Exit {
        cx.ready();
        loop {
            let left = cx.valid_for().ok_or("no lease")?;
            self.0.lock().unwrap().push((Instant::now(), cx.member().clone(), left));
            sleep(Duration::from_millis(10)).await;
        }
    }
}

#[test]
fn strict_child_of_a_paused_member_never_overlaps_its_successor() {
    for backend in [BackendKind::Hub, BackendKind::Store] {
        for seed in 0..20 {
            let acts = Acts::default();
            let given = Arc::clone(&acts);
            let kinds = move || ChildKinds::default().kind(Actor(Arc::clone(&given)));
            let mut cluster = SimCluster::over(backend, 3, seed, kinds).unwrap();
            let actor = ChildSpec::new::<Actor>(1, &()).unwrap();
            cluster.start_child(actor.exclusivity(Exclusivity::Strict)).unwrap();
            cluster.settle().unwrap();
            cluster.run_for(Duration::from_secs(2)).unwrap();
            let holder = cluster.holders("actor/1").unwrap().pop().unwrap();
            let before = acts.lock().unwrap().len();
            let lasts = Duration::from_secs(60);
            cluster.pause(holder.as_str(), lasts).unwrap();
            cluster.run_for(lasts + Duration::from_secs(10)).unwrap();
            cluster.settle().unwrap();
            let acts = acts.lock().unwrap();
            let paused = acts[before - 1].0;
            let is_his = |(_, member, _): &&(Instant, MemberName, Duration)| *member == holder;
            let during = acts.iter().filter(is_his).filter(|(at, ..)| {
                *at > paused && *at < paused + lasts - Duration::from_millis(100)
            });
            assert_eq!(during.count(), 0, "{backend} {seed}: the child ran while paused");
            assert!(acts.iter().any(|(_, member, _)| *member != holder), "{backend} {seed}");
            let places: Vec<_> = acts.iter().map(|(_, member, _)| member).collect();
            let mut order = places.clone();
            order.dedup();
            assert!(order.len() <= 3, "{backend} {seed}: the instances interleave: {order:?}");
            assert!(acts.iter().all(|(_, _, left)| !left.is_zero()), "{backend} {seed}");
        }
    }
}

#[test]
fn short_pause_moves_no_child() {
    let (mut cluster, _) = counters(BackendKind::Hub, 3);
    let before = (0..6).map(|n| cluster.holders(&format!("counter/{n}")).unwrap());
    let before: Vec<_> = before.collect();
    let short = cluster.detection() / 10;
    cluster.pause("m1", short).unwrap();
    cluster.run_for(short * 2).unwrap();
    cluster.settle().unwrap();
    assert_eq!(cluster.members().len(), 3);
    for (n, holders) in before.iter().enumerate() {
        assert_eq!(cluster.holders(&format!("counter/{n}")).unwrap(), *holders);
    }
}

#[test]
fn last_end_returns_the_error_of_a_failing_child() {
    let kinds = || {
        ChildKinds::default()
            .kind_fn("bad", async |(): (), _cx: ChildContext| -> Exit { Err("no bread".into()) })
    };
    let mut cluster = SimCluster::new(2, 1, kinds).unwrap();
    let args = pogo_core::spec::Args::new(&()).unwrap();
    let bad = ChildSpec::of_kind("bad/1".parse().unwrap(), "bad".parse().unwrap(), args);
    cluster.start_child(bad).unwrap();
    cluster.settle().unwrap_err();
    assert!(cluster.last_end("bad/1").unwrap().unwrap().contains("no bread"));
}
