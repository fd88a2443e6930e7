//! Conditional writes of shared records, using the store's compare-and-set on revisions.

use std::collections::BTreeMap;

use async_trait::async_trait;
use bytes::Bytes;
use pogo_core::{
    membership::{Expect, MembershipError, Put, PutOutcome},
    record::{Key, Record, Stamp},
    stored::encode,
};

use crate::LOG;

/// Maximum number of attempts to write a contended record.
const MAX_ATTEMPTS: u32 = 16;

/// Maximum size of a record value. It fits a child's state plus overhead, within etcd's request limit.
pub const MAX_VALUE_BYTES: usize = 1024 * 1024 + 64 * 1024;

/// Rejects a batch that contains an oversized value, before any of it is sent.
///
/// # Errors
/// Returns [`MembershipError::TooLarge`] if a value exceeds [`MAX_VALUE_BYTES`].
pub fn check_size<'a>(values: impl Iterator<Item = &'a Bytes>) -> Result<(), MembershipError> {
    let len = values.map(Bytes::len).max().unwrap_or_default();
    if len > MAX_VALUE_BYTES {
        return Err(MembershipError::TooLarge { len, max: MAX_VALUE_BYTES });
    }
    Ok(())
}

/// The record stored at a key, and its revision.
#[derive(Debug, Clone, Default)]
pub struct StoredRecord {
    /// The record, or `None` if it is absent or undecodable. An undecodable value can be
    /// overwritten.
    pub record: Option<Record>,
    /// The revision of the last write, or 0 if the key does not exist.
    pub revision: i64,
}

impl StoredRecord {
    /// Returns whether a record with this stamp is stored.
    pub fn has(&self, stamp: Stamp) -> bool {
        self.record.as_ref().is_some_and(|record| record.stamp == stamp)
    }
}

/// A pending write of one record.
#[derive(Debug)]
pub struct Write<'a> {
    index: usize,
    put: &'a Put,
    /// The encoded record.
    pub value: Vec<u8>,
    stored: Option<StoredRecord>,
}

impl Write<'_> {
    /// Returns the key to write.
    pub const fn key(&self) -> &Key {
        &self.put.key
    }

    /// Returns the record to write.
    pub const fn record(&self) -> &Record {
        &self.put.record
    }

    /// Returns the revision that the key must still have for the write to apply.
    pub fn revision(&self) -> i64 {
        self.stored.as_ref().map_or(0, |stored| stored.revision)
    }

    /// Returns the bytes with which the encoded record must begin, if they replace the revision as the condition. No
    /// other stamp begins with them. This is `None` unless the table [compares stamps](Table::compares_stamps).
    pub fn expected_prefix(&self) -> Option<Vec<u8>> {
        self.expected_stamp().map(|stamp| encode(&stamp))
    }

    /// Returns the stamp that this write replaces, unless the stored record has been read.
    fn expected_stamp(&self) -> Option<Stamp> {
        let Expect::Exactly(stamp) = self.put.expect else { return None };
        (self.stored.is_none() && self.put.record.stamp > stamp).then_some(stamp)
    }
}

/// The store operations needed to read and write shared records.
#[async_trait]
pub trait Table: Sync {
    /// Returns the backend's name.
    fn backend(&self) -> &'static str;

    /// Returns whether [`write`](Self::write) honours [`Write::expected_prefix`]. A record can then be replaced without
    /// being read first.
    fn compares_stamps(&self) -> bool {
        false
    }

    /// Reads the given keys, in order.
    ///
    /// # Errors
    /// Returns [`MembershipError`] if the read fails.
    async fn read(&self, keys: &[Key]) -> Result<Vec<StoredRecord>, MembershipError>;

    /// Returns how many values of these sizes fit in one request. The result is at least 1.
    fn fitting(&self, sizes: &mut dyn Iterator<Item = usize>) -> usize;

