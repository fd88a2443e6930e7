//! A member refuses to join while a member older than 0.8.0 is live.

use pogo::StartError;
use pogo_core::{membership::OwnedUpdate, record::Key};

use crate::{
    each_store::{Store, on_each_store},
    members::Member,
    supervisors::started,
};

const CLUSTER: &str = "releases";

/// Joins a member whose metadata record lacks the feature `costs`.
async fn join_old(store: Store, endpoints: &[String]) -> Member {
    let member = store.join(endpoints, CLUSTER, "old").await;
    let value = Some(r#"{"format":1,"features":["sets","voters"]}"#.into());
    member.presence.publish(vec![OwnedUpdate { key: Key::new("m"), value }]).await.unwrap();
    member
}

async fn old_member_blocks_a_join_until_it_has_crashed(store: Store) {
    let server = store.start().await;
    let endpoints = server.endpoints();
    let old = join_old(store, &endpoints).await;

    let error = store.builder(&endpoints, CLUSTER, "new").start().await.unwrap_err();
    assert!(matches!(error, StartError::UnsupportedMembers { .. }), "{error}");
    for part in ["(old)", "upgrade every member to 0.8.0", "stop all members"] {
        assert!(error.to_string().contains(part), "{error}");
    }

    // The store still lists it, because its lease has not expired.
    drop(old);
    started(store.builder(&endpoints, CLUSTER, "new")).await.shutdown().await;
}

on_each_store! {
    etcd: default, redis: default, postgres: default;
    old_member_blocks_a_join_until_it_has_crashed,
}
