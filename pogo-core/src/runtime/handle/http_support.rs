//! What `pogo-http` needs to know about the cluster, besides the public API.

use std::{collections::BTreeSet, num::NonZeroU32};

use super::supervisor::Supervisor;
use crate::{
    id::{ChildId, Kind},
    node::ChildInfo,
    runtime::error::Stopped,
};

impl<B> Supervisor<B> {
    /// Returns whether `id` is an entity, even if only other members run its kind.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    #[doc(hidden)]
    pub async fn is_entity(&self, id: &ChildId) -> Result<bool, Stopped> {
        if self.homes().shard_of(id).is_some() {
            return Ok(true);
        }

        let id = id.clone();
        self.read(move |node| node.is_entity(&id)).await
    }

    /// Returns the kinds whose shards this member has seen.
    #[doc(hidden)]
    pub fn known_sharded_kinds(&self) -> Vec<Kind> {
        self.homes().sharded_kinds()
    }

    /// Returns the kinds that any live member runs as entities.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    #[doc(hidden)]
    #[expect(
        clippy::redundant_closure_for_method_calls,
        reason = "a path is not generic over the lifetime"
    )]
    pub async fn entity_kinds(&self) -> Result<BTreeSet<Kind>, Stopped> {
        self.read(move |node| node.entity_kinds()).await
    }

    /// Returns all children, except those that are idle or in a routine wake or idle stop.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    #[doc(hidden)]
    #[expect(
        clippy::redundant_closure_for_method_calls,
        reason = "a path is not generic over the lifetime"
    )]
    pub async fn awaited_children(&self) -> Result<Vec<ChildInfo>, Stopped> {
        self.read(move |node| node.awaited_children()).await
    }

    /// Returns the size of the quorum that this member cannot reach, if it does not vote.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    #[doc(hidden)]
    #[expect(
        clippy::redundant_closure_for_method_calls,
        reason = "a path is not generic over the lifetime"
    )]
    pub async fn quorum_out_of_reach(&self) -> Result<Option<NonZeroU32>, Stopped> {
        self.read(move |node| node.quorum_out_of_reach()).await
    }
}
