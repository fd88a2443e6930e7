//! Deploys of declared children on each store.

#[path = "../declared/deploy.rs"]
mod deploy;

use crate::each_store::{Store, on_each_store};

async fn update_and_rollback(store: Store) {
    let server = store.start().await;
    deploy::update_and_rollback(|| store.url(&server.endpoints(), "shop", "")).await;
}

on_each_store! {
    etcd: default, redis: soak, postgres: default;
    update_and_rollback,
}
