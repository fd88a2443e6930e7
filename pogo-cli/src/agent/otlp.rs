//! Exports metrics to an OpenTelemetry collector, using OTLP/HTTP with JSON.
//!
//! The metrics are converted from the Prometheus text, so both have the same names and values.

use std::{
    collections::BTreeMap,
    error::Error as _,
    time::{Duration, SystemTime},
};

use hyper::Method;
use pogo::Supervisor;
use serde_json::{Value, json};
use tokio::time::{MissedTickBehavior, interval};

use super::{log::TARGET, metrics::AgentMetrics};
use crate::{client::Connection, text};

/// The standard environment variable for the collector's URL.
const ENDPOINT: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";
/// The standard environment variable for the export interval, in milliseconds.
const INTERVAL: &str = "OTEL_METRIC_EXPORT_INTERVAL";
const DEFAULT_INTERVAL: Duration = Duration::from_secs(60);
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// Exports metrics periodically until the supervisor stops. Does nothing if no collector is set.
pub(super) async fn export(supervisor: Supervisor, extra: AgentMetrics) {
    let Some(endpoint) = text::variable(ENDPOINT) else { return };
    let address = match text::target(&endpoint) {
        Ok(address) => address,
        Err(reason) => {
            tracing::warn!(target: TARGET, reason, "invalid {ENDPOINT}; metrics are not exported");
            return;
        }
    };
    let collector = Connection::new(&address, None);
    let millis = text::variable(INTERVAL).and_then(|it| it.parse().ok()).filter(|it| *it > 0);
    let mut ticks = interval(millis.map_or(DEFAULT_INTERVAL, Duration::from_millis));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (began, mut is_ok) = (SystemTime::now(), true);
    loop {
        ticks.tick().await;
        let (Ok(metrics), Ok(me)) = (supervisor.metrics().await, supervisor.me().await) else {
            return;
        };
        let page = metrics.to_string() + &extra.write().await;
        let body = request(&page, me.id.name.as_str(), began, SystemTime::now()).to_string();
        let exported = collector.request_within::<Value>(
            EXPORT_TIMEOUT,
            Method::POST,
            "/v1/metrics",
            Some(body.into()),
        );
        let exported = exported.await;
        if let (Err(error), true) = (&exported, is_ok) {
            // Log only the cause: the outer message has advice meant for CLI users.
            let error = error.source().map_or_else(|| error.to_string(), ToString::to_string);
            tracing::warn!(target: TARGET, error, "failed to export OTLP metrics; will retry");
        }
        is_ok = exported.is_ok();
    }
}

/// A metric family parsed from Prometheus text.
#[derive(Debug, Default)]
struct Metric {
    help: String,
    kind: String,
    samples: Vec<Sample>,
}

/// A sample's name suffix (such as `_sum`), labels and value.
type Sample = (String, BTreeMap<String, String>, f64);

/// Builds the body of an OTLP export request from Prometheus text.
fn request(page: &str, member: &str, began: SystemTime, now: SystemTime) -> Value {
    let times = [began, now].map(|time| {
        time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_nanos().to_string()
    });
    let metrics: Vec<_> =
        read(page).iter().map(|(name, metric)| to_json(name, metric, &times)).collect();
    let attributes = attributes(&BTreeMap::from([
        ("service.name".to_owned(), "pogo".to_owned()),
        ("service.instance.id".to_owned(), member.to_owned()),
    ]));
    json!({"resourceMetrics": [{
        "resource": {"attributes": attributes},
        "scopeMetrics": [{"scope": {"name": "pogo", "version": env!("CARGO_PKG_VERSION")}, "metrics": metrics}],
    }]})
}

fn read(page: &str) -> BTreeMap<String, Metric> {
    let mut metrics: BTreeMap<String, Metric> = BTreeMap::new();
    for line in page.lines() {
        if let Some((name, help)) = line.strip_prefix("# HELP ").and_then(|it| it.split_once(' ')) {
            help.clone_into(&mut metrics.entry(name.to_owned()).or_default().help);
        } else if let Some((name, kind)) =
            line.strip_prefix("# TYPE ").and_then(|it| it.split_once(' '))
        {
            kind.clone_into(&mut metrics.entry(name.to_owned()).or_default().kind);
        } else if let Some((name, labels, value)) = sample(line) {
            let family = ["_bucket", "_sum", "_count"]
                .iter()
                .find_map(|part| Some((name.strip_suffix(part)?, *part)))
                .filter(|(family, _)| metrics.contains_key(*family));
            let (family, part) = family.unwrap_or((name, ""));
            let metric = metrics.entry(family.to_owned()).or_default();
            metric.samples.push((part.to_owned(), labels, value));
        }
    }
    metrics
}

