//! Configuration of the etcd backend.

use std::{fmt, time::Duration};

use etcd_client::{Certificate, Identity, TlsOptions};
use pogo_backend::{BackendUrl, HostPort, Reloading, Tls, store::TlsAdvice};
use pogo_net::calls::CallsConfig;

use crate::login::Logins;

/// The default client port.
const PORT: u16 = 2379;
/// The default lease TTL. It balances fast failure detection against tolerance of slow renewals.
const DEFAULT_TTL: Duration = Duration::from_secs(5);
/// The shortest lease that etcd grants.
const MIN_TTL: Duration = Duration::from_secs(2);
/// The longest accepted lease. A longer one would leave crashes undetected for too long.
const MAX_TTL: Duration = Duration::from_secs(600);

/// The default of etcd's `--quota-backend-bytes`.
const DEFAULT_QUOTA_BYTES: u64 = 2 << 30;

/// Settings of [`EtcdMembership`](crate::EtcdMembership). `Debug` redacts secrets.
///
/// # Examples
/// ```
/// use std::time::Duration;
/// use pogo_membership_etcd::{EtcdConfig, EtcdMembership};
///
/// let config = EtcdConfig::new(["etcd-0", "etcd-1:2379"])?.ttl(Duration::from_secs(10))?;
/// let backend = EtcdMembership::new(config); // Pass this to `Builder::membership` in an `Arc`.
/// # Ok::<(), pogo_membership_etcd::EtcdConfigError>(())
/// ```
#[derive(Clone)]
pub struct EtcdConfig {
    pub(crate) endpoints: Vec<String>,
    pub(crate) ttl: Duration,
    pub(crate) credentials: Option<Reloading<(String, String)>>,
    pub(crate) logins: Logins,
    pub(crate) tls: Option<Reloading<Tls>>,
    pub(crate) tls_advice: TlsAdvice,
    pub(crate) is_new_store: bool,
    pub(crate) accepts_loss: Option<bool>,
    pub(crate) calls: Option<CallsConfig>,
    pub(crate) quota_bytes: u64,
    pub(crate) compact_after: Option<Duration>,
}

/// An invalid etcd setting.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EtcdConfigError {
    /// The endpoint list is empty.
    #[error("no endpoint is given: specify at least one, as in `etcd://10.0.0.1:2379`")]
    NoEndpoint,
    /// An endpoint is not an address.
    #[error("endpoint {:?} is not HOST or HOST:PORT", BackendUrl::redact_address(.endpoint))]
    Endpoint {
        /// The invalid endpoint.
        endpoint: String,
    },
    /// The lease TTL is out of range or not a whole number of seconds.
    #[error("invalid `ttl` {ttl:?}: must be whole seconds from 2s to 600s")]
    Ttl {
        /// The requested TTL.
        ttl: Duration,
    },
}

impl EtcdConfig {
    /// Creates settings for one etcd cluster. Each endpoint is `HOST` or `HOST:PORT`, and the
    /// default port is 2379. A member uses one endpoint at a time and fails over to the next.
    ///
    /// # Errors
    /// Returns [`EtcdConfigError`] if the list is empty or an endpoint is invalid.
    pub fn new<E: AsRef<str>>(
        endpoints: impl IntoIterator<Item = E>,
    ) -> Result<Self, EtcdConfigError> {
        let endpoints: Vec<String> =
            endpoints.into_iter().map(|text| endpoint(text.as_ref())).collect::<Result<_, _>>()?;
        if endpoints.is_empty() {
            return Err(EtcdConfigError::NoEndpoint);
        }

        Ok(Self {
            endpoints,
            ttl: DEFAULT_TTL,
            credentials: None,
            logins: Logins::default(),
            tls: None,
            tls_advice: TlsAdvice::default(),
            is_new_store: false,
            accepts_loss: None,
            calls: Some(CallsConfig::default()),
            quota_bytes: DEFAULT_QUOTA_BYTES,
            compact_after: None,
        })
    }

    /// Returns the endpoints as `HOST:PORT`.
    pub fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    /// Sets the lease TTL, which defaults to 5 s. The lease is renewed at least four times per TTL.
    ///
    /// # Errors
    /// Returns [`EtcdConfigError::Ttl`] unless `ttl` is a whole number of seconds from 2 to 600.
    pub fn ttl(mut self, ttl: Duration) -> Result<Self, EtcdConfigError> {
        let is_whole = ttl.subsec_nanos() == 0;
        let secs = ttl.as_secs();
        if !is_whole || secs < MIN_TTL.as_secs() || secs > MAX_TTL.as_secs() {
            return Err(EtcdConfigError::Ttl { ttl });
        }
        self.ttl = ttl;
        Ok(self)
    }

