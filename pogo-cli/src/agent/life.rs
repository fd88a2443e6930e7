//! An agent from its start to its end.

use std::time::Duration;

use pogo::{DrainOutcome, Drained, Event, EventItem, MemberStatus, MemberView, Supervisor};
use pogo_core::runtime::Sieve;

use super::calls::Calls;

/// How it ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum End {
    /// The member drained and left.
    Drained {
        /// What became of its children.
        children: Drained,
        /// How many children nobody knows of any more: it was the last of a cluster that keeps nothing.
        forgotten: usize,
    },
    /// The member stopped without a drain.
    Stopped,
    /// Somebody asked twice.
    Cut,
}

/// What may end an agent, and how it then goes.
#[derive(Debug)]
pub(super) struct Life {
    supervisor: Supervisor,
    calls: Calls,
    drain: Duration,
    /// Whether what was asked of the cluster is gone with its last member.
    forgets: bool,
}

impl Life {
    pub(super) const fn new(
        supervisor: Supervisor,
        calls: Calls,
        drain: Duration,
        forgets: bool,
    ) -> Self {
        Self { supervisor, calls, drain, forgets }
    }

    /// Waits until the member takes part, or for an earlier end.
    pub(super) async fn until_ready(&self) -> Option<End> {
        let ready = tokio::select! {
            ready = self.supervisor.ready() => ready,
            () = self.calls.first() => return Some(self.leave().await),
        };
        ready.is_err().then_some(End::Stopped)
    }

    /// Waits for the end.
    pub(super) async fn until_end(&self) -> End {
        tokio::select! {
            () = self.calls.first() => self.leave().await,
            // Whoever ordered the drain is told what becomes of the children.
            () = drain_begins(&self.supervisor) => match self.leave().await {
                End::Drained { children, .. } => End::Drained { children, forgotten: 0 },
                end @ (End::Stopped | End::Cut) => end,
            }
        }
    }

    /// Drains, or waits for the end of a drain that goes on already; a second call cuts it.
    async fn leave(&self) -> End {
        tokio::select! {
            end = self.drain() => end,
            () = self.calls.second() => End::Cut,
        }
    }

    async fn drain(&self) -> End {
        let supervisor = &self.supervisor;
        let members = supervisor.members().await.unwrap_or_default();
        let stays = |member: &MemberView| !member.is_me && member.status != MemberStatus::Draining;
        let forgotten = if self.forgets && !members.iter().any(stays) {
            supervisor.count_children().await.unwrap_or_default()
        } else {
            0
        };
        let me = members.into_iter().find(|member| member.is_me);
        let drained = match me {
            Some(me) => supervisor.drain(&me.id.name, self.drain).await.ok(),
            // Evicted just now: there is nobody to take the children from this member.
            None => None,
        };
        supervisor.shutdown().await;
        match drained {
            Some(DrainOutcome::Drained(children)) => End::Drained { children, forgotten },
            _ => End::Stopped,
        }
    }
}

fn drains(member: &MemberView) -> bool {
    member.is_me && member.status == MemberStatus::Draining
}

/// Passes the event that tells of this member's drain.
#[derive(Debug)]
struct Drain;

impl Sieve for Drain {
    fn passes(&mut self, event: &Event) -> bool {
        matches!(event, Event::Member(member) if drains(member))
    }
}

/// Resolves when this member drains by an operator's order, or has stopped.
async fn drain_begins(supervisor: &Supervisor) {
    let mut events = supervisor.events().through(Drain);
    while let Some(item) = events.next().await {
        let is_shown = matches!(&item, EventItem::Snapshot(it) if it.members.iter().any(drains));
        if is_shown || matches!(item, EventItem::Event(_)) {
            return;
        }
    }
}
