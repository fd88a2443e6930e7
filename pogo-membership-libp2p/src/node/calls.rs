//! Executes the engine's dials, each of which may try several connections.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque, btree_map::Entry},
    io,
    time::Duration,
};

use futures_util::future::join_all;
use libp2p::{
    Multiaddr,
    swarm::{
        ConnectionId, DialError as SwarmError,
        dial_opts::{DialOpts, PeerCondition},
    },
};
use pogo_gossip::{
    driver::refuses_datagrams,
    engine::{DialError, Input, Target},
};
use tokio::{net::TcpStream, time::timeout};

use super::{Arrival, Node};
use crate::{
    LOG,
    address::{is_quic, socket},
    identity::Identity,
};

/// Delay and retry limit for postponing a dial while an inbound connection may be from the same
/// peer.
const KNOCKING: Duration = Duration::from_millis(100);
const PUT_OFF: u32 = 5;

/// Head start of direct addresses over relays. It is short because they usually fail behind NAT.
const HEAD_START: Duration = Duration::from_millis(250);

/// One dial, requested by the engine or triggered by mDNS.
#[derive(Debug, Default)]
pub(super) struct Call {
    /// The engine's target, or `None` for a dial that the engine did not request.
    pub(super) target: Option<Target<Identity>>,
    /// Pending connection attempts.
    open: BTreeSet<ConnectionId>,
    /// Fallback address groups, in the order to try them.
    others: VecDeque<Vec<Multiaddr>>,
    /// Whether a peer was reached while other attempts were pending.
    answered: bool,
    /// Whether an address led back to this member.
    is_self: bool,
    missed: Option<DialError>,
    /// Whether the peer's last known ports have been probed.
    is_looked_for: bool,
    /// Number of times the dial was postponed.
    waited: u32,
}

/// All dials under way.
#[derive(Debug, Default)]
pub(super) struct Calls {
    all: BTreeMap<u64, Call>,
    by_connection: BTreeMap<ConnectionId, u64>,
    last: u64,
}

impl Calls {
    pub(super) fn begin(&mut self, target: Option<Target<Identity>>) -> u64 {
        self.last += 1;
        self.all.insert(self.last, Call { target, ..Call::default() });
        self.last
    }

    /// Records that a dialled connection authenticated. Returns the target to report to the engine.
    pub(super) fn answer(
        &mut self,
        connection: ConnectionId,
        peer: Identity,
    ) -> Option<Target<Identity>> {
        let number = self.by_connection.remove(&connection)?;
        let call = self.all.get_mut(&number)?;
        call.open.remove(&connection);
        if matches!(call.target, Some(Target::Seed(_))) && !call.is_done() {
            call.answered = true;
            return Some(Target::Peer(peer));
        }
        let call = self.all.remove(&number)?;
        for connection in &call.open {
            self.by_connection.remove(connection);
        }
        call.target
    }

    /// Makes a dial wait for an existing connection that is still in its handshake.
    fn wait_for(&mut self, number: u64, connection: ConnectionId) {
        if let (Some(call), Entry::Vacant(place)) =
            (self.all.get_mut(&number), self.by_connection.entry(connection))
        {
            place.insert(number);
            call.open.insert(connection);
        }
    }

    /// Records that the dial's peers are already connected.
    pub(super) fn note_answered(&mut self, number: u64) {
        if let Some(call) = self.all.get_mut(&number) {
            call.answered = true;
        }
    }

    /// Records that the dial found only this member.
    pub(super) fn note_self(&mut self, number: u64) {
        if let Some(call) = self.all.get_mut(&number) {
            call.is_self = true;
        }
    }

    fn call(&mut self, connection: ConnectionId) -> Option<(u64, &mut Call)> {
        let number = self.by_connection.remove(&connection)?;
        let call = self.all.get_mut(&number)?;
        call.open.remove(&connection);
        Some((number, call))
    }
}

impl Call {
    /// Returns whether all attempts have finished without error.
    fn is_done(&self) -> bool {
        self.open.is_empty() && self.missed.is_none()
    }

    fn miss(&mut self, error: DialError) {
        let is_worse = match (&self.missed, &error) {
            (None, _) | (Some(DialError::Unreachable(_)), DialError::Rejected(_)) => true,
            (Some(_), _) => false,
        };
        if is_worse {
            self.missed = Some(error);
        }
    }
}

