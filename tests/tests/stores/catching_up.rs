//! Tests members whose feed lags behind, or that wait to observe their own writes.

use std::ops::Range;

use futures_util::{StreamExt, future::join_all};
use pogo_core::{
    membership::{ClaimOutcome, Event, Expect, Membership, PutOutcome},
    record::Key,
};
use tokio::time::timeout;

use crate::{
    each_store::{Store, StoreServer, on_each_store, open},
    etcd::EtcdServer,
    members::{Member, WITHIN, joining, process},
    proxy::Route,
    wait::eventually,
};

/// Number of records to write. etcd sends a lagging watcher at most 1,000 revisions per response.
const RECORDS: usize = 3_500;
const BYTES: usize = 1_000;
/// Size in bytes of about one and a half full watch responses.
const ONE_AND_A_HALF: u64 = 1_500_000;
/// A lease TTL that outlasts the disconnection.
const LONG_TTL: &str = "ttl=60s";

/// Writes these records, each in a transaction of its own.
async fn write(member: &Member, numbers: Range<usize>) {
    let value = "v".repeat(BYTES);
    let mut puts = numbers.map(|at| {
        let mut put = member.record(&format!("spec/{at}"), &value);
        put.expect = Expect::Absent;
        vec![put]
    });
    loop {
        let written = join_all(puts.by_ref().take(50).map(|put| member.records.put(put))).await;
        if written.is_empty() {
            return;
        }
        for outcomes in written {
            assert_eq!(outcomes.expect("write failed"), [PutOutcome::Applied]);
        }
    }
}

async fn has_all(member: &Member) {
    eventually("the member receives all writes", WITHIN, || async {
        let observed = member.observed().shared.len();
        if observed == RECORDS { Ok(()) } else { Err(observed) }
    })
    .await;
}

/// Returns a writer, a member with a long lease, and that member's private route.
async fn pair(store: Store, server: &dyn StoreServer, cluster: &str) -> (Member, Member, Route) {
    let one = store.join(&server.endpoints(), cluster, "one").await;
    let route = server.route().await;
    let backend = open(&store.url(&route.endpoints(), cluster, LONG_TTL));
    let away = Member::join_with(&backend, joining(cluster, "away")).await;
    (one, away, route)
}

async fn member_disconnected_again_while_catching_up_misses_no_changes(store: Store) {
    let server = store.start().await;
    let (one, away, route) = pair(store, &*server, "behind").await;

    route.cut_off();
    route.break_connections();
    write(&one, 0..RECORDS).await;
    route.break_after(ONE_AND_A_HALF);
    route.reconnect();
    away.sees("two disconnections", |observed| observed.reasons.len() > 1 && observed.is_healthy())
        .await;
    has_all(&away).await;
    assert_eq!(away.observed().resets, [false], "only the initial snapshot is expected");
}

/// Some etcd versions silently skip events that were compacted before a slow watcher received them.
async fn member_that_lags_behind_a_compaction_misses_nothing(store: Store) {
    let server = store.start().await;
    let (one, slow, route) = pair(store, &*server, "lags").await;

    // The connection stays open, so the server keeps sending until all buffers are full.
    route.cut_off();
    write(&one, 0..RECORDS - 100).await;
    server.compact().await;
    write(&one, RECORDS - 100..RECORDS).await;
    route.reconnect();
    has_all(&slow).await;
}

/// Only etcd shares its revisions with other applications.
#[tokio::test]
async fn initial_sync_completes_after_a_refused_claim_and_an_unrelated_write() {
    let server = EtcdServer::start().await;
    let holder = Member::join(&process(&[server.endpoint()]), "synced", "holder").await;
    let key = [Key::new("claim")];
    let claims = holder.claims.as_ref().expect("etcd has claims");
    let held = claims.acquire(&key).await.expect("acquire failed");
    assert!(matches!(held.as_slice(), [ClaimOutcome::Held { .. }]), "{held:?}");

    let store = process(&[server.endpoint()]);
    let mut session = store.join(joining("synced", "other")).await.expect("join failed");
    server.put("/another/application", "writes").await;
    let claims = session.claims.as_ref().expect("etcd has claims");
    let refused = claims.acquire(&key).await.expect("acquire failed");
    assert!(matches!(refused.as_slice(), [ClaimOutcome::HeldBy { .. }]), "{refused:?}");
    claims.release(&key).await.expect("release failed");

    let synced = async {
        while let Some(event) = session.events.next().await {
            if matches!(event, Event::Synced) {
                return;
            }
        }
        panic!("the session has ended");
    };
    timeout(WITHIN / 3, synced).await.expect("timed out waiting for Synced");
}

on_each_store! {
    etcd: default, redis: soak, postgres: soak;
    member_disconnected_again_while_catching_up_misses_no_changes,
    member_that_lags_behind_a_compaction_misses_nothing,
}
