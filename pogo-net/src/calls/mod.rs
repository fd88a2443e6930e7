//! Direct calls between members of a store-based backend, such as etcd or Redis.
//!
//! Each process listens on a TCP port, and each member publishes that address in the store. A
//! caller looks the address up when it first connects to that member.
//!
//! Members authenticate each other with a pre-shared key, or with public keys that they publish in
//! the store. In both cases, the callee checks that its own store lists the caller.
//!
//! Members also watch each other's ports, and [expel](CallsConfig::expel) a killed process.

mod address;
mod admission;
mod credentials;
mod feed;
mod listener;
mod presence;
mod revocable;
mod roster;
#[cfg(test)]
mod tests;
mod url;
mod version_suffix;
mod watch;

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    ops::RangeInclusive,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::StreamExt;
use pogo_backend::{
    HostPort,
    key::{Key, KeyRing},
    store::lock,
};
use pogo_core::{
    id::{BootId, ClusterName, Scope},
    membership::{Join, MembershipError, Role, Session},
};
use tokio::time::{Instant, sleep};

pub use self::url::CallsUrl;
use self::{
    feed::Feed,
    listener::{Listener, describe_bind_error},
    presence::CallPresence,
    roster::Roster,
    version_suffix::VersionSuffix,
    watch::{
        Watch,
        hold::{HoldSettings, HoldTasks},
        proofs::{
            Proofs,
            markers::{self, Markers},
        },
        view::{SharedView, View},
    },
};
use crate::{local_address::THIS, proof::marker::Marker};

/// The `tracing` target of this module.
const LOG: &str = "pogo::calls";
/// How long to wait for a stopped member in this process to release the port.
const CLOSES_WITHIN: Duration = Duration::from_millis(400);
/// Timeout for connecting to a member and authenticating.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The lease period that is assumed for a backend that does not state its own.
const DEFAULT_TTL: Duration = Duration::from_secs(15);
/// The valid values of `failover`.
const FAILOVER: RangeInclusive<Duration> = Duration::from_secs(2)..=Duration::from_secs(60);
const FAILOVER_NEEDS_EXPULSION: &str = "`failover` does not work with `expel=no`, which is the default for agents outside \
    Linux: set `expel=yes`, or remove `failover`";

/// The default port for calls.
pub const PORT: u16 = 7947;

/// Listener settings for calls between members. The `Debug` output omits the key.
///
/// # Examples
///
/// ```no_run
/// use std::path::Path;
///
/// use pogo_backend::key::Key;
/// use pogo_net::calls::CallsConfig;
///
/// let key = Key::read(Path::new("/etc/pogo/calls.key"))?;
/// let config = CallsConfig::new("0.0.0.0:7947".parse()?, Some(key))?.advertise("node-1")?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "the settings are independent")]
pub struct CallsConfig {
    bind: SocketAddr,
    /// Whether each join selects the IP address of `bind`.
    is_auto: bool,
    /// Whether the member joins without a port if it cannot open one, because no setting has asked for calls.
    is_optional: bool,
    keys: Option<KeyRing>,
    trusts_store: bool,
    expels: bool,
    failover: Option<Duration>,
    advertise: Option<HostPort<PORT>>,
}

/// Invalid settings for calls between members.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallsConfigError {
    /// The listen address is not loopback and no key is set, so any host could call the children.
    #[error(
        "`calls` is {bind}, which other machines can reach: set `calls_key` to a file with a key, the same for all \
         members (create one with `pogo keygen`), or set `calls_trust=store`. `calls=auto` needs neither"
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
    /// The failover time is out of range.
    #[error("invalid `failover` {given:?}: must be between {:?} and {:?}", FAILOVER.start(), FAILOVER.end())]
    Failover {
        /// The invalid time.
        given: Duration,
    },
}

impl Default for CallsConfig {
    /// Returns the settings of a store's URL without `calls`. They are those of [`auto`](Self::auto), except that a member
    /// that cannot listen joins without calls.
    fn default() -> Self {
        Self { is_optional: true, ..Self::auto() }
    }
}

impl CallsConfig {
    /// Creates settings that listen on `bind`. Port 0 picks a free port. All members need the same
    /// key. Without one, a member on Linux admits only processes of its own user.
    ///
    /// # Errors
    /// Returns [`CallsConfigError::Unprotected`] if `key` is `None` and `bind` is not loopback.
    pub const fn new(bind: SocketAddr, key: Option<Key>) -> Result<Self, CallsConfigError> {
        match key {
            Some(key) => Ok(Self::with_keys(bind, KeyRing::fixed(key))),
            None if bind.ip().is_loopback() => Ok(Self::unchecked(bind, None)),
            None => Err(CallsConfigError::Unprotected { bind }),
        }
    }

