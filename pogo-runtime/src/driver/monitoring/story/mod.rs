//! Logs what happens to the members and their work, so that the log alone explains a deploy or a failover.
//!
//! Each member logs the changes of the member list, and the work that it starts or stops itself.

mod groups;
mod jobs;
mod members;

use pogo_core::{
    id::{ChildId, Kind},
    invisible::Escaped,
    node::{Event, Inspect, StopReason},
    time::Timestamp,
};

use self::{groups::Groups, jobs::Jobs, members::Members};
use crate::operations::roles::{Role, Roles};

/// The `tracing` target of this module.
const LOG: &str = "pogo::cluster";

/// The state behind the log of one member.
#[derive(Debug, Default)]
pub(crate) struct Story {
    members: Members,
    jobs: Jobs,
    groups: Groups,
}

impl Story {
    pub(crate) fn note(&mut self, now: Timestamp, event: &Event, node: Inspect<'_>) {
        // The member is ready before its first run starts, but the driver checks that only after the outputs.
        self.note_readiness(now, node);

        if let Some(change) = self.members.note(now, event) {
            self.groups.begin_change(now, change, node);
        }

        if let Event::MemberGone { member, reason } = event {
            self.jobs.on_member_gone(&member.name, *reason);
        } else if let Event::Child(child) = event {
            if is_job(&child.id, &child.kind) {
                self.jobs.on_changed(now, child, node);
            }
        } else if let Event::ChildGone { id } = event {
            self.jobs.forget(id);
        } else if let Event::RunStarted { id, attempt, .. } = event {
            self.on_started(now, id, *attempt > 1, node);
        } else if let Event::RunStopping { id, reason, .. } = event {
            self.on_stopping(now, id, reason, node);
        }
    }

    /// Logs that this member has joined, once it is ready.
    pub(crate) fn note_readiness(&mut self, now: Timestamp, node: Inspect<'_>) {
        if let Some(change) = self.members.note_readiness(now, node) {
            self.groups.begin_change(now, change, node);
        }
    }

    /// Notes that a new session has replaced one that the backend had ended.
    pub(crate) const fn on_rejoined(&mut self) {
        self.members.on_rejoined();
    }

    fn on_started(&mut self, now: Timestamp, id: &ChildId, is_retry: bool, node: Inspect<'_>) {
        let Some(kind) = logged_kind(id, node) else { return };

        if is_job(id, kind) {
            self.jobs.on_started(now, id, is_retry, &self.members, node);
        } else if !is_retry {
            // The failure before a retry has its own warning.
            self.groups.count(now, id, kind, None, node);
        }
    }

    fn on_stopping(
        &mut self,
        now: Timestamp,
        id: &ChildId,
        reason: &StopReason,
        node: Inspect<'_>,
    ) {
        if *reason == StopReason::Idle {
            return;
        }
        let Some(kind) = logged_kind(id, node) else { return };

        if is_job(id, kind) {
            self.jobs.on_stopping(now, id, reason, &self.members, node);
        } else {
            self.groups.count(now, id, kind, Some(reason), node);
        }
    }

    /// Returns when the next summary is due.
    pub(crate) fn next_flush(&self) -> Option<Timestamp> {
        self.groups.next_flush()
    }

    /// Logs the summaries that are due.
    pub(crate) fn flush(&mut self, now: Timestamp, node: Inspect<'_>) {
        self.groups.flush(now, node);
    }

    /// Logs the remaining summaries, and that this member has left.
    pub(crate) fn finish(&mut self, node: Inspect<'_>) {
        self.groups.flush(Timestamp::MAX, node);
        if self.members.is_join_logged {
            tracing::info!(target: LOG, member = %own_name(node), "this member left the cluster");
        }
    }
}

/// Returns whether the child is a singleton or a scheduled job, whose id is its kind.
fn is_job(id: &ChildId, kind: &Kind) -> bool {
    id.as_str() == kind.as_str()
}

/// Returns the kind of a child whose runs are logged.
fn logged_kind<'a>(id: &ChildId, node: Inspect<'a>) -> Option<&'a Kind> {
    if !tracing::enabled!(target: LOG, tracing::Level::INFO) {
        return None;
    }

    let kind = node.kind_of_run(id)?;
    let is_poller = is_job(id, kind) && Roles::new(&node.members()).of(kind) == Some(Role::Poller);
    (!is_poller).then_some(kind)
}

fn own_name(node: Inspect<'_>) -> Escaped<&str> {
    Escaped(node.me().map_or("", |me| me.name.as_str()))
}

/// Returns why this member stops a run, in the user's terms.
fn cause_of(reason: &StopReason, node: Inspect<'_>) -> &'static str {
    match reason {
        StopReason::Terminated => "removed",
        StopReason::Replaced => "changed settings or arguments",
        StopReason::Moving { .. } => "planned move",
        StopReason::Draining | StopReason::SupervisorStopped => "this member is leaving",
        StopReason::OwnershipLost if node.has_store() => {
            "this member could not renew its lease in time"
        }
        StopReason::OwnershipLost => "this member lost its quorum",
        StopReason::Superseded => "another member runs it too, as after a freeze or a partition",
        StopReason::Restarted => "restart",
        StopReason::Idle => "idle",
        StopReason::Paused => "paused",
        _ => "unknown",
    }
}
