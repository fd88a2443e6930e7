//! The traits that a backend author implements to create test clusters and inject faults.

use std::{collections::BTreeSet, error::Error, fmt, sync::Arc, time::Duration};

use async_trait::async_trait;
use pogo_core::{
    id::{BootId, ClusterName, MemberName, Scope},
    membership::{Capabilities, Membership},
};

/// A failure of the test environment, rather than of the backend.
pub type HarnessError = Box<dyn Error + Send + Sync>;

/// Creates test clusters for one backend. See the [crate documentation](crate) for an example.
#[async_trait]
pub trait Harness: fmt::Debug + Send + Sync {
    /// Creates an empty cluster, isolated from all earlier ones. Members join with `cluster` and
    /// `scope`, except in the case that tests isolation.
    ///
    /// # Errors
    /// Fails if the test environment is broken, for example if the server is not running.
    async fn cluster(
        &self,
        cluster: &ClusterName,
        scope: &Scope,
    ) -> Result<Box<dyn Cluster>, HarnessError>;

    /// Returns the supported fault-injection capabilities. A case that needs others is skipped. Up to
    /// number 58, it fails instead if it tests a guarantee that the backend advertises.
    fn means(&self) -> BTreeSet<Means> {
        BTreeSet::new()
    }

    /// Returns whether the backend runs in real or virtual time.
    fn time(&self) -> Time {
        Time::Real
    }

    /// Returns the tolerance added to time bounds, to allow for a busy machine.
    fn slack(&self) -> Duration {
        match self.time() {
            Time::Real => Duration::from_secs(2),
            Time::Paused => Duration::from_millis(100),
        }
    }

    /// Returns the number of members in the concurrent join case.
    fn crowd(&self) -> usize {
        50
    }
}

/// A test cluster: provides backend instances and injects faults.
///
/// Each optional method belongs to one of the [`Means`], and is called only if [`Harness::means`]
/// includes it.
#[async_trait]
pub trait Cluster: Send + Sync {
    /// Returns the backend's capabilities, which must be the same for every member.
    fn promises(&self) -> Capabilities;

    /// Returns the backend instance for a process. With a store, all processes can share one. A
    /// peer-to-peer backend creates one per process and reuses it on a rejoin.
    ///
    /// # Errors
    /// Fails if the instance cannot be created.
    async fn backend(&self, process: &Process) -> Result<Arc<dyn Membership>, HarnessError>;

    /// Silently drops all traffic to and from the member, without closing connections
    /// ([`Means::CutOff`]).
    ///
    /// # Errors
    /// Fails if the fault cannot be injected.
    async fn cut_off(&self, _member: &MemberName) -> Result<(), HarnessError> {
        Err(not_offered(Means::CutOff))
    }

    /// Restores the traffic of an isolated member ([`Means::CutOff`]).
    ///
    /// # Errors
    /// Fails if the fault cannot be removed.
    async fn reconnect(&self, _member: &MemberName) -> Result<(), HarnessError> {
        Err(not_offered(Means::CutOff))
    }

    /// Starts or ends an outage in which the store responds to no member ([`Means::Outage`]).
    ///
    /// # Errors
    /// Fails if the store cannot be stopped or resumed.
    async fn set_outage(&self, _outage: bool) -> Result<(), HarnessError> {
        Err(not_offered(Means::Outage))
    }

    /// Restarts all servers from their data on disk ([`Means::Restart`]). No members are joined at
    /// that time.
    ///
    /// # Errors
    /// Fails if the restart fails.
    async fn restart(&self) -> Result<(), HarnessError> {
        Err(not_offered(Means::Restart))
    }

    /// Erases all data in the store ([`Means::Wipe`]).
    ///
    /// # Errors
    /// Fails if the data cannot be erased.
    async fn wipe(&self) -> Result<(), HarnessError> {
        Err(not_offered(Means::Wipe))
    }

    /// Takes a backup of the store ([`Means::Restore`]).
    ///
    /// # Errors
    /// Fails if the backup fails.
    async fn back_up(&self) -> Result<(), HarnessError> {
        Err(not_offered(Means::Restore))
    }

    /// Replaces the store's data with the latest backup ([`Means::Restore`]).
    ///
    /// # Errors
    /// Fails if the backup cannot be restored.
    async fn restore(&self) -> Result<(), HarnessError> {
        Err(not_offered(Means::Restore))
    }

