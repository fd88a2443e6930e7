//! Implements [`Network`] over a libp2p swarm. Sending and polling never block.
//!
//! Each connection carries one Pogo stream, which the engine sees as a link. Datagrams are sent as
//! priority frames on that stream, and are dropped if there is no link.

mod address_book;
mod advertise;
#[expect(unreachable_code, reason = "`derive(NetworkBehaviour)` also wraps events of the type `!`")]
mod behaviour;
mod bulk_meter;
mod call_streams;
mod dials;
mod events;
mod heartbeats;
mod key_rotation;
mod links;
mod listen;
mod mdns;
mod relay_warnings;
mod relays;
mod startup;
mod streams;
#[cfg(test)]
mod tests;
mod transports;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt,
    path::Path,
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt, StreamExt};
use libp2p::{Multiaddr, Swarm, identity::Keypair, swarm::ConnectionId};
use pogo_core::membership::MembershipError;
use pogo_gossip::{
    driver::{
        self, Counters, Network, Opened, Settings,
        compression::{Compression, FrameBody},
        link::{Encoder, FRAME_HEADER, Link, LinkEvent, Shared},
    },
    engine::{Input, LinkId, Target},
    message::Message,
    peer::PeerId,
    swim::Packet,
};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::{Instant, sleep},
};

pub(crate) use self::listen::has_port;
use self::{
    address_book::AddressBook, advertise::LocalAddresses, behaviour::Behaviour,
    call_streams::CallTransport, dials::Dials, links::HandshakeDone, mdns::MdnsPeers,
    relays::Relays,
};
use crate::{
    LOG,
    address::PeerAddress,
    allow_list::AllowList,
    config::{Libp2pConfig, NAME},
    identity::Identity,
    key::PeerKey,
    wire::{self, Payload, Writer, handshake::SecurityContext},
};

/// An event from one of the node's background tasks or timers.
#[derive(Debug)]
pub(crate) enum TaskEvent {
    /// A link received messages or closed.
    Link(LinkEvent<Payload>),
    /// Bulk data is arriving on a connection.
    BulkData(bulk_meter::Source),
    /// The next heartbeat for a relayed link is due.
    RelayedHeartbeat(LinkId),
    /// A handshake succeeded or failed.
    HandshakeDone(HandshakeDone),
    /// The DNS lookup for a dial finished.
    Found(u64, Result<Vec<Multiaddr>, String>),
    /// The head start of a dial's direct addresses expired, so relays should be tried.
    TryFallbacks(u64),
    /// A dial timed out.
    DialTimeout(u64),
    /// The result of probing a dialled peer's last known ports.
    PortsProbed { number: u64, is_port_closed: bool },
    /// A handshake is taking longer than it would without packet loss.
    Stalled(ConnectionId),
    /// A connection's authentication deadline expired.
    Overdue(ConnectionId),
    /// This relayed link can now be closed in favour of a direct one.
    Replaced(LinkId),
    /// mDNS found no peers in time for this dial.
    Alone(u64),
    /// Redial the unconnected peers found by mDNS.
    RedialDiscovered,
    /// A rejected mDNS peer may be tried again.
    RejectionExpired(Identity),
    /// Reconnect to a relay.
    Relay(usize),
    /// The DNS lookup for a relay finished.
    RelayFound(usize, Result<Vec<Multiaddr>, String>),
    /// Check the allow-list file for changes.
    ReloadAllowList,
    /// Check for peers whose pre-shared key was removed.
    CheckKeys,
    /// Such a peer passed or failed a new handshake.
    Reauthenticated { peer: Identity, has_key: bool },
}

impl From<LinkEvent<Payload>> for TaskEvent {
    fn from(link_event: LinkEvent<Payload>) -> Self {
        Self::Link(link_event)
    }
}

/// The libp2p network layer of one peer.
pub(crate) struct Node {
    swarm: Swarm<Behaviour>,
    key: PeerKey,
    me: Identity,
    security: Arc<SecurityContext>,
    /// Peers that are repeating the handshake, because their pre-shared key was removed.
    reauthenticating: BTreeSet<Identity>,
    allow: Option<AllowList>,
    bootstrap: Vec<PeerAddress>,
    dial_timeout: Duration,
    book: AddressBook,
    places: LocalAddresses,
    dials: Dials,
    discovered: MdnsPeers,
    relays: Relays,
    connections: BTreeMap<ConnectionId, Connection>,
    /// Inbound connections whose peer id is not yet known.
    pending_inbound: BTreeSet<ConnectionId>,
    links: BTreeMap<LinkId, Open>,
    /// The links of each peer, direct ones first.
    by_peer: BTreeMap<Identity, BTreeSet<(bool, LinkId)>>,
    /// Connections to close once their links have been flushed.
    closing: BTreeMap<LinkId, ConnectionId>,
    /// Loopback links, which echo every message back to the engine.
    loopback_links: BTreeSet<LinkId>,
    next_link: u64,
    arrivals: mpsc::UnboundedReceiver<TaskEvent>,
    shared: Shared<TaskEvent>,
    ways: Arc<CallTransport>,
    inputs: VecDeque<Input<Identity>>,
    /// Dial, handshake and timer tasks.
    tasks: JoinSet<()>,
    /// Reader and writer tasks of the links.
    streams: JoinSet<()>,
}

