//! Shared records as ordinary keys, written with compare-and-set on the modification revision.

use async_trait::async_trait;
use etcd_client::{Compare, CompareOp, KeyValue, Txn, TxnOp, TxnOpResponse};
use pogo_core::{
    membership::MembershipError,
    record::{Key, Record},
    store::{StoredRecord, Table, Write, decode},
};

use crate::{
    NAME,
    error::unavailable,
    session::{Changed, Shared},
};

/// Maximum number of nested transactions per request. etcd allows 128 operations.
pub(crate) const MAX_BATCH: usize = 100;
/// Maximum request size in bytes. etcd allows 1.5 MiB.
pub(crate) const MAX_REQUEST_BYTES: usize = 1_200 * 1024;

/// Returns how many of these values fit in one request, and their total size. The first is always
/// included.
pub(crate) fn fitting(sizes: impl Iterator<Item = usize>) -> (usize, usize) {
    let (mut count, mut size) = (0, 0);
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

fn stored_record(kv: Option<&KeyValue>) -> StoredRecord {
    match kv {
        Some(kv) => {
            StoredRecord { record: decode(kv.key(), kv.value()), revision: kv.mod_revision() }
        }
        None => StoredRecord::default(),
    }
}

#[async_trait]
impl Table for Shared {
    fn backend(&self) -> &'static str {
        NAME
    }

    async fn read(&self, keys: &[Key]) -> Result<Vec<StoredRecord>, MembershipError> {
        let mut records = Vec::with_capacity(keys.len());
        for keys in keys.chunks(MAX_BATCH) {
            let reads = keys.iter().map(|key| TxnOp::get(self.keys.shared(key), None)).collect();
            for response in self.read_all(reads).await? {
                if let TxnOpResponse::Get(stored) = response {
                    records.push(stored_record(stored.kvs().first()));
                }
            }
        }
        Ok(records)
    }

    fn fitting(&self, sizes: &mut dyn Iterator<Item = usize>) -> usize {
        fitting(sizes).0
    }

    async fn write(
        &self,
        writes: &[&mut Write<'_>],
    ) -> Result<Vec<Option<StoredRecord>>, MembershipError> {
        let operation = |write: &&mut Write<'_>| {
            let key = self.keys.shared(write.key());
            let is_unchanged =
                Compare::mod_revision(key.clone(), CompareOp::Equal, write.revision());
            let txn = Txn::new()
                .when([is_unchanged])
                .and_then([TxnOp::put(key.clone(), write.value.clone(), None)])
                .or_else([TxnOp::get(key, None)]);
            TxnOp::txn(txn)
        };
        let (_, size) = fitting(writes.iter().map(|write| write.value.len()));
        let operations = writes.iter().map(operation).collect();
        let unexpected = || unavailable("unexpected response from etcd");
        let changed = self.change(Vec::new(), operations, size).await?;
        let Changed::Done { responses, .. } = changed else { return Err(unexpected()) };
        let refused = responses.into_iter().take(writes.len()).map(|response| match response {
            TxnOpResponse::Txn(response) if response.succeeded() => Ok(None),
            TxnOpResponse::Txn(response) => match response.op_responses().first() {
                Some(TxnOpResponse::Get(stored)) => Ok(Some(stored_record(stored.kvs().first()))),
                _ => Err(unexpected()),
            },
            TxnOpResponse::Put(_) | TxnOpResponse::Get(_) | TxnOpResponse::Delete(_) => {
                Err(unexpected())
            }
        });
        refused.collect()
    }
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
