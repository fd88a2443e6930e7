//! Tests a member of a lost cluster that returns after a snapshot has been restored into a new one.

use pogo::{monitor::Health, snapshot::RestoreOptions};

use crate::{
    each_store::{Store, on_each_store},
    members::WITHIN,
    supervisors::{Ledger, accepted, started, wait_for_members, with_kind},
    wait::eventually,
};

async fn member_of_the_lost_cluster_cannot_undo_a_restore(store: Store) {
    let server = store.start().await;
    let ledger = Ledger::default();
    let member = |endpoints: &[String], name| {
        started(with_kind(store.builder(endpoints, "replaced", name), &ledger))
    };
    let saved = "saved".parse().expect("valid id");
    let later = "later".parse().expect("valid id");

    let route = server.route().await;
    let old = member(&route.endpoints(), "old").await;
    accepted(&old, &[saved]).await;
    let snapshot = old.save_snapshot().await.expect("save failed");
    accepted(&old, &[later]).await;

    route.cut_off();
    server.wipe().await;
    let ash = member(&server.endpoints(), "ash").await;
    let birch = member(&server.endpoints(), "birch").await;
    let restore = ash.restore_snapshot(&snapshot, RestoreOptions::default(), |_| ());
    restore.await.expect("restore failed");

    // The restore has raised the epoch, so `birch` has had to rejoin too.
    wait_for_members(&[&ash, &birch]).await;
    let session = ash.me().await.expect("me failed").id;

    route.break_connections();
    route.reconnect();
    eventually("the old member is refused", WITHIN, || async {
        match old.health().await.expect("health failed") {
            Health::Degraded { reason } if reason.contains("restart this member") => Ok(()),
            other => Err(other),
        }
    })
    .await;

    let restored = birch.save_snapshot().await.expect("save failed").summary();
    assert_eq!(restored.children, 1);
    assert_eq!(ash.me().await.expect("me failed").id, session);
}

on_each_store! {
    etcd: soak, redis: default, postgres: soak;
    member_of_the_lost_cluster_cannot_undo_a_restore,
}
