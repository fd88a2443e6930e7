//! Tests lease renewals that receive no response.

use pogo::{Builder, ChildId};
use pogo_test_support::by_tier;

use crate::{
    etcd::EtcdServer,
    fenced_writers::{Table, writing},
    members::{TTL, WITHIN},
    proxy::Route,
    redis::{self, RedisServer},
    supervisors::{accepted, owned_by, started},
    wait::{eventually, throughout},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_renewal_response_stops_no_strict_child() {
    let server = EtcdServer::start().await;
    let route = server.route().await;
    let table = Table::default();
    let ash = writing(&route.endpoints(), "renewal", "ash", &table);
    children_run_on(ash, &route, &table).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_renewal_response_from_redis_stops_no_strict_child() {
    let server = RedisServer::start().await;
    let route = server.route().await;
    let table = Table::default();
    let ash = writing(&route.endpoints(), "renewal", "ash", &table);
    let ash = ash.membership(redis::process(&route.endpoints())).accept_best_effort_claims();
    children_run_on(ash, &route, &table).await;
}

/// Repeatedly blackholes a member's connections and asserts that its children keep running.
async fn children_run_on(ash: Builder, route: &Route, table: &Table) {
    let ash = started(ash).await;
    let ids: [ChildId; 3] = owned_by("ash", &["ash"]);
    accepted(&ash, &ids).await;
    eventually("all children write", WITHIN, || async { table.takes_writes_of(&ids) }).await;
    // Each iteration hits a different point in the renewal cycle.
    for _ in 0..by_tier(3, 5) {
        route.blackhole_connections();
        throughout("all children keep running", TTL * 2, || table.runs_on(&ids)).await;
    }
}
