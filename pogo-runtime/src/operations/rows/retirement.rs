//! Removes a kind. A sharded one loses its rows and shards, and any other its [children](super::super::removed_kinds).

use pogo_core::{
    id::{ChildId, Kind},
    membership::rows::{COUNT_LIMIT, Census, Home, RowRequest, RowResponse},
    shard,
};

use super::{census::read_census, senders::SenderSearch};
use crate::{
    error::Stopped,
    handle::{
        access::{Access, AccessError, rows::mismatch, unavailable},
        supervisor::Supervisor,
    },
    operations::{removed_kinds::retire_children, snapshot::SnapshotError},
};

/// An error from [`Supervisor::retire_kind`].
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum RetireError {
    /// The kind is not sharded, and has no children.
    #[error("there is no sharded kind {kind:?}, and no child has that kind")]
    #[non_exhaustive]
    NotSharded {
        /// The kind.
        kind: Kind,
    },
    /// A live member runs the kind. If it has joined during the retirement, some children or entities may have been deleted.
    #[error("the member {member} runs the kind {kind:?}: first deploy a release without it")]
    #[non_exhaustive]
    InUse {
        /// The kind.
        kind: Kind,
        /// The member's name.
        member: String,
    },
    /// The kind has more entities than the caller has confirmed. Nothing was changed.
    #[error("this deletes {}{entities} entities of the kind {kind:?} for good", if *is_estimate { "about " } else { "" })]
    #[non_exhaustive]
    Unconfirmed {
        /// The kind.
        kind: Kind,
        /// The number of its entities.
        entities: u64,
        /// Whether that number is an estimate.
        is_estimate: bool,
    },
    /// A request has kept failing, or the supervisor has stopped. Repeat the retirement to finish it.
    #[error("the retirement has not finished: {0}")]
    Incomplete(#[from] SnapshotError),
    /// The kind is not sharded, and has more children than the caller has confirmed. Nothing was changed.
    #[error("this deletes the children of the kind {kind:?} with their state, {children} in all")]
    #[non_exhaustive]
    UnconfirmedChildren {
        /// The kind.
        kind: Kind,
        /// The number of its children, including the poller of its list.
        children: u64,
    },
    /// Entities of other kinds have messages for the kind, which could then be neither delivered nor cancelled. This call has
    /// changed nothing.
    #[error(
        "messages to the kind {kind:?} are pending, for example in {}: run the kind again until they are delivered or cancelled, \
         or delete their senders",
        quoted(senders)
    )]
    #[non_exhaustive]
    PendingMessages {
        /// The kind.
        kind: Kind,
        /// Up to five of the senders.
        senders: Vec<ChildId>,
    },
}

fn quoted(ids: &[ChildId]) -> String {
    ids.iter().map(|id| format!("{id:?}")).collect::<Vec<_>>().join(", ")
}

impl From<AccessError> for RetireError {
    fn from(error: AccessError) -> Self {
        Self::Incomplete(error.into())
    }
}

impl From<Stopped> for RetireError {
    fn from(stopped: Stopped) -> Self {
        Self::Incomplete(stopped.into())
    }
}

/// # Retire a kind
impl<B> Supervisor<B> {
    /// Deletes everything of a kind that no live member registers, such as a job that a release has removed.
    ///
    /// * A sharded kind loses all entities, with their messages and forks, and then its shards. The name can then be used for a kind
    ///   of either home.
    /// * Any other kind loses its children and their state, as with [`terminate_child`](Self::terminate_child). That includes paused and
    ///   idle children, and the [poller](crate::Builder::declare_from) `<kind>.list`. Children that have already ended are
    ///   not affected.
    ///
    /// `confirmed` is the most entities or children that the caller expects to lose. An estimated count may exceed it by a quarter. Pass
    /// `None` to learn the number from the error. The method calls `progress` with the number of rows or children that it has deleted so far.
    /// That is zero while it searches the outboxes of other kinds.
    ///
    /// # Errors
    /// Returns [`RetireError`], for example while a member runs the kind, or while an entity of another kind has a message for it.
    ///
    /// # Cancel safety
    /// If the future is dropped, only some entities or children may have been deleted. Repeat the call to finish.
    pub async fn retire_kind(
        &self,
        kind: &Kind,
        confirmed: Option<u64>,
        mut progress: impl FnMut(u64),
    ) -> Result<(), RetireError> {
        let member = &self.access();
        let Some(Census { home, rows: entities, .. }) = census_of(member, kind).await? else {
            return retire_children(member, kind, confirmed, progress).await;
        };
        check_unused(member, kind).await?;
        check_no_senders(member, kind, || progress(0)).await?;

        let is_estimate = entities >= COUNT_LIMIT.into();
        let tolerance = if is_estimate { entities / 5 } else { 0 };
        if confirmed.is_none_or(|count| count < entities - tolerance) {
            return Err(RetireError::Unconfirmed { kind: kind.clone(), entities, is_estimate });
        }

        let mut deleted = 0;
        loop {
            let response =
                member.retrying(|| member.ask_rows(RowRequest::Erase(kind.clone()))).await?;
            let RowResponse::Erased(count) = response else { return Err(mismatch().into()) };
            if count == 0 {
                break;
            }

            deleted += count;
            progress(deleted);
            check_unused(member, kind).await?;
        }

        // The home is last, so that a repetition finds the kind.
        stop_shards(member, &home).await?;
        let response =
            member.retrying(|| member.ask_rows(RowRequest::RemoveHome(kind.clone()))).await?;
        if matches!(response, RowResponse::Homes(homes) if homes.contains(&home)) {
            return Err(SnapshotError::from(unavailable("the kind has got new rows")).into());
        }
        Ok(())
    }
}

async fn census_of(member: &Access, kind: &Kind) -> Result<Option<Census>, RetireError> {
    let has_homes = !member.stored_homes().await?.is_empty();
    let kinds = if has_homes { member.retrying(|| read_census(member)).await? } else { Vec::new() };

    Ok(kinds.into_iter().find(|census| census.home.kind == *kind))
}

pub(in crate::operations) async fn check_unused(
    member: &Access,
    kind: &Kind,
) -> Result<(), RetireError> {
    member.retrying(|| member.check_synced()).await?;

    let user = member.handle().members().await?.into_iter().find(|peer| peer.kinds.contains(kind));
    user.map_or(Ok(()), |peer| {
        Err(RetireError::InUse { kind: kind.clone(), member: peer.id.name.to_string() })
    })
}

/// Fails if a message is on its way to the kind. No member runs the kind, so a later message cannot have been applied.
pub(in crate::operations) async fn check_no_senders(
    member: &Access,
    kind: &Kind,
    on_response: impl FnMut(),
) -> Result<(), RetireError> {
    let senders = SenderSearch::new(member, kind, on_response).run().await?;
    if !senders.is_empty() {
        return Err(RetireError::PendingMessages { kind: kind.clone(), senders });
    }

    // A member may have joined during the search.
    check_unused(member, kind).await
}

/// Members forget the home with the first shard, so that one is last.
async fn stop_shards(member: &Access, home: &Home) -> Result<(), AccessError> {
    for indexes in [1..home.shards.get(), 0..1] {
        let ids = indexes.filter_map(|index| shard::shard_id(home.kind.as_str(), index).ok());

        for result in member.handle().terminate_children(ids.collect::<Vec<_>>()).await {
            result.map_err(|error| unavailable(&format!("cannot stop a shard: {error}")))?;
        }
    }
    Ok(())
}
