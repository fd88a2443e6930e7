//! Asks the node to wake or create the child that a call is addressed to (R32).

use super::{directory::Target, error::CallError, router::Router};
use crate::{
    node::{Reply, RequestError, StartChildError},
    runtime::error::Stopped,
};

impl Router {
    /// Requests that the child runs. Only its status shows whether it does.
    pub(super) async fn wake(&self, target: Target<'_>) -> Result<(), CallError> {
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
    let Reply::Restarted(result) = reply else { return None };
    result.err().map(StartChildError::from)
}