    /// Creates settings that listen on `bind`, with keys that can be rotated.
    pub const fn with_keys(bind: SocketAddr, keys: KeyRing) -> Self {
        Self::unchecked(bind, Some(keys))
    }

    /// Creates the settings of `calls=auto`, which need neither an address nor a key file.
    ///
    /// The member listens on the local address of its route to the store, on [`PORT`] or else on a
    /// free port. It also listens on an [advertised](Self::advertise) address that belongs to its
    /// machine. It [trusts the store](Self::trust_store).
    pub const fn auto() -> Self {
        let mut config =
            Self::with_store_keys(SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), PORT));
        config.is_auto = true;
        config
    }

    /// Creates settings that listen on `bind`, and [trust the store](Self::trust_store) instead of a
    /// key file.
    pub const fn with_store_keys(bind: SocketAddr) -> Self {
        Self::unchecked(bind, None).trust_store()
    }

    const fn unchecked(bind: SocketAddr, keys: Option<KeyRing>) -> Self {
        Self {
            bind,
            is_auto: false,
            is_optional: false,
            keys,
            trusts_store: false,
            expels: true,
            failover: None,
            advertise: None,
        }
    }

    /// Authenticates members by the public keys that they publish in the store, as with
    /// `calls_trust=store`. Write access to the store then grants calls.
    ///
    /// A pre-shared key is still accepted if these settings have one. Plaintext is rejected.
    #[must_use]
    pub const fn trust_store(mut self) -> Self {
        self.trusts_store = true;
        self
    }

    /// Sets whether this member takes part in fast failover, as with `expel=yes|no`. The default is `true`.
    ///
    /// If a member's call port closes and it does not answer through the store, the others end its session without waiting
    /// for its lease. They spare a member with strict children, and all members of a scope with quorum children, unless its
    /// kernel proves that the process has ended. With `false`, this member neither expels nor is expelled, and offers no proof.
    #[must_use]
    pub const fn expel(mut self, is_enabled: bool) -> Self {
        self.expels = is_enabled;
        self
    }

    /// Sets the time after a kill, a freeze or the loss of its machine within which this member's children run elsewhere, as with
    /// `failover=F`. A time that is not below the backend's `ttl` has no effect.
    ///
    /// The member's singletons may restart if it stalls or is isolated for more than 40 % of this time. A join fails if
    /// [`expel`](Self::expel) is `false`.
    ///
    /// # Errors
    /// Returns [`CallsConfigError::Failover`] unless `within` is between 2 s and 60 s.
    pub fn failover(mut self, within: Duration) -> Result<Self, CallsConfigError> {
        if !FAILOVER.contains(&within) {
            return Err(CallsConfigError::Failover { given: within });
        }
        self.failover = Some(within);
        self.is_optional = false;
        Ok(self)
    }

    /// Returns the value for `Capabilities::failover`, for a backend whose lease period is `ttl`.
    pub fn effective_failover(&self, ttl: Duration) -> Option<Duration> {
        self.failover.filter(|failover| *failover < ttl)
    }

    /// Sets the host name or IP address that other members connect to, if it differs from the
    /// listen address.
    ///
    /// # Errors
    /// Returns [`CallsConfigError::Advertise`] if the address is invalid.
    pub fn advertise(mut self, address: &str) -> Result<Self, CallsConfigError> {
        let otherwise = |_fault| CallsConfigError::Advertise { address: address.to_owned() };
        self.advertise = Some(address.parse().map_err(otherwise)?);
        self.is_optional = false;
        Ok(self)
    }
}

/// Adds calls between members to a store-based backend.
#[derive(Debug)]
pub struct Calls {
    backend: &'static str,
    /// Listeners stay open between sessions, so that a rejoining member keeps its address.
    listeners: Mutex<BTreeMap<ClusterName, Arc<Listener>>>,
    /// A rejoining member keeps its roster and view, because the other members may not have rejoined yet.
    rosters: Mutex<Rosters>,
    markers: Markers,
}

type Rosters = BTreeMap<(ClusterName, Scope, BootId), (Arc<Roster>, SharedView)>;

