//! Asks the node to wake or create the child that a call is addressed to (R32).

use std::sync::Arc;

use super::{CallError, router::Router};
use crate::{
    id::ChildId,
    node::{EntityMode, Reply, RequestError, StartChildError},
    runtime::Stopped,
    spec::ChildSpec,
};

/// The child that a call is addressed to.
#[derive(Debug, Clone, Copy)]
pub(in crate::runtime) struct Target<'a> {
    pub(super) id: &'a ChildId,
    /// The spec with which the call creates the child if it does not exist.
    pub(super) spec: Option<&'a Arc<ChildSpec>>,
    /// The mode of the child, if it is an entity (R38).
    pub(super) entity: Option<EntityMode>,
}

impl<'a> From<&'a ChildId> for Target<'a> {
    fn from(id: &'a ChildId) -> Self {
        Self { id, spec: None, entity: None }
    }
}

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
