//! Chooses between the two homes of an entity, and delivers a request to the member of its shard (R45).

use std::sync::Arc;

use pogo_core::mutant::is_mutated;
use tokio::time::Instant;

use super::{
    MAX_RETRY_DELAY, MIN_RETRY_DELAY, Router,
    attempt::{AttemptError, rejection},
    progress::Progress,
};
use crate::{
    calls::{directory::Target, error::CallError, homes::ShardRoute, request::CallRequest},
    error::Stopped,
    messages::response::Replied,
};

impl Router {
    /// Retries a request until it is delivered to a child or to a sharded entity.
    pub(super) async fn deliver<E: CallRequest>(
        &self,
        target: Target<'_>,
        call: &E,
        deadline: Instant,
        progress: &Progress,
    ) -> Result<Replied<E::Reply>, CallError> {
        let homes = &self.local_runs.homes;
        let mut known = homes.shard_of(target.id);
        if known.is_none()
            && target.is_sharded
            && homes.has_rows()
            && !is_mutated("call does not wait for shards")
        {
            known = Box::pin(self.await_home(target, progress)).await?;
        }

        let shard = match known {
            Some(shard) => shard,
            None => match self.try_until(target, call, deadline, progress).await {
                // This member may have learned the home during the call, for example because it was joining.
                Err(error @ (CallError::NotFound { .. } | CallError::NotStarted { .. })) => {
                    homes.shard_of(target.id).ok_or(error)?
                }
                result => return result,
            },
        };
        self.try_shard_until(target, &shard, call, deadline, progress).await
    }

    /// Waits for the shards of a kind. Returns `None` if the members run it as children instead.
    async fn await_home(
        &self,
        target: Target<'_>,
        progress: &Progress,
    ) -> Result<Option<Arc<ShardRoute>>, Stopped> {
        let Some((kind, _)) = target.id.as_str().split_once('/') else { return Ok(None) };
        let mut pause = MIN_RETRY_DELAY;
        loop {
            let is_unsharded = self.directory.is_unsharded(kind).await?;
            let shard = self.local_runs.homes.shard_of(target.id);
            if shard.is_some() || is_unsharded {
                return Ok(shard);
            }

            progress.set_wait_reason(format!(
                "this member knows no shards of the kind {kind:?}: start a member that registers it"
            ));
            self.timer.sleep(pause).await;
            pause = (pause * 2).min(MAX_RETRY_DELAY);
        }
    }

    async fn try_shard_until<E: CallRequest>(
        &self,
        target: Target<'_>,
        shard: &ShardRoute,
        call: &E,
        deadline: Instant,
        progress: &Progress,
    ) -> Result<Replied<E::Reply>, CallError> {
        let mut pause = MIN_RETRY_DELAY;
        let mut delay = None;
        loop {
            match self.call_row(&target, shard, call, deadline, progress).await {
                Ok(replied) => return Ok(replied),
                // The first member of the kind is still creating the shards.
                Err(
                    AttemptError::Fatal(CallError::NotFound { .. })
                    | AttemptError::Retry
                    | AttemptError::Idle,
                ) => {}
                Err(AttemptError::Delayed(latest)) => delay = Some(latest),
                Err(AttemptError::Fatal(error)) => return Err(error),
            }

            let mut status = self.status(&shard.id).await?;
            progress.note_status(status.borrow_and_update().as_ref());
            if let Some(delay) = &delay {
                progress.note_delay(target.id, delay.clone());
            }
            if self.is_in_vain(&shard.id, Some(&status)).await? {
                return Err(Stopped.into());
            }

            tokio::select! {
                biased;
                changed = status.changed() => changed.map_err(|_closed| Stopped)?,
                () = self.timer.sleep(pause) => pause = (pause * 2).min(MAX_RETRY_DELAY),
            }
            progress.set_last_error(None);
        }
    }

    /// Makes one attempt to call a sharded entity.
    async fn call_row<E: CallRequest>(
        &self,
        target: &Target<'_>,
        shard: &ShardRoute,
        call: &E,
        deadline: Instant,
        progress: &Progress,
    ) -> Result<Replied<E::Reply>, AttemptError> {
        if !self.local_runs.homes.is_local(shard) {
            return self.call_remote(target, &shard.id, call, deadline, progress).await;
        }

        let woken = self.local_runs.wake(target.id, shard, call.kind()).await;
        let run = woken.map_err(|why| rejection(target.id, call.kind(), why))?;
        self.call_local(&run, call, deadline, progress).await
    }
}
