//! The lists that this process has applied or proposed at run time (R33).

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::xxh3_64;

use super::Sets;
use crate::{id::SetName, node::ListId, time::Timestamp};

/// The most proposals in a member's record. Further ones wait until earlier ones have been applied.
const MAX_PUBLISHED: usize = 256;

/// The latest list of this process for each set.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct OwnLists {
    pub(super) latest: BTreeMap<SetName, OwnList>,
    /// The revision of each set when this process read its first snapshot.
    pub(super) at_start: Option<BTreeMap<SetName, u64>>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct OwnList {
    pub(super) id: ListId,
    /// Since when the list has differed from the stored list of its revision.
    pub(super) proposed_at: Option<Timestamp>,
}

/// Returns a short hash, which bounds a member's record. A collision only makes a proposal wait for a further member.
pub(super) fn set_hash(set: &SetName) -> u16 {
    let [low, high, ..] = xxh3_64(set.as_str().as_bytes()).to_le_bytes();
    u16::from_le_bytes([low, high])
}

impl OwnLists {
    pub(in crate::node) fn on_snapshot(&mut self, sets: &Sets) {
        let revisions = sets.iter().map(|(set, (manifest, _))| (set.clone(), manifest.revision));
        self.at_start.get_or_insert_with(|| revisions.collect());
    }

    /// Records that the list is the stored one. Returns whether the member's record may have changed.
    pub(in crate::node) fn on_applied(&mut self, set: SetName, id: ListId) -> bool {
        if self.latest.get(&set).is_some_and(|it| it.id.revision > id.revision) {
            return false;
        }
        self.latest
            .insert(set, OwnList { id, proposed_at: None })
            .is_none_or(|it| it.proposed_at.is_some())
    }

    /// Proposes a list, unless this process has had another one under that revision. Returns whether the proposal is new.
    pub(in crate::node) fn propose(&mut self, set: SetName, id: ListId, now: Timestamp) -> bool {
        let is_new = self.latest.get(&set).is_none_or(|it| {
            it.id.revision < id.revision || (it.id == id && it.proposed_at.is_none())
        });
        if is_new {
            self.latest.insert(set, OwnList { id, proposed_at: Some(now) });
        }
        is_new
    }

    pub(in crate::node) fn set_hashes(&self) -> BTreeSet<u16> {
        self.latest.keys().map(set_hash).collect()
    }

    pub(in crate::node) fn proposals(&self) -> BTreeMap<SetName, ListId> {
        let proposed = self.latest.iter().filter(|(_, it)| it.proposed_at.is_some());
        proposed.take(MAX_PUBLISHED).map(|(set, it)| (set.clone(), it.id)).collect()
    }
}
