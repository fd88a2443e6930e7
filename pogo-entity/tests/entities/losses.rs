//! A store loses the checkpoint of an entity, and no member can write it back (R9).

use pogo_runtime::{ClusterSnapshot, RestoreOptions, StateChoice};
use pogo_sim::plan::StoreOp;

use crate::fixture::{Cluster, MINUTE, SECOND, Then, id, not_applied};

/// Returns a cluster that has lost the sum 3, and a snapshot with the sum 2. The store's own backup has the sum 1.
fn after(loss: StoreOp) -> (Cluster, ClusterSnapshot) {
    let mut cluster = Cluster::new();
    cluster.add(Then::Reply).unwrap();
    cluster.store(StoreOp::BackUp);
    cluster.add(Then::Reply).unwrap();
    let member = cluster.member();
    let snapshot = cluster.sim.block_on(async move { member.save_snapshot().await });
    cluster.add(Then::Reply).unwrap();
    let holder = cluster.holder();
    cluster.run_for(MINUTE + SECOND * 5);
    cluster.sim.crash(&holder).unwrap();
    cluster.via = cluster.sim.members().remove(0).to_string();
    cluster.store(loss);
    cluster.run_for(MINUTE);
    not_applied(cluster.add(Then::Reply), "restore a snapshot");
    not_applied(cluster.get(), "--choose empty");
    (cluster, snapshot.unwrap().unwrap())
}

#[test]
fn entity_waits_until_a_snapshot_is_restored() {
    for loss in [StoreOp::Wipe, StoreOp::Restore] {
        let (mut cluster, snapshot) = after(loss);
        let member = cluster.member();
        let options = RestoreOptions::default();
        let restore = async move { member.restore_snapshot(&snapshot, options, |_| ()).await };
        cluster.sim.block_on(restore).unwrap().unwrap();
        assert_eq!(cluster.add(Then::Reply), Ok(3));
    }
}

#[test]
fn entity_waits_until_an_operator_accepts_the_loss() {
    for (loss, choice, sum) in
        [(StoreOp::Wipe, StateChoice::Empty, 1), (StoreOp::Restore, StateChoice::Current, 2)]
    {
        let (mut cluster, _) = after(loss);
        let member = cluster.member();
        let choose = async move { member.choose_state(&id(), choice).await };
        cluster.sim.block_on(choose).unwrap().unwrap();
        assert_eq!(cluster.add(Then::Reply), Ok(sum));
    }
}
