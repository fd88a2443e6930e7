//! The pages of a dump yield the records of one instant, whatever changes between them.

use std::collections::BTreeMap;

use pogo::{Args, prelude::*, snapshot::ClusterSnapshot};
use pogo_core::{
    membership::{DumpCursor, Put},
    record::{Key, Record},
};
use pogo_runtime::internal;

use crate::{
    each_store::{Store, on_each_store},
    members::{Member, WITHIN},
    redis::RedisServer,
    state_summaries::checkpoints_of,
};

const CLUSTER: &str = "dumps";
/// More than the first page holds.
const STATES: usize = 200;

type Records = BTreeMap<Key, Record>;

fn states(count: usize) -> Vec<String> {
    (0..count).map(|it| format!("state/{it}")).collect()
}

async fn write(member: &Member, keys: Vec<String>, hlc: u64, bytes: usize) -> Records {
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
    let before = write(member, states(STATES), 1, 100).await;
    let dump = Dump::begin(member).await;
    let mut after = write(member, states(STATES + 50), 2, 100).await;
    let deleted = dump.records.keys().take(5);
    let deleted = deleted.map(|key| (key.clone(), after.remove(key).unwrap().stamp)).collect();
    member.records.collect(deleted).await.unwrap();
    [before, after, dump.finish(member).await.unwrap().records]
}

async fn dump_has_the_records_of_one_instant_or_fails(store: Store) {
    let server = store.start().await;
    let member = store.join(&server.endpoints(), CLUSTER, "ash").await;

    // etcd reads at the revision of the first page. The others catch up with their log in the last one.
    let [before, after, dumped] = dump_during_changes(&member).await;
    let (expected, cause) = match store {
        Store::Etcd => (before, "compacted"),
        Store::Redis | Store::Postgres => (after, "trimmed"),
    };
    assert_eq!(dumped, expected);

    let dump = Dump::begin(&member).await;
    for hlc in [3, 4] {
        write(&member, states(1), hlc, 100).await;
    }
    server.compact().await;
    let error = dump.finish(&member).await.err().unwrap();
    assert!(error.contains(cause), "{error}");
}

/// The other stores always keep their newest change.
#[tokio::test]
async fn dump_fails_if_the_log_of_redis_is_emptied() {
    let server = RedisServer::start().await;
    let member = Store::Redis.join(&[server.endpoint()], CLUSTER, "ash").await;
    write(&member, states(STATES), 1, 100).await;

    let dump = Dump::begin(&member).await;
    write(&member, states(1), 2, 100).await;
    let log = server.keys("*:log").await.remove(0);
    server.admin(&["XTRIM", &log, "MAXLEN", "0"]).await;
    assert!(dump.finish(&member).await.err().unwrap().contains("trimmed"));
}

async fn rereads_are_bounded(store: Store) {
    let server = store.start().await;
    let member = store.join(&server.endpoints(), CLUSTER, "ash").await;

    let mut expected = write(&member, states(STATES), 1, 100).await;
    let dump = Dump::begin(&member).await;
    // The scan has passed these records, and one entry of the log names them all.
    let scanned: Vec<_> = dump.records.keys().take(20).map(Key::to_string).collect();
    write(&member, scanned.clone(), 2, 100).await;
    expected.extend(write(&member, scanned, 3, 500_000).await);
    let dump = dump.finish(&member).await.unwrap();
    assert_eq!(dump.records, expected);
    assert!(dump.most_bytes < 5_000_000, "{}", dump.most_bytes);
}

/// Writes a checkpoint of half a megabyte before it becomes ready.
async fn keep_much((): (), cx: ChildContext<String>) -> Exit {
    cx.checkpoint(&cx.id().as_str().repeat(250_000)).await?;
    cx.ready();
    cx.stopping().await;
    Ok(())
}

async fn slow_download_outlasts_the_history_of_the_store(store: Store) {
    let server = store.start().await;
    let url = store.url(&server.endpoints(), CLUSTER, "");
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
        let state = internal::saved_child(&snapshot, id).unwrap().saved_state().unwrap();
        assert!(state.len() > 500_000 && state[1..].starts_with(id.as_str().as_bytes()));
    }
}

on_each_store! {
    etcd: default, redis: default, postgres: default;
    dump_has_the_records_of_one_instant_or_fails,
}

on_each_store! {
    etcd: "it reads one revision, and so reads nothing twice",
    redis: default,
    postgres: default;
    rereads_are_bounded,
}

on_each_store! {
    etcd: soak, redis: default, postgres: soak;
    slow_download_outlasts_the_history_of_the_store,
}
