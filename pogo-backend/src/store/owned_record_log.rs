//! A member's owned records, stored as an append-only log of segments.
//!
//! Each batch is appended as one or more segments. When the log outgrows the live data, it is
//! compacted: all live records are appended again and older segments are deleted. A batch therefore
//! costs one write, and a lease expiry deletes few keys, regardless of the number of children.

use std::collections::BTreeMap;

use bytes::Bytes;
use pogo_core::{id::MemberName, membership::OwnedUpdate, record::Key};

use super::codec::{Segment, segments};

/// Maximum size of a segment in bytes, unless a single record is larger.
const MAX_SEGMENT_BYTES: usize = 256 * 1024;
/// Minimum number of appended bytes that triggers a compaction.
const MIN_GROWTH: usize = 64 * 1024;
/// Number of segments above which the log is compacted, regardless of size.
const MAX_SEGMENTS: u64 = 256;

/// The writer's state for a member's log of owned records.
#[derive(Debug, Default)]
pub struct Log {
    records: BTreeMap<Key, Bytes>,
    /// The approximate size of `records` in bytes.
    size: usize,
    /// The numbers of the oldest stored segment and of the next one to write.
    first: u64,
    next: u64,
    /// Bytes appended since the last compaction.
    grown: usize,
}

impl Log {
    /// Applies a batch and returns its encoded segments, which must be written in order.
    ///
    /// Later compactions include the batch even if its write fails. Appending it again after an
    /// error is safe.
    pub fn append(&mut self, batch: Vec<OwnedUpdate>) -> Vec<Vec<u8>> {
        for update in &batch {
            self.note(update);
        }
        let parts = segments(batch, MAX_SEGMENT_BYTES, false);
        self.grown += parts.iter().map(Vec::len).sum::<usize>();
        parts
    }

    /// Allocates the next segment number. Numbers are never reused, even if a write fails.
    pub const fn number(&mut self) -> u64 {
        let number = self.next;
        self.next += 1;
        number
    }

    /// Returns a compacted copy of the log and the number of its first segment, or `None` if no
    /// compaction is due. After writing it, delete the earlier segments and call [`Log::repeated`].
    #[doc(alias = "compact")]
    pub fn repeat(&self) -> Option<(u64, Vec<Vec<u8>>)> {
        let is_heavy = self.grown > MIN_GROWTH.max(self.size);
        if !is_heavy && self.next - self.first <= MAX_SEGMENTS {
            return None;
        }

        let update = |(key, value): (&Key, &Bytes)| OwnedUpdate {
            key: key.clone(),
            value: Some(value.clone()),
        };
        let live = self.records.iter().map(update).collect();
        Some((self.next, segments(live, MAX_SEGMENT_BYTES, true)))
    }

    /// Records a completed compaction that starts at segment `first`.
    pub const fn repeated(&mut self, first: u64) {
        self.first = first;
        self.grown = 0;
    }

    fn note(&mut self, update: &OwnedUpdate) {
        let key_size = update.key.as_str().len() + 16;
        let former = match &update.value {
            Some(value) => {
                self.size += value.len() + key_size;
                self.records.insert(update.key.clone(), value.clone())
            }
            None => self.records.remove(&update.key),
        };

        if let Some(former) = former {
            self.size = self.size.saturating_sub(former.len() + key_size);
        }
    }
}

/// Reassembles batches of owned records from members' log segments.
#[derive(Debug, Default)]
pub struct Reports {
    /// Batches whose last segment has not arrived yet.
    unfinished: BTreeMap<MemberName, Vec<OwnedUpdate>>,
}

impl Reports {
    /// Reads the next segment of a member; returns the batch that it completes.
    pub fn read(&mut self, member: &MemberName, segment: Segment) -> Option<Vec<OwnedUpdate>> {
        let mut updates = self.unfinished.remove(member).unwrap_or_default();
        updates.extend(segment.updates);
        if segment.has_more {
            self.unfinished.insert(member.clone(), updates);
            return None;
        }
        Some(updates)
    }

    /// Discards the incomplete batch of a departed member.
    pub fn forget(&mut self, member: &MemberName) {
        self.unfinished.remove(member);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::decode;

    fn update(key: usize, len: usize) -> OwnedUpdate {
        OwnedUpdate { key: Key::new(format!("k{key}")), value: Some(vec![7; len].into()) }
    }

    #[test]
    fn log_is_compacted_when_it_outgrows_the_live_data() {
        let mut log = Log::default();
        for n in 0..1_000 {
            for _segment in log.append(vec![update(n % 10, 1_000)]) {
                log.number();
            }
            if let Some((first, all)) = log.repeat() {
                assert!(n >= 60, "after {n} batches");
                assert_eq!((first, all.len()), (n as u64 + 1, 1));
                log.repeated(first);
                assert_eq!(log.repeat(), None);
                return;
            }
        }
        panic!("the log was never compacted");
    }

    #[test]
    fn batch_in_several_segments_is_read_as_one() {
        let batch: Vec<_> = (0..5).map(|n| update(n, 200_000)).collect();
        let parts = Log::default().append(batch.clone());
        assert!(parts.len() > 1);
        let mut reports = Reports::default();
        let a = MemberName::new("a").unwrap();
        let read = parts.iter().map(|part| reports.read(&a, decode(b"k", part).unwrap()));
        let read: Vec<_> = read.collect();
        assert!(read.iter().rev().skip(1).all(Option::is_none));
        assert_eq!(read.last().unwrap().as_deref(), Some(&batch[..]));
    }
}
