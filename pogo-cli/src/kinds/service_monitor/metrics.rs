//! Metrics of this member's monitors. Unlike the published status, they reflect every probe.

use futures_util::future::join_all;
use pogo::Supervisor;
use pogo_runtime::{
    MetricKind::{self, Counter, Gauge},
    MetricsRegistry, internal,
};

use super::{Board, Reading};

/// A metric's kind, name, help text and value function.
type Count = (MetricKind, &'static str, &'static str, fn(&Reading) -> u64);

const LABELS: [&str; 2] = ["child", "service"];
const COUNTS: [Count; 3] = [
    (Gauge, "pogo_service_up", "1 if the last probe succeeded, otherwise 0.", |it| {
        it.outcome.is_ok().into()
    }),
    (Counter, "pogo_service_probes_total", "Probes of the service.", |it| it.tally.probes),
    (Counter, "pogo_service_failures_total", "Failed probes of the service.", |it| {
        it.tally.failures
    }),
];

/// Registers the metrics of all local monitors, labelled by child and service.
pub(crate) async fn register_metrics(
    registry: &MetricsRegistry,
    board: &Board,
    member: &Supervisor,
) {
    let readings = local_readings(board, member).await;
    let readings = readings.iter().map(|(child, it)| ([child.as_str(), it.service.as_str()], it));
    for (kind, name, help, value) in COUNTS {
        let series = readings.clone().map(|(labels, it)| (labels, value(it)));
        registry.add_counts(kind, name, help, LABELS, series);
    }
    let latencies = readings.map(|(labels, it)| (labels, it.latency.as_secs_f64()));
    let help = "How long the last probe took.";
    registry.add_series(Gauge, "pogo_service_latency_seconds", help, LABELS, latencies);
}

/// Returns the readings of the monitors that are still on this member. The time does not depend on its other children.
async fn local_readings(board: &Board, member: &Supervisor) -> Vec<(String, Reading)> {
    // A stopped supervisor has no local children.
    let Ok(me) = &member.me().await else { return Vec::new() };
    let lookups = board.readings().into_iter().map(|(id, reading)| async move {
        let child = internal::lookup_child(member, &id.parse().ok()?).await.ok()??;
        (child.member? == me.id.name).then_some((id, reading))
    });
    join_all(lookups).await.into_iter().flatten().collect()
}
