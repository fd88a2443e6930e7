//! Shared records as fields of one hash. Each value is prefixed with its revision: the number of
//! the log entry that wrote it.

use async_trait::async_trait;
use futures_util::future::try_join_all;
use pogo_core::{
    membership::MembershipError,
    node::StateSummary,
    record::{Key, Record, Stage, Stamp},
    store::{StoredRecord, Table, Write, decode, encode},
};
use redis::cmd;

use crate::{
    NAME,
    error::Intent,
    reply::{Reply, bytes},
    scripts::{COLLECT, PUT, READ_STAMPS},
    session::Shared,
};

/// Maximum number of records per request, which limits how long the server is blocked.
const MAX_BATCH: usize = 250;
/// Maximum request size in bytes, unless a single record is larger.
const MAX_REQUEST_BYTES: usize = 1024 * 1024;
/// The length of the revision prefix in hex digits.
const REVISION_DIGITS: usize = 16;

/// Splits a stored value into its revision and its payload.
pub(crate) fn parts(value: &[u8]) -> Option<(i64, &[u8])> {
    let (number, record) = value.split_at_checked(REVISION_DIGITS)?;
    Some((i64::from_str_radix(std::str::from_utf8(number).ok()?, 16).ok()?, record))
}

/// Decodes a stored value into its revision and record. Returns `None` if it is invalid.
pub(crate) fn record(key: &Key, value: &[u8]) -> Option<(i64, Record)> {
    let (number, record) = parts(value)?;
    Some((number, decode(key.as_str().as_bytes(), record)?))
}

/// Returns whether a record stops or completes a child, or deletes data. A full server accepts these.
pub(crate) fn is_removal(record: &Record) -> bool {
    record.value.is_none()
        || record.stamp.stage == Stage::Done
        || pogo_core::node::is_completion(record)
}

fn stored_record(key: &Key, value: Option<&[u8]>) -> StoredRecord {
    let Some((revision, record)) = value.and_then(parts) else { return StoredRecord::default() };
    StoredRecord { record: decode(key.as_str().as_bytes(), record), revision }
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
        for (keys, size) in self.sizes.split(keys, MAX_BATCH) {
            let mut command = cmd("HMGET");
            command.arg(self.keys.shared());
            for key in keys {
                command.arg(key.as_str());
            }
            let unexpected = |it: crate::error::Failure| it.into_error(Intent::Read);
            let mut reply = Reply::of(self.query(&command, size).await?).map_err(unexpected)?;
            for key in keys {
                let value = reply.bytes().map_err(unexpected)?;
                records.push(stored_record(key, value.as_deref()));
            }
        }
        Ok(records)
    }

    fn fitting(&self, sizes: &mut dyn Iterator<Item = usize>) -> usize {
        let mut total = 0;
        let fits = |size: &usize| {
            total += size;
            total <= MAX_REQUEST_BYTES
        };
        sizes.take(MAX_BATCH).take_while(fits).count().max(1)
    }

    async fn write(
        &self,
        writes: &[&mut Write<'_>],
    ) -> Result<Vec<Option<StoredRecord>>, MembershipError> {
        let arguments = writes.iter().flat_map(|write| {
            let condition = match (write.expected_prefix(), write.revision()) {
                (Some(stamp), _) => [b"s", stamp.as_slice()].concat(),
                (None, 0) => Vec::new(),
                (None, revision) => format!("r{revision:016x}").into_bytes(),
            };
            let summary = StateSummary::of(write.key(), write.record()).map(|it| encode(&it));
            let key = write.key().as_str().as_bytes().to_vec();
            [key, condition, write.value.clone(), summary.unwrap_or_default()]
        });
        let kind =
            if writes.iter().all(|write| is_removal(write.record())) { "removals" } else { "" };
        let arguments: Vec<_> =
            [kind.into(), self.next_label()].into_iter().chain(arguments).collect();
        let size = writes.iter().map(|write| write.value.len()).sum();
        let mut reply = self.change_and_track(&PUT, arguments, size).await?;
        let mut refused = Vec::with_capacity(writes.len());
        for write in writes {
            refused.push(match reply.next() {
                Some(redis::Value::Int(_)) => None,
                other => {
                    let value = bytes(other.unwrap_or_default())
                        .map_err(|it| it.into_error(Intent::Write))?;
                    Some(stored_record(write.key(), value.as_deref()))
                }
            });
        }
        Ok(refused)
    }
}

/// Reads the stamps of records without transferring their values.
pub(crate) async fn stamps(
    shared: &Shared,
    keys: &[Key],
) -> Result<Vec<Option<Stamp>>, MembershipError> {
    let batches = keys.chunks(MAX_BATCH).map(|keys| stamps_of_batch(shared, keys));
    Ok(try_join_all(batches).await?.concat())
}

async fn stamps_of_batch(
    shared: &Shared,
    keys: &[Key],
) -> Result<Vec<Option<Stamp>>, MembershipError> {
    let arguments: Vec<_> = keys.iter().map(|key| key.as_str().as_bytes().to_vec()).collect();
    let mut reply = shared.run(&READ_STAMPS, arguments, 0, Intent::Read).await?;
    let mut stamps = Vec::with_capacity(keys.len());
    for _ in keys {
        let start = reply.bytes().map_err(|it| it.into_error(Intent::Read))?;
        stamps.push(start.and_then(|start| postcard::from_bytes(&start).ok()));
    }
    Ok(stamps)
}

/// Deletes the records that still have the given stamps, and returns those that remain (R19).
pub(crate) async fn collect(
    shared: &Shared,
    batch: &[(Key, Stamp)],
) -> Result<Vec<Option<Record>>, MembershipError> {
    let mut remaining = Vec::with_capacity(batch.len());
    for batch in batch.chunks(MAX_BATCH) {
        let keys: Vec<_> = batch.iter().map(|(key, _)| key.clone()).collect();
        let mut arguments = Vec::new();
        for ((key, stamp), stored) in batch.iter().zip(shared.read(&keys).await?) {
            if stored.has(*stamp) {
                arguments.extend(
                    [key.to_string(), format!("{:016x}", stored.revision)].map(String::into_bytes),
                );
            }
        }
        shared.change_and_track(&COLLECT, arguments, 0).await?;
        remaining.extend(shared.read(&keys).await?.into_iter().map(|it| it.record));
    }
    Ok(remaining)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn field_is_parsed_into_its_number_and_record() {
        assert_eq!(parts(b"00000000000000ffabc"), Some((255, &b"abc"[..])));
        assert_eq!(parts(b"00000000000000ff"), Some((255, &b""[..])));
        for unexpected in [&b""[..], b"ff", b"another program's value"] {
            assert_eq!(parts(unexpected), None);
        }
    }
}
