//! Reduces a snapshot to some of its children.

use std::collections::BTreeSet;

use super::file::SnapshotFile;
use crate::{
    id::ChildId,
    node::features::snapshot::{ClusterSnapshot, Coverage, Origin},
    spec::ChildSpec,
};

impl ClusterSnapshot {
    /// Keeps only the children for which `select` returns `true`, so that a restore leaves all others alone. The spec
    /// is `None` for a child that was stopped or had finished.
    ///
    /// Cordons and the revisions of sets are removed too. The fencing epoch stays, because the selected children need it.
    /// A restore of the result is never recorded as [unfinished](crate::runtime::Supervisor::unfinished_restore).
    #[must_use]
    pub fn select(mut self, mut select: impl FnMut(&ChildId, Option<&ChildSpec>) -> bool) -> Self {
        self.children.retain(|child| select(&child.id, child.runnable_spec().as_ref()));
        self.keep_only(&self.children.iter().map(|it| it.id.clone()).collect());
        self
    }

    fn keep_only(&mut self, selected: &BTreeSet<ChildId>) {
        self.running = self.running.min(selected.len());
        self.alarms.retain(|id, _| selected.contains(id));
        self.cordons.clear();
        self.sets.clear();

        self.coverage = Coverage::Selection;
        let why_inexact = self.why_inexact().map(str::to_owned);
        self.origin.get_or_insert(Origin { scope: None, why_inexact });
    }
}

impl<R> SnapshotFile<R> {
    /// Keeps only some children, like [`ClusterSnapshot::select`]. The underlying file is not changed.
    #[must_use]
    pub fn select(mut self, mut select: impl FnMut(&ChildId, Option<&ChildSpec>) -> bool) -> Self {
        self.children.retain(|it| select(&it.stateless.id, it.stateless.runnable_spec().as_ref()));
        self.outline.keep_only(&self.children.iter().map(|it| it.stateless.id.clone()).collect());
        self
    }
}
