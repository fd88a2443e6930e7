//! A Prometheus-style histogram of durations, and its encoding.

use std::{fmt, time::Duration};

use prometheus::{
    TextEncoder,
    proto::{self, MetricFamily, MetricType},
};

/// Upper bounds of the buckets. They cover fast failovers, failure detection windows and long
/// outages.
const BOUNDS: [Duration; 16] = [
    Duration::from_micros(500),
    Duration::from_millis(1),
    Duration::from_micros(2_500),
    Duration::from_millis(5),
    Duration::from_millis(10),
    Duration::from_millis(25),
    Duration::from_millis(50),
    Duration::from_millis(100),
    Duration::from_millis(250),
    Duration::from_millis(500),
    Duration::from_secs(1),
    Duration::from_millis(2_500),
    Duration::from_secs(5),
    Duration::from_secs(15),
    Duration::from_secs(60),
    Duration::from_secs(300),
];

/// A histogram of durations with fixed buckets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Histogram {
    /// The non-cumulative count for each bucket.
    buckets: [u64; BOUNDS.len()],
    count: u64,
    sum: Duration,
}

impl Histogram {
    /// Records one duration.
    #[doc(alias("observe", "record"))]
    pub fn take(&mut self, time: Duration) {
        let at = BOUNDS.iter().position(|bound| time <= *bound);
        if let Some(bucket) = at.and_then(|at| self.buckets.get_mut(at)) {
            *bucket += 1;
        }
        self.count += 1;
        self.sum = self.sum.saturating_add(time);
    }

    /// Merges the samples of `other` into this histogram.
    pub fn add(&mut self, other: &Self) {
        for (bucket, more) in self.buckets.iter_mut().zip(&other.buckets) {
            *bucket += more;
        }
        self.count += other.count;
        self.sum = self.sum.saturating_add(other.sum);
    }

    /// Returns the number of samples.
    pub const fn count(&self) -> u64 {
        self.count
    }

    /// Returns the sum of all samples.
    pub const fn sum(&self) -> Duration {
        self.sum
    }

    /// Writes the histogram in the Prometheus text format. `name` should end in `_seconds`.
    ///
    /// # Errors
    /// Fails if `name` is empty or `out` returns an error.
    pub fn write(&self, out: &mut impl fmt::Write, name: &str, help: &str) -> fmt::Result {
        encode(out, &[self.to_family(name, help)])
    }

    /// Returns a metric family that has this histogram as its only series.
    #[doc(hidden)]
    pub fn to_family(&self, name: &str, help: &str) -> MetricFamily {
        let mut series = proto::Metric::default();
        series.set_histogram(self.to_proto());
        family(MetricType::HISTOGRAM, name, help, vec![series])
    }

    /// Converts the histogram to the type of `prometheus`.
    #[doc(hidden)]
    pub fn to_proto(&self) -> proto::Histogram {
        to_proto(
            BOUNDS.map(|bound| bound.as_secs_f64()),
            self.buckets,
            self.count,
            self.sum.as_secs_f64(),
        )
    }
}

/// Builds a histogram from the upper bound and the non-cumulative count of each bucket.
pub fn to_proto<const N: usize>(
    bounds: [f64; N],
    buckets: [u64; N],
    count: u64,
    sum: f64,
) -> proto::Histogram {
    let mut total = 0;
    let buckets = buckets.into_iter().zip(bounds).map(|(count, bound)| {
        total += count;
        let mut bucket = proto::Bucket::default();
        bucket.set_upper_bound(bound);
        bucket.set_cumulative_count(total);
        bucket
    });

    let mut histogram = proto::Histogram::default();
    histogram.set_bucket(buckets.collect());
    histogram.set_sample_count(count);
    histogram.set_sample_sum(sum);
    histogram
}

/// Writes metrics in the Prometheus text format.
///
/// # Errors
/// Fails if a family has no name or no series, or if `out` returns an error.
pub fn encode(out: &mut impl fmt::Write, families: &[MetricFamily]) -> fmt::Result {
    out.write_str(&TextEncoder::new().encode_to_string(families).map_err(|_invalid| fmt::Error)?)
}

/// Builds a metric family from its series.
pub fn family(
    metric_type: MetricType,
    name: &str,
    help: &str,
    series: Vec<proto::Metric>,
) -> MetricFamily {
    let mut family = MetricFamily::default();
    family.set_field_type(metric_type);
    family.set_name(name.to_owned());
    family.set_help(help.to_owned());
    family.set_metric(series);
    family
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_cumulative() {
        let mut times = Histogram::default();
        for time in [Duration::ZERO, Duration::from_millis(1), Duration::from_secs(3600)] {
            times.take(time);
        }
        let mut text = String::new();
        times.write(&mut text, "x_seconds", "Help.").unwrap();
        for line in [
            "x_seconds_bucket{le=\"0.0005\"} 1",
            "x_seconds_bucket{le=\"0.001\"} 2",
            "x_seconds_bucket{le=\"300\"} 2",
            "x_seconds_bucket{le=\"+Inf\"} 3",
            "x_seconds_sum 3600.001",
            "x_seconds_count 3",
        ] {
            assert!(text.lines().any(|it| it == line), "{line}: {text}");
        }
        let bounds: Vec<_> = text.lines().filter_map(|line| line.split('"').nth(1)).collect();
        let released =
            "0.0005 0.001 0.0025 0.005 0.01 0.025 0.05 0.1 0.25 0.5 1 2.5 5 15 60 300 +Inf";
        assert_eq!(bounds.join(" "), released);
        assert!(BOUNDS.is_sorted());
    }
}
