//! Settings.

use std::{fmt, time::Duration};

use pogo_core::backend::Tls;
use pogo_net::calls::CallsConfig;

use crate::place::{Address, Servers};

/// A lease that others notice the end of soon enough, and that a slow renewal does not end.
const TTL: Duration = Duration::from_secs(5);
/// Less than this, and one slow answer ends a strict child.
const LEAST_TTL: Duration = Duration::from_secs(2);
/// Longer than this, and a crash goes unnoticed for too long for any use of Pogo.
const LONGEST_TTL: Duration = Duration::from_secs(600);

/// Settings of [`RedisMembership`](crate::RedisMembership). `Debug` shows no secret.
#[derive(Clone)]
pub struct RedisConfig {
    pub(crate) addresses: Vec<Address>,
    pub(crate) servers: Servers,
    pub(crate) ttl: Duration,
    pub(crate) database: u16,
    pub(crate) credentials: Option<(String, String)>,
    pub(crate) sentinel_credentials: Option<(String, String)>,
    pub(crate) tls: Option<Tls>,
    pub(crate) is_new_store: bool,
    pub(crate) calls: Option<CallsConfig>,
}

/// A setting that cannot be.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RedisConfigError {
    /// There is no server.
    #[error("no server is given: name one, as in `redis://10.0.0.1:6379`")]
    NoServer,
    /// What is given is no address.
    #[error("server {address:?} is not HOST or HOST:PORT")]
    Address {
        /// As it was given.
        address: String,
    },
    /// The lease time cannot be.
    #[error("a lease of {ttl:?} cannot be: give 2s to 600s")]
    Ttl {
        /// As it was given.
        ttl: Duration,
    },
}

impl RedisConfig {
    /// Servers as `HOST` or `HOST:PORT` (6379 where there is none, 26379 for sentinels), and what they are.
    ///
    /// # Errors
    /// [`RedisConfigError`].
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
            servers,
            ttl: TTL,
            database: 0,
            credentials: None,
            sentinel_credentials: None,
            tls: None,
            is_new_store: false,
            calls: None,
        })
    }

    /// How long a member's lease lasts from its last renewal; 5 s unless set. Renewed each quarter.
    ///
    /// # Errors
    /// [`RedisConfigError::Ttl`].
    pub fn ttl(mut self, ttl: Duration) -> Result<Self, RedisConfigError> {
        if !(LEAST_TTL..=LONGEST_TTL).contains(&ttl) {
            return Err(RedisConfigError::Ttl { ttl });
        }
        self.ttl = ttl;
        Ok(self)
    }

    /// The number of the database, 0 unless set. A Redis Cluster has no other.
    #[must_use]
    pub const fn database(mut self, number: u16) -> Self {
        self.database = number;
        self
    }

    /// The user to log in as, `default` where the server has passwords alone.
    #[must_use]
    pub fn credentials(mut self, user: impl Into<String>, password: impl Into<String>) -> Self {
        self.credentials = Some((user.into(), password.into()));
        self
    }

    /// The same for sentinels, which have users of their own.
    #[must_use]
    pub fn sentinel_credentials(
        mut self,
        user: impl Into<String>,
        password: impl Into<String>,
    ) -> Self {
        self.sentinel_credentials = Some((user.into(), password.into()));
        self
    }

    /// Encrypts, and checks the server's certificate.
    #[must_use]
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// The store is new to the cluster: where it has no epoch and nobody knows one, tokens may begin.
    /// Without this, strict children wait in such a store for `pogo epoch`.
    ///
    /// For the first start only: if the store is wiped later, a fresh process with this that comes
    /// first is granted claims at once, while others may still run what they held.
    #[must_use]
    pub const fn new_store(mut self) -> Self {
        self.is_new_store = true;
        self
    }

    /// Where this member is asked for its children by others; without it nobody but itself can.
    #[must_use]
    pub fn calls(mut self, calls: CallsConfig) -> Self {
        self.calls = Some(calls);
        self
    }

    /// How long a request may take; then its connection counts as broken.
    pub(crate) fn patience(&self) -> Duration {
        (self.ttl / 2).min(Duration::from_secs(2))
    }

    /// The lease time as scripts have it.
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
            .field("user", &self.credentials.as_ref().map(|(user, _)| user))
            .field("tls", &self.tls)
            .field("is_new_store", &self.is_new_store)
            .field("calls", &self.calls)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_gets_its_port_or_is_refused() {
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
