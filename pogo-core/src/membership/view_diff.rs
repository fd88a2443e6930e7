//! Mark-and-sweep detection of entries that are missing from a new snapshot.
//!
//! After a compaction, trimmed stream, flush, restore or healed partition, the backend sends
//! `Reset`, a snapshot and `Synced`. The snapshot's entries are applied as ordinary changes, and
//! unmarked entries are then removed. This causes no spurious joins or leaves, and needs no second
//! copy of the state.

use std::collections::BTreeSet;

use rustc_hash::FxHashSet;

use super::Event;
use crate::{id::BootId, record::Key};

/// Tracks which members and records appear in the snapshot being received.
#[derive(Debug, Clone, Default)]
pub struct ViewDiff {
    marks: Option<Marks>,
}

#[derive(Debug, Clone, Default)]
struct Marks {
    rolled_back: bool,
    members: BTreeSet<BootId>,
    shared: FxHashSet<Key>,
    owned: BTreeSet<(BootId, Key)>,
}

/// A completed snapshot, used to test which known entries no longer exist.
#[derive(Debug, Clone)]
pub struct Gone {
    marks: Marks,
}

impl ViewDiff {
    /// Marks the entries in `event`. Returns the completed snapshot on `Synced`.
    pub fn observe(&mut self, event: &Event) -> Option<Gone> {
        match event {
            Event::Reset { rolled_back } => {
                // If a snapshot restarts, remember that the interrupted one reported a rollback.
                let rolled_back =
                    *rolled_back || self.marks.as_ref().is_some_and(|marks| marks.rolled_back);
                self.marks = Some(Marks { rolled_back, ..Marks::default() });
            }
            Event::Synced => return self.marks.take().map(|marks| Gone { marks }),
            Event::MemberUp(member) => {
                if let Some(marks) = &mut self.marks {
                    marks.members.insert(member.id.boot);
                }
            }
            Event::MemberDown(member, _) => {
                if let Some(marks) = &mut self.marks {
                    marks.members.remove(&member.boot);
                }
            }
            Event::Shared(records) => {
                if let Some(marks) = &mut self.marks {
                    marks.shared.extend(records.iter().map(|(key, _)| key.clone()));
                }
            }
            Event::Summaries(summaries) => {
                if let Some(marks) = &mut self.marks {
                    marks.shared.extend(summaries.iter().map(|(key, _)| key.clone()));
                }
            }
            Event::Owned(member, updates) => {
                if let Some(marks) = &mut self.marks {
                    for update in updates {
                        let entry = (member.boot, update.key.clone());
                        if update.value.is_some() {
                            marks.owned.insert(entry);
                        } else {
                            marks.owned.remove(&entry);
                        }
                    }
                }
            }
            Event::SharedGone(_)
            | Event::ClaimFree(_)
            | Event::Evicted
            | Event::ReadOnly(_)
            | Event::Full
            | Event::Quorum(_)
            | Event::Health(_)
            | Event::Lost(..)
            | Event::ProvedDead(_)
            | Event::StrangerLost => {}
        }
        None
    }

    /// Marks a record that a backend response confirmed, because the snapshot in progress may
    /// predate it.
    pub(crate) fn observe_answered(&mut self, key: &Key) {
        if let Some(marks) = &mut self.marks {
            marks.shared.insert(key.clone());
        }
    }

    /// Returns whether a snapshot is in progress.
    pub(crate) const fn is_reading(&self) -> bool {
        self.marks.is_some()
    }

    /// Returns whether the snapshot in progress follows a loss of data.
    pub(crate) fn is_rolled_back(&self) -> bool {
        self.marks.as_ref().is_some_and(|marks| marks.rolled_back)
    }

    /// Returns whether a snapshot has begun and is not complete.
    pub const fn is_in_progress(&self) -> bool {
        self.marks.is_some()
    }

    /// Returns whether a snapshot is in progress and has not yet included this member.
    pub fn lacks(&self, boot: BootId) -> bool {
        self.marks.as_ref().is_some_and(|marks| !marks.members.contains(&boot))
    }
}

impl Gone {
    /// Returns whether the store was wiped or restored from a backup.
    pub const fn rolled_back(&self) -> bool {
        self.marks.rolled_back
    }

    /// Returns whether this member is missing from the snapshot.
    pub fn member(&self, boot: BootId) -> bool {
        !self.marks.members.contains(&boot)
    }

    /// Returns whether this shared record is missing from the snapshot.
    pub fn shared(&self, key: &Key) -> bool {
        !self.marks.shared.contains(key)
    }

    /// Returns whether this owned record is missing from the snapshot.
    pub fn owned(&self, owner: BootId, key: &Key) -> bool {
        !self.marks.owned.contains(&(owner, key.clone()))
    }
}
