//! The `Membership` implementation for libp2p.

use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use pogo_core::{
    id::ClusterName,
    membership::{Capabilities, Join, Membership, MembershipError, Role, Session},
};
use pogo_gossip::{
    driver::{self, Traffic},
    engine::Form,
};

use crate::{
    config::{ConfigError, Libp2pConfig, NAME},
    identity::Identity,
    node::{Node, has_port},
};

type Registry = driver::Registry<Node>;

/// The libp2p membership backend.
///
/// Supervisors in one process share an endpoint if they use the same settings and cluster. It opens
/// on the first join and closes when the last session is dropped.
///
/// # Examples
///
/// ```
/// use pogo_membership_libp2p::{Libp2pConfig, Libp2pMembership};
///
/// let config = Libp2pConfig::new("127.0.0.1:0")?.bootstrap(["127.0.0.1:7947"])?;
/// let backend = Libp2pMembership::new(config)?;
/// // No socket is open until a supervisor joins through the backend.
/// assert!(backend.endpoints().is_empty());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone)]
pub struct Libp2pMembership {
    config: Libp2pConfig,
    registry: Arc<Registry>,
}

/// A snapshot of a running libp2p endpoint in this process.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Endpoint {
    /// The cluster that the endpoint belongs to.
    pub cluster: ClusterName,
    /// The endpoint's peer id.
    pub identity: Identity,
    /// The multiaddresses advertised to other members.
    pub addresses: Vec<String>,
    /// Network statistics.
    pub traffic: Traffic,
    has_chosen_ports: bool,
}

impl Libp2pMembership {
    /// Creates a backend that shares its endpoint with identically configured backends in this
    /// process.
    ///
    /// # Errors
    /// Returns [`ConfigError::Unprotected`] if a non-loopback address has no access setting.
    pub fn new(config: Libp2pConfig) -> Result<Self, ConfigError> {
        config.check()?;
        Ok(Self { config, registry: shared() })
    }

    /// Creates a backend that shares its endpoint only with its clones. Use it to run several
    /// independent members in one process.
    ///
    /// # Errors
    /// Returns [`ConfigError::Unprotected`] if a non-loopback address has no access setting.
    pub fn isolated(config: Libp2pConfig) -> Result<Self, ConfigError> {
        config.check()?;
        Ok(Self { config, registry: Arc::default() })
    }

    /// Returns the running endpoints that use this backend's settings.
    pub fn endpoints(&self) -> Vec<Endpoint> {
        let running = self.registry.running().into_iter();
        let ours = running.filter(|(settings, _)| settings.config == self.config);
        ours.map(Endpoint::of).collect()
    }
}

impl Endpoint {
    /// Returns whether the OS chose a listen port. If so, only `addresses` shows the actual port.
    pub const fn has_chosen_ports(&self) -> bool {
        self.has_chosen_ports
    }

    fn of((settings, transport): driver::RunningTransport<Node>) -> Self {
        let gauges = transport.gauges();
        let has_fixed_ports = settings.config.listen.iter().all(has_port);

        Self {
            has_chosen_ports: !has_fixed_ports,
            cluster: settings.cluster,
            identity: gauges.identity,
            addresses: gauges.published.borrow().iter().map(ToString::to_string).collect(),
            traffic: gauges.counters.read(),
        }
    }
}

/// Returns the running libp2p endpoints in this process, except those of isolated backends.
pub fn endpoints() -> Vec<Endpoint> {
    shared().running().into_iter().map(Endpoint::of).collect()
}

fn shared() -> Arc<Registry> {
    static SHARED: OnceLock<Arc<Registry>> = OnceLock::new();
    Arc::clone(SHARED.get_or_init(Arc::default))
}

#[async_trait]
impl Membership for Libp2pMembership {
    fn name(&self) -> &'static str {
        NAME
    }

    fn capabilities(&self) -> Capabilities {
        let mut capabilities =
            driver::capabilities(&self.config.timing, self.config.data.as_ref(), self.config.role);
        self.config.effective_timing().apply_failover(self.config.failover, &mut capabilities);
        capabilities.quorum = self.config.quorum;
        capabilities.accepts_loss = self.config.accepts_loss;
        capabilities
    }

    fn votes(&self) -> bool {
        self.config.role == Role::Voter
    }

    fn waits_for_others(&self) -> bool {
        self.config.form == Form::Never
    }

    fn is_join_progressing(&self) -> bool {
        self.registry.is_join_progressing(&self.config)
    }

    async fn join(&self, join: Join) -> Result<Session, MembershipError> {
        self.registry.join(&self.config, join).await
    }

    async fn flush(&self) {
        self.registry.flush(&self.config).await;
    }
}
