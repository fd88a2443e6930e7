//! Hold counters on a full store, and on a server that has lost writes (R50).

use std::sync::Arc;

use pogo_core::membership::{ExpelOutcome, MembershipError, holds::Holds};

use crate::{
    each_store::{Setup, Store, on_each_store, open},
    members::{Member, WITHIN, joining},
    wait::eventually,
};

pub(crate) fn holds(member: &Member) -> Arc<dyn Holds> {
    member.presence.holds().expect("every store has hold counters")
}

/// Joins a member whose lease outlasts the test.
async fn join(store: Store, endpoints: &[String], name: &str) -> Member {
    let backend = open(&store.url(endpoints, "unused", "ttl=600s"));
    Member::join_with(&backend, joining("shop", name)).await
}

/// Raises the counter until the member has reconnected. Returns whether its session has survived.
async fn survives_reconnection(member: &Member, counter: u64) -> bool {
    eventually("the member reconnects", WITHIN, || async {
        match holds(member).raise(counter).await {
            Ok(()) => Ok(true),
            Err(MembershipError::SessionEnded) => Ok(false),
            Err(error) => Err(error),
        }
    })
    .await
}

async fn only_sessions_with_an_intact_hold_survive_a_restore(store: Store) {
    let server = store.start().await;
    let intact = join(store, &server.endpoints(), "intact").await;
    let ahead = join(store, &server.endpoints(), "ahead").await;
    let lapsed = join(store, &server.endpoints(), "lapsed").await;
    for member in [&intact, &ahead, &lapsed] {
        holds(member).raise(1).await.unwrap();
    }

    server.back_up().await;
    holds(&ahead).raise(2).await.unwrap();
    holds(&lapsed).deadline().set(lapsed.now());
    server.restore().await;

    assert!(survives_reconnection(&intact, 3).await);
    for member in [&ahead, &lapsed] {
        assert!(!survives_reconnection(member, 3).await, "{} continues", member.me.name);
        member.sees("the end of its session", |observed| observed.evicted).await;
    }
}

async fn lost_counter_counts_as_a_loss_of_data(store: Store) {
    let server = store.start().await;
    let member = join(store, &server.endpoints(), "member").await;

    server.back_up().await;
    holds(&member).raise(1).await.unwrap();
    server.restore().await;

    assert!(!survives_reconnection(&member, 2).await);
}

async fn lapsed_hold_resumes_on_the_same_server(store: Store) {
    let server = store.start().await;
    let route = server.route().await;
    let member = join(store, &route.endpoints(), "member").await;
    holds(&member).raise(1).await.unwrap();

    holds(&member).deadline().set(member.now());
    route.break_connections();

    assert!(survives_reconnection(&member, 2).await);
}

/// On etcd, this expulsion revokes no lease, like one whose guardian dies after the transaction.
async fn session_that_its_watchers_have_expelled_raises_no_counter(store: Store) {
    let server = store.start().await;
    let watcher = join(store, &server.endpoints(), "watcher").await;
    let member = join(store, &server.endpoints(), "member").await;
    holds(&member).raise(1).await.unwrap();

    assert_eq!(watcher.presence.expel(&member.me).await.unwrap(), ExpelOutcome::Expelled);

    assert!(!survives_reconnection(&member, 2).await);
}

async fn full_store_keeps_counters_and_expels(store: Store) {
    let server = store.start_with(Setup::Fillable).await;
    let guardian = join(store, &server.endpoints(), "guardian").await;
    let member = join(store, &server.endpoints(), "member").await;
    server.fill().await;

    holds(&member).raise(1).await.unwrap();

    assert_eq!(holds(&guardian).expel(&member.me, 0).await.unwrap(), ExpelOutcome::Renewed);
    assert_eq!(holds(&guardian).expel(&member.me, 1).await.unwrap(), ExpelOutcome::Expelled);
}

on_each_store! {
    etcd: "only a restore by an operator loses writes", redis: default, postgres: default;
    only_sessions_with_an_intact_hold_survive_a_restore,
}

on_each_store! {
    etcd: soak, redis: "another scenario covers it", postgres: "another scenario covers it";
    lost_counter_counts_as_a_loss_of_data,
}

on_each_store! {
    etcd: soak, redis: "a connection does not identify its server", postgres: soak;
    lapsed_hold_resumes_on_the_same_server,
}

on_each_store! {
    etcd: "a full etcd rejects every write", redis: default, postgres: soak;
    full_store_keeps_counters_and_expels,
}

on_each_store! {
    etcd: default, redis: soak, postgres: soak;
    session_that_its_watchers_have_expelled_raises_no_counter,
}
