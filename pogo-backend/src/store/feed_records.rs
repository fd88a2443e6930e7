//! Shared records in the form in which a feed delivers them, and the events of a snapshot.

use std::collections::BTreeMap;

use bytes::Bytes;
use pogo_core::{
    id::{MemberId, MemberName},
    membership::{Event, OwnedUpdate},
    node::StateSummary,
    record::{Key, Record},
};
use serde::{Deserialize, Serialize};

use super::{Reports, Segment};

/// Maximum number of owned records in one event of a snapshot.
const CHUNK: usize = 256;
/// The same for shared records. An event fits into the memory of a B-tree node that has just been freed. Larger ones
/// would need a second copy of the snapshot, which the allocator does not return to the system.
const SHARED_CHUNK: usize = 8;

/// A shared record, or only its summary if it holds a child's state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum FeedRecord {
    /// The record itself.
    Whole(Record),
    /// A state record without its state.
    Summary(StateSummary),
}

impl FeedRecord {
    /// Summarizes the record if that is possible.
    pub fn of(key: &Key, record: Record) -> Self {
        StateSummary::of(key, &record).map_or(Self::Whole(record), Self::Summary)
    }

    /// Returns the approximate size of the stored value in bytes.
    pub fn stored_bytes(&self) -> usize {
        match self {
            Self::Whole(record) => record.value.as_ref().map_or(0, Bytes::len),
            Self::Summary(summary) => summary.bytes(),
        }
    }

    /// Groups records into events of at most `len` records, and keeps their order.
    pub fn events(records: impl IntoIterator<Item = (Key, Self)>, len: usize) -> Vec<Event> {
        let mut events = Vec::new();
        for (key, record) in records {
            match (events.last_mut(), record) {
                (Some(Event::Shared(last)), Self::Whole(record)) if last.len() < len => {
                    last.push((key, record));
                }
                (Some(Event::Summaries(last)), Self::Summary(summary)) if last.len() < len => {
                    last.push((key, summary));
                }
                (_, Self::Whole(record)) => events.push(Event::Shared(vec![(key, record)])),
                (_, Self::Summary(summary)) => events.push(Event::Summaries(vec![(key, summary)])),
            }
        }
        events
    }
}

/// Collects the records of a snapshot.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct SnapshotRecords {
    /// The shared records.
    pub shared: BTreeMap<Key, FeedRecord>,
    /// Incomplete batches of owned records, which the feed continues.
    pub reports: Reports,
    owned: BTreeMap<MemberName, BTreeMap<Key, Bytes>>,
}

impl SnapshotRecords {
    /// Applies the next segment of a member's log.
    pub fn add_segment(&mut self, member: &MemberName, segment: Segment) {
        let Some(updates) = self.reports.read(member, segment) else { return };

        let records = self.owned.entry(member.clone()).or_default();
        for OwnedUpdate { key, value } in updates {
            match value {
                Some(value) => records.insert(key, value),
                None => records.remove(&key),
            };
        }
    }

    /// Removes the owned records of a member that has departed.
    pub fn forget(&mut self, member: &MemberName) {
        self.owned.remove(member);
        self.reports.forget(member);
    }

    /// Takes the events for the shared records, and for the owned records of `members`.
    pub fn take_events<'a>(&mut self, members: impl Iterator<Item = &'a MemberId>) -> Vec<Event> {
        let mut events = FeedRecord::events(std::mem::take(&mut self.shared), SHARED_CHUNK);

        for id in members {
            let records = self.owned.remove(&id.name).into_iter().flatten();
            let updates: Vec<_> =
                records.map(|(key, value)| OwnedUpdate { key, value: Some(value) }).collect();
            for chunk in updates.chunks(CHUNK) {
                events.push(Event::Owned(id.clone(), chunk.to_vec()));
            }
        }
        events
    }
}

/// Returns the latest value of each key in a member's log. The segments must be in write order.
pub fn latest_values(segments: impl Iterator<Item = Segment>, keys: &[Key]) -> Vec<Option<Bytes>> {
    let mut found = vec![None; keys.len()];
    for update in segments.flat_map(|segment| segment.updates) {
        let slots = keys.iter().zip(&mut found).filter(|(key, _)| **key == update.key);
        slots.for_each(|(_, slot)| slot.clone_from(&update.value));
    }
    found
}
