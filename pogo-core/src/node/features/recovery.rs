//! Keeps a second loss of data from hiding the first (R51).
//!
//! A restore leaves a seal, a record of losses and forks in the store. Members write back the first two. They have no copy of
//! a fork, so they note that it is lost.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    id::Kind,
    membership::Gone,
    mutant::is_mutated,
    node::{Node, child::Child},
    record::{Key, Record},
    stored::{LOSS_KEY, SEAL_KEY},
};

/// What this member knows of the restores and losses of its cluster.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Recovery {
    records: BTreeMap<Key, Record>,
    /// The kinds that had an unresolved fork, which the latest snapshot of the store lacks because of a loss.
    kinds_with_lost_forks: BTreeSet<Kind>,
}

impl Recovery {
    /// Retains the newest seal and record of losses, and ignores other records.
    pub(in crate::node) fn merge(&mut self, key: &Key, record: Record) {
        let is_retained = key.as_str() == LOSS_KEY || key.as_str() == SEAL_KEY;
        if is_retained && self.records.get(key).is_none_or(|known| known.stamp < record.stamp) {
            self.records.insert(key.clone(), record);
        }
    }
}

impl Node {
    /// Compares a snapshot of the store with what this member knows. Call this before the missing forks are dropped.
    pub(in crate::node) fn sweep_recovery(&mut self, gone: &Gone) {
        self.recovery.kinds_with_lost_forks.clear();
        if !gone.rolled_back() || is_mutated("second loss hides the first") {
            return;
        }

        for (key, record) in &self.recovery.records {
            self.send_queue.put_in_background(key.clone(), record.clone());
        }

        let missing = self.forks.records().filter(|(key, ..)| gone.shared(key));
        let missing: BTreeSet<_> = missing.map(|(_, stamp, _)| stamp).collect();
        let unresolved = self.forks.losses(&self.children, &self.session);
        let lost = unresolved.filter(|(_, stamp)| missing.contains(stamp));

        let specs = lost.filter_map(|(id, _)| self.children.get(id).and_then(Child::live_spec));
        self.recovery.kinds_with_lost_forks = specs.map(|(spec, _)| spec.kind.clone()).collect();
    }
}

impl<'a> crate::node::Inspect<'a> {
    /// Returns the kinds whose forks the store had lost when this member last joined.
    pub const fn kinds_with_lost_forks(self) -> &'a BTreeSet<Kind> {
        &self.node().recovery.kinds_with_lost_forks
    }
}
