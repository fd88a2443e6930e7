//! Runs the backend conformance suite against real Redis.

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
    time::Duration,
};

use async_trait::async_trait;
use pogo_conformance::{Cluster, Harness, HarnessError, Means, conformance_tests};
use pogo_core::{
    id::{ClusterName, Scope},
    membership::{Capabilities, Durability, Membership},
};
use pogo_membership_redis::{RedisMembership, Tls};
use tokio::sync::Mutex;

use super::{PASSWORD, RedisServer, Settings, USER, config};
use crate::{
    conformance_harness::{Kind, SLACK, Server, Store, calls, means},
    etcd::Authority,
    members::WITHIN,
    proxy::Route,
    support::on_shared_runtime,
    wait::eventually,
};

#[derive(Debug)]
struct Redis;

#[async_trait]
impl Harness for Redis {
    async fn cluster(
        &self,
        cluster: &ClusterName,
        _: &Scope,
    ) -> Result<Box<dyn Cluster>, HarnessError> {
        Ok(Box::new(Store::<RedisServer>::of_this_case(cluster)))
    }

    fn means(&self) -> BTreeSet<Means> {
        means()
    }

    fn slack(&self) -> Duration {
        SLACK
    }
}

#[async_trait]
impl Server for RedisServer {
    type Backend = RedisMembership;

    fn shared() -> &'static Mutex<Weak<Self>> {
        static SHARED: Mutex<Weak<RedisServer>> = Mutex::const_new(Weak::new());
        &SHARED
    }

    async fn start_for(kind: Kind, authority: &Authority) -> Arc<Self> {
        let settings = match kind {
            Kind::Shared | Kind::Own | Kind::Small => Settings::default(),
            Kind::WithLogin => {
                // The default user stays enabled for administration.
                let lines = vec![format!("user {USER} on \">{PASSWORD}\" ~{{pogo:* +@all")];
                Settings { lines, ..Settings::default() }
            }
            Kind::Encrypted => {
                let tls = Some((authority.issue("redis"), authority.pem.clone()));
                Settings { tls, ..Settings::default() }
            }
        };
        Self::start_with(settings).await
    }

    /// Expects disk durability: these servers fsync every write, which the backend detects on
    /// joining.
    fn promises(ttl: Duration) -> Capabilities {
        let config = config(&["127.0.0.1:1".to_owned()]).ttl(ttl).expect("valid TTL");
        let mut promises = RedisMembership::new(config).capabilities();
        promises.durability = Durability::Disk;
        promises
    }

    async fn process(
        kind: Kind,
        ttl: Duration,
        authority: &Authority,
        cluster: &ClusterName,
        endpoints: &[String],
    ) -> RedisMembership {
        let config = config(endpoints).ttl(ttl).expect("valid TTL").calls(calls());
        let backend = RedisMembership::new(match kind {
            Kind::Shared | Kind::Own | Kind::Small => config,
            Kind::WithLogin => config.credentials(USER, PASSWORD),
            Kind::Encrypted => {
                let me = authority.issue("member");
                let tls = Tls::new().ca_pem(authority.pem.clone());
                config.tls(tls.identity_pem(me.cert, me.key))
            }
        });
        eventually("the server's durability is known", WITHIN, || backend.learn(cluster)).await;
        backend
    }

    async fn new_route(&self) -> Route {
        self.route().await
    }

    async fn kill_server(&self) {
        self.kill().await;
    }

    async fn restart_server(&self) {
        self.start_again().await;
    }

    async fn wipe_data(&self) {
        self.wipe().await;
    }

    async fn take_backup(&self) {
        self.back_up().await;
    }

    async fn restore_backup(&self) {
        self.restore().await;
    }

    /// Discards the changes by trimming the change log.
    async fn discard_unread_changes(
        self: Arc<Self>,
        cluster: ClusterName,
        routes: Vec<Arc<Route>>,
    ) {
        let logs = self.keys(&format!("{{pogo:{cluster}}}*:log")).await;
        let log = logs.first().expect("a log").clone();
        let before = self.length(&log).await;
        drop(tokio::spawn(on_shared_runtime(async move {
            eventually("a write succeeds", WITHIN, || async {
                let now = self.length(&log).await;
                if now > before { Ok(()) } else { Err(now) }
            })
            .await;
            self.admin(&["xtrim", &log, "maxlen", "0"]).await;
            for route in routes {
                route.break_connections();
                route.reconnect();
            }
        })));
    }

    async fn set_full(&self, is_full: bool) -> Result<(), HarnessError> {
        self.admin(&["config", "set", "maxmemory", if is_full { "1" } else { "0" }]).await;
        Ok(())
    }

    async fn intruder(&self) -> Arc<dyn Membership> {
        let config = config(&[self.endpoint()]).credentials(USER, "wrong");
        Arc::new(RedisMembership::new(config))
    }

    async fn reported_bytes(&self, cluster: &ClusterName) -> u64 {
        let mut bytes = 0;
        for key in self.keys(&format!("{{pogo:{cluster}}}*said*")).await {
            let usage = self.admin(&["memory", "usage", &key, "samples", "0"]).await;
            bytes += usage.parse::<u64>().expect("valid number");
        }
        bytes
    }
}

conformance_tests! {
    Redis,
    skips: [
        backend_without_claims_says_so,
        only_a_majority_serves_quorum_requests,
        quorum_of_one_reads_the_local_replica,
        contacts_advance_only_while_peers_respond,
    ],
}
