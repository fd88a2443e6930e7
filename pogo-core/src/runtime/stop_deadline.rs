//! The lease or quorum deadline of a run, for children whose work happens outside this process.

use std::{sync::Arc, time::Duration};

use super::{deadline::KILL, dispatcher::Command, error::Stopped, run::Run};
use crate::{
    node::{Contact, Node},
    spec::ChildSpec,
    time::Timestamp,
};

/// The time left for a strict or quorum child if its member's lease or quorum is not renewed again.
///
/// Returned by [`ChildContext::stop_deadline`](super::ChildContext::stop_deadline). Add the durations to a clock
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
    pub(super) fn at(
        now: Timestamp,
        node: &Node,
        spec: &ChildSpec,
        contact: Option<Contact>,
    ) -> Option<Self> {
        let (stop_at, grace) = node.stop_deadline(spec, contact)?;
        // Zero means that there is no lease or quorum at all. It is not a time to count the grace period from.
        let kill_at = if stop_at == Timestamp::ZERO { stop_at } else { stop_at + grace };
        Some(Self { stop_in: stop_at.since(now), kill_in: kill_at.since(now) })
    }

    /// Queries the driver for the current deadline of `run`.
    pub(super) async fn of(run: &Run) -> Result<Option<Self>, Stopped> {
        let supervisor = run.supervisor.as_ref().ok_or(Stopped)?;
        let spec = Arc::clone(&run.start.spec);
        let response = supervisor.inner.ask(|reply| Command::StopDeadline(spec, reply));
        let Some(Self { stop_in, kill_in }) = response.await? else { return Ok(None) };
        // The driver may have rejoined. A strict run is bound to the lease of the session that it started in.
        let limit =
            run.lease_fence().map_or(Duration::MAX, |fence| fence.valid_for().saturating_sub(KILL));
        Ok(Some(Self { stop_in: stop_in.min(limit), kill_in: kill_in.min(limit) }))
    }
}
