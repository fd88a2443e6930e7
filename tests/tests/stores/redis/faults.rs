//! Tests how members handle Redis server failures.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::join_all;
use pogo_core::{
    membership::{ClaimOutcome, DownReason, OwnedUpdate, PutOutcome},
    record::Key,
};
use pogo_test_support::record_latency;
use tokio::time::Instant;

use super::{RedisServer, Settings, process};
use crate::{
    members::{
        Member, Observed, TTL, WITHIN, all_are_degraded, all_recover, all_work,
        assert_no_member_lost,
    },
    proxy::Route,
    wait::eventually,
};

/// Joins `N` members, each with a private route to the server.
pub(super) async fn members<const N: usize>(server: &RedisServer, name: &str) -> [Member; N] {
    let mut routes = Vec::new();
    for _ in 0..N {
        routes.push(server.route().await);
    }
    let routes: [Route; N] = routes.try_into().expect("wrong number of routes");
    Member::several_over(process, name, routes).await
}

/// Acquires a claim with retries and returns its fencing token.
pub(crate) async fn claim(member: &Member, key: &str) -> u64 {
    let claims = member.claims.as_ref().expect("the store has claims");
    eventually("a claim is held", WITHIN, || async {
        match claims.acquire(&[Key::new(key)]).await {
            Ok(outcomes) => match outcomes.first() {
                Some(ClaimOutcome::Held { token }) => Ok(token.get()),
                other => Err(format!("{other:?}")),
            },
            Err(error) => Err(error.to_string()),
        }
    })
    .await
}

/// Rejoins evicted members and waits until all see each other and can write.
pub(super) async fn all_come_back<const N: usize>(members: [Member; N]) -> Vec<Member> {
    let members = join_all(members.into_iter().map(Member::back)).await;
    for member in &members {
        member.sees("all members again", |observed| observed.up.len() == N).await;
    }
    all_work(&members).await;
    members
}

#[tokio::test]
async fn sessions_survive_a_server_pause_of_four_ttls() {
    let server = RedisServer::start().await;
    let members: [Member; 3] = members(&server, "pause").await;
    let token = claim(&members[0], "one").await;
    server.set_paused(true).await;
    all_are_degraded(&members).await;
    assert_no_member_lost(&members, TTL * 4).await;
    server.set_paused(false).await;
    all_recover(&members).await;
    assert_eq!(claim(&members[0], "one").await, token);
}

/// Loses data twice: by a restart without persistence, and by `FLUSHALL` while members are
/// connected.
#[tokio::test]
async fn members_detect_server_data_loss_and_tokens_increase() {
    let settings = Settings { no_persistence: true, ..Settings::default() };
    let server = RedisServer::start_with(settings).await;
    let mut members: [Member; 3] = members(&server, "forgets").await;
    members[0].writes("kept", "by members").await;
    for member in &members {
        let key = Key::new("kept");
        member.sees("what was written", |observed| observed.shared.contains_key(&key)).await;
    }
    let mut token = claim(&members[0], "one").await;
    for flush in [false, true] {
        if flush {
            server.admin(&["flushall"]).await;
        } else {
            server.kill().await;
            server.start_again().await;
        }
        let back = all_come_back(members).await;
        for member in &back {
            assert_eq!(member.observed().resets, [true], "the reset should report data loss");
        }
        let next = claim(&back[0], "one").await;
        assert!(next > token, "token {next} should exceed {token}");
        token = next;
        members = back.try_into().unwrap_or_else(|_| panic!("wrong number of members"));
    }
}

#[tokio::test]
async fn full_server_rejects_new_records_and_keeps_sessions() {
    let server = RedisServer::start().await;
    let members: [Member; 3] = members(&server, "full").await;
    server.admin(&["config", "set", "maxmemory", "1mb"]).await;
    let put = members[0].record("new", "value");
    let error = members[0]
        .records
        .put(vec![put])
        .await
        .expect_err("a full server should reject writes")
        .to_string();
    assert!(error.contains("maxmemory") && error.contains("OOM"), "{error}");
    members[0].sees("that the server is full", Observed::is_degraded).await;
    assert_no_member_lost(&members, TTL * 2).await;
    members[1].publishes("report", b"it runs").await;
    server.admin(&["config", "set", "maxmemory", "0"]).await;
    all_recover(&members).await;
}

#[tokio::test]
async fn reader_misses_no_change_if_the_log_is_emptied() {
    let server = RedisServer::start().await;
    let members: [Member; 2] = members(&server, "cut").await;
    let [log] = &server.keys("*:log").await[..] else { panic!("expected one log") };
    members[1].route.as_ref().expect("member has a route").cut_off();
    members[0].writes("unheard", "value").await;
    server.admin(&["xtrim", log, "maxlen", "0"]).await;
    members[1].route.as_ref().expect("member has a route").reconnect();
    let key = Key::new("unheard");
    members[1].sees("what was written", |observed| observed.shared.contains_key(&key)).await;
    all_recover(&members).await;
}

/// Only the sequence number of the next entry reveals the gap.
#[tokio::test]
async fn reader_misses_no_change_if_the_log_has_a_gap() {
    let server = RedisServer::start().await;
    let [writer, reader] = members(&server, "gap").await;
    let [log] = &server.keys("*:log").await[..] else { panic!("expected one log") };
    let route = reader.route.as_ref().expect("member has a route");
    route.cut_off();
    // The first write completes the reader's pending blocking read.
    let keys = ["asked for", "cut", "kept"];
    for key in keys {
        writer.writes(key, "value").await;
    }
    server.admin(&["xtrim", log, "maxlen", "1"]).await;
    route.reconnect();
    let knows = |observed: &Observed, key: &str| observed.shared.contains_key(&Key::new(key));
    reader
        .sees("all that was written", |observed| keys.iter().all(|key| knows(observed, key)))
        .await;
}