/// A call endpoint that is ready to be attached to a session.
#[derive(Debug)]
pub struct CallEndpoint {
    backend: &'static str,
    /// The listener, the configured address to advertise, and the store's servers.
    listener: Option<(Arc<Listener>, Option<HostPort<PORT>>, Vec<String>)>,
    roster: Arc<Roster>,
    view: SharedView,
    /// Set if the member watches others, and is watched.
    ring: Option<HoldSettings>,
    is_client: bool,
    marker: Option<Arc<Marker>>,
}

impl Calls {
    /// Creates an instance that names `backend` in its errors. No port is bound until
    /// [`prepare`](Self::prepare).
    pub const fn new(backend: &'static str) -> Self {
        Self {
            backend,
            listeners: Mutex::new(BTreeMap::new()),
            rosters: Mutex::new(BTreeMap::new()),
            markers: Markers::new(),
        }
    }

    /// Starts the cluster's listener unless it is already running, and adds the member's public key
    /// and features to `join`. Join the store with the changed `join`, and then call
    /// [`attach`](CallEndpoint::attach).
    ///
    /// `servers` lists the store's servers as `HOST:PORT`. With a wildcard bind address, the route
    /// to them selects the address to advertise. If `config` is `None`, remote calls fail with an
    /// error that names the missing settings. `ttl` is the store's lease period.
    ///
    /// # Errors
    /// Returns [`MembershipError::Misconfigured`] if the port cannot be bound and `config` is not the
    /// [default](CallsConfig::default), or if it has [`failover`](CallsConfig::failover) but does not [expel](CallsConfig::expel).
    ///
    /// # Cancel safety
    /// A port that is already bound stays open for the next attempt.
    pub async fn prepare(
        &self,
        config: Option<&CallsConfig>,
        join: &mut Join,
        servers: &[String],
        ttl: Duration,
    ) -> Result<CallEndpoint, MembershipError> {
        if config.is_some_and(|config| config.failover.is_some() && !config.expels) {
            let reason = FAILOVER_NEEDS_EXPULSION.to_owned();
            return Err(MembershipError::Misconfigured { backend: self.backend, reason });
        }

        let member = (join.cluster.clone(), join.scope.clone(), join.boot);
        let new_roster = || (Arc::new(Roster::new(ttl)), View::shared(ttl));
        let (roster, view) = lock(&self.rosters).entry(member).or_insert_with(new_roster).clone();

        let endpoint = self.endpoint(config, &join.cluster, servers, roster, view).await?;
        let on_ring = config.filter(|config| config.expels && endpoint.listener.is_some());
        let ring = on_ring.map(|config| HoldSettings::new(join, config.effective_failover(ttl)));

        let listener = endpoint.listener.as_ref();
        let key = listener.and_then(|(listener, ..)| listener.credentials.public_key());
        VersionSuffix { key, is_on_ring: ring.is_some() }.append_to(&mut join.metadata.version);

        let is_client = join.metadata.role() == Role::Client;
        let marker = on_ring.filter(|_| !is_client).and_then(|_| {
            // This also removes old markers, which a process that is always killed during its join would pile up.
            markers::note_deaths(&endpoint.view);
            self.markers.of(join.boot)
        });
        Ok(CallEndpoint { ring, is_client, marker, ..endpoint })
    }

    /// Like [`prepare`](Self::prepare), but cannot publish a key or enable fast failover. The [default](CallsConfig::default)
    /// settings need a published key, so they open no port.
    ///
    /// # Errors
    /// Returns [`MembershipError::Misconfigured`] if the port cannot be bound, or if `config`
    /// [trusts the store](CallsConfig::trust_store) or has [`failover`](CallsConfig::failover).
    ///
    /// # Cancel safety
    /// A port that is already bound stays open for the next attempt.
    pub async fn open(
        &self,
        config: Option<&CallsConfig>,
        cluster: &ClusterName,
        servers: &[String],
    ) -> Result<CallEndpoint, MembershipError> {
        let config = config.filter(|config| !config.is_optional);
        if config.is_some_and(|it| it.trusts_store) {
            let reason =
                "this backend cannot publish keys: set `calls_key`, and omit `calls_trust`"
                    .to_owned();
            return Err(MembershipError::Misconfigured { backend: self.backend, reason });
        }
        if config.is_some_and(|config| config.failover.is_some()) {
            let reason =
                "this backend does not support `failover`: shorten `ttl` instead".to_owned();
            return Err(MembershipError::Misconfigured { backend: self.backend, reason });
        }

        let roster = Arc::new(Roster::new(DEFAULT_TTL));
        self.endpoint(config, cluster, servers, roster, View::shared(DEFAULT_TTL)).await
    }

