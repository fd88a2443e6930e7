//! Configuration of the PostgreSQL backend.

use std::{fmt, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures_util::{FutureExt, TryFutureExt, future::BoxFuture};
use pogo_backend::{Reloading, Waiver, store::log_store::StoreError};
use pogo_net::calls::CallsConfig;
use tokio::time::timeout;

use crate::{address::Address, error::unusable, schema::Schema, tls::TlsSettings};

type PasswordFn = Box<dyn Fn() -> BoxFuture<'static, Result<String, String>> + Send + Sync>;

/// Settings of [`PostgresMembership`](crate::PostgresMembership). `Debug` redacts secrets.
///
/// # Examples
/// ```
/// use pogo_membership_postgres::{PostgresConfig, PostgresMembership};
///
/// let (config, _cluster) = PostgresConfig::from_url("postgres://shop@db-1,db-2/shop")?;
/// let backend = PostgresMembership::new(config.password("from a vault"));
/// // Pass this to `Builder::membership` in an `Arc`.
/// # Ok::<(), pogo_backend::BackendError>(())
/// ```
#[derive(Clone)]
#[expect(clippy::struct_excessive_bools, reason = "the URL parameters are independent")]
pub struct PostgresConfig {
    pub(crate) addresses: Vec<Address>,
    /// The database and the connection options, without a host or login.
    pub(crate) client: tokio_postgres::Config,
    /// The user and the password, which may be empty.
    pub(crate) login: Reloading<(String, String)>,
    /// Overrides the password of `login`. The wrapper keeps this type `UnwindSafe`.
    pub(crate) password_fn: Option<Arc<AssertUnwindSafe<PasswordFn>>>,
    pub(crate) connect_timeout: Duration,
    pub(crate) tls: TlsSettings,
    pub(crate) schema: Schema,
    pub(crate) ttl: Duration,
    pub(crate) is_new_store: bool,
    pub(crate) is_lossless: bool,
    pub(crate) accepts_best_effort_claims: bool,
    pub(crate) accepts_lost_rows: bool,
    pub(crate) accepts_loss: Option<bool>,
    pub(crate) calls: Option<CallsConfig>,
}

impl PostgresConfig {
    /// Replaces the password of the URL.
    #[must_use]
    pub fn password(mut self, password: impl Into<String>) -> Self {
        self.login = Reloading::fixed((self.user(), password.into()));
        self.password_fn = None;
        self
    }

    /// Replaces the password with the result of `fetch`, for example a cloud provider's short-lived token.
    ///
    /// `fetch` is called for each login, possibly concurrently, and its future may be dropped. If it fails or exceeds
    /// `connect_timeout`, the member keeps its open connections and retries. The error is logged, so it must not contain a secret.
    ///
    /// # Examples
    /// ```
    /// use pogo_membership_postgres::PostgresConfig;
    ///
    /// # async fn request_token() -> std::io::Result<String> { Ok(String::new()) }
    /// let (config, _cluster) = PostgresConfig::from_url("postgres://shop@db/shop?sslmode=verify-full")?;
    /// let config = config.password_with(request_token);
    /// # Ok::<(), pogo_backend::BackendError>(())
    /// ```
    #[must_use]
    pub fn password_with<F, E>(mut self, fetch: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<String, E>> + Send + 'static,
        E: fmt::Display,
    {
        let fetch: PasswordFn =
            Box::new(move || fetch().map_err(|error| error.to_string()).boxed());
        self.password_fn = Some(Arc::new(AssertUnwindSafe(fetch)));
        self
    }

    /// Returns the password for one login. It may be empty.
    pub(crate) async fn current_password(&self) -> Result<String, StoreError> {
        let Some(fetch) = &self.password_fn else { return Ok(self.login.reload().await.1) };

        let within = self.connect_timeout;
        timeout(within, fetch.0())
            .await
            .unwrap_or_else(|_late| Err(format!("no result within {within:?} (`connect_timeout`)")))
            .map_err(|why| unusable(format!("the password function failed: {why}")))
    }

    /// Returns whether the URL or the environment has the waiver for data loss.
    pub(crate) fn is_loss_accepted(&self) -> bool {
        Waiver::Loss.applies(self.accepts_loss)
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
            .field("accepts_lost_rows", &self.accepts_lost_rows)
            .field("accepts_loss", &self.accepts_loss)
            .field("calls", &self.calls)
            .finish_non_exhaustive()
    }
}
