//! Tests etcd claims that are deleted externally, and children whose exclusivity changes while they
//! run (R25).
//!
//! Only etcd reports an external deletion. The feed of the other stores has only the changes that members make.

use std::num::NonZeroU32;

use pogo::{ChildId, Exclusivity, FencingToken, Status, StopReason, Supervisor, monitor::Event};

use crate::{
    each_store::{Store, StoreServer, on_each_store},
    etcd::EtcdServer,
    members::WITHIN,
    supervisors::{
        Ledger, SCOPE, listen, member, next, owned_by, shows, spec, started, wait_for_members,
        with_kind,
    },
    wait::eventually,
};

const NAMES: [&str; 3] = ["ash", "birch", "cedar"];

fn claims(cluster: &str) -> String {
    format!("/pogo/{cluster}/v1/{SCOPE}/c/")
}

/// Waits until the claims in the store are those of these children.
async fn claimed(server: &dyn StoreServer, cluster: &str, children: &[&ChildId]) {
    let mut expected: Vec<_> = children.iter().map(ToString::to_string).collect();
    expected.sort();
    eventually("the claims are those of strict children", WITHIN, || async {
        let mut keys = server.claims(cluster).await;
        keys.sort();
        if keys == expected { Ok(()) } else { Err(keys) }
    })
    .await;
}

/// Waits until the child runs with a token above `above`; every member shows the same one.
async fn runs_above(
    members: &[&Supervisor],
    id: &ChildId,
    above: Option<FencingToken>,
) -> Option<FencingToken> {
    let mut token = None;
    for member in members {
        let is_newer = |status: &Status, token: Option<FencingToken>| {
            *status == Status::Running && token > above
        };
        let shown = shows(member, id, "the child runs with a higher token", |it| {
            is_newer(&it.status, it.token)
        });
        token = shown.await.token;
    }
    token
}

/// Waits until every member lists the child as running without a fencing token.
async fn runs_unclaimed(members: &[&Supervisor], id: &ChildId) {
    for member in members {
        let matches = |status: &Status, token: Option<FencingToken>| {
            *status == Status::Running && token.is_none()
        };
        shows(member, id, "the child runs without a token", |it| matches(&it.status, it.token))
            .await;
    }
}

