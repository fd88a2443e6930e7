//! The backend's capabilities, and how a member joins.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use pogo::backend::{
    id::{Incarnation, MemberId, MemberName},
    membership::{
        Capabilities, DownReason, Durability, Guarantee, Join, MemberInfo, MemberStatus,
        Membership, MembershipError, Session,
    },
};
use pogo_net::calls::{Calls, CallsConfig};
use tokio::time::{Instant, sleep};

use super::{
    feed,
    lease::{Lease, RENEWAL_INTERVAL, TTL, remove},
    requests::MAX_VALUE_BYTES,
    store::{NAME, Result, Revision, Store},
    table::{Change, INCARNATIONS, Table, member_key},
};

/// A backend on any [`Store`].
#[derive(Debug)]
pub(crate) struct StoreMembership {
    store: Arc<dyn Store>,
    calls: Calls,
    calls_config: Option<CallsConfig>,
}

impl StoreMembership {
    pub(crate) fn new(store: Arc<dyn Store>, calls_config: Option<CallsConfig>) -> Self {
        Self { store, calls: Calls::new(NAME), calls_config }
    }
}

#[async_trait]
impl Membership for StoreMembership {
    fn name(&self) -> &'static str {
        NAME
    }

    fn capabilities(&self) -> Capabilities {
        // Allow an interval each to see the last renewal, to see its expiry, and to read the log.
        let detection = TTL + 3 * RENEWAL_INTERVAL;

        let mut capabilities = Capabilities::least(detection, Duration::from_secs(1));
        capabilities.max_value_bytes = MAX_VALUE_BYTES;
        capabilities.durability = Durability::Disk;
        capabilities.compare_and_set = Guarantee::Linearizable;
        capabilities.claims = Guarantee::Linearizable;
        capabilities.lease_ttl = Some(TTL);
        capabilities.collects = true;
        capabilities.dumps = true;
        capabilities
    }

    async fn join(&self, join: Join) -> Result<Session, MembershipError> {
        // Bind the port first, so that a failure leaves no member behind.
        let endpoint = self.calls.open(self.calls_config.as_ref(), &join.cluster, &[]).await?;

        // The length keeps the scope unambiguous, whatever characters the names contain.
        let scope = format!("{}:{}/{}", join.cluster.as_str().len(), join.cluster, join.scope);
        let table = Table { store: Arc::clone(&self.store), scope };

        let mut taken = Vec::new();
        let lease = loop {
            let name = join.name.choose(|name| taken.contains(name))?;
            match register(&table, &join, &name).await? {
                Some(lease) => break lease,
                None => taken.push(name),
            }
        };

        let session = Session {
            me: lease.me.clone(),
            presence: Arc::<Lease>::clone(&lease),
            records: Arc::<Lease>::clone(&lease),
            claims: Some(Arc::<Lease>::clone(&lease)),
            events: feed::open(lease).await?,
        };
        endpoint.attach(session).await
    }
}

/// Starts a session under `name`. Returns `None` if another live process has that name.
async fn register(table: &Table, join: &Join, name: &MemberName) -> Result<Option<Arc<Lease>>> {
    let key = member_key(name);
    let incarnation_key = format!("{INCARNATIONS}{name}");

    loop {
        let mut transaction = table.begin(vec![key.clone(), incarnation_key.clone()]).await?;
        if let Some(MemberInfo { id: holder, .. }) = transaction.get(&key)? {
            let is_own = holder.boot == join.boot;
            if !is_own && is_renewed(table, &key, transaction.revision(&key)).await? {
                return Ok(None);
            }

            let reason = if is_own { DownReason::Replaced } else { DownReason::Failed };
            remove(table, transaction, &holder, reason).await?;
            continue;
        }

        let now = join.clock.now();
        let last: Incarnation = transaction.get(&incarnation_key)?.unwrap_or_default();
        let incarnation = last.at_start(now.wall);
        let me = MemberId { name: name.clone(), incarnation, boot: join.boot };
        let metadata = Arc::new(join.metadata.clone());
        let info = MemberInfo { id: me.clone(), status: MemberStatus::Joining, metadata };

        transaction.set(&incarnation_key, &me.incarnation)?;
        transaction.set(&key, &info)?;
        transaction.log(Change::Up(info));
        if table.commit(transaction).await?.is_some() {
            return Ok(Some(Lease::start(table.clone(), me, Arc::clone(&join.clock), now.mono)));
        }
    }
}

/// Watches a member row for up to one lease period, because no other member may be left to remove it.
async fn is_renewed(table: &Table, key: &str, known: Option<Revision>) -> Result<bool> {
    let began = Instant::now();
    while began.elapsed() < TTL {
        sleep(RENEWAL_INTERVAL).await;
        let current = table.begin(vec![key.to_owned()]).await?.revision(key);
        if current != known {
            return Ok(current.is_some());
        }
    }
    Ok(false)
}
