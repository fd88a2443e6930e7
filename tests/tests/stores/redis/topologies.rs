//! Tests outages with TLS, Redis Cluster and Sentinel.

use std::sync::Arc;

use pogo_membership_redis::{RedisConfig, RedisMembership, Servers, Tls};

use super::{
    RedisServer, Settings, config,
    faults::{all_come_back, claim},
    sentinel::{Sentinel, wait_for_replication},
};
use crate::{
    etcd::Authority,
    members::{Member, TTL, all_are_degraded, all_recover, assert_no_member_lost},
};

/// Joins three members, each with a private route.
async fn three(
    server: &RedisServer,
    cluster: &str,
    backend: impl Fn(&[String]) -> RedisConfig,
) -> [Member; 3] {
    let routes = [server.route().await, server.route().await, server.route().await];
    let process = |endpoints: &[String]| Arc::new(RedisMembership::new(backend(endpoints)));
    Member::several_over(process, cluster, routes).await
}

/// Pauses the server for longer than the TTL, then kills and restarts it. Members must recover each
/// time.
async fn pause_then_kill(server: &RedisServer, members: &[Member]) {
    server.set_paused(true).await;
    all_are_degraded(members).await;
    assert_no_member_lost(members, TTL * 2).await;
    server.set_paused(false).await;
    all_recover(members).await;
    server.kill().await;
    all_are_degraded(members).await;
    server.start_again().await;
    all_recover(members).await;
}

/// Checks recovery from a pause, a crash and `FLUSHALL`.
async fn fails_in_three_ways(server: &RedisServer, members: [Member; 3]) {
    let token = claim(&members[0], "one").await;
    pause_then_kill(server, &members).await;
    assert_eq!(claim(&members[0], "one").await, token);
    server.admin(&["flushall"]).await;
    let members = all_come_back(members).await;
    assert!(claim(&members[0], "one").await > token);
}

#[tokio::test]
async fn members_recover_from_outages_of_a_tls_server() {
    let authority = Authority::new("places");
    let tls = Some((authority.issue("redis"), authority.pem.clone()));
    let server = RedisServer::start_with(Settings { tls, ..Settings::default() }).await;
    let members = three(&server, "tls", |endpoints| {
        let me = authority.issue("member");
        let tls = Tls::new().ca_pem(authority.pem.clone()).identity_pem(me.cert, me.key);
        config(endpoints).tls(tls)
    });
    let members = members.await;
    fails_in_three_ways(&server, members).await;
}

#[tokio::test]
async fn members_recover_from_outages_of_a_cluster_node() {
    let lines = vec!["cluster-enabled yes".to_owned()];
    let server = RedisServer::start_with(Settings { lines, ..Settings::default() }).await;
    server.admin(&["cluster", "addslotsrange", "0", "16383"]).await;
    server.serves_cluster().await;
    let members = three(&server, "cluster", |endpoints| {
        let nodes = RedisConfig::new(endpoints, Servers::Cluster).expect("valid addresses");
        nodes.ttl(TTL).expect("valid TTL").new_store().calls(None)
    });
    let members = members.await;
    fails_in_three_ways(&server, members).await;
}

/// The old primary resumes as a replica and is promoted again when its successor is paused.
#[tokio::test]
async fn members_follow_a_failover_and_a_failback() {
    let (first, second) = RedisServer::start_with_replica().await;
    let sentinel = Sentinel::of(&first).await;
    let mut members = Vec::new();
    for name in ["ash", "birch", "cedar"] {
        members.push(Member::join(&sentinel.backend(), "back", name).await);
    }
    let mut members: [Member; 3] = members.try_into().expect("expected three members");
    let mut token = claim(&members[0], "one").await;
    for (sleeps, follows) in [(&first, &second), (&second, &first)] {
        sentinel.knows_replica_of(sleeps).await;
        sleeps.set_paused(true).await;
        sentinel.wait_for_promotion(follows).await;
        members = all_come_back(members).await.try_into().expect("expected three members");
        let next = claim(&members[0], "one").await;
        assert!(next >= token, "token {next} is below {token}");
        token = next;
        sleeps.set_paused(false).await;
        wait_for_replication(sleeps).await;
    }
}
