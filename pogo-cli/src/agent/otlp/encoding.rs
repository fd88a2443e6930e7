//! Converts the registry's metric families to OTLP JSON.

use std::time::SystemTime;

use prometheus::proto::{Bucket, Counter, Gauge, Metric, MetricFamily, MetricType};
use serde_json::{Value, json};

/// The OTLP aggregation temporality of totals since the member started.
const CUMULATIVE: u8 = 2;

/// Supplies the getter that `prometheus` lacks. It has `value` if any crate in the build enables its
/// `protobuf` feature, and `get_value` otherwise. The inherent method takes precedence.
trait Sample {
    fn value(&self) -> f64;
    #[expect(dead_code, reason = "`value` needs it to compile with the `protobuf` feature")]
    fn get_value(&self) -> f64 {
        self.value()
    }
}

impl Sample for Counter {
    fn value(&self) -> f64 {
        self.get_value()
    }
}

impl Sample for Gauge {
    fn value(&self) -> f64 {
        self.get_value()
    }
}

/// Builds the body of an export request. `period` holds the member's start time and the current time.
pub(super) fn request(
    families: &[MetricFamily],
    service: &str,
    member: &str,
    period: [SystemTime; 2],
) -> Value {
    let period = period.map(|time| {
        time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_nanos().to_string()
    });
    let metrics: Vec<_> = families.iter().filter_map(|family| metric(family, &period)).collect();
    let resource = [attribute("service.name", service), attribute("service.instance.id", member)];
    let scope = json!({"name": "pogo", "version": env!("CARGO_PKG_VERSION")});
    json!({"resourceMetrics": [{
        "resource": {"attributes": resource},
        "scopeMetrics": [{"scope": scope, "metrics": metrics}],
    }]})
}

fn metric(family: &MetricFamily, period: &[String; 2]) -> Option<Value> {
    let series = family.get_metric().iter();
    let (kind, data) = match family.get_field_type() {
        MetricType::COUNTER => {
            let points: Value =
                series.map(|it| number_point(it, it.get_counter().value(), period)).collect();
            (
                "sum",
                json!({"dataPoints": points, "aggregationTemporality": CUMULATIVE, "isMonotonic": true}),
            )
        }
        MetricType::GAUGE => {
            let points: Value =
                series.map(|it| number_point(it, it.get_gauge().value(), period)).collect();
            ("gauge", json!({"dataPoints": points}))
        }
        MetricType::HISTOGRAM => {
            let points: Value = series.map(|it| histogram_point(it, period)).collect();
            ("histogram", json!({"dataPoints": points, "aggregationTemporality": CUMULATIVE}))
        }
        // The registry does not offer these types.
        MetricType::SUMMARY | MetricType::UNTYPED => return None,
    };
    let name = family.name();
    Some(json!({"name": name, "description": family.help(), "unit": unit(name), kind: data}))
}

/// Returns the unit that a metric's name states. Counts have none: collectors read "1" as a ratio.
fn unit(name: &str) -> &'static str {
    match name.trim_end_matches("_total").rsplit('_').next() {
        Some("seconds") => "s",
        Some("bytes") => "By",
        _ => "",
    }
}

fn number_point(series: &Metric, value: f64, [began, now]: &[String; 2]) -> Value {
    json!({"attributes": attributes(series), "startTimeUnixNano": began, "timeUnixNano": now, "asDouble": value})
}

/// Converts cumulative buckets to a count per bucket. The last count has no upper bound.
fn histogram_point(series: &Metric, [began, now]: &[String; 2]) -> Value {
    let histogram = series.get_histogram();
    let buckets = histogram.get_bucket();
    let count = histogram.get_sample_count();
    let bounds: Value = buckets.iter().map(Bucket::upper_bound).collect();
    let totals = buckets.iter().map(Bucket::cumulative_count).chain([count]);
    let previous = std::iter::once(0).chain(totals.clone());
    let counts: Value =
        totals.zip(previous).map(|(total, below)| (total - below).to_string()).collect();
    json!({
        "attributes": attributes(series), "startTimeUnixNano": began, "timeUnixNano": now,
        "count": count.to_string(), "sum": histogram.get_sample_sum(),
        "explicitBounds": bounds, "bucketCounts": counts,
    })
}

fn attributes(series: &Metric) -> Value {
    series.get_label().iter().map(|label| attribute(label.name(), label.value())).collect()
}

fn attribute(key: &str, value: &str) -> Value {
    json!({"key": key, "value": {"stringValue": value}})
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use pogo_core::histogram::Histogram;
    use pogo_runtime::{MetricKind, MetricsRegistry};

    use super::*;

    #[test]
    fn labels_units_and_histograms_are_converted() {
        let registry = MetricsRegistry::default();
        let mut times = Histogram::default();
        for millis in [0, 0, 1, 999_999] {
            times.take(Duration::from_millis(millis));
        }
        registry.add_counts(MetricKind::Counter, "a_total", "Help.", ["x"], [(["1\"\\\n"], 7)]);
        registry.add(MetricKind::Counter, "b_bytes_total", "Size.", 1);
        registry.add(MetricKind::Gauge, "children", "Children.", 3);
        registry.add_histogram("t_seconds", "Time.", &times);
        let exported = request(&registry.gather(), "s", "m", [SystemTime::UNIX_EPOCH; 2]);
        let metrics = &exported["resourceMetrics"][0]["scopeMetrics"][0]["metrics"];
        assert_eq!([0, 1, 2, 3].map(|at| &metrics[at]["unit"]), ["", "By", "", "s"]);
        assert_eq!(metrics[0]["description"], "Help.");
        let point = &metrics[0]["sum"]["dataPoints"][0];
        assert_eq!(point["asDouble"], json!(7.0));
        assert_eq!(point["attributes"], json!([{"key": "x", "value": {"stringValue": "1\"\\\n"}}]));
        assert_eq!(metrics[2]["gauge"]["dataPoints"][0]["asDouble"], json!(3.0));
        let times = &metrics[3]["histogram"]["dataPoints"][0];
        assert_eq!([0, 1, 2, 16].map(|at| &times["bucketCounts"][at]), ["2", "1", "0", "1"]);
        assert_eq!(times["explicitBounds"].as_array().unwrap().len(), 16);
        assert_eq!((&times["count"], &times["sum"]), (&json!("4"), &json!(1000.0)));
    }
}