#[derive(Debug)]
struct Connection {
    peer: Identity,
    /// When the connection was established.
    since: Instant,
    /// Whether the handshake is still pending.
    is_new: bool,
    /// Whether the handshake is so slow that dials no longer wait for it.
    is_stalled: bool,
    /// The remote address, without the peer id.
    addr: Multiaddr,
    is_relayed: bool,
}

struct Open {
    link: Link<Writer>,
    compression: Compression,
    /// Whether the engine has sent its first message, which no other may precede.
    has_sent_hello: bool,
    peer: Identity,
    connection: ConnectionId,
    is_relayed: bool,
}

/// Node state that other threads can read.
#[derive(Debug)]
pub(crate) struct Gauges {
    pub(crate) identity: Identity,
    /// The advertised addresses.
    pub(crate) published: watch::Receiver<Vec<Multiaddr>>,
    pub(crate) counters: Arc<Counters>,
    ways: Arc<CallTransport>,
}

impl Network for Node {
    const NAME: &'static str = NAME;
    type Address = Identity;
    type Config = Libp2pConfig;
    type Gauges = Gauges;

    fn listens_on(config: &Libp2pConfig) -> Option<String> {
        let fixed = config.listen.iter().filter(|addr| has_port(addr));
        let fixed: Vec<String> = fixed.map(ToString::to_string).collect();
        (!fixed.is_empty()).then(|| fixed.join(","))
    }

    fn quorum(config: &Libp2pConfig) -> Option<std::num::NonZeroU32> {
        config.quorum
    }

    fn accepts_loss(config: &Libp2pConfig) -> bool {
        pogo_backend::Waiver::Loss.applies(config.accepts_loss)
    }

    fn seed_names(config: &Libp2pConfig) -> Vec<String> {
        let bootstrap = config.bootstrap.iter().map(ToString::to_string);
        bootstrap.chain(config.mdns.then(|| "mDNS".to_owned())).collect()
    }

    fn data(config: &Libp2pConfig) -> Option<(&Path, Duration)> {
        Some((config.data.as_deref()?, config.timing.detection))
    }

    fn preset_window(config: &Libp2pConfig) -> Option<Duration> {
        Some(config.timing.detection)
    }

    fn ways(gauges: &Gauges) -> Option<&dyn driver::CallTransport<Identity>> {
        Some(&*gauges.ways)
    }

    async fn open(
        settings: Settings<Libp2pConfig>,
        me: PeerId,
    ) -> Result<Opened<Self>, MembershipError> {
        Box::pin(startup::open(settings, me)).await
    }

    async fn ready(&mut self) {
        if !self.inputs.is_empty() {
            return;
        }

        tokio::select! {
            // Never `None`, because `self.shared` holds a sender.
            Some(task_event) = self.arrivals.recv() => self.on_task_event(task_event),
            event = self.swarm.select_next_some() => self.on_event(event),
        }
    }

    fn poll(&mut self) -> Option<Input<Identity>> {
        loop {
            if let Some(input) = self.inputs.pop_front() {
                return Some(input);
            }

            if let Ok(task_event) = self.arrivals.try_recv() {
                self.on_task_event(task_event);
            } else {
                let event = self.swarm.select_next_some().now_or_never()?;
                self.on_event(event);
            }
        }
    }

    fn note_death(&self, after: Duration) {
        self.shared.counters.note(|traffic| traffic.detections.take(after));
    }

    fn send_datagram(&self, to: Identity, packet: &Packet<Identity>) {
        let preferred = self.by_peer.get(&to).and_then(BTreeSet::first);
        let link = preferred.and_then(|(_, link)| self.links.get(link));

        let mut frame = Vec::with_capacity(256);
        let is_sent = wire::datagram(packet, &mut frame).is_ok()
            && link.is_some_and(|open| open.link.send_ahead(&frame));

        self.shared.counters.note(|traffic| {
            let count =
                if is_sent { &mut traffic.datagrams_sent } else { &mut traffic.datagrams_unsent };
            *count += 1;
        });
    }

    fn dial(&mut self, target: Target<Identity>) {
        match target {
            Target::Peer(peer) => self.dial_peer(peer),
            Target::Seed(seed) => match self.bootstrap.get(seed).cloned() {
                Some(peer_address) => {
                    let number = self.dials.begin(Some(target));

                    let arrivals = self.shared.arrivals.clone();
                    self.spawn(async move {
                        let found = peer_address.find().await.map_err(|error| error.to_string());
                        // Sending fails only after the network has shut down.
                        drop(arrivals.send(TaskEvent::Found(number, found)));
                    });
                }
                // The seed index after the bootstrap peers represents mDNS.
                None => self.dial_discovered(target),
            },
        }
    }

    fn dial_failed_peer(&mut self, peer: Identity) {
        self.redial(peer);
    }

