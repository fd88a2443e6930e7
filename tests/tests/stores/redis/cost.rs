//! Counts the work that Pogo gives to the server.

use std::collections::BTreeMap;

use pogo_core::membership::{Expect, Put, PutOutcome};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
};

use super::{RedisServer, faults::members, process};
use crate::{
    members::Member,
    state_summaries::{checkpoints, checkpoints_of},
};

const LARGE: usize = 5_000;
const SHARED: &str = "{pogo:cost}:v1:test:shared";

/// Returns the commands of each script that runs during `work` and mentions `key`, with their arguments.
async fn scripts_with(
    server: &RedisServer,
    key: &str,
    work: impl Future<Output = ()>,
) -> Vec<Vec<String>> {
    let mut monitor = BufReader::new(TcpStream::connect(server.endpoint()).await.expect("refused"));
    monitor.write_all(b"MONITOR\r\n").await.expect("write failed");
    let mut lines = monitor.lines();
    let mut next = async || lines.next_line().await.expect("read failed").expect("closed");
    assert_eq!(next().await, "+OK");
    work.await;
    server.admin(&["echo", "finished"]).await;
    let mut scripts = Vec::new();
    let mut script = Vec::new();
    loop {
        let line = next().await;
        if let Some((_, command)) = line.split_once(" lua] ") {
            script.push(command.to_owned());
            continue;
        }
        scripts.push(std::mem::take(&mut script));
        if line.ends_with("\"finished\"") {
            scripts.retain(|script| script.iter().any(|it| it.contains(key)));
            return scripts;
        }
    }
}

/// Returns a write that replaces exactly the record of `put`.
fn successor(put: &Put) -> Put {
    let mut next = put.clone();
    next.expect = Expect::Exactly(put.record.stamp);
    next.record.stamp.version.hlc += 1;
    next
}

#[tokio::test]
async fn batch_of_checkpoints_takes_eight_commands() {
    let server = RedisServer::start().await;
    let [member]: [Member; 1] = members(&server, "cost").await;
    for count in [1, 50] {
        let puts = checkpoints(&member, (0..count).map(|it| format!("state/{count}/{it}")));
        member.applies(puts.clone()).await;
        let next = puts.iter().map(successor).collect();
        let scripts = scripts_with(&server, "state/", member.applies(next)).await;
        assert_eq!(scripts.iter().map(Vec::len).collect::<Vec<_>>(), [8]);
    }
}

/// Stores `count` states under `state/NAME/`, and returns the writes.
async fn store(by: &Member, name: &str, count: usize, bytes: usize) -> Vec<Put> {
    let puts = checkpoints_of(bytes, by, (0..count).map(|it| format!("state/{name}/{it}")));
    by.applies(puts.clone()).await;
    puts
}

#[tokio::test]
async fn large_checkpoint_reads_the_stored_state_only_for_a_conflict() {
    let server = RedisServer::start().await;
    let [member] = members(&server, "cost").await;
    let second = successor(&store(&member, "large", 1, LARGE).await[0]);
    let commands = scripts_with(&server, "state/", member.applies(vec![second.clone()])).await;
    let commands = commands.concat();
    let uses =
        |command| commands.iter().any(|it| it.contains(&format!(r#"{command}" "{SHARED}""#)));
    assert!(uses("HSET") && !uses("GET"), "{commands:?}");

    let mut rival = second.clone();
    rival.record.stamp.version.hlc += 1;
    let outcomes = member.records.put(vec![rival]).await.unwrap();
    assert_eq!(outcomes, [PutOutcome::Stale { current: Some(second.record) }]);
}

/// Joins, and checks that the member receives exactly the `expected` states. Returns whether the server read those
/// under `state/large/`.
async fn join_reads_states(server: &RedisServer, expected: &[Put]) -> bool {
    let join = async {
        let joiner = Member::join(&process(&[server.endpoint()]), "cost", "joiner").await;
        let expected: BTreeMap<_, _> =
            expected.iter().map(|it| (it.key.clone(), it.record.stamp)).collect();
        assert_eq!(joiner.observed().summaries, expected);
        joiner.presence.leave().await.expect("the store is available");
    };
    let reads = [format!(r#""HSCAN" "{SHARED}""#), format!(r#"GET" "{SHARED}" "state/large/"#)];
    let commands = scripts_with(server, SHARED, Box::pin(join)).await.concat();
    commands.iter().any(|command| reads.iter().any(|it| command.contains(it)))
}

#[tokio::test]
async fn join_reads_no_large_state() {
    let server = RedisServer::start().await;
    let [member] = members(&server, "cost").await;
    let mut all = store(&member, "before", 100, 10).await;
    assert_eq!(server.keys("*:index").await, [""; 0], "small states need no index");
    all.extend(store(&member, "large", 100, LARGE).await);
    all.extend(store(&member, "after", 100, 10).await);

    let large = store(&member, "shrunk", 1, LARGE).await.remove(0);
    let mut shrunk = checkpoints(&member, std::iter::once(large.key.to_string()));
    shrunk[0].record.stamp.version.hlc = large.record.stamp.version.hlc + 1;
    member.applies(shrunk.clone()).await;
    all.extend(shrunk);
    let garbage = store(&member, "collected", 1, LARGE).await.remove(0);
    member
        .records
        .collect(vec![(garbage.key, garbage.record.stamp)])
        .await
        .expect("collect failed");
    assert!(!join_reads_states(&server, &all).await);
}

#[tokio::test]
async fn one_join_repairs_the_index_after_writes_of_an_older_release() {
    // Moves a record to another key, and counts a log entry as 0.3.0 does.
    const OLDER: &str = "redis.call('HSET', KEYS[1], ARGV[2], redis.call('HGET', KEYS[1], ARGV[1])) \
        redis.call('HDEL', KEYS[1], ARGV[1]) return redis.call('HINCRBY', KEYS[2], 'seq', 1)";
    let server = RedisServer::start().await;
    let [member] = members(&server, "cost").await;
    let mut all = store(&member, "large", 200, LARGE).await;
    let mut moved = checkpoints_of(LARGE, &member, std::iter::once("state/moved".to_owned()));
    moved[0].record.stamp.version.hlc += 1;
    member.applies(moved.clone()).await;
    member.presence.leave().await.expect("the store is available");

    let [meta, index] = ["meta", "index"].map(|it| SHARED.replace("shared", it));
    server.admin(&["eval", OLDER, "2", SHARED, &meta, "state/moved", all[0].key.as_str()]).await;
    all[0].record = moved.remove(0).record;
    assert!(join_reads_states(&server, &all).await);
    assert!(!join_reads_states(&server, &all).await);

    // A store of an older release has no index, and a full server has no room for one.
    server.admin(&["del", &index]).await;
    server.admin(&["hdel", &meta, "indexed", "counted"]).await;
    for limit in ["1", "0"] {
        server.admin(&["config", "set", "maxmemory", limit]).await;
        assert!(join_reads_states(&server, &all).await);
    }
    assert!(!join_reads_states(&server, &all).await);
}
