//! Reduces a snapshot to some of its children.

use std::{collections::BTreeSet, io, mem};

use bytes::Bytes;

use super::{ClusterSnapshot, Coverage, Origin, SavedRow};
use crate::{id::ChildId, spec::ChildSpec};

impl ClusterSnapshot {
    /// Keeps only the children for which `select` returns `true`, so that a restore leaves all others alone. The spec
    /// is `None` for a child that was stopped or had finished.
    ///
    /// Cordons and the revisions of sets are removed too. The fencing epoch stays, because the selected children need it.
    /// A restore of the result is never recorded as unfinished (`Supervisor::unfinished_restore`).
    #[must_use]
    pub fn select(mut self, mut select: impl FnMut(&ChildId, Option<&ChildSpec>) -> bool) -> Self {
        self.children.retain(|child| select(&child.id, child.runnable_spec().as_ref()));

        // The chunks were verified when they were read.
        let chunks = mem::take(&mut self.rows).into_iter().map(Ok);
        self.rows = self.select_rows(chunks, select).unwrap_or_default();

        self.keep_only(&self.children.iter().map(|child| child.id.clone()).collect());
        self
    }

    /// Returns the chunks of the selected rows, and counts those in the homes.
    ///
    /// # Errors
    /// Fails if a chunk cannot be read or decoded.
    #[doc(hidden)]
    pub fn select_rows(
        &mut self,
        chunks: impl Iterator<Item = io::Result<Bytes>>,
        mut select: impl FnMut(&ChildId, Option<&ChildSpec>) -> bool,
    ) -> io::Result<Vec<Bytes>> {
        // Decoding the shard's spec for each row would take most of the time.
        let mut homes = Vec::new();
        for home in &mut self.homes {
            home.rows = 0;
            homes.push((None::<ChildSpec>, home));
        }

        let mut selected = Vec::new();
        for chunk in chunks {
            let chunk = chunk?;
            let mut kept = Vec::new();

            let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
            for (row, position) in SavedRow::split(&chunk).map_err(invalid)? {
                let found = homes.iter_mut().find(|(_, home)| home.kind.as_str() == row.kind());
                let Some((spec, home)) = found else { continue };
                let spec = spec.get_or_insert_with(|| home.spec_of(row.id.clone()));
                spec.id = row.id;

                if select(&spec.id, Some(spec)) {
                    home.rows += 1;
                    kept.extend_from_slice(&chunk.slice(position));
                }
            }
            selected.extend((!kept.is_empty()).then(|| Bytes::from(kept)));
        }

        self.homes.retain(|home| home.rows > 0);
        Ok(selected)
    }

    /// Removes what does not belong to the `selected` children, and marks the snapshot as a selection.
    #[doc(hidden)]
    pub fn keep_only(&mut self, selected: &BTreeSet<ChildId>) {
        self.running = self.running.min(selected.len());
        self.alarms.retain(|id, _| selected.contains(id));
        self.cordons.clear();
        self.sets.clear();

        self.coverage = Coverage::Selection;
        let why_inexact = self.why_inexact().map(str::to_owned);
        self.origin.get_or_insert(Origin { scope: None, why_inexact });
    }
}
