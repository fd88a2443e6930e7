//! Runs one scenario on etcd, Redis and PostgreSQL.
//!
//! A scenario is an async function that takes a [`Store`]. [`on_each_store!`] declares its tests.

use std::sync::Arc;

use async_trait::async_trait;
use pogo::{
    Builder, Supervisor,
    backend::{AllBackends, Backends, membership::Membership},
};

use crate::{
    etcd::{self, Authority},
    members::{Member, TTL, joining},
    postgres,
    proxy::Route,
    redis,
    supervisors::SCOPE,
};

/// Declares a test of each scenario on each store. Every store needs one of these choices:
///
/// | Choice | Test |
/// |---|---|
/// | `default` | `SCENARIO::STORE` |
/// | `soak` | `SCENARIO::soak::STORE`, which the default tier skips |
/// | A string that says why the scenarios do not apply | None |
macro_rules! on_each_store {
    (etcd: $etcd:tt, redis: $redis:tt, postgres: $postgres:tt; $($scenario:ident,)+) => {$(
        mod $scenario {
            use super::$scenario as scenario;

            $crate::each_store::on_each_store!(@tier default, scenario, $etcd, $redis, $postgres);

            mod soak {
                $crate::each_store::on_each_store!(@tier soak, super::scenario, $etcd, $redis, $postgres);
            }
        }
    )+};

    (@tier $tier:tt, $scenario:path, $etcd:tt, $redis:tt, $postgres:tt) => {
        $crate::each_store::on_each_store!(@select $tier $etcd, $scenario, etcd, Etcd);
        $crate::each_store::on_each_store!(@select $tier $redis, $scenario, redis, Redis);
        $crate::each_store::on_each_store!(@select $tier $postgres, $scenario, postgres, Postgres);
    };

    // There is no catch-all rule, so a misspelled choice does not compile.
    (@select default default, $($test:tt)+) => { $crate::each_store::on_each_store!(@test $($test)+); };
    (@select soak soak, $($test:tt)+) => { $crate::each_store::on_each_store!(@test $($test)+); };
    (@select default soak, $($test:tt)+) => {};
    (@select soak default, $($test:tt)+) => {};
    (@select $tier:tt $reason:literal, $($test:tt)+) => {};

    (@test $scenario:path, $name:ident, $store:ident) => {
        // Some scenarios block a worker on purpose.
        #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
        async fn $name() {
            Box::pin($scenario($crate::each_store::Store::$store)).await;
        }
    };
}
pub(crate) use on_each_store;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Store {
    Etcd,
    Redis,
    Postgres,
}

/// What a scenario needs from its server.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Setup<'a> {
    Plain,
    /// Supports [`StoreServer::fill`]. It may have space for only a few megabytes.
    Fillable,
    /// Uses TLS with a certificate of this authority, and has a user for [`StoreServer::set_password`].
    Secured(&'a Authority),
}

impl Store {
    pub(crate) const ALL: [Self; 3] = [Self::Etcd, Self::Redis, Self::Postgres];

    pub(crate) const fn scheme(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Redis => "redis",
            Self::Postgres => "postgres",
        }
    }

    /// Starts a server, which stops when it is dropped.
    pub(crate) async fn start(self) -> Arc<dyn StoreServer> {
        self.start_with(Setup::Plain).await
    }

    pub(crate) async fn start_with(self, setup: Setup<'_>) -> Arc<dyn StoreServer> {
        match self {
            Self::Etcd => Box::pin(etcd::fixture::start(setup)).await,
            Self::Redis => Box::pin(redis::fixture::start(setup)).await,
            Self::Postgres => Box::pin(postgres::fixture::start(setup)).await,
        }
    }

    /// Returns the URL of a new cluster that allows strict children, with further parameters. See [`only_store`] for its calls.
    pub(crate) fn url(self, endpoints: &[String], cluster: &str, query: &str) -> String {
        only_store(&self.url_with_calls(endpoints, cluster, query))
    }

    /// Like [`url`](Self::url), but keeps the default for calls.
    pub(crate) fn url_with_calls(self, endpoints: &[String], cluster: &str, query: &str) -> String {
        let hosts = endpoints.join(",");
        let url = match self {
            Self::Etcd => format!("etcd://{hosts}/{cluster}?new=yes"),
            Self::Redis => {
                format!("redis://{hosts}/{cluster}?new=yes&accept_best_effort_claims=yes")
            }
            Self::Postgres => {
                format!("postgres://shop@{hosts}/shop?new=yes&cluster={cluster}")
            }
        };

        if query.is_empty() { url } else { format!("{url}&{query}") }
    }

    /// Creates an independent backend with the lease duration [`TTL`]. Each join names its own cluster.
    pub(crate) fn backend(self, endpoints: &[String]) -> Arc<dyn Membership> {
        open(&self.url(endpoints, "unused", &short_ttl()))
    }

    /// Joins a member that uses a new backend directly.
    pub(crate) async fn join(self, endpoints: &[String], cluster: &str, name: &str) -> Member {
        Member::join_with(&self.backend(endpoints), joining(cluster, name)).await
    }

    /// Returns a supervisor builder with a new backend and no kinds.
    pub(crate) fn builder(self, endpoints: &[String], cluster: &str, name: &str) -> Builder {
        Supervisor::builder(SCOPE).cluster(cluster).name(name).membership(self.backend(endpoints))
    }
}

/// Adds `calls=no` to a URL with parameters, unless it has `calls`. Its members then depend only on the store, and only a lease
/// ends the session of one that has failed.
pub(crate) fn only_store(url: &str) -> String {
    if url.contains("calls=") { url.to_owned() } else { url.replacen('?', "?calls=no&", 1) }
}

/// Returns the URL parameter that selects [`TTL`].
pub(crate) fn short_ttl() -> String {
    format!("ttl={}s", TTL.as_secs())
}

/// Creates an independent backend, as a separate process would.
pub(crate) fn open(url: &str) -> Arc<dyn Membership> {
    AllBackends::open(url).expect("a valid URL").membership
}

/// The administration and faults that every store supports.
#[async_trait]
pub(crate) trait StoreServer: Send + Sync {
    /// Returns the client address, which stays stable across restarts.
    fn endpoints(&self) -> [String; 1];

    /// Creates a private route to the server for one member.
    async fn route(&self) -> Route;

    async fn kill(&self);

    /// Starts a killed server with its data, and waits until it responds.
    async fn start_again(&self);

    /// Stalls the server without closing its connections. No lease can be renewed until it resumes.
    async fn pause(&self);

    async fn unpause(&self);

    /// Restarts the server without its data.
    async fn wipe(&self);

    async fn back_up(&self);

    /// Restarts the server from its latest backup.
    async fn restore(&self);

    /// Discards the history of changes, except for the newest one.
    async fn compact(&self);

    /// Makes the server refuse writes for lack of space. Needs [`Setup::Fillable`].
    async fn fill(&self);

    /// Undoes [`fill`](Self::fill).
    async fn free_space(&self);

    /// Changes the password of the user of [`Setup::Secured`], and returns that user's name.
    async fn set_password(&self, password: &str) -> &'static str;

    /// Returns the number of entries that store the shared records of [`SCOPE`].
    async fn count_records(&self, cluster: &str) -> usize;

    /// Returns the keys of the claims in [`SCOPE`], in any order.
    async fn claims(&self, cluster: &str) -> Vec<String>;
}
