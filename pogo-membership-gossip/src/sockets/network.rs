//! Implements [`Network`] over UDP and TCP sockets. Sending and polling never block.

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    net::{IpAddr, SocketAddr},
    path::Path,
    pin::pin,
    sync::Arc,
    time::Duration,
};

use pogo_backend::{Waiver, random};
use pogo_core::{
    codec::{self, Refusal},
    membership::{MembershipError, MissingProof},
};
use pogo_net::{
    local_user::NotAdmitted,
    stream::{Authenticated, SecureStream},
    wire::{MAX_DATAGRAM, SecurityContext},
};
use tokio::{
    net::UdpSocket,
    sync::mpsc,
    task::{AbortHandle, JoinSet},
    time::timeout,
};

use super::{
    address_watcher::AddressWatcher,
    bind::{Bound, DNS_TIMEOUT},
    call_streams::CallTransport,
    connections::{Listener, SeedDial, dial, dial_peer},
    lifelines::{self, Lifelines},
    startup::{Gauges, open},
};
use crate::{
    LOG,
    address::HostPort,
    config::{GossipConfig, NAME},
    driver::{
        self, Counters, Network, Opened, Settings,
        compression::{Compression, FrameBody},
        link::{Link, LinkEvent, SendError, Shared},
    },
    engine::{DialError, Input, LinkId, Target},
    message::Message,
    peer::PeerId,
    swim::Packet,
    wire::{Decoder, Encoder},
};

/// Maximum number of consecutive invalid datagrams to read before yielding to other work.
const REFUSED_IN_A_ROW: usize = 64;

/// An event from one of the network's background tasks.
#[derive(Debug)]
pub(super) enum TaskEvent {
    /// A connection was established and authenticated.
    Connected { dialled: Option<Target>, stream: Box<Authenticated> },
    /// A connection attempt failed.
    DialFailed { target: Target, error: DialError },
    /// A link received messages or closed.
    Link(LinkEvent<Message>),
    /// `peer` offers a lifeline.
    Lifeline { peer: PeerId, stream: Box<SecureStream> },
    /// A lifeline has proved that the process of this peer has ended.
    ProvedDead(PeerId),
    /// The advertised address changed.
    Moved(SocketAddr),
}

impl TaskEvent {
    fn connected(dialled: Target, stream: Authenticated) -> Self {
        Self::Connected { dialled: Some(dialled), stream: Box::new(stream) }
    }
}

impl From<LinkEvent<Message>> for TaskEvent {
    fn from(news: LinkEvent<Message>) -> Self {
        Self::Link(news)
    }
}

/// Timeouts for establishing a connection.
#[derive(Debug, Clone, Copy)]
pub(super) struct Timeouts {
    /// TCP connect timeout.
    pub(super) connect: Duration,
    /// Handshake timeout.
    pub(super) handshake: Duration,
}

/// All sockets of one peer.
#[derive(Debug)]
pub(crate) struct Sockets {
    udp: UdpSocket,
    /// The address of the UDP socket.
    local: SocketAddr,
    security: Arc<SecurityContext>,
    seeds: Vec<HostPort>,
    time_limit: Timeouts,
    links: BTreeMap<LinkId, (Link<Encoder>, Compression)>,
    /// Remote addresses of outbound links.
    dialled: BTreeMap<LinkId, SocketAddr>,
    next_link: u64,
    arrivals: mpsc::UnboundedReceiver<TaskEvent>,
    shared: Shared<TaskEvent>,
    inputs: VecDeque<Input>,
    /// Receive buffer, one byte larger than the limit so that oversized datagrams are detected.
    datagram: Box<[u8; MAX_DATAGRAM + 1]>,
    /// The accept loop, dial tasks and address watcher.
    calls: JoinSet<()>,
    /// The last dial of each seed.
    seed_dials: BTreeMap<usize, AbortHandle>,
    /// Reader and writer tasks of the links.
    streams: JoinSet<()>,
    /// `None` if this process offers no proof of its death.
    pub(super) lifelines: Option<Lifelines>,
}

impl Network for Sockets {
    const NAME: &'static str = NAME;
    type Address = SocketAddr;
    type Config = GossipConfig;
    type Gauges = Gauges;

    fn listens_on(config: &GossipConfig) -> Option<String> {
        (config.bind.port() != 0).then(|| config.bind.to_string())
    }

    fn quorum(config: &GossipConfig) -> Option<std::num::NonZeroU32> {
        config.quorum
    }

    fn accepts_loss(config: &GossipConfig) -> bool {
        Waiver::Loss.applies(config.accepts_loss)
    }

