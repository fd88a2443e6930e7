//! Tests Pogo on a shared server: key eviction, the size of the change log, and full memory.

use std::{sync::Arc, time::Duration};

use pogo_core::{id::ClusterName, membership::PutOutcome, record::Key};
use pogo_membership_redis::{Epoch, RedisConfig, RedisMembership};

use super::{
    RedisServer, Settings, config,
    faults::{claim, members},
    process,
};
use crate::{
    members::{Member, WITHIN, all_work},
    supervisors::{Ledger, accepted, member_at, owned_by, started},
    wait::eventually,
};

async fn evicting_server() -> Arc<RedisServer> {
    let lines = vec!["maxmemory-policy volatile-lru".to_owned()];
    RedisServer::start_with(Settings { lines, ..Settings::default() }).await
}

/// Makes the server evict every key that its policy allows.
async fn evict_all(server: &RedisServer) {
    server.admin(&["config", "set", "maxmemory", "1"]).await;
    wait_until_no_key_has_a_ttl(server).await;
    server.admin(&["config", "set", "maxmemory", "0"]).await;
}

async fn wait_until_no_key_has_a_ttl(server: &RedisServer) {
    eventually("no key has a TTL", WITHIN, || async {
        let info = server.admin(&["info", "keyspace"]).await;
        if info.contains("expires=0,") { Ok(()) } else { Err(info) }
    })
    .await;
}

#[tokio::test]
async fn volatile_eviction_deletes_no_key_of_a_member() {
    let server = evicting_server().await;
    let members: [Member; 2] = members(&server, "lru").await;
    let token = claim(&members[0], "one").await;
    members[0].publishes("report", b"it runs").await;
    // Release 0.1.0 leaves these TTLs behind.
    for key in ["members", "links", "beats", "claims", "log", "sizes"] {
        let key = format!("{{pogo:lru}}:v1:test:{key}");
        assert_eq!(server.admin(&["expire", &key, "86400"]).await, "1");
    }
    let _joiner = Member::join(&process(&[server.endpoint()]), "lru", "joiner").await;
    wait_until_no_key_has_a_ttl(&server).await;
    evict_all(&server).await;
    assert!(server.admin(&["info", "stats"]).await.contains("evicted_keys:0"));
    all_work(&members).await;
    assert_eq!(claim(&members[0], "one").await, token);
}

#[tokio::test]
async fn eviction_does_not_shorten_the_claim_delay_after_an_epoch_change() {
    let server = evicting_server().await;
    let slow = config(&[server.endpoint()]).ttl(Duration::from_secs(600)).expect("valid TTL");
    Epoch::bump(&slow, &ClusterName::new("delay").expect("valid name"), Some(7))
        .await
        .expect("epoch bump failed");
    evict_all(&server).await;
    let [member] = members(&server, "delay").await;
    let claims = member.claims.as_ref().expect("Redis has claims");
    let error = claims.acquire(&[Key::new("one")]).await.expect_err("claims are delayed");
    assert!(error.to_string().contains("delayed"), "{error}");
}

#[tokio::test]
async fn only_names_that_were_unused_for_a_day_are_forgotten() {
    let server = RedisServer::start().await;
    let [_idle, old, recent] = members(&server, "names").await;
    for member in [old, recent] {
        member.presence.leave().await.expect("the store is available");
    }
    server.admin(&["zadd", "{pogo:names}:v1:test:names", "0", "member-0", "0", "member-1"]).await;
    eventually("the old name is deleted", WITHIN, || async {
        let keys = server.keys("*:last:*").await;
        if keys.len() == 2 && !keys.concat().contains("member-1") { Ok(()) } else { Err(keys) }
    })
    .await;
}

#[tokio::test]
async fn log_is_trimmed_once_all_members_have_read_it() {
    const WRITES: u64 = 20;
    let server = RedisServer::start().await;
    let route = server.route().await;
    let patient = config(&route.endpoints()).ttl(Duration::from_secs(40)).expect("valid TTL");
    let patient = Arc::new(RedisMembership::new(patient));
    let reader = Member::join(&patient, "trim", "reader").await;
    let writer = Member::join(&process(&[server.endpoint()]), "trim", "writer").await;
    let key = |name: &str| format!("{{pogo:trim}}:v1:test:{name}");
    route.cut_off();
    for number in 0..WRITES {
        writer.writes(&format!("record/{number}"), &"x".repeat(100_000)).await;
    }
    let newest = server.admin(&["hget", &key("meta"), "seq"]).await;
    eventually("the writer has reported its position", WITHIN, || async {
        let cursor = server.admin(&["hget", &key("cursors"), "writer"]).await;
        if cursor.ends_with(&newest) { Ok(()) } else { Err(cursor) }
    })
    .await;
    assert!(server.length(&key("log")).await > WRITES, "unread entries are kept");

    route.reconnect();
    eventually("the log is trimmed", WITHIN * 2, || async {
        let length = server.length(&key("log")).await;
        if length <= 3 { Ok(()) } else { Err(length) }
    })
    .await;
    reader.sees("all records", |observed| observed.shared.len() as u64 == WRITES).await;
    assert_eq!(reader.observed().resets.len(), 1, "no second snapshot was needed");
}

