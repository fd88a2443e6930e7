//! Decides when to check a program, and which failed checks count. Times are relative to its start.

use std::time::Duration;

/// Bounds of the delay between checks before the first pass.
const MIN_START_DELAY: Duration = Duration::from_millis(100);
const MAX_START_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy)]
pub(super) struct Timing {
    pub(super) interval: Duration,
    pub(super) timeout: Duration,
    pub(super) failure_threshold: u32,
    pub(super) start_period: Duration,
}

impl Timing {
    /// Returns an upper bound on the time until a program has passed a check or has failed.
    pub(super) fn longest_start(&self) -> Duration {
        self.start_period + (self.interval + self.timeout) * 2 * (self.failure_threshold + 1)
    }
}

/// The results of the checks of one run.
#[derive(Debug)]
pub(super) struct Tracker {
    timing: Timing,
    pub(super) has_passed: bool,
    /// The number of consecutive failures that count.
    pub(super) failures: u32,
    /// Checks are frequent before the first pass, so only one failure per interval counts then.
    counts_from: Duration,
}

impl Tracker {
    pub(super) fn new(timing: Timing) -> Self {
        Self {
            timing,
            has_passed: false,
            failures: 0,
            counts_from: timing.start_period.max(timing.interval),
        }
    }

    /// Returns the delay before the next check.
    pub(super) fn delay(&self, now: Duration) -> Duration {
        if self.has_passed {
            return self.timing.interval;
        }
        (now / 4).clamp(MIN_START_DELAY, MAX_START_DELAY).min(self.timing.interval)
    }

    /// Records a passed check. Returns whether it is the first, or follows a failure.
    pub(super) const fn pass(&mut self) -> bool {
        let is_change = !self.has_passed || self.failures > 0;
        self.has_passed = true;
        self.failures = 0;
        is_change
    }

    /// Records a failed check that began at `began`. Returns whether it counts.
    pub(super) fn fail(&mut self, began: Duration) -> bool {
        let counts = self.has_passed || began >= self.counts_from;
        if counts {
            self.failures += 1;
            self.counts_from = began + self.timing.interval;
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn timing(start_period: u32) -> Timing {
        Timing {
            interval: SECOND * 10,
            timeout: SECOND * 2,
            failure_threshold: 3,
            start_period: SECOND * start_period,
        }
    }

    #[test]
    fn frequent_checks_do_not_shorten_the_time_to_start() {
        for (start_period, expected) in [(0, 30), (120, 140)] {
            for took in [Duration::ZERO, SECOND * 2] {
                let mut tracker = Tracker::new(timing(start_period));
                let mut now = Duration::ZERO;
                while tracker.failures < 3 {
                    assert!(tracker.delay(now) <= SECOND);
                    now += tracker.delay(now);
                    tracker.fail(now);
                    now += took;
                }
                assert!((expected..expected + 10).contains(&now.as_secs()), "{now:?}");
                assert!(now < tracker.timing.longest_start());
            }
        }
    }

    #[test]
    fn pass_ends_the_start_period_and_resets_the_failures() {
        let mut tracker = Tracker::new(timing(120));
        assert!(!tracker.fail(SECOND));
        assert!(tracker.pass());
        assert!(!tracker.pass());
        assert_eq!(tracker.delay(SECOND), SECOND * 10);
        assert!(tracker.fail(SECOND * 12) && tracker.fail(SECOND * 22));
        assert_eq!(tracker.failures, 2);
        assert!(tracker.pass());
        assert_eq!(tracker.failures, 0);
    }
}
