//! Tests how members handle server failures.
//!
//! The tests with three servers cover the elections of etcd. The failovers of the other stores are in `redis` and `postgres`.

use std::sync::Arc;

use futures_util::future::join_all;
use pogo::{ChildId, Supervisor, cluster::Batch, monitor::Health};
use pogo_conformance::free_address;
use pogo_core::{membership::ClaimOutcome, record::Key};

use crate::{
    each_store::{Store, StoreServer, on_each_store},
    etcd::EtcdCluster,
    members::{
        Member, TTL, WITHIN, all_are_degraded, all_recover, all_work, assert_no_member_lost,
        process,
    },
    proxy::Route,
    supervisors::{Ledger, health, owned_by, spec, started, wait_for_members, with_kind},
    wait::{eventually, throughout},
};

/// Joins three members, each with a private route to all servers.
async fn three_members(cluster: &EtcdCluster, name: &str) -> [Member; 3] {
    let routes = [cluster.route().await, cluster.route().await, cluster.route().await];
    Member::several(name, routes).await
}

/// Joins three members through a single server.
async fn three_over(store: Store, server: &dyn StoreServer, name: &str) -> [Member; 3] {
    let routes = [server.route().await, server.route().await, server.route().await];
    Member::several_with(|endpoints| store.backend(endpoints), name, routes).await
}

/// Acquires one claim per member, retrying until each is held.
async fn claims(members: &[Member]) -> Vec<ClaimOutcome> {
    let mut held = Vec::new();
    for member in members {
        let claims = member.claims.as_ref().expect("the store has claims");
        let key = Key::new(format!("claim/{}", member.me.name));
        let outcome = eventually("a claim is held", WITHIN, || async {
            match claims.acquire(std::slice::from_ref(&key)).await {
                Ok(outcomes) => match outcomes.first() {
                    Some(held @ ClaimOutcome::Held { .. }) => Ok(held.clone()),
                    other => Err(format!("{other:?}")),
                },
                Err(error) => Err(error.to_string()),
            }
        });
        held.push(outcome.await);
    }
    held
}

#[tokio::test]
async fn members_and_claims_survive_a_leader_crash() {
    let cluster = EtcdCluster::start().await;
    let members = three_members(&cluster, "leader").await;
    let held = claims(&members).await;
    let leader = cluster.leader().await;
    leader.kill().await;
    assert_no_member_lost(&members, TTL).await;
    all_recover(&members).await;
    assert_eq!(claims(&members).await, held, "tokens should not change");
    leader.start_again().await;
    all_recover(&members).await;
}

/// Pauses the servers for longer than the TTL. etcd expires all leases on resuming, so its members
/// must rejoin.
async fn frozen_for_long(servers: &[Arc<impl StoreServer + ?Sized>], members: Vec<Member>) {
    for server in servers {
        server.pause().await;
    }
    all_are_degraded(&members).await;
    assert_no_member_lost(&members, TTL * 3).await;
    for server in servers {
        server.unpause().await;
    }
    let members = join_all(members.into_iter().map(Member::back)).await;
    for member in &members {
        let count = members.len();
        member.sees("all members again", |observed| observed.up.len() == count).await;
    }
    all_work(&members).await;
}

#[tokio::test]
async fn members_degrade_and_recover_after_a_long_pause_of_all_servers() {
    let cluster = EtcdCluster::start().await;
    let members = three_members(&cluster, "pause").await;
    frozen_for_long(cluster.servers(), members.into()).await;
}

async fn members_degrade_and_recover_after_a_long_pause_of_the_only_server(store: Store) {
    let server = store.start().await;
    let members = three_over(store, &*server, "pause").await;
    frozen_for_long(&[server], members.into()).await;
}

/// etcd expires all leases in the pause. The first member to rejoin must wait for the others instead
/// of taking their children (R22).
async fn most_children_stay_in_place_after_a_pause_outlasts_all_leases(store: Store) {
    let server = store.start().await;
    let endpoints = server.endpoints();
    let ledger = Ledger::default();
    let names = ["ash", "birch", "cedar", "elm", "fir"];
    let members =
        names.map(|name| started(with_kind(store.builder(&endpoints, "mass", name), &ledger)));
    let members = join_all(members).await;
    let members: Vec<&Supervisor> = members.iter().collect();
    wait_for_members(&members).await;
    let ids: [ChildId; 30] = owned_by("any", &["any"]);
    for result in members[0].start_children(ids.iter().map(spec), Batch::EachAlone).await {
        result.expect("start failed");
    }
    let settled = || async { ledger.runs_each_once(&ids) };
    eventually("each child runs once", WITHIN, settled).await;
    all_are_healthy(&members).await;
    let before = ledger.all().len();

    server.pause().await;
    throughout("a member without the store starts nothing", TTL * 2, || {
        let now = ledger.all();
        if now.len() == before { Ok(()) } else { Err(now) }
    })
    .await;
    server.unpause().await;
    throughout("each child keeps running", TTL * 2, || {
        let runs = ledger.all();
        let runs_on = |id: &ChildId| runs.iter().any(|run| run.id == *id && run.ended.is_none());
        if ids.iter().all(runs_on) { Ok(()) } else { Err(runs) }
    })
    .await;
    wait_for_members(&members).await;
    all_are_healthy(&members).await;
    eventually("each child runs once again", WITHIN, settled).await;
    let moved = ledger.all().len() - before;
    println!("{moved} of {} children were started anew", ids.len());
    assert!(moved * 2 < ids.len(), "{moved} children were restarted: {:#?}", ledger.all());
}

