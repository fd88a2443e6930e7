//! The forks of all children. A fork record can precede or outlast its child's row, so they are stored apart.

use std::collections::BTreeMap;

use super::Children;
use crate::{
    history::Branch,
    id::ChildId,
    node::{child::Forks, cluster::Session, wire::fork_key},
    record::{Key, Stamp},
    time::Timestamp,
};

/// The children that have fork records. There are usually none.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct ForkTable {
    by_child: BTreeMap<ChildId, Forks>,
    /// An empty value to lend to the other children.
    none: Forks,
}

impl ForkTable {
    pub(in crate::node) fn of(&self, id: &ChildId) -> &Forks {
        self.by_child.get(id).unwrap_or(&self.none)
    }

    /// Calls `change` with the forks of a child.
    pub(in crate::node) fn change<T>(
        &mut self,
        id: &ChildId,
        change: impl FnOnce(&mut Forks) -> T,
    ) -> T {
        let result = change(self.by_child.get_mut(id).unwrap_or(&mut self.none));
        if !self.none.is_empty() {
            self.by_child.insert(id.clone(), std::mem::take(&mut self.none));
        }
        result
    }

    pub(in crate::node) fn forget(&mut self, id: &ChildId, branch: Branch) {
        self.change(id, |forks| forks.forget(branch));
        if self.of(id).is_empty() {
            self.by_child.remove(id);
        }
    }

    /// Iterates over the key and stamp of each record, and the time at which this member received it.
    pub(in crate::node) fn records(&self) -> impl Iterator<Item = (Key, Stamp, Timestamp)> {
        self.by_child.iter().flat_map(|(id, forks)| {
            forks.records().map(move |(branch, stamp, since)| (fork_key(id, branch), stamp, since))
        })
    }

    /// Iterates over the child and stamp of each fork that needs attention, in id order.
    pub(in crate::node) fn losses(
        &self,
        children: &Children,
        session: &Session,
    ) -> impl Iterator<Item = (&ChildId, Stamp)> {
        let known = self.by_child.iter().filter_map(|(id, it)| Some((id, it, children.get(id)?)));
        known.flat_map(|(id, forks, child)| forks.losses(child, session).map(move |it| (id, it)))
    }
}
