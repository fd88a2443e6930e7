//! Pauses, resumes, restarts and deletes sharded entities.

use futures_util::future::BoxFuture;

use super::edits::{Draft, EditError};
use crate::{
    host::row::Pause,
    id::ChildId,
    node::RequestError,
    runtime::{
        calls::homes::ShardRoute,
        handle::supervisor::Supervisor,
        operations::snapshot::{SnapshotError, unavailable},
    },
};

type Exists = Result<bool, RequestError>;

impl<B> Supervisor<B> {
    /// Pauses `id` if it is a row, and returns `None` otherwise. So do the following methods.
    pub(in crate::runtime) fn pause_row(&self, id: &ChildId) -> Option<BoxFuture<'static, Exists>> {
        self.command(id, |draft| {
            draft.row.notes.pause.get_or_insert(Pause::Requested);
        })
    }

    pub(in crate::runtime) fn resume_row(
        &self,
        id: &ChildId,
    ) -> Option<BoxFuture<'static, Exists>> {
        self.command(id, |draft| {
            if draft.row.notes.pause.take().is_some() {
                draft.wake();
            }
        })
    }

    pub(in crate::runtime) fn restart_row(
        &self,
        id: &ChildId,
    ) -> Option<BoxFuture<'static, Exists>> {
        self.command(id, Draft::retry)
    }

    pub(in crate::runtime) fn delete_row(
        &self,
        id: &ChildId,
    ) -> Option<BoxFuture<'static, Exists>> {
        let shard = self.homes().shard_of(id)?;
        let member = self.over::<()>();
        let id = id.clone();

        Some(Box::pin(async move {
            let began = member.clock().now().mono;
            // The forks come first, so that a repetition after an error still finds the entity.
            let deleted = match member.delete_forks(&id, &shard, |_| true).await {
                Ok(()) => member.change_existing(&id, &shard, Draft::erase).await,
                Err(error) => Err(error),
            };
            deleted.map_err(|error| request_error(error, member.clock().now().mono.since(began)))
        }))
    }

    fn command(&self, id: &ChildId, change: fn(&mut Draft)) -> Option<BoxFuture<'static, Exists>> {
        let shard = self.homes().shard_of(id)?;
        let member = self.over::<()>();
        let id = id.clone();

        Some(Box::pin(async move {
            let began = member.clock().now().mono;
            let changed = member.change_existing(&id, &shard, change).await;
            changed.map_err(|error| request_error(error, member.clock().now().mono.since(began)))
        }))
    }

    /// Returns whether the entity exists.
    async fn change_existing(
        &self,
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
        self.edit_row(id, shard, None, edit).await
    }
}

fn request_error(error: EditError, waited: std::time::Duration) -> RequestError {
    let source = match error {
        EditError::Unknown(source) => return RequestError::Unknown { waited, source },
        EditError::NotApplied(SnapshotError::Stopped(_)) => return RequestError::Stopping,
        EditError::NotApplied(SnapshotError::Backend(source)) => source,
        EditError::NotApplied(other) => unavailable(&other.to_string()),
        EditError::Refused(reason) => unavailable(&reason),
    };

    if source.is_retryable() {
        RequestError::Unavailable { waited, source }
    } else {
        RequestError::Refused(source)
    }
}
