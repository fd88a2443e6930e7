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
use tokio::{
    net::TcpStream,
    time::{Instant, timeout},
};

use super::{Node, TaskEvent, transports::is_other_user};
use crate::{
    LOG,
    address::{is_quic, socket},
    identity::Identity,
};

/// Delay and retry limit for postponing a dial while an inbound connection may be from the same
/// peer.
const INBOUND_WAIT: Duration = Duration::from_millis(100);
const MAX_POSTPONEMENTS: u32 = 5;

/// Head start of direct addresses over relays. It is short because they usually fail behind NAT.
const HEAD_START: Duration = Duration::from_millis(250);

/// Minimum interval between speculative QUIC dials of failed peers. An unanswered QUIC handshake
/// sends about 10 kB.
const QUIC_REDIAL_INTERVAL: Duration = Duration::from_secs(60);

/// One dial, requested by the engine or triggered by mDNS.
#[derive(Debug, Default)]
pub(super) struct Dial {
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
    is_probed: bool,
    /// The dialled address, if it is that of a former peer.
    saved: Option<Multiaddr>,
    /// Number of times the dial was postponed.
    waited: u32,
}

/// All dials under way.
#[derive(Debug, Default)]
pub(super) struct Dials {
    all: BTreeMap<u64, Dial>,
    by_connection: BTreeMap<ConnectionId, u64>,
    last: u64,
    /// When a failed peer was last dialled over QUIC speculatively.
    last_quic_redial: Option<Instant>,
}

impl Dials {
    pub(super) fn begin(&mut self, target: Option<Target<Identity>>) -> u64 {
        self.last += 1;
        self.all.insert(self.last, Dial { target, ..Dial::default() });
        self.last
    }

    /// Records that a dialled connection authenticated. Returns the target to report to the engine.
    pub(super) fn answer(
        &mut self,
        connection: ConnectionId,
        peer: Identity,
    ) -> Option<Target<Identity>> {
        let number = self.by_connection.remove(&connection)?;
        let dial = self.all.get_mut(&number)?;
        dial.open.remove(&connection);

        // A seed can lead to several peers, so its result must also cover the other attempts.
        if matches!(dial.target, Some(Target::Seed(_))) && !dial.is_done() {
            dial.answered = true;
            return Some(Target::Peer(peer));
        }

        let dial = self.all.remove(&number)?;
        for connection in &dial.open {
            self.by_connection.remove(connection);
        }
        dial.target
    }

    /// Makes a dial wait for an existing connection that is still in its handshake.
    fn wait_for(&mut self, number: u64, connection: ConnectionId) {
        if let (Some(dial), Entry::Vacant(entry)) =
            (self.all.get_mut(&number), self.by_connection.entry(connection))
        {
            entry.insert(number);
            dial.open.insert(connection);
        }
    }

    /// Records that the dial's peers are already connected.
    pub(super) fn note_answered(&mut self, number: u64) {
        if let Some(dial) = self.all.get_mut(&number) {
            dial.answered = true;
        }
    }

    /// Records that the dial found only this member.
    pub(super) fn note_self(&mut self, number: u64) {
        if let Some(dial) = self.all.get_mut(&number) {
            dial.is_self = true;
        }
    }

    fn attempt(&mut self, connection: ConnectionId) -> Option<(u64, &mut Dial)> {
        let number = self.by_connection.remove(&connection)?;
        let dial = self.all.get_mut(&number)?;
        dial.open.remove(&connection);
        Some((number, dial))
    }
}

