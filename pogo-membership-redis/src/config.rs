//! Configuration of the Redis backend.

use std::{fmt, time::Duration};

use pogo_backend::{BackendUrl, Reloading, Tls, store::TlsAdvice};
use pogo_net::calls::CallsConfig;

use crate::{
    address::{Address, Servers},
    discovery::Discovered,
};

/// The default lease TTL. It balances fast failure detection against tolerance of slow renewals.
const DEFAULT_TTL: Duration = Duration::from_secs(5);
/// The shortest accepted lease. With less, one slow response would stop strict children.
const MIN_TTL: Duration = Duration::from_secs(2);
/// The longest accepted lease. A longer one would leave crashes undetected for too long.
const MAX_TTL: Duration = Duration::from_secs(600);

/// Settings of [`RedisMembership`](crate::RedisMembership). `Debug` redacts secrets.
///
/// # Examples
/// ```
/// use pogo_membership_redis::{RedisConfig, RedisMembership, Servers};
///
/// let servers = Servers::Sentinels { master: "mymaster".to_owned() };
/// let config = RedisConfig::new(["sentinel-0", "sentinel-1"], servers)?.database(2);
/// let backend = RedisMembership::new(config); // Pass this to `Builder::membership` in an `Arc`.
/// # Ok::<(), pogo_membership_redis::RedisConfigError>(())
/// ```
#[derive(Clone)]
pub struct RedisConfig {
    pub(crate) addresses: Vec<Address>,
    pub(crate) discovered: Discovered,
    pub(crate) servers: Servers,
    pub(crate) ttl: Duration,
    pub(crate) database: u16,
    pub(crate) credentials: Option<Reloading<(String, String)>>,
    pub(crate) sentinel_credentials: Option<(String, String)>,
    pub(crate) tls: Option<Reloading<Tls>>,
    pub(crate) tls_advice: TlsAdvice,
    pub(crate) verifies_server: bool,
    pub(crate) is_new_store: bool,
    pub(crate) accepts_best_effort_claims: bool,
    pub(crate) accepts_loss: Option<bool>,
    pub(crate) replicas: Option<u16>,
    pub(crate) quota_bytes: Option<u64>,
    pub(crate) calls: Option<CallsConfig>,
}

/// An invalid Redis setting.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RedisConfigError {
    /// The address list is empty.
    #[error("no server is given: specify one, as in `redis://10.0.0.1:6379`")]
    NoServer,
    /// An address is not of the form `HOST` or `HOST:PORT`.
    #[error("server {:?} is not HOST or HOST:PORT", BackendUrl::redact_address(.address))]
    Address {
        /// The invalid address.
        address: String,
    },
    /// The lease TTL is out of range.
    #[error("invalid `ttl` {ttl:?}: must be from 2s to 600s")]
    Ttl {
        /// The requested TTL.
        ttl: Duration,
    },
}

impl RedisConfig {
    /// Creates settings for the given addresses and deployment type. Each address is `HOST` or
    /// `HOST:PORT`. The default port is 6379, or 26379 for sentinels.
    ///
    /// # Errors
    /// Returns [`RedisConfigError`] if the list is empty or an address is invalid.
    pub fn new<A: AsRef<str>>(
        addresses: impl IntoIterator<Item = A>,
        servers: Servers,
    ) -> Result<Self, RedisConfigError> {
        let parse = |address: A| {
            let text = address.as_ref();
            let otherwise = || RedisConfigError::Address { address: text.to_owned() };
            Address::parse(text, servers.port()).ok_or_else(otherwise)
        };
        let addresses: Vec<Address> = addresses.into_iter().map(parse).collect::<Result<_, _>>()?;
        if addresses.is_empty() {
            return Err(RedisConfigError::NoServer);
        }

        Ok(Self {
            addresses,
            discovered: Discovered::default(),
            servers,
            ttl: DEFAULT_TTL,
            database: 0,
            credentials: None,
            sentinel_credentials: None,
            tls: None,
            tls_advice: TlsAdvice::default(),
            verifies_server: true,
            is_new_store: false,
            accepts_best_effort_claims: false,
            accepts_loss: None,
            replicas: None,
            quota_bytes: None,
            calls: Some(CallsConfig::default()),
        })
    }

    /// Sets the lease TTL, which defaults to 5 s. The lease is renewed at least four times per TTL.
    ///
    /// # Errors
    /// Returns [`RedisConfigError::Ttl`] unless `ttl` is between 2 s and 600 s.
    pub fn ttl(mut self, ttl: Duration) -> Result<Self, RedisConfigError> {
        if !(MIN_TTL..=MAX_TTL).contains(&ttl) {
            return Err(RedisConfigError::Ttl { ttl });
        }
        self.ttl = ttl;
        Ok(self)
    }

    /// Selects the database. Defaults to 0, the only one that Redis Cluster supports.
    #[must_use]
    pub const fn database(mut self, number: u16) -> Self {
        self.database = number;
        self
    }

