//! Tests restores under running members, including those of etcd that its cluster ID or revision does not reveal.

use std::time::Duration;

use pogo::{ChildId, Supervisor};
use pogo_runtime::internal;

use crate::{
    each_store::{Store, on_each_store},
    etcd::{EtcdCluster, Restored},
    fenced_writers::{Table, with_writers},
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
            if internal::lookup_child(member, id).await.expect("lookup failed").is_none() {
                return Err(format!("{id} is lost"));
            }
        }
    }
    Ok(())
}

/// Restores a snapshot that predates some children. Asserts that the members write those children
/// back.
async fn children_outlive(
    store: Store,
    endpoints: &[String],
    back_up: impl AsyncFnOnce(),
    restore: impl AsyncFnOnce(),
) {
    let name = "restored";
    let table = Table::default();
    let members = NAMES.map(|it| started(with_writers(store.builder(endpoints, name, it), &table)));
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
    back_up().await;
    accepted(members[1], after).await;
    eventually("all children write", WITHIN, || async { table.takes_writes_of(&ids) }).await;

    restore().await;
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

async fn children_survive_a_restore(store: Store) {
    let server = store.start().await;
    children_outlive(store, &server.endpoints(), || server.back_up(), || server.restore()).await;
}

async fn on_three_etcd_servers(restored: Restored) {
    let cluster = EtcdCluster::start().await;
    let source = cluster.leader().await;

    let restore = || cluster.restore_as(&source, restored);
    Box::pin(children_outlive(Store::Etcd, &cluster.endpoints(), || source.back_up(), restore))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn children_survive_a_restore_with_a_bumped_revision() {
    on_three_etcd_servers(Restored::BUMPED).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn children_survive_a_restore_with_the_same_id_and_a_bumped_revision() {
    on_three_etcd_servers(Restored::SAME_ID_BUMPED).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn children_survive_a_restore_with_the_same_id() {
    on_three_etcd_servers(Restored::SAME_ID).await;
}

on_each_store! {
    etcd: soak, redis: soak, postgres: soak;
    children_survive_a_restore,
}
