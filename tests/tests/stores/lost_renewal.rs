//! Tests lease renewals that receive no response.

use pogo::ChildId;
use pogo_test_support::by_tier;

use crate::{
    each_store::{Store, on_each_store},
    fenced_writers::{Table, with_writers},
    members::{TTL, WITHIN},
    supervisors::{accepted, owned_by, started},
    wait::{eventually, throughout},
};

/// Repeatedly blackholes a member's connections and asserts that its children keep running.
async fn lost_renewal_response_stops_no_strict_child(store: Store) {
    let server = store.start().await;
    let route = server.route().await;
    let table = Table::default();
    let ash = with_writers(store.builder(&route.endpoints(), "renewal", "ash"), &table);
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

on_each_store! {
    etcd: default, redis: soak, postgres: default;
    lost_renewal_response_stops_no_strict_child,
}
