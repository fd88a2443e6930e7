//! Decides whether a run loses so many calls, to refusals and timeouts, that it is unhealthy (R37).
//!
//! The first loss begins a series of periods, and the first period with few losses ends it. A run without losses therefore
//! needs no timer.

use std::time::Duration;

use tokio::time::Instant;

/// The length of one period.
pub(super) const PERIOD: Duration = Duration::from_secs(5);
/// Losses are sustained after this many bad periods in a row.
const SUSTAINED_PERIODS: u32 = 2;
/// A period is bad if it has several losses, and at least one for this many requests.
const REQUESTS_PER_LOSS: u64 = 20;
/// A remote caller's cancellation can arrive a little before the deadline that this member has computed.
const DEADLINE_TOLERANCE: Duration = Duration::from_millis(50);

/// Returns whether a caller that stops waiting at `now` has timed out, rather than cancelled its call.
pub(super) fn is_timeout(now: Instant, deadline: Instant) -> bool {
    deadline <= now + DEADLINE_TOLERANCE
}

#[derive(Debug, Default)]
pub(super) struct Losses {
    /// The number of requests that were queued before the current period, or `None` outside a series.
    received_before: Option<u64>,
    lost: u64,
    bad_periods: u32,
}

impl Losses {
    pub(super) const fn are_sustained(&self) -> bool {
        self.bad_periods >= SUSTAINED_PERIODS
    }

    pub(super) const fn is_in_series(&self) -> bool {
        self.received_before.is_some()
    }

    /// Counts lost calls. `received` is the number of requests queued so far. Returns whether a series begins.
    pub(super) fn record(&mut self, lost: usize, received: u64) -> bool {
        let begins_series = !self.is_in_series();
        if begins_series {
            self.received_before = Some(received);
        }
        self.lost += lost as u64;
        begins_series
    }

    /// Ends a period, and begins another if it was bad.
    pub(super) fn end_period(&mut self, received: u64) {
        let requests = received - self.received_before.unwrap_or(received);
        let is_bad = self.lost > 1 && self.lost * REQUESTS_PER_LOSS >= requests;
        *self = if is_bad {
            let bad_periods = self.bad_periods.saturating_add(1);
            Self { received_before: Some(received), lost: 0, bad_periods }
        } else {
            Self::default()
        };
    }
}
