//! Starts a node: loads its key, opens its listeners and sets up access control.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures_util::StreamExt;
use libp2p::{
    Multiaddr, Swarm, SwarmBuilder, core::upgrade::Version, noise, swarm::SwarmEvent, yamux,
};
use pogo_core::{id::ClusterName, membership::MembershipError};
use pogo_gossip::{
    driver::{Counters, Opened, Settings, link::Shared},
    engine::{Config, Trust},
    peer::PeerId,
    timing::Timing,
};
use pogo_net::local_user::UserCheck;
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    Gauges, Node, TaskEvent,
    advertise::LocalAddresses,
    behaviour::{Behaviour, Wanted},
    bulk_meter::MeteredNoise,
    call_streams::CallTransport,
    links::HANDSHAKE_TIMEOUT,
    listen::listen,
    relays::Relays,
    transports::tcp_and_quic,
};
use crate::{
    LOG,
    allow_list::AllowList,
    config::{Libp2pConfig, NAME, is_loopback},
    identity::Identity,
    key::{PeerKey, PeerKeyError},
    wire::{handshake::SecurityContext, signature::RecordSigner},
};

/// How long to wait for the key file lock, which a stopping member may still hold.
const KEY_LOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// How long to wait for the first listen address.
const LISTENING: Duration = Duration::from_secs(5);

/// Interval between checks of the allow-list file.
pub(super) const ALLOW_LIST_INTERVAL: Duration = Duration::from_secs(5);

/// Always use a full mesh, because probes can travel only over links.
const MESH: usize = usize::MAX;

/// Opens the ports of a peer; `start` is a new random id.
pub(super) async fn open(
    settings: Settings<Libp2pConfig>,
    start: PeerId,
) -> Result<Opened<Node>, MembershipError> {
    let users = user_check(&settings.config)?;
    Box::pin(open_checking(settings, start, &users)).await
}

/// Returns the check of a peer's user, which applies if the settings do not say which peers may join.
pub(super) fn user_check(config: &Libp2pConfig) -> Result<UserCheck, MembershipError> {
    // Such settings are valid only if all listen addresses are loopback.
    let addr = config.listen.first().filter(|_| !config.has_access_policy());
    let Some(ip) = addr.and_then(Multiaddr::ip_addr) else { return Ok(UserCheck::default()) };

    UserCheck::without_key(ip).map_err(|error| misconfigured(error.to_string()))
}

pub(super) async fn open_checking(
    settings: Settings<Libp2pConfig>,
    start: PeerId,
    users: &UserCheck,
) -> Result<Opened<Node>, MembershipError> {
    let Settings { config, cluster } = settings;
    let key = hold_key(&config).await.map_err(|error| misconfigured(error.to_string()))?;
    let me = Identity::of(&key.keypair).map_err(|error| misconfigured(error.to_string()))?;
    gather_entropy();

    let counters = Arc::new(Counters::default());
    let (sender, arrivals) = mpsc::unbounded_channel();
    let shared = Shared::new(sender, Arc::clone(&counters));

    let mut swarm = swarm(&key, &config, &shared, users)?;
    for addr in &config.listen {
        listen(addr, |addr| swarm.listen_on(addr))
            .await
            .map_err(|error| misconfigured(format!("cannot listen on {addr}: {error}")))?;
    }

    let engine = Config {
        backend: NAME,
        me: me.engine(start.bits()),
        addr: me,
        seeds: config.bootstrap.len() + usize::from(config.mdns),
        form: config.form,
        timing: config.effective_timing(),
        mesh: MESH,
        trust: Trust {
            signer: Some(Arc::new(RecordSigner { keypair: key.keypair.clone(), me })),
            names: config.allow.as_ref().map_or_default(AllowList::names),
        },
    };

    let mut network = node(swarm, key, me, config, cluster, shared, arrivals).await?;
    let published = network.places.published.subscribe();
    let ways = Arc::clone(&network.ways);
    network.spawn(Arc::clone(&ways).accept_loop());
    network.begin_key_checks();

    Ok(Opened { network, engine, gauges: Gauges { identity: me, published, counters, ways } })
}

/// Seeds the TLS random number generator early. Seeding takes tens of milliseconds of CPU time, or
/// seconds on a busy machine, and would otherwise stall this peer during its first QUIC dial.
fn gather_entropy() {
    // If this fails, the first QUIC dial reports the error.
    let _ = rustls::crypto::aws_lc_rs::default_provider().secure_random.fill(&mut [0]);
}

async fn hold_key(config: &Libp2pConfig) -> Result<PeerKey, PeerKeyError> {
    let Some(file) = &config.key else { return Ok(PeerKey::ephemeral()) };

    let hold_when_free = async {
        loop {
            match PeerKey::hold(file) {
                Err(PeerKeyError::InUse { .. }) => sleep(KEY_LOCK_TIMEOUT / 100).await,
                held => return held,
            }
        }
    };

    match timeout(KEY_LOCK_TIMEOUT, hold_when_free).await {
        Ok(held) => held,
        // Unlike the timeout, a last attempt gives an error that names the file and the remedy.
        Err(_elapsed) => PeerKey::hold(file),
    }
}

