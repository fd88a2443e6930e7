//! The change log and snapshots from which a replica can be rebuilt, for persistence.
//!
//! Changes may be duplicated or interleaved with snapshot pages, as long as each key's latest
//! change comes last.

use pogo_core::record::Record;
use serde::{Deserialize, Serialize};

use super::{
    ScopedKey, SharedStore, deletion_markers::DeletionMarker, limits::PAGE_BYTES, record_bytes,
};

/// One change of a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// A record was inserted or updated.
    Merged(ScopedKey, Record),
    /// A record was garbage-collected (R19).
    Dropped(ScopedKey),
    /// The marker of a collected tombstone.
    Buried(DeletionMarker),
}

/// One size-limited page of records, in key order.
#[derive(Debug, Default)]
pub struct Page {
    /// The records.
    pub records: Vec<(ScopedKey, Record)>,
    /// Whether more pages follow.
    pub more: bool,
}

impl SharedStore {
    /// Enables or disables change tracking.
    pub fn note_changes(&mut self, on: bool) {
        self.changes = on.then(Vec::new);
    }

    /// Returns the changes since the last call.
    pub fn take_changes(&mut self) -> Vec<Change> {
        self.changes.as_mut().map_or_default(std::mem::take)
    }

    /// Returns whether a change since the last call has made an earlier one obsolete. Replayed changes count too.
    #[cfg(feature = "runtime")]
    pub(crate) fn take_obsolete(&mut self) -> bool {
        std::mem::take(&mut self.has_obsolete)
    }

    /// Replays logged changes.
    pub fn repeat(&mut self, changes: impl IntoIterator<Item = Change>) {
        for change in changes {
            match change {
                Change::Merged(key, record) => self.replay(key, record),
                Change::Dropped(key) => self.erase(&key),
                Change::Buried(marker) => self.markers.put(marker),
            }
        }
    }

    /// Returns the markers of collected tombstones. Together with all pages, they form a full
    /// snapshot.
    pub fn graves(&self) -> Vec<Change> {
        self.markers.all().map(Change::Buried).collect()
    }

    /// Returns the page of records that follows the key `after`.
    pub fn page(&self, after: Option<&ScopedKey>) -> Page {
        let mut size = 0;
        let mut page = Page::default();
        for (key, record) in self.after(after) {
            size += record_bytes(&key, record);
            if size > PAGE_BYTES && !page.records.is_empty() {
                page.more = true;
                break;
            }
            page.records.push((key, record.clone()));
        }
        page
    }

    /// Returns the approximate total size of the records, in bytes.
    pub fn bytes(&self) -> usize {
        self.entries().map(|it| record_bytes(&it.to_key(), &it.record)).sum()
    }
}