    /// Discards the member's undelivered events, as a compaction would ([`Means::LoseFeed`]).
    ///
    /// # Errors
    /// Fails if the fault cannot be injected.
    async fn lose_feed(&self, _member: &MemberName) -> Result<(), HarnessError> {
        Err(not_offered(Means::LoseFeed))
    }

    /// Returns a backend instance with invalid credentials ([`Means::Intruder`]).
    ///
    /// # Errors
    /// Fails if the instance cannot be created.
    async fn intruder(&self) -> Result<Arc<dyn Membership>, HarnessError> {
        Err(not_offered(Means::Intruder))
    }

    /// Creates an empty cluster with the same name and the opposite encryption setting
    /// ([`Means::OtherWire`]).
    ///
    /// # Errors
    /// Fails if the cluster cannot be created.
    async fn other_wire(&self) -> Result<Box<dyn Cluster>, HarnessError> {
        Err(not_offered(Means::OtherWire))
    }

    /// Returns the bytes of owned records that the store holds for this cluster
    /// ([`Means::Measure`]).
    ///
    /// # Errors
    /// Fails if the store cannot be queried.
    async fn stored_bytes(&self) -> Result<u64, HarnessError> {
        Err(not_offered(Means::Measure))
    }

    /// Delays everything that the store sends to the member by at least `_delay` ([`Means::DelayReplies`]). The member's requests
    /// arrive as usual. A delay of zero ends the fault.
    ///
    /// # Errors
    /// Fails if the fault cannot be injected.
    async fn delay_replies(
        &self,
        _member: &MemberName,
        _delay: Duration,
    ) -> Result<(), HarnessError> {
        Err(not_offered(Means::DelayReplies))
    }

    /// Starts or stops discarding everything that the store sends to the member, including delayed replies that are in transit
    /// ([`Means::DropReplies`]). The store still executes the member's requests.
    ///
    /// # Errors
    /// Fails if the fault cannot be injected or removed.
    async fn drop_replies(
        &self,
        _member: &MemberName,
        _is_dropping: bool,
    ) -> Result<(), HarnessError> {
        Err(not_offered(Means::DropReplies))
    }

    /// Exhausts the store's space so that it rejects new records, or frees the space again ([`Means::Fill`]).
    ///
    /// # Errors
    /// Fails if the fault cannot be injected or removed.
    async fn set_full(&self, _is_full: bool) -> Result<(), HarnessError> {
        Err(not_offered(Means::Fill))
    }
}

/// A process that is about to join.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Process {
    /// The cluster to join. The isolation case uses a second name on the same server.
    pub cluster: ClusterName,
    /// The requested member name.
    pub member: MemberName,
    /// The id of the process start. It stays the same on a rejoin.
    pub boot: BootId,
}

/// A fault-injection or inspection capability of a [`Cluster`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
#[doc(alias("fault", "capability"))]
pub enum Means {
    /// Cut a member off from all others and from the store, and reconnect it.
    CutOff,
    /// Stop the store for all members at once.
    Outage,
    /// Restart all servers.
    Restart,
    /// Empty the store.
    Wipe,
    /// Back up the store and restore it.
    Restore,
    /// Discard a member's undelivered events.
    LoseFeed,
    /// Connect with invalid credentials.
    Intruder,
    /// Create both encrypted and plaintext clusters.
    OtherWire,
    /// Measure the size of the stored data.
    Measure,
    /// Delay the store's replies to a member.
    DelayReplies,
    /// Discard the store's replies to a member.
    DropReplies,
    /// Exhaust the store's space, and free it.
    Fill,
    /// Return backends from [`Cluster::backend`] that are configured for calls between members.
    Calls,
}

impl fmt::Display for Means {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::CutOff => "cut a member off",
            Self::Outage => "stop the store",
            Self::Restart => "restart everything",
            Self::Wipe => "empty the store",
            Self::Restore => "restore a backup",
            Self::LoseFeed => "discard undelivered events",
            Self::Intruder => "connect with wrong credentials",
            Self::OtherWire => "switch encryption",
            Self::Measure => "measure what is stored",
            Self::DelayReplies => "delay the store's replies",
            Self::DropReplies => "discard the store's replies",
            Self::Fill => "fill the store",
            Self::Calls => "connect members for calls",
        })
    }
}

/// The clock that a backend uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Time {
    /// Real time.
    Real,
    /// Tokio's clock, which the suite pauses so that waits complete instantly. Requires the
    /// `paused` feature.
    Paused,
}

fn not_offered(means: Means) -> HarnessError {
    format!("the harness cannot {means}").into()
}
