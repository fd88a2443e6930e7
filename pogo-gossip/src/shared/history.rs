//! A replica as a history of changes, which makes the same replica elsewhere: on a disk.
//!
//! Changes may be repeated, and everything that there is may be told in parts between them: what
//! counts is that each key's last change comes last.

use pogo_core::record::Record;
use serde::{Deserialize, Serialize};

use super::{ScopedKey, SharedStore, graves::Grave, limits::PAGE_BYTES, record_bytes};

/// One change of a replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// A record was taken in.
    Merged(ScopedKey, Record),
    /// A record went (R19).
    Dropped(ScopedKey),
    /// A tombstone had gone before.
    Buried(Grave),
}

/// Records in the order of keys, as many as are handed out at once.
#[derive(Debug, Default)]
pub struct Page {
    /// The records.
    pub records: Vec<(ScopedKey, Record)>,
    /// There are more after the last of them.
    pub more: bool,
}

impl SharedStore {
    /// Notes changes from now on, or no more.
    pub fn note_changes(&mut self, on: bool) {
        self.changes = on.then(Vec::new);
    }

    /// What has changed since the last call.
    pub fn take_changes(&mut self) -> Vec<Change> {
        self.changes.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Repeats changes of another replica.
    pub fn repeat(&mut self, changes: impl IntoIterator<Item = Change>) {
        for change in changes {
            match change {
                Change::Merged(key, record) => {
                    self.merge(key, record);
                }
                Change::Dropped(key) => self.erase(&key),
                Change::Buried(grave) => self.graves.put(grave),
            }
        }
    }

    /// The graves; with them and all pages a replica is whole.
    pub fn graves(&self) -> Vec<Change> {
        self.graves.all().map(Change::Buried).collect()
    }

    /// Records from after a key.
    pub fn page(&self, after: Option<&ScopedKey>) -> Page {
        let (mut size, mut page) = (0, Page::default());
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

    /// What all records take, about, in bytes.
    pub fn bytes(&self) -> usize {
        self.entries().map(|it| record_bytes(&it.to_key(), &it.record)).sum()
    }
}
