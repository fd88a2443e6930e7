//! Failures of a child on this member, and when they are too many (R11).

use std::collections::VecDeque;

use crate::{
    membership::Backoff,
    mutant::planted,
    node::{ExitReason, RestartPolicy, wire::Report},
    time::Timestamp,
};

/// As failures of a released child: it has failed for too long wherever it goes.
const FOR_LONG: u32 = u32::MAX;

/// Failures that still count against a child (R11).
#[derive(Debug, Clone)]
pub(in crate::node) struct Failures {
    pub(super) backoff: Backoff,
    recent: VecDeque<Timestamp>,
    pub(in crate::node) restarts: u32,
    /// How it ended last; never empty once it has failed.
    pub(super) last: String,
    /// Since when it fails, never healthy in between.
    since: Option<Timestamp>,
    /// Whether that is too long: it is quarantined after each failure until it is healthy.
    fails_long: bool,
    /// Whether it failed last because this member cannot run it, which says nothing of others.
    is_refused: bool,
}

impl Failures {
    pub(super) const fn new(policy: &RestartPolicy) -> Self {
        Self {
            backoff: Backoff::new(policy.first_delay, policy.longest_delay),
            recent: VecDeque::new(),
            restarts: 0,
            last: String::new(),
            since: None,
            fails_long: false,
            is_refused: false,
        }
    }

    /// Takes over the counters that came with a released child.
    pub(super) fn inherit(&mut self, report: &Report, policy: &RestartPolicy, now: Timestamp) {
        self.restarts = report.restarts;
        self.recent = (0..report.failures.min(1_000)).map(|_| now).collect();
        self.since = (report.failures > 0).then_some(now);
        self.fails_long = report.failures == FOR_LONG && policy.patience.is_some();
        self.is_refused = false;
        self.last = report
            .failure()
            .cloned()
            .unwrap_or_else(|| "it failed on the member that ran it before".to_owned());
    }

    /// Counts a failure; answers whether the child has had too many.
    pub(super) fn record(
        &mut self,
        policy: &RestartPolicy,
        now: Timestamp,
        reason: &ExitReason,
    ) -> bool {
        self.recent.retain(|at| now.since(*at) < policy.window);
        self.recent.push_back(now);
        self.last = reason.to_string();
        self.is_refused = matches!(reason, ExitReason::Unstartable(_));
        let since = *self.since.get_or_insert(now);
        self.fails_long |= policy.patience.is_some_and(|patience| now.since(since) >= patience);
        self.is_excessive(policy)
    }

    pub(in crate::node) fn is_excessive(&self, policy: &RestartPolicy) -> bool {
        let are_many = policy.intensity.is_some_and(|most| self.count() > most);
        (are_many || self.fails_long) && !planted("nothing is quarantined")
    }

    fn count(&self) -> u32 {
        u32::try_from(self.recent.len()).unwrap_or(u32::MAX)
    }

    /// What of it bears on the child wherever it goes.
    pub(super) fn told(&self) -> u32 {
        match (self.is_refused, self.fails_long) {
            (true, _) => 0,
            (false, true) => FOR_LONG,
            (false, false) => self.count(),
        }
    }

    pub(in crate::node) fn is_clear(&self) -> bool {
        self.recent.is_empty() && self.backoff.tries() == 0
    }

    /// Forgets after a stretch of health.
    pub(in crate::node) fn clear(&mut self) {
        self.recent.clear();
        self.backoff.reset();
        self.since = None;
        self.fails_long = false;
    }
}
