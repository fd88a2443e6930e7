//! Pauses, resumes, restarts and deletes sharded entities.

use futures_util::future::BoxFuture;
use pogo_core::{id::ChildId, node::RequestError};

use super::{
    edits::{Draft, EditError, edit_row},
    forks::delete_forks,
};
use crate::{
    calls::homes::ShardRoute,
    handle::access::{Access, AccessError, unavailable},
    host::row::Pause,
};

type Exists = Result<bool, RequestError>;

/// Pauses `id` if it is a row, and returns `None` otherwise. So do the following functions.
pub(in crate::handle) fn pause_row(
    member: &Access,
    id: &ChildId,
) -> Option<BoxFuture<'static, Exists>> {
    command(member, id, |draft| {
        draft.row.notes.pause.get_or_insert(Pause::Requested);
    })
}

pub(in crate::handle) fn resume_row(
    member: &Access,
    id: &ChildId,
) -> Option<BoxFuture<'static, Exists>> {
    command(member, id, |draft| {
        if draft.row.notes.pause.take().is_some() {
            draft.wake();
        }
    })
}

pub(in crate::handle) fn restart_row(
    member: &Access,
    id: &ChildId,
) -> Option<BoxFuture<'static, Exists>> {
    command(member, id, Draft::retry)
}

pub(in crate::handle) fn delete_row(
    member: &Access,
    id: &ChildId,
) -> Option<BoxFuture<'static, Exists>> {
    let shard = member.homes().shard_of(id)?;
    let member = member.clone();
    let id = id.clone();

    Some(Box::pin(async move {
        let began = member.clock().now().mono;
        // The forks come first, so that a repetition after an error still finds the entity.
        let deleted = match delete_forks(&member, &id, &shard, |_| true).await {
            Ok(()) => change_existing(&member, &id, &shard, Draft::erase).await,
            Err(error) => Err(error),
        };
        deleted.map_err(|error| request_error(error, member.clock().now().mono.since(began)))
    }))
}

fn command(
    member: &Access,
    id: &ChildId,
    change: fn(&mut Draft),
) -> Option<BoxFuture<'static, Exists>> {
    let shard = member.homes().shard_of(id)?;
    let member = member.clone();
    let id = id.clone();

    Some(Box::pin(async move {
        let began = member.clock().now().mono;
        let changed = change_existing(&member, &id, &shard, change).await;
        changed.map_err(|error| request_error(error, member.clock().now().mono.since(began)))
    }))
}

/// Returns whether the entity exists.
async fn change_existing(
    member: &Access,
    id: &ChildId,
    shard: &ShardRoute,
    change: fn(&mut Draft),
) -> Result<bool, EditError> {
    let edit = |draft: &mut Draft| {
        let exists = draft.exists();
        if exists {
            change(draft);
        }
        Ok(exists)
    };
    edit_row(member, id, shard, None, edit).await
}

fn request_error(error: EditError, waited: std::time::Duration) -> RequestError {
    let source = match error {
        EditError::Unknown(source) => return RequestError::Unknown { waited, source },
        EditError::NotApplied(AccessError::Stopped(_)) => return RequestError::Stopping,
        EditError::NotApplied(AccessError::Backend(source)) => source,
        EditError::Refused(reason) => unavailable(&reason),
    };

    if source.is_retryable() {
        RequestError::Unavailable { waited, source }
    } else {
        RequestError::Refused(source)
    }
}