impl Node {
    /// Dials a peer's advertised addresses: TCP first, because it fails fast if the process is
    /// gone, then QUIC, then relays.
    pub(super) fn dial_peer(&mut self, peer: Identity) {
        let (direct, relayed) = self.book.ways(peer);
        let (quic, tcp): (Vec<_>, Vec<_>) = direct.into_iter().partition(is_quic);
        let number = self.calls.begin(Some(Target::Peer(peer)));
        if tcp.is_empty() && !quic.is_empty() {
            self.look_who_is_home(number, peer);
        }
        if !relayed.is_empty() {
            self.later(HEAD_START, Arrival::Hurry(number));
        }
        if let Some(call) = self.calls.all.get_mut(&number) {
            call.others = [tcp, quic, relayed].into_iter().filter(|it| !it.is_empty()).collect();
        }
        // The peer may have connected to us first.
        let begun =
            self.connections.iter().find(|(_, it)| it.is_new && !it.is_stalled && it.peer == peer);
        if let Some(connection) = begun.map(|(connection, _)| *connection) {
            self.calls.wait_for(number, connection);
        }
        self.go_on(number);
    }

    /// Dials all remaining fallback addresses concurrently.
    pub(super) fn on_hurry(&mut self, number: u64) {
        let Some(call) = self.calls.all.get_mut(&number) else { return };
        let Some(Target::Peer(peer)) = call.target else { return };
        for ways in std::mem::take(&mut call.others) {
            self.try_peer(number, peer, ways);
        }
        self.go_on(number);
    }

    /// Dials the given addresses of `peer` concurrently.
    pub(super) fn try_peer(&mut self, number: u64, peer: Identity, ways: Vec<Multiaddr>) {
        let opts = DialOpts::peer_id(peer.node()).condition(PeerCondition::Always);
        // Use a new source port, because a stalled earlier connection may still occupy the old one.
        self.try_dial(number, opts.addresses(ways).allocate_new_port().build());
    }

    /// Dials addresses whose peer ids are unknown.
    pub(super) fn dial_spots(&mut self, number: u64, ways: Vec<Multiaddr>) {
        let linked: BTreeSet<&Multiaddr> = self.connections.values().map(|it| &it.addr).collect();
        let (known, ways): (Vec<_>, Vec<_>) = ways.into_iter().partition(|it| linked.contains(it));
        if let Some(call) = self.calls.all.get_mut(&number) {
            call.answered |= !known.is_empty();
        }
        for way in ways {
            self.try_dial(number, DialOpts::unknown_peer_id().address(way).build());
        }
        self.go_on(number);
    }

    fn try_dial(&mut self, number: u64, opts: DialOpts) {
        let connection = opts.connection_id();
        let Some(call) = self.calls.all.get_mut(&number) else { return };
        call.open.insert(connection);
        self.calls.by_connection.insert(connection, number);
        if let Err(error) = self.swarm.dial(opts) {
            self.note_miss(connection, &error);
        }
        self.later(self.patience, Arrival::Late(number));
    }

    /// Handles a failed connection attempt.
    pub(super) fn on_missed(&mut self, connection: ConnectionId, error: &SwarmError) {
        if let Some(number) = self.note_miss(connection, error) {
            self.go_on(number);
        }
    }

    fn note_miss(&mut self, connection: ConnectionId, error: &SwarmError) -> Option<u64> {
        let (number, call) = self.calls.call(connection)?;
        // The swarm filters out its own addresses, so a self-dial can fail with `NoAddresses`.
        let is_self = matches!(error, SwarmError::LocalPeerId { .. } | SwarmError::NoAddresses);
        if is_self && matches!(call.target, Some(Target::Seed(_))) {
            call.is_self = true;
        } else {
            call.miss(DialError::Unreachable(why(error)));
        }
        if let SwarmError::LocalPeerId { address } = error {
            self.warn_of_double(address);
        }
        Some(number)
    }

    /// Handles a connection that closed or failed its handshake.
    pub(super) fn on_no_link(&mut self, connection: ConnectionId, error: DialError) {
        let Some((number, call)) = self.calls.call(connection) else { return };
        let is_nearby = matches!(call.target, Some(Target::Seed(it)) if it >= self.bootstrap.len());
        if let (DialError::Rejected(why), true) = (&error, is_nearby) {
            // Other clusters may share the local network, and must not make this join fail.
            tracing::warn!(target: LOG, %why, "ignoring a peer found by mDNS: the handshake was rejected");
            call.is_self = true;
        } else {
            call.miss(error);
        }
        self.go_on(number);
    }

    /// Handles a failed DNS lookup.
    pub(super) fn on_lost(&mut self, number: u64, error: DialError) {
        if let Some(call) = self.calls.all.get_mut(&number) {
            call.miss(error);
            self.go_on(number);
        }
    }

    /// Times out the dial's pending attempts. One that connects later still becomes a link.
    pub(super) fn on_late(&mut self, number: u64) {
        let Some(call) = self.calls.all.get_mut(&number) else { return };
        let connections = &self.connections;
        let late: Vec<ConnectionId> =
            call.open.iter().filter(|it| !connections.contains_key(it)).copied().collect();
        for connection in &late {
            call.open.remove(connection);
            self.calls.by_connection.remove(connection);
        }
        if !late.is_empty() {
            let within = self.patience.as_millis();
            call.miss(DialError::Unreachable(format!("no answer within {within} ms")));
        }
        self.go_on(number);
    }

