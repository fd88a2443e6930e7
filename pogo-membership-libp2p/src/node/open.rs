//! The opening: the key, the ports, and who may take part.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    io,
    net::{SocketAddr, TcpListener, UdpSocket},
    sync::Arc,
    time::Duration,
};

use futures_util::StreamExt;
use libp2p::{
    Multiaddr, Swarm, SwarmBuilder, core::upgrade::Version, noise, swarm::SwarmEvent, tcp, yamux,
};
use pogo_core::{id::ClusterName, membership::MembershipError};
use pogo_gossip::{
    driver::{Counters, Opened, Settings, link::Shared},
    engine::{Config, Trust},
    peer::PeerId,
    timing::Timing,
};
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    Arrival, Gauges, Node,
    behaviour::{Behaviour, Wanted},
    meeting::GREETING,
    places::Places,
    relays::Relays,
    ways::CallTransport,
};
use crate::{
    LOG,
    address::{is_quic, socket},
    allow::AllowList,
    config::{Libp2pConfig, NAME, is_loopback},
    identity::Identity,
    key::{PeerKey, PeerKeyError},
    wire::{hello::Realm, proof::Pen},
};

/// How long whoever has the key may take to let go of it: a member of this process may end just now.
const LAST_WORDS: Duration = Duration::from_secs(2);

/// How long the system may take to say which addresses it listens on.
const LISTENING: Duration = Duration::from_secs(5);

/// Pause between looks at the allow-list.
pub(super) const REVIEW: Duration = Duration::from_secs(5);

/// Peers reach each other by links alone, so each has one to each other, whatever their number.
const MESH: usize = usize::MAX;

/// Opens the ports of a peer; `start` is a new random id.
pub(super) async fn open(
    settings: Settings<Libp2pConfig>,
    start: PeerId,
) -> Result<Opened<Node>, MembershipError> {
    let Settings { config, cluster } = settings;
    let key = hold_key(&config).await.map_err(|error| misconfigured(error.to_string()))?;
    let me = Identity::of(&key.keypair).map_err(|error| misconfigured(error.to_string()))?;
    gather_entropy();
    let counters = Arc::new(Counters::default());
    let mut swarm = swarm(&key, &config, &counters)?;
    for addr in &config.listen {
        let taken = |why: String| misconfigured(format!("cannot listen on {addr}: {why}"));
        reserve(addr).map_err(|error| taken(error.to_string()))?;
        swarm.listen_on(addr.clone()).map_err(|error| taken(error.to_string()))?;
    }
    let engine = Config {
        backend: NAME,
        me: me.engine(start.bits()),
        addr: me,
        seeds: config.bootstrap.len() + usize::from(config.mdns),
        form: config.form,
        timing: config.timing.clone(),
        mesh: MESH,
        trust: Trust {
            signer: Some(Arc::new(Pen { keypair: key.keypair.clone(), me })),
            names: config.allow.as_ref().map(AllowList::names).unwrap_or_default(),
        },
    };
    let mut network = node(swarm, (key, me), config, cluster, Arc::clone(&counters)).await?;
    let (told, ways) = (network.places.told.subscribe(), Arc::clone(&network.ways));
    network.spawn(Arc::clone(&ways).keep());
    Ok(Opened { network, engine, gauges: Gauges { identity: me, told, counters, ways } })
}

/// The first random number of TLS takes tens of milliseconds of a processor, which a busy machine stretches
/// to seconds. Left to the first dial over QUIC, it would silence this peer just when it looks for others.
fn gather_entropy() {
    // Where that fails, so does the dial, and says why.
    let _ = rustls::crypto::aws_lc_rs::default_provider().secure_random.fill(&mut [0]);
}

async fn hold_key(config: &Libp2pConfig) -> Result<PeerKey, PeerKeyError> {
    let Some(file) = &config.key else { return Ok(PeerKey::passing()) };
    let waiting = async {
        loop {
            match PeerKey::hold(file) {
                Err(PeerKeyError::InUse { .. }) => sleep(LAST_WORDS / 100).await,
                held => return held,
            }
        }
    };
    match timeout(LAST_WORDS, waiting).await {
        Ok(held) => held,
        Err(_elapsed) => PeerKey::hold(file),
    }
}

