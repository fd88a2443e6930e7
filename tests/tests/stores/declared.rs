//! Deploys of declared children on etcd and Redis.

#[path = "../declared/deploy.rs"]
mod deploy;

use crate::{etcd::EtcdServer, redis::RedisServer};

#[tokio::test(flavor = "multi_thread")]
async fn update_and_rollback_on_etcd() {
    let server = EtcdServer::start().await;
    deploy::update_and_rollback(|| format!("etcd://{}/shop?new=yes", server.endpoint())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn update_and_rollback_on_redis() {
    let server = RedisServer::start().await;
    deploy::update_and_rollback(|| format!("redis://{}/shop?new=yes", server.endpoint())).await;
}
