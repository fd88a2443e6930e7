//! The pages of a dump yield the records of one instant, whatever changes between them.

use std::collections::BTreeMap;

use pogo::{Args, ClusterSnapshot, prelude::*};
use pogo_core::{
    membership::{DumpCursor, Put},
    record::{Key, Record},
};

use crate::{
    etcd::EtcdServer,
    members::{Member, WITHIN, process},
    postgres::{self, PostgresServer},
    redis::{self, RedisServer},
    state_summaries::checkpoints_of,
};

const CLUSTER: &str = "dumps";
/// More than the first page holds.
const STATES: usize = 200;

type Records = BTreeMap<Key, Record>;

fn states(count: usize) -> Vec<String> {
    (0..count).map(|it| format!("state/{it}")).collect()
}

async fn store(member: &Member, keys: Vec<String>, hlc: u64, bytes: usize) -> Records {
    let mut puts = checkpoints_of(bytes, member, keys.into_iter());
    for put in &mut puts {
        put.record.stamp.version.hlc = hlc;
    }
    member.applies(puts.clone()).await;
    puts.into_iter().map(|Put { key, record, .. }| (key, record)).collect()
}

#[derive(Default)]
struct Dump {
    records: Records,
    cursor: Option<DumpCursor>,
    /// The size of the values in the largest page.
    most_bytes: usize,
}

impl Dump {
    /// Reads pages until it has some records, but not all.
    async fn begin(member: &Member) -> Self {
        let mut dump = Self::default();
        while dump.records.is_empty() {
            dump.read_page(member).await.unwrap();
            assert!(dump.cursor.is_some());
        }
        dump
    }

    async fn read_page(&mut self, member: &Member) -> Result<(), String> {
        let page = member.records.dump(self.cursor.take(), None).await;
        let page = page.map_err(|it| it.to_string())?;
        let values = page.records.iter().filter_map(|(_, it)| it.as_ref()?.value.as_ref());
        self.most_bytes = self.most_bytes.max(values.map(bytes::Bytes::len).sum());
        for (key, record) in page.records {
            match record {
                Some(record) => self.records.insert(key, record),
                None => self.records.remove(&key),
            };
        }
        self.cursor = page.next;
        Ok(())
    }

    async fn finish(mut self, member: &Member) -> Result<Self, String> {
        while self.cursor.is_some() {
            self.read_page(member).await?;
        }
        Ok(self)
    }
}

/// Changes, creates and deletes records during a dump. Returns the records before and after that, and those of the dump.
async fn dump_during_changes(member: &Member) -> [Records; 3] {
    let before = store(member, states(STATES), 1, 100).await;
    let dump = Dump::begin(member).await;
    let mut after = store(member, states(STATES + 50), 2, 100).await;
    let deleted = dump.records.keys().take(5);
    let deleted = deleted.map(|key| (key.clone(), after.remove(key).unwrap().stamp)).collect();
    member.records.collect(deleted).await.unwrap();
    [before, after, dump.finish(member).await.unwrap().records]
}

#[tokio::test]
async fn etcd_returns_the_records_of_the_first_revision() {
    let server = EtcdServer::start().await;
    let member = Member::join(&process(&[server.endpoint()]), CLUSTER, "ash").await;
    let [before, _, dumped] = dump_during_changes(&member).await;
    assert!(dumped == before);

    let dump = Dump::begin(&member).await;
    store(&member, states(1), 3, 100).await;
    server.compact().await;
    assert!(dump.finish(&member).await.err().unwrap().contains("compacted"));
}

#[tokio::test]
async fn redis_returns_the_records_of_the_last_page() {
    let server = RedisServer::start().await;
    let member = Member::join(&redis::process(&[server.endpoint()]), CLUSTER, "ash").await;
    let [_, after, dumped] = dump_during_changes(&member).await;
    assert!(dumped == after);

    let dump = Dump::begin(&member).await;
    store(&member, states(1), 3, 100).await;
    let log = server.keys("*:log").await.remove(0);
    server.admin(&["XTRIM", &log, "MAXLEN", "0"]).await;
    assert!(dump.finish(&member).await.err().unwrap().contains("trimmed"));
}

#[tokio::test]
async fn redis_rereads_a_bounded_number_of_bytes_per_script() {
    let server = RedisServer::start().await;
    let member = Member::join(&redis::process(&[server.endpoint()]), CLUSTER, "ash").await;
    rereads_are_bounded(&member).await;
}

#[tokio::test]
async fn postgres_returns_the_records_of_the_last_page_in_bounded_replies() {
    let server = PostgresServer::start().await;
    let backend = postgres::backend(&server.url(""));
    rereads_are_bounded(&Member::join(&backend, "bounded", "ash").await).await;
    let member = Member::join(&backend, CLUSTER, "ash").await;
    let [_, after, dumped] = dump_during_changes(&member).await;
    assert!(dumped == after);

    let dump = Dump::begin(&member).await;
    for hlc in [3, 4] {
        store(&member, states(1), hlc, 100).await;
    }
    server.trim_log().await;
    assert!(dump.finish(&member).await.err().unwrap().contains("trimmed"));
}

async fn rereads_are_bounded(member: &Member) {
    let mut expected = store(member, states(STATES), 1, 100).await;
    let dump = Dump::begin(member).await;
    // The scan has passed these records, and one entry of the log names them all.
    let scanned: Vec<_> = dump.records.keys().take(20).map(Key::to_string).collect();
    store(member, scanned.clone(), 2, 100).await;
    expected.extend(store(member, scanned, 3, 500_000).await);
    let dump = dump.finish(member).await.unwrap();
    assert!(dump.records == expected);
    assert!(dump.most_bytes < 5_000_000, "{}", dump.most_bytes);
}

/// Writes a checkpoint of half a megabyte before it becomes ready.
async fn keep_much((): (), cx: ChildContext<String>) -> Exit {
    cx.checkpoint(&cx.id().as_str().repeat(250_000)).await?;
    cx.ready();
    cx.stopping().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_download_outlasts_the_history_of_the_store() {
    let server = RedisServer::start().await;
    let url = format!("redis://{}/{CLUSTER}?new=yes", server.endpoint());
    let builder = Supervisor::builder("test").backend(&url).kind_fn("k", keep_much);
    let member = builder.start().await.unwrap();
    // These states exceed what a save keeps in memory, even without its last page.
    let ids: Vec<ChildId> = (10..100).map(|it| it.to_string().parse().unwrap()).collect();
    for id in &ids {
        let spec = ChildSpec::of_kind(id.clone(), "k".parse().unwrap(), Args::new(&()).unwrap());
        member.start_child(spec).await.unwrap();
        member.wait_running(id, WITHIN).await.unwrap();
    }
    let mut stream = member.stream_snapshot().await.unwrap();
    member.shutdown().await;
    server.kill().await;
    let mut file = Vec::new();
    while let Some(chunk) = stream.next_chunk().await.unwrap() {
        file.extend_from_slice(&chunk);
    }
    let snapshot = ClusterSnapshot::from_bytes(&file).unwrap();
    assert_eq!(snapshot.why_inexact(), None);
    for id in &ids {
        let state = snapshot.saved_child(id).unwrap().saved_state().unwrap();
        assert!(state.len() > 500_000 && state[1..].starts_with(id.as_str().as_bytes()));
    }
}
