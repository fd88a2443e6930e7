//! Pausing and resuming children (R32).

use super::supervisor::{Supervisor, unexpected};
use crate::{
    id::ChildId,
    node::{Reply, Request, RequestError},
};

impl<B> Supervisor<B> {
    /// Stops a child and keeps its spec and state. Returns whether the child exists.
    ///
    /// Returns once the backend has stored or replicated the pause. The child then gets its grace
    /// period to hand over its state. Only [`resume_child`](Self::resume_child) starts it again:
    /// calls, restarts and new specs do not. The request is idempotent.
    ///
    /// # Errors
    /// Returns a [`RequestError`], for example if the child is temporary or a member needs an
    /// upgrade. Nothing was changed unless it is `Unknown`.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn pause_child(&self, id: &ChildId) -> Result<bool, RequestError> {
        exists(self.inner.request(Request::Pause(id.clone())).await?)
    }

    /// Starts a paused or idle child with its stored state. Returns whether the child exists. A
    /// running child is not affected.
    ///
    /// # Errors
    /// Returns a [`RequestError`]. Nothing was changed unless it is `Unknown`.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn resume_child(&self, id: &ChildId) -> Result<bool, RequestError> {
        exists(self.inner.request(Request::Resume(id.clone())).await?)
    }
}

fn exists(reply: Reply) -> Result<bool, RequestError> {
    let Reply::Restarted(result) = reply else { return Err(unexpected(&reply)) };
    result
}