    async fn endpoint(
        &self,
        config: Option<&CallsConfig>,
        cluster: &ClusterName,
        servers: &[String],
        roster: Arc<Roster>,
        view: SharedView,
    ) -> Result<CallEndpoint, MembershipError> {
        let backend = self.backend;
        let without_port = CallEndpoint {
            backend,
            listener: None,
            roster,
            view,
            ring: None,
            is_client: false,
            marker: None,
        };
        let Some(mut config) = config.cloned() else { return Ok(without_port) };

        if config.is_auto {
            config.bind.set_ip(address::automatic(&THIS, servers).await);
        }

        match self.listener(&config, cluster).await {
            Ok(listener) => {
                let listener = Some((listener, config.advertise, servers.to_vec()));
                Ok(CallEndpoint { listener, ..without_port })
            }
            // The member may have no network at all, and reach its store through a Unix socket.
            Err(error) if config.is_optional => {
                tracing::info!(
                    target: LOG, address = %config.bind, %error,
                    "cannot listen for calls from other members, so this member joins without a port"
                );
                Ok(without_port)
            }
            Err(error) => {
                let reason = describe_bind_error(config.bind, &error);
                Err(MembershipError::Misconfigured { backend, reason })
            }
        }
    }

    /// Returns the cluster's listener. Replaces it if the automatic address has changed, for example
    /// because the network was not up at the first attempt to join.
    async fn listener(
        &self,
        config: &CallsConfig,
        cluster: &ClusterName,
    ) -> io::Result<Arc<Listener>> {
        let is_current = |it: &Arc<Listener>| !config.is_auto || it.addr.ip() == config.bind.ip();
        let running = lock(&self.listeners).get(cluster).cloned();
        if let Some(listener) = running.filter(is_current) {
            return Ok(listener);
        }

        // The previous listener may hold the advertised address.
        drop(lock(&self.listeners).remove(cluster));
        let listener = open(config, cluster).await?;
        lock(&self.listeners).insert(cluster.clone(), Arc::clone(&listener));
        Ok(listener)
    }
}

/// Binds the port, retrying briefly in case another member in this process is releasing it.
async fn open(config: &CallsConfig, cluster: &ClusterName) -> io::Result<Arc<Listener>> {
    let advertised_ips = address::advertised_ips(config).await;
    let until = Instant::now() + CLOSES_WITHIN;
    loop {
        match Listener::open(config, cluster, &advertised_ips) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < until => {
                sleep(CLOSES_WITHIN / 20).await;
            }
            opened => return opened,
        }
    }
}

impl CallEndpoint {
    /// Returns the processes whose death this member can prove. Its join need not wait for their leases.
    pub fn dead_processes(&self) -> Vec<BootId> {
        self.view.borrow().dead_processes()
    }

    /// Publishes the call address and enables `session` to open and accept call streams.
    ///
    /// The session learns of other members from its events, so those must be read continuously.
    /// If its `presence` is dropped, the other members may expel it.
    ///
    /// # Errors
    /// Returns a [`MembershipError`] if publishing fails. The session then leaves the cluster.
    pub async fn attach(self, mut session: Session) -> Result<Session, MembershipError> {
        self.view.send_modify(View::begin_session);

        // Watchers dial as soon as the address is published.
        let listener = self.listener.as_ref().filter(|_| self.ring.is_some());
        let watch =
            listener.and_then(|(it, ..)| Watch::start(&session, it, &self.roster, &self.view));
        let hold = listener.zip(self.ring.as_ref()).and_then(|((listener, ..), settings)| {
            HoldTasks::start(&session, listener, &self.roster, &self.view, settings)
        });

        // No child waits for a client's session to end.
        let proofs = listener.filter(|_| !self.is_client).and_then(|(listener, ..)| {
            Proofs::start(&session, listener, &self.roster, &self.view, self.marker.clone())
        });

        let view = self.view.clone();
        let events = session.events.inspect(move |event| {
            view.send_if_modified(|view| view.observe(event));
        });

        session.events = Box::pin(Feed::new(events.boxed(), Arc::clone(&self.roster)));
        session.presence =
            CallPresence::over(session.presence, &session.me, self, watch, hold, proofs).await?;
        Ok(session)
    }
}
