//! Retains the replaced checkpoints of sharded entities, each in a row of its own.
//!
//! The id of such a row is `KIND@fork/HASH/NUMBER`, with the hash of the entity's id. Its shard is beyond the kind's last one,
//! so no host wakes it. It is due at the end of its retention.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::{PAGE_ROWS, edits::EditError, mismatch};
use crate::{
    host::row::{FORK, after},
    id::{ChildId, Kind},
    membership::rows::{
        DueQuery, Expected, Home, PageQuery, RowChange, RowCommit, RowHead, RowRequest,
        RowResponse, RowStatus, Tag,
    },
    runtime::{
        calls::homes::ShardRoute, handle::supervisor::Supervisor,
        operations::snapshot::SnapshotError,
    },
    time::WallTime,
};

/// The notes of a fork's row.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct ForkNotes {
    pub(super) entity: ChildId,
    /// The name that the checkpoint had.
    pub(super) name: String,
    pub(super) retained_at: WallTime,
}

/// A retained checkpoint.
pub(super) struct Fork {
    head: RowHead,
    pub(super) notes: ForkNotes,
    pub(super) checkpoint: Bytes,
}

/// The row in which a replacement retains the old checkpoint.
pub(super) struct ForkRow {
    id: ChildId,
    entity: ChildId,
    kind: Kind,
    shard: u16,
    retained_at: WallTime,
    retention: Duration,
}

/// Returns the name of the checkpoint in a row.
pub(super) fn name_of(row: Expected) -> String {
    let tag = if let Expected::Tag(tag) = row { tag.0 } else { 0 };
    format!("{:08x}", tag >> 32)
}

fn prefix_of_kind(kind: &Kind) -> String {
    format!("{kind}@fork/")
}

fn prefix_of_entity(kind: &Kind, entity: &ChildId) -> String {
    format!("{}{:032x}/", prefix_of_kind(kind), xxh3_128(entity.as_str().as_bytes()))
}

impl ForkRow {
    pub(super) const fn id(&self) -> &ChildId {
        &self.id
    }

    /// Returns the write of the `checkpoint` that the entity had in the row `replaced`.
    pub(super) fn commit(
        &self,
        expected: Expected,
        tag: Tag,
        replaced: Expected,
        checkpoint: Bytes,
    ) -> RowCommit {
        let retained_at = self.retained_at;
        let notes = ForkNotes { entity: self.entity.clone(), name: name_of(replaced), retained_at };
        let notes = serde_json::to_vec(&notes).unwrap_or_default().into();

        let status =
            RowStatus { due: Some(after(retained_at, self.retention)), flags: FORK, strikes: 0 };
        let change = RowChange::Write { tag, status, value: Some(checkpoint), notes };
        let (id, kind) = (self.id.clone(), self.kind.clone());
        RowCommit { id, kind, shard: self.shard, expected, change, hold: None }
    }
}

impl<B> Supervisor<B> {
    #[expect(
        clippy::redundant_closure_for_method_calls,
        reason = "a path is not generic over the lifetime"
    )]
    pub(super) async fn new_fork(
        &self,
        entity: &ChildId,
        shard: &ShardRoute,
    ) -> Result<ForkRow, SnapshotError> {
        let id = format!("{}{:016x}", prefix_of_entity(&shard.kind, entity), self.new_tag().0);
        Ok(ForkRow {
            id: ChildId::new(id).map_err(|_invalid| mismatch())?,
            entity: entity.clone(),
            kind: shard.kind.clone(),
            shard: shard.count.get(),
            retained_at: self.clock().now().wall,
            retention: self.read(move |node| node.retention()).await?,
        })
    }

    /// Returns the forks of an entity, oldest first.
    pub(super) async fn forks_of(
        &self,
        entity: &ChildId,
        shard: &ShardRoute,
    ) -> Result<Vec<Fork>, SnapshotError> {
        let prefix = prefix_of_entity(&shard.kind, entity);
        let mut query = PageQuery { prefix, ..PageQuery::new(shard.kind.clone(), PAGE_ROWS) };

        let mut forks = Vec::new();
        loop {
            let page = self.retrying(|| self.page_rows(query.clone())).await?;
            let Some((last, _)) = page.last() else { break };
            query.after = Some(last.id.clone());

            for (head, contents) in page {
                let notes =
                    serde_json::from_slice(&contents.notes).map_err(|_invalid| mismatch())?;
                forks.push(Fork { head, notes, checkpoint: contents.value });
            }
        }

        forks.sort_by_key(|it| it.notes.retained_at);
        Ok(forks)
    }

    /// Returns the entities of the first `limit` forks of a kind.
    pub(super) async fn forked_rows(
        &self,
        kind: &Kind,
        limit: u32,
    ) -> Result<Vec<ChildId>, SnapshotError> {
        let prefix = prefix_of_kind(kind);
        let query = PageQuery { prefix, with_values: false, ..PageQuery::new(kind.clone(), limit) };

        let page = self.page_rows(query).await?.into_iter();
        let notes = page.filter_map(|(_, it)| serde_json::from_slice::<ForkNotes>(&it.notes).ok());
        let mut entities: Vec<_> = notes.map(|it| it.entity).collect();
        entities.dedup();
        Ok(entities)
    }

    pub(super) async fn delete_forks(
        &self,
        entity: &ChildId,
        shard: &ShardRoute,
        matches: impl Fn(&ForkNotes) -> bool,
    ) -> Result<(), EditError> {
        let forks = self.forks_of(entity, shard).await?;
        let heads = forks.into_iter().filter(|it| matches(&it.notes)).map(|it| it.head);
        self.delete_fork_rows(&shard.kind, heads.collect()).await
    }

    /// Deletes a batch of the forks whose retention has ended. After an error, the next call finds them again.
    pub(in crate::runtime::operations) async fn expire_forks(&self, home: &Home) {
        let query = DueQuery {
            kind: home.kind.clone(),
            shards: vec![home.shards.get()],
            until: self.clock().now().wall,
            after: None,
            limit: PAGE_ROWS,
        };

        if let Ok(RowResponse::Due(due)) = self.ask_rows(RowRequest::Due(vec![query])).await {
            drop(self.delete_fork_rows(&home.kind, due.concat()).await);
        }
    }

    async fn delete_fork_rows(&self, kind: &Kind, rows: Vec<RowHead>) -> Result<(), EditError> {
        let deletion = |row: RowHead| RowCommit {
            id: row.id,
            kind: kind.clone(),
            // Only an insert stores the shard.
            shard: 0,
            expected: Expected::Tag(row.tag),
            change: RowChange::Delete(self.new_tag()),
            hold: None,
        };

        if rows.is_empty() {
            return Ok(());
        }
        self.commit_once(rows.into_iter().map(deletion).collect()).await.map(drop)
    }
}
