//! Maintains reservations at circuit relays, through which peers can reach this member.

use std::{collections::BTreeMap, time::Duration};

use libp2p::{
    Multiaddr, PeerId,
    core::transport::ListenerId,
    multiaddr::Protocol,
    swarm::{ConnectionId, dial_opts::DialOpts},
};

use super::{Node, TaskEvent};
use crate::{LOG, address::PeerAddress};

/// Initial and maximum delay between reservation attempts.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);

/// The configured relays.
#[derive(Debug)]
pub(super) struct Relays {
    all: Vec<Relay>,
    dialled: BTreeMap<ConnectionId, usize>,
}

#[derive(Debug)]
struct Relay {
    peer_address: PeerAddress,
    listener: Option<ListenerId>,
    pause: Duration,
}

impl Relays {
    pub(super) fn new(peer_addresses: Vec<PeerAddress>) -> Self {
        let all = peer_addresses.into_iter().map(|peer_address| Relay {
            peer_address,
            listener: None,
            pause: RETRY_DELAY,
        });
        Self { all: all.collect(), dialled: BTreeMap::new() }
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
        let Some(Relay { peer_address, listener: None, .. }) = self.relays.all.get(relay) else {
            return;
        };
        let (peer_address, arrivals) = (peer_address.clone(), self.shared.arrivals.clone());
        self.spawn(async move {
            let found = peer_address.find().await.unwrap_or_default();
            drop(arrivals.send(TaskEvent::RelayFound(relay, found)));
        });
    }

    /// Dials a relay to learn its peer id, which the circuit address must contain.
    pub(super) fn dial_relay(&mut self, relay: usize, found: Vec<Multiaddr>) {
        let addrs = found
            .into_iter()
            .map(|multiaddr| DialOpts::unknown_peer_id().address(multiaddr).build());
        let mut is_tried = false;
        for opts in addrs {
            let connection = opts.connection_id();
            if self.swarm.dial(opts).is_ok() {
                self.relays.dialled.insert(connection, relay);
                is_tried = true;
            }
        }
        if !is_tried {
            self.relay_again(relay);
        }
    }

    /// Requests a reservation if the new connection leads to a configured relay.
    pub(super) fn on_relay_answers(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        addr: &Multiaddr,
    ) {
        let Some(number) = self.relays.dialled.remove(&connection) else { return };
        let Some(relay) = self.relays.all.get_mut(number) else { return };
        if relay.listener.is_some() {
            return;
        }
        let multiaddr =
            addr.clone().with_p2p(peer).unwrap_or_else(|it| it).with(Protocol::P2pCircuit);
        match self.swarm.listen_on(multiaddr) {
            Ok(listener) => relay.listener = Some(listener),
            Err(error) => {
                tracing::warn!(target: LOG, relay = %addr, %error, "cannot listen through a relay; retrying");
                self.relay_again(number);
            }
        }
    }

    pub(super) fn on_relay_missed(&mut self, connection: ConnectionId) {
        if let Some(relay) = self.relays.dialled.remove(&connection) {
            self.relay_again(relay);
        }
    }

    /// Resets a relay's backoff once its reservation yields a listen address.
    pub(super) fn on_relayed(&mut self, listener: ListenerId, addr: &Multiaddr) {
        let relay = self.relays.all.iter_mut().find(|it| it.listener == Some(listener));
        if let Some(relay) = relay {
            relay.pause = RETRY_DELAY;
            tracing::info!(target: LOG, %addr, "others reach this member through a relay");
        }
    }

    /// Schedules a reconnect if the closed listener was a relay reservation.
    pub(super) fn on_listener_closed(&mut self, listener: ListenerId) {
        let relay = self.relays.all.iter().position(|it| it.listener == Some(listener));
        if let Some(number) = relay {
            if let Some(relay) = self.relays.all.get_mut(number) {
                tracing::warn!(target: LOG, relay = ?relay.peer_address, "lost a relay reservation; reconnecting");
                relay.listener = None;
            }
            self.relay_again(number);
        }
    }

    fn relay_again(&mut self, number: usize) {
        let Some(relay) = self.relays.all.get_mut(number) else { return };
        let pause = relay.pause;
        relay.pause = (pause * 2).min(MAX_RETRY_DELAY);
        self.schedule(pause, TaskEvent::Relay(number));
    }
}
