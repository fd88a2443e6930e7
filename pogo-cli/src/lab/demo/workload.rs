//! The interface between the demo's schedule of kills and the children that it shows.

use std::{collections::BTreeSet, time::Duration};

use super::{DemoError, event::Event, runner::Plan};

/// A child that is not running after this timeout counts as lost.
pub(crate) const LOST_AFTER: Duration = Duration::from_secs(30);

/// The children of a demo on the cluster `C`, and their measurements.
pub(crate) trait Workload<C>: Sized {
    /// The values that the workload needs in order to start.
    type Settings;

    /// Starts the children once all members are up. Returns the workload and its `ready` event.
    async fn start(
        settings: Self::Settings,
        cluster: &mut C,
        plan: &Plan,
        dashboard: Option<String>,
    ) -> Result<(Self, Event), DemoError>;

    /// Returns the ids of the children that run on `victim`, which is about to be killed.
    async fn before_kill(&mut self, victim: &str) -> BTreeSet<String>;

    /// Waits until the `children` of `victim` run again, and returns the `failover` event.
    async fn fail_over(
        &mut self,
        victim: &str,
        children: &BTreeSet<String>,
        killed_at: Duration,
    ) -> Event;

    /// Checks the children's state while all members are up, if they have any.
    async fn check(&mut self) -> Option<Event>;

    /// Waits for work in progress, and returns the `summary` event.
    async fn finish(self, plan: &Plan) -> Event;
}
