//! Starts the socket transport and builds the engine's configuration.

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use pogo_core::membership::{MembershipError, MissingProof};
use pogo_net::{local_address::THIS, wire::SecurityContext};
use tokio::sync::watch;

use super::{
    Registry, Settings,
    address_watcher::{AddressWatcher, by_address},
    bind,
    call_streams::CallTransport,
    lifelines::Lifelines,
    network::{Sockets, Timeouts},
};
use crate::{
    LOG,
    config::NAME,
    driver::{Counters, Opened, Traffic},
    engine::{Config, Trust},
    peer::PeerId,
    swim::FULL_MESH,
    timing::Timing,
};

/// Transport state that other threads can read.
#[derive(Debug)]
pub(crate) struct Gauges {
    addr: watch::Receiver<SocketAddr>,
    counters: Arc<Counters>,
    pub(super) ways: Arc<CallTransport>,
    pub(super) missing_proof: MissingProof,
}

/// Returns the process-wide transport registry.
pub(crate) fn shared() -> Arc<Registry> {
    static SHARED: OnceLock<Arc<Registry>> = OnceLock::new();
    Arc::clone(SHARED.get_or_init(Arc::default))
}

impl Gauges {
    /// Returns the advertised address.
    pub(crate) fn addr(&self) -> SocketAddr {
        *self.addr.borrow()
    }

    pub(crate) fn traffic(&self) -> Traffic {
        self.counters.read()
    }
}

/// Opens the sockets of a peer.
pub(super) async fn open(
    settings: Settings,
    me: PeerId,
) -> Result<Opened<Sockets>, MembershipError> {
    let Settings { config, cluster } = settings;
    let bound = bind::bind(config.bind).await?;
    let (addr, is_fallback) =
        bind::advertised(bound.addr, config.advertise.as_ref(), &config.seeds).await?;
    tracing::info!(target: LOG, %cluster, listens = %bound.addr, %addr, ?me, "gossip started");

    let time_limit = time_limit(&config.timing);
    let (address_tx, address_rx) = watch::channel(addr);
    let is_automatic = config.advertise.is_none() && bound.addr.ip().is_unspecified();
    let watcher = is_automatic.then(|| AddressWatcher {
        machine: THIS,
        bound: bound.addr,
        others: by_address(&config.seeds),
        is_fallback,
        address_tx,
    });
    let check_interval = config.timing.detection;
    let engine = Config {
        backend: NAME,
        me,
        addr,
        seeds: config.seeds.len(),
        form: config.form,
        timing: config.effective_timing(),
        mesh: FULL_MESH,
        trust: Trust::default(),
    };
    let counters = Arc::new(Counters::default());
    let security = SecurityContext::for_listener(&cluster, config.key, bound.addr.ip())
        .map_err(|error| bind::misconfigured(error.to_string()))?;
    let calls = security.for_calls();
    let ways = Arc::new(CallTransport { security: calls, time_limit, switchboard: Arc::default() });
    let traffic = Arc::clone(&counters);
    let mut network = Sockets::listen(bound, security, config.seeds, Arc::clone(&ways), traffic);
    if let Some(watcher) = watcher {
        network.watch_address(watcher, check_interval);
    }

    let (reason, missing_proof) = watch::channel(None);
    network.lifelines = config.offers_proof.then(|| Lifelines::new(me, Arc::clone(&ways), reason));

    let gauges = Gauges { addr: address_rx, counters, ways, missing_proof };
    Ok(Opened { network, engine, gauges })
}

/// Returns connection timeouts. The presets give 250 ms, 1 s and 3 s to connect, so that a healed
/// partition is noticed soon.
fn time_limit(timing: &Timing) -> Timeouts {
    let connect = (timing.detection / 5).max(Duration::from_millis(250));
    Timeouts { connect, handshake: Duration::from_secs(2) }
}
