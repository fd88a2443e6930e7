//! Tests `replicas=N`: a primary that does not reach its replicas acknowledges nothing.

use std::{assert_matches, sync::Arc, time::Duration};

use futures_util::future::join_all;
use pogo_core::{membership::MembershipError, record::Key};
use pogo_membership_redis::{RedisConfig, RedisMembership};

use super::{PASSWORD, RedisServer, USER, config, faults::claim};
use crate::{
    members::{Member, Observed, WITHIN, all_recover, refusal},
    proxy::{Proxy, Target},
    wait::eventually,
};

const TOO_FEW: &str = "0 of `replicas=1`";
/// With this lease, renewals are too rare to detect a fault before the test's requests do.
const LONG_TTL: &str = "60s";

async fn join(endpoint: &str, ttl: &str) -> Member {
    let url = format!("redis://{endpoint}?new=yes&replicas=1&ttl={ttl}&calls=no");
    let backend = RedisMembership::new(RedisConfig::from_url(&url).unwrap().0);
    let member = Member::join(&Arc::new(backend), "replicas", "ash").await;
    member.writes("first", "value").await;
    member
}

fn assert_unknown<T: std::fmt::Debug>(result: &Result<T, MembershipError>) {
    let is_unknown = matches!(result, Err(MembershipError::Ambiguous { reason, .. }) if reason.contains(TOO_FEW));
    assert!(is_unknown, "{result:?}");
}

#[test]
fn invalid_count_is_rejected() {
    for count in ["all", "-1", "1.5", "65536"] {
        let error = RedisConfig::from_url(&format!("redis://a?replicas={count}")).unwrap_err();
        assert!(error.to_string().contains("as in `replicas=1`"), "{error}");
    }
}

#[tokio::test]
async fn unreplicated_write_or_claim_has_an_unknown_outcome_even_if_repeated() {
    let (primary, replica) = RedisServer::start_with_replica().await;
    let member = join(&primary.endpoint(), LONG_TTL).await;
    let put = member.record("key", "value");
    let keys = [put.key.clone()];
    replica.set_paused(true).await;
    for _ in 0..2 {
        assert_unknown(&member.records.put(vec![put.clone()]).await);
        assert_unknown(&member.claims.as_ref().unwrap().acquire(&keys).await);
    }
    replica.set_paused(false).await;
    member.applies(vec![put]).await;
    claim(&member, "key").await;
}

#[tokio::test]
async fn waiting_writes_share_a_barrier_and_delay_no_read() {
    let (primary, replica) = RedisServer::start_with_replica().await;
    let member = join(&primary.endpoint(), LONG_TTL).await;
    let keys: Vec<_> = (0..40).map(|it| Key::new(format!("key/{it}"))).collect();
    replica.set_paused(true).await;
    let has_finished = std::cell::Cell::new(false);
    let write = async |key: &Key| {
        assert_unknown(&member.records.put(vec![member.record(key.as_str(), "value")]).await);
        has_finished.set(true);
    };
    let read = async {
        while member.records.stamps(&keys).await.unwrap().contains(&None) {}
        assert!(!has_finished.get(), "the read waited for a barrier");
    };
    let both = async { tokio::join!(join_all(keys.iter().map(&write)), read) };
    tokio::time::timeout(WITHIN, both).await.expect("each write had its own barrier");
}

#[tokio::test]
async fn isolated_primary_extends_no_lease_until_its_replica_returns() {
    let (primary, replica) = RedisServer::start_with_replica().await;
    let member = join(&primary.endpoint(), "3s").await;
    replica.admin(&["replicaof", "no", "one"]).await;
    let latest = member.now() + Duration::from_secs(3);
    member.sees("the cause", |it| it.reasons.iter().any(|it| it.contains(TOO_FEW))).await;
    eventually("the lease expires", WITHIN, || async {
        (member.now() > latest).then_some(()).ok_or(())
    })
    .await;
    assert!(member.presence.lease_deadline() <= Some(latest));
    member.records.stamps(&[Key::new("first")]).await.unwrap_err();
    let refused = member.records.put(vec![member.record("key", "value")]).await;
    assert_matches!(refused, Err(MembershipError::Unavailable { .. }));

    let [host, port] = primary.host_and_port().await;
    replica.admin(&["replicaof", &host, &port]).await;
    member.sees("the recovery", Observed::is_healthy).await;
    all_recover(&[member]).await;
}

#[tokio::test]
async fn member_that_resumes_after_its_lease_reads_nothing_from_an_isolated_primary() {
    let (primary, replica) = RedisServer::start_with_replica().await;
    let member = join(&primary.endpoint(), "3s").await;
    replica.admin(&["replicaof", "no", "one"]).await;
    // Blocking the only thread suspends the member, which still considers its connection healthy afterwards.
    let expired = member.now() + Duration::from_secs(3);
    while member.now() < expired {
        std::thread::park_timeout(expired.since(member.now()));
    }
    let keys = [Key::new("first")];
    let (stamps, records) = tokio::join!(member.records.stamps(&keys), member.records.get(&keys));
    assert!(stamps.is_err() && records.is_err(), "{stamps:?} {records:?}");
}

#[tokio::test]
async fn write_is_not_split_from_its_barrier_when_the_address_moves() {
    let (primary, _replica) = RedisServer::start_with_replica().await;
    let other = RedisServer::start().await;
    let target = Target::default();
    target.set(primary.targets.client.address());
    let front = Proxy::before(&target).await;
    let member = join(&front.address().to_string(), LONG_TTL).await;
    member.sees("the first write", |it| !it.shared.is_empty()).await;
    target.set(other.targets.client.address());
    // A large write opens another connection.
    member.writes("large", &"v".repeat(200_000)).await;
    assert_eq!(primary.admin(&["hexists", "{pogo:replicas}:v1:test:shared", "large"]).await, "1");
}

#[tokio::test]
async fn full_primary_still_replicates_claims() {
    let (primary, _replica) = RedisServer::start_with_replica().await;
    primary.admin(&["config", "set", "maxmemory", "1"]).await;
    let backend = Arc::new(RedisMembership::new(config(&[primary.endpoint()]).replicas(1)));
    claim(&Member::join(&backend, "replicas", "ash").await, "key").await;
}

#[tokio::test]
async fn join_names_the_missing_permission_or_replica() {
    let server = RedisServer::start().await;
    let password = format!(">{PASSWORD}");
    server.admin(&["acl", "setuser", USER, "on", &password, "~*", "+@all", "-wait"]).await;
    let backend =
        RedisMembership::new(config(&[server.endpoint()]).credentials(USER, PASSWORD).replicas(1));
    let denied = refusal(&backend).await;
    assert!(!denied.is_retryable() && denied.to_string().contains("`+wait`"), "{denied}");

    server.admin(&["acl", "setuser", USER, "+wait"]).await;
    let alone = refusal(&backend).await;
    assert!(alone.is_retryable() && alone.to_string().contains(TOO_FEW), "{alone}");
    assert_eq!(server.keys("*:members").await, [""; 0]);
}
