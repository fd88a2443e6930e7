//! The etcd implementations of the `Presence` and `SharedRecords` traits.

use std::{num::NonZeroU32, sync::Arc};

use async_trait::async_trait;
use bytes::Bytes;
use etcd_client::{GetOptions, PutOptions, TxnOp};
use pogo_backend::store::{Log, Presence, check_size, decode, encode, latest_values, lock, put};
use pogo_core::{
    id::MemberId,
    membership::{
        ChallengeRecords, DumpCursor, DumpPage, ExpelOutcome, MemberStatus, MembershipError,
        OwnedUpdate, Presence as PresenceApi, Put, PutOutcome, SharedRecords, Storage,
        holds::Holds,
    },
    record::{Key, Record, Stamp},
    time::Timestamp,
};
use tokio::sync::Mutex;
use tokio_util::task::AbortOnDropHandle;

use crate::{
    LOG, claim_leases, owned_records::append, records, session::Shared, stamps::StampReader,
};

/// Publishes a member's status and owned records to etcd.
#[derive(Debug)]
pub(crate) struct EtcdPresence {
    pub(crate) shared: Arc<Shared>,
    pub(crate) log: Mutex<Log>,
    pub(crate) challenges: ChallengeRecords,
    pub(crate) _task: Arc<AbortOnDropHandle<()>>,
}

#[async_trait]
impl PresenceApi for EtcdPresence {
    async fn set_status(&self, status: MemberStatus) -> Result<(), MembershipError> {
        let shared = &self.shared;
        let mut info = lock(&shared.info).clone();
        if info.status == status {
            return Ok(());
        }

        info.status = status;
        let key = shared.keys.member(&shared.me.name);
        let value = encode(&Presence::Here(info.clone()));
        let leased = PutOptions::new().with_lease(shared.lease);
        let write = TxnOp::put(key, value, Some(leased));
        shared.change(Vec::new(), vec![write], 0).await?;

        *lock(&shared.info) = info;
        Ok(())
    }

    async fn publish(&self, batch: Vec<OwnedUpdate>) -> Result<(), MembershipError> {
        if batch.is_empty() {
            return Ok(());
        }
        check_size(batch.iter().filter_map(|update| update.value.as_ref()))?;
        append(&mut *self.log.lock().await, &self.shared, batch).await
    }

    async fn owned(
        &self,
        member: &MemberId,
        keys: &[Key],
    ) -> Result<Vec<Option<Bytes>>, MembershipError> {
        let prefix = self.shared.keys.segments(&member.name, member.incarnation);
        let response = self.shared.get(prefix, Some(GetOptions::new().with_prefix())).await?;
        Ok(latest_values(response.kvs().iter().filter_map(|kv| decode(kv.key(), kv.value())), keys))
    }

    fn lease_deadline(&self) -> Option<Timestamp> {
        Some(self.shared.renewed.sent() + self.shared.config.ttl)
    }

    fn storage(&self) -> Option<Storage> {
        *lock(&self.shared.storage)
    }

    async fn expel(&self, member: &MemberId) -> Result<ExpelOutcome, MembershipError> {
        crate::expulsion::expel(&self.shared, member).await
    }

    fn challenge_records(&self) -> Option<ChallengeRecords> {
        Some(self.challenges.clone())
    }

    fn holds(&self) -> Option<Arc<dyn Holds>> {
        Some(Arc::<Shared>::clone(&self.shared))
    }

    async fn leave(&self) -> Result<(), MembershipError> {
        let shared = &self.shared;
        let leased = PutOptions::new().with_lease(shared.lease);
        let word = encode(&Presence::Left(shared.me.clone()));
        let write = TxnOp::put(shared.keys.member(&shared.me.name), word, Some(leased));

        // The link ends as soon as the feed has this write.
        let connection = shared.link.connection();
        shared.change(Vec::new(), vec![write], 0).await?;

        // The leave is already published. Revoking the lease only removes the keys sooner.
        if let Ok((connection, _)) = connection
            && let Err(why) = claim_leases::revoke(&shared.config, &connection, shared.lease).await
        {
            tracing::debug!(target: LOG, ?why, "cannot revoke the lease after leaving; it will expire");
        }

        shared.link.end();
        Ok(())
    }
}

/// Reads and writes shared records in etcd.
#[derive(Debug)]
pub(crate) struct EtcdRecords {
    pub(crate) shared: Arc<Shared>,
    pub(crate) stamps: StampReader,
    pub(crate) _task: Arc<AbortOnDropHandle<()>>,
}

#[async_trait]
impl SharedRecords for EtcdRecords {
    async fn put(&self, batch: Vec<Put>) -> Result<Vec<PutOutcome>, MembershipError> {
        check_size(batch.iter().filter_map(|put| put.record.value.as_ref()))?;
        put(&*self.shared, &batch).await
    }

    async fn get(&self, keys: &[Key]) -> Result<Vec<Option<Record>>, MembershipError> {
        records::get(&self.shared, keys).await
    }

    async fn stamps(&self, keys: &[Key]) -> Result<Vec<Option<Stamp>>, MembershipError> {
        self.stamps.read(&self.shared, keys).await
    }

    async fn collect(
        &self,
        batch: Vec<(Key, Stamp)>,
    ) -> Result<Vec<Option<Record>>, MembershipError> {
        records::collect(&self.shared, &batch).await
    }

    async fn dump(
        &self,
        cursor: Option<DumpCursor>,
        _quorum: Option<NonZeroU32>,
    ) -> Result<DumpPage, MembershipError> {
        crate::dump::page(&self.shared, cursor).await
    }

    fn generations(&self) -> Vec<u64> {
        lock(&self.shared.history).generations()
    }
}