fn swarm(
    key: &PeerKey,
    config: &Libp2pConfig,
    shared: &Shared<TaskEvent>,
    users: &UserCheck,
) -> Result<Swarm<Behaviour>, MembershipError> {
    let outside = !config.listen.iter().all(is_loopback);
    let wanted = Wanted { outside, relay: config.serves, mdns: config.mdns };

    let setup_error = |error: &dyn std::error::Error| misconfigured(error.to_string());
    let noise = noise::Config::new(&key.keypair).map_err(|error| setup_error(&error))?;
    let metered = MeteredNoise { noise, events: shared.arrivals.clone() };

    let builder = SwarmBuilder::with_existing_identity(key.keypair.clone())
        .with_tokio()
        .with_other_transport(|key| tcp_and_quic(key, metered, users))
        .map_err(|error| setup_error(&error))?
        .with_relay_client(noise::Config::new, yamux::Config::default)
        .map_err(|error| setup_error(&error))?
        .with_behaviour(|key, relayed| {
            Ok(Behaviour::new(key, relayed, Arc::clone(&shared.counters), wanted)?)
        })
        .map_err(|error| setup_error(&error))?
        .with_swarm_config(|swarm_config| {
            swarm_config
                .with_idle_connection_timeout(HANDSHAKE_TIMEOUT)
                .with_substream_upgrade_protocol_override(Version::V1Lazy)
        })
        .with_connection_timeout(HANDSHAKE_TIMEOUT);
    Ok(builder.build())
}

async fn node(
    mut swarm: Swarm<Behaviour>,
    key: PeerKey,
    me: Identity,
    config: Libp2pConfig,
    cluster: ClusterName,
    shared: Shared<TaskEvent>,
    arrivals: mpsc::UnboundedReceiver<TaskEvent>,
) -> Result<Node, MembershipError> {
    // Wait until there is an address to advertise.
    let listening = async {
        while !matches!(swarm.select_next_some().await, SwarmEvent::NewListenAddr { .. }) {}
    };
    timeout(LISTENING, listening).await.map_err(|_elapsed| {
        misconfigured("the system has no address to listen on: is its network up?".to_owned())
    })?;

    let listens: Vec<String> = config.listen.iter().map(ToString::to_string).collect();
    tracing::info!(target: LOG, %cluster, ?listens, peer = %me, "libp2p started");
    if config.is_open() && !config.listen.iter().all(is_loopback) {
        tracing::warn!(
            target: LOG,
            "any peer that can connect may join the cluster: set `allow` or `psk` to restrict access"
        );
    }

    let has_allow_list = config.allow.is_some();
    let ways = Arc::new(CallTransport::new(swarm.behaviour().calls.new_control()));
    let mut node = Node {
        swarm,
        key,
        me,
        security: Arc::new(SecurityContext::new(cluster, config.psk)),
        reauthenticating: BTreeSet::new(),
        allow: config.allow,
        bootstrap: config.bootstrap,
        dial_timeout: dial_timeout(&config.timing),
        book: super::AddressBook::default(),
        places: LocalAddresses::new(config.advertise, config.serves),
        dials: super::Dials::default(),
        discovered: super::MdnsPeers::default(),
        relays: Relays::new(config.relays),
        connections: BTreeMap::new(),
        pending_inbound: BTreeSet::new(),
        links: BTreeMap::new(),
        by_peer: BTreeMap::new(),
        closing: BTreeMap::new(),
        loopback_links: BTreeSet::new(),
        next_link: 0,
        arrivals,
        shared,
        ways,
        inputs: VecDeque::new(),
        tasks: JoinSet::new(),
        streams: JoinSet::new(),
    };

    node.advertise_addresses();
    node.begin_relays();
    if has_allow_list {
        node.schedule(ALLOW_LIST_INTERVAL, TaskEvent::ReloadAllowList);
    }

    Ok(node)
}

/// Returns the dial timeout. It is short so that a healed partition is noticed soon, but allows for
/// TCP's first SYN retransmission after one second.
fn dial_timeout(timing: &Timing) -> Duration {
    (timing.detection / 4).max(Duration::from_millis(1100))
}

fn misconfigured(reason: String) -> MembershipError {
    MembershipError::Misconfigured { backend: NAME, reason }
}

impl Node {
    /// Returns whether the allow-list admits `peer`, reloading the list before rejecting.
    pub(super) fn admits(&mut self, peer: Identity) -> bool {
        if self.allow.as_ref().is_some_and(|list| !list.admits(peer)) {
            self.refresh_list();
        }
        self.allow.as_ref().is_none_or(|list| list.admits(peer))
    }

    /// Reloads the allow-list if its file changed. Ignores an invalid file.
    pub(super) fn refresh_list(&mut self) {
        let Some(list) = self.allow.as_mut() else { return };

        match list.renewed() {
            None => {}
            Some(Ok(renewed)) => *list = renewed,
            Some(Err(error)) => {
                tracing::warn!(target: LOG, %error, "cannot reload the allow-list; keeping the previous one");
            }
        }
    }
}
