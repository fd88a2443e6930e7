//! The settings of the libp2p backend.

use std::{num::NonZeroU32, path::PathBuf, time::Duration};

use libp2p::Multiaddr;
use pogo_backend::key::{Key, KeyRing};
use pogo_core::membership::Role;
use pogo_gossip::{engine::Form, timing::Timing};

use crate::{
    address::{AddressError, PeerAddress, is_relayed, listen},
    allow_list::AllowList,
};

/// Twice the shortest detection window.
pub(crate) const SHORTEST_FAILOVER: Duration = Duration::from_secs(4);

/// The backend's name: its URL scheme.
pub(crate) const NAME: &str = "libp2p";

/// Settings for the libp2p backend. The `Debug` output omits the pre-shared key.
///
/// # Examples
///
/// ```no_run
/// use std::path::Path;
///
/// use pogo_membership_libp2p::{AllowList, Libp2pConfig};
///
/// let config = Libp2pConfig::new("0.0.0.0:7947")?
///     .bootstrap(["node-1:7947"])?
///     .key_file("/var/lib/pogo/member.key")
///     .allow(AllowList::read(Path::new("/etc/pogo/allowed-peers"))?);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, PartialEq)]
pub struct Libp2pConfig {
    pub(crate) listen: Vec<Multiaddr>,
    pub(crate) bootstrap: Vec<PeerAddress>,
    pub(crate) key: Option<PathBuf>,
    pub(crate) allow: Option<AllowList>,
    pub(crate) psk: Option<KeyRing>,
    pub(crate) open: bool,
    pub(crate) mdns: bool,
    pub(crate) relays: Vec<PeerAddress>,
    pub(crate) serves: bool,
    pub(crate) advertise: Vec<Multiaddr>,
    /// The timing of the preset, which `failover` may shorten.
    pub(crate) timing: Timing,
    pub(crate) failover: Option<Duration>,
    pub(crate) form: Form,
    pub(crate) data: Option<PathBuf>,
    pub(crate) quorum: Option<NonZeroU32>,
    pub(crate) role: Role,
    pub(crate) accepts_loss: Option<bool>,
}

/// Invalid or conflicting libp2p settings.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// A listen address is not loopback, and no access control is configured.
    #[error(
        "{listen} can be reached from other machines: set `allow` to a file with the peer ids of the \
         members, set `psk` to a key file that all members share, or set `open=yes` if the network \
         is trusted"
    )]
    Unprotected {
        /// The exposed listen address.
        listen: String,
    },
    /// An address is invalid.
    #[error("`{setting}`: {source}")]
    Address {
        /// Name of the setting that contains the address.
        setting: &'static str,
        /// The parse error.
        source: AddressError,
    },
    /// An advertised address uses a host name instead of an IP address.
    #[error("`advertise` is a host name, which is not supported: use an IP address")]
    Name,
    /// mDNS is enabled, and no access control is configured.
    #[error(
        "`mdns=yes` would let every machine on the local network join: set `psk` to a key file that all \
         members share (create one with `pogo keygen`), set `allow` to a file with their peer ids, or set \
         `open=yes` if the network is trusted"
    )]
    UnprotectedDiscovery,
    /// The member uses a relay, but has no access policy.
    #[error(
        "`relay` would let everyone who reaches that relay join: set `psk` to a key file that all members share \
         (create one with `pogo keygen`), set `allow` to a file with their peer ids, or set `open=yes` if the \
         network is trusted"
    )]
    UnprotectedRelay,
}

impl Libp2pConfig {
    /// Timing for a cluster on one machine: a silent peer is detected within 2 s.
    ///
    /// The gossip backend needs only 1 s. Here probes travel over TCP, whose retransmission backoff
    /// can double the length of a short outage.
    pub const LOCAL: Timing = Timing {
        probe_timeout: Duration::from_millis(250),
        suspicion: Duration::from_secs(1),
        detection: Duration::from_secs(2),
        ..Timing::LOCAL
    };

    /// Creates settings that listen on comma-separated `addresses`. Each is a multiaddress, or
    /// `HOST:PORT` for both TCP and QUIC. Port 0 picks a free port.
    ///
    /// Timing defaults to [`Self::LOCAL`] on loopback and to [`Timing::LAN`] otherwise.
    ///
    /// # Errors
    /// Returns [`ConfigError::Address`] if an address is invalid.
    pub fn new(addresses: &str) -> Result<Self, ConfigError> {
        let listen = listen(addresses)
            .map_err(|source| ConfigError::Address { setting: "listen address", source })?;
        let is_local = listen.iter().all(is_loopback);

        Ok(Self {
            listen,
            bootstrap: Vec::new(),
            key: None,
            allow: None,
            psk: None,
            open: false,
            mdns: false,
            relays: Vec::new(),
            serves: false,
            advertise: Vec::new(),
            timing: if is_local { Self::LOCAL } else { Timing::LAN },
            failover: None,
            form: Form::Alone,
            data: None,
            quorum: None,
            role: Role::Voter,
            accepts_loss: None,
        })
    }

    /// Sets the peers to contact first, as `HOST:PORT` or multiaddresses. The list may include this
    /// member's own address.
    ///
    /// # Errors
    /// Returns [`ConfigError::Address`] if an address is invalid.
    #[doc(alias = "seeds")]
    pub fn bootstrap<S: AsRef<str>>(
        mut self,
        peer_addresses: impl IntoIterator<Item = S>,
    ) -> Result<Self, ConfigError> {
        self.bootstrap = all("bootstrap", peer_addresses)?;
        Ok(self)
    }

    /// Sets the file that stores this member's identity key, which is created if needed. Without
    /// it, the member gets a new peer id on every start.
    #[must_use]
    pub fn key_file(mut self, file: impl Into<PathBuf>) -> Self {
        self.key = Some(file.into());
        self
    }