    fn seed_names(config: &GossipConfig) -> Vec<String> {
        config.seeds.iter().map(ToString::to_string).collect()
    }

    fn data(config: &GossipConfig) -> Option<(&Path, Duration)> {
        Some((config.data.as_deref()?, config.timing.detection))
    }

    fn preset_window(config: &GossipConfig) -> Option<Duration> {
        Some(config.timing.detection)
    }

    fn ways(gauges: &Gauges) -> Option<&dyn driver::CallTransport<SocketAddr>> {
        Some(&*gauges.ways)
    }

    async fn open(
        settings: Settings<GossipConfig>,
        me: PeerId,
    ) -> Result<Opened<Self>, MembershipError> {
        open(settings, me).await
    }

    async fn ready(&mut self) {
        if !self.inputs.is_empty() {
            return;
        }
        tokio::select! {
            // Never `None`, because `self.shared` holds a sender.
            Some(task_event) = self.arrivals.recv() => self.on_task_event(task_event),
            // Any error is reported by the next read.
            _ = self.udp.readable() => {}
        }
    }

    fn poll(&mut self) -> Option<Input> {
        loop {
            if let Some(input) = self.inputs.pop_front() {
                return Some(input);
            }
            match self.arrivals.try_recv() {
                Ok(task_event) => self.on_task_event(task_event),
                Err(_) => return self.receive(),
            }
        }
    }

    fn note_death(&self, after: Duration) {
        self.shared.counters.note(|it| it.detections.take(after));
    }

    fn send_datagram(&self, to: SocketAddr, packet: &Packet) {
        // Another user may have taken the port of a former peer.
        if let Err(NotAdmitted::OtherUser) = self.security.users().check_udp(self.local, to) {
            return self.shared.counters.note(|it| it.datagrams_unsent += 1);
        }

        let sent = random()
            .and_then(|nonce| self.security.seal_datagram(packet, &nonce).map_err(io::Error::other))
            .and_then(|datagram| self.udp.try_send_to(&datagram, self.route(to)));
        self.shared.counters.note(|it| match sent {
            Ok(length) => {
                it.datagrams_sent += 1;
                it.bytes_sent += length as u64;
            }
            Err(_) => it.datagrams_unsent += 1,
        });
    }

    fn dial(&mut self, target: Target) {
        match target {
            Target::Peer(addr) => self.dial_peer(addr, false),
            Target::Seed(seed) => {
                if let Err(why) = self.dial_seed(seed) {
                    let error = DialError::Unreachable(why.to_owned());
                    self.inputs.push_back(Input::DialFailed { target, error });
                }
            }
        }
    }

    fn check_on(&mut self, peer: SocketAddr) {
        self.dial_peer(peer, true);
    }

    fn address_to_save(&self, peer: &SocketAddr) -> Option<String> {
        Some(peer.to_string())
    }

    fn dial_former_peer(&mut self, target: Target, address: &str) {
        let Ok(addr) = address.parse() else {
            let error = DialError::Rejected(format!("{address:?} is not a gossip address"));
            return self.inputs.push_back(Input::DialFailed { target, error });
        };
        let security = Arc::clone(&self.security);
        let time_limit = self.time_limit;
        self.spawn_dial(target, async move { dial(addr, &security, time_limit).await });
    }

    fn keep_lifelines(&mut self, watchers: BTreeMap<PeerId, SocketAddr>) {
        if let Some(lifelines) = &mut self.lifelines {
            lifelines.keep(watchers);
        }
    }

    fn missing_proof(gauges: &Gauges) -> Option<MissingProof> {
        Some(gauges.missing_proof.clone())
    }

    fn send(&mut self, link: LinkId, message: &Message) {
        if self.compresses(link, message) {
            return self.send_to_all(&[link], message);
        }
        self.over(link, |open| open.send(message));
    }

    fn send_to_all(&mut self, links: &[LinkId], message: &Message) {
        let mut bytes = Vec::new();
        let encoded = codec::encode(message, &mut bytes);
        let body = FrameBody::new(&bytes);
        // Encode once, but encrypt per link, because each link has its own key.
        for link in links {
            let bytes = body.bytes(self.compresses(*link, message));
            let seal = |Encoder(sealer): &mut Encoder, out: &mut Vec<u8>| {
                encoded.and_then(|()| sealer.seal_bytes(bytes, out))
            };
            self.over(*link, |open| open.send_by(message, seal));
        }
    }

    fn close(&mut self, link: LinkId) {
        drop(self.links.remove(&link));
        self.dialled.remove(&link);
        self.count_links();
    }

