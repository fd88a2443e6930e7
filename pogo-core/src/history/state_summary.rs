//! A state record without the application's state, which is what a store's feed carries (R9).

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::is_state_key;
use crate::{
    id::{BootId, Kind, StateSequence},
    packed::take_packed,
    record::{Key, Record, Stamp, Version},
};

/// Describes a stored state record, but omits the state. It is never stored under the record's key, so no release can
/// mistake it for an empty state. etcd stores it under another key, so its encoding is a stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateSummary {
    stamp: Stamp,
    /// The bytes of the value before the state's length.
    head: Box<[u8]>,
    state_len: usize,
    /// The bytes of the value after the state.
    tail: Box<[u8]>,
}

impl StateSummary {
    /// Summarizes a record. Returns `None` if it holds no state, or if it is addressed to a member.
    pub fn of(key: &Key, record: &Record) -> Option<Self> {
        let value = record.value.as_ref().filter(|_| is_state_key(key))?;
        Self::of_value(record.stamp, value, value.len(), value)
    }

    /// Summarizes an encoded record from its first and last bytes. Returns `None` if they do not suffice.
    pub fn of_ends(start: &[u8], end: &[u8]) -> Option<Self> {
        let ((stamp, len), value) =
            postcard::take_from_bytes::<(Stamp, Option<usize>)>(start).ok()?;
        Self::of_value(stamp, value, len?, end)
    }

    /// Summarizes a value of `len` bytes, which begins with `start` and ends with `end`.
    fn of_value(stamp: Stamp, start: &[u8], len: usize, end: &[u8]) -> Option<Self> {
        let ((_, _, recipient), rest) =
            take_packed::<(Kind, StateSequence, Option<BootId>)>(start).ok()?;
        let head = start.get(..start.len() - rest.len())?;

        let (state_len, rest) = postcard::take_from_bytes::<usize>(rest).ok()?;
        let tail_len = len.checked_sub(start.len() - rest.len())?.checked_sub(state_len)?;
        let tail = end.get(end.len().checked_sub(tail_len)?..)?;

        let head = head.into();
        let tail = tail.into();
        (recipient.is_none() && state_len > 0).then_some(Self { stamp, head, state_len, tail })
    }

    /// Returns the stamp of the record.
    pub const fn stamp(&self) -> Stamp {
        self.stamp
    }

    /// Returns the approximate size of the record's value in bytes.
    pub const fn bytes(&self) -> usize {
        self.state_len.saturating_add(self.head.len() + self.tail.len())
    }

    /// Returns the kind that wrote the state.
    pub fn kind(&self) -> Option<Kind> {
        take_packed::<Kind>(&self.head).ok().map(|(kind, _)| kind)
    }

    /// Returns the position of the state in the encoded record, which has `len` bytes.
    pub fn state_range(&self, len: usize) -> Option<std::ops::Range<usize>> {
        let end = len.checked_sub(self.tail.len())?;
        Some(end.checked_sub(self.state_len)?..end)
    }

    /// Returns the value that the record would have with this state.
    pub(crate) fn value_with(&self, state: &[u8]) -> Bytes {
        // Ten bytes hold any length, so encoding cannot fail.
        let mut buffer = [0; 10];
        let len = postcard::to_slice(&state.len(), &mut buffer).unwrap_or_default();
        [&self.head[..], &*len, state, &self.tail].concat().into()
    }

    /// Returns the record, if `state` is its state.
    pub(crate) fn complete(&self, state: &[u8]) -> Option<Record> {
        let value = (state.len() == self.state_len).then(|| self.value_with(state))?;
        let Version { hlc, author, .. } = self.stamp.version;
        (Version::of(hlc, author, Some(&value)) == self.stamp.version)
            .then_some(Record { stamp: self.stamp, value: Some(value) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{history::StateRecord, record::Stage, stored::encode};

    fn record(state: &[u8], absorb_by: Option<BootId>) -> Record {
        let kind = Kind::new("k").unwrap();
        let lineage = StateSequence::new(3);
        let state = Bytes::copy_from_slice(state);
        let record = StateRecord { kind, lineage, absorb_by, state, is_checkpoint: true };
        let value = record.pack_with_trailer(&"history").unwrap();
        let version = Version::of(7, BootId::from_random(1), Some(&value));
        Record { stamp: Stamp { version, stage: Stage::Live }, value: Some(value) }
    }

    #[test]
    fn summary_omits_only_the_state() {
        let record = record(&[7; 10_000], None);
        let summary = StateSummary::of(&Key::new("state/a"), &record).unwrap();
        assert!(encode(&summary).len() < 80);
        assert_eq!(summary.complete(&[8; 10_000]), None);
        assert_eq!(summary.complete(&[7; 10_000]), Some(record));
    }

    #[test]
    fn ends_of_a_record_give_its_summary_or_none() {
        let record = record(&[7; 1_000], None);
        let bytes = encode(&record);
        let summary = StateSummary::of(&Key::new("state/a"), &record);
        let of = |start, end| StateSummary::of_ends(&bytes[..start], &bytes[bytes.len() - end..]);
        assert_eq!(of(80, 80), summary);
        for (start, end) in (0..80).flat_map(|start| (0..20).map(move |end| (start, end))) {
            assert!(of(start, end).is_none() || of(start, end) == summary, "{start}, {end}");
        }
    }

    #[test]
    fn other_records_and_addressed_state_are_not_summarized() {
        let addressed = record(b"1", Some(BootId::from_random(2)));
        assert_eq!(StateSummary::of(&Key::new("state/a"), &addressed), None);
        assert_eq!(StateSummary::of(&Key::new("fork/0/a"), &record(b"1", None)), None);
    }
}
