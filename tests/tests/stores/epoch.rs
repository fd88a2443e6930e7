//! Tests a store whose fencing token epoch is unknown (R18).

use std::sync::Arc;

use pogo_core::{id::ClusterName, membership::ClaimOutcome, record::Key};
use pogo_membership_etcd::{Epoch, EpochError, EtcdConfig, EtcdMembership};

use crate::{
    etcd::EtcdServer,
    members::{Member, TTL, WITHIN},
    wait::eventually,
};

#[tokio::test]
async fn claims_wait_until_an_operator_sets_an_unknown_epoch() {
    let server = EtcdServer::start().await;
    let config = EtcdConfig::new([server.endpoint()]).expect("valid endpoints");
    let config = config.ttl(TTL).expect("valid TTL");
    let cluster = ClusterName::new("unknown").expect("valid name");
    let store = Arc::new(EtcdMembership::new(config.clone()));
    let member = Member::join(&store, "unknown", "ash").await;
    let claims = member.claims.as_ref().expect("etcd has claims");
    let key = Key::new("claim");
    let refused =
        claims.acquire(std::slice::from_ref(&key)).await.expect_err("claims should need an epoch");
    assert!(refused.is_retryable() && refused.to_string().contains("pogo epoch"), "{refused}");

    assert_eq!(Epoch::read(&config, &cluster).await.expect("read failed"), None);
    let unsaid = Epoch::bump(&config, &cluster, None)
        .await
        .expect_err("an unknown epoch needs an explicit value");
    assert!(matches!(unsaid, EpochError::Unknown), "{unsaid}");
    assert_eq!(Epoch::bump(&config, &cluster, Some(7)).await.expect("epoch bump failed"), 7);

    let member = member.back().await;
    let claims = member.claims.as_ref().expect("etcd has claims");
    let token = eventually("a claim is held, one lease time later", WITHIN, || async {
        match claims.acquire(std::slice::from_ref(&key)).await.as_deref() {
            Ok([ClaimOutcome::Held { token }]) => Ok(*token),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    assert_eq!(token.get() >> 48, 7);
    let lower = Epoch::bump(&config, &cluster, Some(3))
        .await
        .expect_err("a lower epoch should be rejected");
    assert!(matches!(lower, EpochError::NotHigher { there: 7 }), "{lower}");
    assert_eq!(Epoch::bump(&config, &cluster, None).await.expect("epoch bump failed"), 8);
    assert_eq!(Epoch::read(&config, &cluster).await.expect("read failed"), Some(8));
}
