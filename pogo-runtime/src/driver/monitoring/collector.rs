//! Computes a member's metrics from the node's events and its current state.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::{
    id::ChildId,
    membership::{DownReason, Health, MemberStatus},
    node::{Event, ExitReason, Inspect, Status, StopReason},
    time::Timestamp,
};
use rustc_hash::FxHashMap;

use super::{missing_members::MissingMembers, watchdog};
use crate::metrics::Metrics;

/// Collects metrics from the node's events.
#[derive(Debug, Default)]
pub(crate) struct MetricsCollector {
    /// The counters and histograms. Gauges are computed on each read.
    counted: Metrics,
    missing: MissingMembers,
    /// The time at which each previously running child stopped running.
    down_since: FxHashMap<ChildId, Timestamp>,
    /// The time at which each superseded local instance began to overlap with another.
    beside: BTreeMap<ChildId, Timestamp>,
}

impl MetricsCollector {
    pub(crate) fn note(&mut self, now: Timestamp, event: &Event, node: Inspect<'_>) {
        self.note_times(now, event, node);

        let counted = &mut self.counted;
        if let Event::RunStarted { attempt, .. } = event {
            counted.runs_started += 1;
            counted.restarts += u64::from(*attempt > 1);
        } else if let Event::RunStopping { reason: StopReason::Moving { .. }, .. } = event {
            counted.moves_away += 1;
        } else if let Event::RunExited { id, reason, completed, .. } = event {
            let is_normal = *reason == ExitReason::Normal;
            // The failures of customers must not raise the alert for failing children.
            let is_excused = is_normal
                || (matches!(reason, ExitReason::Failed(_))
                    && node.child(id).is_some_and(|child| child.has_customer_failure()));
            *(if is_excused { &mut counted.runs_ended } else { &mut counted.runs_failed }) += 1;
            counted.jobs_failed += u64::from(*completed && !is_normal);
        } else if let Event::Superseded { .. } = event {
            counted.superseded += 1;
        } else if let Event::Member(member) = event {
            self.missing.on_member(now, member, detection(node));
        } else if let Event::MemberGone { member, reason } = event {
            let has_failed = *reason == DownReason::Failed;
            counted.members_failed += u64::from(has_failed && !self.missing.is_client(member));
            self.missing.on_member_gone(now, member, *reason, detection(node));
        }
    }

    fn note_times(&mut self, now: Timestamp, event: &Event, node: Inspect<'_>) {
        if let Event::Child(child) = event {
            if matches!(child.status, Status::Idle | Status::Paused) {
                self.down_since.remove(&child.id);
            } else if child.status != Status::Running {
                // The wait before a child's first run is not downtime.
                if node.has_run(&child.id) {
                    self.down_since.entry(child.id.clone()).or_insert(now);
                }
            } else if let Some(since) = self.down_since.remove(&child.id)
                && child.member.as_ref() == node.me().map(|me| &me.name)
            {
                self.counted.gaps.take(now.since(since));
            }
        } else if let Event::ChildGone { id } = event {
            self.down_since.remove(id);
        } else if let Event::Superseded { id, .. } = event {
            if let Some(since) = node.beside(id) {
                self.beside.insert(id.clone(), since);
            }
        } else if let Event::RunExited { id, .. } = event
            && let Some(since) = self.beside.remove(id)
        {
            self.counted.overlaps.take(now.since(since));
        }
    }

    /// Returns the counters together with the node's current gauges.
    pub(crate) fn read(&self, now: Timestamp, node: Inspect<'_>) -> Metrics {
        let seen = node.members();
        let statuses = [MemberStatus::Joining, MemberStatus::Active, MemberStatus::Draining];
        let mut members: BTreeMap<_, _> = statuses.map(|status| (of_member(status), 0)).into();
        for member in &seen {
            *members.entry(of_member(member.status)).or_default() += 1;
        }

        // Report every status, even if its count is zero.
        let mut children: BTreeMap<_, _> = Status::ALL_NAMES.map(|status| (status, 0)).into();
        let mut local_children = 0;
        let mut children_unhealthy = 0;
        for counts in node.kind_counts().into_values() {
            local_children += counts.local;
            children_unhealthy += counts.unhealthy;
            for (status, count) in counts.by_status {
                *children.entry(status).or_default() += count;
            }
        }

        let missing_names: Vec<_> =
            self.missing.names(now).filter(|name| !node.is_forgotten(name)).cloned().collect();

        Metrics {
            members_missing: missing_names.len() as u64,
            missing_names,
            quorum: node.quorum_health().cloned(),
            blocked_names: watchdog::blocked(seen.iter().map(|member| &member.id.name), node),
            members,
            children,
            children_unhealthy,
            local_children,
            local_cost: node.local_cost(),
            waiting_starts: node.waiting_starts() as u64,
            backend_healthy: *node.health() == Health::Healthy,
            ..self.counted.clone()
        }
    }
}

/// Returns the longest time from the crash of a member until it is declared failed.
fn detection(node: Inspect<'_>) -> Duration {
    node.capabilities().map_or(Duration::ZERO, |capabilities| capabilities.detection)
}

const fn of_member(status: MemberStatus) -> &'static str {
    match status {
        MemberStatus::Joining => "joining",
        MemberStatus::Active => "active",
        MemberStatus::Draining => "draining",
        _ => "unknown",
    }
}
