//! A member explains missing settings and outages, and waits for its previous lease.

use std::{sync::Arc, time::Duration};

use pogo::{
    Exclusivity, StartError, Supervisor,
    entity::Entity,
    monitor::{Event, Health},
};

use crate::{
    each_store::{Store, on_each_store, open},
    entities::wallet::Wallet,
    members::{Member, joining},
    supervisors::{SCOPE, listen, next, started},
};

const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

async fn one_error_lists_all_missing_settings(store: Store) {
    let server = store.start().await;
    let complete = store.url(&server.endpoints(), "shop", "calls=127.0.0.1:0");
    let (bare, _) = complete.split_once('?').unwrap();
    let singletons = |url: &str| {
        Supervisor::builder(SCOPE)
            .backend(url)
            .exclusivity(Exclusivity::Singleton)
            .join_timeout(JOIN_TIMEOUT)
    };

    let builder = singletons(&format!("{bare}?calls=no")).kind(Wallet::kind(()));
    let error = builder.start().await.unwrap_err().to_string();
    for setting in ["new=yes", "calls=auto"] {
        assert_eq!(error.matches(setting).count(), 1, "{setting}: {error}");
    }

    if store == Store::Redis {
        // An application without entities needs no port.
        let error = singletons(&format!("{bare}?new=yes&calls=no")).start().await.unwrap_err();
        assert!(matches!(error, StartError::ClaimsTooWeak { .. }), "{error}");
    }

    started(singletons(&complete).kind(Wallet::kind(()))).await.shutdown().await;
}

/// The server's proxy accepts and closes connections, as a server with other TLS settings does.
async fn outage_is_described_without_tls_advice_or_debug_output(store: Store) {
    let server = store.start().await;
    let backend = open(&store.url(&server.endpoints(), "shop", "ttl=15s"));
    let member = started(Supervisor::builder(SCOPE).membership(Arc::clone(&backend))).await;
    let mut events = listen(&member).await;

    server.kill().await;
    let degradation = next(&mut events, "the member is degraded", |event| match event {
        Event::Health { health: Health::Degraded { reason } } => Some(reason.clone()),
        _ => None,
    })
    .await;
    let failed_join = backend.join(joining("shop", "ash")).await.unwrap_err().to_string();

    for text in [degradation, failed_join] {
        assert!(!["TLS", "://", "::", "{"].iter().any(|it| text.contains(it)), "{text}");
    }
}

async fn restart_waits_for_a_lease_that_outlasts_the_join_timeout(store: Store) {
    let server = store.start().await;
    let url = store.url(&server.endpoints(), "shop", "ttl=25s");
    drop(Member::join_with(&open(&url), joining("shop", "ash")).await);

    started(Supervisor::builder(SCOPE).backend(url).name("ash")).await.shutdown().await;
}

on_each_store! {
    etcd: "a member starts without any parameter",
    redis: "the join decides whether singletons need a parameter",
    postgres: default;
    one_error_lists_all_missing_settings,
}

on_each_store! {
    etcd: default, redis: default, postgres: soak;
    outage_is_described_without_tls_advice_or_debug_output,
}

on_each_store! {
    etcd: soak, redis: soak, postgres: soak;
    restart_waits_for_a_lease_that_outlasts_the_join_timeout,
}
