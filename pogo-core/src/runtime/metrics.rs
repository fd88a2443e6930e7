//! A member's monitoring metrics.

use std::{collections::BTreeMap, fmt, time::Duration};

use rustc_hash::FxHashMap;

use super::{
    calls::CallMetrics,
    histogram::Histogram,
    registry::{
        MetricKind::{Counter, Gauge},
        MetricsRegistry,
    },
    watchdog,
};
use crate::{
    id::{ChildId, MemberName},
    membership::{DownReason, Health, MemberStatus, Role, Storage},
    node::{Event, ExitReason, Inspect, Status, StopReason},
    time::Timestamp,
};

/// How long a failed member counts as missing.
const MISSING_FOR: Duration = Duration::from_secs(60 * 60);
/// Maximum number of missing members tracked. The oldest are dropped first.
const MAX_MISSING: usize = 256;

/// A snapshot of a member's metrics. `Display` writes the Prometheus text format. Counters start at
/// zero when the supervisor starts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Metrics {
    /// Number of members known to this member, by status.
    pub members: BTreeMap<&'static str, u64>,
    /// Members that failed within the last hour and are neither back nor forgotten.
    pub members_missing: u64,
    /// The sorted names of the members that [`members_missing`](Self::members_missing) counts.
    pub missing_names: Vec<MemberName>,
    /// Number of children in the cluster, by status.
    pub children: BTreeMap<&'static str, u64>,
    /// Children in the cluster that report themselves unhealthy.
    pub children_unhealthy: u64,
    /// Children that this member runs.
    pub local_children: u64,
    /// Runs that this member started.
    pub runs_started: u64,
    /// Restarts of children on this member.
    pub restarts: u64,
    /// Runs stopped on this member to move to another member.
    pub moves_away: u64,
    /// Runs that exited normally on this member.
    pub runs_ended: u64,
    /// Runs on this member that failed, panicked, were aborted or could not start.
    pub runs_failed: u64,
    /// Children that failed on this member and will not be restarted, such as one-off jobs.
    pub jobs_failed: u64,
    /// Tasks of children on this member that panicked or returned an error without failing their run.
    pub tasks_failed: u64,
    /// Casts that this member accepted, but that the child never read.
    pub casts_dropped: u64,
    /// Messages of entities on this member that failed, and whose result no handler received.
    pub dead_letters: u64,
    /// Duplicate instances on this member that were superseded by another instance.
    pub superseded: u64,
    /// Member failures observed by this member.
    pub members_failed: u64,
    /// Whether the backend is healthy.
    pub backend_healthy: bool,
    /// The size and quota of the store, if the backend tracks them.
    pub storage: Option<Storage>,
    /// Downtime of children before they resumed running on this member.
    pub gaps: Histogram,
    /// Time that superseded instances on this member overlapped with another instance.
    pub overlaps: Histogram,
    /// Latency of this member's backend requests.
    pub backend_requests: Histogram,
    /// The calls and casts that this member has sent, by the kind of the child. The kind is empty if it is unknown.
    pub calls: BTreeMap<String, CallMetrics>,
    /// The members whose children cannot run, because their runtime has been blocked for at least 10 s.
    pub blocked_names: Vec<MemberName>,
}

/// Collects metrics from the node's events.
#[derive(Debug, Default)]
pub(super) struct MetricsCollector {
    /// The counters and histograms. Gauges are computed on each read.
    counted: Metrics,
    /// The failure time of each member that has not returned.
    missing: BTreeMap<MemberName, Timestamp>,
    /// The live members that are not missed if they fail, because they do not vote.
    non_voters: BTreeMap<crate::id::BootId, Role>,
    /// The time at which each previously running child stopped running.
    down_since: FxHashMap<ChildId, Timestamp>,
    /// The time at which each superseded local instance began to overlap with another.
    beside: BTreeMap<ChildId, Timestamp>,
}

