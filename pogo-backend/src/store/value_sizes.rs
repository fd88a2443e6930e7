//! Splits reads by the expected size of their responses.
//!
//! A store cannot limit a response by bytes. Even a small write, such as a tombstone, first reads
//! the value that it replaces, so the session remembers the sizes of large values from its feed.

use std::sync::Mutex;

use pogo_core::{
    membership::Event,
    record::{Key, Record},
};
use rustc_hash::FxHashMap;
use xxhash_rust::xxh3::xxh3_64;

use super::connection::lock;

/// Values up to this many bytes are tracked only for the total.
const UNTRACKED_BYTES: usize = 4 * 1024;
/// Maximum expected size of a response, unless a single value is larger.
const RESPONSE_BYTES: usize = 1024 * 1024;
/// The approximate bytes that a stored record needs for its stamp, revision and lengths.
const RECORD_OVERHEAD: u64 = 64;

/// The sizes of the large values in the store, by the hash of their key. A collision only makes a read larger or smaller.
#[derive(Debug, Default)]
pub struct ValueSizes(Mutex<Sizes>);

#[derive(Debug, Default)]
struct Sizes {
    by_key: FxHashMap<u32, u32>,
    total: Option<u64>,
}

impl Sizes {
    /// Returns the size of a large value, or 0 for any other.
    fn of_large(&self, key: &Key) -> usize {
        let bytes = self.by_key.get(&hash(key)).map(|bytes| *bytes as usize);
        bytes.filter(|bytes| *bytes > UNTRACKED_BYTES).unwrap_or_default()
    }
}

fn hash(key: &Key) -> u32 {
    u32::try_from(xxh3_64(key.as_str().as_bytes()) >> 32).unwrap_or_default()
}

impl ValueSizes {
    pub(super) fn observe(&self, event: &Event) {
        if let Event::Shared(records) = event {
            let size = |record: &Record| record.value.as_ref().map_or(0, bytes::Bytes::len);
            self.note(records.iter().map(|(key, record)| (key, Some(size(record)))));
        } else if let Event::Summaries(summaries) = event {
            self.note(summaries.iter().map(|(key, summary)| (key, Some(summary.bytes()))));
        } else if let Event::SharedGone(keys) = event {
            self.note(keys.iter().map(|key| (key, None)));
        } else if matches!(event, Event::Reset { .. }) {
            let mut sizes = lock(&self.0);
            sizes.by_key.clear();
            sizes.total = sizes.total.and(Some(0));
        }
    }

    /// Records the current size of each value, or `None` if its record was deleted.
    fn note<'a>(&self, values: impl Iterator<Item = (&'a Key, Option<usize>)>) {
        let mut sizes = lock(&self.0);
        for (key, bytes) in values {
            let is_tracked = |size: &usize| *size > UNTRACKED_BYTES || sizes.total.is_some();
            let bytes =
                bytes.filter(is_tracked).map(|size| u32::try_from(size).unwrap_or(u32::MAX));
            let before = match bytes {
                Some(bytes) => sizes.by_key.insert(hash(key), bytes),
                None => sizes.by_key.remove(&hash(key)),
            };

            let stored = |size: u32| u64::from(size) + key.as_str().len() as u64 + RECORD_OVERHEAD;
            if let Some(total) = &mut sizes.total {
                *total =
                    (*total + bytes.map_or(0, stored)).saturating_sub(before.map_or(0, stored));
            }
        }
    }

    /// Also tracks small values, which [`total`](Self::total) needs. Call this before the first snapshot.
    pub fn track_total(&self) {
        lock(&self.0).total.get_or_insert(0);
    }

    /// Returns the approximate size of all shared records in bytes, if it is tracked.
    pub fn total(&self) -> Option<u64> {
        lock(&self.0).total
    }

    /// Splits `keys` into reads of at most `max_keys` keys, each with its expected size in bytes.
    pub fn split<'a>(&self, mut keys: &'a [Key], max_keys: usize) -> Vec<(&'a [Key], usize)> {
        let sizes = lock(&self.0);
        let mut reads = Vec::new();

        while !keys.is_empty() {
            let mut count = 0;
            let mut bytes = 0;
            for size in keys.iter().map(|key| sizes.of_large(key)) {
                if count > 0 && (count >= max_keys || bytes + size > RESPONSE_BYTES) {
                    break;
                }
                count += 1;
                bytes += size;
            }

            let (read, rest) = keys.split_at(count);
            reads.push((read, bytes));
            keys = rest;
        }
        reads
    }
}

#[cfg(test)]
mod tests {
    use pogo_core::{
        id::BootId,
        record::{Record, Stage, Stamp, Version},
    };

    use super::*;

    #[test]
    fn reads_are_split_by_the_current_sizes() {
        let keys = ["a", "b", "c", "d"].map(Key::new);
        let stamp =
            Stamp { version: Version::of(1, BootId::from_random(1), None), stage: Stage::Live };
        let written = |key: &Key, bytes| {
            Event::Shared(vec![(key.clone(), Record { stamp, value: Some(vec![0; bytes].into()) })])
        };
        let sizes = ValueSizes::default();
        let split = || -> Vec<_> {
            sizes.split(&keys, 3).into_iter().map(|(keys, bytes)| (keys.len(), bytes)).collect()
        };
        for (key, bytes) in keys.iter().zip([1_100_000, 500_000, 500_000, 500_000]) {
            sizes.observe(&written(key, bytes));
        }
        assert_eq!(split(), [(1, 1_100_000), (2, 1_000_000), (1, 500_000)]);
        sizes.observe(&written(&keys[0], 10));
        sizes.observe(&Event::SharedGone(vec![keys[1].clone()]));
        assert_eq!(split(), [(3, 500_000), (1, 500_000)]);
    }
}
