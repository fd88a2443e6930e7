//! Decodes stored values. A shared record is prefixed with its revision: the number of the log entry that wrote it.

use std::collections::BTreeMap;

use pogo_backend::store::{
    Segment, StoredRecord, decode,
    log_store::{SESSION_BYTES, StoredClaim},
};
use pogo_core::record::{Key, Record};

use crate::reply::Pair;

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

pub(crate) fn stored_record(key: &Key, value: Option<&[u8]>) -> StoredRecord {
    let Some((revision, record)) = value.and_then(parts) else { return StoredRecord::default() };
    StoredRecord { record: decode(key.as_str().as_bytes(), record), revision }
}

/// Decodes a field and its value for a dump.
pub(crate) fn dumped(key: &[u8], value: Option<&[u8]>) -> (Key, Option<Record>) {
    let key = Key::new(String::from_utf8_lossy(key));
    let record = stored_record(&key, value).record;
    (key, record)
}

/// Decodes a claim: its holder's session id, the token number and the holder.
pub(crate) fn claim(value: &[u8]) -> Option<StoredClaim> {
    let (number, owner) = parts(value.get(SESSION_BYTES..)?)?;
    Some(StoredClaim { owner: decode(b"claims", owner)?, number })
}

/// Decodes a member's log segments in write order.
pub(crate) fn in_order(segments: Vec<Pair>) -> Vec<Segment> {
    let segments: BTreeMap<Vec<u8>, Vec<u8>> = segments.into_iter().collect();
    segments.into_iter().filter_map(|(number, text)| decode(&number, &text)).collect()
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