impl MetricsCollector {
    pub(super) fn note(&mut self, now: Timestamp, event: &Event, node: Inspect<'_>) {
        self.note_times(now, event, node);
        let counted = &mut self.counted;
        if let Event::RunStarted { attempt, .. } = event {
            counted.runs_started += 1;
            counted.restarts += u64::from(*attempt > 1);
        } else if let Event::RunStopping { reason: StopReason::Moving { .. }, .. } = event {
            counted.moves_away += 1;
        } else if let Event::RunExited { reason, completed, .. } = event {
            let is_normal = *reason == ExitReason::Normal;
            *(if is_normal { &mut counted.runs_ended } else { &mut counted.runs_failed }) += 1;
            counted.jobs_failed += u64::from(*completed && !is_normal);
        } else if let Event::Superseded { .. } = event {
            counted.superseded += 1;
        } else if let Event::Member(member) = event {
            self.missing.remove(&member.id.name);
            if member.role != Role::Voter {
                self.non_voters.insert(member.id.boot, member.role);
            }
        } else if let Event::MemberGone { member, reason } = event {
            let role = self.non_voters.remove(&member.boot).unwrap_or_default();
            let has_failed = *reason == DownReason::Failed;
            counted.members_failed += u64::from(has_failed && role != Role::Client);
            if has_failed && role == Role::Voter {
                self.miss(now, member.name.clone());
            }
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

    fn miss(&mut self, now: Timestamp, name: MemberName) {
        self.missing.insert(name, now);
        if self.missing.len() > MAX_MISSING {
            let first = self.missing.iter().min_by_key(|(_, since)| **since);
            if let Some(name) = first.map(|(name, _)| name.clone()) {
                self.missing.remove(&name);
            }
        }
    }

    /// Returns the counters together with the node's current gauges.
    pub(super) fn read(&self, now: Timestamp, node: Inspect<'_>) -> Metrics {
        let seen = node.members();
        // A new incarnation may have joined before the old one was declared failed.
        let is_here = |name: &MemberName| seen.iter().any(|member| member.id.name == *name);
        let is_missing = |(name, since): &(&MemberName, &Timestamp)| {
            now.since(**since) <= MISSING_FOR && !is_here(name) && !node.is_forgotten(name)
        };
        let statuses = [MemberStatus::Joining, MemberStatus::Active, MemberStatus::Draining];
        let mut members: BTreeMap<_, _> = statuses.map(|status| (of_member(status), 0)).into();
        for member in &seen {
            *members.entry(of_member(member.status)).or_default() += 1;
        }
        // Report every status, even if its count is zero.
        let mut children: BTreeMap<_, _> = Status::ALL_NAMES.map(|status| (status, 0)).into();
        let (mut local_children, mut children_unhealthy) = (0, 0);
        for (child, is_here) in node.each() {
            local_children += u64::from(is_here);
            children_unhealthy += u64::from(child.unhealthy.is_some());
            *children.entry(child.status.name()).or_default() += 1;
        }
        let missing_names: Vec<_> =
            self.missing.iter().filter(is_missing).map(|(name, _)| name.clone()).collect();
        Metrics {
            members_missing: missing_names.len() as u64,
            missing_names,
            blocked_names: watchdog::blocked(seen.iter().map(|it| &it.id.name), node),
            members,
            children,
            children_unhealthy,
            local_children,
            backend_healthy: *node.health() == Health::Healthy,
            ..self.counted.clone()
        }
    }
}

const fn of_member(status: MemberStatus) -> &'static str {
    match status {
        MemberStatus::Joining => "joining",
        MemberStatus::Active => "active",
        MemberStatus::Draining => "draining",
    }
}

impl Metrics {
    /// Adds these metrics to `registry`. Reserved for Pogo's own crates.
    #[doc(hidden)]
    pub fn register(&self, registry: &MetricsRegistry) {
        self.register_gauges(registry);
        self.register_counters(registry);
        let help = "Downtime of children before they resumed running on this member.";
        registry.add_histogram("pogo_gap_seconds", help, &self.gaps);
        let help =
            "Time that superseded instances on this member overlapped with another instance.";
        registry.add_histogram("pogo_overlap_seconds", help, &self.overlaps);
        let help = "Latency of this member's backend requests.";
        registry.add_histogram("pogo_backend_request_seconds", help, &self.backend_requests);
        let outcomes = self.calls.iter().flat_map(|(kind, calls)| {
            calls.outcomes.iter().map(|(outcome, count)| ([kind.as_str(), *outcome], *count))
        });
        let help = "Calls and casts that this member has sent.";
        registry.add_counts(Counter, "pogo_calls_total", help, ["kind", "outcome"], outcomes);
        let latencies = self.calls.iter().map(|(kind, calls)| (kind.as_str(), &calls.latency));
        let help = "Duration of the calls and casts that this member has sent.";
        registry.add_histograms("pogo_call_seconds", help, "kind", latencies);
    }

