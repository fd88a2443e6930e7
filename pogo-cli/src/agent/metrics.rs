//! Agent metrics beyond the supervisor's own: service monitors and network traffic.

use std::sync::{Arc, OnceLock};

use pogo::{Supervisor, http::Figures};
use pogo_runtime::MetricsRegistry;

use crate::kinds::service_monitor::{Board, register_metrics};

/// The sources of the agent's extra metrics. Clones share the same state.
#[derive(Debug, Clone, Default)]
pub(super) struct AgentMetrics {
    pub(super) board: Board,
    supervisor: Arc<OnceLock<Supervisor>>,
}

impl AgentMetrics {
    /// Attaches the supervisor once it has started.
    pub(super) fn open(&self, supervisor: Supervisor) {
        // An agent only ever has one supervisor.
        drop(self.supervisor.set(supervisor));
    }

    pub(super) fn to_callback(&self) -> Figures {
        let shown = self.clone();
        Arc::new(move || {
            let shown = shown.clone();
            Box::pin(async move { shown.collect().await.to_string() })
        })
    }

    /// Returns a new registry with the current values.
    pub(super) async fn collect(&self) -> MetricsRegistry {
        let registry = pogo::monitor::traffic_metrics();
        if let Some(supervisor) = self.supervisor.get() {
            register_metrics(&registry, &self.board, supervisor).await;
        }
        registry
    }
}
