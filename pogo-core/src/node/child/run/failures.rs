//! Failure counters that determine a child's backoff and quarantine (R11).

use std::collections::VecDeque;

use crate::{
    membership::Backoff,
    mutant::is_mutated,
    node::{ExitReason, RestartPolicy, wire::Report},
    time::Timestamp,
};

/// Sentinel failure count in a report: the child has failed for so long that it stays quarantined
/// after a move.
const PERSISTENT_FAILURE: u32 = u32::MAX;

/// A child's recent failures. Allocated on the first failure.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Failures(Option<Box<Counted>>);

#[derive(Debug, Clone)]
struct Counted {
    backoff: Backoff,
    /// The end of the latest backoff on this member. It outlasts a release, because the child may return.
    backoff_end: Option<Timestamp>,
    recent: VecDeque<Timestamp>,
    restarts: u32,
    /// The reason for the latest failure. Never empty after a failure.
    last: String,
    /// When the current series of failures began.
    since: Option<Timestamp>,
    /// Whether the series has more than one failure, however far apart they were.
    has_repeated: bool,
    /// Whether the series has lasted too long. Each further failure then leads to quarantine.
    fails_long: bool,
    /// Whether the latest failure was specific to this member, which cannot start the child at all.
    is_refused: bool,
}

impl Counted {
    fn count(&self) -> u32 {
        u32::try_from(self.recent.len()).unwrap_or(u32::MAX)
    }
}

impl Failures {
    fn counted(&mut self, policy: &RestartPolicy) -> &mut Counted {
        self.0.get_or_insert_with(|| {
            Box::new(Counted {
                backoff: Backoff::new(policy.first_delay, policy.longest_delay),
                backoff_end: None,
                recent: VecDeque::new(),
                restarts: 0,
                last: String::new(),
                since: None,
                has_repeated: false,
                fails_long: false,
                is_refused: false,
            })
        })
    }

    /// Copies the failure counters from the previous holder's report.
    pub(super) fn inherit(&mut self, report: &Report, policy: &RestartPolicy, now: Timestamp) {
        if self.0.is_none() && report.restarts == 0 && report.failures == 0 {
            return;
        }

        let counted = self.counted(policy);
        counted.restarts = report.restarts;
        counted.recent = (0..report.failures.min(1_000)).map(|_| now).collect();
        counted.since = (report.failures > 0).then_some(now);
        counted.has_repeated = report.has_failed_repeatedly();
        counted.fails_long = report.failures == PERSISTENT_FAILURE && policy.patience.is_some();
        counted.is_refused = false;
        counted.last = report
            .failure()
            .cloned()
            .unwrap_or_else(|| "it failed on the member that ran it before".to_owned());
    }

    /// Counts a failure and its restart. Returns whether the child must be quarantined.
    pub(super) fn record(
        &mut self,
        policy: &RestartPolicy,
        now: Timestamp,
        reason: &ExitReason,
    ) -> bool {
        let counted = self.counted(policy);
        if is_mutated("back-off starts over") {
            counted.backoff.reset();
        }

        counted.restarts = counted.restarts.saturating_add(1);
        counted.recent.retain(|at| now.since(*at) < policy.window);
        counted.recent.push_back(now);
        counted.last = reason.to_string();
        counted.is_refused = matches!(reason, ExitReason::Unstartable(_));

        counted.has_repeated = counted.since.is_some();
        let since = *counted.since.get_or_insert(now);
        counted.fails_long |= policy.patience.is_some_and(|patience| now.since(since) >= patience);

        self.is_excessive(policy)
    }

    /// Marks the failures as specific to this member, so that the next holder does not inherit them.
    pub(super) fn attribute_to_member(&mut self) {
        if let Some(counted) = &mut self.0 {
            counted.is_refused = true;
        }
    }

    /// Sets the reason for a quarantine that no local failure caused.
    pub(super) fn blame(&mut self, policy: &RestartPolicy, why: String) {
        self.counted(policy).last = why;
    }

    /// Begins the backoff before the next attempt, and returns its end.
    pub(super) fn back_off(
        &mut self,
        policy: &RestartPolicy,
        now: Timestamp,
        random: u64,
    ) -> Timestamp {
        let counted = self.counted(policy);
        let end = now + counted.backoff.next_delay(random);
        counted.backoff_end = Some(end);
        end
    }

    pub(super) fn backoff_end(&self) -> Option<Timestamp> {
        self.0.as_ref()?.backoff_end
    }

    pub(in crate::node) fn restarts(&self) -> u32 {
        self.0.as_ref().map_or(0, |counted| counted.restarts)
    }

    /// Returns when the current series of failures began, or when this member inherited it.
    pub(in crate::node) fn since(&self) -> Option<Timestamp> {
        self.0.as_ref()?.since
    }

    /// Returns the reason for the latest failure.
    pub(in crate::node) fn last(&self) -> String {
        self.0.as_ref().map(|counted| counted.last.clone()).unwrap_or_default()
    }

    pub(in crate::node) fn is_excessive(&self, policy: &RestartPolicy) -> bool {
        let Some(counted) = &self.0 else { return false };
        let are_many = policy.intensity.is_some_and(|most| counted.count() > most);
        (are_many || counted.fails_long) && !is_mutated("nothing is quarantined")
    }

    /// Returns the failure count to publish, which the next holder inherits.
    pub(super) fn published_count(&self) -> u32 {
        match self.0.as_deref() {
            None | Some(Counted { is_refused: true, .. }) => 0,
            Some(Counted { fails_long: true, .. }) => PERSISTENT_FAILURE,
            Some(counted) => counted.count(),
        }
    }

    /// Returns whether the series has an earlier failure that the published count omits.
    ///
    /// That happens if a start hangs for longer than the window. The child's group must still stop waiting for it (R30).
    pub(super) fn has_expired_failure(&self) -> bool {
        self.published_count() == 1 && self.0.as_ref().is_some_and(|counted| counted.has_repeated)
    }

    pub(in crate::node) fn is_clear(&self) -> bool {
        self.0
            .as_ref()
            .is_none_or(|counted| counted.recent.is_empty() && counted.backoff.tries() == 0)
    }

    /// Resets the failure history after a healthy period.
    pub(super) fn clear(&mut self) {
        self.end_series();
        if let Some(counted) = &mut self.0 {
            counted.recent.clear();
        }
    }

    /// Resets the backoff and the time towards quarantine. The failures still count towards a restart intensity.
    pub(super) fn end_series(&mut self) {
        let Some(counted) = &mut self.0 else { return };
        counted.backoff.reset();
        counted.since = None;
        counted.has_repeated = false;
        counted.fails_long = false;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn slow_failures_form_a_series_without_exceeding_an_intensity() {
        let strictest = RestartPolicy::counting(1, Duration::from_secs(5));
        for policy in [RestartPolicy::default(), strictest] {
            let mut failures = Failures::default();
            let fail_at = |failures: &mut Failures, windows: u32| {
                let now = Timestamp::ZERO + policy.window * windows;
                let is_quarantined = failures.record(&policy, now, &ExitReason::Normal);
                assert!(!is_quarantined);
                failures.has_expired_failure()
            };

            assert!(!fail_at(&mut failures, 2));
            assert!(fail_at(&mut failures, 4));

            failures.end_series();
            assert!(!fail_at(&mut failures, 6));
        }
    }
}
