//! Configuration of the PostgreSQL backend.

use std::{fmt, time::Duration};

use pogo_core::backend::{HostPort, Reloading};
use pogo_net::calls::CallsConfig;

use crate::{schema::Schema, tls::TlsSettings};

/// A server. A host that begins with `/` is the directory of a Unix socket.
pub(crate) type Address = HostPort<5432>;

/// Settings of [`PostgresMembership`](crate::PostgresMembership). `Debug` redacts secrets.
///
/// # Examples
/// ```
/// use pogo_membership_postgres::{PostgresConfig, PostgresMembership};
///
/// let (config, _cluster) = PostgresConfig::from_url("postgres://shop@db-1,db-2/shop?lossless=yes")?;
/// let backend = PostgresMembership::new(config.password("from a vault"));
/// // Pass this to `Builder::membership` in an `Arc`.
/// # Ok::<(), pogo_core::backend::BackendError>(())
/// ```
#[derive(Clone)]
pub struct PostgresConfig {
    pub(crate) addresses: Vec<Address>,
    /// The database and the connection options, without a host or login.
    pub(crate) client: tokio_postgres::Config,
    /// The user and the password, which may be empty.
    pub(crate) login: Reloading<(String, String)>,
    pub(crate) tls: TlsSettings,
    pub(crate) schema: Schema,
    pub(crate) ttl: Duration,
    pub(crate) is_new_store: bool,
    pub(crate) is_lossless: bool,
    pub(crate) accepts_best_effort_claims: bool,
    pub(crate) calls: Option<CallsConfig>,
}

impl PostgresConfig {
    /// Replaces the password of the URL.
    #[must_use]
    pub fn password(mut self, password: impl Into<String>) -> Self {
        self.login = Reloading::fixed((self.user(), password.into()));
        self
    }

    pub(crate) fn user(&self) -> String {
        self.login.last().0
    }
}

impl fmt::Debug for PostgresConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresConfig")
            .field("addresses", &self.addresses)
            .field("database", &self.client.get_dbname())
            .field("user", &self.user())
            .field("tls", &self.tls)
            .field("schema", &self.schema)
            .field("ttl", &self.ttl)
            .field("is_new_store", &self.is_new_store)
            .field("is_lossless", &self.is_lossless)
            .field("accepts_best_effort_claims", &self.accepts_best_effort_claims)
            .field("calls", &self.calls)
            .finish_non_exhaustive()
    }
}
