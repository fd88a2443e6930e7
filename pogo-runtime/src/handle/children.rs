//! Starting, changing, pausing (R32) and terminating children at run time.

use pogo_core::{
    id::ChildId,
    node::{Reply, Request, RequestError, StartChildError, StartMode, Started, Terminated},
    spec::ChildSpec,
};

use super::{
    batch,
    rows::commands::{delete_row, pause_row, restart_row, resume_row},
    supervisor::{Batch, Supervisor, unexpected},
};

/// # Start, change and stop children
impl<B> Supervisor<B> {
    /// Starts a child on some member of the cluster. Repeating the call with the same spec changes nothing.
    ///
    /// Returns once the backend has stored or replicated the spec. Use
    /// [`wait_running`](Self::wait_running) to wait until the child runs.
    ///
    /// # Errors
    /// Returns `Conflict` if the id exists with a different spec. Nothing was changed unless
    /// [`StartChildError::may_have_applied`] is true.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn start_child(&self, spec: ChildSpec) -> Result<Started, StartChildError> {
        self.start_one(spec, StartMode::Start).await
    }

    /// Starts many children and returns one result per spec, in order.
    ///
    /// This is [`start_child`](Self::start_child) for a batch, which can be [all or nothing](Batch::AllOrNothing).
    ///
    /// # Errors
    /// Each spec can fail as in [`start_child`](Self::start_child). The second spec with the same
    /// id fails with `Duplicate`.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn start_children(
        &self,
        specs: impl IntoIterator<Item = ChildSpec>,
        batch: Batch,
    ) -> Vec<Result<Started, StartChildError>> {
        batch::start(&self.inner, specs.into_iter().collect(), StartMode::Start, batch).await
    }

    /// Starts a child, or replaces its spec if it exists.
    ///
    /// The latest call wins. If members make it at start-up, an old member that restarts during a deploy undoes the change.
    ///
    /// This counts as an explicit start, so it also brings back a terminated child.
    ///
    /// # Errors
    /// Fails if the spec is invalid or the backend does not acknowledge it. Nothing was changed
    /// unless [`StartChildError::may_have_applied`] is true.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn start_or_replace(&self, spec: ChildSpec) -> Result<Started, StartChildError> {
        self.start_one(spec, StartMode::StartOrReplace).await
    }

    /// Replaces the spec of an existing child. Its state is handed over if the kind is unchanged. A
    /// concurrent termination wins. A change to only the labels or the grace period does not restart the child.
    ///
    /// A changed grace period still restarts a quorum child if it is shorter than the one that the run started with.
    ///
    /// # Errors
    /// Returns `NotFound` if the child does not exist. Nothing was changed unless
    /// [`StartChildError::may_have_applied`] is true.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn replace_child(&self, spec: ChildSpec) -> Result<Started, StartChildError> {
        self.start_one(spec, StartMode::Replace).await
    }

    /// Validates a spec locally without starting it. The arguments are checked only if this member
    /// offers the kind.
    ///
    /// # Errors
    /// Returns the validation error that [`start_child`](Self::start_child) would return.
    pub fn check(&self, spec: &ChildSpec) -> Result<(), StartChildError> {
        self.inner.kinds.check(spec)
    }

    /// Restarts a child on its current member, and ends any backoff or quarantine. Returns whether
    /// the child exists. A concurrent termination wins. A finished job from [`apply`](Self::apply) runs again.
    ///
    /// # Errors
    /// Returns a [`RequestError`]. Nothing was changed unless it is `Unknown`.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn restart_child(&self, id: &ChildId) -> Result<bool, RequestError> {
        if let Some(restart) = restart_row(&self.access(), id) {
            return restart.await;
        }

        let reply = self.inner.request(Request::Restart(id.clone())).await?;
        let Reply::Exists(result) = reply else { return Err(unexpected(&reply)) };
        result
    }

    /// Stops a child and keeps its spec and state. Returns whether the child exists.
    ///
    /// Returns once the backend has stored or replicated the pause. The child then gets its grace
    /// period to hand over its state. Only [`resume_child`](Self::resume_child) starts it again:
    /// calls, restarts and new specs do not. The request is idempotent.
    ///
    /// The run of a sharded entity is instead fenced at once, and aborted within about a second. The same holds for its restart
    /// and termination. Dropping the future may withdraw such a request.
    ///
    /// # Errors
    /// Returns a [`RequestError`], for example if the child is temporary.
    /// Nothing was changed unless it is `Unknown`.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn pause_child(&self, id: &ChildId) -> Result<bool, RequestError> {
        match pause_row(&self.access(), id) {
            Some(pause) => pause.await,
            None => exists(self.inner.request(Request::Pause(id.clone())).await?),
        }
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
        match resume_row(&self.access(), id) {
            Some(resume) => resume.await,
            None => exists(self.inner.request(Request::Resume(id.clone())).await?),
        }
    }

    /// Terminates a child, on whichever member it runs. Only an explicit start brings it back.
    ///
    /// Returns once the backend has stored or replicated the termination. Use
    /// [`wait_gone`](Self::wait_gone) to wait until the child has exited.
    ///
    /// Terminating one of the [`failed_children`](Self::failed_children) removes it from that list.
    /// A finished job from [`apply`](Self::apply) is forgotten, so the next list runs it again.
    ///
    /// **This deletes the child's spec and state.** To keep them, use `pause_child`. A new child with this id never
    /// inherits the old state, even if its deletion is still in progress.
    ///
    /// The method also waits until the holder has closed the run's mailbox, so a later call fails or reaches a new
    /// child. It waits at most `view_settle` for a holder that does not respond. Such a holder can still serve calls
    /// until it learns of the stop.
    ///
    /// # Errors
    /// Returns a [`RequestError`]. Nothing was changed unless it is `Unknown`.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn terminate_child(&self, id: &ChildId) -> Result<Terminated, RequestError> {
        if let Some(deletion) = delete_row(&self.access(), id) {
            return deletion.await.map(terminated);
        }

        let reply = self.inner.request(Request::Terminate(id.clone())).await?;
        let Reply::Terminated(result) = reply else { return Err(unexpected(&reply)) };
        result
    }

    /// Terminates many children independently. Returns one result per id, in order.
    ///
    /// # Errors
    /// Each termination can fail as in [`terminate_child`](Self::terminate_child).
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the request.
    pub async fn terminate_children(
        &self,
        ids: impl IntoIterator<Item = ChildId>,
    ) -> Vec<Result<Terminated, RequestError>> {
        let mut children = Vec::new();
        let mut deletions = Vec::new();
        for id in ids {
            let deletion = delete_row(&self.access(), &id);
            children.extend(deletion.is_none().then_some(id));
            deletions.push(deletion);
        }

        let mut of_children = batch::terminate(&self.inner, children).await.into_iter();
        let mut results = Vec::with_capacity(deletions.len());
        for deletion in deletions {
            match deletion {
                Some(deletion) => results.push(deletion.await.map(terminated)),
                None => results.extend(of_children.next()),
            }
        }
        results
    }

    async fn start_one(
        &self,
        spec: ChildSpec,
        mode: StartMode,
    ) -> Result<Started, StartChildError> {
        self.inner.kinds.check(&spec)?;
        let request = Request::Start { specs: vec![spec], mode, all_or_nothing: false };
        let reply = self.inner.request(request).await?;
        let Reply::Started(results) = reply else { return Err(unexpected(&reply).into()) };
        results.into_iter().next().unwrap_or_else(|| Err(RequestError::Stopping.into()))
    }
}

const fn terminated(exists: bool) -> Terminated {
    if exists { Terminated::Accepted } else { Terminated::NotFound }
}

fn exists(reply: Reply) -> Result<bool, RequestError> {
    let Reply::Exists(result) = reply else { return Err(unexpected(&reply)) };
    result
}
