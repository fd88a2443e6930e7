//! Reads and writes shared records. A record's revision is the number of the log entry that wrote it.

use std::num::NonZeroU32;

use async_trait::async_trait;
use futures_util::future::try_join_all;
use pogo_core::{
    membership::{
        DumpCursor, DumpPage, MembershipError, Put, PutOutcome, SharedRecords, rows::Rows,
    },
    node::{is_completion, is_spec_key, is_state_key},
    record::{Key, Record, Stage, Stamp},
};

use super::{
    SessionRequests, Shared, dump, generation::confirmed, limits::MAX_RECORDS, session::Handle,
};
use crate::store::{BatchSize, StoredRecord, Table, Write, check_size, lock, put};

/// Returns whether a record stops or completes a child, or deletes data. A full store should accept these.
pub fn is_removal(record: &Record) -> bool {
    record.value.is_none() || record.stamp.stage == Stage::Done || is_completion(record)
}

#[async_trait]
impl<S: SessionRequests> Table for Shared<S> {
    fn backend(&self) -> &'static str {
        S::NAME
    }

    fn compares_stamps(&self) -> bool {
        true
    }

    async fn read(&self, keys: &[Key]) -> Result<Vec<StoredRecord>, MembershipError> {
        let mut records = Vec::with_capacity(keys.len());
        let limit = &self.limits.reads;
        for (keys, bytes) in self.sizes.split(keys, limit.get().items) {
            let read = S::read(self, keys, bytes);
            records.extend(limit.measure(BatchSize::items(keys.len()), read).await?);
        }
        Ok(records)
    }

    fn fitting(&self, sizes: &mut dyn Iterator<Item = usize>) -> usize {
        self.limits.writes.get().fitting(sizes)
    }

    async fn write(
        &self,
        writes: &[&mut Write<'_>],
    ) -> Result<Vec<Option<StoredRecord>>, MembershipError> {
        S::write(self, writes).await
    }
}

impl<S: SessionRequests> Handle<S> {
    /// Writes the allowed part of a rejected batch, so that the other writes cannot block it.
    /// Returns `None` if nothing was written.
    async fn put_part(
        &self,
        batch: &[Put],
        is_allowed: fn(&Put) -> bool,
    ) -> Option<Vec<PutOutcome>> {
        let allowed: Vec<Put> = batch.iter().filter(|put| is_allowed(put)).cloned().collect();
        if allowed.is_empty() {
            return None;
        }

        let outcomes = match put(&*self.shared, &allowed).await {
            Ok(outcomes) => outcomes,
            Err(MembershipError::Ambiguous { .. }) => Vec::new(),
            Err(_) => return None,
        };

        let mut outcomes = outcomes.into_iter();
        let known = batch.iter().map(|put| if is_allowed(put) { outcomes.next() } else { None });
        Some(known.map(|outcome| outcome.unwrap_or(PutOutcome::Ambiguous)).collect())
    }

    /// Fails if the result of a read that has just returned must not be used.
    fn check_read<T>(&self, keys: &[Key], found: &[Option<T>]) -> Result<(), MembershipError> {
        // Without its spec, a lost entity would be reported as one that does not exist.
        let may_be_lost = |(key, found): (&Key, &Option<T>)| {
            is_state_key(key) || (found.is_none() && is_spec_key(key))
        };

        if keys.iter().zip(found).any(may_be_lost) {
            S::check_failover(&self.shared)?;
        }
        S::check_read(&self.shared)
    }

    /// Deletes the records that still have the given stamps, and returns those that remain (R19).
    async fn delete(&self, batch: &[(Key, Stamp)]) -> Result<Vec<Option<Record>>, MembershipError> {
        let shared = &*self.shared;
        let limit = &shared.limits.deletions;
        let keys: Vec<_> = batch.iter().map(|(key, _)| key.clone()).collect();
        let mut stamps = batch.iter().map(|(_, stamp)| *stamp);

        // The cost of a deletion grows with the size of the value.
        let mut remaining = Vec::with_capacity(batch.len());
        for (keys, _) in shared.sizes.split(&keys, limit.get().items) {
            let mut unchanged = Vec::new();
            for ((key, stored), stamp) in keys.iter().zip(shared.read(keys).await?).zip(&mut stamps)
            {
                if stored.has(stamp) {
                    unchanged.push((key.clone(), stored.revision));
                }
            }

            limit.measure(BatchSize::items(unchanged.len()), S::delete(shared, &unchanged)).await?;
            remaining.extend(shared.read(keys).await?.into_iter().map(|stored| stored.record));
        }
        Ok(remaining)
    }
}

#[async_trait]
impl<S: SessionRequests> SharedRecords for Handle<S> {
    async fn put(&self, batch: Vec<Put>) -> Result<Vec<PutOutcome>, MembershipError> {
        check_size(batch.iter().filter_map(|put| put.record.value.as_ref()))?;

        let write = async {
            if batch.iter().any(|put| is_state_key(&put.key))
                && let Err(error) = S::check_failover(&self.shared)
            {
                return self.put_part(&batch, |put| !is_state_key(&put.key)).await.ok_or(error);
            }

            match put(&*self.shared, &batch).await {
                Err(error) if self.shared.is_full() => {
                    self.put_part(&batch, |put| is_removal(&put.record)).await.ok_or(error)
                }
                result => result,
            }
        };
        confirmed(&self.shared, Box::pin(write)).await
    }

    async fn get(&self, keys: &[Key]) -> Result<Vec<Option<Record>>, MembershipError> {
        let stored = self.shared.read(keys).await?;
        let records: Vec<_> = stored.into_iter().map(|stored| stored.record).collect();
        self.check_read(keys, &records)?;
        Ok(records)
    }

    async fn stamps(&self, keys: &[Key]) -> Result<Vec<Option<Stamp>>, MembershipError> {
        let batches: Vec<_> =
            keys.chunks(MAX_RECORDS.items).map(|chunk| S::stamps(&self.shared, chunk)).collect();
        let stamps = try_join_all(batches).await?.concat();
        self.check_read(keys, &stamps)?;
        Ok(stamps)
    }

    async fn collect(
        &self,
        batch: Vec<(Key, Stamp)>,
    ) -> Result<Vec<Option<Record>>, MembershipError> {
        confirmed(&self.shared, Box::pin(self.delete(&batch))).await
    }

    async fn dump(
        &self,
        cursor: Option<DumpCursor>,
        _quorum: Option<NonZeroU32>,
    ) -> Result<DumpPage, MembershipError> {
        let page = match S::dump_with_rows(&self.shared, cursor.as_ref()).await? {
            Some(page) => page,
            None => dump::page(&self.shared, cursor).await?,
        };
        S::check_read(&self.shared)?;
        Ok(page)
    }

    fn rows(&self) -> Option<&dyn Rows> {
        S::HAS_ROWS.then_some(self)
    }

    fn generations(&self) -> Vec<u64> {
        lock(&self.shared.memory).history.generations()
    }
}
