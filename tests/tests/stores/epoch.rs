//! Tests a store whose fencing token epoch is unknown (R18).

use pogo_backend::store::EpochError;
use pogo_core::{membership::ClaimOutcome, record::Key};

use crate::{
    each_store::{Store, on_each_store, open, short_ttl},
    members::{Member, WITHIN, joining},
    wait::eventually,
};

/// Calls a function of the store's `Epoch`. These types share no trait.
macro_rules! call_epoch {
    ($store:ident, $url:ident, $function:ident $(, $argument:ident)?) => {
        match $store {
            Store::Etcd => {
                let (config, cluster) = pogo::etcd::EtcdConfig::from_url($url).unwrap();
                Box::pin(pogo::etcd::Epoch::$function(&config, &cluster $(, $argument)?)).await
            }
            Store::Redis => {
                let (config, cluster) = pogo::redis::RedisConfig::from_url($url).unwrap();
                Box::pin(pogo::redis::Epoch::$function(&config, &cluster $(, $argument)?)).await
            }
            Store::Postgres => {
                let (config, cluster) = pogo::postgres::PostgresConfig::from_url($url).unwrap();
                Box::pin(pogo::postgres::Epoch::$function(&config, &cluster $(, $argument)?)).await
            }
        }
    };
}

async fn read_epoch(store: Store, url: &str) -> Option<u64> {
    call_epoch!(store, url, read).expect("read failed")
}

pub(crate) async fn bump_epoch(
    store: Store,
    url: &str,
    to: Option<u64>,
) -> Result<u64, EpochError> {
    call_epoch!(store, url, bump, to)
}

async fn claims_wait_until_an_operator_sets_an_unknown_epoch(store: Store) {
    let server = store.start().await;
    // The first cluster on PostgreSQL creates the schema.
    store.join(&server.endpoints(), "another", "ash").await;

    let url = store.url(&server.endpoints(), "unknown", &short_ttl()).replace("new=yes&", "");
    let member = Member::join_with(&open(&url), joining("unknown", "ash")).await;
    let claims = member.claims.as_ref().expect("the store has claims");
    let key = Key::new("claim");
    let refused =
        claims.acquire(std::slice::from_ref(&key)).await.expect_err("claims should need an epoch");
    assert!(refused.is_retryable() && refused.to_string().contains("pogo epoch"), "{refused}");

    assert_eq!(read_epoch(store, &url).await, None);
    let unsaid =
        bump_epoch(store, &url, None).await.expect_err("an unknown epoch needs an explicit value");
    assert!(matches!(unsaid, EpochError::Unknown), "{unsaid}");
    assert_eq!(bump_epoch(store, &url, Some(7)).await.expect("epoch bump failed"), 7);

    let member = member.back().await;
    let claims = member.claims.as_ref().expect("the store has claims");
    let token = eventually("a claim is held, one lease time later", WITHIN, || async {
        match claims.acquire(std::slice::from_ref(&key)).await.as_deref() {
            Ok([ClaimOutcome::Held { token }]) => Ok(*token),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    assert_eq!(token.get() >> 48, 7);
    let lower =
        bump_epoch(store, &url, Some(3)).await.expect_err("a lower epoch should be rejected");
    assert!(matches!(lower, EpochError::NotHigher { there: 7 }), "{lower}");
    assert_eq!(bump_epoch(store, &url, None).await.expect("epoch bump failed"), 8);
    assert_eq!(read_epoch(store, &url).await, Some(8));
}

on_each_store! {
    etcd: default, redis: soak, postgres: default;
    claims_wait_until_an_operator_sets_an_unknown_epoch,
}
