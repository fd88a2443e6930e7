//! A Prometheus-style histogram of durations.

use std::{fmt, time::Duration};

/// Upper bounds of the buckets. They cover fast failovers, failure detection windows and long
/// outages.
const BOUNDS: [(Duration, &str); 16] = [
    (Duration::from_micros(500), "0.0005"),
    (Duration::from_millis(1), "0.001"),
    (Duration::from_micros(2_500), "0.0025"),
    (Duration::from_millis(5), "0.005"),
    (Duration::from_millis(10), "0.01"),
    (Duration::from_millis(25), "0.025"),
    (Duration::from_millis(50), "0.05"),
    (Duration::from_millis(100), "0.1"),
    (Duration::from_millis(250), "0.25"),
    (Duration::from_millis(500), "0.5"),
    (Duration::from_secs(1), "1"),
    (Duration::from_millis(2_500), "2.5"),
    (Duration::from_secs(5), "5"),
    (Duration::from_secs(15), "15"),
    (Duration::from_secs(60), "60"),
    (Duration::from_secs(300), "300"),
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
        let at = BOUNDS.iter().position(|(bound, _)| time <= *bound);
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
    /// Returns any error from `out`.
    pub fn write(&self, out: &mut impl fmt::Write, name: &str, help: &str) -> fmt::Result {
        writeln!(out, "# HELP {name} {help}\n# TYPE {name} histogram")?;
        let mut below = 0;
        for (count, (_, bound)) in self.buckets.iter().zip(BOUNDS) {
            below += count;
            writeln!(out, "{name}_bucket{{le=\"{bound}\"}} {below}")?;
        }
        writeln!(out, "{name}_bucket{{le=\"+Inf\"}} {}", self.count)?;
        writeln!(out, "{name}_sum {}\n{name}_count {}", self.sum.as_secs_f64(), self.count)
    }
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
        assert!(BOUNDS.iter().all(|(bound, text)| text.parse::<f64>() == Ok(bound.as_secs_f64())));
        assert!(BOUNDS.is_sorted());
    }
}
