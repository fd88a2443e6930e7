//! The PostgreSQL implementation of [`Membership`].

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, atomic::AtomicBool},
    time::Duration,
};

use async_trait::async_trait;
use pogo_core::{
    id::{BootId, ClusterName, Scope},
    membership::{
        Capabilities, Durability, Guarantee, Join, Membership, MembershipError, MissingSetting,
        Session,
    },
    store::{
        JoinProgress, capabilities, lock,
        log_store::{self, RetainedStates},
        missing_settings,
    },
};
use pogo_net::calls::Calls;

use crate::{
    Epoch, LOG, NAME, config::PostgresConfig, connection::Connection, rows::RowWitnesses,
    store::Store,
};

/// A margin for expiring a lease on a busy machine, and for the next poll of the log.
const EXPIRY_MARGIN: Duration = Duration::from_millis(500);
const NO_FSYNC: &str =
    "the server has `fsync = off`, so a crash of its machine can lose commits: set `fsync = on`";

/// The PostgreSQL membership backend. See [`PostgresConfig`] for an example.
#[derive(Debug)]
pub struct PostgresMembership {
    config: Arc<PostgresConfig>,
    retained: RetainedStates,
    /// The durability of the server at the last join.
    durability: Mutex<Durability>,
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
            calls: Calls::new(NAME),
            progress: JoinProgress::new(),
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

    /// Pogo cannot see how a service fails over, so the guarantees are best effort unless the URL has `lossless=yes`.
    fn capabilities(&self) -> Capabilities {
        let guarantee =
            if self.config.is_lossless { Guarantee::Linearizable } else { Guarantee::BestEffort };
        let mut capabilities =
            capabilities(self.config.ttl, EXPIRY_MARGIN, guarantee, *lock(&self.durability));
        capabilities.loss_risk = (capabilities.durability < Durability::Disk).then_some(NO_FSYNC);
        capabilities.accepts_loss = self.config.accepts_loss;
        capabilities.rows = true;
        capabilities.dumps = true;
        capabilities.expels = true;
        capabilities.failover =
            self.config.calls.as_ref().and_then(|calls| calls.effective_failover(self.config.ttl));
        capabilities
    }

    fn accepts_best_effort_claims(&self) -> bool {
        self.config.accepts_best_effort_claims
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
        let mut missing = missing_settings(epoch, config.calls.is_some()).await;

        if !config.is_lossless && !config.accepts_lost_rows {
            missing.push(MissingSetting::LosslessRows);
        }
        missing
    }

    async fn join(&self, mut join: Join) -> Result<Session, MembershipError> {
        let servers: Vec<_> = self.config.addresses.iter().map(ToString::to_string).collect();
        tracing::debug!(target: LOG, name = %join.name.wished(), ?servers, "joining");
        let calls = self.config.calls.as_ref();
        let endpoint = self.calls.prepare(calls, &mut join, &servers, self.config.ttl).await?;

        let supervisor = (join.cluster.clone(), join.scope.clone(), join.boot);
        let row_witnesses = Arc::clone(lock(&self.row_witnesses).entry(supervisor).or_default());
        let store = Store {
            row_witnesses,
            scope: Some(join.scope.clone()),
            has_attached: Arc::clone(&self.has_attached),
            ..Store::new(Arc::clone(&self.config), join.cluster.clone())
        };

        let connection = Connection::open(&store, 0).await?;
        *lock(&self.durability) = connection.durability;

        let joining = log_store::join(store, connection, &join, &self.retained, &self.progress);
        endpoint.attach(Box::pin(joining).await?).await
    }
}