fn swarm(
    key: &PeerKey,
    config: &Libp2pConfig,
    counters: &Arc<Counters>,
) -> Result<Swarm<Behaviour>, MembershipError> {
    let outside = !config.listen.iter().all(is_loopback);
    let wanted = Wanted { outside, relay: config.serves, mdns: config.mdns };
    let broken = |error: &dyn std::error::Error| misconfigured(error.to_string());
    let built = SwarmBuilder::with_existing_identity(key.keypair.clone())
        .with_tokio()
        .with_tcp(tcp::Config::default(), noise::Config::new, yamux::Config::default)
        .map_err(|error| broken(&error))?
        .with_quic()
        .with_relay_client(noise::Config::new, yamux::Config::default)
        .map_err(|error| broken(&error))?
        .with_behaviour(|key, relayed| {
            Ok(Behaviour::new(key, relayed, Arc::clone(counters), wanted)?)
        })
        .map_err(|error| broken(&error))?
        .with_swarm_config(|it| {
            it.with_idle_connection_timeout(GREETING)
                .with_substream_upgrade_protocol_override(Version::V1Lazy)
        })
        .with_connection_timeout(GREETING);
    Ok(built.build())
}

async fn node(
    mut swarm: Swarm<Behaviour>,
    (key, me): (PeerKey, Identity),
    config: Libp2pConfig,
    cluster: ClusterName,
    counters: Arc<Counters>,
) -> Result<Node, MembershipError> {
    // Others can be told an address only once there is one.
    let listening = async {
        while !matches!(swarm.select_next_some().await, SwarmEvent::NewListenAddr { .. }) {}
    };
    timeout(LISTENING, listening).await.map_err(|_elapsed| {
        misconfigured("the system has no address to listen on: is its network up?".to_owned())
    })?;
    let listens: Vec<String> = config.listen.iter().map(ToString::to_string).collect();
    tracing::info!(target: LOG, %cluster, ?listens, peer = %me, "libp2p begins");
    if config.is_open() && !config.listen.iter().all(is_loopback) {
        tracing::warn!(
            target: LOG,
            "whoever reaches this member may take part: set `allow` or `psk` to keep strangers out"
        );
    }
    let (sender, arrivals) = mpsc::unbounded_channel();
    let reviews = config.allow.is_some();
    let ways = Arc::new(CallTransport::new(swarm.behaviour().calls.new_control()));
    let mut node = Node {
        swarm,
        key,
        me,
        realm: Arc::new(Realm { cluster, key: config.psk }),
        allow: config.allow,
        bootstrap: config.bootstrap,
        patience: patience(&config.timing),
        book: super::Book::default(),
        places: Places::new(config.advertise, config.serves),
        calls: super::Calls::default(),
        nearby: super::Nearby::default(),
        relays: Relays::new(config.relays),
        connections: BTreeMap::new(),
        knocking: BTreeSet::new(),
        links: BTreeMap::new(),
        by_peer: BTreeMap::new(),
        closing: BTreeMap::new(),
        mirrors: BTreeSet::new(),
        next_link: 0,
        arrivals,
        shared: Shared::new(sender, counters),
        ways,
        inputs: VecDeque::new(),
        tasks: JoinSet::new(),
        streams: JoinSet::new(),
    };
    node.tell_place();
    node.begin_relays();
    if reviews {
        node.later(REVIEW, Arrival::Review);
    }
    Ok(node)
}

/// How long a peer may take to answer a dial: who is cut off is dialled again soon after. TCP says
/// hello a second time after a second, so a dial that is younger still has its use.
fn patience(timing: &Timing) -> Duration {
    (timing.detection / 4).max(Duration::from_millis(1100))
}

pub(crate) fn has_port(addr: &Multiaddr) -> bool {
    socket(addr).is_some_and(|it| it.port() != 0)
}

/// Whether the port is free: libp2p shares those of its listeners, and so would take one that another
/// process has.
fn reserve(addr: &Multiaddr) -> io::Result<()> {
    let Some(socket) = socket(addr).filter(|it| it.port() != 0) else { return Ok(()) };
    let socket: SocketAddr = socket;
    if is_quic(addr) {
        UdpSocket::bind(socket).map(drop)
    } else {
        TcpListener::bind(socket).map(drop)
    }
}

fn misconfigured(reason: String) -> MembershipError {
    MembershipError::Misconfigured { backend: NAME, reason }
}

impl Node {
    /// Whether a peer may take part, as the list has it now.
    pub(super) fn admits(&mut self, peer: Identity) -> bool {
        if self.allow.as_ref().is_some_and(|list| !list.admits(peer)) {
            self.refresh_list();
        }
        self.allow.as_ref().is_none_or(|list| list.admits(peer))
    }

    /// Reads the allow-list again where its file has changed; a broken one changes nothing.
    pub(super) fn refresh_list(&mut self) -> bool {
        let Some(list) = self.allow.as_mut() else { return false };
        match list.renewed() {
            None => false,
            Some(Ok(renewed)) => {
                *list = renewed;
                true
            }
            Some(Err(error)) => {
                tracing::warn!(target: LOG, %error, "the allow-list stays as it was");
                false
            }
        }
    }
}
