//! Size limits for records and sync messages.

use pogo_core::record::Record;

use super::ScopedKey;

/// Maximum key length in bytes: enough for a child id (R26) and its prefix.
pub const KEY_MAX: usize = 512;

/// Maximum value size in bytes: enough for a child's state (R26) and its envelope.
pub const VALUE_MAX: usize = (1 << 20) + (64 << 10);

/// Maximum size of a `Records` message. A single large record may exceed it.
pub(super) const MESSAGE_BYTES: usize = 64 << 10;

/// Maximum size of a `Page`. A single large record may exceed it.
pub(super) const PAGE_BYTES: usize = 256 << 10;

/// Maximum total size of the records in one response, unless a single record is larger. Remaining
/// differences wait for the next round.
pub(super) const ANSWER_BYTES: usize = 1 << 20;

/// Maximum size of a key listing, unless a single leaf is larger. Together with the hashes, this
/// keeps one tree comparison near 1 MB.
pub(super) const LISTING_BYTES: usize = 512 << 10;

/// Approximate encoded size of a record's version stamp.
const STAMP_BYTES: usize = 40;

/// Returns the approximate encoded size of a key and its version stamp.
pub(super) fn listed_bytes(key: &ScopedKey) -> usize {
    key.scope.as_str().len() + key.key.as_str().len() + STAMP_BYTES
}

/// Returns the approximate encoded size of a record, in bytes.
pub fn record_bytes(key: &ScopedKey, record: &Record) -> usize {
    listed_bytes(key) + record.value.as_ref().map_or(0, bytes::Bytes::len)
}

/// Returns whether a received record is within the size limits.
pub(crate) fn is_valid(key: &ScopedKey, record: &Record) -> bool {
    key.key.as_str().len() <= KEY_MAX
        && record.value.as_ref().is_none_or(|value| value.len() <= VALUE_MAX)
}
