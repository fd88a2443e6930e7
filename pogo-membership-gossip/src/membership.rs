//! The `Membership` implementation for gossip.

use std::{net::SocketAddr, sync::Arc};

use async_trait::async_trait;
use pogo_core::{
    id::ClusterName,
    membership::{Capabilities, Join, Membership, MembershipError, Role, Session},
};

use crate::{
    config::{ConfigError, GossipConfig, NAME},
    driver::{self, Traffic},
    engine::Form,
    sockets::{Registry, Settings, Transport, shared},
};

/// The gossip membership backend.
///
/// Supervisors in one process share an endpoint if they use the same settings and cluster. Its
/// sockets open on the first join and close when the last session is dropped.
///
/// # Examples
///
/// ```
/// use pogo_membership_gossip::{GossipConfig, GossipMembership};
///
/// let config = GossipConfig::new("127.0.0.1:0".parse()?).seeds(["127.0.0.1:7946"])?;
/// let backend = GossipMembership::new(config)?;
/// // No socket is open until a supervisor joins through the backend.
/// assert!(backend.endpoints().is_empty());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone)]
pub struct GossipMembership {
    config: GossipConfig,
    registry: Arc<Registry>,
}

/// A snapshot of a running gossip endpoint in this process.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Endpoint {
    /// The cluster that the endpoint belongs to.
    pub cluster: ClusterName,
    /// The address advertised to other members.
    pub addr: SocketAddr,
    /// Network statistics.
    pub traffic: Traffic,
}

impl GossipMembership {
    /// Creates a backend that shares its endpoint with identically configured backends in this
    /// process.
    ///
    /// # Errors
    /// Returns a [`ConfigError`] if the key and plaintext settings are missing or conflict.
    pub fn new(config: GossipConfig) -> Result<Self, ConfigError> {
        config.check()?;
        Ok(Self { config, registry: shared() })
    }

    /// Creates a backend that shares its endpoint only with its clones. Use it to run several
    /// independent members in one process.
    ///
    /// # Errors
    /// Returns a [`ConfigError`] if the key and plaintext settings are missing or conflict.
    pub fn isolated(config: GossipConfig) -> Result<Self, ConfigError> {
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
    fn of((settings, transport): (Settings, Arc<Transport>)) -> Self {
        let gauges = transport.gauges();
        Self { cluster: settings.cluster, addr: gauges.addr(), traffic: gauges.traffic() }
    }
}

/// Returns the running gossip endpoints in this process, except those of isolated backends.
pub fn endpoints() -> Vec<Endpoint> {
    shared().running().into_iter().map(Endpoint::of).collect()
}

#[async_trait]
impl Membership for GossipMembership {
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