    /// Restricts the cluster to the peers on `list`.
    #[must_use]
    pub fn allow(mut self, list: AllowList) -> Self {
        self.allow = Some(list);
        self
    }

    /// Requires every peer to prove that it has this key.
    #[must_use]
    pub fn pre_shared_key(self, key: Key) -> Self {
        self.pre_shared_keys(KeyRing::fixed(key))
    }

    /// Like [`pre_shared_key`](Self::pre_shared_key), with keys that can be rotated.
    #[must_use]
    pub fn pre_shared_keys(mut self, keys: KeyRing) -> Self {
        self.psk = Some(keys);
        self
    }

    /// Allows running without access control, so that any peer that can connect may join.
    #[must_use]
    pub const fn open(mut self) -> Self {
        self.open = true;
        self
    }

    /// Enables mDNS discovery. It needs a [pre-shared key](Self::pre_shared_key), an
    /// [allow-list](Self::allow) or [`open`](Self::open).
    #[must_use]
    pub const fn mdns(mut self) -> Self {
        self.mdns = true;
        self
    }

    /// Sets the relay members through which peers can reach this member behind NAT.
    ///
    /// # Errors
    /// Returns [`ConfigError::Address`] if an address is invalid.
    pub fn relays<S: AsRef<str>>(
        mut self,
        peer_addresses: impl IntoIterator<Item = S>,
    ) -> Result<Self, ConfigError> {
        self.relays = all("relay", peer_addresses)?;
        Ok(self)
    }

    /// Relays traffic between members that cannot connect directly.
    #[must_use]
    pub const fn serve_as_relay(mut self) -> Self {
        self.serves = true;
        self
    }

    /// Sets the addresses that other members connect to, if they differ from the listen addresses.
    ///
    /// # Errors
    /// Returns a [`ConfigError`] if an address is invalid or uses a host name.
    pub fn advertise<S: AsRef<str>>(
        mut self,
        addresses: impl IntoIterator<Item = S>,
    ) -> Result<Self, ConfigError> {
        let peer_addresses = all("advertise", addresses)?.into_iter();
        let fixed = peer_addresses.map(|peer_address| match peer_address {
            PeerAddress::Fixed(addr) => Ok(addr),
            PeerAddress::Named { .. } => Err(ConfigError::Name),
        });
        self.advertise = fixed.collect::<Result<_, _>>()?;
        Ok(self)
    }

    /// Sets the failure detection and gossip timing.
    #[must_use]
    pub fn timing(mut self, timing: Timing) -> Self {
        self.timing = timing;
        self
    }

    /// Makes this member's children run elsewhere about `time` after it fails, as `failover=F` in a URL does.
    ///
    /// The detection window becomes at most half of `time`. After a loss of quorum, a child has at most a fifth of `time` to
    /// stop. A value below 4 s counts as 4 s.
    #[must_use]
    pub fn failover(mut self, time: Duration) -> Self {
        self.failover = Some(time.max(SHORTEST_FAILOVER));
        self
    }

    /// Returns the timing that the failure detector uses.
    pub(crate) fn effective_timing(&self) -> Timing {
        self.timing.shortened(&Self::LOCAL, self.failover)
    }

    /// Sets whether this member may serve alone from its data directory if no peer responds.
    #[must_use]
    pub const fn form(mut self, form: Form) -> Self {
        self.form = form;
        self
    }

    /// Persists shared records in a directory, so that they survive a restart of all members. The
    /// directory is created if needed. Each process needs its own.
    #[must_use]
    #[doc(alias = "data_dir", alias = "persistence")]
    pub fn data(mut self, dir: impl Into<PathBuf>) -> Self {
        self.data = Some(dir.into());
        self
    }

    /// Keeps this member out of every quorum, so that it can come and go freely. It runs no quorum children.
    #[must_use]
    pub const fn non_voter(mut self) -> Self {
        self.role = Role::NonVoter;
        self
    }

    /// Runs entities in quorum mode, which makes them linearizable. Use 2 for three voters, and 3 for five.
    #[must_use]
    pub const fn quorum(mut self, size: NonZeroU32) -> Self {
        self.quorum = Some(size);
        self
    }

    /// Validates the combination of settings.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        if self.has_access_policy() {
            return Ok(());
        }

        // A member on loopback would also dial the peers that it discovers on other machines.
        if self.mdns {
            return Err(ConfigError::UnprotectedDiscovery);
        }

        // A relayed connection has no local user that could be checked.
        if !self.relays.is_empty() {
            return Err(ConfigError::UnprotectedRelay);
        }

        match self.listen.iter().find(|addr| !is_loopback(addr)) {
            Some(addr) => Err(ConfigError::Unprotected { listen: addr.to_string() }),
            None => Ok(()),
        }
    }

    /// Returns whether the settings say which peers may join.
    pub(crate) const fn has_access_policy(&self) -> bool {
        !self.is_open() || self.open
    }

    /// Returns whether neither an allow-list nor a pre-shared key is set.
    pub(crate) const fn is_open(&self) -> bool {
        self.allow.is_none() && self.psk.is_none()
    }
}

pub(crate) fn is_loopback(addr: &Multiaddr) -> bool {
    !is_relayed(addr) && addr.ip_addr().is_some_and(|ip| ip.is_loopback())
}

fn all<S: AsRef<str>>(
    setting: &'static str,
    peer_addresses: impl IntoIterator<Item = S>,
) -> Result<Vec<PeerAddress>, ConfigError> {
    let parsed = peer_addresses.into_iter().map(|peer_address| peer_address.as_ref().parse());
    parsed.collect::<Result<_, _>>().map_err(|source| ConfigError::Address { setting, source })
}
