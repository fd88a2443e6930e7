//! Reduces a snapshot file to some of its children.

use std::mem;

use pogo_core::{id::ChildId, spec::ChildSpec};

use super::{file::SnapshotFile, spool::Slot};

impl<R> SnapshotFile<R> {
    /// Keeps only some children, like [`ClusterSnapshot::select`](crate::ClusterSnapshot::select). The underlying file is not changed.
    ///
    /// If the file has sharded entities, this reads them with blocking I/O, and keeps the selected ones in memory. The next use of
    /// the result reports an error of that.
    #[must_use]
    pub fn select(mut self, mut select: impl FnMut(&ChildId, Option<&ChildSpec>) -> bool) -> Self {
        self.children
            .retain(|child| select(&child.stateless.id, child.stateless.runnable_spec().as_ref()));

        let chunks = mem::take(&mut self.rows).into_iter();
        let chunks = chunks.map(|chunk| (self.read_chunk)(chunk, &mut self.source));
        match self.outline.select_rows(chunks, select) {
            Ok(selected) => self.rows = selected.into_iter().map(Slot::InMemory).collect(),
            Err(error) => self.failure = Some(error),
        }

        let selected = self.children.iter().map(|child| child.stateless.id.clone()).collect();
        self.outline.keep_only(&selected);
        self
    }
}
