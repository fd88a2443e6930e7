//! Runs an engine on a dedicated thread and connects it to sessions, the disk and a network.
//!
//! ```text
//!   sessions --commands--> thread: engine <--inputs--- network
//!            <--events----                ---outputs->
//!                                  |  ^
//!                                  v  |
//!                                  disk
//! ```
//!
//! The thread has its own runtime and can serve several supervisors. Messages travel over a
//! [`Network`], which is implemented for UDP with TCP and for libp2p.

mod closed_port_probe;
pub mod compression;
pub mod link;
mod probe_results;
mod saved_peers;
mod session;
#[cfg(test)]
mod tests;
mod thread;
mod timer;
mod traffic;
mod transport_registry;

use std::{
    collections::BTreeMap,
    fmt::Debug,
    io,
    num::NonZeroU32,
    path::{Path, PathBuf},
    time::Duration,
};

use futures_util::future::BoxFuture;
use pogo_core::{
    id::ClusterName,
    membership::{
        Capabilities, Durability, MembershipError, MissingProof, Role, Stream, Switchboard,
    },
};

pub(crate) use self::{
    probe_results::ProbeResults,
    thread::{Command, Joining},
};

pub use self::{
    closed_port_probe::refuses_datagrams,
    thread::Transport,
    traffic::{Counters, Refusals, Traffic},
    transport_registry::{Registry, RunningTransport},
};
use crate::{
    engine::{Config, Input, LinkId, Target},
    message::Message,
    peer::{Address, PeerId},
    swim::Packet,
    timing::Timing,
};

/// The network layer of one peer. It produces engine inputs and executes engine outputs.
/// Synchronous methods must not block.
pub trait Network: Debug + Sized + 'static {
    /// The backend's name.
    const NAME: &'static str;
    /// The type of a peer address.
    type Address: Address;
    /// Network settings. Supervisors with equal settings share one network.
    type Config: Debug + Clone + PartialEq + Send + Sync + 'static;
    /// Runtime state that other threads can read, such as counters.
    type Gauges: Debug + Send + Sync + 'static;

    /// Returns the listen address if it is exclusive, so that conflicting settings can be detected.
    fn listens_on(config: &Self::Config) -> Option<String>;

    /// Returns the data directory and the disk stall timeout, if persistence is enabled.
    fn data(config: &Self::Config) -> Option<(&Path, Duration)>;

    /// Returns the configured quorum size, which enables the list of voters.
    fn quorum(_config: &Self::Config) -> Option<NonZeroU32> {
        None
    }

    /// Returns whether the operator has lifted the protections of stored state.
    fn accepts_loss(_config: &Self::Config) -> bool {
        false
    }

    /// Returns the names of the seeds for the log, in the order of their indexes.
    fn seed_names(_config: &Self::Config) -> Vec<String> {
        Vec::new()
    }

    /// Returns the detection window of the preset, from which the timeouts of requests and joins follow. The default is the
    /// engine's own window.
    fn preset_window(_config: &Self::Config) -> Option<Duration> {
        None
    }

    /// Returns the transport for calls between members, or `None` if calls are unsupported.
    fn ways(_gauges: &Self::Gauges) -> Option<&dyn CallTransport<Self::Address>> {
        None
    }

    /// Opens the network for the peer `me`.
    ///
    /// # Errors
    /// Returns a [`MembershipError`] if setup fails. Nothing is left open.
    ///
    /// # Cancel safety
    /// Dropping the future closes everything that it has opened.
    fn open(
        settings: Settings<Self::Config>,
        me: PeerId,
    ) -> impl Future<Output = Result<Opened<Self>, MembershipError>>;

    /// Waits until there may be something to [`poll`](Self::poll).
    ///
    /// # Cancel safety
    /// Dropping the future loses nothing.
    fn ready(&mut self) -> impl Future<Output = ()>;

    /// Returns the next pending engine input, if any.
    fn poll(&mut self) -> Option<Input<Self::Address>>;

    /// Sends a datagram; it may be lost.
    fn send_datagram(&self, to: Self::Address, packet: &Packet<Self::Address>);

    /// Starts connecting to `target`. The result arrives later as an engine input.
    fn dial(&mut self, target: Target<Self::Address>);

    /// Dials a peer that may be declared failed if it refuses. A network may skip verifying
    /// refusals in ordinary peer dials, but must then not report those dials as refused.
    fn check_on(&mut self, peer: Self::Address) {
        self.dial(Target::Peer(peer));
    }

    /// Dials a peer that has been declared failed. Such dials rarely succeed and continue for days,
    /// so a network may use a cheaper method than for other dials.
    fn dial_failed_peer(&mut self, peer: Self::Address) {
        self.dial(Target::Peer(peer));
    }

    /// Returns an address at which a later process can dial `peer`, for the data directory. The
    /// address must be a single line. A network that returns any must also implement
    /// [`dial_former_peer`](Self::dial_former_peer).
    fn address_to_save(&self, _peer: &Self::Address) -> Option<String> {
        None
    }

    /// Dials a result of [`address_to_save`](Self::address_to_save), and reports the outcome as that
    /// of `target`. The error must be `Refused` if the port is closed, and `Rejected` if the address
    /// is invalid, for example because another backend saved it.
    fn dial_former_peer(&mut self, _target: Target<Self::Address>, _address: &str) {}

    /// Keeps a lifeline to each of `watchers`, and to no other peer (R53). A network without a socket for each connection has none.
    fn keep_lifelines(&mut self, _watchers: BTreeMap<PeerId, Self::Address>) {}

    /// Returns the reason why a watcher could not prove this peer's death, if the network has lifelines.
    fn missing_proof(_gauges: &Self::Gauges) -> Option<MissingProof> {
        None
    }

    /// Queues a message. Closes the link if the message cannot be queued.
    fn send(&mut self, link: LinkId, message: &Message<Self::Address>);

    /// Queues a message on each of `links`. Implementations may encode it only once.
    fn send_to_all(&mut self, links: &[LinkId], message: &Message<Self::Address>) {
        for link in links {
            self.send(*link, message);
        }
    }

    /// Closes a link after flushing its queue.
    fn close(&mut self, link: LinkId);

    /// Records a peer failure in the metrics. `after` is how long the peer was suspected.
    fn note_death(&self, after: Duration);

    /// Closes the network, allowing up to `within` to flush sent messages.
    fn shut_down(self, within: Duration) -> impl Future<Output = ()>;
}

