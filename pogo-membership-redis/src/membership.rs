//! The Redis implementation of [`Membership`].

use std::{
    sync::{Mutex, OnceLock},
    time::Duration,
};

use async_trait::async_trait;
use pogo_backend::store::{
    JoinProgress, capabilities, lock,
    log_store::{self, RetainedStates},
    missing_settings, random_u64,
};
use pogo_core::{
    id::{ClusterName, Scope},
    membership::{
        Capabilities, Durability, Guarantee, Join, Membership, MembershipError, MissingSetting,
        Session,
    },
};
use pogo_net::calls::Calls;

use crate::{
    Epoch, LOG, NAME,
    address::Servers,
    config::RedisConfig,
    connect::Connection,
    durability::{Assessment, Learned, assess},
    error::read_error,
    keys::Keys,
    server_info::Server,
    store::Store,
};

/// A margin for detecting an expired lease on a busy machine. Members normally check at the moment
/// of expiry.
const EXPIRY_MARGIN: Duration = Duration::from_millis(500);

/// The Redis and Valkey membership backend. See [`RedisConfig`] for an example.
#[derive(Debug)]
pub struct RedisMembership {
    config: RedisConfig,
    retained: RetainedStates,
    /// The durability that the server last reported.
    durability: Mutex<Option<Durability>>,
    /// The result of the latest join that has needed durability.
    assessment: Mutex<Option<Assessment>>,
    learned: OnceLock<Learned>,
    calls: Calls,
    progress: JoinProgress,
}

impl RedisMembership {
    /// Creates the backend. It does not connect until the first join.
    pub const fn new(config: RedisConfig) -> Self {
        Self {
            config,
            retained: RetainedStates::new(),
            durability: Mutex::new(None),
            assessment: Mutex::new(None),
            learned: OnceLock::new(),
            calls: Calls::new(NAME),
            progress: JoinProgress::new().with_process_check(pogo_net::proof::is_running),
        }
    }

    /// Queries the server's persistence settings and updates the
    /// [`capabilities`](Membership::capabilities). A join also does this.
    ///
    /// # Errors
    /// Returns [`MembershipError`] if the server is unreachable or unsuitable.
    pub async fn learn(&self, cluster: &ClusterName) -> Result<Capabilities, MembershipError> {
        let keys = Keys::new(cluster, &Scope::new("any")?);
        let connection = Connection::open(&self.config, 0, &keys).await?;
        *lock(&self.durability) = Server::of(&connection).await?.durability;
        Ok(self.capabilities())
    }
}

#[async_trait]
impl Membership for RedisMembership {
    fn name(&self) -> &'static str {
        NAME
    }

    /// Reports `Durability::Server` until a join or `learn` has read the server's persistence
    /// settings. Claims are best effort until a join has found a single server that syncs each write.
    fn capabilities(&self) -> Capabilities {
        let durability = lock(&self.durability).unwrap_or(Durability::Server);
        let mut capabilities =
            capabilities(self.config.ttl, EXPIRY_MARGIN, Guarantee::BestEffort, durability);

        let assessment = *lock(&self.assessment);
        capabilities.loss_risk = assessment.and_then(|assessment| assessment.loss_risk);
        capabilities.join_decides_claims =
            self.config.servers == Servers::Plain && self.config.replicas.unwrap_or(0) == 0;
        if capabilities.join_decides_claims && assessment.is_some_and(|found| found.is_lossless) {
            capabilities.claims = Guarantee::Linearizable;
        }

        capabilities.accepts_loss = self.config.accepts_loss;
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
        missing_settings(epoch, config.calls.is_some()).await
    }

    async fn join(&self, mut join: Join) -> Result<Session, MembershipError> {
        let name = join.name.wished();
        tracing::debug!(target: LOG, %name, servers = ?self.config.addresses, "joining");
        let servers: Vec<_> = self.config.addresses.iter().map(ToString::to_string).collect();
        let calls = self.config.calls.as_ref();
        let endpoint = self.calls.prepare(calls, &mut join, &servers, self.config.ttl).await?;
        self.progress.set_dead(endpoint.dead_processes());

        let mut store = Store::new(&self.config, &join.cluster, &join.scope)?;
        let from = usize::try_from(random_u64(NAME)? >> 32).unwrap_or_default();
        let connection = Connection::open(&self.config, from, &store.keys).await?;
        connection.failover.check_writable()?;

        let server = Server::of(&connection).await?;
        *lock(&self.durability) = server.durability;
        store.is_cluster |= server.is_cluster;

        if join.needs_durability {
            store.learned = Some(self.learned.get_or_init(Learned::default).clone());
            let mut assessment = assess(&store, &connection).await.map_err(read_error)?;
            // A resharding can move the keys to a node with replicas.
            assessment.is_lossless &= !store.is_cluster;
            *lock(&self.assessment) = Some(assessment);
        }

        let joining = log_store::join(store, connection, &join, &self.retained, &self.progress);
        endpoint.attach(Box::pin(joining).await?).await
    }
}
