//! The in-memory backend, with behaviour that its faults do not offer.

use std::sync::Arc;

use async_trait::async_trait;
use futures_util::StreamExt;
use pogo_core::membership::{
    Capabilities, Join, Membership, MembershipError, MissingSetting, Session,
};
use pogo_membership_memory::MemoryBackend;
use tokio::sync::{Notify, Semaphore};

#[derive(Debug)]
pub(crate) struct AlteredBackend {
    pub(crate) backend: MemoryBackend,
    pub(crate) name: &'static str,
    pub(crate) capabilities: Capabilities,
    /// Each join waits for a permit.
    pub(crate) joins: Semaphore,
    /// Each flush waits for a permit.
    pub(crate) flushes: Semaphore,
    /// Closes the event stream without an `Evicted` event.
    pub(crate) cut: Arc<Notify>,
}

impl AlteredBackend {
    /// Wraps `backend` without changing its behaviour.
    pub(crate) fn new(backend: MemoryBackend) -> Self {
        Self {
            name: backend.name(),
            capabilities: backend.capabilities(),
            backend,
            joins: Semaphore::new(Semaphore::MAX_PERMITS),
            flushes: Semaphore::new(Semaphore::MAX_PERMITS),
            cut: Arc::default(),
        }
    }
}

#[async_trait]
#[warn(clippy::missing_trait_methods, reason = "a wrapper must forward every method")]
impl Membership for AlteredBackend {
    fn name(&self) -> &'static str {
        self.name
    }

    fn capabilities(&self) -> Capabilities {
        self.capabilities.clone()
    }

    fn accepts_best_effort_claims(&self) -> bool {
        self.backend.accepts_best_effort_claims()
    }

    fn votes(&self) -> bool {
        self.backend.votes()
    }

    fn waits_for_others(&self) -> bool {
        self.backend.waits_for_others()
    }

    fn is_join_progressing(&self) -> bool {
        self.backend.is_join_progressing()
    }

    fn is_join_waiting_for_lease(&self) -> bool {
        self.backend.is_join_waiting_for_lease()
    }

    async fn missing_settings(&self, join: &Join) -> Vec<MissingSetting> {
        self.backend.missing_settings(join).await
    }

    async fn flush(&self) {
        self.flushes.acquire().await.expect("the semaphore is never closed").forget();
        self.backend.flush().await;
    }

    async fn join(&self, join: Join) -> Result<Session, MembershipError> {
        self.joins.acquire().await.expect("the semaphore is never closed").forget();
        let session = self.backend.join(join).await?;

        let cut = Arc::clone(&self.cut).notified_owned();
        let events = session.events.take_until(Box::pin(cut)).boxed();
        Ok(Session { events, ..session })
    }
}
