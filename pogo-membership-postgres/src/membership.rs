//! The PostgreSQL implementation of [`Membership`].

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, atomic::AtomicBool},
    time::Duration,
};

use async_trait::async_trait;
use pogo_backend::store::{
    JoinProgress, capabilities, lock,
    log_store::{self, RetainedStates},
    missing_settings,
};
use pogo_core::{
    id::{BootId, ClusterName, Scope},
    membership::{
        Capabilities, Durability, Guarantee, Join, Membership, MembershipError, MissingSetting,
        Session,
    },
};
use pogo_net::calls::Calls;

use crate::{
    Epoch, LOG, NAME, config::PostgresConfig, connection::Connection, durability::assess,
    rows::RowWitnesses, store::Store,
};

/// A margin for expiring a lease on a busy machine, and for the next poll of the log.
const EXPIRY_MARGIN: Duration = Duration::from_millis(500);

/// The PostgreSQL membership backend. See [`PostgresConfig`] for an example.
#[derive(Debug)]
pub struct PostgresMembership {
    config: Arc<PostgresConfig>,
    retained: RetainedStates,
    /// The durability of the server at the last join.
    durability: Mutex<Durability>,
    /// Why the server at the last join can lose commits.
    loss_risk: Mutex<Option<&'static str>>,
    calls: Calls,
    progress: JoinProgress,
    has_attached: Arc<AtomicBool>,
    row_witnesses: Mutex<BTreeMap<(ClusterName, Scope, BootId), Arc<RowWitnesses>>>,
}

impl PostgresMembership {
    /// Creates the backend. It does not connect until the first join.
    pub fn new(config: PostgresConfig) -> Self {
        Self {
            config: Arc::new(config),
            retained: RetainedStates::new(),
            durability: Mutex::new(Durability::Disk),
            loss_risk: Mutex::new(None),
            calls: Calls::new(NAME),
            progress: JoinProgress::new().with_process_check(pogo_net::proof::is_running),
            has_attached: Arc::default(),
            row_witnesses: Mutex::default(),
        }
    }
}

#[async_trait]
impl Membership for PostgresMembership {
    fn name(&self) -> &'static str {
        NAME
    }

    /// The guarantees are linearizable, unless a join has found a server that can lose commits.
    fn capabilities(&self) -> Capabilities {
        let loss_risk = *lock(&self.loss_risk);
        let guarantee = loss_risk.map_or(Guarantee::Linearizable, |_| Guarantee::BestEffort);

        let mut capabilities =
            capabilities(self.config.ttl, EXPIRY_MARGIN, guarantee, *lock(&self.durability));
        capabilities.loss_risk = loss_risk;
        capabilities.accepts_loss = self.config.accepts_loss;
        capabilities.rows = true;
        capabilities.dumps = true;
        capabilities.expels = true;
        capabilities.failover =
            self.config.calls.as_ref().and_then(|calls| calls.effective_failover(self.config.ttl));
        capabilities
    }

    fn accepts_best_effort_claims(&self) -> bool {
        self.config.accepts_best_effort_claims || self.config.is_loss_accepted()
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
        let servers: Vec<_> = self.config.addresses.iter().map(ToString::to_string).collect();
        tracing::debug!(target: LOG, name = %join.name.wished(), ?servers, "joining");
        let calls = self.config.calls.as_ref();
        let endpoint = self.calls.prepare(calls, &mut join, &servers, self.config.ttl).await?;
        self.progress.set_dead(endpoint.dead_processes());

        let supervisor = (join.cluster.clone(), join.scope.clone(), join.boot);
        let row_witnesses = Arc::clone(lock(&self.row_witnesses).entry(supervisor).or_default());
        let store = Store {
            row_witnesses,
            scope: Some(join.scope.clone()),
            has_attached: Arc::clone(&self.has_attached),
            ..Store::new(Arc::clone(&self.config), join.cluster.clone())
        };

        let connection = Connection::open(&store, 0).await?;
        let loss_risk = assess(&store, &connection).await.map_err(|failure| failure.error)?;
        *lock(&self.durability) = connection.durability;
        *lock(&self.loss_risk) = loss_risk;

        let joining = log_store::join(store, connection, &join, &self.retained, &self.progress);
        endpoint.attach(Box::pin(joining).await?).await
    }
}
