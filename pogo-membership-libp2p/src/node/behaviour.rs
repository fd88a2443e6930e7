//! The swarm's protocols: Pogo's own, plus libp2p discovery and NAT traversal.

use std::{sync::Arc, time::Duration};

use libp2p::{
    connection_limits::{self, ConnectionLimits},
    dcutr, identify,
    identity::Keypair,
    mdns, relay,
    swarm::{NetworkBehaviour, behaviour::toggle::Toggle},
};
use pogo_gossip::driver::Counters;

use super::streams;

/// Maximum number of connections per peer. Normal dialling stays below it.
const MAX_CONNECTIONS_PER_PEER: u32 = 16;

/// Lifetime of a relay reservation. Clients renew it before it expires.
const RESERVED: Duration = Duration::from_secs(3600);

/// Maximum lifetime of a relayed connection, which is effectively unlimited.
const CIRCUIT: Duration = Duration::from_hours(365 * 24);

/// The combined libp2p behaviour of a member.
#[derive(NetworkBehaviour)]
pub(super) struct Behaviour {
    pub(super) streams: streams::Behaviour,
    /// Streams for calls between members.
    pub(super) calls: libp2p_stream::Behaviour,
    limits: connection_limits::Behaviour,
    relayed: relay::client::Behaviour,
    identify: Toggle<identify::Behaviour>,
    punch: Toggle<dcutr::Behaviour>,
    relay: Toggle<relay::Behaviour>,
    mdns: Toggle<mdns::tokio::Behaviour>,
}

/// Selects the optional protocols.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wanted {
    /// Enables external address discovery and hole punching, which loopback does not need.
    pub(super) outside: bool,
    pub(super) relay: bool,
    pub(super) mdns: bool,
}

impl Behaviour {
    /// Creates the behaviour with the selected protocols.
    ///
    /// # Errors
    /// Fails if mDNS is enabled and the network interfaces cannot be listed.
    pub(super) fn new(
        key: &Keypair,
        relayed: relay::client::Behaviour,
        counters: Arc<Counters>,
        wanted: Wanted,
    ) -> std::io::Result<Self> {
        let me = key.public().to_peer_id();
        let limits = ConnectionLimits::default()
            .with_max_established_per_peer(Some(MAX_CONNECTIONS_PER_PEER));
        let identify = identify::Config::new("pogo/1".to_owned(), key.public())
            .with_agent_version(format!("pogo/{}", env!("CARGO_PKG_VERSION")));
        let mdns = wanted.mdns.then(|| mdns::tokio::Behaviour::new(mdns::Config::default(), me));

        Ok(Self {
            streams: streams::Behaviour::new(me, counters),
            calls: libp2p_stream::Behaviour::new(),
            limits: connection_limits::Behaviour::new(limits),
            relayed,
            identify: wanted.outside.then(|| identify::Behaviour::new(identify)).into(),
            punch: wanted.outside.then(|| dcutr::Behaviour::new(me)).into(),
            relay: wanted.relay.then(|| relay::Behaviour::new(me, relay_config())).into(),
            mdns: mdns.transpose()?.into(),
        })
    }
}

/// Returns generous relay limits. Unauthenticated connections are closed quickly, so only members
/// can keep using the relay.
fn relay_config() -> relay::Config {
    relay::Config {
        max_reservations: 1024,
        max_reservations_per_peer: 4,
        reservation_duration: RESERVED,
        reservation_rate_limiters: Vec::new(),
        max_circuits: 4096,
        max_circuits_per_peer: 1024,
        max_circuit_duration: CIRCUIT,
        max_circuit_bytes: u64::MAX,
        circuit_src_rate_limiters: Vec::new(),
    }
}
