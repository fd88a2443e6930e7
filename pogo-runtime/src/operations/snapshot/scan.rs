//! Reads the stored states of one kind in the order of their ids, with one batch of states in memory.

use std::{collections::VecDeque, fmt};

use pogo_core::{
    id::{ChildId, Kind},
    node::features::snapshot::{FoundStates, is_runnable},
};
use serde_json::value::RawValue;

use super::{BATCH, SnapshotError, batches, stored_sizes};
use crate::{
    handle::{
        access::{Access, AccessError},
        supervisor::Supervisor,
    },
    operations::rows::states::checkpoint_page,
};

/// The number of ids that are listed at once. Each listing compares the ids of all children.
const PAGE: usize = 4_096;

/// A child and its latest state, which is `None` if the backend has lost it.
type ScannedChild = (ChildId, Option<Box<RawValue>>);

/// A scan in progress, on which `pogo-entity` builds its typed one. It wakes no child.
pub struct StateScan {
    member: Access,
    kind: String,
    prefix: String,
    /// The listed children whose states have not been read.
    unread: VecDeque<ChildId>,
    /// The last id of the latest page.
    after: Option<ChildId>,
    is_last_page: bool,
}

impl StateScan {
    /// Prepares a scan of the children of `kind` whose ids begin with `prefix`.
    pub fn new<B>(member: &Supervisor<B>, kind: &str, prefix: String) -> Self {
        Self {
            member: member.access(),
            kind: kind.to_owned(),
            prefix,
            unread: VecDeque::new(),
            after: None,
            is_last_page: false,
        }
    }

    /// Returns the next children, or `None` at the end. It omits those that have ended or have never stored a state, so a
    /// batch can be empty.
    ///
    /// # Errors
    /// Returns [`SnapshotError`] if the supervisor has stopped, or if a read keeps failing for 30 s.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn next_batch(&mut self) -> Result<Option<Vec<ScannedChild>>, SnapshotError> {
        if self.unread.is_empty() {
            if self.is_last_page {
                return Ok(None);
            }

            // A member that is still joining would list too few children, and know no shards.
            let mut sharded = self.member.sharded_kinds().await?.into_iter();
            if let Some(kind) = sharded.find(|kind| kind.as_str() == self.kind) {
                return self.next_rows(kind).await.map(Some);
            }

            // A sharded kind has no children, and its shards may not have reached this member.
            if self.member.handle().children_page(&self.prefix, None, 1).await?.is_empty() {
                let homes = self.member.stored_homes().await?;
                if let Some(home) = homes.into_iter().find(|home| home.kind.as_str() == self.kind) {
                    return self.next_rows(home.kind).await.map(Some);
                }
            }
            self.list_page().await?;
        }

        let ids = self.next_ids().await?;
        let read = || read_latest_states(&self.member, &ids);
        let mut children = self.member.retrying(read).await?;
        if children.iter().any(|(_, state)| state.is_none()) {
            // A child that was stopped and created again during the read looks as if it had lost its state.
            children = self.member.retrying(read).await?;
        }

        self.unread.drain(..ids.len());
        Ok(Some(children))
    }

    /// Returns as many unread children as fit into one request.
    async fn next_ids(&self) -> Result<Vec<ChildId>, SnapshotError> {
        let mut ids: Vec<_> = self.unread.iter().take(BATCH).cloned().collect();

        let sizes = stored_sizes(&self.member, ids.clone()).await?;
        ids.truncate(batches(&sizes, |bytes| *bytes).first().map_or(0, |batch| batch.len()));
        Ok(ids)
    }

    async fn next_rows(&mut self, kind: Kind) -> Result<Vec<ScannedChild>, SnapshotError> {
        let (prefix, after) = (self.prefix.clone(), self.after.clone());
        let (last, page) = checkpoint_page(&self.member, kind, prefix, after).await?;
        self.is_last_page = last.is_none();
        self.after = last;
        Ok(page)
    }

    async fn list_page(&mut self) -> Result<(), SnapshotError> {
        let page =
            self.member.handle().children_page(&self.prefix, self.after.as_ref(), PAGE).await?;
        self.is_last_page = page.len() < PAGE;
        self.after = page.last().map(|child| child.id.clone());

        let of_kind = page.into_iter().filter(|child| child.kind.as_str() == self.kind);
        self.unread = of_kind.map(|child| child.id).collect();
        Ok(())
    }
}

async fn read_latest_states(
    member: &Access,
    ids: &[ChildId],
) -> Result<Vec<ScannedChild>, AccessError> {
    if ids.is_empty() {
        return Ok(Vec::new());
    }

    member.check_synced().await?;
    let listed = ids.to_vec();
    let queries =
        member.read(move |node| listed.iter().map(|id| node.state_query(id)).collect::<Vec<_>>());
    let queries = queries.await?;
    let records = member.get_children(ids).await?;

    let mut children = Vec::new();
    for ((id, query), stored) in ids.iter().zip(queries).zip(records) {
        let Some(query) = query else { continue };
        match stored.spec {
            // The child has ended, and this member has yet to learn that.
            Some(spec) if !is_runnable(&spec) => {}
            None if stored.state.is_none() => children.push((id.clone(), None)),
            Some(_) | None => children.extend(latest_state(&query.found(vec![stored.state]))),
        }
    }
    Ok(children)
}

/// Returns `None` if the child has never stored a state.
fn latest_state(found: &FoundStates) -> Option<ScannedChild> {
    let state = found.describe();
    // After a rollback, the stored checkpoint is not the latest one that was acknowledged.
    if state.is_missing || found.accept_rollback().is_some() {
        return Some((state.id, None));
    }
    Some((state.id, Some(state.current?.state)))
}

impl fmt::Debug for StateScan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateScan").field("prefix", &self.prefix).finish_non_exhaustive()
    }
}