/// Simulates a clock jump by changing the last server time that the Lua scripts stored.
#[tokio::test]
async fn sessions_survive_server_clock_jumps() {
    let server = RedisServer::start().await;
    let members: [Member; 3] = members(&server, "clock").await;
    let [meta] = &server.keys("*:test:meta").await[..] else { panic!("expected one scope") };
    for hours in [-7_200_000, 7_200_000] {
        server.admin(&["hincrby", meta, "wall", &hours.to_string()]).await;
        assert_no_member_lost(&members, TTL * 2).await;
    }
    all_recover(&members).await;
    // Leases still expire on time afterwards.
    let [dies, lives, _] = members;
    let name = dies.me.name.clone();
    drop(dies);
    let down = (name, DownReason::Failed);
    lives.sees_within(TTL * 2, "its end", |observed| observed.down.contains(&down)).await;
}

/// Redis expires keys by random sampling, so many unrelated keys would delay expiry based on key
/// TTLs.
#[tokio::test]
async fn keys_of_other_programs_do_not_delay_the_end_of_a_lease() {
    let server = RedisServer::start().await;
    let fill =
        "for n = 1, 300000 do redis.call('SET', 'other:' .. n, 'x', 'EX', 3600 + n % 600) end";
    server.admin(&["eval", fill, "0"]).await;
    let members: [Member; 3] = members(&server, "many").await;
    let [dies, lives, other] = members;
    let down = (dies.me.name.clone(), DownReason::Failed);
    let deadline = dies.presence.lease_deadline().expect("member should have a lease");
    let left = deadline.since(dies.now());
    let dropped = Instant::now();
    drop(dies);
    lives.sees("the other member's failure", |observed| observed.down.contains(&down)).await;
    let late = dropped.elapsed().saturating_sub(left);
    record_latency("Redis reports an expired lease", late, Duration::from_secs(1));
    drop(other);
}

/// Uses maximum-size records, so that the log reaches its byte limit before its entry limit.
#[tokio::test]
async fn log_memory_usage_is_bounded() {
    let server = RedisServer::start().await;
    let members: [Member; 1] = members(&server, "bytes").await;
    let value = "x".repeat(1 << 20);
    for number in 0..100 {
        let put = members[0].record(&format!("record/{}", number % 4), &format!("{number}{value}"));
        let outcome = members[0].records.put(vec![put]).await.expect("put failed");
        assert_eq!(outcome, [PutOutcome::Applied]);
    }
    let [log] = &server.keys("*:log").await[..] else { panic!("expected one log") };
    let usage: u64 = server.admin(&["memory", "usage", log]).await.parse().expect("valid number");
    assert!(usage < 90 << 20, "{usage} bytes");
    all_recover(&members).await;
}

/// Extracts read command names and script hashes from `SLOWLOG` output.
fn slow_calls(log: &str) -> BTreeSet<String> {
    let is_script = |line: &&str| line.len() == 40 && line.bytes().all(|it| it.is_ascii_hexdigit());
    let is_read = |line: &&str| ["HGETALL", "HSCAN", "HMGET", "XRANGE", "XREAD"].contains(line);
    let calls = log.lines().filter(|line| is_script(line) || is_read(line));
    calls.map(ToOwned::to_owned).collect()
}

/// Redis is single-threaded, so a slow call blocks all clients. Machine load can slow any call, so
/// the test fails only if the same call is slow in every round.
#[tokio::test]
async fn no_call_of_a_member_with_ten_thousand_children_blocks_the_server() {
    const CHILDREN: usize = 10_000;
    const ROUNDS: usize = 8;
    let server = RedisServer::start().await;
    server.admin(&["config", "set", "slowlog-log-slower-than", "20000"]).await;
    let mut always: Option<BTreeSet<String>> = None;
    for round in 0..ROUNDS {
        let members: [Member; 2] = members(&server, &format!("slow-{round}")).await;
        let [leaves, stays] = members;
        server.admin(&["slowlog", "reset"]).await;
        let keys: Vec<Key> = (0..CHILDREN).map(|it| Key::new(format!("child/{it}"))).collect();
        let report = |key: &Key| OwnedUpdate { key: key.clone(), value: Some(vec![7; 100].into()) };
        leaves.presence.publish(keys.iter().map(report).collect()).await.expect("publish failed");
        let specs = keys.iter().map(|key| leaves.record(key.as_str(), "a spec of a child"));
        leaves.records.put(specs.collect()).await.expect("put failed");
        claim(&leaves, "first").await;
        leaves
            .claims
            .as_ref()
            .expect("Redis has claims")
            .acquire(&keys)
            .await
            .expect("acquire failed");
        let another = process(&[server.endpoint()]);
        let late = Member::join(&another, &format!("slow-{round}"), "late").await;
        late.sees("all records", |observed| observed.shared.len() == CHILDREN).await;
        leaves.presence.leave().await.expect("leave failed");
        let down = (leaves.me.name.clone(), DownReason::Left);
        stays.sees("the other member's leave", |observed| observed.down.contains(&down)).await;
        let slow = slow_calls(&server.admin(&["slowlog", "get", "1000"]).await);
        let both =
            always.map_or_else(|| slow.clone(), |it| it.intersection(&slow).cloned().collect());
        if both.is_empty() {
            return;
        }
        always = Some(both);
    }
    panic!("calls of more than 20 ms in each of {ROUNDS} rounds: {always:?}");
}
