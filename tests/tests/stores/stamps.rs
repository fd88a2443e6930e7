//! Reads of stamps are current, transfer no state, and work on a full store.
//!
//! PostgreSQL has stored the stamp apart from the state since its first release, so it needs no test of an older one.

use pogo_backend::store::encode;
use pogo_core::membership::{Expect, Put, PutOutcome};

use crate::{
    each_store::{Setup, Store, on_each_store},
    etcd::{EtcdCluster, EtcdServer},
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
async fn write_states(member: &Member) -> Vec<Put> {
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

async fn read_transfers_no_state_even_if_the_store_is_full(store: Store) {
    let server = store.start_with(Setup::Fillable).await;
    let route = server.route().await;
    let member = store.join(&route.endpoints(), CLUSTER, "ash").await;
    let puts = write_states(&member).await;

    server.fill().await;
    assert_stamps_within_budget(&member, &route, &puts).await;

    server.free_space().await;
    assert_stamps_within_budget(&member, &route, &puts).await;
}

/// On etcd, a read repairs outdated mirrors.
#[tokio::test]
async fn etcd_writes_nothing_to_read_current_stamps() {
    let server = EtcdServer::start().await;
    let member = Store::Etcd.join(&[server.endpoint()], CLUSTER, "ash").await;
    let puts = write_states(&member).await;

    let revision = server.revision().await;
    assert_stamps(&member, &puts).await;
    assert_eq!(server.revision().await, revision);
}

/// Returns whether a member's reads on `server` pass through the Raft log. Checks that they create no revision.
async fn are_reads_logged(server: &EtcdServer) -> bool {
    const ROUNDS: u64 = 50;
    let member = Store::Etcd.join(&[server.endpoint()], CLUSTER, "ash").await;
    let puts = [member.record("state/a", "value")];
    member.applies(puts.to_vec()).await;

    let revision = server.revision().await;
    let index = server.raft_index().await;
    for _ in 0..ROUNDS {
        assert_stamps(&member, &puts).await;
    }

    assert_eq!(server.revision().await, revision);
    server.raft_index().await >= index + ROUNDS
}

/// The server's bug needs duplicated and delayed messages between the servers, so this checks only its remedy.
#[tokio::test]
async fn etcd_reads_through_the_log_only_if_a_replaced_leader_could_confirm_a_read() {
    assert!(!are_reads_logged(&*EtcdServer::start().await).await);

    let cluster = EtcdCluster::start().await;
    let server = &cluster.servers()[0];
    assert_eq!(are_reads_logged(server).await, server.may_read_stale().await);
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
async fn redis_ignores_index_entries_that_an_older_release_has_outdated() {
    // Replaces a record, and counts a log entry as 0.3.0 does.
    const OLDER: &str = "redis.call('HSET', KEYS[1], 'state/0', redis.call('HGET', KEYS[1], 'state/1')) \
        return redis.call('HINCRBY', KEYS[2], 'seq', 1)";
    let [shared, meta] = ["shared", "meta"].map(|it| format!("{{pogo:stamps}}:v1:test:{it}"));
    let server = RedisServer::start().await;
    let member = Member::join(&redis::process(&[server.endpoint()]), CLUSTER, "ash").await;
    let mut puts = write_states(&member).await;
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

/// `FLUSHALL` closes no connection, unlike the wipe of another store.
#[tokio::test]
async fn wiped_redis_does_not_report_a_record_as_absent() {
    let server = RedisServer::start().await;
    let member = Member::join(&redis::process(&[server.endpoint()]), CLUSTER, "ash").await;
    let put = member.record("state/a", "value");
    member.applies(vec![put.clone()]).await;
    server.admin(&["flushall"]).await;
    member.records.stamps(&[put.key]).await.expect_err("the session has ended");
}

on_each_store! {
    etcd: default, redis: default, postgres: default;
    read_transfers_no_state_even_if_the_store_is_full,
}