    /// Fails a dial whose handshake stalled, for example during a partition, so that the engine
    /// retries without waiting for the handshake timeout. The handshake may still complete and
    /// become a link.
    pub(super) fn on_stalled(&mut self, connection: ConnectionId) {
        let Some(there) = self.connections.get_mut(&connection).filter(|it| it.is_new) else {
            return;
        };
        there.is_stalled = true;
        let call = self.calls.by_connection.get(&connection).and_then(|it| self.calls.all.get(it));
        if call.is_some_and(|it| matches!(it.target, Some(Target::Peer(_)))) {
            let why = format!("{}: the handshake stalled", there.addr);
            self.on_no_link(connection, DialError::Unreachable(why));
        }
    }

    /// Tries the next fallback addresses, or reports the dial's result to the engine.
    pub(super) fn go_on(&mut self, number: u64) {
        let Some(call) = self.calls.all.get_mut(&number) else { return };
        if !call.open.is_empty() {
            return;
        }
        if let Some(Target::Peer(peer)) = call.target {
            // The peer with the lower id dials first, which can be slow if many peers join at once.
            let may_knock = self.me > peer && !self.knocking.is_empty();
            if may_knock && !self.book.has_met(peer) && call.waited < PUT_OFF {
                call.waited += 1;
                let again = Arrival::Home { number, is_deserted: false };
                return self.later(KNOCKING, again);
            }
            if call.waited > 0 && self.by_peer.contains_key(&peer) {
                call.others.clear();
                call.answered = true;
            }
            if call.missed.is_some() && !std::mem::replace(&mut call.is_looked_for, true) {
                return self.look_who_is_home(number, peer);
            }
            if let Some(ways) = call.others.pop_front() {
                return self.try_peer(number, peer, ways);
            }
        }
        let Some(Call { target: Some(target), answered, is_self, missed, .. }) =
            self.calls.all.remove(&number)
        else {
            return;
        };
        let error = match missed {
            Some(error) => error,
            None if answered => DialError::Met,
            None if is_self => return self.meet_oneself(target),
            None => DialError::Unreachable("no address is known for this peer yet".to_owned()),
        };
        self.inputs.push_back(Input::DialFailed { target, error });
    }

    /// Probes whether the peer's last known ports are closed.
    fn look_who_is_home(&mut self, number: u64, peer: Identity) {
        let home = self.book.ways_home(peer);
        let (patience, arrivals) = (self.patience, self.shared.arrivals.clone());
        self.spawn(async move {
            let is_deserted = !home.is_empty() && {
                let asked = join_all(home.iter().map(refuses));
                let refused = timeout(patience, asked).await.unwrap_or_default();
                !refused.is_empty() && refused.into_iter().all(|it| it.unwrap_or(false))
            };
            // Sending fails only after the network has shut down.
            drop(arrivals.send(Arrival::Home { number, is_deserted }));
        });
    }

    /// Handles the result of a port probe. Closed ports fail the dial as refused.
    pub(super) fn on_home(&mut self, number: u64, is_deserted: bool) {
        if !is_deserted {
            return self.go_on(number);
        }
        // Detach the pending attempts. Any that succeed still become links.
        if let Some(Call { target: Some(target), open, .. }) = self.calls.all.remove(&number) {
            for connection in &open {
                self.calls.by_connection.remove(connection);
            }
            self.inputs.push_back(Input::DialFailed { target, error: DialError::Refused });
        }
    }

    pub(super) fn later(&mut self, after: Duration, arrival: Arrival) {
        let arrivals = self.shared.arrivals.clone();
        self.spawn(async move {
            tokio::time::sleep(after).await;
            drop(arrivals.send(arrival));
        });
    }
}

/// Returns whether the port at this address is closed.
async fn refuses(way: &Multiaddr) -> io::Result<bool> {
    let Some(addr) = socket(way) else { return Ok(false) };
    if is_quic(way) {
        // A live listener ignores this datagram, because it is not a QUIC packet.
        return refuses_datagrams(addr, &[0]).await;
    }
    match TcpStream::connect(addr).await {
        Ok(_) => Ok(false),
        Err(error) => Ok(error.kind() == io::ErrorKind::ConnectionRefused),
    }
}

/// Formats a dial error as one line.
fn why(error: &SwarmError) -> String {
    if let SwarmError::Transport(tried) = error {
        let each = tried.iter().map(|(addr, error)| format!("{addr}: {}", root(error)));
        return each.collect::<Vec<_>>().join("; ");
    }
    if let SwarmError::WrongPeerId { obtained, address } = error {
        return format!("{address}: reached a different peer, {obtained}");
    }
    error.to_string()
}

/// Returns the message of the root cause.
fn root(error: &dyn std::error::Error) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}
