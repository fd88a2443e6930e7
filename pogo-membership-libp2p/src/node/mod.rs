//! The swarm as the engine's driver sees it: inputs come out, outputs go in, nothing waits but
//! [`Network::ready`].
//!
//! A connection has one stream of Pogo's protocol, and that is one link. Datagrams go over it as well,
//! ahead of what else waits, and are lost where there is none.

mod behaviour;
mod book;
mod calls;
mod events;
mod meeting;
mod nearby;
mod open;
mod places;
mod relays;
mod streams;
#[cfg(test)]
mod tests;
mod ways;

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
        link::{Link, LinkEvent, Shared},
    },
    engine::{Input, LinkId, Target},
    message::Message,
    peer::PeerId,
    swim::Packet,
};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::sleep,
};

pub(crate) use self::open::has_port;
use self::{
    behaviour::Behaviour, book::Book, calls::Calls, meeting::Greeted, nearby::Nearby,
    places::Places, relays::Relays, ways::CallTransport,
};
use crate::{
    LOG,
    address::Spot,
    allow::AllowList,
    config::{Libp2pConfig, NAME},
    identity::Identity,
    key::PeerKey,
    wire::{self, Said, Writer, hello::Realm},
};

/// What the tasks of a node tell it.
#[derive(Debug)]
pub(crate) enum Arrival {
    /// News of a link.
    Link(LinkEvent<Said>),
    /// Both ends of a stream have greeted each other, or parted.
    Greeted(Greeted),
    /// A name was looked up for a dial.
    Found(u64, Result<Vec<Multiaddr>, String>),
    /// A dial of a peer behind NAT has found no direct way at once.
    Hurry(u64),
    /// A dial has taken long.
    Late(u64),
    /// Whether nobody is left where a dialled peer was.
    Home { number: u64, is_deserted: bool },
    /// A connection has had the time that a greeting takes where nothing is lost.
    Stalled(ConnectionId),
    /// A connection has not said in time that it belongs here.
    Overdue(ConnectionId),
    /// There was time enough for a direct link to take the place of this one.
    Replaced(LinkId),
    /// Nobody was found on the local network for this dial.
    Alone(u64),
    /// Those found on the local network are to be tried again.
    LookNearby,
    /// Somebody on the local network may belong here by now.
    Forgiven(Identity),
    /// A relay is to be tried again.
    Relay(usize),
    /// The name of a relay was looked up.
    RelayFound(usize, Vec<Multiaddr>),
    /// The allow-list may have changed.
    Review,
}

impl From<LinkEvent<Said>> for Arrival {
    fn from(news: LinkEvent<Said>) -> Self {
        Self::Link(news)
    }
}

/// A member on libp2p.
pub(crate) struct Node {
    swarm: Swarm<Behaviour>,
    key: PeerKey,
    me: Identity,
    realm: Arc<Realm>,
    allow: Option<AllowList>,
    bootstrap: Vec<Spot>,
    patience: Duration,
    book: Book,
    places: Places,
    calls: Calls,
    nearby: Nearby,
    relays: Relays,
    connections: BTreeMap<ConnectionId, Connection>,
    /// Connections of which it is not known yet from whom they are.
    knocking: BTreeSet<ConnectionId>,
    links: BTreeMap<LinkId, Open>,
    /// The links of each peer, direct ones first.
    by_peer: BTreeMap<Identity, BTreeSet<(bool, LinkId)>>,
    /// Connections whose links are to say their last words.
    closing: BTreeMap<LinkId, ConnectionId>,
    /// Links to this very peer: what is said over them comes back.
    mirrors: BTreeSet<LinkId>,
    next_link: u64,
    arrivals: mpsc::UnboundedReceiver<Arrival>,
    shared: Shared<Arrival>,
    ways: Arc<CallTransport>,
    inputs: VecDeque<Input<Identity>>,
    /// Dials, greetings, and what waits for its time.
    tasks: JoinSet<()>,
    /// Readers and writers.
    streams: JoinSet<()>,
}

#[derive(Debug)]
struct Connection {
    peer: Identity,
    /// Whether it may still become a link.
    is_new: bool,
    /// Whether its greeting takes so long that no dial of its peer waits for it.
    is_stalled: bool,
    /// Where the other end is, without its id.
    addr: Multiaddr,
    is_relayed: bool,
}

struct Open {
    link: Link<Writer>,
    peer: Identity,
    connection: ConnectionId,
    is_relayed: bool,
}

/// What can be read of it from other threads.
#[derive(Debug)]
pub(crate) struct Gauges {
    pub(crate) identity: Identity,
    /// The addresses that it gives to the others.
    pub(crate) told: watch::Receiver<Vec<Multiaddr>>,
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

    fn data(config: &Libp2pConfig) -> Option<(&Path, Duration)> {
        Some((config.data.as_deref()?, config.timing.detection))
    }

    fn ways(gauges: &Gauges) -> Option<&dyn driver::CallTransport<Identity>> {
        Some(&*gauges.ways)
    }

    async fn open(
        settings: Settings<Libp2pConfig>,
        me: PeerId,
    ) -> Result<Opened<Self>, MembershipError> {
        Box::pin(open::open(settings, me)).await
    }

