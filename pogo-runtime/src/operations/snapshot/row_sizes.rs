//! Refuses a restore that would store a row beyond the limit of a checkpoint. The store does not check that size itself.

use pogo_core::{node::features::snapshot::SavedRow, spec::limits::STATE_BYTES};

use super::{SnapshotError, row_targets::RowTargets, source::Source};

impl RowTargets {
    /// Reads only the chunks and children that are large enough to have such a checkpoint.
    pub(super) async fn check_sizes(&self, source: &Source) -> Result<(), SnapshotError> {
        let oversized = |row: SavedRow| {
            let bytes = row.checkpoint.len();
            (bytes > STATE_BYTES).then_some((row.id, bytes))
        };
        let mut refused = Vec::new();

        for chunk in self.chunks.iter().filter(|chunk| chunk.size() > STATE_BYTES) {
            let rows = source.rows(chunk.clone()).await?;
            refused.extend(rows.into_iter().filter_map(|(row, _)| oversized(row)));
        }
        for indexed in self.children.iter().filter(|child| child.largest_value > STATE_BYTES) {
            let children = source.children(vec![indexed.clone()]).await?;
            refused.extend(children.iter().filter_map(SavedRow::of_child).filter_map(oversized));
        }

        let count = refused.len();
        let Some((id, bytes)) = refused.into_iter().min() else { return Ok(()) };
        let reason = format!("its checkpoint has {bytes} bytes, and the limit is {STATE_BYTES}");
        Err(SnapshotError::CannotRun { count, id, reason })
    }
}
