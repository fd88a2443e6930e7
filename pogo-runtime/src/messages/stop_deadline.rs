//! The lease or quorum deadline of a run, for children whose work happens outside this process.

use std::time::Duration;

use pogo_core::{
    node::{Node, Reading},
    spec::ChildSpec,
    time::Timestamp,
};

/// The time left for a strict or quorum child if its member's lease or quorum is not renewed again.
///
/// Returned by [`ChildContext::stop_deadline`](crate::ChildContext::stop_deadline). Add the durations to a clock
/// reading taken *before* that call, so that a delay cannot extend them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct StopDeadline {
    /// Time until the child must begin its graceful shutdown.
    pub stop_in: Duration,
    /// Time until the child must be killed, because another member may start it soon afterwards.
    pub kill_in: Duration,
}

impl StopDeadline {
    /// Computes the deadline for a run of `spec`, or returns `None` if it has none.
    pub(crate) fn at(
        now: Timestamp,
        node: &Node,
        spec: &ChildSpec,
        reading: Option<Reading>,
    ) -> Option<Self> {
        let (stop_at, grace) = node.stop_deadline(spec, reading)?;
        // Zero means that there is no lease or quorum at all. It is not a time to count the grace period from.
        let kill_at = if stop_at == Timestamp::ZERO { stop_at } else { stop_at + grace };
        Some(Self { stop_in: stop_at.since(now), kill_in: kill_at.since(now) })
    }
}