    async fn ready(&mut self) {
        if !self.inputs.is_empty() {
            return;
        }
        tokio::select! {
            // Never `None`: one sender is kept here.
            Some(arrival) = self.arrivals.recv() => self.arrived(arrival),
            event = self.swarm.select_next_some() => self.on_event(event),
        }
    }

    fn poll(&mut self) -> Option<Input<Identity>> {
        loop {
            if let Some(input) = self.inputs.pop_front() {
                return Some(input);
            }
            if let Ok(arrival) = self.arrivals.try_recv() {
                self.arrived(arrival);
            } else if let Some(event) = self.swarm.select_next_some().now_or_never() {
                self.on_event(event);
            } else {
                return None;
            }
        }
    }

    fn note_death(&self, after: Duration) {
        self.shared.counters.note(|it| it.detections.take(after));
    }

    fn send_datagram(&self, to: Identity, packet: &Packet<Identity>) {
        let link = self.by_peer.get(&to).and_then(BTreeSet::first);
        let link = link.and_then(|(_, link)| self.links.get(link));
        let mut frame = Vec::with_capacity(256);
        let sent = wire::datagram(packet, &mut frame).is_ok()
            && link.is_some_and(|open| open.link.send_ahead(&frame));
        self.shared.counters.note(|it| {
            let count = if sent { &mut it.datagrams_sent } else { &mut it.datagrams_unsent };
            *count += 1;
        });
    }

    fn dial(&mut self, target: Target<Identity>) {
        match target {
            Target::Peer(peer) => self.dial_peer(peer),
            Target::Seed(seed) => match self.bootstrap.get(seed).cloned() {
                Some(spot) => {
                    let number = self.calls.begin(Some(target));
                    let arrivals = self.shared.arrivals.clone();
                    self.spawn(async move {
                        let found = spot.find().await.map_err(|error| error.to_string());
                        // Nobody listens any more where that fails.
                        drop(arrivals.send(Arrival::Found(number, found)));
                    });
                }
                // Behind the last of them is the local network.
                None => self.dial_nearby(target),
            },
        }
    }

    fn send(&mut self, link: LinkId, message: &Message<Identity>) {
        if self.mirrors.contains(&link) {
            let message = message.clone();
            return self.inputs.push_back(Input::Received { link, message });
        }
        let Some(open) = self.links.get_mut(&link) else { return };
        if let Err(error) = open.link.send(message) {
            tracing::warn!(target: LOG, link = link.0, %error, "closed a link to a peer");
            self.shared.counters.note(|it| it.overflows += 1);
            self.broke(link);
        }
    }

    fn close(&mut self, link: LinkId) {
        self.mirrors.remove(&link);
        if let Some(open) = self.take(link) {
            // Its reader tells when all is said.
            self.closing.insert(link, open.connection);
        }
    }

    async fn shut_down(mut self, within: Duration) {
        self.tasks.shutdown().await;
        self.links.clear();
        let Self { mut swarm, mut streams, .. } = self;
        let closed = async { while streams.join_next().await.is_some() {} };
        let goes_on = async {
            loop {
                swarm.select_next_some().await;
            }
        };
        // Who does not read what is sent to it does not get it.
        tokio::select! {
            () = closed => {}
            () = goes_on => {}
            () = sleep(within) => {}
        }
    }
}

impl Node {
    fn arrived(&mut self, arrival: Arrival) {
        match arrival {
            Arrival::Link(news) => self.on_link(news),
            Arrival::Greeted(greeted) => self.on_greeted(greeted),
            Arrival::Found(number, found) => self.on_found(number, found),
            Arrival::Hurry(number) => self.on_hurry(number),
            Arrival::Late(number) => self.on_late(number),
            Arrival::Home { number, is_deserted } => self.on_home(number, is_deserted),
            Arrival::Stalled(connection) => self.on_stalled(connection),
            Arrival::Overdue(connection) => self.on_overdue(connection),
            Arrival::Replaced(link) => self.on_replaced(link),
            Arrival::Alone(number) => self.on_alone(number),
            Arrival::LookNearby => self.look_nearby(),
            Arrival::Forgiven(peer) => self.on_forgiven(peer),
            Arrival::Relay(relay) => self.find_relay(relay),
            Arrival::RelayFound(relay, found) => self.dial_relay(relay, found),
            Arrival::Review => self.review(),
        }
    }

    fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        while self.tasks.try_join_next().is_some() {}
        self.tasks.spawn(task);
    }

    fn is_linked(&self, peer: Identity) -> bool {
        self.by_peer.contains_key(&peer)
    }

    /// Takes a link out.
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

    /// Reports the end of a link that was not closed here, once.
    fn broke(&mut self, link: LinkId) {
        if let Some(mut open) = self.take(link) {
            open.link.forget();
            self.swarm.close_connection(open.connection);
            self.inputs.push_back(Input::LinkDown(link));
        }
    }

    fn count_links(&self) {
        let links = self.links.len() as u64;
        self.shared.counters.note(|it| it.links = links);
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
