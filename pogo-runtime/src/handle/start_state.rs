//! What the handles know about a start that has returned before the join, or that a signal has interrupted.

use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use super::supervisor::Supervisor;
use crate::{LOG, error::StartError};

#[derive(Debug, Default)]
pub(crate) struct StartState {
    refusal: OnceLock<Arc<StartError>>,
    /// Set in process 1, and cancelled by the first stop signal since the start began.
    pub(crate) stop_request: OnceLock<CancellationToken>,
}

impl StartState {
    /// Records why a member that has started early must stop.
    pub(crate) fn refuse(&self, error: StartError) {
        tracing::error!(target: LOG, ?error, "this member cannot join, and stops");
        self.refusal.get_or_init(|| Arc::new(error));
    }

    pub(super) fn refusal(&self) -> Option<Arc<StartError>> {
        self.refusal.get().cloned()
    }
}

/// Returns the error that has stopped a member after `Builder::start` had returned, but before it was admitted.
pub fn late_refusal<B>(member: &Supervisor<B>) -> Option<Arc<StartError>> {
    member.inner.facts.start.refusal()
}

/// Returns a future for the join if `Builder::start` has returned before it. A request's timeout begins after that future.
pub fn pending_join<B>(member: &Supervisor<B>) -> Option<BoxFuture<'static, ()>> {
    member.inner.router.pending_join()
}