async fn stopped_as(events: &mut pogo::monitor::Events, child: &ChildId) -> StopReason {
    next(events, "the child is stopping", |event| match event {
        Event::RunStopping { id, reason, .. } if id == child => Some(reason.clone()),
        _ => None,
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn child_whose_claim_is_deleted_loses_its_ownership_and_runs_again_with_a_higher_token() {
    let server = EtcdServer::start().await;
    let cluster = "deleted";
    let ledger = Ledger::default();
    let [ash, birch] = ["ash", "birch"].map(|name| {
        let builder = member(&[server.endpoint()], cluster, name, &ledger);
        started(builder.exclusivity(Exclusivity::Strict))
    });
    let (ash, birch) = tokio::join!(ash, birch);
    wait_for_members(&[&ash, &birch]).await;
    let [child] = owned_by("ash", &["ash", "birch"]);
    birch.start_child(spec(&child)).await.expect("start_child failed");
    let mut token = runs_above(&[&ash, &birch], &child, None).await;
    let mut events = listen(&ash).await;
    for _ in 0..3 {
        server.delete(&format!("{}{child}", claims(cluster))).await;
        assert_eq!(stopped_as(&mut events, &child).await, StopReason::OwnershipLost);
        token = runs_above(&[&ash, &birch], &child, token).await;
    }
    ledger.assert_no_overlap_where(|id| *id == child);
    let runs = ledger.of(&child);
    assert!(runs.windows(2).all(|pair| pair[0].token < pair[1].token), "{runs:#?}");
    let stop_reason: Vec<_> = runs.iter().filter_map(|run| run.stop_reason.clone()).collect();
    assert!(stop_reason.iter().all(|reason| *reason == StopReason::OwnershipLost), "{runs:#?}");
    claimed(&*server, cluster, &[&child]).await;
}

/// The delete event is compacted before the holder can receive it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn claim_deleted_while_its_holder_is_disconnected_stops_the_child_on_reconnect() {
    let server = EtcdServer::start().await;
    let cluster = "away";
    let ledger = Ledger::default();
    let route = server.route().await;
    let builder = member(&route.endpoints(), cluster, "ash", &ledger);
    let ash = started(builder.exclusivity(Exclusivity::Strict)).await;
    let [child] = owned_by("ash", &["ash"]);
    ash.start_child(spec(&child)).await.expect("start_child failed");
    let token = runs_above(&[&ash], &child, None).await;
    let mut events = listen(&ash).await;
    route.cut_off();
    server.delete(&format!("{}{child}", claims(cluster))).await;
    server.compact().await;
    route.break_connections();
    route.reconnect();
    assert_eq!(stopped_as(&mut events, &child).await, StopReason::OwnershipLost);
    let token = runs_above(&[&ash], &child, token).await;
    assert_eq!(ledger.of(&child).last().expect("a run").token, token);
    claimed(&*server, cluster, &[&child]).await;
}

/// The scope defaults to available mode, and individual children override it.
async fn only_strict_children_are_claimed_and_a_mode_change_does_not_overlap_runs(store: Store) {
    let server = store.start().await;
    let cluster = "modes";
    let ledger = Ledger::default();
    let endpoints = server.endpoints();
    let [ash, birch, cedar] =
        NAMES.map(|name| started(with_kind(store.builder(&endpoints, cluster, name), &ledger)));
    let (ash, birch, cedar) = tokio::join!(ash, birch, cedar);
    let all = [&ash, &birch, &cedar];
    wait_for_members(&all).await;
    let [strict, changing] = owned_by("ash", &NAMES);
    let [quorum] = owned_by("birch", &NAMES);
    let [available] = owned_by("cedar", &NAMES);
    let size = NonZeroU32::new(2).expect("nonzero");
    for (id, exclusivity) in [
        (&strict, Some(Exclusivity::Strict)),
        (&quorum, Some(Exclusivity::Quorum { size })),
        (&available, None),
        (&changing, None),
    ] {
        let spec = spec(id);
        let spec = exclusivity.into_iter().fold(spec, pogo::ChildSpec::exclusivity);
        birch.start_child(spec).await.expect("start_child failed");
    }
    runs_above(&all, &strict, None).await;
    for unclaimed in [&quorum, &available, &changing] {
        runs_unclaimed(&all, unclaimed).await;
    }
    claimed(&*server, cluster, &[&strict]).await;

    // Switch to strict mode and back twice. The token must increase.
    let mut token = None;
    for _ in 0..2 {
        let spec = || spec(&changing);
        let changed = cedar.replace_child(spec().exclusivity(Exclusivity::Strict)).await;
        changed.expect("replace failed");
        token = runs_above(&all, &changing, token).await;
        claimed(&*server, cluster, &[&strict, &changing]).await;
        cedar.replace_child(spec()).await.expect("replace_child failed");
        runs_unclaimed(&all, &changing).await;
        claimed(&*server, cluster, &[&strict]).await;
    }
    ledger.assert_no_overlap_where(|id| *id == changing);
    let runs = ledger.of(&changing);
    let claimed_runs: Vec<_> = runs.iter().map(|run| run.token.is_some()).collect();
    assert_eq!(claimed_runs, [false, true, false, true, false], "{runs:#?}");
    let ends: Vec<_> = runs.iter().filter_map(|run| run.stop_reason.clone()).collect();
    assert_eq!(ends, [(); 4].map(|()| StopReason::Replaced));
    for other in [&strict, &quorum, &available] {
        assert_eq!(ledger.of(other).len(), 1, "the other child should not restart");
    }

    // No claim outlives its child.
    ash.terminate_child(&strict).await.expect("terminate_child failed");
    claimed(&*server, cluster, &[]).await;
}

/// The claim must be released even if the child changes member and mode at the same time.
async fn claim_is_released_if_a_child_changes_mode_while_its_member_leaves(store: Store) {
    let server = store.start().await;
    let cluster = "leaving";
    let ledger = Ledger::default();
    let endpoints = server.endpoints();
    let [ash, birch] = ["ash", "birch"]
        .map(|name| started(with_kind(store.builder(&endpoints, cluster, name), &ledger)));
    let (ash, birch) = tokio::join!(ash, birch);
    let all = [&ash, &birch];
    wait_for_members(&all).await;
    let [child] = owned_by("ash", &["ash", "birch"]);
    let strict = || spec(&child).exclusivity(Exclusivity::Strict);
    birch.start_child(strict()).await.expect("start_child failed");
    runs_above(&all, &child, None).await;
    let (changed, ()) = tokio::join!(birch.replace_child(spec(&child)), ash.shutdown());
    changed.expect("replace failed");
    runs_unclaimed(&[&birch], &child).await;
    claimed(&*server, cluster, &[]).await;
    ledger.assert_no_overlap_where(|id| *id == child);
}

on_each_store! {
    etcd: default, redis: soak, postgres: soak;
    only_strict_children_are_claimed_and_a_mode_change_does_not_overlap_runs,
    claim_is_released_if_a_child_changes_mode_while_its_member_leaves,
}