async fn all_are_healthy(members: &[&Supervisor]) {
    for member in members {
        eventually("the member is healthy", WITHIN, || async {
            let health = health(member).await;
            if health == Health::Healthy { Ok(()) } else { Err(health) }
        })
        .await;
    }
}

async fn pause_shorter_than_the_ttl_evicts_no_member(store: Store) {
    let server = store.start().await;
    let members = three_over(store, &*server, "pause").await;
    server.pause().await;
    assert_no_member_lost(&members, TTL / 3).await;
    server.unpause().await;
    all_recover(&members).await;
}

#[tokio::test]
async fn members_degrade_when_etcd_loses_quorum_and_recover_when_it_returns() {
    let cluster = EtcdCluster::start().await;
    let members = three_members(&cluster, "majority").await;
    let [one, two, ..] = cluster.servers() else { panic!("expected three servers") };
    one.kill().await;
    two.kill().await;
    all_are_degraded(&members).await;
    assert_no_member_lost(&members, TTL * 2).await;
    tokio::join!(one.start_again(), two.start_again());
    all_recover(&members).await;
}

async fn restart_of_the_only_server_evicts_no_member(store: Store) {
    let server = store.start().await;
    let members = three_over(store, &*server, "restart").await;
    let held = claims(&members).await;

    server.kill().await;
    all_are_degraded(&members).await;
    server.start_again().await;
    all_recover(&members).await;
    assert_eq!(claims(&members).await, held, "tokens should not change");
}

async fn dead_endpoint_is_skipped(store: Store) {
    let server = store.start().await;
    let nobody = free_address().expect("a free port");
    let route = server.route().await;
    let endpoints = [vec![nobody.to_string()], route.endpoints()].concat();
    let members = [store.join(&endpoints, "dead", "one").await];
    route.break_connections();
    all_recover(&members).await;
}

#[tokio::test]
async fn silent_endpoint_is_skipped() {
    let cluster = EtcdCluster::start().await;
    let members = three_members(&cluster, "silent").await;
    // A paused server accepts connections but never responds.
    let [first, ..] = cluster.servers() else { panic!("expected three servers") };
    first.pause().await;
    assert_no_member_lost(&members, TTL).await;
    all_recover(&members).await;
    let newcomer = process(&cluster.endpoints());
    let newcomer = Member::join(&newcomer, "silent", "newcomer").await;
    members[0].sees("the newcomer", |observed| observed.up.contains_key(&newcomer.me.name)).await;
}

async fn member_fails_over_from_an_unresponsive_endpoint_at_any_position(store: Store) {
    let server = store.start().await;
    let routes = [server.route().await, server.route().await, server.route().await];
    let endpoints: Vec<_> = routes.iter().flat_map(Route::endpoints).collect();
    let member = store.join(&endpoints, "silent", "one").await;
    let members = [member];
    // This order exercises failover from each endpoint, whichever one the member started on.
    for at in [2, 0, 1] {
        routes[at].cut_off();
        assert_no_member_lost(&members, TTL * 2).await;
        all_work(&members).await;
        routes[at].reconnect();
    }
}

async fn compaction_does_not_disturb_live_watches(store: Store) {
    let server = store.start().await;
    let members = three_over(store, &*server, "compaction").await;
    // etcd needs up to 100 ms to bring a new watch up to date, and a compaction in that time cancels it.
    all_work(&members).await;
    for round in 0..10 {
        for member in &members {
            member.writes(&format!("round/{}", member.me.name), &round.to_string()).await;
            member.publishes("round", round.to_string().as_bytes()).await;
        }
        server.compact().await;
    }
    all_recover(&members).await;
    for member in &members {
        assert_eq!(
            member.observed().resets,
            [false],
            "only the initial snapshot is expected: {member:?}"
        );
    }
}

async fn member_disconnected_during_a_compaction_reloads_the_snapshot(store: Store) {
    let server = store.start().await;
    let members = three_over(store, &*server, "away").await;
    let [one, _, away] = &members;
    let route = away.route.as_ref().expect("member has a route");
    route.cut_off();
    for round in 0..5 {
        one.writes("spec/a", &round.to_string()).await;
    }
    server.compact().await;
    route.break_connections();
    route.reconnect();
    away.sees("a new snapshot", |observed| {
        observed.resets == [false, false] && observed.is_synced()
    })
    .await;
    let newest = one.record("spec/a", "4").record.value;
    away.sees("the newest record", |observed| {
        observed.shared.get(&Key::new("spec/a")).is_some_and(|record| record.value == newest)
    })
    .await;
    all_recover(&members).await;
}

on_each_store! {
    etcd: default, redis: soak, postgres: soak;
    members_degrade_and_recover_after_a_long_pause_of_the_only_server,
    most_children_stay_in_place_after_a_pause_outlasts_all_leases,
    pause_shorter_than_the_ttl_evicts_no_member,
    dead_endpoint_is_skipped,
    member_fails_over_from_an_unresponsive_endpoint_at_any_position,
    member_disconnected_during_a_compaction_reloads_the_snapshot,
}

on_each_store! {
    etcd: default, redis: default, postgres: soak;
    restart_of_the_only_server_evicts_no_member,
}

on_each_store! {
    etcd: default,
    redis: "its members trim the log themselves, up to the slowest reader",
    postgres: "its members trim the log themselves, up to the slowest reader";
    compaction_does_not_disturb_live_watches,
}
