//! Tests a non-root member with many claims, each of which makes the next one slower on a recent etcd.

use std::{ops::Range, sync::Arc, time::Duration};

use pogo_core::{
    membership::{ClaimOutcome, Claims},
    record::Key,
};
use pogo_membership_etcd::EtcdMembership;

use crate::{
    etcd::{EtcdServer, PASSWORD, USER},
    holds::holds,
    members::{Member, WITHIN, assert_no_member_lost, config},
    wait::eventually,
};

/// A slow link gives each claim a cost on every server version.
#[tokio::test]
async fn claims_are_acquired_although_a_full_batch_would_time_out() {
    let server = EtcdServer::start().await;
    server.enable_login().await;
    let route = server.route().await;
    let config = config(&route.endpoints()).credentials(USER, PASSWORD);
    let config = config.ttl(Duration::from_secs(60)).expect("valid TTL");
    let member = Member::join(&Arc::new(EtcdMembership::new(config)), "leases", "ash").await;
    let claims = member.claims.as_ref().expect("etcd has claims");
    let acquire = async |numbers: Range<usize>| {
        let keys: Vec<_> = numbers.map(|it| Key::new(format!("{it:0200}"))).collect();
        let outcomes =
            eventually("the claims are acquired", WITHIN * 2, || claims.acquire(&keys)).await;
        assert_eq!(
            outcomes.iter().filter(|it| matches!(it, ClaimOutcome::Held { .. })).count(),
            keys.len()
        );
    };
    acquire(0..1_000).await;
    // The request for 100 claims has 75 kB.
    route.set_rate_limit(25_000);
    acquire(1_000..1_100).await;
}

#[tokio::test]
async fn many_claims_share_several_leases_that_last_as_long_as_the_session() {
    const TTL: Duration = Duration::from_secs(5);
    let server = EtcdServer::start().await;
    server.enable_login().await;
    let config = config(&[server.endpoint()]).credentials(USER, PASSWORD);
    let config = config.ttl(TTL).expect("valid TTL");
    let process = || Arc::new(EtcdMembership::new(config.clone()));
    let members = [
        Member::join(&process(), "leases", "ash").await,
        Member::join(&process(), "leases", "birch").await,
    ];
    let [holder, rival] = members.each_ref().map(|member| member.claims.as_ref().expect("claims"));
    let keys: Vec<_> = (0..3_500).map(|number| Key::new(number.to_string())).collect();
    let acquired = async |claims: &Arc<dyn Claims>, keys: &[Key]| {
        let outcomes = eventually("a response", WITHIN, || claims.acquire(keys)).await;
        outcomes.iter().filter(|outcome| matches!(outcome, ClaimOutcome::Held { .. })).count()
    };

    assert_eq!(acquired(holder, &keys).await, keys.len());
    assert_eq!(server.leases().await.len(), 2 + 3);

    assert_no_member_lost(&members, TTL + TTL / 2).await;
    assert_eq!(acquired(rival, &keys).await, 0);
    assert_eq!(acquired(holder, &keys[3_400..]).await, 100);

    rival.release(&keys[3_400..]).await.unwrap();
    holder.release(&keys[3_450..]).await.unwrap();
    assert_eq!(acquired(rival, &keys[3_400..]).await, 50);

    members[0].presence.leave().await.unwrap();
    assert_eq!(acquired(rival, &keys).await, keys.len(), "the claims outlast the session");

    let successor = Member::join(&process(), "leases", "cedar").await;
    holds(&successor).expel(&members[1].me, u64::MAX).await.unwrap();
    let claims = successor.claims.as_ref().expect("claims");
    assert_eq!(acquired(claims, &keys).await, keys.len(), "the claims outlast an expulsion");
}
