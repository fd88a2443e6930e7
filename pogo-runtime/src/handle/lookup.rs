//! Looks up and explains one child, which is in the node or in a row.

use pogo_core::{
    id::ChildId,
    node::{ChildInfo, Explanation, Inspect},
};

use super::{rows::listing::explain_row, supervisor::Supervisor};
use crate::error::Stopped;

/// An error from [`Supervisor::lookup`] or [`Supervisor::explain`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LookupError {
    /// The supervisor has stopped.
    #[error(transparent)]
    Stopped(#[from] Stopped),
    /// The child may exist, but this member cannot read it. For example, the store is unavailable.
    #[error("cannot look up {id:?}: {reason}; try again, or ask another member")]
    #[non_exhaustive]
    Unavailable {
        /// The child's id.
        id: ChildId,
        /// Why this member cannot read the child.
        reason: String,
    },
}

/// # Inspect one child
impl<B> Supervisor<B> {
    /// Returns the status of a child or entity, or `None` if it does not exist.
    ///
    /// A sharded entity is read from the store, and is not woken. Its status is `Idle` even while it runs, unless it has
    /// pending work. Any other child is read from this member's memory. If it is not there, a store or a quorum
    /// confirms that it does not exist, which takes at most 2 s.
    ///
    /// # Errors
    /// Returns [`LookupError::Unavailable`] if this member cannot tell whether the child exists, or cannot read the
    /// sharded entity. Returns [`LookupError::Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn lookup(&self, id: &ChildId) -> Result<Option<ChildInfo>, LookupError> {
        self.find(id, |node, id| node.child(id), |row| row.child).await
    }

    /// Explains the placement of a child or entity, or returns `None` if it does not exist.
    ///
    /// A sharded entity has the placement of its shard.
    ///
    /// # Errors
    /// Returns the same errors as [`lookup`](Self::lookup).
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn explain(&self, id: &ChildId) -> Result<Option<Explanation>, LookupError> {
        self.find(id, |node, id| node.explain(id), |row| row).await
    }

    async fn find<T: Send + 'static>(
        &self,
        id: &ChildId,
        from_node: fn(Inspect<'_>, &ChildId) -> Option<T>,
        from_row: fn(Explanation) -> T,
    ) -> Result<Option<T>, LookupError> {
        let read_node = || {
            let id = id.clone();
            self.read(move |node| from_node(node, &id))
        };

        let mut doubt = None;
        if self.homes().shard_of(id).is_none() {
            if let Some(found) = read_node().await? {
                return Ok(Some(found));
            }
            // A child that waits for its declared list does not exist yet, so the lists are not consulted.
            doubt = Box::pin(self.doubt_absence(id, &[])).await?;
        }

        // A member that has just joined may have learned meanwhile that the kind is sharded.
        if let Some(row) = explain_row(&self.access(), id) {
            return Ok(row.await?.map(from_row));
        }

        match (read_node().await?, doubt) {
            (None, Some(reason)) => Err(LookupError::Unavailable { id: id.clone(), reason }),
            (found, _) => Ok(found),
        }
    }
}

/// Like [`Supervisor::lookup`], but reads only this member's memory. Returns `None` for a sharded entity.
///
/// # Errors
/// Returns [`Stopped`] if the supervisor has stopped.
pub async fn lookup_child<B>(
    member: &Supervisor<B>,
    id: &ChildId,
) -> Result<Option<ChildInfo>, Stopped> {
    let id = id.clone();
    member.read(move |node| node.child(&id)).await
}

/// Returns whether `id` is an entity, even if only other members run its kind.
///
/// # Errors
/// Returns [`Stopped`] if the supervisor has stopped.
pub async fn is_entity<B>(member: &Supervisor<B>, id: &ChildId) -> Result<bool, Stopped> {
    if member.homes().shard_of(id).is_some() {
        return Ok(true);
    }

    let id = id.clone();
    member.read(move |node| node.is_entity(&id)).await
}

/// Returns why a child that `member` does not list may exist nevertheless, or is about to be declared.
///
/// Returns `None` if the child does not exist, or is listed by now. This waits up to 2 s for the backend.
///
/// # Errors
/// Returns [`Stopped`] if the supervisor has stopped.
pub async fn why_not_in_view<B>(
    member: &Supervisor<B>,
    id: &ChildId,
) -> Result<Option<String>, Stopped> {
    member.doubt_absence(id, &member.inner.declared).await
}
