//! The Redis implementations of the `Presence` and `SharedRecords` traits.

use std::{collections::BTreeMap, num::NonZeroU32, sync::Arc};

use async_trait::async_trait;
use bytes::Bytes;
use pogo_core::{
    id::MemberId,
    membership::{
        DumpCursor, DumpPage, MemberStatus, MembershipError, OwnedUpdate, Presence as PresenceApi,
        Put, PutOutcome, SharedRecords, Storage,
    },
    record::{Key, Record, Stamp},
    store::{Log, Presence, Segment, Table, check_size, decode, encode, latest_values, lock, put},
    time::Timestamp,
};
use redis::cmd;
use tokio::sync::Mutex;
use tokio_util::task::AbortOnDropHandle;

use crate::{
    error::Intent,
    joining::free_claims,
    quota,
    records::{self, is_removal},
    replication::{check_lease, replicated},
    reply::{Pair, pairs},
    scripts::{PUBLISH, SET_STATUS},
    session::Shared,
};

/// Publishes a member's status and owned records to Redis.
#[derive(Debug)]
pub(crate) struct RedisPresence {
    pub(crate) shared: Arc<Shared>,
    pub(crate) log: Mutex<Log>,
    pub(crate) _task: Arc<AbortOnDropHandle<()>>,
}

#[async_trait]
impl PresenceApi for RedisPresence {
    async fn set_status(&self, status: MemberStatus) -> Result<(), MembershipError> {
        let mut info = lock(&self.shared.info).clone();
        if info.status == status {
            return Ok(());
        }
        info.status = status;
        let registration = encode(&Presence::Here(info.clone()));
        replicated(&self.shared, self.shared.change_and_track(&SET_STATUS, [registration], 0))
            .await?;
        *lock(&self.shared.info) = info;
        Ok(())
    }

    async fn publish(&self, batch: Vec<OwnedUpdate>) -> Result<(), MembershipError> {
        if batch.is_empty() {
            return Ok(());
        }
        check_size(batch.iter().filter_map(|update| update.value.as_ref()))?;
        let mut log = self.log.lock().await;
        let parts = log.append(batch);
        replicated(&self.shared, self.write_segments(&mut log, parts, None)).await?;
        if let Some((first, all)) = log.repeat() {
            self.write_segments(&mut log, all, Some(first)).await?;
            log.repeated(first);
        }
        Ok(())
    }

    async fn owned(
        &self,
        member: &MemberId,
        keys: &[Key],
    ) -> Result<Vec<Option<Bytes>>, MembershipError> {
        let reply =
            self.shared.query(cmd("HGETALL").arg(self.shared.keys.segments(member)), 0).await?;
        let segments = pairs(reply).map_err(|it| it.into_error(Intent::Read))?;
        Ok(latest_values(in_order(segments), keys))
    }

    fn lease_deadline(&self) -> Option<Timestamp> {
        Some(self.shared.lease_deadline())
    }

    fn storage(&self) -> Option<Storage> {
        quota::storage(&self.shared)
    }

    async fn leave(&self) -> Result<(), MembershipError> {
        let shared = &self.shared;
        let mut reply = shared.change_and_track(&SET_STATUS, [Vec::new()], 0).await?;
        if reply.number().is_ok_and(|left| left > 0)
            && let Ok((connection, _)) = shared.link.connection()
        {
            free_claims(&connection, &shared.keys, &shared.config, &shared.me.name).await;
        }
        shared.link.end();
        Ok(())
    }
}

impl RedisPresence {
    /// Appends segments. The last request also deletes the segments before `keep_from`.
    async fn write_segments(
        &self,
        log: &mut Log,
        parts: Vec<Vec<u8>>,
        keep_from: Option<u64>,
    ) -> Result<(), MembershipError> {
        let last = parts.len().saturating_sub(1);
        for (at, part) in parts.into_iter().enumerate() {
            let kind = if keep_from.is_some() { "repeat" } else { "" };
            let keep = keep_from.filter(|_| at == last).map(number).unwrap_or_default();
            let label = self.shared.next_label();
            let arguments =
                [kind.into(), keep.into_bytes(), label, number(log.number()).into_bytes(), part];
            self.shared.change_and_track(&PUBLISH, arguments, 0).await?;
        }
        Ok(())
    }
}

/// Formats a segment number as fixed-width hex, so that it sorts correctly as a string.
fn number(number: u64) -> String {
    format!("{number:016x}")
}

/// Decodes a member's log segments in write order.
pub(crate) fn in_order(segments: Vec<Pair>) -> impl Iterator<Item = Segment> {
    let segments: BTreeMap<Vec<u8>, Vec<u8>> = segments.into_iter().collect();
    segments.into_iter().filter_map(|(number, text)| decode(&number, &text))
}

/// Reads and writes shared records in Redis.
#[derive(Debug)]
pub(crate) struct RedisRecords {
    pub(crate) shared: Arc<Shared>,
    pub(crate) _task: Arc<AbortOnDropHandle<()>>,
}

impl RedisRecords {
    /// Writes only the removals in a batch that a full server has rejected, so that other writes
    /// cannot block a stop. Returns `None` if nothing was written.
    async fn put_removals(&self, batch: &[Put]) -> Option<Vec<PutOutcome>> {
        let removals: Vec<Put> =
            batch.iter().filter(|it| is_removal(&it.record)).cloned().collect();
        if removals.is_empty() {
            return None;
        }
        let mut outcomes = match put(&*self.shared, &removals).await {
            Ok(outcomes) => outcomes,
            Err(MembershipError::Ambiguous { .. }) => Vec::new(),
            Err(_) => return None,
        }
        .into_iter();
        let known =
            batch.iter().map(|it| if is_removal(&it.record) { outcomes.next() } else { None });
        Some(known.map(|outcome| outcome.unwrap_or(PutOutcome::Ambiguous)).collect())
    }
}

#[async_trait]
impl SharedRecords for RedisRecords {
    async fn put(&self, batch: Vec<Put>) -> Result<Vec<PutOutcome>, MembershipError> {
        check_size(batch.iter().filter_map(|put| put.record.value.as_ref()))?;
        let write = async {
            match put(&*self.shared, &batch).await {
                Err(error) if self.shared.oom.is_full() => {
                    self.put_removals(&batch).await.ok_or(error)
                }
                result => result,
            }
        };
        replicated(&self.shared, write).await
    }

    async fn get(&self, keys: &[Key]) -> Result<Vec<Option<Record>>, MembershipError> {
        let records = Table::read(&*self.shared, keys).await?;
        check_lease(&self.shared)?;
        Ok(records.into_iter().map(|stored_record| stored_record.record).collect())
    }

    async fn stamps(&self, keys: &[Key]) -> Result<Vec<Option<Stamp>>, MembershipError> {
        let stamps = records::stamps(&self.shared, keys).await?;
        check_lease(&self.shared)?;
        Ok(stamps)
    }

    async fn collect(
        &self,
        batch: Vec<(Key, Stamp)>,
    ) -> Result<Vec<Option<Record>>, MembershipError> {
        replicated(&self.shared, records::collect(&self.shared, &batch)).await
    }

    async fn dump(
        &self,
        cursor: Option<DumpCursor>,
        _quorum: Option<NonZeroU32>,
    ) -> Result<DumpPage, MembershipError> {
        let page = crate::dump::page(&self.shared, cursor).await?;
        check_lease(&self.shared)?;
        Ok(page)
    }
}
