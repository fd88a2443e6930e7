//! Runs the backend conformance suite against real etcd.

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
    time::Duration,
};

use async_trait::async_trait;
use pogo_conformance::{Cluster, Harness, HarnessError, Means, conformance_tests};
use pogo_core::{
    id::{ClusterName, Scope},
    membership::{Capabilities, Membership},
};
use pogo_membership_etcd::{EtcdMembership, Tls};
use tokio::sync::Mutex;

use crate::{
    conformance_harness::{Kind, SLACK, Server, Store, calls, means},
    etcd::{Authority, EtcdServer, PASSWORD, Settings, USER},
    members::{WITHIN, config},
    proxy::Route,
    support::on_shared_runtime,
    wait::eventually,
};

#[derive(Debug)]
struct Etcd;

#[async_trait]
impl Harness for Etcd {
    async fn cluster(
        &self,
        cluster: &ClusterName,
        _: &Scope,
    ) -> Result<Box<dyn Cluster>, HarnessError> {
        Ok(Box::new(Store::<EtcdServer>::of_this_case(cluster)))
    }

    fn means(&self) -> BTreeSet<Means> {
        means()
    }

    fn slack(&self) -> Duration {
        SLACK
    }
}

#[async_trait]
impl Server for EtcdServer {
    type Backend = EtcdMembership;

    fn shared() -> &'static Mutex<Weak<Self>> {
        static SHARED: Mutex<Weak<EtcdServer>> = Mutex::const_new(Weak::new());
        &SHARED
    }

    async fn start_for(kind: Kind, authority: &Authority) -> Arc<Self> {
        match kind {
            Kind::Shared | Kind::Own => Self::start().await,
            Kind::Small => {
                Self::start_with(Settings { quota_bytes: Some(16 << 20), ..Settings::default() })
                    .await
            }
            Kind::WithLogin => {
                let server = Self::start().await;
                server.enable_login().await;
                server
            }
            Kind::Encrypted => {
                let tls = Some(authority.server(true));
                Self::start_with(Settings { tls, ..Settings::default() }).await
            }
        }
    }

    fn promises(ttl: Duration) -> Capabilities {
        let config = config(&["127.0.0.1:1".to_owned()]).ttl(ttl).expect("valid TTL");
        EtcdMembership::new(config).capabilities()
    }

    async fn process(
        kind: Kind,
        ttl: Duration,
        authority: &Authority,
        _: &ClusterName,
        endpoints: &[String],
    ) -> EtcdMembership {
        let config = config(endpoints).ttl(ttl).expect("valid TTL").calls(calls());
        EtcdMembership::new(match kind {
            Kind::Shared | Kind::Own | Kind::Small => config,
            Kind::WithLogin => config.credentials(USER, PASSWORD),
            Kind::Encrypted => {
                let me = authority.issue("member");
                let tls = Tls::new().ca_pem(authority.pem.clone());
                config.tls(tls.identity_pem(me.cert, me.key))
            }
        })
    }

    async fn new_route(&self) -> Route {
        self.route().await
    }

    async fn kill_server(&self) {
        self.kill().await;
    }

    /// Restarts etcd, which resets every lease to its full TTL.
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

    /// Discards the changes by compacting the history.
    async fn discard_unread_changes(self: Arc<Self>, _: ClusterName, routes: Vec<Arc<Route>>) {
        let before = self.revision().await;
        drop(tokio::spawn(on_shared_runtime(async move {
            eventually("a write succeeds", WITHIN, || async {
                let now = self.revision().await;
                if now > before + 1 { Ok(()) } else { Err(now) }
            })
            .await;
            self.compact().await;
            for route in routes {
                route.break_connections();
                route.reconnect();
            }
        })));
    }

    async fn set_full(&self, is_full: bool) -> Result<(), HarnessError> {
        if is_full {
            self.fill().await;
        } else {
            self.free_space().await;
        }
        Ok(())
    }

    async fn intruder(&self) -> Arc<dyn Membership> {
        let config = config(&[self.endpoint()]).credentials(USER, "wrong");
        Arc::new(EtcdMembership::new(config))
    }

    async fn reported_bytes(&self, cluster: &ClusterName) -> u64 {
        self.stored_bytes(&format!("/pogo/{cluster}/"), |key| key.contains("/o/")).await
    }
}

conformance_tests! {
    Etcd,
    skips: [
        backend_without_claims_says_so,
        only_a_majority_serves_quorum_requests,
        quorum_of_one_reads_the_local_replica,
        contacts_advance_only_while_peers_respond,
    ],
}
