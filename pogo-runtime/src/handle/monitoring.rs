//! Events, metrics, and the conditions that an operator should know of.

use pogo_core::{
    membership::Health,
    node::{CrashSuspects, StuckWrites, features::mode_changes::ModeChange},
};
use tokio::time::Instant;

use super::{declared::Disagreement, events::Events, supervisor::Supervisor};
use crate::{
    error::Stopped,
    messages::command::Command,
    metrics::{Metrics, entities::totals::KindTotals},
};

/// # Monitor the cluster
impl<B> Supervisor<B> {
    /// Returns a stream of events that begins with a snapshot.
    pub fn events(&self) -> Events {
        Events::new(self.inner.commands.downgrade())
    }

    /// Returns a snapshot of this member's metrics.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn metrics(&self) -> Result<Metrics, Stopped> {
        let mut metrics = self.inner.ask(Command::Metrics).await?;
        metrics.schedules = self.inner.facts.schedules.totals();
        metrics.entities = self.inner.facts.meters.totals(Instant::now());

        // Prometheus misses the first increase of a series that does not begin at zero.
        for (kind, handlers) in self.inner.kinds.metric_labels() {
            metrics.entities.entry(kind).or_insert_with(|| KindTotals::new(handlers.into_iter()));
        }
        Ok(metrics)
    }

    /// Returns the health of this member's backend, for example why it cannot reach its store.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn health(&self) -> Result<Health, Stopped> {
        self.read(|node| node.health().clone()).await
    }

    /// Returns the writes of this member that the backend has not acknowledged for 10 s, if there are any.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn stuck_writes(&self) -> Result<Option<StuckWrites>, Stopped> {
        self.read(|node| node.stuck_writes()).await
    }

    /// Returns the children that were running at each of three or more successive member crashes, if there are any.
    ///
    /// A child that ends its process is among them. A suspect is cleared once it has run for long enough.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn crash_suspects(&self) -> Result<Option<CrashSuspects>, Stopped> {
        self.read(move |node| node.crash_suspects()).await
    }

    /// Returns the sets that this member has [declared](crate::Builder::declare) and for which another live member has
    /// a different list. The result is empty while members are joining.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn disagreements(&self) -> Result<Vec<Disagreement>, Stopped> {
        let sets = self.inner.declared.clone();
        self.read(move |node| sets.iter().filter_map(|set| set.disagreement(node)).collect()).await
    }

    /// Returns the kinds of entities that have not completed a change of mode, such as the one that `quorum=N` in the URL begins.
    ///
    /// # Errors
    /// Returns [`Stopped`] if the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    #[expect(
        clippy::redundant_closure_for_method_calls,
        reason = "a path is not generic over the lifetime"
    )]
    pub async fn mode_changes(&self) -> Result<Vec<ModeChange>, Stopped> {
        self.read(move |node| node.mode_changes()).await
    }
}
