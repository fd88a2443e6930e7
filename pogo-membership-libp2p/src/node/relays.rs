//! Maintains reservations at circuit relays, through which peers can reach this member.

use std::{collections::BTreeMap, io, time::Duration};

use libp2p::{
    Multiaddr,
    core::transport::ListenerId,
    multiaddr::Protocol,
    swarm::{ConnectionId, DialError as SwarmError, dial_opts::DialOpts},
};
use pogo_gossip::engine::DialError;
use tokio::time::Instant;

use super::{
    Connection, Node, TaskEvent,
    dials::root,
    relay_warnings::{RelayError, Warnings},
};
use crate::{LOG, address::PeerAddress, identity::Identity};

/// Initial and maximum delay between reservation attempts.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);

/// Maximum number of circuit addresses to advertise per relay.
const ADDRESSES_PER_RELAY: usize = 4;

/// The configured relays.
#[derive(Debug)]
pub(super) struct Relays {
    pub(super) all: Vec<Relay>,
    /// Connections to relays that have not authenticated yet.
    dialled: BTreeMap<ConnectionId, usize>,
}

#[derive(Debug)]
pub(super) struct Relay {
    peer_address: PeerAddress,
    reservation: Option<Reservation>,
    pause: Duration,
    pub(super) warnings: Warnings,
}

#[derive(Debug)]
struct Reservation {
    peer: Identity,
    listener: ListenerId,
    is_accepted: bool,
    /// Circuit addresses. The first uses the address that this member dialled, which a relay
    /// behind a port forward may not know. The others are reported by the relay.
    addresses: Vec<Multiaddr>,
}

impl Relays {
    pub(super) fn new(peer_addresses: Vec<PeerAddress>) -> Self {
        let all = peer_addresses.into_iter().map(|peer_address| Relay {
            peer_address,
            reservation: None,
            pause: RETRY_DELAY,
            warnings: Warnings::new(Instant::now()),
        });
        Self { all: all.collect(), dialled: BTreeMap::new() }
    }

    /// Returns this member's circuit addresses, starting with the best one of each relay.
    pub(super) fn addresses(&self) -> impl Iterator<Item = &Multiaddr> {
        (0..ADDRESSES_PER_RELAY).flat_map(move |index| {
            self.reservations()
                .filter(|reservation| reservation.is_accepted)
                .filter_map(move |reservation| reservation.addresses.get(index))
        })
    }

    fn reservations(&self) -> impl Iterator<Item = &Reservation> {
        self.all.iter().filter_map(|relay| relay.reservation.as_ref())
    }

    fn by_listener(&mut self, listener: ListenerId) -> Option<(usize, &mut Relay)> {
        let mut all = self.all.iter_mut().enumerate();
        all.find(|(_, relay)| {
            relay.reservation.as_ref().is_some_and(|reservation| reservation.listener == listener)
        })
    }
}

impl Connection {
    fn addr_with_peer_id(&self) -> Multiaddr {
        self.addr.clone().with(Protocol::P2p(self.peer.node()))
    }
}

impl Node {
    /// Starts connecting to all configured relays.
    pub(super) fn begin_relays(&mut self) {
        for relay in 0..self.relays.all.len() {
            self.find_relay(relay);
        }
    }

    pub(super) fn find_relay(&mut self, relay: usize) {
        let Some(Relay { peer_address, reservation: None, .. }) = self.relays.all.get(relay) else {
            return;
        };

        let peer_address = peer_address.clone();
        let arrivals = self.shared.arrivals.clone();
        self.spawn(async move {
            let found = peer_address.find().await.map_err(|error| error.to_string());
            drop(arrivals.send(TaskEvent::RelayFound(relay, found)));
        });
    }

    /// Dials a relay to learn its peer id, which the circuit address must contain. Uses an existing
    /// connection if there is one.
    pub(super) fn dial_relay(&mut self, relay: usize, found: Result<Vec<Multiaddr>, String>) {
        let found = match found {
            Ok(found) => found,
            Err(error) => return self.on_relay_failed(relay, &RelayError::Unresolved(error)),
        };

        let existing = self.connections.iter().find(|(_, remote)| {
            !remote.is_new
                && (found.contains(&remote.addr) || found.contains(&remote.addr_with_peer_id()))
        });
        if let Some((&connection, _)) = existing {
            return self.reserve(relay, connection);
        }

        let mut failure = RelayError::Unresolved("it has no address".to_owned());
        for addr in found {
            let opts = DialOpts::unknown_peer_id().address(addr).build();
            let connection = opts.connection_id();
            match self.swarm.dial(opts) {
                Ok(()) => {
                    self.relays.dialled.insert(connection, relay);
                }
                Err(error) => failure = RelayError::of_dial(&error),
            }
        }

        // This needs no condition, because a failure is ignored while a dial of the relay is pending.
        self.on_relay_failed(relay, &failure);
    }

