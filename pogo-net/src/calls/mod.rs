//! Calls between members that meet at a store, and know nothing of each other's addresses.
//!
//! A process listens on a port for that, and each of its members says where among its own records. Whoever asks
//! for a child looks there when it first needs the way.

mod address;
mod door;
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
    backend::{HostPort, key::Key},
    id::ClusterName,
    membership::{MembershipError, Session},
    store::lock,
};
use tokio::time::{Instant, sleep};

pub use self::url::CallsUrl;
use self::{
    door::{Door, why_not},
    presence::Reachable,
};

/// Under which its lines of the log stand.
const LOG: &str = "pogo::calls";
/// How long a port may be taken by a member of this process that has gone.
const CLOSES_WITHIN: Duration = Duration::from_millis(400);

/// The port where none is given.
pub const PORT: u16 = 7947;

/// Where a process is reached for calls. `Debug` does not show the key.
#[derive(Debug, Clone, PartialEq)]
pub struct CallsConfig {
    bind: SocketAddr,
    key: Option<Key>,
    advertise: Option<HostPort<PORT>>,
}

/// Settings that do not go together, or make no sense. Nothing was opened.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallsConfigError {
    /// Others than this machine could ask its children.
    #[error(
        "`calls` is {bind}, which other machines can reach: set `calls_key` to a file with a key, the same for all \
         members, as `pogo keygen` makes one"
    )]
    Unprotected {
        /// Where it would listen.
        bind: SocketAddr,
    },
    /// The address to tell the others is none.
    #[error("`calls_advertise` is {address:?}, which is not `HOST`, `HOST:PORT` or `[IPV6]:PORT`")]
    Advertise {
        /// What was given.
        address: String,
    },
}

impl CallsConfig {
    /// Listens on `bind`, port 0 for one that is free. All members need the same key; only where it listens on
    /// loopback may there be none.
    ///
    /// # Errors
    /// [`CallsConfigError::Unprotected`].
    pub const fn new(bind: SocketAddr, key: Option<Key>) -> Result<Self, CallsConfigError> {
        if key.is_none() && !bind.ip().is_loopback() {
            return Err(CallsConfigError::Unprotected { bind });
        }
        Ok(Self { bind, key, advertise: None })
    }

    /// The address that others reach it by, where that is not the one it listens on; by name or number.
    ///
    /// # Errors
    /// [`CallsConfigError::Advertise`].
    pub fn advertise(mut self, address: &str) -> Result<Self, CallsConfigError> {
        let otherwise = |_fault| CallsConfigError::Advertise { address: address.to_owned() };
        self.advertise = Some(address.parse().map_err(otherwise)?);
        Ok(self)
    }
}

/// The way between members of a backend over a store.
#[derive(Debug)]
pub struct Calls {
    backend: &'static str,
    /// Open for as long as this is there, so that a member comes back under the same address.
    doors: Mutex<BTreeMap<ClusterName, Arc<Door>>>,
}

/// A way that is open for one session.
#[derive(Debug)]
pub struct Way {
    backend: &'static str,
    /// With the address to tell others, where that is set, and the servers of the store.
    door: Option<(Arc<Door>, Option<HostPort<PORT>>, Vec<String>)>,
}

impl Calls {
    /// The backend's name for people; nothing is opened before [`open`](Self::open).
    pub const fn new(backend: &'static str) -> Self {
        Self { backend, doors: Mutex::new(BTreeMap::new()) }
    }

    /// Opens the port for a cluster, where it is not open yet. `servers` are those of the store, as `HOST:PORT`: the
    /// address on the way to them is what others are told of a process that listens on all. Without settings members
    /// cannot ask each other, and are told what to set.
    ///
    /// # Errors
    /// [`MembershipError::Misconfigured`] where the port cannot be had.
    ///
    /// # Cancel safety
    /// Dropping the future leaves the port open for the next try.
    pub async fn open(
        &self,
        config: Option<&CallsConfig>,
        cluster: &ClusterName,
        servers: &[String],
    ) -> Result<Way, MembershipError> {
        let backend = self.backend;
        let Some(config) = config else { return Ok(Way { backend, door: None }) };
        let known = lock(&self.doors).get(cluster).cloned();
        let door = if let Some(door) = known {
            door
        } else {
            let door = open(config, cluster).await.map_err(|error| {
                let reason = why_not(config.bind, &error);
                MembershipError::Misconfigured { backend, reason }
            })?;
            lock(&self.doors).insert(cluster.clone(), Arc::clone(&door));
            door
        };
        Ok(Way { backend, door: Some((door, config.advertise.clone(), servers.to_vec())) })
    }
}

/// Opens the port, or waits until another member of this process has closed it.
async fn open(config: &CallsConfig, cluster: &ClusterName) -> io::Result<Arc<Door>> {
    let until = Instant::now() + CLOSES_WITHIN;
    loop {
        match Door::open(config, cluster) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < until => {
                sleep(CLOSES_WITHIN / 20).await;
            }
            opened => return opened,
        }
    }
}

impl Way {
    /// Has a session told where it is reached, and reach the others.
    ///
    /// # Errors
    /// [`MembershipError`] where the store did not take the address; the session has left then.
    pub async fn lead_to(self, mut session: Session) -> Result<Session, MembershipError> {
        session.presence = Reachable::over(session.presence, &session.me, self).await?;
        Ok(session)
    }
}
