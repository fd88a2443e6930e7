//! Decides whether a new snapshot may replace an earlier backup.
//!
//! A member cannot know every cause of a loss, so most rules compare only the sizes of the two files.

use std::collections::BTreeMap;

use pogo_core::{
    id::Kind,
    mutant::is_mutated,
    node::features::snapshot::{SnapshotSummary, is_runnable},
};

use super::{file::SnapshotFile, spool::Slot};

/// A kind that loses fewer entities counts only if they are a tenth of the backup. Otherwise a few short-lived entities
/// would cause many copies of a large file.
const NOTABLE_ENTITIES: usize = 10;

impl<R> SnapshotFile<R> {
    /// Returns why this snapshot must not replace the backup `earlier`, or `None` if it may. `pogo snapshot save` keeps
    /// both files if there is a reason.
    ///
    /// There is one if this snapshot:
    ///
    /// * has at most half of the children, or of the bytes of their records;
    /// * has at most half of the entities of one kind, sharded or not, and the difference is at least ten entities or a tenth of
    ///   all children;
    /// * has more missing checkpoints;
    /// * is not exact, but `earlier` is;
    /// * is exact, and was saved while more children had a fork;
    /// * was saved during a restore, unless `earlier` was too and has no more children.
    pub fn loss_since<E>(&self, earlier: &SnapshotFile<E>) -> Option<String> {
        if let Some(reason) = recorded_loss(&self.summary(), &earlier.summary()) {
            return Some(reason.to_owned());
        }

        if self.why_inexact().is_some() && earlier.why_inexact().is_none() {
            return Some("the new snapshot is not exact, but the existing one is".to_owned());
        }

        // The fork may have the state that the earlier backup has. Without an exact save, forks are a normal result of a partition.
        if self.outline.forked > earlier.outline.forked && self.outline.why_inexact().is_none() {
            return Some("a child has a fork, which no snapshot contains".to_owned());
        }

        if is_mutated("save replaces a larger backup") {
            return None;
        }

        let (what, count, earlier_count) = self.halved_since(earlier)?;
        Some(format!("the number of {what} has fallen from {earlier_count} to {count}"))
    }

    /// Returns the first quantity that has halved, with its current and its earlier value.
    fn halved_since<E>(&self, earlier: &SnapshotFile<E>) -> Option<(String, usize, usize)> {
        let children = self.summary().children;
        let earlier_children = earlier.summary().children;
        if has_halved(children, earlier_children) {
            return Some(("children".to_owned(), children, earlier_children));
        }

        let entities = self.entities_by_kind();
        let notable = NOTABLE_ENTITIES.min(earlier_children.div_ceil(10));
        for (kind, earlier_count) in earlier.entities_by_kind() {
            let count = entities.get(kind).copied().unwrap_or_default();
            if has_halved(count, earlier_count) && earlier_count - count >= notable {
                return Some((format!("entities of the kind {kind:?}"), count, earlier_count));
            }
        }

        // Children that have started again without their states change only this quantity.
        let bytes = self.stored_bytes();
        let earlier_bytes = earlier.stored_bytes();
        has_halved(bytes, earlier_bytes).then(|| ("stored bytes".to_owned(), bytes, earlier_bytes))
    }

    /// Counts the entities with a checkpoint in both homes, so that a change of home is not a loss.
    fn entities_by_kind(&self) -> BTreeMap<&Kind, usize> {
        let rows = self.outline.homes.iter().map(|home| (&home.kind, home.rows));
        let children = self.children.iter().filter_map(|child| child.entity.as_ref());

        let mut counts = BTreeMap::<_, usize>::new();
        for (kind, count) in rows.chain(children.map(|entity| (&entity.kind, 1))) {
            let total = counts.entry(kind).or_default();
            *total = total.saturating_add(count);
        }
        counts
    }

    /// Omits stopped and finished children, because their records expire.
    fn stored_bytes(&self) -> usize {
        let children = self.children.iter().filter(|child| is_runnable(&child.stateless.spec));
        let child_bytes = children.map(|child| child.largest_value);
        child_bytes.chain(self.rows.iter().map(Slot::size)).sum()
    }
}

const fn has_halved(value: usize, earlier: usize) -> bool {
    earlier > 0 && value <= earlier / 2
}

/// Returns a loss that the snapshot `new` itself shows, unless `earlier` shows it too.
const fn recorded_loss(new: &SnapshotSummary, earlier: &SnapshotSummary) -> Option<&'static str> {
    // Scheduled saves must not add a copy each while one restore stays unfinished.
    if new.during_restore && (!earlier.during_restore || new.children < earlier.children) {
        Some("a restore has not finished, or the store has lost data")
    } else if new.missing_state > earlier.missing_state {
        Some("checkpoints are missing")
    } else if new.children == 0 && (earlier.children > 0 || (new.ended == 0 && earlier.ended > 0)) {
        Some("the cluster has no children")
    } else {
        None
    }
}