#[tokio::test]
async fn children_can_be_stopped_on_a_full_server() {
    let server = RedisServer::start().await;
    let ledger = Ledger::default();
    let supervisor =
        started(member_at(&format!("redis://{}", server.endpoint()), "a", &ledger)).await;
    let ids = owned_by::<1>("a", &["a"]);
    accepted(&supervisor, &ids).await;
    eventually("the child runs", WITHIN, || async { ledger.runs_each_once(&ids) }).await;
    server.admin(&["config", "set", "maxmemory", "1"]).await;
    server.admin(&["script", "flush"]).await;
    supervisor.terminate_child(&ids[0]).await.expect("the stop is accepted");
    eventually("the child stops", WITHIN, || async { ledger.all()[0].ended.ok_or(()) }).await;

    // A rejected write in the same batch does not block a stop.
    let [member] = members(&server, "mixed").await;
    let mut stop = member.record("stopped", "");
    stop.record.value = None;
    let outcomes = member.records.put(vec![member.record("new", "value"), stop]).await;
    assert_eq!(
        outcomes.expect("the stop is written"),
        [PutOutcome::Ambiguous, PutOutcome::Applied]
    );
    assert_eq!(member.records.get(&[Key::new("new")]).await.expect("get failed"), [None]);
}

#[tokio::test]
async fn records_that_approach_the_largest_movable_key_are_reported_on_a_cluster() {
    let lines = vec!["cluster-enabled yes".to_owned()];
    let server = RedisServer::start_with(Settings { lines, ..Settings::default() }).await;
    server.admin(&["cluster", "addslotsrange", "0", "16383"]).await;
    server.serves_cluster().await;
    let [writer] = members(&server, "large").await;
    assert_eq!(writer.presence.storage().map(|it| it.quota_bytes), Some(256 << 20));
    let small = (0..400).map(|it| writer.record(&format!("small/{it}"), &"x".repeat(1_000)));
    writer.applies(small.collect()).await;

    let url = format!("redis://{}?quota=1MiB", server.endpoint());
    let (config, _) = RedisConfig::from_url(&url).expect("a valid URL");
    let member = Member::join(&Arc::new(RedisMembership::new(config)), "large", "joiner").await;
    let storage = || member.presence.storage().expect("the size is known");
    let before = storage();
    assert_eq!(before.warning(), None);
    let large = writer.record("large", &"x".repeat(400_000));
    writer.applies(vec![large.clone()]).await;
    member.sees("the large record", |it| it.shared.contains_key(&large.key)).await;
    assert!(storage().warning().is_some_and(|it| it.contains("proto-max-bulk-len")));

    writer.records.collect(vec![(large.key, large.record.stamp)]).await.expect("collect failed");
    member.sees("the removal", |it| !it.gone.is_empty()).await;
    assert_eq!(storage(), before);

    let standalone = RedisServer::start().await;
    let [member] = members(&standalone, "large").await;
    assert_eq!(member.presence.storage(), None);
}

#[tokio::test]
async fn server_that_approaches_its_memory_limit_is_reported_unless_it_is_a_cache() {
    let server = evicting_server().await;
    server.admin(&["setrange", "other", "30000000", "x"]).await;
    server.admin(&["config", "set", "maxmemory", "42mb"]).await;
    let [member] = members(&server, "filling").await;
    let storage = eventually("the memory is measured", WITHIN, || async {
        member.presence.storage().ok_or(())
    })
    .await;
    assert_eq!(storage.quota_bytes, 42 << 20);
    assert!(storage.warning().is_some_and(|it| it.contains("`maxmemory`")), "{storage:?}");

    server
        .admin(&["eval", "for n = 1, 100 do redis.call('SET', n, '', 'EX', 3600) end", "0"])
        .await;
    // A new connection measures at once.
    member.route.as_ref().expect("member has a route").break_connections();
    eventually("the warning ends", WITHIN, || async {
        member.presence.storage().map_or(Ok(()), Err)
    })
    .await;
}
