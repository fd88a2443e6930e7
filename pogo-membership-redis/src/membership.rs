//! The backend.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use async_trait::async_trait;
use pogo_core::{
    id::{BootId, ClusterName, Scope},
    membership::{Capabilities, Durability, Guarantee, Join, Membership, MembershipError, Session},
    store::lock,
};
use pogo_net::calls::Calls;

use crate::{
    LOG, NAME, config::RedisConfig, connect::Connection, joining::Attempt, keys::Keys,
    life::Remembered, server::Server,
};

/// The largest value of a record: a state with what goes around it.
pub(crate) const MAX_VALUE_BYTES: usize = 1024 * 1024 + 64 * 1024;
/// Members look at the moment at which a lease ends; this is for machines that are busy.
const SWEEP: Duration = Duration::from_millis(500);
/// How long an addition to the view settles at most: an entry reaches all readers well before.
const VIEW_SETTLE: Duration = Duration::from_secs(1);

/// What a process remembers between its sessions, by who it was in which scope.
type Memories = BTreeMap<(ClusterName, Scope, BootId), Arc<Mutex<Remembered>>>;

/// Membership over Redis or Valkey.
#[derive(Debug)]
pub struct RedisMembership {
    config: RedisConfig,
    memories: Mutex<Memories>,
    /// What the server said last of what it saves.
    durability: Mutex<Option<Durability>>,
    calls: Calls,
}

impl RedisMembership {
    /// The backend with these settings; nothing is opened before the first join.
    pub const fn new(config: RedisConfig) -> Self {
        let memories = Mutex::new(BTreeMap::new());
        Self { config, memories, durability: Mutex::new(None), calls: Calls::new(NAME) }
    }

    /// Asks the server what it keeps, which [`capabilities`](Membership::capabilities) tell from then on; a join does
    /// the same.
    ///
    /// # Errors
    /// [`MembershipError`]; nothing was changed.
    pub async fn learn(&self, cluster: &ClusterName) -> Result<Capabilities, MembershipError> {
        let keys = Keys::new(cluster, &Scope::new("any")?);
        let connection = Connection::open(&self.config, 0, &keys).await?;
        *lock(&self.durability) = Server::of(&connection).await?.durability;
        Ok(self.capabilities())
    }

    fn remembered(&self, join: &Join) -> Arc<Mutex<Remembered>> {
        let key = (join.cluster.clone(), join.scope.clone(), join.boot);
        Arc::clone(lock(&self.memories).entry(key).or_default())
    }
}

#[async_trait]
impl Membership for RedisMembership {
    fn name(&self) -> &'static str {
        NAME
    }

    /// What acknowledged writes survive is known after the first join: `Server` until then, and where the server
    /// does not say.
    fn capabilities(&self) -> Capabilities {
        let ttl = self.config.ttl;
        let mut it = Capabilities::least(ttl + SWEEP, VIEW_SETTLE);
        it.durability = lock(&self.durability).unwrap_or(Durability::Server);
        it.compare_and_set = Guarantee::BestEffort;
        it.claims = Guarantee::BestEffort;
        it.max_value_bytes = MAX_VALUE_BYTES;
        it.lease_ttl = Some(ttl);
        it
    }

    async fn join(&self, join: Join) -> Result<Session, MembershipError> {
        let name = join.name.wished();
        tracing::debug!(target: LOG, %name, servers = ?self.config.addresses, "joining");
        let servers: Vec<_> = self.config.addresses.iter().map(ToString::to_string).collect();
        let way = self.calls.open(self.config.calls.as_ref(), &join.cluster, &servers).await?;
        let attempt = Attempt::begin(&self.config, &join, self.remembered(&join)).await?;
        *lock(&self.durability) = attempt.server.durability;
        way.lead_to(Box::pin(attempt.join()).await?).await
    }
}
