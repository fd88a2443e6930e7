//! Publishes a member's status and owned records.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use pogo_core::{
    id::MemberId,
    membership::{
        self, ChallengeRecords, ExpelOutcome, MemberInfo, MemberStatus, MembershipError,
        OwnedUpdate, Storage, holds::Holds,
    },
    mutant::is_mutated,
    record::Key,
    time::Timestamp,
};

use super::{SessionRequests, Shared, generation::confirmed, session::Handle};
use crate::store::{Log, Presence, check_size, encode, latest_values, lock};

/// A segment to append to the member's log of owned records.
#[derive(Debug)]
pub struct SegmentWrite {
    pub number: u64,
    pub value: Vec<u8>,
    /// Whether the segment belongs to a compaction, which the change log omits.
    pub is_repeat: bool,
    /// If set, the segments before this number are deleted.
    pub keep_from: Option<u64>,
}

#[async_trait]
impl<S: SessionRequests> membership::Presence for Handle<S> {
    async fn set_status(&self, status: MemberStatus) -> Result<(), MembershipError> {
        if *lock(&self.status) == Some(status) {
            return Ok(());
        }
        if !is_mutated("failed status change is ignored") {
            *lock(&self.status) = None;
        }

        let registration = encode(&Presence::Here(MemberInfo { status, ..self.info.clone() }));
        confirmed(&self.shared, S::set_registration(&self.shared, registration)).await?;
        *lock(&self.status) = Some(status);
        Ok(())
    }

    async fn publish(&self, batch: Vec<OwnedUpdate>) -> Result<(), MembershipError> {
        if batch.is_empty() {
            return Ok(());
        }
        check_size(batch.iter().filter_map(|update| update.value.as_ref()))?;

        let mut log = self.owned_log.lock().await;
        let parts = log.append(batch);
        confirmed(&self.shared, Box::pin(self.write_segments(&mut log, parts, None))).await?;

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
        Ok(latest_values(S::segments(&self.shared, member).await?.into_iter(), keys))
    }

    fn lease_deadline(&self) -> Option<Timestamp> {
        Some(self.shared.lease_deadline())
    }

    fn storage(&self) -> Option<Storage> {
        S::storage(&self.shared)
    }

    async fn expel(&self, member: &MemberId) -> Result<ExpelOutcome, MembershipError> {
        confirmed(&self.shared, S::expel(&self.shared, member)).await
    }

    fn challenge_records(&self) -> Option<ChallengeRecords> {
        Some(self.shared.events.challenge_records())
    }

    fn holds(&self) -> Option<Arc<dyn Holds>> {
        Some(Arc::<Shared<S>>::clone(&self.shared))
    }

    async fn leave(&self) -> Result<(), MembershipError> {
        S::leave(&self.shared).await?;
        self.shared.link.end();
        Ok(())
    }
}

impl<S: SessionRequests> Handle<S> {
    /// Appends segments. The last request also deletes the segments before `keep_from`.
    async fn write_segments(
        &self,
        log: &mut Log,
        parts: Vec<Vec<u8>>,
        keep_from: Option<u64>,
    ) -> Result<(), MembershipError> {
        let last = parts.len().saturating_sub(1);
        for (at, value) in parts.into_iter().enumerate() {
            let write = SegmentWrite {
                number: log.number(),
                value,
                is_repeat: keep_from.is_some(),
                keep_from: keep_from.filter(|_| at == last),
            };
            S::append_segment(&self.shared, write).await?;
        }
        Ok(())
    }
}
