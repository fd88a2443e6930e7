//! Handles libp2p swarm events.

use libp2p::{
    Multiaddr, PeerId,
    core::ConnectedPoint,
    mdns,
    multiaddr::Protocol,
    swarm::{ConnectionId, ListenError, SwarmEvent},
};
use pogo_core::codec::Refusal;
use pogo_gossip::engine::{DialError, LinkId};
use tokio::time::Instant;

use super::{Connection, Node, TaskEvent, behaviour::BehaviourEvent, links::HANDSHAKE_TIMEOUT};
use crate::{LOG, address::is_quic, identity::Identity};

impl Node {
    pub(super) fn on_event(&mut self, event: SwarmEvent<BehaviourEvent>) {
        match event {
            SwarmEvent::Behaviour(event) => self.on_behaviour(event),

            SwarmEvent::ConnectionEstablished { peer_id, connection_id, endpoint, .. } => {
                self.on_connected(peer_id, connection_id, &endpoint);
            }
            SwarmEvent::ConnectionClosed { connection_id, .. } => {
                self.connections.remove(&connection_id);
                self.ways.on_connection_closed();

                let error = DialError::Unreachable("the connection closed".to_owned());
                self.on_no_link(connection_id, error);
            }
            SwarmEvent::OutgoingConnectionError { connection_id, error, .. } => {
                self.on_relay_dial_error(connection_id, &error);
                self.on_dial_error(connection_id, &error);
            }
            SwarmEvent::IncomingConnection { connection_id, .. } => {
                self.pending_inbound.insert(connection_id);
            }
            SwarmEvent::IncomingConnectionError {
                connection_id, send_back_addr, error, ..
            } => {
                self.pending_inbound.remove(&connection_id);
                self.on_inbound_error(&send_back_addr, &error);
            }

            SwarmEvent::NewListenAddr { listener_id, address } => {
                self.on_reserved(listener_id, address);
                self.advertise_addresses();
            }
            SwarmEvent::ListenerClosed { listener_id, reason, .. } => {
                self.on_listener_closed(listener_id, reason.err());
                self.advertise_addresses();
            }
            SwarmEvent::ExpiredListenAddr { .. } => self.advertise_addresses(),
            SwarmEvent::NewExternalAddrCandidate { address } => self.on_seen(address),
            SwarmEvent::ListenerError { error, .. } => {
                tracing::warn!(target: LOG, %error, "cannot accept a connection");
            }

            SwarmEvent::Dialing { .. }
            | SwarmEvent::ExternalAddrConfirmed { .. }
            | SwarmEvent::ExternalAddrExpired { .. }
            | SwarmEvent::NewExternalAddrOfPeer { .. }
            | _ => {}
        }
    }

    fn on_behaviour(&mut self, event: BehaviourEvent) {
        match event {
            BehaviourEvent::Streams(opened) => self.on_opened(opened),
            BehaviourEvent::Mdns(mdns::Event::Discovered(found)) => self.on_discovered(found),
            BehaviourEvent::Mdns(mdns::Event::Expired(gone)) => self.on_expired(&gone),

            BehaviourEvent::Punch(punched) => match punched.result {
                Ok(_) => tracing::info!(
                    target: LOG,
                    peer = %punched.remote_peer_id,
                    "hole punching succeeded; connected directly to a peer behind NAT"
                ),
                Err(error) => tracing::info!(
                    target: LOG,
                    peer = %punched.remote_peer_id,
                    %error,
                    "hole punching failed; continuing through the relay"
                ),
            },

            BehaviourEvent::Limits(never) => never,
            BehaviourEvent::Calls(())
            | BehaviourEvent::Identify(_)
            | BehaviourEvent::Relayed(_)
            | BehaviourEvent::Relay(_) => {}
        }
    }

    fn on_connected(&mut self, node: PeerId, connection: ConnectionId, point: &ConnectedPoint) {
        self.pending_inbound.remove(&connection);

        let addr = bare(point.get_remote_address());
        // A peer without an Ed25519 key never gets a link.
        let Ok(peer) = Identity::of_node(node) else { return };

        // The IP address of a relayed connection is that of the relay.
        let is_relayed = point.is_relayed();
        if let Some(ip) = addr.ip_addr().filter(|_| !is_relayed) {
            self.book.record_observed_ip(peer, ip);
            self.book.record_transport(peer, is_quic(&addr));
        }

        let since = Instant::now();
        let remote = Connection { peer, since, is_new: true, is_stalled: false, addr, is_relayed };
        self.connections.insert(connection, remote);

        self.schedule(self.dial_timeout * 2, TaskEvent::Stalled(connection));
        self.schedule(HANDSHAKE_TIMEOUT * 2, TaskEvent::Overdue(connection));
    }

    fn on_inbound_error(&self, from: &Multiaddr, error: &ListenError) {
        // Count only transport errors. Denials are counted elsewhere, and self-dials are harmless.
        if let ListenError::Transport(error) = error {
            tracing::debug!(target: LOG, %from, %error, "rejected an inbound connection");
            self.shared.counters.note(|traffic| traffic.refused_streams.count(Refusal::Foreign));
        }
    }

    /// Handles the DNS result of a seed dial.
    pub(super) fn on_found(&mut self, number: u64, found: Result<Vec<Multiaddr>, String>) {
        match found {
            Ok(found) => self.dial_addresses(number, self.select_addresses(found)),
            Err(error) => self.on_lookup_failed(number, DialError::Unreachable(error)),
        }
    }

    /// Prefers addresses in the families that this member listens on. Keeps its own addresses only
    /// if there are no others.
    fn select_addresses(&self, mut found: Vec<Multiaddr>) -> Vec<Multiaddr> {
        let families: Vec<bool> =
            self.swarm.listeners().filter_map(|addr| Some(addr.ip_addr()?.is_ipv4())).collect();
        let is_usable =
            |addr: &Multiaddr| addr.ip_addr().is_some_and(|ip| families.contains(&ip.is_ipv4()));
        if found.iter().any(is_usable) {
            found.retain(is_usable);
        }

        let is_other = |addr: &Multiaddr| !self.swarm.listeners().any(|own| own == addr);
        if found.iter().any(is_other) {
            found.retain(is_other);
        }

        found
    }

    /// Reloads the allow-list and disconnects peers that were removed from it.
    pub(super) fn enforce_allow_list(&mut self) {
        self.schedule(super::startup::ALLOW_LIST_INTERVAL, TaskEvent::ReloadAllowList);
        self.refresh_list();

        // The links are checked even if the file is unchanged, because a new peer may have caused the reload.
        let links = self.links.iter().map(|(link, open)| (*link, open.peer));
        let links: Vec<(LinkId, Identity)> = links.collect();
        for (link, peer) in links {
            if !self.admits(peer) && !pogo_core::mutant::is_mutated("who is off the list stays") {
                tracing::warn!(target: LOG, %peer, "a peer is no longer on the allow-list");
                self.on_link_failed(link);
            }
        }
    }
}

/// Strips the trailing peer id from an address.
fn bare(addr: &Multiaddr) -> Multiaddr {
    let mut addr = addr.clone();
    if matches!(addr.iter().last(), Some(Protocol::P2p(_))) {
        addr.pop();
    }
    addr
}
