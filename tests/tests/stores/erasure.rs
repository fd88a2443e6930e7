//! An overwritten record leaves the history of a quiet store.
//!
//! Each store has its own mechanism for that. The test for PostgreSQL is in `postgres::tables`.

use std::sync::Arc;

use pogo_core::record::Key;
use pogo_membership_redis::{RedisConfig, RedisMembership};

use crate::{
    etcd::EtcdServer,
    members::{Member, WITHIN},
    redis::RedisServer,
    supervisors::{Ledger, accepted, member_at, owned_by, started},
    wait::eventually,
};

const SECRET: &str = "ada@example.com";

#[tokio::test]
async fn redis_log_loses_its_entries_after_two_intervals() {
    const META: &str = "{pogo:erase}:v1:test:meta";
    const LOG: &str = "{pogo:erase}:v1:test:log";
    let server = RedisServer::start().await;
    let url = format!("redis://{}?ttl=3s&calls=no", server.endpoint());
    let (config, _) = RedisConfig::from_url(&url).expect("valid URL");
    let join = async |name| {
        Member::join(&Arc::new(RedisMembership::new(config.clone())), "erase", name).await
    };
    let pass_interval = async || {
        server.admin(&["hset", META, "aged-at", "-600000"]).await;
        eventually("a renewal ages the log", WITHIN, || async {
            let time = server.admin(&["hget", META, "aged-at"]).await;
            if time.starts_with('-') { Err(time) } else { Ok(()) }
        })
        .await;
    };
    let has =
        async |text| server.admin(&["--no-raw", "xrange", LOG, "-", "+"]).await.contains(text);
    let writer = join("writer").await;
    writer.writes("record", SECRET).await;
    pass_interval().await;
    writer.writes("record", "replacement").await;
    assert!(has(SECRET).await, "a returning member may need recent entries");
    pass_interval().await;
    assert!(!has(SECRET).await && has("replacement").await);
    pass_interval().await;
    assert_eq!(server.length(LOG).await, 0);
    assert_eq!(server.admin(&["hget", META, "bytes"]).await, "0");

    let joiner = join("joiner").await;
    joiner.writes("later", "value").await;
    for member in [&writer, &joiner] {
        let keys = ["record", "later"].map(Key::new);
        member.sees("both records", |it| keys.iter().all(|key| it.shared.contains_key(key))).await;
        assert_eq!(member.observed().resets.len(), 1, "an empty log is no gap");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_is_compacted_up_to_the_last_deletion() {
    let server = EtcdServer::start().await;
    let url = format!("etcd://{}/erase?ttl=3s&compact=1s", server.endpoint());
    let member = started(member_at(&url, "ash", &Ledger::default())).await;
    let ids = owned_by::<1>("ash", &["ash"]);
    accepted(&member, &ids).await;
    let before = format!("--rev={}", server.revision().await);
    member.terminate_child(&ids[0]).await.expect("the store is available");
    eventually("the child's records are unreadable", WITHIN, || async {
        match server.etcdctl(&["get", "--prefix", "--keys-only", "/pogo/", &before]).await {
            Err(error) if error.contains("compacted") => Ok(()),
            other => Err(other),
        }
    })
    .await;
}
