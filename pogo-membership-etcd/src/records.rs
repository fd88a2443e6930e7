//! Shared records as ordinary keys, written with compare-and-set on the stamp or the modification revision.

use async_trait::async_trait;
use etcd_client::{Compare, CompareOp, KeyValue, Txn, TxnOp, TxnOpResponse};
use pogo_backend::store::{BatchSize, FeedRecord, StoredRecord, Table, Write, decode, encode};
use pogo_core::{
    membership::MembershipError,
    node::StateSummary,
    record::{Key, Record, Stamp},
};

use crate::{
    NAME,
    error::{is_response_of_full_store, unavailable},
    keys::Keys,
    older_data::add_missing_mirror,
    session::{Changed, Shared},
};

/// Maximum number of operations per transaction. etcd allows 128.
pub(crate) const MAX_BATCH: usize = 100;
/// Maximum request size in bytes. etcd allows 1.5 MiB.
pub(crate) const MAX_REQUEST_BYTES: usize = 1_200 * 1024;
pub(crate) const MAX_READ: BatchSize = BatchSize::items(MAX_BATCH);
/// Only the bytes bound a write, because they include an [overhead](write_overhead) for each record.
pub(crate) const MAX_WRITE: BatchSize = BatchSize { items: usize::MAX, bytes: MAX_REQUEST_BYTES };

/// An upper bound on the bytes that one operation needs besides its key prefix and value.
const OPERATION_BYTES: usize = 550;
/// The largest mirror. A larger one is left empty.
const MAX_MIRROR_BYTES: usize = 1024;

/// Returns how many of these values fit in one request, and their total size. The first is always
/// included.
pub(crate) fn fitting(sizes: impl Iterator<Item = usize>) -> (usize, usize) {
    let mut count = 0;
    let mut size = 0;
    for one in sizes {
        let one = one + 512;
        if count > 0 && (count == MAX_BATCH || size + one > MAX_REQUEST_BYTES) {
            break;
        }
        count += 1;
        size += one;
    }
    (count, size)
}

/// Returns the bytes that a write needs besides its value.
///
/// Each write sends its key up to five times. At most seven groups fit, so the request also stays within etcd's limit of 128
/// operations along any path of nested transactions.
fn write_overhead(keys: &Keys) -> usize {
    5 * (keys.scope().len() + OPERATION_BYTES) + MAX_MIRROR_BYTES
}

fn stored_record(kv: Option<&KeyValue>) -> StoredRecord {
    match kv {
        Some(kv) => {
            StoredRecord { record: decode(kv.key(), kv.value()), revision: kv.mod_revision() }
        }
        None => StoredRecord::default(),
    }
}

/// Returns the value of the mirror of a write.
fn mirror_value(write: &Write<'_>) -> Vec<u8> {
    let summary = StateSummary::of(write.key(), write.record()).map(FeedRecord::Summary);
    let whole = || {
        (write.value.len() < MAX_MIRROR_BYTES).then(|| FeedRecord::Whole(write.record().clone()))
    };
    let value = summary.or_else(whole).map(|record| encode(&record));
    value.filter(|value| value.len() <= MAX_MIRROR_BYTES).unwrap_or_default()
}

/// Writes that succeed or fail together. If they fail, the transaction returns the stored records.
#[derive(Default)]
struct Group {
    conditions: Vec<Compare>,
    puts: Vec<TxnOp>,
    gets: Vec<TxnOp>,
}

impl Group {
    /// Returns whether another write, which has up to two conditions and two operations, may exceed the limit.
    fn is_full(&self) -> bool {
        self.conditions.len().max(self.puts.len()) >= MAX_BATCH
    }

    fn add(&mut self, keys: &Keys, write: &Write<'_>) {
        let key = keys.shared(write.key());
        if let Some(prefix) = write.expected_prefix() {
            // The byte after the stamp is 0 for a tombstone and 1 for a value.
            let end = [prefix.as_slice(), &[2]].concat();
            self.conditions.push(Compare::value(key.clone(), CompareOp::Greater, prefix));
            self.conditions.push(Compare::value(key.clone(), CompareOp::Less, end));
        } else {
            self.conditions.push(Compare::mod_revision(
                key.clone(),
                CompareOp::Equal,
                write.revision(),
            ));
        }

        self.puts.push(TxnOp::put(key.clone(), write.value.clone(), None));
        if let Some(mirror) = keys.mirror(write.key()) {
            self.puts.push(TxnOp::put(mirror, mirror_value(write), None));
        }
        self.gets.push(TxnOp::get(key, None));
    }
}