/// Provides streams for calls between members, independently of the driver thread and its runtime.
pub trait CallTransport<A>: Debug + Send + Sync {
    /// Opens a stream to the peer at `to`.
    ///
    /// # Errors
    /// Fails if no peer of this cluster accepts the connection.
    fn open(&self, to: A) -> BoxFuture<'static, io::Result<Stream>>;

    /// Returns the router that delivers incoming streams to members in this process.
    fn switchboard(&self) -> &Switchboard;
}

/// The result of opening a network.
#[derive(Debug)]
pub struct Opened<N: Network> {
    /// The open network.
    pub network: N,
    /// Settings for the engine that will use it.
    pub engine: Config<N::Address>,
    /// Network state that other threads can read.
    pub gauges: N::Gauges,
}

/// Identifies a transport. Supervisors with equal settings share one.
#[derive(Debug, Clone, PartialEq)]
pub struct Settings<C> {
    /// Network settings.
    pub config: C,
    /// Name of the cluster to join.
    pub cluster: ClusterName,
}

/// The largest `quorum` in a URL. All its voters fit into a full mesh.
pub const MAX_QUORUM: u32 = 25;

/// Returns the capabilities of a gossip-based backend. `data` is its data directory, if any.
pub const fn capabilities(timing: &Timing, data: Option<&PathBuf>, role: Role) -> Capabilities {
    let mut capabilities = Capabilities::least(timing.detection, timing.view_settle);
    capabilities.contacts = true;
    // A write may wait for two detection windows if peers fail or links are slow.
    let slowest_write = timing.detection.saturating_mul(2);
    capabilities.request_timeout = longer(capabilities.request_timeout, slowest_write);
    capabilities.drain_timeout = longer(capabilities.drain_timeout, slowest_write);
    capabilities.collects = true;
    capabilities.dumps = true;
    capabilities.quorum_records = true;
    if data.is_some() {
        capabilities.durability = Durability::Disk;
    } else if matches!(role, Role::Voter) {
        capabilities.loss_risk = Some(
            "it has no data directory, so a restart of all members would lose that state: add `data=DIR` to the URL, with \
             a directory that outlasts restarts and that no other process uses",
        );
    }
    capabilities
}

/// `Duration::max` for constant functions.
const fn longer(one: Duration, other: Duration) -> Duration {
    if one.as_nanos() > other.as_nanos() { one } else { other }
}