/// Parses a sample line such as `name{label="value"} 1`.
fn sample(line: &str) -> Option<(&str, BTreeMap<String, String>, f64)> {
    let (head, value) = line.rsplit_once(' ')?;
    let value = if value == "+Inf" { f64::INFINITY } else { value.parse().ok()? };
    let Some((name, labels)) = head.split_once('{') else {
        return Some((head, BTreeMap::new(), value));
    };
    let (mut read, mut rest) = (BTreeMap::new(), labels.strip_suffix('}')?);
    while let Some((label, after)) = rest.split_once("=\"") {
        let (mut text, mut chars) = (String::new(), after.chars());
        loop {
            text.push(match chars.next()? {
                '"' => break,
                '\\' => chars.next().map(|c| if c == 'n' { '\n' } else { c })?,
                c => c,
            });
        }
        read.insert(label.trim_start_matches(',').to_owned(), text);
        rest = chars.as_str();
    }
    Some((name, read, value))
}

fn to_json(name: &str, metric: &Metric, [began, now]: &[String; 2]) -> Value {
    let unit = if name.ends_with("_seconds") {
        "s"
    } else if name.contains("_bytes") {
        "By"
    } else {
        "1"
    };
    let point = |(_, labels, value): &Sample| json!({"attributes": attributes(labels), "startTimeUnixNano": began, "timeUnixNano": now, "asDouble": value});
    let points = || metric.samples.iter().map(point).collect::<Vec<_>>();
    // Temporality 2 means cumulative since the member started.
    let (kind, data) = match metric.kind.as_str() {
        "counter" => (
            "sum",
            json!({"dataPoints": points(), "aggregationTemporality": 2, "isMonotonic": true}),
        ),
        "histogram" => {
            let data = distribution(&metric.samples, [began, now]);
            ("histogram", json!({"dataPoints": [data], "aggregationTemporality": 2}))
        }
        _ => ("gauge", json!({"dataPoints": points()})),
    };
    json!({"name": name, "description": metric.help, "unit": unit, kind: data})
}

/// Converts an unlabelled histogram from cumulative Prometheus buckets to OTLP per-bucket counts.
fn distribution(samples: &[Sample], [began, now]: [&String; 2]) -> Value {
    let one = |part: &str| samples.iter().find(|it| it.0 == part).map_or(0.0, |it| it.2);
    let (mut bounds, mut counts, mut below) = (Vec::new(), Vec::new(), 0.0);
    for (_, labels, value) in samples.iter().filter(|it| it.0 == "_bucket") {
        bounds.extend(
            labels.get("le").and_then(|it| it.parse::<f64>().ok()).filter(|it| it.is_finite()),
        );
        counts.push((value - below).to_string());
        below = *value;
    }
    json!({
        "startTimeUnixNano": began, "timeUnixNano": now, "count": one("_count").to_string(),
        "sum": one("_sum"), "explicitBounds": bounds, "bucketCounts": counts,
    })
}

fn attributes(labels: &BTreeMap<String, String>) -> Vec<Value> {
    labels.iter().map(|(key, value)| json!({"key": key, "value": {"stringValue": value}})).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prometheus_labels_and_histograms_are_converted() {
        let page = "# HELP a_total Help.\n# TYPE a_total counter\na_total{x=\"1\\\"\\\\\",y=\"\\n\"} 7\n\
                    # HELP t_seconds Time.\n# TYPE t_seconds histogram\nt_seconds_bucket{le=\"0.5\"} 2\n\
                    t_seconds_bucket{le=\"+Inf\"} 5\nt_seconds_sum 1.5\nt_seconds_count 5\n";
        let exported = request(page, "m", SystemTime::UNIX_EPOCH, SystemTime::UNIX_EPOCH);
        let metrics = &exported["resourceMetrics"][0]["scopeMetrics"][0]["metrics"];
        let point = &metrics[0]["sum"]["dataPoints"][0];
        assert_eq!(
            (&metrics[0]["description"], &point["asDouble"]),
            (&json!("Help."), &json!(7.0))
        );
        let labels = json!([
            {"key": "x", "value": {"stringValue": "1\"\\"}}, {"key": "y", "value": {"stringValue": "\n"}}
        ]);
        assert_eq!(point["attributes"], labels);
        let times = &metrics[1]["histogram"]["dataPoints"][0];
        assert_eq!(
            (&times["bucketCounts"], &times["explicitBounds"]),
            (&json!(["2", "3"]), &json!([0.5]))
        );
        assert_eq!(times["count"], "5");
    }
}
