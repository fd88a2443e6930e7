//! Direct calls between members of a store-based backend, such as etcd or Redis.
//!
//! Each process listens on a TCP port, and each member publishes that address in the store. A
//! caller looks the address up when it first connects to that member.

mod address;
mod listener;
mod presence;
#[cfg(test)]
mod tests;
mod url;

use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use pogo_core::{
    backend::{
        HostPort,
        key::{Key, KeyRing},
    },
    id::ClusterName,
    membership::{MembershipError, Session},
    store::lock,
};
use tokio::time::{Instant, sleep};

pub use self::url::CallsUrl;
use self::{
    listener::{Listener, describe_bind_error},
    presence::CallPresence,
};

/// The `tracing` target of this module.
const LOG: &str = "pogo::calls";
/// How long to wait for a stopped member in this process to release the port.
const CLOSES_WITHIN: Duration = Duration::from_millis(400);

/// The default port for calls.
pub const PORT: u16 = 7947;

/// Listener settings for calls between members. The `Debug` output omits the key.
///
/// # Examples
///
/// ```no_run
/// use std::path::Path;
///
/// use pogo_core::backend::key::Key;
/// use pogo_net::calls::CallsConfig;
///
/// let key = Key::read(Path::new("/etc/pogo/calls.key"))?;
/// let config = CallsConfig::new("0.0.0.0:7947".parse()?, Some(key))?.advertise("node-1")?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, PartialEq)]
pub struct CallsConfig {
    bind: SocketAddr,
    keys: Option<KeyRing>,
    legacy_handshake: bool,
    advertise: Option<HostPort<PORT>>,
}

/// Invalid settings for calls between members.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallsConfigError {
    /// The listen address is not loopback and no key is set, so any host could call the children.
    #[error(
        "`calls` is {bind}, which other machines can reach: set `calls_key` to a file with a key, the same for all \
         members (create one with `pogo keygen`)"
    )]
    Unprotected {
        /// The configured listen address.
        bind: SocketAddr,
    },
    /// The advertised address is invalid.
    #[error("`calls_advertise` is {address:?}, which is not `HOST`, `HOST:PORT` or `[IPV6]:PORT`")]
    Advertise {
        /// The invalid address.
        address: String,
    },
}

impl CallsConfig {
    /// Creates settings that listen on `bind`. Port 0 picks a free port. All members need the same
    /// key.
    ///
    /// # Errors
    /// Returns [`CallsConfigError::Unprotected`] if `key` is `None` and `bind` is not loopback.
    pub const fn new(bind: SocketAddr, key: Option<Key>) -> Result<Self, CallsConfigError> {
        match key {
            Some(key) => Ok(Self::with_keys(bind, KeyRing::fixed(key))),
            None if bind.ip().is_loopback() => {
                Ok(Self { bind, keys: None, legacy_handshake: true, advertise: None })
            }
            None => Err(CallsConfigError::Unprotected { bind }),
        }
    }

    /// Creates settings that listen on `bind`, with keys that can be rotated.
    pub const fn with_keys(bind: SocketAddr, keys: KeyRing) -> Self {
        Self { bind, keys: Some(keys), legacy_handshake: true, advertise: None }
    }

    /// Sets whether to connect to 0.1.0 members, whose handshake has no forward secrecy. The default
    /// is `true`. Newer members always use Noise with each other. Without a key, this has no effect.
    #[must_use]
    pub const fn legacy_handshake(mut self, is_allowed: bool) -> Self {
        self.legacy_handshake = is_allowed;
        self
    }

    /// Sets the host name or IP address that other members connect to, if it differs from the
    /// listen address.
    ///
    /// # Errors
    /// Returns [`CallsConfigError::Advertise`] if the address is invalid.
    pub fn advertise(mut self, address: &str) -> Result<Self, CallsConfigError> {
        let otherwise = |_fault| CallsConfigError::Advertise { address: address.to_owned() };
        self.advertise = Some(address.parse().map_err(otherwise)?);
        Ok(self)
    }
}

/// Adds calls between members to a store-based backend.
#[derive(Debug)]
pub struct Calls {
    backend: &'static str,
    /// Listeners stay open between sessions, so that a rejoining member keeps its address.
    listeners: Mutex<BTreeMap<ClusterName, Arc<Listener>>>,
}

/// A call endpoint that is ready to be attached to a session.
#[derive(Debug)]
pub struct CallEndpoint {
    backend: &'static str,
    /// The listener, the configured address to advertise, and the store's servers.
    listener: Option<(Arc<Listener>, Option<HostPort<PORT>>, Vec<String>)>,
}

impl Calls {
    /// Creates an instance that names `backend` in its errors. No port is bound until
    /// [`open`](Self::open).
    pub const fn new(backend: &'static str) -> Self {
        Self { backend, listeners: Mutex::new(BTreeMap::new()) }
    }

    /// Starts the cluster's listener unless it is already running.
    ///
    /// `servers` lists the store's servers as `HOST:PORT`. With a wildcard bind address, the route
    /// to them selects the address to advertise. If `config` is `None`, remote calls fail with an
    /// error that names the missing settings.
    ///
    /// # Errors
    /// Returns [`MembershipError::Misconfigured`] if the port cannot be bound.
    ///
    /// # Cancel safety
    /// A port that is already bound stays open for the next attempt.
    pub async fn open(
        &self,
        config: Option<&CallsConfig>,
        cluster: &ClusterName,
        servers: &[String],
    ) -> Result<CallEndpoint, MembershipError> {
        let backend = self.backend;
        let Some(config) = config else { return Ok(CallEndpoint { backend, listener: None }) };
        let cache = lock(&self.listeners).get(cluster).cloned();
        let listener = if let Some(listener) = cache {
            listener
        } else {
            let listener = open(config, cluster).await.map_err(|error| {
                let reason = describe_bind_error(config.bind, &error);
                MembershipError::Misconfigured { backend, reason }
            })?;
            lock(&self.listeners).insert(cluster.clone(), Arc::clone(&listener));
            listener
        };
        Ok(CallEndpoint {
            backend,
            listener: Some((listener, config.advertise.clone(), servers.to_vec())),
        })
    }
}

/// Binds the port, retrying briefly in case another member in this process is releasing it.
async fn open(config: &CallsConfig, cluster: &ClusterName) -> io::Result<Arc<Listener>> {
    let until = Instant::now() + CLOSES_WITHIN;
    loop {
        match Listener::open(config, cluster) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < until => {
                sleep(CLOSES_WITHIN / 20).await;
            }
            opened => return opened,
        }
    }
}

impl CallEndpoint {
    /// Publishes the call address and enables `session` to open and accept call streams.
    ///
    /// # Errors
    /// Returns a [`MembershipError`] if publishing fails. The session then leaves the cluster.
    pub async fn attach(self, mut session: Session) -> Result<Session, MembershipError> {
        session.presence = CallPresence::over(session.presence, &session.me, self).await?;
        Ok(session)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `attach`")]
    pub async fn lead_to(self, session: Session) -> Result<Session, MembershipError> {
        self.attach(session).await
    }
}

#[doc(hidden)]
#[deprecated(note = "renamed to `CallEndpoint`")]
pub type Way = CallEndpoint;