impl Dial {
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
        let number = self.dials.begin(Some(Target::Peer(peer)));
        self.dial_advertised(number, peer, true);
    }

    /// Dials a failed peer cheaply. Does not probe its ports, and rarely tries QUIC unless that
    /// seems to be the only route.
    pub(super) fn redial(&mut self, peer: Identity) {
        let (direct, relayed) = self.book.addrs(peer);
        let needs_quic =
            relayed.is_empty() && (self.book.last_used_quic(peer) || direct.iter().all(is_quic));

        let is_quic_due =
            self.dials.last_quic_redial.is_none_or(|at| at.elapsed() >= QUIC_REDIAL_INTERVAL);
        if is_quic_due && !needs_quic {
            self.dials.last_quic_redial = Some(Instant::now());
        }

        let number = self.dials.begin(Some(Target::Peer(peer)));
        if let Some(dial) = self.dials.all.get_mut(&number) {
            dial.is_probed = true;
        }
        self.dial_advertised(number, peer, needs_quic || is_quic_due);
    }

    fn dial_advertised(&mut self, number: u64, peer: Identity, with_quic: bool) {
        let (direct, relayed) = self.book.addrs(peer);
        let direct = direct.into_iter().filter(|addr| with_quic || !is_quic(addr));
        let (quic, tcp): (Vec<_>, Vec<_>) = direct.partition(is_quic);

        // A QUIC dial of a closed port only times out.
        if tcp.is_empty() && !quic.is_empty() {
            self.probe_ports(number, peer);
        }

        if !relayed.is_empty() {
            self.schedule(HEAD_START, TaskEvent::TryFallbacks(number));
        }
        if let Some(dial) = self.dials.all.get_mut(&number) {
            dial.others =
                [tcp, quic, relayed].into_iter().filter(|group| !group.is_empty()).collect();
        }

        // The peer may have connected to us first.
        let handshaking = self
            .connections
            .iter()
            .find(|(_, remote)| remote.is_new && !remote.is_stalled && remote.peer == peer);
        if let Some(connection) = handshaking.map(|(connection, _)| *connection) {
            self.dials.wait_for(number, connection);
        }

        self.advance_dial(number);
    }

    /// Dials all remaining fallback addresses concurrently.
    pub(super) fn try_fallbacks(&mut self, number: u64) {
        let Some(dial) = self.dials.all.get_mut(&number) else { return };
        let Some(Target::Peer(peer)) = dial.target else { return };

        for addrs in std::mem::take(&mut dial.others) {
            self.try_peer(number, peer, addrs);
        }
        self.advance_dial(number);
    }

    /// Dials the given addresses of `peer` concurrently.
    pub(super) fn try_peer(&mut self, number: u64, peer: Identity, addrs: Vec<Multiaddr>) {
        let opts = DialOpts::peer_id(peer.node()).condition(PeerCondition::Always);

        // TCP needs a new source port, because a stalled connection may still occupy the old one.
        // For QUIC, a new port would be a new endpoint with megabytes of buffers.
        let opts = if addrs.iter().all(is_quic) {
            opts.addresses(addrs)
        } else {
            opts.addresses(addrs).allocate_new_port()
        };

        self.try_dial(number, opts.build());
    }

    /// Dials addresses whose peer ids are unknown.
    pub(super) fn dial_addresses(&mut self, number: u64, addrs: Vec<Multiaddr>) {
        let in_use: BTreeSet<&Multiaddr> =
            self.connections.values().map(|remote| &remote.addr).collect();
        let (connected, unconnected): (Vec<_>, Vec<_>) =
            addrs.into_iter().partition(|addr| in_use.contains(addr));
        if let Some(dial) = self.dials.all.get_mut(&number) {
            dial.answered |= !connected.is_empty();
        }

        for addr in unconnected {
            self.try_dial(number, DialOpts::unknown_peer_id().address(addr).build());
        }
        self.advance_dial(number);
    }

    /// Dials the address of a former peer. Its peer id is not checked, because a peer without a key
    /// file gets a new one when it restarts. The handshake still enforces access control.
    pub(super) fn dial_saved_address(&mut self, target: Target<Identity>, address: &str) {
        let Ok(addr) = address.parse::<Multiaddr>() else {
            let error = DialError::Rejected(format!("{address:?} is not a multiaddress"));
            return self.inputs.push_back(Input::DialFailed { target, error });
        };

        let number = self.dials.begin(Some(target));
        if let Some(dial) = self.dials.all.get_mut(&number) {
            dial.saved = Some(addr.clone());
            dial.is_probed = is_quic(&addr);
        }

        let opts = DialOpts::unknown_peer_id().address(addr.clone());
        if is_quic(&addr) {
            // A QUIC dial of a closed port only times out.
            self.probe_addresses(number, vec![addr]);
            self.try_dial(number, opts.build());
        } else {
            // A seed dial of the same address may be using the listen port.
            self.try_dial(number, opts.allocate_new_port().build());
        }

        self.advance_dial(number);
    }

    fn try_dial(&mut self, number: u64, opts: DialOpts) {
        let connection = opts.connection_id();
        let Some(dial) = self.dials.all.get_mut(&number) else { return };
        dial.open.insert(connection);
        self.dials.by_connection.insert(connection, number);

        if let Err(error) = self.swarm.dial(opts) {
            self.note_miss(connection, &error);
        }
        self.schedule(self.dial_timeout, TaskEvent::DialTimeout(number));
    }

    /// Handles a failed connection attempt.
    pub(super) fn on_dial_error(&mut self, connection: ConnectionId, error: &SwarmError) {
        if let Some(number) = self.note_miss(connection, error) {
            self.advance_dial(number);
        }
    }

    fn note_miss(&mut self, connection: ConnectionId, error: &SwarmError) -> Option<u64> {
        let (number, dial) = self.dials.attempt(connection)?;

        // The swarm filters out its own addresses, so a self-dial can fail with `NoAddresses`.
        let is_self = matches!(error, SwarmError::LocalPeerId { .. } | SwarmError::NoAddresses);
        if is_self && matches!(dial.target, Some(Target::Seed(_))) {
            dial.is_self = true;
        } else if is_other_user(error) {
            dial.miss(DialError::Rejected(why(error)));
        } else {
            dial.miss(DialError::Unreachable(why(error)));
        }

        if let SwarmError::LocalPeerId { address } = error {
            self.warn_of_duplicate_key(address);
        }
        Some(number)
    }

    /// Handles a connection that closed or failed its handshake.
    pub(super) fn on_no_link(&mut self, connection: ConnectionId, error: DialError) {
        self.on_relay_handshake_failed(connection, &error);
        let Some((number, dial)) = self.dials.attempt(connection) else { return };

        // The seed index after the bootstrap peers represents mDNS.
        let is_discovered = dial.saved.is_none()
            && matches!(dial.target, Some(Target::Seed(seed)) if seed >= self.bootstrap.len());
        if is_discovered && let DialError::Rejected(why) = &error {
            // Other clusters may share the local network, and must not make this join fail.
            tracing::warn!(target: LOG, %why, "ignoring a peer found by mDNS: the handshake was rejected");
            dial.is_self = true;
        } else {
            dial.miss(error);
        }

        self.advance_dial(number);
    }

    /// Handles a failed DNS lookup.
    pub(super) fn on_lookup_failed(&mut self, number: u64, error: DialError) {
        if let Some(dial) = self.dials.all.get_mut(&number) {
            dial.miss(error);
            self.advance_dial(number);
        }
    }

    /// Times out the dial's pending attempts. One that connects later still becomes a link.
    pub(super) fn on_dial_timeout(&mut self, number: u64) {
        let Some(dial) = self.dials.all.get_mut(&number) else { return };

        // An established connection is in its handshake, which has its own timeouts.
        let established = &self.connections;
        let late: Vec<ConnectionId> = dial
            .open
            .iter()
            .filter(|attempt| !established.contains_key(attempt))
            .copied()
            .collect();
        for connection in &late {
            dial.open.remove(connection);
            self.dials.by_connection.remove(connection);
        }

        if !late.is_empty() {
            // A probe of a former peer would only time out too.
            dial.is_probed |= dial.saved.is_some();
            let within = self.dial_timeout.as_millis();
            dial.miss(DialError::Unreachable(format!("no answer within {within} ms")));
        }

        self.advance_dial(number);
    }

    /// Fails a dial whose handshake stalled, for example during a partition, so that the engine
    /// retries without waiting for the handshake timeout. The handshake may still complete and
    /// become a link.
    pub(super) fn on_stalled(&mut self, connection: ConnectionId) {
        let Some(remote) = self.connections.get_mut(&connection).filter(|remote| remote.is_new)
        else {
            return;
        };
        remote.is_stalled = true;

        let number = self.dials.by_connection.get(&connection);
        let dial = number.and_then(|number| self.dials.all.get(number));
        if dial.is_some_and(|dial| matches!(dial.target, Some(Target::Peer(_)))) {
            let why = format!("{}: the handshake stalled", remote.addr);
            self.on_no_link(connection, DialError::Unreachable(why));
        }
    }

    /// Tries the next fallback addresses, or reports the dial's result to the engine.
    pub(super) fn advance_dial(&mut self, number: u64) {
        let Some(dial) = self.dials.all.get_mut(&number) else { return };
        if !dial.open.is_empty() {
            return;
        }

        if let Some(Target::Peer(peer)) = dial.target {
            // The peer with the lower id dials first, which can be slow if many peers join at once.
            let may_be_inbound = self.me > peer && !self.pending_inbound.is_empty();
            if may_be_inbound && !self.book.has_met(peer) && dial.waited < MAX_POSTPONEMENTS {
                dial.waited += 1;
                // This event only resumes the dial, because it reports no closed port.
                let resume = TaskEvent::PortsProbed { number, is_port_closed: false };
                return self.schedule(INBOUND_WAIT, resume);
            }
            if dial.waited > 0 && self.by_peer.contains_key(&peer) {
                dial.others.clear();
                dial.answered = true;
            }

            // Closed ports prove that the peer has exited, which makes the fallbacks unnecessary.
            if dial.missed.is_some() && !std::mem::replace(&mut dial.is_probed, true) {
                return self.probe_ports(number, peer);
            }

            if let Some(addrs) = dial.others.pop_front() {
                return self.try_peer(number, peer, addrs);
            }
        }

        // A refusal by a former peer shortens the wait of a restarted member.
        if let Some(Dial {
            saved: Some(addr),
            missed: Some(DialError::Unreachable(_)),
            is_probed,
            ..
        }) = self.dials.all.get_mut(&number)
            && !std::mem::replace(is_probed, true)
        {
            let addrs = vec![addr.clone()];
            return self.probe_addresses(number, addrs);
        }

        let Some(Dial { target: Some(target), answered, is_self, missed, .. }) =
            self.dials.all.remove(&number)
        else {
            return;
        };

        let error = match missed {
            Some(error) => error,
            None if answered => DialError::Met,
            None if is_self => return self.open_loopback_link(target),
            None => DialError::Unreachable("no address is known for this peer yet".to_owned()),
        };
        self.inputs.push_back(Input::DialFailed { target, error });
    }

    /// Probes whether the peer's last known ports are closed.
    fn probe_ports(&mut self, number: u64, peer: Identity) {
        self.probe_addresses(number, self.book.observed_addresses(peer));
    }

    /// Probes whether the ports at all of `addrs` are closed.
    fn probe_addresses(&mut self, number: u64, addrs: Vec<Multiaddr>) {
        let dial_timeout = self.dial_timeout;
        let arrivals = self.shared.arrivals.clone();

        self.spawn(async move {
            let is_port_closed = !addrs.is_empty() && {
                let probes = join_all(addrs.iter().map(refuses));
                // A timeout leaves no results, and must not count as a refusal.
                let results = timeout(dial_timeout, probes).await.unwrap_or_default();
                !results.is_empty() && results.into_iter().all(|refused| refused.unwrap_or(false))
            };

            // Sending fails only after the network has shut down.
            drop(arrivals.send(TaskEvent::PortsProbed { number, is_port_closed }));
        });
    }

    /// Handles the result of a port probe. Closed ports fail the dial as refused.
    pub(super) fn on_ports_probed(&mut self, number: u64, is_port_closed: bool) {
        if !is_port_closed {
            return self.advance_dial(number);
        }

        // Detach the pending attempts. Any that succeed still become links.
        if let Some(Dial { target: Some(target), open, .. }) = self.dials.all.remove(&number) {
            for connection in &open {
                self.dials.by_connection.remove(connection);
            }
            self.inputs.push_back(Input::DialFailed { target, error: DialError::Refused });
        }
    }

    pub(super) fn schedule(&mut self, after: Duration, task_event: TaskEvent) {
        let arrivals = self.shared.arrivals.clone();
        self.spawn(async move {
            tokio::time::sleep(after).await;
            drop(arrivals.send(task_event));
        });
    }
}

/// Returns whether the port at this address is closed.
async fn refuses(multiaddr: &Multiaddr) -> io::Result<bool> {
    let Some(addr) = socket(multiaddr) else { return Ok(false) };

    if is_quic(multiaddr) {
        // A live listener ignores this datagram, because it is not a QUIC packet.
        return refuses_datagrams(addr, &[0]).await;
    }

    match TcpStream::connect(addr).await {
        Ok(_) => Ok(false),
        Err(error) => Ok(error.kind() == io::ErrorKind::ConnectionRefused),
    }
}

/// Formats a dial error as one line.
pub(super) fn why(error: &SwarmError) -> String {
    if let SwarmError::Transport(tried) = error {
        let failures = tried.iter().map(|(addr, error)| format!("{addr}: {}", root(error)));
        return failures.collect::<Vec<_>>().join("; ");
    }

    if let SwarmError::WrongPeerId { obtained, address } = error {
        return format!("{address}: reached a different peer, {obtained}");
    }

    error.to_string()
}

/// Returns the message of the root cause.
pub(super) fn root(error: &dyn std::error::Error) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}
