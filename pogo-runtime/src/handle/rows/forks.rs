//! Retains the replaced checkpoints of sharded entities, each in a row of its own.
//!
//! The id of such a row is `KIND@fork/HASH/NUMBER`, with the hash of the entity's id. Its shard is beyond the kind's last one,
//! so no host wakes it. It is due at the end of its retention.

use std::time::Duration;

use bytes::Bytes;
use pogo_core::{
    id::{ChildId, Kind},
    membership::rows::{
        DueQuery, Expected, Home, PageQuery, RowChange, RowCommit, RowHead, RowRequest,
        RowResponse, RowStatus, Tag,
    },
    time::WallTime,
};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::edits::{EditError, commit_once};
use crate::{
    calls::homes::ShardRoute,
    handle::access::{
        Access, AccessError,
        rows::{PAGE_ROWS, mismatch},
    },
    host::row::{FORK, after},
};

/// The notes of a fork's row.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ForkNotes {
    pub(crate) entity: ChildId,
    /// The name that the checkpoint had.
    pub(crate) name: String,
    pub(crate) retained_at: WallTime,
}

/// A retained checkpoint.
pub(crate) struct Fork {
    head: RowHead,
    pub(crate) notes: ForkNotes,
    pub(crate) checkpoint: Bytes,
}

/// The row in which a replacement retains the old checkpoint.
pub(crate) struct ForkRow {
    id: ChildId,
    entity: ChildId,
    kind: Kind,
    shard: u16,
    retained_at: WallTime,
    retention: Duration,
}

/// Returns the name of the checkpoint in a row.
pub(crate) fn name_of(row: Expected) -> String {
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
    pub(crate) const fn id(&self) -> &ChildId {
        &self.id
    }

    /// Returns the write of the `checkpoint` that the entity had in the row `replaced`.
    pub(crate) fn commit(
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

#[expect(
    clippy::redundant_closure_for_method_calls,
    reason = "a path is not generic over the lifetime"
)]
pub(crate) async fn new_fork(
    member: &Access,
    entity: &ChildId,
    shard: &ShardRoute,
) -> Result<ForkRow, AccessError> {
    let id = format!("{}{:016x}", prefix_of_entity(&shard.kind, entity), member.new_tag().0);
    Ok(ForkRow {
        id: ChildId::new(id).map_err(|_invalid| mismatch())?,
        entity: entity.clone(),
        kind: shard.kind.clone(),
        shard: shard.count.get(),
        retained_at: member.clock().now().wall,
        retention: member.read(move |node| node.retention()).await?,
    })
}

/// Returns the forks of an entity, oldest first.
pub(crate) async fn forks_of(
    member: &Access,
    entity: &ChildId,
    shard: &ShardRoute,
) -> Result<Vec<Fork>, AccessError> {
    let prefix = prefix_of_entity(&shard.kind, entity);
    let mut query = PageQuery { prefix, ..PageQuery::new(shard.kind.clone(), PAGE_ROWS) };

    let mut forks = Vec::new();
    loop {
        let page = member.retrying(|| member.page_rows(query.clone())).await?;
        let Some((last, _)) = page.last() else { break };
        query.after = Some(last.id.clone());

        for (head, contents) in page {
            let notes = serde_json::from_slice(&contents.notes).map_err(|_invalid| mismatch())?;
            forks.push(Fork { head, notes, checkpoint: contents.value });
        }
    }

    forks.sort_by_key(|fork| fork.notes.retained_at);
    Ok(forks)
}

/// Returns the entities of the first `limit` forks of a kind.
pub(crate) async fn forked_rows(
    member: &Access,
    kind: &Kind,
    limit: u32,
) -> Result<Vec<ChildId>, AccessError> {
    let prefix = prefix_of_kind(kind);
    let query = PageQuery { prefix, with_values: false, ..PageQuery::new(kind.clone(), limit) };

    let page = member.page_rows(query).await?.into_iter();
    let notes =
        page.filter_map(|(_, contents)| serde_json::from_slice::<ForkNotes>(&contents.notes).ok());
    let mut entities: Vec<_> = notes.map(|fork| fork.entity).collect();
    entities.dedup();
    Ok(entities)
}

pub(crate) async fn delete_forks(
    member: &Access,
    entity: &ChildId,
    shard: &ShardRoute,
    matches: impl Fn(&ForkNotes) -> bool,
) -> Result<(), EditError> {
    let forks = forks_of(member, entity, shard).await?;
    let heads = forks.into_iter().filter(|fork| matches(&fork.notes)).map(|fork| fork.head);
    delete_fork_rows(member, &shard.kind, heads.collect()).await
}

/// Deletes a batch of the forks whose retention has ended. After an error, the next call finds them again.
pub(crate) async fn expire_forks(member: &Access, home: &Home) {
    let query = DueQuery {
        kind: home.kind.clone(),
        shards: vec![home.shards.get()],
        until: member.clock().now().wall,
        after: None,
        limit: PAGE_ROWS,
    };

    if let Ok(RowResponse::Due(due)) = member.ask_rows(RowRequest::Due(vec![query])).await {
        drop(delete_fork_rows(member, &home.kind, due.concat()).await);
    }
}

async fn delete_fork_rows(
    member: &Access,
    kind: &Kind,
    rows: Vec<RowHead>,
) -> Result<(), EditError> {
    let deletion = |row: RowHead| RowCommit {
        id: row.id,
        kind: kind.clone(),
        // Only an insert stores the shard.
        shard: 0,
        expected: Expected::Tag(row.tag),
        change: RowChange::Delete(member.new_tag()),
        hold: None,
    };

    if rows.is_empty() {
        return Ok(());
    }
    commit_once(member, rows.into_iter().map(deletion).collect()).await.map(drop)
}
