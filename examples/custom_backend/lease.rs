//! Leases on a store that has no expiry.
//!
//! Every commit of a session checks and rewrites its member row. That one rule renews the lease, rejects the writes of an
//! ended session, and rejects a delayed commit after a newer one. Any member removes a row that it has seen unchanged for
//! [`TTL`], so the members' clocks need not agree.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use pogo::backend::{
    id::MemberId,
    membership::{DownReason, MemberInfo, MembershipError},
    time::{Clock, Timestamp},
};
use tokio::{
    sync::{Mutex, watch},
    time::{Instant, sleep},
};

use super::{
    store::{Result, Revision},
    table::{
        CLAIMS, Change, MEMBERS, Table, Transaction, decode, member_key, owned_prefix, prefixed,
    },
};

pub(crate) const TTL: Duration = Duration::from_secs(5);
pub(crate) const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);

/// One session. It is renewed until it is dropped.
#[derive(Debug)]
pub(crate) struct Lease {
    pub(crate) table: Table,
    pub(crate) me: MemberId,
    clock: Arc<dyn Clock>,
    /// When the last acknowledged commit was sent.
    renewed: watch::Sender<Timestamp>,
    /// Prevents conflicts between the session's own commits.
    writing: Mutex<()>,
}

impl Lease {
    /// Starts renewing the member row whose commit was sent at `sent`.
    pub(crate) fn start(
        table: Table,
        me: MemberId,
        clock: Arc<dyn Clock>,
        sent: Timestamp,
    ) -> Arc<Self> {
        let renewed = watch::Sender::new(sent);
        let lease = Arc::new(Self { table, me, clock, renewed, writing: Mutex::new(()) });
        tokio::spawn(maintain(Arc::downgrade(&lease)));
        lease
    }

    pub(crate) fn deadline(&self) -> Timestamp {
        *self.renewed.borrow() + TTL
    }

    /// Begins a transaction on `keys` and the member row. Fails if the session has ended.
    pub(crate) async fn read(&self, keys: &[String]) -> Result<Transaction> {
        let own_key = member_key(&self.me.name);
        let keys = keys.iter().chain([&own_key]).cloned().collect();
        let mut transaction = self.table.begin(keys).await?;

        let info = self.info(&transaction)?;
        transaction.set(&own_key, &info)?;
        Ok(transaction)
    }

    pub(crate) fn info(&self, transaction: &Transaction) -> Result<MemberInfo> {
        let info: Option<MemberInfo> = transaction.get(&member_key(&self.me.name))?;
        info.filter(|info| info.id == self.me).ok_or(MembershipError::SessionEnded)
    }

    /// Repeats `change` until it commits without a conflict. Returns its result and the revision of the commit.
    pub(crate) async fn write<T>(
        &self,
        keys: &[String],
        change: impl Fn(&mut Transaction) -> Result<T>,
    ) -> Result<(T, Revision)> {
        let _writing = self.writing.lock().await;
        loop {
            let mut transaction = self.read(keys).await?;
            let result = change(&mut transaction)?;

            let sent = self.clock.now().mono;
            if let Some(revision) = self.table.commit(transaction).await? {
                self.renewed.send_replace(sent);
                return Ok((result, revision));
            }
        }
    }

    pub(crate) async fn end(&self) -> Result<()> {
        let _writing = self.writing.lock().await;
        loop {
            let transaction = self.read(&[]).await?;
            if remove(&self.table, transaction, &self.me, DownReason::Left).await? {
                return Ok(());
            }
        }
    }
}

/// When each current revision of a member row was first seen.
type FirstSeen = BTreeMap<Revision, Instant>;

async fn maintain(lease: Weak<Lease>) {
    let mut first_seen = FirstSeen::new();
    loop {
        sleep(RENEWAL_INTERVAL).await;
        let Some(lease) = lease.upgrade() else { return };

        // After an error all timeouts start over, because an outage also prevents the renewals of other members.
        first_seen = match lease.write(&[], |_| Ok(())).await {
            Ok(_) => expire(&lease.table, &first_seen).await.unwrap_or_default(),
            Err(MembershipError::SessionEnded) => return,
            Err(_) => FirstSeen::new(),
        };
    }
}

/// Removes the members that have not renewed their lease.
async fn expire(table: &Table, before: &FirstSeen) -> Result<FirstSeen> {
    let mut first_seen = FirstSeen::new();
    for (_, row) in table.list(MEMBERS).await? {
        let since = before.get(&row.revision).copied().unwrap_or_else(Instant::now);
        first_seen.insert(row.revision, since);
        if since.elapsed() < TTL {
            continue;
        }

        let MemberInfo { id, .. } = decode(&row.value)?;
        let key = member_key(&id.name);
        let transaction = table.begin(vec![key.clone()]).await?;

        // The member may have renewed its lease since the list was read.
        if transaction.revision(&key) == Some(row.revision) {
            remove(table, transaction, &id, DownReason::Failed).await?;
        }
    }
    Ok(first_seen)
}

/// Removes a member with its owned records and claims. Returns `false` if its row has changed since `transaction` read it.
pub(crate) async fn remove(
    table: &Table,
    mut transaction: Transaction,
    member: &MemberId,
    reason: DownReason,
) -> Result<bool> {
    transaction.delete(&member_key(&member.name));
    transaction.log(Change::Down(member.clone(), reason));

    let owned = owned_prefix(member);
    for (key, _) in table.list(&owned).await? {
        transaction.delete(&prefixed(&owned, &key));
    }

    for (key, row) in table.list(CLAIMS).await? {
        if decode::<MemberId>(&row.value)? == *member {
            transaction.delete(&prefixed(CLAIMS, &key));
            transaction.log(Change::ClaimFree(key));
        }
    }

    Ok(table.commit(transaction).await?.is_some())
}