    fn register_gauges(&self, registry: &MetricsRegistry) {
        for (name, help, counts) in [
            ("pogo_members", "Members of the cluster as this one sees them.", &self.members),
            ("pogo_children", "Children of the cluster as this member sees it.", &self.children),
        ] {
            let series = counts.iter().map(|(status, count)| ([*status], *count));
            registry.add_counts(Gauge, name, help, ["status"], series);
        }
        let help = "Members that failed within the last hour and are not back.";
        registry.add(Gauge, "pogo_members_missing", help, self.members_missing);
        let help = "Members whose children cannot run, because their runtime is blocked.";
        registry.add(Gauge, "pogo_members_blocked", help, self.blocked_names.len() as u64);
        let help = "Children of the cluster that report themselves unhealthy.";
        registry.add(Gauge, "pogo_children_unhealthy", help, self.children_unhealthy);
        let help = "Children that this member runs.";
        registry.add(Gauge, "pogo_local_children", help, self.local_children);
        let help = "1 if the backend is healthy, otherwise 0.";
        registry.add(Gauge, "pogo_backend_healthy", help, self.backend_healthy.into());
        if let Some(storage) = self.storage {
            registry.add(
                Gauge,
                "pogo_store_used_bytes",
                "Bytes in use in the store.",
                storage.used_bytes,
            );
            let help = "Size at which the store rejects writes.";
            registry.add(Gauge, "pogo_store_quota_bytes", help, storage.quota_bytes);
        }
    }

    fn register_counters(&self, registry: &MetricsRegistry) {
        for (name, help, value) in [
            ("pogo_runs_started_total", "Runs that this member started.", self.runs_started),
            ("pogo_restarts_total", "Restarts of children on this member.", self.restarts),
            ("pogo_moves_away_total", "Runs stopped to move to another member.", self.moves_away),
            ("pogo_runs_ended_total", "Runs that exited normally on this member.", self.runs_ended),
            (
                "pogo_runs_failed_total",
                "Runs that exited abnormally on this member.",
                self.runs_failed,
            ),
            (
                "pogo_jobs_failed_total",
                "Children that failed on this member and will not be restarted.",
                self.jobs_failed,
            ),
            (
                "pogo_superseded_total",
                "Duplicate instances stopped on this member.",
                self.superseded,
            ),
            ("pogo_members_failed_total", "Member failures observed.", self.members_failed),
            ("pogo_casts_dropped_total", "Casts dropped on this member.", self.casts_dropped),
            (
                "pogo_dead_letters_total",
                "Failed messages that no handler received.",
                self.dead_letters,
            ),
            (
                "pogo_tasks_failed_total",
                "Subtasks that failed without failing their run.",
                self.tasks_failed,
            ),
        ] {
            registry.add(Counter, name, help, value);
        }
    }
}

impl fmt::Display for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let registry = MetricsRegistry::default();
        self.register(&registry);
        registry.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_metric_has_its_help_type_and_a_number() {
        let children = BTreeMap::from([("running", 7)]);
        let text = Metrics { local_children: 3, children, ..Metrics::default() }.to_string();
        assert!(text.contains("\npogo_local_children 3\n"), "{text}");
        assert!(text.contains("\npogo_children{status=\"running\"} 7\n"), "{text}");
        let mut seen = 0;
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let (metric, number) = line.rsplit_once(' ').unwrap();
            let metric = metric.split('{').next().unwrap();
            assert!(number.parse::<f64>().is_ok(), "{line}");
            let family =
                ["_bucket", "_sum", "_count"].iter().find_map(|it| metric.strip_suffix(it));
            let family = family.unwrap_or(metric);
            assert!(text.contains(&format!("# TYPE {family} ")), "{line}");
            seen += 1;
        }
        assert!(seen > 10, "{text}");
    }
}
