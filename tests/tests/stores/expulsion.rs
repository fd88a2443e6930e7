//! An expulsion frees a member's name before its lease ends.

use std::time::Duration;

use pogo_core::membership::ExpelOutcome;
use tokio::time::timeout;

use crate::{
    each_store::{Store, on_each_store, open},
    members::{Member, WITHIN, joining},
};

async fn expulsion_ends_the_wait_for_a_name(store: Store) {
    let server = store.start().await;
    let url = store.url(&server.endpoints(), "unused", "ttl=600s");
    let watcher = Member::join_with(&open(&url), joining("shop", "watcher")).await;
    let killed = open(&url).join(joining("shop", "worker")).await.unwrap().me;

    let backend = open(&url);
    let mut restart = backend.join(joining("shop", "worker"));
    timeout(Duration::from_millis(500), &mut restart).await.expect_err("the name is in use");

    let (outcome, restarted) =
        tokio::join!(watcher.presence.expel(&killed), timeout(WITHIN, restart));
    assert_eq!(outcome.unwrap(), ExpelOutcome::Expelled);
    assert_eq!(restarted.unwrap().unwrap().me.name, killed.name);
}

on_each_store! {
    etcd: default, redis: default, postgres: soak;
    expulsion_ends_the_wait_for_a_name,
}
