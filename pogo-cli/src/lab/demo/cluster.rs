//! The interface that the demo uses to start and kill members.

use std::time::Duration;

use pogo::ChildSpec;

use super::{DemoError, event::ProcessInfo};

/// A demo cluster, whose members run either in this process or as separate processes.
pub(crate) trait DemoCluster {
    /// Starts several members and waits until all have joined.
    async fn start_all(&mut self, names: &[String]) -> Result<(), DemoError>;

    /// Starts a member and returns how long it took to join.
    async fn start(&mut self, name: &str) -> Result<Duration, DemoError>;

    /// Ends a member's probation, because the demo's kills look like a crash loop.
    async fn uncordon(&self, name: &str) -> Result<(), DemoError>;

    /// Returns a member's process id and HTTP address, if it is a separate process.
    fn process(&self, name: &str) -> Option<ProcessInfo>;

    /// Starts children through any member, as an all-or-nothing batch.
    async fn start_children(&mut self, specs: Vec<ChildSpec>) -> Result<(), DemoError>;

    /// Kills a member and marks its runs as ended. Returns the ledger time just before the kill.
    async fn kill(&mut self, name: &str) -> Result<Duration, DemoError>;

    /// Returns the name of a member that exited unexpectedly, if any.
    fn fallen(&self) -> Option<String>;

    /// Shuts down all members.
    async fn shutdown(&mut self);
}
