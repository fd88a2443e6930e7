//! Failure counters that determine a child's backoff and quarantine (R11).

use std::collections::VecDeque;

use crate::{
    membership::Backoff,
    mutant::is_mutated,
    node::{
        ExitReason, LastFailure, RestartPolicy,
        wire::{REPEATED_FAILURE, Report},
    },
    time::{Timestamp, WallTime},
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
    /// The latest failure that users see. It may be one that a run has reported without ending.
    latest: Option<LastFailure>,
    /// When the current series of failures began.
    since: Option<Timestamp>,
    /// The number of failures in the series, however far apart they were. A group needs no count above `REPEATED_FAILURE`.
    successive: u32,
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
                latest: None,
                since: None,
                successive: 0,
                fails_long: false,
                is_refused: false,
            })
        })
    }

    /// Copies the failure counters from the previous holder's report.
    pub(super) fn inherit(&mut self, report: &Report, policy: &RestartPolicy, now: Timestamp) {
        let has_failed = report.restarts > 0 || report.failures > 0;
        if self.0.is_none() && !has_failed && report.last_failure().is_none() {
            return;
        }

        let counted = self.counted(policy);
        // A child that returns without having failed elsewhere continues its series here.
        let is_unchanged = counted.restarts == report.restarts;
        let own_series =
            counted.since.filter(|_| is_unchanged && !is_mutated("return begins a new series"));

        counted.restarts = report.restarts;
        counted.latest = report.last_failure().cloned();
        counted.recent = (0..report.failures.min(1_000)).map(|_| now).collect();
        counted.since = (report.failures > 0).then(|| own_series.unwrap_or(now));
        counted.successive = report.successive_failures().min(REPEATED_FAILURE);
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
        counted.is_refused = false;

        counted.successive = (counted.successive + 1).min(REPEATED_FAILURE);
        let since = *counted.since.get_or_insert(now);
        counted.fails_long |= policy.patience.is_some_and(|patience| now.since(since) >= patience);

        if matches!(reason, ExitReason::Unstartable(_)) {
            self.attribute_to_member(reason);
        }

        self.is_excessive(policy)
    }

    /// Sets the failure that users see.
    pub(super) fn set_latest(
        &mut self,
        policy: &RestartPolicy,
        at: WallTime,
        reason: &ExitReason,
        is_customers: bool,
    ) {
        self.counted(policy).latest =
            Some(LastFailure { reason: reason.to_string(), at_ms: at.as_millis(), is_customers });
    }

    pub(super) fn latest(&self) -> Option<&LastFailure> {
        self.0.as_ref()?.latest.as_ref()
    }

    /// Returns whether the child has attributed its latest failure to its customer.
    pub(in crate::node) fn is_customers(&self) -> bool {
        self.latest().is_some_and(|latest| latest.is_customers)
    }

    /// Resets the time towards quarantine, but not the backoff.
    pub(super) fn postpone_quarantine(&mut self) {
        let Some(counted) = &mut self.0 else { return };
        counted.since = None;
        counted.fails_long = false;
    }

    /// Marks the failures as specific to this member, so that the next holder does not inherit them.
    ///
    /// A start timeout stays in the series. A child that hangs everywhere would otherwise hold up its group again on each member (R30).
    pub(super) fn attribute_to_member(&mut self, reason: &ExitReason) {
        let Some(counted) = &mut self.0 else { return };
        counted.is_refused = true;

        if !matches!(reason, ExitReason::StartTimeout) {
            counted.successive = 0;
        }
    }

    /// Forgets the start timeouts that were attributed to other members, because the child is ready here.
    pub(super) fn on_ready(&mut self) {
        if self.is_clear() {
            self.end_series();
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
        self.0.as_ref().map_or_default(|counted| counted.last.clone())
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

    /// Returns the number of successive failures to publish, or 0 if the published count covers them.
    ///
    /// That count omits failures that are older than the window or attributed to a member. The child's group must still stop
    /// waiting for it (R30).
    pub(super) fn published_series(&self) -> u32 {
        let successive = self.0.as_ref().map_or(0, |counted| counted.successive);
        if successive > self.published_count() { successive } else { 0 }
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
        counted.successive = 0;
        counted.fails_long = false;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{
        id::BootId,
        node::wire::{More, ReportPhase},
        record::Version,
    };

    #[test]
    fn slow_failures_form_a_series_without_exceeding_an_intensity() {
        let strictest = RestartPolicy::counting(1, Duration::from_secs(5));
        for policy in [RestartPolicy::default(), strictest] {
            let mut failures = Failures::default();
            let fail_at = |failures: &mut Failures, windows: u32| {
                let now = Timestamp::ZERO + policy.window * windows;
                let is_quarantined = failures.record(&policy, now, &ExitReason::Normal);
                assert!(!is_quarantined);
                failures.published_series() == REPEATED_FAILURE
            };

            assert!(!fail_at(&mut failures, 2));
            assert!(fail_at(&mut failures, 4));

            failures.end_series();
            assert!(!fail_at(&mut failures, 6));
        }
    }

    /// Fails once on a member that rejects the child, and returns what the next member inherits.
    fn fail_and_move(mut failures: Failures, reason: &ExitReason) -> Failures {
        let policy = RestartPolicy::default();
        failures.record(&policy, Timestamp::ZERO, reason);
        failures.attribute_to_member(reason);

        let mut inherited = Failures::default();
        inherited.inherit(&release_of(&failures), &policy, Timestamp::ZERO);
        inherited
    }

    fn release_of(failures: &Failures) -> Report {
        let more = More { successive_failures: failures.published_series(), ..More::default() };
        let release = Report {
            version: Version::of(7, BootId::from_random(1), Some(b"x")),
            phase: ReportPhase::Stopping,
            restarts: failures.restarts(),
            failures: failures.published_count(),
            token: None,
            endpoint: None,
            more: Some(Box::new(more)),
        };

        Report::unpack(&release.pack().unwrap()).unwrap()
    }

    #[test]
    fn returning_child_continues_its_series_unless_it_has_failed_elsewhere() {
        let policy = RestartPolicy::default();
        let later = Timestamp::ZERO + policy.window / 2;
        let mut here = Failures::default();
        here.record(&policy, Timestamp::ZERO, &ExitReason::Normal);

        let mut elsewhere = Failures::default();
        elsewhere.inherit(&release_of(&here), &policy, later);
        here.inherit(&release_of(&elsewhere), &policy, later);
        assert_eq!(here.since(), Some(Timestamp::ZERO));

        elsewhere.record(&policy, later, &ExitReason::Normal);
        here.inherit(&release_of(&elsewhere), &policy, later);
        assert_eq!(here.since(), Some(later));
    }

    #[test]
    fn start_timeouts_on_rejecting_members_form_a_series_until_the_child_is_ready() {
        let once = fail_and_move(Failures::default(), &ExitReason::StartTimeout);
        assert_eq!(once.published_series(), 1);

        let mut twice = fail_and_move(once, &ExitReason::StartTimeout);
        assert_eq!((twice.published_series(), twice.published_count()), (REPEATED_FAILURE, 0));

        twice.on_ready();
        assert_eq!(twice.published_series(), 0);
    }

    #[test]
    fn group_waits_for_a_child_that_returns_after_errors_on_rejecting_members() {
        for reason in
            [ExitReason::Failed("no".to_owned()), ExitReason::Unstartable("no".to_owned())]
        {
            let once = fail_and_move(Failures::default(), &reason);
            assert_eq!(fail_and_move(once, &reason).published_series(), 0);
        }
    }
}
