//! Reads of stamps are current, transfer no state, and work on a full store.

use pogo_core::{
    membership::{Expect, Put, PutOutcome},
    store::encode,
};

use crate::{
    etcd::{EtcdServer, Settings},
    members::{Member, process},
    proxy::Route,
    redis::{self, RedisServer},
    state_summaries::checkpoints_of,
};

const CLUSTER: &str = "stamps";
/// More than one request holds.
const STATES: usize = 260;
const STATE_BYTES: usize = 5_000;
/// The most bytes that reading all stamps may transfer.
const BUDGET: u64 = 300_000;

/// Stores states with distinct stamps.
async fn store(member: &Member) -> Vec<Put> {
    let mut puts = checkpoints_of(STATE_BYTES, member, (0..STATES).map(|it| format!("state/{it}")));
    for (put, hlc) in puts.iter_mut().zip(1..) {
        put.record.stamp.version.hlc = hlc;
    }
    member.applies(puts.clone()).await;
    member.sees("all summaries", |it| it.summaries.len() == STATES).await;
    puts
}

async fn assert_stamps(member: &Member, puts: &[Put]) {
    let keys: Vec<_> = puts.iter().map(|it| it.key.clone()).collect();
    let expected: Vec<_> = puts.iter().map(|it| Some(it.record.stamp)).collect();
    assert_eq!(member.records.stamps(&keys).await.expect("the read failed"), expected);
}

async fn assert_stamps_within_budget(member: &Member, route: &Route, puts: &[Put]) {
    route.break_after(BUDGET);
    assert_stamps(member, puts).await;
    route.break_after(u64::MAX);
}

#[tokio::test]
async fn etcd_transfers_no_state_even_if_it_is_full() {
    let settings = Settings { quota_bytes: Some(8 << 20), ..Settings::default() };
    let server = EtcdServer::start_with(settings).await;
    let route = server.route().await;
    let member = Member::join(&process(&route.endpoints()), CLUSTER, "ash").await;
    let puts = store(&member).await;
    let revision = server.revision().await;
    assert_stamps_within_budget(&member, &route, &puts).await;
    assert_eq!(server.revision().await, revision);
    server.fill().await;
    assert_stamps_within_budget(&member, &route, &puts).await;
}

#[tokio::test]
async fn etcd_transfers_a_state_of_an_older_release_once() {
    const KEY: &str = "/pogo/stamps/v1/test/s/state/a";
    let server = EtcdServer::start().await;
    let route = server.route().await;
    let member = Member::join(&process(&route.endpoints()), CLUSTER, "ash").await;
    let mut puts = checkpoints_of(500_000, &member, std::iter::once("state/a".to_owned()));
    member.applies(puts.clone()).await;
    for _ in 0..2 {
        puts[0].record.stamp.version.hlc += 1;
        server.put_bytes(KEY, &encode(&puts[0].record)).await;
        assert_stamps(&member, &puts).await;
        assert_stamps_within_budget(&member, &route, &puts).await;
    }
    server.delete(KEY).await;
    assert_eq!(member.records.stamps(&[puts.remove(0).key]).await.unwrap(), [None]);
}

#[tokio::test]
async fn redis_transfers_no_state_even_if_it_is_full() {
    let server = RedisServer::start().await;
    let route = server.route().await;
    let member = Member::join(&redis::process(&route.endpoints()), CLUSTER, "ash").await;
    let puts = store(&member).await;
    for limit in ["1", "0"] {
        server.admin(&["config", "set", "maxmemory", limit]).await;
        assert_stamps_within_budget(&member, &route, &puts).await;
    }
}

#[tokio::test]
async fn redis_ignores_index_entries_that_an_older_release_has_outdated() {
    // Replaces a record, and counts a log entry as 0.3.0 does.
    const OLDER: &str = "redis.call('HSET', KEYS[1], 'state/0', redis.call('HGET', KEYS[1], 'state/1')) \
        return redis.call('HINCRBY', KEYS[2], 'seq', 1)";
    let [shared, meta] = ["shared", "meta"].map(|it| format!("{{pogo:stamps}}:v1:test:{it}"));
    let server = RedisServer::start().await;
    let member = Member::join(&redis::process(&[server.endpoint()]), CLUSTER, "ash").await;
    let mut puts = store(&member).await;
    let replace = async |mut put: Put| {
        put.expect = Expect::Exactly(put.record.stamp);
        put.record.stamp.version.hlc = 1_000;
        member.records.put(vec![put]).await.unwrap()
    };

    let deleted = puts.pop().unwrap();
    server.admin(&["hdel", &shared, deleted.key.as_str()]).await;
    assert_eq!(member.records.stamps(std::slice::from_ref(&deleted.key)).await.unwrap(), [None]);
    assert_eq!(replace(deleted).await, [PutOutcome::Stale { current: None }]);

    server.admin(&["eval", OLDER, "2", &shared, &meta]).await;
    let current = Some(puts[1].record.clone());
    assert_eq!(replace(puts[0].clone()).await, [PutOutcome::Stale { current }]);
    puts[0].record.stamp = puts[1].record.stamp;
    assert_stamps(&member, &puts).await;
}

#[tokio::test]
async fn wiped_redis_does_not_report_a_record_as_absent() {
    let server = RedisServer::start().await;
    let member = Member::join(&redis::process(&[server.endpoint()]), CLUSTER, "ash").await;
    let put = member.record("state/a", "value");
    member.applies(vec![put.clone()]).await;
    server.admin(&["flushall"]).await;
    member.records.stamps(&[put.key]).await.expect_err("the session has ended");
}
