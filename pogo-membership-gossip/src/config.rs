//! The settings of the gossip backend.

use std::{net::SocketAddr, num::NonZeroU32, path::PathBuf, time::Duration};

use pogo_backend::NoHostPort;
use pogo_core::membership::Role;

use crate::{
    address::HostPort,
    engine::Form,
    key::{Key, KeyRing},
    timing::Timing,
};

/// Twice the shortest detection window.
pub(crate) const SHORTEST_FAILOVER: Duration = Duration::from_secs(2);

/// The backend's name: its URL scheme.
pub(crate) const NAME: &str = "gossip";

/// Settings for the gossip backend. The `Debug` output omits the key.
///
/// # Examples
///
/// ```no_run
/// use pogo_membership_gossip::{GossipConfig, key::KeyRing};
///
/// let config = GossipConfig::new("0.0.0.0:7946".parse()?)
///     .seeds(["node-1", "node-2:7946"])?
///     .keys(KeyRing::watch("/etc/pogo/cluster.key")?)
///     .data("/var/lib/pogo");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, PartialEq)]
pub struct GossipConfig {
    pub(crate) bind: SocketAddr,
    pub(crate) seeds: Vec<HostPort>,
    pub(crate) key: Option<KeyRing>,
    pub(crate) plaintext: bool,
    /// The timing of the preset, which `failover` may shorten.
    pub(crate) timing: Timing,
    pub(crate) failover: Option<Duration>,
    pub(crate) advertise: Option<HostPort>,
    pub(crate) form: Form,
    pub(crate) data: Option<PathBuf>,
    pub(crate) quorum: Option<NonZeroU32>,
    pub(crate) role: Role,
    /// Whether the other voters may prove the death of this process (R53).
    pub(crate) offers_proof: bool,
    pub(crate) accepts_loss: Option<bool>,
}

/// Invalid or conflicting gossip settings.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The listen address is not loopback, and neither a key nor plaintext mode is set.
    #[error(
        "{bind} can be reached from other machines: set `key` to a file with a key, the same for \
         all members, or set `plaintext=yes` if the network is trusted"
    )]
    Unprotected {
        /// The configured listen address.
        bind: SocketAddr,
    },
    /// Both a key and plaintext mode are set.
    #[error("`key` and `plaintext=yes` are mutually exclusive: remove one")]
    KeyAndPlaintext,
    /// A seed is not a valid address.
    #[error("`seeds` has {seed:?}, which {source}")]
    Seed {
        /// The invalid seed.
        seed: String,
        /// The parse error.
        source: NoHostPort,
    },
    /// The advertised address is invalid.
    #[error("`advertise` is {address:?}, which {source}")]
    Advertise {
        /// The invalid address.
        address: String,
        /// The parse error.
        source: NoHostPort,
    },
}

impl GossipConfig {
    /// Creates settings that listen on `bind` for UDP and TCP. Port 0 picks a free port.
    ///
    /// Timing defaults to [`Timing::LOCAL`] on loopback and to [`Timing::LAN`] otherwise.
    pub const fn new(bind: SocketAddr) -> Self {
        let timing = if bind.ip().is_loopback() { Timing::LOCAL } else { Timing::LAN };
        Self {
            bind,
            seeds: Vec::new(),
            key: None,
            plaintext: false,
            timing,
            advertise: None,
            failover: None,
            form: Form::Alone,
            data: None,
            quorum: None,
            role: Role::Voter,
            offers_proof: true,
            accepts_loss: None,
        }
    }

    /// Adds seed addresses (`HOST` or `HOST:PORT`) for discovering the cluster. The list may
    /// include this member's own address.
    ///
    /// # Errors
    /// Returns [`ConfigError::Seed`] if an address is invalid.
    #[doc(alias = "bootstrap")]
    pub fn seeds<S: AsRef<str>>(
        mut self,
        seeds: impl IntoIterator<Item = S>,
    ) -> Result<Self, ConfigError> {
        for seed in seeds {
            let seed = seed.as_ref();
            let parsed = seed
                .parse()
                .map_err(|source| ConfigError::Seed { seed: seed.to_owned(), source })?;
            self.seeds.push(parsed);
        }
        Ok(self)
    }

    /// Sets the pre-shared key that encrypts and authenticates traffic. All members need the same
    /// key.
    #[must_use]
    pub fn key(self, key: Key) -> Self {
        self.keys(KeyRing::fixed(key))
    }

    /// Like [`key`](Self::key), with keys that can be rotated.
    #[must_use]
    pub fn keys(mut self, keys: KeyRing) -> Self {
        self.key = Some(keys);
        self
    }

    /// Allows running without a key on a non-loopback address. Traffic is then unencrypted and
    /// unauthenticated.
    #[must_use]
    pub const fn plaintext(mut self) -> Self {
        self.plaintext = true;
        self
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
    /// stop. A value below 2 s counts as 2 s.
    #[must_use]
    pub fn failover(mut self, time: Duration) -> Self {
        self.failover = Some(time.max(SHORTEST_FAILOVER));
        self
    }

    /// Returns the timing that the failure detector uses.
    pub(crate) fn effective_timing(&self) -> Timing {
        self.timing.shortened(&Timing::LOCAL, self.failover)
    }

    /// Sets the address that other members connect to, if it differs from the listen address.
    ///
    /// # Errors
    /// Returns [`ConfigError::Advertise`] if the address is invalid.
    pub fn advertise(mut self, address: &str) -> Result<Self, ConfigError> {
        let parsed = address
            .parse()
            .map_err(|source| ConfigError::Advertise { address: address.to_owned(), source })?;
        self.advertise = Some(parsed);
        Ok(self)
    }

    /// Sets whether this member may serve alone from its data directory if no seed responds.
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
    pub(crate) const fn check(&self) -> Result<(), ConfigError> {
        match (&self.key, self.plaintext) {
            (Some(_), true) => Err(ConfigError::KeyAndPlaintext),
            (None, false) if !self.bind.ip().is_loopback() => {
                Err(ConfigError::Unprotected { bind: self.bind })
            }
            (Some(_), false) | (None, _) => Ok(()),
        }
    }
}
