//! Asks the node to wake or create the child that a call is addressed to (R32).

use pogo_core::node::{Reply, RequestError, StartChildError};

use super::{Router, progress::Progress};
use crate::{
    calls::{
        directory::{ChildStatus, Target},
        error::CallError,
    },
    error::Stopped,
};

impl Router {
    /// Wakes or creates a child. Returns when its status has changed or the node has replied.
    pub(super) async fn await_wake(
        &self,
        target: Target<'_>,
        mut status: ChildStatus,
        progress: &Progress,
    ) -> Result<(), CallError> {
        progress.note_wake();
        let result = tokio::select! {
            biased;
            changed = status.changed() => changed.map_err(|_closed| CallError::from(Stopped)),
            result = self.wake(target) => result,
        };

        match result {
            Err(error) if error.is_retryable() => progress.set_last_error(Some(error)),
            result => result?,
        }
        Ok(())
    }

    /// Requests that the child runs. Only its status shows whether it does.
    async fn wake(&self, target: Target<'_>) -> Result<(), CallError> {
        match error_in(self.directory.wake(target).await?) {
            // After a conflict, the call goes to the child that another member has created.
            None | Some(StartChildError::Conflict { .. }) => Ok(()),
            Some(StartChildError::Request(RequestError::Stopping)) => Err(Stopped.into()),
            Some(error) => {
                Err(CallError::NotStarted { id: target.id.clone(), error: Box::new(error) })
            }
        }
    }
}

fn error_in(reply: Reply) -> Option<StartChildError> {
    if let Reply::Started(results) = reply {
        return results.into_iter().find_map(Result::err);
    }
    let Reply::Exists(result) = reply else { return None };
    result.err().map(StartChildError::from)
}
