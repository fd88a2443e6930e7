//! Injects bugs into a session's shared records.

use std::num::NonZeroU32;

use async_trait::async_trait;
use bytes::Bytes;
use pogo_core::{
    membership::{
        DumpCursor, DumpPage, Expect, MembershipError, Put, PutOutcome, SharedRecords, rows::Rows,
    },
    record::{Key, Record, Stamp},
};

use super::{
    Flaw,
    paused::{round_trip, unavailable},
    session::Part,
};

/// The number of records in a page of a flawed dump.
const PAGE: usize = 500;

impl Part {
    fn cached(&self, keys: &[Key]) -> Vec<Option<Record>> {
        keys.iter().map(|key| self.cache().records.get(key).cloned()).collect()
    }

    async fn write(&self, batch: Vec<Put>) -> Result<Vec<PutOutcome>, MembershipError> {
        let applied = vec![PutOutcome::Applied; batch.len()];
        let is_full = self.server.state().is_full;
        let response = if is_full {
            Err(unavailable("the store is full"))
        } else {
            self.records.put(batch).await
        };

        let is_unaware = self.has(Flaw::WritesUntilItReadsEvicted) && !self.cache().is_evicted;
        match self.reply(response).await {
            Err(MembershipError::SessionEnded) if is_unaware => Ok(applied),
            Err(_) if self.has(Flaw::AcknowledgesFailedWrites) => Ok(applied),
            response => response,
        }
    }

    async fn scan(
        &self,
        from: usize,
        limit: usize,
    ) -> Result<Vec<(Key, Option<Record>)>, MembershipError> {
        let mut all = self.records.dump(None, None).await?.records;
        all.sort_by(|(one, _), (other, _)| one.cmp(other));
        Ok(all.into_iter().skip(from).take(limit).collect())
    }
}

#[warn(clippy::missing_trait_methods)]
#[async_trait]
impl SharedRecords for Part {
    async fn put(&self, mut batch: Vec<Put>) -> Result<Vec<PutOutcome>, MembershipError> {
        let asked = batch.clone();
        if self.has(Flaw::LosesTombstones) {
            batch.retain(|put| put.record.value.is_some());
        }
        for put in batch.iter_mut().filter(|_| self.has(Flaw::TakesTombstonesForAbsent)) {
            let stored = self.records.get(std::slice::from_ref(&put.key)).await?.pop().flatten();
            if put.expect == Expect::Absent && stored.is_some_and(|it| it.value.is_none()) {
                put.expect = Expect::Newer;
            }
        }

        let mut outcomes = self.write(batch).await?;
        match self.flaw {
            Some(Flaw::LosesTombstones) => outcomes.resize(asked.len(), PutOutcome::Applied),
            Some(Flaw::LosesOutcomes) => outcomes.truncate(3),
            Some(Flaw::AppliesWhatIsStale | Flaw::LetsAllRacersWin) => {
                outcomes.fill(PutOutcome::Applied);
            }
            _ => {}
        }
        Ok(outcomes)
    }

    async fn get(&self, keys: &[Key]) -> Result<Vec<Option<Record>>, MembershipError> {
        let mut got = match self.records.get(keys).await {
            Err(_) if self.has(Flaw::ReadsItsCacheOnErrors) => self.cached(keys),
            response => response?,
        };
        if self.has(Flaw::ReadsItsCache) {
            got = self
                .cached(keys)
                .into_iter()
                .zip(got)
                .map(|(cached, read)| cached.or(read))
                .collect();
        }

        // Member "three" joins after all others have died, so it never sees a failure event.
        let alone = self.me.name.as_str() == "three";
        if self.has(Flaw::LosesTheDeadsRecords) && (alone || self.cache().has_seen_a_failure) {
            got.fill(None);
        }
        if self.has(Flaw::MangleValues) {
            for record in got.iter_mut().flatten() {
                record.value = Some(Bytes::from_static(b"mangled"));
            }
        }
        Ok(got)
    }

    async fn stamps(&self, keys: &[Key]) -> Result<Vec<Option<Stamp>>, MembershipError> {
        let mut stamps = match self.records.stamps(keys).await {
            Err(_) if self.has(Flaw::ReadsCachedStampsOnErrors) => {
                self.cached(keys).into_iter().map(|record| Some(record?.stamp)).collect()
            }
            response => response?,
        };
        if self.has(Flaw::OmitsAbsentStamps) {
            stamps.retain(Option::is_some);
        }
        Ok(stamps)
    }

    async fn put_to_quorum(
        &self,
        batch: Vec<Put>,
        size: NonZeroU32,
    ) -> Result<Vec<PutOutcome>, MembershipError> {
        let applied = vec![PutOutcome::Applied; batch.len()];
        match self.records.put_to_quorum(batch, size).await {
            Err(_) if self.has(Flaw::WritesWithoutAQuorum) => Ok(applied),
            response => response,
        }
    }

    async fn get_from_quorum(
        &self,
        keys: &[Key],
        size: NonZeroU32,
    ) -> Result<Vec<Option<Record>>, MembershipError> {
        let is_local = size == NonZeroU32::MIN && !self.has(Flaw::NeedsPeersForAQuorumOfOne);
        match self.records.get_from_quorum(keys, size).await {
            Err(_) if is_local || self.has(Flaw::ReadsWithoutAQuorum) => Ok(self.cached(keys)),
            response => response,
        }
    }

    async fn dump(
        &self,
        cursor: Option<DumpCursor>,
        quorum: Option<NonZeroU32>,
    ) -> Result<DumpPage, MembershipError> {
        match self.flaw {
            Some(Flaw::DumpsOnePage) => Ok(DumpPage::new(self.scan(0, PAGE).await?, None)),
            Some(Flaw::DumpsEachPageAnew) => {
                let from = cursor.map_or(0, |cursor| *cursor.position::<usize>().unwrap());
                let records = self.scan(from, PAGE).await?;
                let next = (records.len() == PAGE).then(|| DumpCursor::new(from + PAGE));
                Ok(DumpPage::new(records, next))
            }
            Some(Flaw::DumpsInTwoReads) => {
                let mut records = self.scan(0, PAGE).await?;
                round_trip().await;
                records.extend(self.scan(PAGE, usize::MAX).await?);
                Ok(DumpPage::new(records, None))
            }
            _ => self.records.dump(cursor, quorum).await,
        }
    }

    async fn collect(
        &self,
        mut batch: Vec<(Key, Stamp)>,
    ) -> Result<Vec<Option<Record>>, MembershipError> {
        for (key, stamp) in batch.iter_mut().filter(|_| self.has(Flaw::CollectsNewerRecords)) {
            let stored = self.records.get(std::slice::from_ref(key)).await?.pop().flatten();
            *stamp = stored.map_or(*stamp, |it| it.stamp);
        }
        self.records.collect(batch).await
    }

    fn rows(&self) -> Option<&dyn Rows> {
        self.records.rows()
    }

    fn generations(&self) -> Vec<u64> {
        self.records.generations()
    }
}
