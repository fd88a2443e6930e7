//! Tests a store that is wiped while its members' URLs still contain `new=yes`.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use pogo_backend::store::first_epoch;
use pogo_core::time::WallTime;

use crate::{
    each_store::{Store, on_each_store},
    epoch::bump_epoch,
    fenced_writers::{Table, with_writers},
    members::WITHIN,
    redis::claim,
    supervisors::{owned_by, spec, started, wait_for_members},
    wait::eventually,
};

const NAMES: [&str; 2] = ["ash", "birch"];
const BACK_WITHIN: Duration = Duration::from_secs(45);
const DAY: Duration = Duration::from_hours(24);

/// Sets the epoch as if the store had been created a day ago.
async fn begin_yesterday(store: Store, url: &str) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("clock is before 1970");
    let yesterday =
        u64::try_from(now.saturating_sub(DAY).as_millis()).expect("timestamp out of range");
    let epoch = first_epoch(WallTime::from_millis(yesterday));
    bump_epoch(store, url, Some(epoch)).await.expect("epoch bump failed");
}

async fn tokens_increase_after_a_day_old_store_is_wiped_and_declared_new(store: Store) {
    let server = store.start().await;
    let cluster = "wiped";
    let table = Table::default();
    begin_yesterday(store, &store.url(&server.endpoints(), cluster, "")).await;

    // Advance the counter of tokens beyond what the wiped store will reach.
    let earlier = store.join(&server.endpoints(), cluster, "earlier").await;
    for number in 0..100 {
        claim(&earlier, &format!("earlier/{number}")).await;
    }
    earlier.presence.leave().await.expect("leave failed");
    drop(earlier);

    let route = server.route().await;
    let ash =
        started(with_writers(store.builder(&route.endpoints(), cluster, "ash"), &table)).await;
    let [child] = owned_by("ash", &NAMES);
    ash.start_child(spec(&child)).await.expect("start_child failed");
    let all = [child];
    eventually("the child writes", WITHIN, || async { table.takes_writes_of(&all) }).await;
    let [child] = &all;
    let former = table.of(child).pop().expect("a run").token;

    route.cut_off();
    server.wipe().await;
    // `birch` has its own backend instance, so it knows nothing about the store before the wipe.
    let birch =
        started(with_writers(store.builder(&server.endpoints(), cluster, "birch"), &table)).await;
    birch.start_child(spec(child)).await.expect("start_child failed");
    let latter = eventually("the child runs on birch", BACK_WITHIN, || async {
        let runs = table.of(child);
        runs.iter().find(|run| run.member.as_str() == "birch").cloned().ok_or(runs)
    });
    let latter = latter.await.token;
    assert!(latter > former, "token {latter:?} should exceed {former:?}");

    // With `new=yes`, `birch` does not wait for the old lease. Only the fencing token stops `ash`
    // from writing.
    route.break_connections();
    route.reconnect();
    wait_for_members(&[&ash, &birch]).await;
    eventually("the child writes again", BACK_WITHIN, || async { table.takes_writes_of(&all) })
        .await;
    table.assert_tokens_grow();
}

on_each_store! {
    etcd: default, redis: soak, postgres: soak;
    tokens_increase_after_a_day_old_store_is_wiped_and_declared_new,
}
