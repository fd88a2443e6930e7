//! The etcd implementation of [`Membership`].

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use async_trait::async_trait;
use pogo_backend::store::{
    GenerationHistory, JoinProgress, KnownState, capabilities, lock, missing_settings,
};
use pogo_core::{
    id::{BootId, ClusterName, Scope},
    membership::{
        Capabilities, Durability, Guarantee, Join, Membership, MembershipError, MissingSetting,
        Session,
    },
    time::WallTime,
};
use pogo_net::calls::Calls;

use crate::{
    Epoch, LOG, NAME, config::EtcdConfig, early_lease_expiry::EarlyExpiry, joining::Attempt,
};

/// The time allowed for etcd to report an expired lease. It checks twice a second.
const EXPIRY_MARGIN: Duration = Duration::from_secs(1);

/// The state that each supervisor in this process retains between sessions.
type RetainedStates = BTreeMap<(ClusterName, Scope, BootId), RetainedState>;

/// The state that one supervisor retains between sessions.
#[derive(Debug, Clone, Default)]
pub(crate) struct RetainedState {
    pub(crate) memory: Arc<Mutex<KnownState>>,
    pub(crate) history: Arc<Mutex<GenerationHistory>>,
    pub(crate) early_expiry: Arc<EarlyExpiry>,
    /// When the lease was last renewed.
    pub(crate) last_contact: Arc<Mutex<Option<WallTime>>>,
}

/// The etcd membership backend. See [`EtcdConfig`] for an example.
#[derive(Debug)]
pub struct EtcdMembership {
    config: EtcdConfig,
    retained: Mutex<RetainedStates>,
    calls: Calls,
    progress: JoinProgress,
}

impl EtcdMembership {
    /// Creates the backend. It does not connect until the first join.
    pub const fn new(config: EtcdConfig) -> Self {
        Self {
            config,
            retained: Mutex::new(BTreeMap::new()),
            calls: Calls::new(NAME),
            progress: JoinProgress::new().with_process_check(pogo_net::proof::is_running),
        }
    }

    fn remembered(&self, join: &Join) -> RetainedState {
        let key = (join.cluster.clone(), join.scope.clone(), join.boot);
        lock(&self.retained).entry(key).or_default().clone()
    }
}

#[async_trait]
impl Membership for EtcdMembership {
    fn name(&self) -> &'static str {
        NAME
    }

    fn capabilities(&self) -> Capabilities {
        let mut capabilities =
            capabilities(self.config.ttl, EXPIRY_MARGIN, Guarantee::Linearizable, Durability::Disk);
        capabilities.accepts_loss = self.config.accepts_loss;
        capabilities.dumps = true;
        capabilities.expels = true;
        capabilities.failover =
            self.config.calls.as_ref().and_then(|calls| calls.effective_failover(self.config.ttl));
        capabilities
    }

    fn is_join_progressing(&self) -> bool {
        self.progress.is_progressing()
    }

    fn is_join_waiting_for_lease(&self) -> bool {
        self.progress.is_waiting_for_lease()
    }

    async fn missing_settings(&self, join: &Join) -> Vec<MissingSetting> {
        let config = &self.config;
        let epoch = (!config.is_new_store).then(|| Box::pin(Epoch::read(config, &join.cluster)));
        missing_settings(epoch, config.calls.is_some()).await
    }

    async fn join(&self, mut join: Join) -> Result<Session, MembershipError> {
        let name = join.name.wished();
        tracing::debug!(target: LOG, %name, endpoints = ?self.config.endpoints, "joining");

        let servers = &self.config.endpoints;
        let calls = self.config.calls.as_ref();
        let endpoint = self.calls.prepare(calls, &mut join, servers, self.config.ttl).await?;
        self.progress.set_dead(endpoint.dead_processes());

        let attempt = Attempt::begin(&self.config, &join, self.remembered(&join)).await?;
        endpoint.attach(Box::pin(attempt.join(&self.progress)).await?).await
    }
}
