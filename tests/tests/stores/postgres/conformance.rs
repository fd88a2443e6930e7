//! Runs the backend conformance suite against PostgreSQL, directly and through a transaction pooler.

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
use pogo_membership_postgres::{PostgresConfig, PostgresMembership};
use tokio::sync::Mutex;

use super::{
    PostgresServer, backend,
    pooler::{Pooler, Protection},
    server::PASSWORD,
    url,
};
use crate::{
    conformance_harness::{Kind, SLACK, Server, Store, means},
    etcd::Authority,
    members::TTL,
    proxy::Route,
    support::on_shared_runtime,
};

/// How members reach the server.
trait Access: std::fmt::Debug + Send + Sync + Sized + 'static {
    const IS_POOLED: bool;

    fn shared() -> &'static Mutex<Weak<Deployment<Self>>>;
}

#[derive(Debug)]
struct Direct;

impl Access for Direct {
    const IS_POOLED: bool = false;

    fn shared() -> &'static Mutex<Weak<Deployment<Self>>> {
        static SHARED: Mutex<Weak<Deployment<Direct>>> = Mutex::const_new(Weak::new());
        &SHARED
    }
}

#[derive(Debug)]
struct Pooled;

impl Access for Pooled {
    const IS_POOLED: bool = true;

    fn shared() -> &'static Mutex<Weak<Deployment<Self>>> {
        static SHARED: Mutex<Weak<Deployment<Pooled>>> = Mutex::const_new(Weak::new());
        &SHARED
    }
}

#[derive(Debug)]
struct Postgres<A>(A);

#[async_trait]
impl<A: Access> Harness for Postgres<A> {
    async fn cluster(
        &self,
        cluster: &ClusterName,
        _: &Scope,
    ) -> Result<Box<dyn Cluster>, HarnessError> {
        Ok(Box::new(Store::<Deployment<A>>::of_this_case(cluster)))
    }

    fn means(&self) -> BTreeSet<Means> {
        means().into_iter().filter(|it| *it != Means::Fill).collect()
    }

    fn slack(&self) -> Duration {
        SLACK
    }
}

struct Deployment<A> {
    server: Arc<PostgresServer>,
    pooler: Option<Pooler>,
    access: std::marker::PhantomData<A>,
}

fn login(endpoint: &str, ttl: Duration, query: &str, password: &str) -> PostgresMembership {
    let url = url(endpoint, &format!("ttl={}s&calls=127.0.0.1:0&expel=no&{query}", ttl.as_secs()));
    PostgresMembership::new(
        PostgresConfig::from_url(&url).expect("a valid URL").0.password(password),
    )
}

#[async_trait]
impl<A: Access> Server for Deployment<A> {
    type Backend = PostgresMembership;

    fn shared() -> &'static Mutex<Weak<Self>> {
        A::shared()
    }

    async fn start_for(kind: Kind, authority: &Authority) -> Arc<Self> {
        let protection = match kind {
            Kind::Shared | Kind::Own | Kind::Small => Protection::None,
            Kind::WithLogin => Protection::Password,
            Kind::Encrypted => Protection::Tls(authority.issue("postgres")),
        };
        let server = match &protection {
            Protection::Tls(identity) => PostgresServer::start_with_tls(identity).await,
            _ => PostgresServer::start().await,
        };
        let pooler =
            if A::IS_POOLED { Some(Pooler::start(&server, protection).await) } else { None };
        Arc::new(Self { server, pooler, access: std::marker::PhantomData })
    }

    fn promises(ttl: Duration) -> Capabilities {
        backend(&url("127.0.0.1:1", &format!("ttl={}s", ttl.as_secs()))).capabilities()
    }

    async fn process(
        kind: Kind,
        ttl: Duration,
        _: &Authority,
        _: &ClusterName,
        endpoints: &[String],
    ) -> PostgresMembership {
        let query = match kind {
            Kind::Shared | Kind::Own | Kind::Small => "",
            Kind::WithLogin => "user=guarded",
            Kind::Encrypted => "sslmode=require",
        };
        login(&endpoints[0], ttl, query, PASSWORD)
    }

    async fn new_route(&self) -> Route {
        match &self.pooler {
            Some(pooler) => pooler.route().await,
            None => self.server.route().await,
        }
    }

    async fn kill_server(&self) {
        self.server.kill().await;
    }

    async fn restart_server(&self) {
        self.server.start_again().await;
    }

    async fn wipe_data(&self) {
        self.server.wipe().await;
    }

    async fn take_backup(&self) {
        self.server.back_up().await;
    }

    async fn restore_backup(&self) {
        self.server.restore().await;
    }

    async fn discard_unread_changes(self: Arc<Self>, _: ClusterName, routes: Vec<Arc<Route>>) {
        let before = self.server.sql("SELECT max(revision) FROM pogo.log").await;
        drop(tokio::spawn(on_shared_runtime(async move {
            // The newest entry stays, so a gap takes two.
            self.server
                .shows(&format!("SELECT max(revision) >= {before} + 2 FROM pogo.log"), "t")
                .await;
            self.server.trim_log().await;
            for route in routes {
                route.break_connections();
                route.reconnect();
            }
        })));
    }

    async fn set_full(&self, _: bool) -> Result<(), HarnessError> {
        Err("PostgreSQL has no quota".into())
    }

    async fn intruder(&self) -> Arc<dyn Membership> {
        let endpoint =
            self.pooler.as_ref().map_or_else(|| self.server.endpoint(), Pooler::endpoint);
        Arc::new(login(&endpoint, TTL, "user=guarded", "wrong"))
    }

    async fn reported_bytes(&self, cluster: &ClusterName) -> u64 {
        let query = format!(
            "SELECT coalesce(sum(length(value)), 0) FROM pogo.segments JOIN pogo.scopes ON id = scope WHERE cluster = '{cluster}'"
        );
        self.server.sql(&query).await.parse().expect("valid number")
    }
}

conformance_tests! {
    Postgres(Direct),
    skips: [
        backend_without_claims_says_so,
        only_a_majority_serves_quorum_requests,
        quorum_of_one_reads_the_local_replica,
        contacts_advance_only_while_peers_respond,
        full_store_serves_reads_and_recovers,
    ],
}

/// The default tier tests what a pooler changes: warnings, cancellation, notifications and failovers.
mod soak {
    use super::{Pooled, Postgres, conformance_tests};

    conformance_tests! {
        Postgres(Pooled),
        skips: [
            backend_without_claims_says_so,
            only_a_majority_serves_quorum_requests,
            quorum_of_one_reads_the_local_replica,
            contacts_advance_only_while_peers_respond,
            full_store_serves_reads_and_recovers,
        ],
    }
}
