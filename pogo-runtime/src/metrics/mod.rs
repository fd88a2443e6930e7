//! A member's metrics, and their Prometheus encoding.
//!
//! These are plain values that any thread may use. `driver::monitoring`, `calls::counter`, entities and schedules fill them in.

pub(super) mod entities;
pub(super) mod registry;
pub(super) mod schedules;

use std::{collections::BTreeMap, fmt};

use pogo_core::{
    histogram::Histogram,
    id::MemberName,
    membership::{QuorumHealth, Storage},
};

use self::{
    entities::totals::KindTotals,
    registry::{
        MetricKind::{Counter, Gauge},
        MetricsRegistry,
    },
    schedules::ScheduleTotals,
};

/// A snapshot of a member's metrics. `Display` writes the Prometheus text format. Counters start at
/// zero when the supervisor starts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Metrics {
    /// Number of members known to this member, by status.
    pub members: BTreeMap<&'static str, u64>,
    /// Members that failed within the last hour and are not back, forgotten or replaced by a member with a new name.
    pub members_missing: u64,
    /// The sorted names of the members that [`members_missing`](Self::members_missing) counts.
    pub missing_names: Vec<MemberName>,
    /// Number of children in the cluster, by status.
    pub children: BTreeMap<&'static str, u64>,
    /// Children in the cluster that report themselves unhealthy.
    pub children_unhealthy: u64,
    /// Children that this member runs.
    pub local_children: u64,
    /// The sum of the [costs](pogo_core::spec::ChildSpec::cost) of those children.
    pub local_cost: u64,
    /// Children that wait for their turn to start on this member, because of [`max_starts`](crate::Builder::max_starts).
    pub waiting_starts: u64,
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
    /// The state of the voters, if the cluster has `quorum=N`.
    pub quorum: Option<QuorumHealth>,
    /// The size and quota of the store, if the backend tracks them.
    pub storage: Option<Storage>,
    /// Downtime of children before they resumed running on this member.
    pub gaps: Histogram,
    /// Time that superseded instances on this member overlapped with another instance.
    pub overlaps: Histogram,
    /// Latency of this member's backend requests.
    pub backend_requests: Histogram,
    /// With `failover` on a store, the age of this member's hold at each renewal.
    pub hold_ages: Option<Histogram>,
    /// The calls and casts that this member has sent, by the kind of the child. The kind is empty if it is unknown.
    pub calls: BTreeMap<String, CallMetrics>,
    /// The members whose children cannot run, because their runtime has been blocked for at least 10 s.
    pub blocked_names: Vec<MemberName>,
    /// The totals of each kind of entity that has run on this member.
    pub(super) entities: BTreeMap<&'static str, KindTotals>,
    /// The runs of scheduled jobs on this member.
    pub(super) schedules: ScheduleTotals,
}

/// The calls and casts that one member has sent to the children of one kind.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CallMetrics {
    /// The number of calls by outcome: `ok`, `timeout`, `panicked`, `unavailable`, `lost`, `busy`, `not-found`, `paused`
    /// or `invalid`. Calls that the caller cancelled are not counted.
    ///
    /// This describes the delivery. A call is `ok` if the child has replied, even with an error.
    pub outcomes: BTreeMap<&'static str, u64>,
    /// The duration of those calls.
    pub latency: Histogram,
}

impl Metrics {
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
        let help = "Sum of the costs of the children that this member runs.";
        registry.add(Gauge, "pogo_local_cost", help, self.local_cost);
        let help = "Children that wait for their turn to start on this member.";
        registry.add(Gauge, "pogo_waiting_starts", help, self.waiting_starts);
        let help = "1 if the backend is healthy, otherwise 0.";
        registry.add(Gauge, "pogo_backend_healthy", help, self.backend_healthy.into());

        if let Some(quorum) = &self.quorum {
            let counts = [
                (["usable"], quorum.usable as u64),
                (["listed"], quorum.listed() as u64),
                (["needed"], quorum.needed.get().into()),
            ];
            let help = "Voters that are usable, listed, and needed for a quorum.";
            registry.add_counts(Gauge, "pogo_voters", help, ["count"], counts);
        }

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
        register_metrics(self, &registry);
        registry.fmt(f)
    }
}

/// Adds `metrics` to `registry`.
pub fn register_metrics(metrics: &Metrics, registry: &MetricsRegistry) {
    metrics.register_gauges(registry);
    metrics.register_counters(registry);

    let help = "Downtime of children before they resumed running on this member.";
    registry.add_histogram("pogo_gap_seconds", help, &metrics.gaps);
    let help = "Time that superseded instances on this member overlapped with another instance.";
    registry.add_histogram("pogo_overlap_seconds", help, &metrics.overlaps);
    let help = "Latency of this member's backend requests.";
    registry.add_histogram("pogo_backend_request_seconds", help, &metrics.backend_requests);
    if let Some(ages) = &metrics.hold_ages {
        let help = "Age of this member's hold at each renewal.";
        registry.add_histogram("pogo_hold_age_seconds", help, ages);
    }

    let outcomes = metrics.calls.iter().flat_map(|(kind, calls)| {
        calls.outcomes.iter().map(|(outcome, count)| ([kind.as_str(), *outcome], *count))
    });
    let help = "Calls and casts that this member has sent, by the outcome of their delivery.";
    registry.add_counts(Counter, "pogo_calls_total", help, ["kind", "outcome"], outcomes);

    let latencies =
        metrics.calls.iter().map(|(kind, calls)| ([kind.as_str()], calls.latency.to_proto()));
    let help = "Duration of the calls and casts that this member has sent.";
    registry.add_histograms("pogo_call_seconds", help, ["kind"], latencies);

    entities::totals::register(registry, &metrics.entities);
    metrics.schedules.register(registry);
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
