//! Shows a child's stored states, and lets an operator choose between them (R9).

use std::{num::NonZeroU32, sync::Arc};

use pogo_core::{
    id::ChildId,
    membership::{Expect, MembershipError, MembershipRequest, Put},
    node::features::snapshot::{ChildState, FoundStates, Source, StateChoice},
};

use super::{SnapshotError, replacement::replace_state};
use crate::{
    calls::homes::ShardRoute,
    error::Stopped,
    handle::{
        access::{Access, AccessError, unavailable},
        lookup::why_not_in_view,
        supervisor::Supervisor,
    },
    operations::rows::states::{choose_row_state, row_state},
};

/// How often a choice is planned again if the child writes a checkpoint between the read and the write.
pub(super) const ATTEMPTS: usize = 50;

/// An error from reading, choosing or replacing a child's state.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum ChildStateError {
    /// The child does not exist, or has ended.
    #[error("child {id:?} not found")]
    NotFound {
        /// The child's id.
        id: ChildId,
    },
    /// The choice is not possible. The child's state is unchanged.
    #[error("the state of {id:?} was not changed: {reason}")]
    Refused {
        /// The child's id.
        id: ChildId,
        /// Why the choice is not possible.
        reason: String,
    },
    /// A backend request kept failing. A choice may have been applied.
    #[error(transparent)]
    Backend(MembershipError),
    /// The supervisor has stopped. A choice may have been applied.
    #[error(transparent)]
    Stopped(#[from] Stopped),
    /// A replacement has failed halfway. The state may have been replaced.
    #[error(
        "replacing the state of {id:?} has not completed: {reason}; check it with `pogo state`"
    )]
    #[non_exhaustive]
    Incomplete {
        /// The child's id.
        id: ChildId,
        /// The step that failed.
        reason: String,
    },
}

impl From<AccessError> for ChildStateError {
    fn from(error: AccessError) -> Self {
        match error {
            AccessError::Backend(error) => Self::Backend(error),
            AccessError::Stopped(stopped) => Self::Stopped(stopped),
        }
    }
}

pub(in crate::operations) fn refused(id: &ChildId, reason: impl Into<String>) -> ChildStateError {
    ChildStateError::Refused { id: id.clone(), reason: reason.into() }
}

/// # Read and repair stored state
impl<B> Supervisor<B> {
    /// Reads the state that a child's next start inherits, and the losing states that are retained.
    ///
    /// # Errors
    /// Returns [`ChildStateError`] if the child does not exist, or if the read keeps failing for 30 s.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn child_state(&self, id: &ChildId) -> Result<ChildState, ChildStateError> {
        let member = &self.access();
        match shard_once_synced(member, id).await? {
            Some(shard) => Box::pin(row_state(member, id, &shard)).await,
            None => Ok(read_states(member, id, None).await?.describe()),
        }
    }

    /// Returns the children that have a retained losing state, sorted by id. It omits sharded entities.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn forked_children(&self) -> Result<Vec<ChildId>, Stopped> {
        self.read(move |node| node.forked_children()).await
    }

    /// Decides with which state a child continues, after its history has forked or its checkpoint was lost.
    ///
    /// If the choice is not the current state, a running child is restarted with it. The choice then wins against any
    /// longer history that appears later. Choosing a fork is a replacement like [`set_state`](Self::set_state), and has
    /// its guarantees and errors.
    ///
    /// # Errors
    /// Returns [`ChildStateError::Refused`] if there is no such fork, if the choice is `Empty` and the checkpoint is not
    /// missing or `Current` and it is, or if a live member is too old.
    /// Other errors are as for [`child_state`](Self::child_state).
    ///
    /// # Cancel safety
    /// If the future is dropped, the choice may or may not be applied. After the choice of a fork, the child may stay paused for 45 s.
    pub async fn choose_state(
        &self,
        id: &ChildId,
        choice: StateChoice,
    ) -> Result<(), ChildStateError> {
        let member = &self.access();
        if let Some(shard) = shard_once_synced(member, id).await? {
            return Box::pin(choose_row_state(member, id, &shard, choice)).await;
        }

        let plan = match choice {
            StateChoice::Fork(name) => {
                return replace_state(member, id, &Source::Fork(name)).await.map(drop);
            }
            StateChoice::Current => FoundStates::keep_current,
            StateChoice::Empty => FoundStates::start_empty,
            _ => return Err(refused(id, "this choice is not supported")),
        };

        for _ in 0..ATTEMPTS {
            let found = read_states(member, id, None).await?;
            let puts =
                plan(&found, self.clock().now().wall).map_err(|reason| refused(id, reason))?;
            if put_in_order(member, puts, None).await? {
                return Ok(());
            }
        }
        Err(refused(id, "the child keeps writing checkpoints; pause it and try again"))
    }
}

/// Returns the shard of `id`, if that is a sharded entity. A member that is joining knows no shards yet.
pub(super) async fn shard_once_synced(
    member: &Access,
    id: &ChildId,
) -> Result<Option<Arc<ShardRoute>>, ChildStateError> {
    if member.homes().has_rows() {
        member.retrying(|| member.check_synced()).await?;
    }
    Ok(member.homes().shard_of(id))
}

/// Writes one record at a time, so that no state is overwritten or deleted before it is stored elsewhere. Returns `false`
/// as soon as a conditional write fails.
pub(super) async fn put_in_order(
    member: &Access,
    puts: Vec<Put>,
    quorum: Option<NonZeroU32>,
) -> Result<bool, ChildStateError> {
    for put in puts {
        let is_conditional = put.expect != Expect::Newer;
        let put = [put];
        let stale = member.retrying(|| member.put_records_to(quorum, &put)).await?;
        if is_conditional && !stale.is_empty() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Lets restored children continue from their saved checkpoints, even if members know that newer ones were lost.
pub(super) async fn accept_rollbacks(
    member: &Access,
    ids: Vec<ChildId>,
    quorum: Option<NonZeroU32>,
) -> Result<(), SnapshotError> {
    let queries = member
        .read(move |node| ids.iter().filter_map(|id| node.rollback_query(id)).collect::<Vec<_>>());

    for query in queries.await? {
        let records = member.retrying(|| member.get_records(query.keys())).await?;
        let put = query.found(records).accept_rollback();
        member.retrying(|| member.put_records_to(quorum, put.as_slice())).await?;
    }
    Ok(())
}

/// Reads a child's states from every live member or from the store. If there is a `quorum`, the read includes one.
pub(super) async fn read_states(
    member: &Access,
    id: &ChildId,
    quorum: Option<NonZeroU32>,
) -> Result<FoundStates, ChildStateError> {
    member.retrying(|| member.check_synced()).await?;
    if let Some(reason) = why_not_in_view(member.handle(), id).await? {
        return Err(ChildStateError::Backend(unavailable(&reason)));
    }

    let child = id.clone();
    let query = member.read(move |node| node.state_query(&child)).await?;
    let query = query.ok_or_else(|| ChildStateError::NotFound { id: id.clone() })?;

    if let Some(size) = quorum {
        // This brings the records to the local replica, which the next read includes.
        let read = || member.read_records(MembershipRequest::GetFromQuorum(query.keys(), size));
        member.retrying(read).await?;
    }
    let records = member.retrying(|| member.get_records(query.keys())).await?;
    Ok(query.found(records))
}
