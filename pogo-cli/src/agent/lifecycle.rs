//! The agent's lifecycle: becoming ready, draining and shutting down.

use std::time::Duration;

use pogo::{
    Supervisor,
    cluster::{DrainReport, MemberStatus, MemberView},
    monitor::{Event, EventItem},
};
use pogo_runtime::internal::{self, EventFilter};

use super::shutdown::ShutdownSignal;

/// How the agent shut down.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum End {
    /// The member drained and left.
    Drained {
        /// The result of the drain.
        report: Box<DrainReport>,
        /// Number of child specs lost because this was the last member of a non-persistent cluster.
        forgotten: usize,
    },
    /// The member stopped without a drain.
    Stopped,
    /// A second signal forced an immediate exit.
    Cut,
}

/// Waits for a shutdown trigger and then drains the member.
#[derive(Debug)]
pub(super) struct Lifecycle {
    supervisor: Supervisor,
    shutdown: ShutdownSignal,
    drain: Duration,
    /// Whether the cluster's specs are lost when its last member leaves.
    is_volatile: bool,
}

impl Lifecycle {
    pub(super) const fn new(
        supervisor: Supervisor,
        shutdown: ShutdownSignal,
        drain: Duration,
        is_volatile: bool,
    ) -> Self {
        Self { supervisor, shutdown, drain, is_volatile }
    }

    /// Waits until the member is ready. Returns `Some` if it shuts down first.
    pub(super) async fn until_ready(&self) -> Option<End> {
        let ready = tokio::select! {
            ready = self.supervisor.ready() => ready,
            () = self.shutdown.first() => return Some(self.leave().await),
        };
        ready.is_err().then_some(End::Stopped)
    }

    /// Waits for a signal or a drain request, then leaves the cluster.
    pub(super) async fn until_end(&self) -> End {
        tokio::select! {
            () = self.shutdown.first() => self.leave().await,
            // The drain response already tells the operator what happened to the children.
            () = drain_begins(&self.supervisor) => match self.leave().await {
                End::Drained { report, .. } => End::Drained { report, forgotten: 0 },
                end @ (End::Stopped | End::Cut) => end,
            }
        }
    }

    /// Drains the member, or waits for a drain in progress. A second signal interrupts the wait.
    async fn leave(&self) -> End {
        tokio::select! {
            end = self.drain() => end,
            () = self.shutdown.second() => End::Cut,
        }
    }

    async fn drain(&self) -> End {
        let supervisor = &self.supervisor;
        let members = supervisor.members().await.unwrap_or_default();
        let stays = |member: &MemberView| !member.is_me && member.status != MemberStatus::Draining;
        let forgotten = if self.is_volatile && !members.iter().any(stays) {
            supervisor.count_children().await.unwrap_or_default()
        } else {
            0
        };
        let report = supervisor.leave().within(self.drain).await;
        report.map_or(End::Stopped, |report| End::Drained { report: Box::new(report), forgotten })
    }
}

fn drains(member: &MemberView) -> bool {
    member.is_me && member.status == MemberStatus::Draining
}

/// An event filter that passes only the start of this member's drain.
#[derive(Debug)]
struct Drain;

impl EventFilter for Drain {
    fn passes(&mut self, event: &Event) -> bool {
        matches!(event, Event::Member(member) if drains(member))
    }
}

/// Waits until this member starts draining or its supervisor stops.
async fn drain_begins(supervisor: &Supervisor) {
    let mut events = internal::filter_events(supervisor.events(), Drain);
    while let Some(item) = events.next().await {
        let is_shown = matches!(&item, EventItem::Snapshot(it) if it.members.iter().any(drains));
        if is_shown || matches!(item, EventItem::Event(_)) {
            return;
        }
    }
}
