//! Looks up and explains one child. [`Supervisor::try_explain`] and [`Supervisor::try_lookup`] choose between the node and a row.

use super::{rows::listing::explain_row, supervisor::Supervisor};
use crate::{
    id::ChildId,
    membership::MembershipError,
    node::{ChildInfo, Explanation},
    runtime::error::Stopped,
};

/// An error from reading a child or a sharded entity.
#[derive(Debug, thiserror::Error)]
pub enum LookupError {
    /// The supervisor has stopped.
    #[error(transparent)]
    Stopped(#[from] Stopped),
    /// The row of a sharded entity cannot be read. The read was not retried.
    #[error("its row cannot be read: {0}")]
    Row(MembershipError),
}

/// # Inspect one child
impl<B> Supervisor<B> {
    /// Returns the status of a child or entity, or `None` if it does not exist.
    ///
    /// A sharded entity is read from the store, and is not woken. Its status is `Idle` even while it runs, unless it has
    /// pending work. Any other child is read from this member's memory.
    ///
    /// The result is also `None` if this member cannot see the child, for example because the store is unavailable.
    /// [`why_unlisted`](Self::why_unlisted) detects that case.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn lookup(&self, id: &ChildId) -> Result<Option<ChildInfo>, Stopped> {
        none_if_unreadable(self.try_lookup(id).await)
    }

    /// Explains the placement of a child or entity. Returns `None` in the same cases as [`lookup`](Self::lookup).
    ///
    /// A sharded entity has the placement of its shard.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn explain(&self, id: &ChildId) -> Result<Option<Explanation>, Stopped> {
        none_if_unreadable(self.try_explain(id).await)
    }

    /// Returns why a child for which [`lookup`](Self::lookup) returns `None` may exist nevertheless. For example, this
    /// member has lost its store, or the child's declared list waits for other members.
    ///
    /// Returns `None` if the child does not exist, or is listed by now. On a store this reads the store, and waits
    /// up to 2 s. For a sharded entity, it also reads the row.
    ///
    /// `lookup`, `spec` and the listings show only this member's view. `wait_running`, `wait_gone`, `child_state` and
    /// the HTTP routes for a child's status, spec and explanation make this check themselves.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn why_unlisted(&self, id: &ChildId) -> Result<Option<String>, Stopped> {
        // This comes first, because a member that has just joined may learn meanwhile that the kind is sharded.
        let reason = self.why_not_in_view(id).await?;
        let Some(row) = explain_row(&self.access(), id) else { return Ok(reason) };

        match row.await {
            Ok(_) => Ok(None),
            Err(LookupError::Stopped(stopped)) => Err(stopped),
            Err(error @ LookupError::Row(_)) => Ok(Some(error.to_string())),
        }
    }

    /// Like [`lookup`](Self::lookup), but fails if a row cannot be read.
    pub(in crate::runtime) async fn try_lookup(
        &self,
        id: &ChildId,
    ) -> Result<Option<ChildInfo>, LookupError> {
        match explain_row(&self.access(), id) {
            Some(row) => Ok(row.await?.map(|explanation| explanation.child)),
            None => Ok(self.lookup_child(id).await?),
        }
    }

    /// Like [`explain`](Self::explain), but fails if a row cannot be read.
    pub(in crate::runtime) async fn try_explain(
        &self,
        id: &ChildId,
    ) -> Result<Option<Explanation>, LookupError> {
        match explain_row(&self.access(), id) {
            Some(row) => row.await,
            None => Ok(self.explain_child(id).await?),
        }
    }

    /// Reads only the node, and so returns `None` for a sharded entity.
    pub(in crate::runtime) async fn lookup_child(
        &self,
        id: &ChildId,
    ) -> Result<Option<ChildInfo>, Stopped> {
        let id = id.clone();
        self.read(move |node| node.child(&id)).await
    }

    /// Reads only the node, and so returns `None` for a sharded entity.
    pub(in crate::runtime) async fn explain_child(
        &self,
        id: &ChildId,
    ) -> Result<Option<Explanation>, Stopped> {
        let id = id.clone();
        self.read(move |node| node.explain(&id)).await
    }
}

/// The released methods have no error for the store, so `why_unlisted` reports it.
fn none_if_unreadable<T>(result: Result<Option<T>, LookupError>) -> Result<Option<T>, Stopped> {
    match result {
        Ok(found) => Ok(found),
        Err(LookupError::Row(_)) => Ok(None),
        Err(LookupError::Stopped(stopped)) => Err(stopped),
    }
}