    /// Requests a reservation if the connection leads to a configured relay.
    pub(super) fn on_relay_authenticated(&mut self, connection: ConnectionId) {
        if let Some(relay) = self.relays.dialled.remove(&connection) {
            self.reserve(relay, connection);
        }
    }

    fn reserve(&mut self, number: usize, connection: ConnectionId) {
        let Some(remote) = self.connections.get(&connection) else { return };
        let peer = remote.peer;
        let circuit = remote.addr_with_peer_id().with(Protocol::P2pCircuit);

        // A second reservation at the same relay would replace the first.
        if self.relays.reservations().any(|reservation| reservation.peer == peer) {
            return self.on_relay_failed(number, &RelayError::Duplicate);
        }
        let Some(Relay { reservation: reservation @ None, .. }) = self.relays.all.get_mut(number)
        else {
            return;
        };

        match self.swarm.listen_on(circuit.clone()) {
            Ok(listener) => {
                let addresses = vec![circuit.with(Protocol::P2p(self.me.node()))];
                *reservation = Some(Reservation { peer, listener, is_accepted: false, addresses });
            }
            Err(error) => self.on_relay_failed(number, &RelayError::Unreachable(root(&error))),
        }
    }

    pub(super) fn on_relay_dial_error(&mut self, connection: ConnectionId, error: &SwarmError) {
        if let Some(relay) = self.relays.dialled.remove(&connection) {
            self.on_relay_failed(relay, &RelayError::of_dial(error));
        }
    }

    pub(super) fn on_relay_handshake_failed(
        &mut self,
        connection: ConnectionId,
        error: &DialError,
    ) {
        let Some(relay) = self.relays.dialled.remove(&connection) else { return };

        let error = if let DialError::Rejected(why) = error {
            RelayError::Rejected(why.clone())
        } else {
            RelayError::Unreachable(error.to_string())
        };
        self.on_relay_failed(relay, &error);
    }

    /// Records a new listen address if it belongs to a reservation.
    pub(super) fn on_reserved(&mut self, listener: ListenerId, addr: Multiaddr) {
        let Some((_, relay)) = self.relays.by_listener(listener) else { return };
        let Some(Reservation { is_accepted, addresses, .. }) = &mut relay.reservation else {
            return;
        };

        if addresses.len() < ADDRESSES_PER_RELAY && !addresses.contains(&addr) {
            addresses.push(addr);
        }

        let was_accepted = std::mem::replace(is_accepted, true);
        if !was_accepted {
            relay.pause = RETRY_DELAY;
            relay.warnings.reset();
            tracing::info!(target: LOG, relay = %relay.peer_address, "others reach this member through a relay");
        }
    }

    /// Schedules a reconnect if the closed listener was a reservation.
    pub(super) fn on_listener_closed(&mut self, listener: ListenerId, error: Option<io::Error>) {
        if let Some((number, relay)) = self.relays.by_listener(listener) {
            relay.reservation = None;
            self.on_relay_failed(number, &RelayError::of_reservation(error));
        }
    }

    /// Logs the error and schedules a retry, unless another address of the relay is still in use.
    fn on_relay_failed(&mut self, number: usize, error: &RelayError) {
        let Some(relay) = self.relays.all.get_mut(number) else { return };
        if relay.reservation.is_some()
            || self.relays.dialled.values().any(|dialled| *dialled == number)
        {
            return;
        }

        // Relays may share one list that includes themselves.
        let is_expected = self.places.serves && *error == RelayError::OwnAddress;
        if !is_expected && relay.warnings.record(error, Instant::now()) {
            tracing::warn!(target: LOG, "cannot use the relay {}: {error}", relay.peer_address);
        } else {
            tracing::debug!(target: LOG, relay = %relay.peer_address, %error, "retrying a relay");
        }

        let pause = relay.pause;
        relay.pause = (pause * 2).min(MAX_RETRY_DELAY);
        self.schedule(pause, TaskEvent::Relay(number));
    }
}
