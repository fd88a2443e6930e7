//! Tests a filling store, and a full one, which rejects writes but still serves reads and renews leases.

use std::{assert_matches, time::Duration};

use futures_util::future::join_all;
use pogo::{
    ChildContext, ChildId, Supervisor,
    backend::membership::Storage,
    entity::{Cause, EntityError},
    monitor::Health,
};
use serde::{Deserialize, Serialize};

use crate::{
    each_store::{Setup, Store, on_each_store},
    etcd::{EtcdCluster, EtcdServer, Settings},
    fenced_writers::{Table, writing},
    members::{TTL, WITHIN},
    supervisors::{KIND, Ledger, accepted, health, member_at, owned_by, started, wait_for_members},
    wait::{eventually, throughout},
};

const NAMES: [&str; 3] = ["ash", "birch", "cedar"];
const QUOTA: u64 = 16 << 20;
const RECOVERED_WITHIN: Duration = Duration::from_secs(30);

/// Only etcd raises an alarm that also blocks the write of a reconnecting member.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leases_survive_reconnects_to_a_full_store() {
    let settings = Settings { quota_bytes: Some(QUOTA), ..Settings::default() };
    let cluster = EtcdCluster::start_with(settings).await;
    let name = "full";
    let table = Table::default();
    let routes = [cluster.route().await, cluster.route().await, cluster.route().await];
    let members = NAMES.iter().zip(&routes);
    let members = members.map(|(it, route)| started(writing(&route.endpoints(), name, it, &table)));
    let members: Vec<Supervisor> = join_all(members).await;
    let members: Vec<&Supervisor> = members.iter().collect();
    wait_for_members(&members).await;
    let ids: [ChildId; 9] = owned_by("any", &["any"]);
    accepted(members[0], &ids).await;
    eventually("all children write", WITHIN, || async { table.takes_writes_of(&ids) }).await;
    let server = cluster.leader().await;
    let leases = server.leases().await;

    server.fill().await;
    for route in &routes {
        route.break_connections();
    }
    for member in &members {
        eventually("the member reports NOSPACE", WITHIN, || async {
            match health(member).await {
                Health::Degraded { reason } if reason.contains("NOSPACE") => Ok(()),
                other => Err(other),
            }
        })
        .await;
    }
    throughout("strict children keep running", TTL * 3, || table.runs_on(&ids)).await;
    assert_eq!(server.leases().await, leases, "no lease should expire");

    cluster.free_space().await;
    for member in &members {
        eventually("the member is healthy", RECOVERED_WITHIN, || async {
            let health = health(member).await;
            if health == Health::Healthy { Ok(()) } else { Err(health) }
        })
        .await;
    }
    let late = [ChildId::new("late").expect("valid id")];
    accepted(members[1], &late).await;
    eventually("the child writes", WITHIN, || async { table.takes_writes_of(&late) }).await;
    table.runs_on(&ids).expect("no child should stop");
}

#[derive(Default, Serialize, Deserialize)]
struct Tally(u32);

#[pogo::entity(kind = "tally")]
impl Tally {
    fn add(&mut self) {
        self.0 += 1;
    }

    fn count(&self) -> u32 {
        self.0
    }
}

/// Returns the text by which errors name the lack of space.
const fn cause(store: Store) -> &'static str {
    match store {
        Store::Etcd => "NOSPACE",
        Store::Redis => "`maxmemory`",
        Store::Postgres => "disk is full",
    }
}

async fn entity_serves_reads_and_refuses_writes_until_the_store_has_space(store: Store) {
    let server = store.start_with(Setup::Fillable).await;
    let url = store.url(&server.endpoints(), "full", "ttl=10s");
    let member = started(Supervisor::builder("shop").backend(url).kind(Tally::kind())).await;
    let [tally, new, missing] =
        ["a", "b", "c"].map(|it| Tally::named(&member, it).expect("valid name"));
    tally.add().await.expect("the store has space");

    server.fill().await;
    let (write, creation) = tokio::join!(tally.add().within(WITHIN), new.add().within(WITHIN / 2));
    let error = write.expect_err("the store is full");
    assert_eq!(error.cause(), Some(Cause::StoreRefused), "{error}");
    for error in [error, creation.expect_err("the store is full")] {
        assert!(error.to_string().contains(cause(store)), "{error}");
    }
    assert_eq!(tally.count().await, Ok(1));
    assert_eq!(missing.count().await, Err(EntityError::Missing));

    server.free_space().await;
    eventually("the member is healthy", WITHIN, || async {
        let health = health(&member).await;
        if health == Health::Healthy { Ok(()) } else { Err(health) }
    })
    .await;
    tally.add().await.expect("the store has space");
}