    /// Sets the user name and password. Use the name `default` for password-only authentication.
    #[must_use]
    pub fn credentials(mut self, user: impl Into<String>, password: impl Into<String>) -> Self {
        self.credentials = Some(Reloading::fixed((user.into(), password.into())));
        self
    }

    /// Sets the user name and password for sentinels, which have their own users.
    #[must_use]
    pub fn sentinel_credentials(
        mut self,
        user: impl Into<String>,
        password: impl Into<String>,
    ) -> Self {
        self.sentinel_credentials = Some((user.into(), password.into()));
        self
    }

    /// Enables TLS with server certificate verification.
    #[must_use]
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(Reloading::fixed(tls));
        self
    }

    /// Makes [`tls`](Self::tls) accept any server certificate. Anyone who can intercept a
    /// connection can then read the password and change the data. Pogo logs a warning.
    #[must_use]
    pub const fn danger_skip_verification(mut self) -> Self {
        self.verifies_server = false;
        self
    }

    /// Declares the store new, which allows initializing the fencing token epoch if none is known.
    /// Otherwise, strict children wait until an operator runs `pogo epoch`.
    ///
    /// Use this only for the first start. If the store is wiped later, a new process with this
    /// setting can acquire claims immediately, while their previous holders are still running.
    #[must_use]
    pub const fn new_store(mut self) -> Self {
        self.is_new_store = true;
        self
    }

    /// Sets how many replicas must acknowledge each write and lease renewal. By default, a member that stores state
    /// waits for a majority of the most servers that the cluster has seen, or in a Redis Cluster for all replicas of
    /// the shard. Any other member waits for none.
    ///
    /// A primary that reaches fewer replicas then acknowledges no write, and serves no read after the member's lease has
    /// expired. The user needs permission for `WAIT`.
    #[must_use]
    pub const fn replicas(mut self, count: u16) -> Self {
        self.replicas = Some(count);
        self
    }

    /// Sets the size of the largest key that the Redis Cluster can move to another shard. Members warn when the records
    /// reach 70 % of it. The default is 256 MiB on a Redis Cluster. Other servers have no limit by default.
    #[must_use]
    pub const fn quota(mut self, bytes: u64) -> Self {
        self.quota_bytes = Some(bytes);
        self
    }

    /// Replaces the [default](CallsConfig::default) settings for calls between members. With `None`, as with `calls=no`, the
    /// member opens no port, and its children can only be called locally.
    #[must_use]
    pub fn calls(mut self, calls: impl Into<Option<CallsConfig>>) -> Self {
        self.calls = calls.into();
        self
    }

    /// Returns the request timeout, after which the connection is considered broken.
    pub(crate) fn request_timeout(&self) -> Duration {
        (self.ttl / 2).min(Duration::from_secs(2))
    }

    /// Returns the lease TTL in milliseconds, as a script argument.
    pub(crate) fn ttl_millis(&self) -> String {
        self.ttl.as_millis().to_string()
    }
}

impl fmt::Debug for RedisConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisConfig")
            .field("addresses", &self.addresses)
            .field("servers", &self.servers)
            .field("ttl", &self.ttl)
            .field("database", &self.database)
            .field("user", &self.credentials.as_ref().map(|login| login.last().0))
            .field("tls", &self.tls.as_ref().map(Reloading::last))
            .field("verifies_server", &self.verifies_server)
            .field("is_new_store", &self.is_new_store)
            .field("accepts_best_effort_claims", &self.accepts_best_effort_claims)
            .field("accepts_loss", &self.accepts_loss)
            .field("replicas", &self.replicas)
            .field("quota_bytes", &self.quota_bytes)
            .field("calls", &self.calls)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_address_gets_a_default_port_or_is_rejected() {
        let port = |text: &str, servers: Servers| {
            RedisConfig::new([text], servers)
                .map(|it| it.addresses.first().map(ToString::to_string))
        };
        assert_eq!(port("a", Servers::Plain), Ok(Some("a:6379".to_owned())));
        let sentinels = Servers::Sentinels { master: "m".to_owned() };
        assert_eq!(port("a", sentinels), Ok(Some("a:26379".to_owned())));
        assert_eq!(port("[::1]:9", Servers::Cluster), Ok(Some("[::1]:9".to_owned())));
        for text in ["", ":6379", "a:b", "http://a", "a/b", "user@host", "a:99999"] {
            assert!(port(text, Servers::Plain).is_err(), "{text}");
        }
        let none: [&str; 0] = [];
        assert_eq!(RedisConfig::new(none, Servers::Plain).unwrap_err(), RedisConfigError::NoServer);
    }

    #[test]
    fn debug_shows_no_secret() {
        let tls = Tls::new().ca_pem("secret-ca").identity_pem("cert", "secret-key");
        let config = RedisConfig::new(["a"], Servers::Plain).unwrap();
        let config =
            config.credentials("ann", "secret").sentinel_credentials("bob", "secret").tls(tls);
        let text = format!("{config:?}");
        assert!(text.contains("ann") && !text.contains("secret") && !text.contains("115, 101"));
    }
}