    /// Writes each record if its revision is unchanged. Returns `None` for each applied write and
    /// the stored record for each conflict.
    ///
    /// # Errors
    /// Returns [`MembershipError`] on failure. After `Ambiguous`, the writes may have been applied.
    async fn write(
        &self,
        writes: &[&mut Write<'_>],
    ) -> Result<Vec<Option<StoredRecord>>, MembershipError>;
}

/// Writes each record if its precondition holds, retrying on revision conflicts.
///
/// # Errors
/// Returns [`MembershipError`] if the whole batch failed or got no response.
pub async fn put(table: &impl Table, batch: &[Put]) -> Result<Vec<PutOutcome>, MembershipError> {
    let mut outcomes: Vec<Option<PutOutcome>> = vec![None; batch.len()];

    // Writes to the same key go in separate rounds, so that each sees the previous one.
    let mut rounds: Vec<Vec<(usize, &Put)>> = Vec::new();
    let mut seen: BTreeMap<&Key, usize> = BTreeMap::new();
    for (index, put) in batch.iter().enumerate() {
        let round = seen.entry(&put.key).and_modify(|round| *round += 1).or_insert(0);
        if rounds.len() <= *round {
            rounds.push(Vec::new());
        }
        if let Some(round) = rounds.get_mut(*round) {
            round.push((index, put));
        }
    }

    for round in rounds {
        match put_distinct(table, round, &mut outcomes).await {
            Ok(()) => {}
            // An error would tell the caller that no record was written.
            Err(error) if outcomes.iter().any(Option::is_some) => {
                tracing::debug!(target: LOG, %error, "a batch of records was partially written");
                break;
            }
            Err(error) => return Err(error),
        }
    }

    Ok(outcomes.into_iter().map(|outcome| outcome.unwrap_or(PutOutcome::Ambiguous)).collect())
}

/// Writes records whose keys are all distinct.
async fn put_distinct(
    table: &impl Table,
    puts: Vec<(usize, &Put)>,
    outcomes: &mut [Option<PutOutcome>],
) -> Result<(), MembershipError> {
    let mut writes: Vec<Write<'_>> = puts
        .into_iter()
        .map(|(index, put)| {
            let value = encode(&put.record);
            // Skip the read for a new record. If one exists, the conflict returns it.
            let stored = (put.expect == Expect::Absent).then(StoredRecord::default);
            Write { index, put, value, stored }
        })
        .collect();

    for _ in 0..MAX_ATTEMPTS {
        if writes.is_empty() {
            return Ok(());
        }
        try_all(table, &mut writes, outcomes).await?;
        writes.retain(|write| outcomes.get(write.index).is_some_and(Option::is_none));
    }

    let why = "too many concurrent writes to the same records; retry later";
    Err(MembershipError::Unavailable { backend: table.backend(), reason: why.to_owned() })
}

/// Makes one attempt: reads unknown revisions, checks preconditions and writes with
/// compare-and-set.
async fn try_all(
    table: &impl Table,
    writes: &mut [Write<'_>],
    outcomes: &mut [Option<PutOutcome>],
) -> Result<(), MembershipError> {
    let compares_stamps = table.compares_stamps();
    let must_read = |write: &Write<'_>| {
        write.stored.is_none() && !(compares_stamps && write.expected_stamp().is_some())
    };
    let unknown: Vec<Key> =
        writes.iter().filter(|write| must_read(write)).map(|write| write.put.key.clone()).collect();
    if !unknown.is_empty() {
        let mut found = table.read(&unknown).await?.into_iter();
        for write in writes.iter_mut().filter(|write| must_read(write)) {
            write.stored = found.next();
        }
    }

    for write in writes.iter() {
        let judged =
            write.stored.as_ref().and_then(|stored| write.put.judge(stored.record.as_ref()));
        if let (Some(slot), Some(judged)) = (outcomes.get_mut(write.index), judged) {
            *slot = Some(judged);
        }
    }

    let mut due: Vec<&mut Write<'_>> = writes
        .iter_mut()
        .filter(|write| outcomes.get(write.index).is_some_and(Option::is_none))
        .collect();
    while !due.is_empty() {
        let count = table.fitting(&mut due.iter().map(|write| write.value.len()));
        let rest = due.split_off(count.clamp(1, due.len()));

        let refused = table.write(&due).await?;
        for (write, stored) in due.iter_mut().zip(refused) {
            match stored {
                None => {
                    if let Some(slot) = outcomes.get_mut(write.index) {
                        *slot = Some(PutOutcome::Applied);
                    }
                }
                stored => write.stored = stored,
            }
        }

        due = rest;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use pogo_core::{
        id::BootId,
        record::{Stage, Version},
    };

    use super::*;

    /// A table in which every compare-and-set on the key `contended` fails.
    struct Contended;

    #[async_trait]
    impl Table for Contended {
        fn backend(&self) -> &'static str {
            "test"
        }

        async fn read(&self, keys: &[Key]) -> Result<Vec<StoredRecord>, MembershipError> {
            Ok(vec![StoredRecord::default(); keys.len()])
        }

        fn fitting(&self, sizes: &mut dyn Iterator<Item = usize>) -> usize {
            sizes.count()
        }

        async fn write(
            &self,
            writes: &[&mut Write<'_>],
        ) -> Result<Vec<Option<StoredRecord>>, MembershipError> {
            Ok(writes
                .iter()
                .map(|it| (it.key().as_str() == "contended").then(StoredRecord::default))
                .collect())
        }
    }

    #[tokio::test]
    async fn partially_written_batch_is_not_reported_as_unavailable() {
        let stamp =
            Stamp { version: Version::of(1, BootId::from_random(1), None), stage: Stage::Live };
        let batch = ["free", "contended"].map(|key| Put {
            key: Key::new(key),
            record: Record { stamp, value: None },
            expect: Expect::Newer,
        });
        assert_eq!(
            put(&Contended, &batch).await.unwrap(),
            [PutOutcome::Applied, PutOutcome::Ambiguous]
        );
    }
}
