//! Finds the differences between two replicas in one round trip, for a dump.
//!
//! Unlike anti-entropy, this is complete although both replicas keep changing, and its end identifies its request.

use pogo_core::{
    id::Scope,
    record::{Key, Record},
};

use super::{Hashes, ScopedKey, SharedStore, SyncMessage, merkle_tree::LEVELS};

/// The depth that marks the hashes of a dump. No node of the tree has it.
pub(crate) const LEAF_HASHES: u8 = LEVELS;

impl SharedStore {
    /// Returns the message with the hashes of all leaves that have records. It has at most 540 KB.
    pub(crate) fn leaf_hashes(&self) -> SyncMessage {
        SyncMessage::Children { depth: LEAF_HASHES, nodes: self.lowest_nodes() }
    }

    /// Returns the records in the leaves whose hashes differ from `theirs`.
    pub(crate) fn in_differing_leaves(&self, theirs: &[(u16, Hashes)]) -> Vec<(ScopedKey, Record)> {
        let leaves = self.lowest_nodes().into_iter().flat_map(|(index, mine)| {
            let found = theirs.binary_search_by_key(&index, |(it, _)| *it).ok();
            let other = found.and_then(|at| theirs.get(at)).map_or_default(|(_, it)| *it);
            mine.differing(other).map(move |place| (index << 4) | place)
        });
        let entries = leaves.flat_map(|leaf| self.chain(leaf));
        entries.map(|(_, it)| (it.to_key(), it.record.clone())).collect()
    }

    /// Returns the records of `scope` in arbitrary order.
    pub(crate) fn copy_of(&self, scope: &Scope) -> impl Iterator<Item = (Key, Record)> {
        let entries = self.entries().filter(move |it| *it.scope == *scope);
        entries.map(|it| (it.key.clone(), it.record.clone()))
    }

    /// Returns the nodes directly above the leaves that have records, in ascending order.
    fn lowest_nodes(&self) -> Vec<(u16, Hashes)> {
        let mut nodes = vec![(0, self.tree().below(0, 0))];
        for depth in 1..LEVELS {
            let occupied = nodes.into_iter().flat_map(|(index, hashes): (u16, Hashes)| {
                hashes.differing(Hashes::default()).map(move |place| (index << 4) | place)
            });
            nodes = occupied.map(|index| (index, self.tree().below(depth, index))).collect();
        }
        nodes
    }
}
