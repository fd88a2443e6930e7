//! Limits the memory for the states that a member keeps of its idle and paused children (R32).
//!
//! The last holder keeps such a copy only to write it back if the store loses data.

use std::collections::BTreeMap;

use crate::{
    id::ChildId,
    node::{Inspect, Node, child::Child},
};

/// Smaller copies are always kept, because tracking one would take as much memory.
const MIN_TRACKED_BYTES: usize = 256;

/// The copies that count towards the budget.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct IdleCopies {
    /// The key in `by_age` and the size of each copy.
    by_child: BTreeMap<ChildId, (u64, usize)>,
    /// The children in the order in which they became idle.
    by_age: BTreeMap<u64, ChildId>,
    bytes: usize,
    has_discarded: bool,
}

impl IdleCopies {
    /// Sets the size of a child's copy. A copy keeps its place in the order until it is removed.
    fn set(&mut self, id: &ChildId, bytes: Option<usize>) {
        let former = self.by_child.remove(id);
        if let Some((age, bytes)) = former {
            self.by_age.remove(&age);
            self.bytes -= bytes;
        }
        if let Some(bytes) = bytes {
            let newest = || self.by_age.last_key_value().map_or(0, |(age, _)| age + 1);
            let age = former.map_or_else(newest, |(age, _)| age);
            self.by_child.insert(id.clone(), (age, bytes));
            self.by_age.insert(age, id.clone());
            self.bytes += bytes;
        }
    }

    /// Removes the oldest copy if the total exceeds `budget`.
    fn pop_excess(&mut self, budget: usize) -> Option<ChildId> {
        let (_, id) = self.by_age.first_key_value().filter(|_| self.bytes > budget)?;
        let id = id.clone();
        self.set(&id, None);
        Some(id)
    }
}

impl Node {
    /// Counts the copy of a child that has changed, and discards the oldest copies beyond the budget.
    pub(in crate::node) fn limit_idle_state(&mut self, id: &ChildId) {
        let bytes = self.children.get(id).and_then(Child::spare_copy_bytes);
        let bytes = bytes.filter(|it| *it >= MIN_TRACKED_BYTES && self.session.has_central_store());
        self.idle_copies.set(id, bytes);
        while let Some(oldest) = self.idle_copies.pop_excess(self.config.idle_state_budget) {
            if let Some(child) = self.children.get_mut(&oldest)
                && child.spare_copy_bytes().is_some()
            {
                child.discard_state_copy();
                self.idle_copies.has_discarded = true;
            }
        }
    }
}

impl Inspect<'_> {
    /// Returns the budget for idle state in bytes, once this member has exceeded it.
    pub fn exceeded_idle_state_budget(self) -> Option<usize> {
        let node = self.node();
        node.idle_copies.has_discarded.then_some(node.config.idle_state_budget)
    }
}
