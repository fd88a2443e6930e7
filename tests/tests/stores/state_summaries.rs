//! Feeds and joins carry summaries instead of the children's state.

use std::{cell::Cell, sync::Arc};

use bytes::Bytes;
use futures_util::future::join_all;
use pogo_backend::store::encode;
use pogo_core::{
    id::BootId,
    membership::{Membership, Put},
    record::Key,
};
use tokio::time::timeout;

use crate::{
    each_store::{Store, on_each_store},
    etcd::EtcdServer,
    members::{Member, Observed, WITHIN, joining, process},
    redis::{self, RedisServer},
};

const CLUSTER: &str = "states";
const ETCD_SCOPE: &str = "/pogo/states/v1/test/";
/// Enough records that a join on etcd splits their range.
const STATES: usize = 9_000;
const STATE_BYTES: usize = 2_000;
const WRITERS: usize = 8;

/// Returns the writes of one checkpoint per key.
pub(crate) fn checkpoints(by: &Member, keys: impl Iterator<Item = String>) -> Vec<Put> {
    checkpoints_of(STATE_BYTES, by, keys)
}

/// Like [`checkpoints`], with states of the given size.
pub(crate) fn checkpoints_of(
    bytes: usize,
    by: &Member,
    keys: impl Iterator<Item = String>,
) -> Vec<Put> {
    let state = "v".repeat(bytes);
    let value = Bytes::from(encode(&(1_u8, "kind", 1_u64, None::<BootId>, state, true)));
    let put = |key: String| {
        let mut put = by.record(&key, "");
        put.record.value = Some(value.clone());
        put
    };
    keys.map(put).collect()
}

fn checkpoint(by: &Member, key: &str) -> Put {
    checkpoints(by, std::iter::once(key.to_owned())).remove(0)
}

/// Waits until `member` receives `put`. Returns whether it received the state.
async fn receives_state(member: &Member, put: &Put) -> bool {
    let is_whole = |it: &Observed| it.shared.get(&put.key) == Some(&put.record);
    let is_summarized = |it: &Observed| it.summaries.get(&put.key) == Some(&put.record.stamp);
    member.sees(put.key.as_str(), |it| is_whole(it) || is_summarized(it)).await;
    is_whole(&member.observed())
}

async fn pair<M: Membership>(process: impl Fn() -> Arc<M>) -> (Member, Member) {
    let writer = Member::join(&process(), CLUSTER, "writer").await;
    (writer, Member::join(&process(), CLUSTER, "reader").await)
}

async fn assert_feed_omits_state(writer: &Member, reader: &Member) {
    let put = checkpoint(writer, "state/a");
    writer.applies(vec![put.clone()]).await;

    assert!(!receives_state(reader, &put).await);
    let read = reader.records.get(&[Key::new("state/a")]).await.expect("get failed");
    assert_eq!(read, [Some(put.record)], "the state is stored in full");
}

#[tokio::test]
async fn etcd_feed_omits_state_and_members_announce_their_mirrors() {
    let server = EtcdServer::start().await;
    let (writer, reader) = pair(|| process(&[server.endpoint()])).await;

    assert_feed_omits_state(&writer, &reader).await;
    // Members of 0.8.0 need these keys.
    assert_eq!(server.keys(&format!("{ETCD_SCOPE}k/")).await.len(), 2);
}

#[tokio::test]
async fn redis_feed_omits_state_and_members_announce_that_they_read_summaries() {
    let server = RedisServer::start().await;
    let (writer, reader) = pair(|| redis::process(&[server.endpoint()])).await;

    assert_feed_omits_state(&writer, &reader).await;
    // Members of 0.8.0 need this suffix.
    let connection = server.admin(&["hget", "{pogo:states}:v1:test:links", "reader"]).await;
    assert!(connection.trim_end().ends_with('s'), "{connection}");
}

#[tokio::test]
async fn etcd_records_without_a_valid_mirror_reach_joins_and_are_collected() {
    let server = EtcdServer::start().await;
    let (writer, reader) = pair(|| process(&[server.endpoint()])).await;
    writer.applies(vec![checkpoint(&writer, "state/replaced")]).await;

    let older = ["state/replaced", "state/new"].map(|key| checkpoint(&reader, key));
    for put in &older {
        server.put_bytes(&format!("{ETCD_SCOPE}s/{}", put.key), &encode(&put.record)).await;
    }

    let joiner = Member::join(&process(&[server.endpoint()]), CLUSTER, "joiner").await;
    for put in &older {
        assert_eq!(joiner.observed().summaries.get(&put.key), Some(&put.record.stamp));
    }
    let garbage = older.iter().map(|it| (it.key.clone(), it.record.stamp)).collect();
    assert_eq!(writer.records.collect(garbage).await.expect("collect failed"), [None, None]);
    joiner.sees("both removals", |it| older.iter().all(|put| it.gone.contains(&put.key))).await;
    assert_eq!(server.keys(&format!("{ETCD_SCOPE}d/")).await, [""; 0]);

    // This record has no summary, and is too large for a mirror.
    let large = checkpoint(&writer, "strikes/large");
    writer.applies(vec![large.clone()]).await;
    assert!(receives_state(&joiner, &large).await);
}

async fn join_omits_state_and_finishes_under_continuous_writes(store: Store) {
    let server = store.start().await;
    let writer = store.join(&server.endpoints(), CLUSTER, "writer").await;
    for puts in checkpoints(&writer, (0..STATES).map(|n| format!("state/{n}"))).chunks(500) {
        writer.applies(puts.to_vec()).await;
    }

    let route = server.route().await;
    let routed = store.backend(&route.endpoints());
    route.break_after(u64::try_from(STATES * STATE_BYTES / 2).expect("value out of range"));
    let frugal = routed.join(joining(CLUSTER, "frugal")).await;
    drop(frugal.expect("a join should receive less than half of the state"));

    let has_joined = Cell::new(false);
    let written = Cell::new(0);
    let write = async || {
        while !has_joined.get() {
            let number = written.replace(written.get() + 1);
            writer.applies(vec![checkpoint(&writer, &format!("state/busy/{number}"))]).await;
        }
    };
    let join = async {
        let joiner = timeout(WITHIN, store.join(&server.endpoints(), CLUSTER, "joiner")).await;
        has_joined.set(true);
        joiner.expect("the join should not wait for a pause in the writes")
    };
    let (joiner, _) = tokio::join!(join, join_all((0..WRITERS).map(|_| write())));
    joiner.sees("every summary", |it| it.summaries.len() == STATES + written.get()).await;
    assert!(joiner.observed().shared.is_empty());
}

on_each_store! {
    etcd: default, redis: default, postgres: soak;
    join_omits_state_and_finishes_under_continuous_writes,
}