#[async_trait]
impl Table for Shared {
    fn backend(&self) -> &'static str {
        NAME
    }

    fn compares_stamps(&self) -> bool {
        true
    }

    async fn read(&self, keys: &[Key]) -> Result<Vec<StoredRecord>, MembershipError> {
        let mut records = Vec::with_capacity(keys.len());
        for (keys, bytes) in self.sizes.split(keys, self.read_limit.get().items) {
            let reads: Vec<_> = keys.iter().map(|key| (self.keys.shared(key), None)).collect();
            let read = self.get_each(&reads, bytes);
            let found = self.read_limit.measure(BatchSize::items(keys.len()), read).await?;
            records.extend(found.iter().map(|kv| stored_record(kv.as_ref())));
        }
        Ok(records)
    }

    fn fitting(&self, sizes: &mut dyn Iterator<Item = usize>) -> usize {
        let overhead = write_overhead(&self.keys);
        self.write_limit.get().fitting(sizes.map(|size| size + overhead))
    }

    async fn write(
        &self,
        writes: &[&mut Write<'_>],
    ) -> Result<Vec<Option<StoredRecord>>, MembershipError> {
        // One request needs one fsync, and a transaction per group costs the server less than one
        // per record. A conflict fails its whole group, whose other writes are then retried.
        let mut groups = vec![Group::default()];
        for write in writes {
            if groups.last().is_some_and(Group::is_full) {
                groups.push(Group::default());
            }
            if let Some(group) = groups.last_mut() {
                group.add(&self.keys, write);
            }
        }

        let lens: Vec<_> = groups.iter().map(|group| group.gets.len()).collect();
        let operation = |group: Group| {
            TxnOp::txn(Txn::new().when(group.conditions).and_then(group.puts).or_else(group.gets))
        };
        let bytes: usize = writes.iter().map(|write| write.value.len()).sum();
        let size = bytes + writes.len() * OPERATION_BYTES;
        let operations = groups.into_iter().map(operation).collect();

        let overhead = write_overhead(&self.keys);
        let sent = BatchSize::of(writes.iter().map(|write| write.value.len() + overhead));
        let change = self.change_values(Vec::new(), operations, size, bytes);
        let changed = match self.write_limit.measure(sent, change).await {
            Err(error) if is_response_of_full_store(&error) => {
                return read_outcomes(self, writes).await.ok_or(error);
            }
            result => result?,
        };
        let Changed::Done { responses, .. } = changed else {
            return Err(unavailable("unexpected response from etcd"));
        };

        let mut conflicts = Vec::with_capacity(writes.len());
        for (response, len) in responses.into_iter().zip(lens) {
            let TxnOpResponse::Txn(group) = response else { continue };
            conflicts.extend(group.op_responses().iter().take(len).map(|response| {
                let TxnOpResponse::Get(stored) = response else { return None };
                Some(stored_record(stored.kvs().first()))
            }));
        }
        Ok(conflicts)
    }
}

/// Returns the stored records if they show for each write whether it was applied.
///
/// A full store refuses every retry. Without this read, the outcome would stay unknown until it has space again, and the reads of
/// an entity would wait for that.
async fn read_outcomes(
    shared: &Shared,
    writes: &[&mut Write<'_>],
) -> Option<Vec<Option<StoredRecord>>> {
    let keys: Vec<_> = writes.iter().map(|write| write.key().clone()).collect();
    let found = Table::read(shared, &keys).await.ok()?;

    for (write, stored) in writes.iter().zip(&found) {
        let is_unchanged = match write.expected_prefix() {
            Some(stamp) => {
                stored.record.as_ref().is_some_and(|record| encode(&record.stamp) == stamp)
            }
            None => stored.revision == write.revision(),
        };
        if stored.has(write.record().stamp) {
            shared.note_written(stored.revision);
        } else if !is_unchanged {
            return None;
        }
    }

    Some(found.into_iter().map(Some).collect())
}

/// Deletes the records that still have the given stamps, and returns those that remain (R19).
pub(crate) async fn collect(
    shared: &Shared,
    batch: &[(Key, Stamp)],
) -> Result<Vec<Option<Record>>, MembershipError> {
    let mut remaining = Vec::with_capacity(batch.len());
    for batch in batch.chunks(MAX_BATCH) {
        let keys: Vec<_> = batch.iter().map(|(key, _)| key.clone()).collect();

        let mut mirrors = Vec::new();
        let mut operations = Vec::new();
        for ((key, stamp), stored) in batch.iter().zip(Table::read(shared, &keys).await?) {
            if stored.has(*stamp) {
                let mirror = shared.keys.mirror(key);
                let key = shared.keys.shared(key);
                let is_unchanged =
                    Compare::mod_revision(key.clone(), CompareOp::Equal, stored.revision);
                mirrors.extend(
                    mirror
                        .as_deref()
                        .map(|mirror| add_missing_mirror(mirror, is_unchanged.clone())),
                );

                let deletes: Vec<_> =
                    mirror.into_iter().chain([key]).map(|key| TxnOp::delete(key, None)).collect();
                operations.push(TxnOp::txn(Txn::new().when([is_unchanged]).and_then(deletes)));
            }
        }

        if !mirrors.is_empty() {
            shared.change(Vec::new(), mirrors, 0).await?;
        }
        if !operations.is_empty() {
            operations.push(TxnOp::put(shared.keys.collected(), "", None));
            shared.change(Vec::new(), operations, 0).await?;
        }

        remaining.extend(get(shared, &keys).await?);
    }
    Ok(remaining)
}

/// Reads records. Missing keys yield `None`.
pub(crate) async fn get(
    shared: &Shared,
    keys: &[Key],
) -> Result<Vec<Option<Record>>, MembershipError> {
    let records = Table::read(shared, keys).await?;
    Ok(records.into_iter().map(|stored_record| stored_record.record).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_respects_server_limits_and_includes_the_first_write() {
        assert_eq!(fitting(std::iter::repeat_n(10, 250)).0, MAX_BATCH);
        assert_eq!(fitting([5_000_000, 10].into_iter()).0, 1);
        assert_eq!(fitting(std::iter::repeat_n(500_000, 9)).0, 2);
        assert_eq!(fitting(std::iter::empty()).0, 0);
    }
}
