//! Prometheus metrics of this member's monitors. Unlike the published status, they reflect every
//! probe.

use std::{collections::BTreeSet, fmt::Write as _};

use pogo::ChildInfo;

use super::{Board, Reading};

/// A metric's name, type, help text and value function.
type Metric = (&'static str, &'static str, &'static str, fn(&Reading) -> String);

/// Appends the metrics of all local monitors to `page`, labelled by child and service.
pub(crate) fn write_metrics(page: &mut String, board: &Board, local: &[ChildInfo]) {
    let here: BTreeSet<_> = local.iter().map(|child| child.id.as_str()).collect();
    let mut readings = board.readings();
    readings.retain(|child, _| here.contains(child.as_str()));
    if readings.is_empty() {
        return;
    }
    let metrics: [Metric; 4] = [
        ("pogo_service_up", "gauge", "1 if the last probe succeeded, otherwise 0.", |it| {
            u8::from(it.outcome.is_ok()).to_string()
        }),
        ("pogo_service_latency_seconds", "gauge", "How long the last probe took.", |it| {
            it.latency.as_secs_f64().to_string()
        }),
        ("pogo_service_probes_total", "counter", "Probes of the service.", |it| {
            it.tally.probes.to_string()
        }),
        ("pogo_service_failures_total", "counter", "Failed probes of the service.", |it| {
            it.tally.failures.to_string()
        }),
    ];
    for (metric, kind, help, value) in metrics {
        // Writing to a `String` cannot fail.
        let _ = writeln!(page, "# HELP {metric} {help}\n# TYPE {metric} {kind}");
        for (child, reading) in &readings {
            let (child, service) = (escape(child), escape(&reading.service));
            let value = value(reading);
            let _ = writeln!(page, "{metric}{{child=\"{child}\",service=\"{service}\"}} {value}");
        }
    }
}

/// Escapes a label value for the Prometheus text format.
fn escape(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}
