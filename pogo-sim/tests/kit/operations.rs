//! Tests lists, snapshots and remote drains through the handles of a simulated cluster.

use std::{sync::Arc, time::Duration};

use pogo_core::spec::ChildSpec;
use pogo_runtime::{ChildKinds, DrainOutcome, RestoreOptions};
use pogo_sim::{kit::SimCluster, runner::Cases};

use super::Counter;

fn clusters() -> impl Iterator<Item = SimCluster> {
    let kinds = || ChildKinds::default().kind(Counter { lowest: Arc::default() });
    Cases::BACKENDS.into_iter().map(move |it| SimCluster::over(it, 3, 1, kinds).unwrap())
}

fn apply(cluster: &mut SimCluster, revision: u64, names: &[u32]) {
    let specs: Vec<_> = names.iter().map(|it| ChildSpec::new::<Counter>(it, it).unwrap()).collect();
    let member = cluster.supervisor("m0").unwrap();
    cluster
        .block_on(async move { member.apply_set("app", revision, specs).await })
        .unwrap()
        .unwrap();
}

fn running(cluster: &mut SimCluster) -> Vec<u32> {
    cluster.run_for(Duration::from_secs(20)).unwrap();
    cluster.settle().unwrap();
    (0..6).filter(|it| cluster.holders(&format!("counter/{it}")).unwrap().len() == 1).collect()
}

#[test]
fn list_creates_and_prunes_children() {
    for mut cluster in clusters() {
        for (revision, names) in (1..).zip([&[0, 1, 2][..], &[2, 3], &[]]) {
            apply(&mut cluster, revision, names);
            assert_eq!(running(&mut cluster), names);
        }
    }
}

#[test]
fn snapshot_revives_a_child_and_fills_another_cluster() {
    for (mut cluster, other) in clusters().zip(clusters()) {
        cluster.start_child(ChildSpec::new::<Counter>(1, &1).unwrap()).unwrap();
        cluster.settle().unwrap();
        let member = cluster.supervisor("m1").unwrap();
        let snapshot =
            cluster.block_on(async move { member.save_snapshot().await }).unwrap().unwrap();
        cluster.terminate_child("counter/1").unwrap();
        for mut cluster in [cluster, other] {
            assert!(running(&mut cluster).is_empty());
            let member = cluster.supervisor("m2").unwrap();
            let snapshot = snapshot.clone();
            let mut options = RestoreOptions::default();
            options.revive = true;
            let restore = async move { member.restore_snapshot(&snapshot, options, |_| {}).await };
            assert_eq!(cluster.block_on(restore).unwrap().unwrap().restored, 1);
            assert_eq!(running(&mut cluster), [1]);
        }
    }
}

#[test]
fn handle_drains_another_member() {
    for mut cluster in clusters() {
        apply(&mut cluster, 1, &[0, 1, 2, 3, 4, 5]);
        cluster.settle().unwrap();
        let member = cluster.supervisor("m0").unwrap();
        let drain =
            async move { member.drain(&"m1".parse().unwrap(), Duration::from_secs(10)).await };
        assert_eq!(cluster.block_on(drain).unwrap().unwrap(), DrainOutcome::Asked);
        assert_eq!((running(&mut cluster).len(), cluster.members().len()), (6, 2));
    }
}