    async fn shut_down(mut self, within: Duration) {
        self.calls.shutdown().await;
        self.links.clear();
        let closed = async { while self.streams.join_next().await.is_some() {} };
        // Data for peers that do not read in time is discarded.
        drop(timeout(within, closed).await);
        self.streams.shutdown().await;
    }
}

impl Sockets {
    /// Starts accepting connections on the bound sockets.
    pub(super) fn listen(
        bound: Bound,
        security: SecurityContext,
        seeds: Vec<HostPort>,
        ways: Arc<CallTransport>,
        counters: Arc<Counters>,
    ) -> Self {
        let security = Arc::new(security);
        let time_limit = ways.time_limit;
        let (sender, arrivals) = mpsc::unbounded_channel();
        let mut calls = JoinSet::new();
        let listener = Listener {
            tcp: bound.tcp,
            security: Arc::clone(&security),
            ways,
            time_limit: time_limit.handshake,
            counters: Arc::clone(&counters),
            arrivals: sender.clone(),
        };
        calls.spawn(listener.accept_loop());
        Self {
            local: bound.addr,
            udp: bound.udp,
            security,
            seeds,
            time_limit,
            links: BTreeMap::new(),
            dialled: BTreeMap::new(),
            next_link: 0,
            arrivals,
            shared: Shared::new(sender, counters),
            inputs: VecDeque::new(),
            datagram: Box::new([0; MAX_DATAGRAM + 1]),
            calls,
            seed_dials: BTreeMap::new(),
            streams: JoinSet::new(),
            lifelines: None,
        }
    }

    /// Starts checking for local address changes at the interval `every`.
    pub(super) fn watch_address(&mut self, here: AddressWatcher, every: Duration) {
        self.calls.spawn(here.watch_address(every, self.shared.arrivals.clone()));
    }

    fn on_task_event(&mut self, task_event: TaskEvent) {
        match task_event {
            TaskEvent::Connected { dialled, stream } => {
                let link = LinkId(self.next_link);
                self.next_link += 1;
                if let (Some(_), Ok(addr)) = (dialled, stream.tcp.peer_addr()) {
                    self.dialled.insert(link, addr);
                }
                let Authenticated { tcp, sealer, opener } = *stream;
                let is_loopback =
                    tcp.peer_addr().is_ok_and(|it| it.ip().to_canonical().is_loopback());
                let codec = (Encoder(sealer), Decoder(opener));
                let (opened, reader, writer) =
                    Link::open(link, tcp.into_split(), codec, &self.shared);
                while self.streams.try_join_next().is_some() {}
                self.streams.spawn(reader);
                self.streams.spawn(writer);
                self.links.insert(link, (opened, Compression::new(is_loopback)));
                self.count_links();
                self.inputs.push_back(Input::LinkUp { link, dialled });
            }
            TaskEvent::DialFailed { target, error } => {
                self.inputs.push_back(Input::DialFailed { target, error });
            }
            TaskEvent::Link(LinkEvent::Messages(delivery)) => {
                let link = delivery.link;
                if self.links.contains_key(&link) {
                    let received = |message| Input::Received { link, message };
                    self.inputs.extend(delivery.messages.into_iter().map(received));
                }
                drop(delivery.permit);
            }
            TaskEvent::Link(LinkEvent::Closed(link)) => self.on_link_failed(link),
            TaskEvent::Lifeline { peer, stream } => {
                let arrivals = self.shared.arrivals.clone();
                self.spawn_task(async move {
                    if lifelines::watch(*stream).await {
                        // Sending fails only after the network has shut down.
                        drop(arrivals.send(TaskEvent::ProvedDead(peer)));
                    }
                });
            }
            TaskEvent::ProvedDead(peer) => self.inputs.push_back(Input::ProvedDead(peer)),
            TaskEvent::Moved(addr) => self.inputs.push_back(Input::Moved(addr)),
        }
    }

    fn compresses(&self, link: LinkId, message: &Message) -> bool {
        self.links.get(&link).is_some_and(|(_, compression)| compression.applies_to(message))
    }

    /// Sends on a link, and closes the link if that fails.
    fn over(
        &mut self,
        link: LinkId,
        send: impl FnOnce(&mut Link<Encoder>) -> Result<(), SendError>,
    ) {
        if let Some(Err(error)) = self.links.get_mut(&link).map(|(open, _)| send(open)) {
            tracing::warn!(target: LOG, link = link.0, %error, "closed a peer connection after a send error");
            self.shared.counters.note(|it| it.overflows += 1);
            self.on_link_failed(link);
        }
    }