async fn available_child_fails_over_with_its_checkpoint_on_a_full_store(store: Store) {
    const CHECKPOINT: u32 = 7;
    let server = store.start_with(Setup::Fillable).await;
    let ledger = Ledger::default();
    let member = |endpoints: &[String], name: &str| {
        let ledger = ledger.clone();
        let child = move |(): (), cx: ChildContext<u32>| {
            let ledger = ledger.clone();
            async move {
                let inherited = cx.inherited()?;
                if inherited.is_none() {
                    cx.checkpoint(&CHECKPOINT).await?;
                }
                // The ledger shows the inherited state in place of arguments.
                let span = ledger.open(&cx, inherited.unwrap_or(0));
                span.record_stop(cx.stopping().await);
                Ok(())
            }
        };
        store.builder(endpoints, "full", name).kind_fn(KIND, child)
    };
    let route = server.route().await;
    let ash = started(member(&route.endpoints(), "ash")).await;
    let birch = started(member(&server.endpoints(), "birch")).await;
    wait_for_members(&[&ash, &birch]).await;
    let ids = owned_by::<1>("ash", &["ash", "birch"]);
    accepted(&ash, &ids).await;
    eventually("the checkpoint is stored", WITHIN, || async { ledger.runs_each_once(&ids) }).await;
    birch.wait_running(&ids[0], WITHIN).await.expect("the child is reported");

    server.fill().await;
    route.cut_off();
    let run = eventually("the child fails over", WITHIN, || async {
        let runs = ledger.of(&ids[0]);
        runs.iter().find(|it| it.member.as_str() == "birch").cloned().ok_or(runs)
    })
    .await;
    assert_eq!(run.args, CHECKPOINT);

    // The other stores still accept status reports, so no write of this member has been refused.
    if store == Store::Etcd {
        let health = health(&birch).await;
        assert_matches!(&health, Health::Degraded { reason } if reason.contains(cause(store)));
    }
}

/// `redis::memory` tests the warning of Redis. PostgreSQL has no quota.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn filling_store_is_reported_and_compacted_only_on_request() {
    // Newer servers report their quota, so the URL must give the same one.
    let settings = Settings { quota_bytes: Some(QUOTA), ..Settings::default() };
    let server = EtcdServer::start_with(settings).await;
    let ledger = Ledger::default();
    let url = format!("etcd://{}/filling?ttl=3s&quota=16MiB", server.endpoint());
    let ash = started(member_at(&url, "ash", &ledger)).await;
    let measure = async || {
        // A member measures only after a write, and etcd counts freed pages only then.
        server.advance_revision(1).await;
        ash.metrics().await.expect("metrics failed").storage
    };
    let empty = eventually("the store is measured", WITHIN, || async { measure().await.ok_or(()) });
    let empty = empty.await;
    assert_eq!((empty.quota_bytes, empty.warning()), (QUOTA, None));
    let first = format!("--rev={}", server.revision().await);

    server.grow_history(QUOTA / 10 * 7).await;
    eventually("the member warns", WITHIN, || async {
        let storage = measure().await;
        storage.and_then(Storage::warning).ok_or(storage)
    })
    .await;
    let text = ash.metrics().await.expect("metrics failed").to_string();
    assert!(text.contains(&format!("\npogo_store_quota_bytes {QUOTA}\n")), "{text}");
    server.etcdctl(&["get", "any", &first]).await.expect("the history should be intact");

    let _birch = started(member_at(&format!("{url}&compact=1s"), "birch", &ledger)).await;
    eventually("the warning ends", RECOVERED_WITHIN, || async {
        let storage = measure().await;
        storage.filter(|it| it.warning().is_none()).ok_or(storage)
    })
    .await;
    let error = server.etcdctl(&["get", "any", &first]).await.expect_err("it was compacted");
    assert!(error.contains("compacted"), "{error}");
}

on_each_store! {
    etcd: default, redis: default, postgres: default;
    entity_serves_reads_and_refuses_writes_until_the_store_has_space,
}

on_each_store! {
    etcd: default, redis: soak, postgres: soak;
    available_child_fails_over_with_its_checkpoint_on_a_full_store,
}
