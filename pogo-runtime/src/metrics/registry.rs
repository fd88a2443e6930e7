//! The typed registry behind `/metrics` and the OTLP exporter.
//!
//! Pogo counts in plain integers and computes gauges on demand, so each scrape registers its values
//! in a new registry. Supervisors in one process thereby share no global state.
//!
//! An application may enable the `protobuf` feature of `prometheus`, which replaces the types in
//! [`proto`]. This module uses only methods that exist with and without that feature.

use std::fmt;

use pogo_core::histogram::{Histogram, encode, family};
use prometheus::{
    Opts, Registry,
    core::{Collector, Desc, Describer as _},
    proto::{self, MetricFamily, MetricType},
};

use crate::LOG;

/// The metrics of one scrape. `Display` writes the Prometheus text format.
#[derive(Debug, Default)]
pub struct MetricsRegistry(Registry);

/// The type of a metric that has one number per series.
#[derive(Debug, Clone, Copy)]
pub enum MetricKind {
    /// A total that only increases.
    Counter,
    /// A current value.
    Gauge,
}

/// A collector whose values have already been read.
struct Sampled {
    desc: Desc,
    family: MetricFamily,
}

impl Collector for Sampled {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.desc]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        vec![self.family.clone()]
    }
}

impl MetricsRegistry {
    /// Registers a metric without labels.
    pub fn add(&self, kind: MetricKind, name: &str, help: &str, value: u64) {
        self.add_counts(kind, name, help, [], [([], value)]);
    }

    /// Registers a metric with an integer for each combination of label values.
    #[expect(clippy::cast_precision_loss, reason = "Prometheus stores all samples as `f64`")]
    pub fn add_counts<'a, const N: usize>(
        &self,
        kind: MetricKind,
        name: &str,
        help: &str,
        labels: [&str; N],
        series: impl IntoIterator<Item = ([&'a str; N], u64)>,
    ) {
        let series = series.into_iter().map(|(values, count)| (values, count as f64));
        self.add_series(kind, name, help, labels, series);
    }

    /// Registers a metric with a number for each combination of label values. A metric without any
    /// series is not exported.
    pub fn add_series<'a, const N: usize>(
        &self,
        kind: MetricKind,
        name: &str,
        help: &str,
        labels: [&str; N],
        series: impl IntoIterator<Item = ([&'a str; N], f64)>,
    ) {
        let series =
            series.into_iter().map(|(values, value)| sample(kind, &labels, &values, value));
        let metric_type = match kind {
            MetricKind::Counter => MetricType::COUNTER,
            MetricKind::Gauge => MetricType::GAUGE,
        };
        self.register(family(metric_type, name, help, series.collect()), &labels);
    }

    /// Registers a histogram of durations. `name` should end in `_seconds`.
    pub fn add_histogram(&self, name: &str, help: &str, histogram: &Histogram) {
        self.register(histogram.to_family(name, help), &[]);
    }

    /// Registers a histogram for each combination of label values.
    pub(super) fn add_histograms<'a, const N: usize>(
        &self,
        name: &str,
        help: &str,
        labels: [&str; N],
        series: impl IntoIterator<Item = ([&'a str; N], proto::Histogram)>,
    ) {
        let series = series.into_iter().map(|(values, histogram)| {
            let mut series = labelled(&labels, &values);
            series.set_histogram(histogram);
            series
        });
        self.register(family(MetricType::HISTOGRAM, name, help, series.collect()), &labels);
    }

    /// Returns all metrics, sorted by name.
    pub fn gather(&self) -> Vec<MetricFamily> {
        self.0.gather()
    }

    /// Logs and omits a metric with an invalid or duplicate name, which would fail the whole scrape.
    fn register(&self, family: MetricFamily, labels: &[&str]) {
        let labels = labels.iter().map(|label| (*label).to_owned()).collect();
        let options = Opts::new(family.name(), family.help()).variable_labels(labels);
        let register = |desc| self.0.register(Box::new(Sampled { desc, family }));
        if let Err(error) = options.describe().and_then(register) {
            tracing::error!(target: LOG, metric = options.name, %error, "cannot export a metric");
        }
    }
}

impl fmt::Display for MetricsRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        encode(f, &self.gather())
    }
}

/// Writes `families` in the Prometheus text format.
fn labelled(labels: &[&str], values: &[&str]) -> proto::Metric {
    let pairs = labels.iter().zip(values).map(|(&label, &value)| {
        let mut pair = proto::LabelPair::default();
        pair.set_name(label.to_owned());
        pair.set_value(value.to_owned());
        pair
    });
    proto::Metric::from_label(pairs.collect())
}

fn sample(kind: MetricKind, labels: &[&str], values: &[&str], number: f64) -> proto::Metric {
    let mut sample = labelled(labels, values);
    match kind {
        MetricKind::Counter => {
            let mut counter = proto::Counter::default();
            counter.set_value(number);
            sample.set_counter(counter);
        }
        MetricKind::Gauge => {
            let mut gauge = proto::Gauge::default();
            gauge.set_value(number);
            sample.set_gauge(gauge);
        }
    }
    sample
}

#[cfg(test)]
mod tests {
    use super::{MetricKind::*, *};

    #[test]
    fn labels_are_escaped_and_invalid_metrics_are_omitted() {
        let registry = MetricsRegistry::default();
        registry.add_counts(Counter, "a_total", "Help.", ["id"], [(["\"\\\n"], 1 << 40)]);
        registry.add(Gauge, "a_total", "A duplicate.", 1);
        registry.add(Gauge, "not a name", "Help.", 1);
        registry.add_counts(Gauge, "empty", "Help.", ["id"], []);
        let text = registry.to_string();
        let samples: Vec<_> = text.lines().skip(2).collect();
        assert_eq!(samples, [r#"a_total{id="\"\\\n"} 1099511627776"#]);
    }
}