    fn address_to_save(&self, peer: &Identity) -> Option<String> {
        self.book.best_direct_address(*peer).as_ref().map(ToString::to_string)
    }

    fn dial_former_peer(&mut self, target: Target<Identity>, address: &str) {
        self.dial_saved_address(target, address);
    }

    fn send(&mut self, link: LinkId, message: &Message<Identity>) {
        if self.loopback_links.contains(&link) {
            let message = message.clone();
            return self.inputs.push_back(Input::Received { link, message });
        }
        self.send_to_all(&[link], message);
    }

    fn send_to_all(&mut self, links: &[LinkId], message: &Message<Identity>) {
        let mut frame = Vec::with_capacity(256);
        let encoded = Writer.encode(message, &mut frame);
        let body = FrameBody::new(frame.get(FRAME_HEADER..).unwrap_or_default());

        for link in links {
            let Some(open) = self.links.get_mut(link) else { continue };
            open.has_sent_hello = true;

            let body = body.bytes(open.compression.applies_to(message));
            let sent = open
                .link
                .send_by(message, |_, out| encoded.and_then(|()| wire::encoded(body, out)));

            if let Err(error) = sent {
                tracing::warn!(target: LOG, link = link.0, %error, "closed a peer connection after a send error");
                self.shared.counters.note(|traffic| traffic.overflows += 1);
                self.on_link_failed(*link);
            }
        }
    }

    fn close(&mut self, link: LinkId) {
        self.loopback_links.remove(&link);
        if let Some(open) = self.take(link) {
            // Close the connection later, when the link's reader finishes.
            self.closing.insert(link, open.connection);
        }
    }

    async fn shut_down(mut self, within: Duration) {
        self.tasks.shutdown().await;
        self.links.clear();

        let Self { mut swarm, mut streams, .. } = self;
        let streams_closed = async { while streams.join_next().await.is_some() {} };
        let drive_swarm = async {
            loop {
                swarm.select_next_some().await;
            }
        };

        // Data for peers that do not read in time is discarded.
        tokio::select! {
            () = streams_closed => {}
            () = drive_swarm => {}
            () = sleep(within) => {}
        }
    }
}

impl Node {
    fn on_task_event(&mut self, task_event: TaskEvent) {
        match task_event {
            TaskEvent::Link(link_event) => self.on_link(link_event),
            TaskEvent::BulkData(source) => self.on_bulk_data(source),
            TaskEvent::RelayedHeartbeat(link) => self.keep_relayed_link_alive(link),
            TaskEvent::HandshakeDone(outcome) => self.on_handshake_done(outcome),

            TaskEvent::Found(number, found) => self.on_found(number, found),
            TaskEvent::TryFallbacks(number) => self.try_fallbacks(number),
            TaskEvent::DialTimeout(number) => self.on_dial_timeout(number),
            TaskEvent::PortsProbed { number, is_port_closed } => {
                self.on_ports_probed(number, is_port_closed);
            }

            TaskEvent::Stalled(connection) => self.on_stalled(connection),
            TaskEvent::Overdue(connection) => self.on_overdue(connection),
            TaskEvent::Replaced(link) => self.on_replaced(link),

            TaskEvent::Alone(number) => self.on_alone(number),
            TaskEvent::RedialDiscovered => self.redial_discovered(),
            TaskEvent::RejectionExpired(peer) => self.on_rejection_expired(peer),

            TaskEvent::Relay(relay) => self.find_relay(relay),
            TaskEvent::RelayFound(relay, found) => self.dial_relay(relay, found),

            TaskEvent::ReloadAllowList => self.enforce_allow_list(),
            TaskEvent::CheckKeys => self.check_keys(),
            TaskEvent::Reauthenticated { peer, has_key } => self.on_reauthenticated(peer, has_key),
        }
    }

    fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        while self.tasks.try_join_next().is_some() {}
        self.tasks.spawn(task);
    }

    fn is_linked(&self, peer: Identity) -> bool {
        self.by_peer.contains_key(&peer)
    }

    /// Removes a link from the link tables.
    fn take(&mut self, link: LinkId) -> Option<Open> {
        let open = self.links.remove(&link)?;

        if let Some(links) = self.by_peer.get_mut(&open.peer) {
            links.remove(&(open.is_relayed, link));
            if links.is_empty() {
                self.by_peer.remove(&open.peer);
            }
        }

        self.count_links();
        Some(open)
    }

    /// Removes a failed link and reports it to the engine once.
    fn on_link_failed(&mut self, link: LinkId) {
        if let Some(mut open) = self.take(link) {
            open.link.forget();
            self.swarm.close_connection(open.connection);
            self.inputs.push_back(Input::LinkDown(link));
        }
    }

    fn count_links(&self) {
        let links = self.links.len() as u64;
        self.shared.counters.note(|traffic| traffic.links = links);
        self.ways.trust(self.by_peer.keys().copied());
    }

    const fn keypair(&self) -> &Keypair {
        &self.key.keypair
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("me", &self.me).finish_non_exhaustive()
    }
}
