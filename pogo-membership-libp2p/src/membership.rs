//! The backend.

use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use pogo_core::{
    id::ClusterName,
    membership::{Capabilities, Join, Membership, MembershipError, Session},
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

/// Membership over libp2p. Supervisors of one process that use the same settings and cluster share one
/// endpoint, which closes when the last of their sessions is dropped.
#[derive(Debug, Clone)]
pub struct Libp2pMembership {
    config: Libp2pConfig,
    registry: Arc<Registry>,
}

/// An endpoint of this process.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Endpoint {
    /// The cluster that it takes part in.
    pub cluster: ClusterName,
    /// Who it is.
    pub identity: Identity,
    /// The addresses that it gives to the others, as multiaddresses.
    pub addresses: Vec<String>,
    /// What went over its streams.
    pub traffic: Traffic,
    has_chosen_ports: bool,
}

impl Libp2pMembership {
    /// A backend that shares its endpoint with all of the process that have the same settings.
    ///
    /// # Errors
    /// [`ConfigError`].
    pub fn new(config: Libp2pConfig) -> Result<Self, ConfigError> {
        config.check()?;
        Ok(Self { config, registry: shared() })
    }

    /// A backend whose endpoint is shared by its clones only, as for several members of a cluster
    /// in one process.
    ///
    /// # Errors
    /// [`ConfigError`].
    pub fn isolated(config: Libp2pConfig) -> Result<Self, ConfigError> {
        config.check()?;
        Ok(Self { config, registry: Arc::default() })
    }

    /// The endpoints that stand now and may serve this backend's sessions.
    pub fn endpoints(&self) -> Vec<Endpoint> {
        let running = self.registry.running().into_iter();
        let ours = running.filter(|(settings, _)| settings.config == self.config);
        ours.map(Endpoint::of).collect()
    }
}

impl Endpoint {
    /// Whether the system chose a port that it listens on: then its addresses say more than its URL.
    pub const fn has_chosen_ports(&self) -> bool {
        self.has_chosen_ports
    }

    fn of((settings, transport): driver::RunningTransport<Node>) -> Self {
        let gauges = transport.gauges();
        let fixed = settings.config.listen.iter().all(has_port);
        Self {
            has_chosen_ports: !fixed,
            cluster: settings.cluster,
            identity: gauges.identity,
            addresses: gauges.told.borrow().iter().map(ToString::to_string).collect(),
            traffic: gauges.counters.read(),
        }
    }
}

/// The endpoints of this process, isolated ones left out.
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
        driver::capabilities(&self.config.timing, self.config.data.as_ref())
    }

    fn waits_for_others(&self) -> bool {
        self.config.form == Form::Never
    }

    async fn join(&self, join: Join) -> Result<Session, MembershipError> {
        self.registry.join(&self.config, join).await
    }
}
