//! Drains of a member that holds a whole `spread` group (R30).

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use pogo_core::{id::MemberName, spec::ChildSpec};
use pogo_runtime::{Child, ChildContext, ChildError, ChildKinds, Exit};
use pogo_sim::{
    kit::SimCluster,
    plan::{BackendKind, Op},
};
use tokio::time::timeout;

const REPLICAS: usize = 3;
const STEP: Duration = Duration::from_millis(100);

#[derive(Default)]
struct Group {
    ready: AtomicUsize,
    /// The replica that can no longer start anywhere. They are numbered from 1.
    rejected: AtomicUsize,
}

/// A replica that takes a second to start.
struct Replica(Arc<Group>);

impl Child for Replica {
    const KIND: &'static str = "replica";
    type Args = usize;
    type State = ();

    fn accepts(&self, number: &usize) -> Result<(), ChildError> {
        let is_rejected = self.0.rejected.load(Ordering::Relaxed) == *number;
        if is_rejected { Err("its directory is missing".into()) } else { Ok(()) }
    }

    async fn run(&self, _: usize, cx: ChildContext<()>) -> Exit {
        if timeout(Duration::from_secs(1), cx.stopping()).await.is_ok() {
            return Ok(());
        }

        self.0.ready.fetch_add(1, Ordering::Relaxed);
        cx.ready();

        cx.stopping().await;
        self.0.ready.fetch_sub(1, Ordering::Relaxed);
        Ok(())
    }
}

/// Starts two members, with all replicas on `m0`.
fn start(backend: BackendKind, group: &Arc<Group>) -> SimCluster {
    let shared = Arc::clone(group);
    let kinds = move || ChildKinds::default().kind(Replica(Arc::clone(&shared)));
    let mut cluster = SimCluster::over(backend, 2, 0, kinds).unwrap();

    let member: MemberName = "m1".parse().unwrap();
    cluster.happen(Op::Cordon { via: member.clone(), member: member.clone() }).unwrap();
    cluster.run_for(STEP * 10).unwrap();
    for number in 1..=REPLICAS {
        let spec = ChildSpec::new::<Replica>(number, &number).unwrap();
        cluster.start_child(spec.spread("web")).unwrap();
    }

    cluster.run_for(STEP * 30).unwrap();
    assert_eq!(group.ready.load(Ordering::Relaxed), REPLICAS);
    cluster
}

#[test]
fn replica_that_the_only_other_member_rejects_stops_after_the_others_have_moved() {
    let backends = [BackendKind::Hub, BackendKind::Store, BackendKind::Gossip];
    for (backend, rejected) in backends.into_iter().zip(1..=REPLICAS) {
        let group = Arc::<Group>::default();
        let mut cluster = start(backend, &group);
        group.rejected.store(rejected, Ordering::Relaxed);

        let member: MemberName = "m1".parse().unwrap();
        cluster.happen(Op::Uncordon { via: member.clone(), member }).unwrap();
        cluster.run_for(STEP * 3).unwrap();
        cluster.drain("m0", Duration::from_secs(60)).unwrap();

        for _ in 0..100 {
            cluster.run_for(STEP).unwrap();
            let ready = group.ready.load(Ordering::Relaxed);
            assert!(ready >= REPLICAS - 1, "{backend:?}: only {ready} replicas are ready");
        }
        assert_eq!(cluster.members().len(), 1, "{backend:?}: the drain waits for its deadline");
    }
}

#[test]
fn group_without_another_member_stops_at_once() {
    let group = Arc::<Group>::default();
    let mut cluster = start(BackendKind::Hub, &group);

    cluster.drain("m0", Duration::from_secs(60)).unwrap();
    cluster.run_for(STEP).unwrap();
    assert_eq!(group.ready.load(Ordering::Relaxed), 0);
}