    /// Sets the user name and password for etcd authentication.
    #[must_use]
    pub fn credentials(mut self, user: impl Into<String>, password: impl Into<String>) -> Self {
        self.credentials = Some(Reloading::fixed((user.into(), password.into())));
        self.logins = Logins::default();
        self
    }

    /// Enables TLS with server certificate verification.
    #[must_use]
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(Reloading::fixed(tls));
        self.logins = Logins::default();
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

    /// Replaces the [default](CallsConfig::default) settings for calls between members. With `None`, as with `calls=no`, the
    /// member opens no port, and its children can only be called locally.
    #[must_use]
    pub fn calls(mut self, calls: impl Into<Option<CallsConfig>>) -> Self {
        self.calls = calls.into();
        self
    }

    /// Sets the servers' `--quota-backend-bytes`, against which members warn that the store is filling. The default is
    /// 2 GiB, as in etcd. Servers from version 3.6 on report their quota, which is then used instead.
    #[must_use]
    pub const fn quota(mut self, bytes: u64) -> Self {
        self.quota_bytes = bytes;
        self
    }

    /// Makes this member discard etcd's history once it is older than `retention`. Pogo does not compact by default.
    ///
    /// Compaction affects every program that uses the server. A join or another program's read that takes longer than
    /// `retention` fails, so choose several minutes.
    ///
    /// If authentication is enabled, etcd 3.4.42, 3.5.28, 3.6.9 and later require the root role for this. A member
    /// without that role logs one warning.
    #[must_use]
    pub const fn compact(mut self, retention: Duration) -> Self {
        self.compact_after = Some(retention);
        self
    }

    /// Returns the request timeout, after which the connection is considered broken.
    pub(crate) fn request_timeout(&self) -> Duration {
        (self.ttl / 2).min(Duration::from_secs(2))
    }
}

impl fmt::Debug for EtcdConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EtcdConfig")
            .field("endpoints", &self.endpoints)
            .field("ttl", &self.ttl)
            .field("user", &self.credentials.as_ref().map(|login| login.last().0))
            .field("tls", &self.tls.as_ref().map(Reloading::last))
            .field("is_new_store", &self.is_new_store)
            .field("calls", &self.calls)
            .field("quota_bytes", &self.quota_bytes)
            .field("compact_after", &self.compact_after)
            .finish_non_exhaustive()
    }
}

/// Converts TLS settings to the etcd client's options.
pub(crate) fn options(tls: &Tls) -> TlsOptions {
    let mut options = TlsOptions::new();
    if let Some(ca) = &tls.ca {
        options = options.ca_certificate(Certificate::from_pem(ca));
    }
    if let Some((cert, key)) = &tls.identity {
        options = options.identity(Identity::from_pem(cert, key));
    }

    match &tls.domain {
        Some(domain) => options.domain_name(domain),
        None => options,
    }
}

/// Normalizes an endpoint to `HOST:PORT`.
fn endpoint(text: &str) -> Result<String, EtcdConfigError> {
    let host: HostPort<PORT> =
        text.parse().map_err(|_fault| EtcdConfigError::Endpoint { endpoint: text.to_owned() })?;
    Ok(host.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_gets_a_default_port_or_is_rejected() {
        for (text, wanted) in [
            ("10.0.0.1", "10.0.0.1:2379"),
            ("etcd-0.etcd:4001", "etcd-0.etcd:4001"),
            ("[::1]", "[::1]:2379"),
            ("[::1]:99", "[::1]:99"),
        ] {
            assert_eq!(endpoint(text).as_deref(), Ok(wanted));
        }
        for text in ["", ":2379", "a:b", "http://a", "a/b", "user@host", "::1", "a:99999", "[]:1"] {
            assert!(endpoint(text).is_err(), "{text}");
        }
        let none: [&str; 0] = [];
        assert_eq!(EtcdConfig::new(none).unwrap_err(), EtcdConfigError::NoEndpoint);
    }

    #[test]
    fn ttl_that_etcd_cannot_grant_is_rejected() {
        let config = || EtcdConfig::new(["a"]).unwrap();
        for millis in [0, 1_000, 2_500, 601_000] {
            assert!(config().ttl(Duration::from_millis(millis)).is_err(), "{millis}");
        }
        assert!(config().ttl(Duration::from_secs(2)).is_ok());
    }

    #[test]
    fn debug_shows_no_secret() {
        let tls = Tls::new().ca_pem("secret-ca").identity_pem("cert", "secret-key");
        let config = EtcdConfig::new(["a"]).unwrap().credentials("ann", "secret").tls(tls);
        let text = format!("{config:?}");
        assert!(text.contains("ann") && !text.contains("secret") && !text.contains("115, 101"));
    }
}
