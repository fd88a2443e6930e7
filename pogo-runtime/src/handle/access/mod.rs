//! What a step of an operation may do with its member: read the node, send requests, wait and retry.
//!
//! Steps are functions that take an [`Access`]. It has no type parameter, so they need none either.

mod records;
pub(crate) mod rows;

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use pogo_core::{
    id::Scope,
    membership::{Answer, Capabilities, MembershipError, MembershipRequest},
    node::{Inspect, Reply, Request, RequestError, StartChildError, StartMode, Started},
    spec::ChildSpec,
    time::Clock,
};

use super::{
    batch,
    supervisor::{Batch, Supervisor},
};
use crate::{calls::homes::Homes, child::kinds::Kinds, error::Stopped, messages::command::Command};

/// How long one step is retried.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(30);
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Why a read or request has failed. Each public method converts it to its own error.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AccessError {
    #[error(transparent)]
    Backend(#[from] MembershipError),
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

/// Returns a transient error, after which [`Access::retrying`] repeats its step.
pub(crate) fn unavailable(reason: &str) -> MembershipError {
    MembershipError::Unavailable { backend: "the backend", reason: reason.to_owned() }
}

/// Access to the node and the backend of one member. It keeps the member alive if the handle that it came from does.
#[derive(Clone)]
pub(crate) struct Access {
    handle: Supervisor<()>,
}

impl<B> Supervisor<B> {
    pub(crate) fn access(&self) -> Access {
        Access { handle: self.over() }
    }
}

/// Reads that need no command to the driver.
impl Access {
    /// Returns the handle, for a step that calls one of its methods.
    pub(crate) const fn handle(&self) -> &Supervisor<()> {
        &self.handle
    }

    pub(crate) fn clock(&self) -> Arc<dyn Clock> {
        self.handle.clock()
    }

    pub(crate) fn homes(&self) -> &Homes {
        self.handle.homes()
    }

    /// Returns the kinds that this member has registered.
    pub(crate) fn kinds(&self) -> &Kinds {
        &self.handle.inner.kinds
    }

    /// Returns `None` for a manually driven member.
    pub(crate) fn scope(&self) -> Option<&Scope> {
        self.handle.inner.scope.as_ref()
    }

    /// Returns the children's runtime.
    pub(crate) fn runtime(&self) -> &tokio::runtime::Handle {
        &self.handle.inner.runtime
    }

    /// Returns `None` before the first join.
    pub(crate) fn capabilities(&self) -> Option<&Capabilities> {
        self.handle.inner.facts.backend()
    }

    /// Returns a number that is unique within this member's process. Holds and the tags of rows are derived from it.
    pub(crate) fn next_number(&self) -> u64 {
        self.handle.inner.facts.holds.fetch_add(1, Ordering::Relaxed)
    }
}

/// Commands to the driver.
impl Access {
    /// Runs a closure on the driver thread, with read-only access to the node.
    pub(crate) fn read<T: Send + 'static>(
        &self,
        look: impl FnOnce(Inspect<'_>) -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, Stopped>> {
        self.handle.read(look)
    }

    /// Sends a command that has no response.
    pub(crate) fn send(&self, command: Command) -> Result<(), Stopped> {
        self.handle.inner.commands.send(command).or(Err(Stopped))
    }

    /// Sends a request to the node and waits for its reply.
    pub(crate) async fn request(&self, request: Request) -> Result<Reply, RequestError> {
        self.handle.inner.request(request).await
    }

    /// Starts each spec independently, and returns one result per spec.
    pub(crate) async fn start_each(
        &self,
        specs: Vec<ChildSpec>,
        mode: StartMode,
    ) -> Vec<Result<Started, StartChildError>> {
        batch::start(&self.handle.inner, specs, mode, Batch::EachAlone).await
    }

    /// Starts a timer on the driver's clock immediately, and returns a future of its expiry.
    pub(crate) fn sleep(&self, time: Duration) -> impl Future<Output = Result<(), Stopped>> {
        self.handle.inner.ask(move |reply| Command::Sleep(time, reply))
    }

    /// Sends one request to the backend session.
    pub(crate) async fn ask_backend(&self, request: MembershipRequest) -> Result<Answer, Stopped> {
        self.handle.inner.ask(|reply| Command::Backend(request, reply)).await
    }

    /// Fails with a transient error unless the local copy of the cluster state is being updated.
    pub(crate) async fn check_synced(&self) -> Result<Capabilities, AccessError> {
        let unsynced = || unavailable("this member is disconnected or still joining");
        Ok(self.read(move |node| node.capabilities_if_synced().ok_or_else(unsynced)).await??)
    }

    /// Repeats an idempotent step while it fails with a transient error.
    pub(crate) async fn retrying<T, F>(&self, step: impl Fn() -> F) -> Result<T, AccessError>
    where
        F: Future<Output = Result<T, AccessError>>,
    {
        let clock = self.clock();
        let deadline = clock.now().mono + STEP_TIMEOUT;

        loop {
            match step().await {
                Err(AccessError::Backend(error))
                    if error.is_retryable() && clock.now().mono < deadline => {}
                result => return result,
            }
            self.sleep(RETRY_INTERVAL).await?;
        }
    }
}