    /// Removes a failed link and reports it to the engine once.
    fn on_link_failed(&mut self, link: LinkId) {
        if let Some((mut broken, _)) = self.links.remove(&link) {
            broken.forget();
            self.dialled.remove(&link);
            self.count_links();
            self.inputs.push_back(Input::LinkDown(link));
        }
    }

    fn count_links(&self) {
        let links = self.links.len() as u64;
        self.shared.counters.note(|it| it.links = links);
    }

    /// Returns the next valid datagram. Stops after a run of invalid ones, to avoid starving other
    /// work.
    fn receive(&mut self) -> Option<Input> {
        for _ in 0..REFUSED_IN_A_ROW {
            let (length, from) = self.udp.try_recv_from(&mut self.datagram[..]).ok()?;
            let datagram = self.datagram.get_mut(..length)?;
            let opened = match self.security.users().check_udp(self.local, from) {
                Ok(()) => self.security.open_datagram(datagram),
                Err(NotAdmitted::OtherUser) => Err(Refusal::Key),
                // The sender has closed its socket. SWIM tolerates the loss of any datagram.
                Err(NotAdmitted::Unknown(_)) => continue,
            };
            self.shared.counters.note(|it| {
                it.datagrams_received += 1;
                it.bytes_received += length as u64;
                if let Err(refusal) = opened {
                    it.refused_datagrams.count(refusal);
                }
            });
            if let Ok(packet) = opened {
                let from = SocketAddr::new(from.ip().to_canonical(), from.port());
                return Some(Input::Datagram { from, packet });
            }
        }
        None
    }

    /// Converts `to` to the UDP socket's address family.
    const fn route(&self, to: SocketAddr) -> SocketAddr {
        match (self.local.is_ipv6(), to.ip()) {
            (true, IpAddr::V4(ip)) => SocketAddr::new(IpAddr::V6(ip.to_ipv6_mapped()), to.port()),
            _ => to,
        }
    }

    fn spawn_task(&mut self, call: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        while self.calls.try_join_next().is_some() {}
        self.calls.spawn(call)
    }

    fn dial_peer(&mut self, addr: SocketAddr, probe_udp: bool) {
        let security = Arc::clone(&self.security);
        let time_limit = self.time_limit;
        let dialling = async move { dial_peer(addr, &security, time_limit, probe_udp).await };
        self.spawn_dial(Target::Peer(addr), dialling);
    }

    /// Runs `dialling` in the background and reports its outcome as that of `target`.
    fn spawn_dial(
        &mut self,
        target: Target,
        dialling: impl Future<Output = Result<Authenticated, DialError>> + Send + 'static,
    ) {
        let arrivals = self.shared.arrivals.clone();
        self.spawn_task(async move {
            let task_event = match dialling.await {
                Ok(stream) => TaskEvent::connected(target, stream),
                Err(error) => TaskEvent::DialFailed { target, error },
            };
            // Sending fails only after the network has shut down.
            drop(arrivals.send(task_event));
        });
    }

    /// Dials every address of a seed. Only the last connection completes the seed dial; earlier
    /// ones are reported as peer dials. A slow DNS lookup is reported as a failure but keeps
    /// running.
    fn dial_seed(&mut self, seed: usize) -> Result<(), &'static str> {
        let name = self.seeds.get(seed).cloned().ok_or("there is no such seed")?;
        if self.seed_dials.get(&seed).is_some_and(|call| !call.is_finished()) {
            return Err("the previous DNS lookup of this seed is still running");
        }
        let linked = self.dialled.values().copied().collect();
        let security = Arc::clone(&self.security);
        let time_limit = self.time_limit;
        let call = SeedDial { name, ours: self.local, linked, security, time_limit };
        let target = Target::Seed(seed);
        let arrivals = self.shared.arrivals.clone();
        // Sending fails only after the network has shut down.
        let tell = move |task_event| drop(arrivals.send(task_event));
        let handle = self.spawn_task(async move {
            let answered = |addr, stream, is_last| {
                let dialled = if is_last { target } else { Target::Peer(addr) };
                tell(TaskEvent::connected(dialled, stream));
            };
            let mut dialling = pin!(call.dial_all(answered));
            let mut ended = timeout(DNS_TIMEOUT, &mut dialling).await;
            if ended.is_err() {
                let error = DialError::Unreachable("DNS lookup timed out".to_owned());
                tell(TaskEvent::DialFailed { target, error });
                ended = Ok(dialling.await);
            }
            if let Ok(Err(error)) = ended {
                tell(TaskEvent::DialFailed { target, error });
            }
        });
        self.seed_dials.insert(seed, handle);
        Ok(())
    }
}
