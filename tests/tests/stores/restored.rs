//! Tests etcd restores that the cluster ID or the revision does not reveal.

use std::time::Duration;

use pogo::{ChildId, Supervisor};

use crate::{
    etcd::{EtcdCluster, Restored},
    fenced_writers::{Table, writing},
    members::WITHIN,
    supervisors::{accepted, owned_by, started, wait_for_members},
    wait::eventually,
};

const NAMES: [&str; 3] = ["ash", "birch", "cedar"];
/// Timeout for members to rejoin and wait out one lease TTL.
const BACK_WITHIN: Duration = Duration::from_secs(60);

/// Checks that every member lists all of `ids`.
async fn all_list(members: &[&Supervisor], ids: &[ChildId]) -> Result<(), String> {
    for member in members {
        for id in ids {
            if member.lookup(id).await.expect("lookup failed").is_none() {
                return Err(format!("{id} is lost"));
            }
        }
    }
    Ok(())
}

/// Restores a snapshot that predates some children. Asserts that the members write those children
/// back.
async fn children_outlive(restored: Restored) {
    let cluster = EtcdCluster::start().await;
    let name = "restored";
    let table = Table::default();
    let members = NAMES.map(|it| started(writing(&cluster.endpoints(), name, it, &table)));
    let members: [Supervisor; 3] = futures_util::future::join_all(members)
        .await
        .try_into()
        .unwrap_or_else(|_| panic!("expected three members"));
    let members = members.each_ref();
    wait_for_members(&members).await;
    let ids: [ChildId; 12] = owned_by("any", &["any"]);
    let (before, after) = ids.split_at(6);
    accepted(members[0], before).await;
    eventually("all children write", WITHIN, || async { table.takes_writes_of(before) }).await;
    let source = cluster.leader().await;
    source.back_up().await;
    accepted(members[1], after).await;
    eventually("all children write", WITHIN, || async { table.takes_writes_of(&ids) }).await;

    cluster.restore_as(&source, restored).await;
    eventually("all children are listed and write", BACK_WITHIN, || async {
        all_list(&members, &ids).await?;
        table.takes_writes_of(&ids).map_err(|missing| format!("{missing:#?}"))
    })
    .await;
    wait_for_members(&members).await;
    let late = [ChildId::new("late").expect("valid id")];
    accepted(members[2], &late).await;
    eventually("the child writes", WITHIN, || async { table.takes_writes_of(&late) }).await;
    table.assert_strict();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn children_survive_a_restore_with_a_bumped_revision() {
    children_outlive(Restored::BUMPED).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn children_survive_a_restore_with_the_same_id_and_a_bumped_revision() {
    children_outlive(Restored::SAME_ID_BUMPED).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn children_survive_a_restore_with_the_same_id() {
    children_outlive(Restored::SAME_ID).await;
}
