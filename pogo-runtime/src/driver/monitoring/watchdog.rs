//! Detects that the children's runtime is blocked, and finds the children that block it (R24).
//!
//! The driver spawns an empty task on that runtime, and checks from its own thread whether the task has run. Other members
//! learn of a blocked runtime through a signal, because the member's own HTTP API is usually blocked too.

use std::{sync::Arc, time::Duration};

use pogo_core::{
    id::{MemberName, RunId},
    node::{Input, Inspect},
    time::Timestamp,
};
use tokio::task::JoinHandle;

use crate::{
    LOG, child::run::Run, driver::run_table::RunTable, operations::member_report::MemberReport,
};

pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The runtime is blocked if the probe has not run at this many checks. They are counted instead of the time, because a
/// suspended process stops both threads.
pub(crate) const MISSED_CHECKS: u32 = 5;

#[derive(Debug, Default)]
pub(crate) struct Watchdog {
    next_check: Timestamp,
    probe: Option<JoinHandle<()>>,
    /// The number of checks at which the probe had not run.
    missed: u32,
    /// The runs that were being polled at the last of those checks.
    suspects: Vec<RunId>,
    /// The runs that have been marked as unhealthy.
    culprits: Vec<Arc<Run>>,
}

impl Watchdog {
    /// Returns when to call [`check`](Self::check). A member without runs is not watched.
    pub(crate) fn next_check(&self, runs: &RunTable) -> Option<Timestamp> {
        (self.probe.is_some() || !runs.is_empty()).then_some(self.next_check)
    }

    /// Checks the runtime if that is due. Returns the node's input if it has become blocked, or has recovered.
    pub(crate) fn check(
        &mut self,
        now: Timestamp,
        me: &MemberName,
        runs: &RunTable,
    ) -> Option<Input> {
        self.next_check(runs).filter(|due| *due <= now)?;
        self.next_check = now + CHECK_INTERVAL;

        let was_blocked = self.is_blocked();
        if self.probe.as_ref().is_none_or(JoinHandle::is_finished) {
            self.begin_probe(runs);
        } else {
            self.on_missed(runs);
        }

        if self.is_blocked() == was_blocked {
            return None;
        }

        self.log_change(me);
        let signal = MemberReport::Blocked.encode(me)?;
        Some(Input::Signal { signal, is_raised: self.is_blocked() })
    }

    const fn is_blocked(&self) -> bool {
        self.missed >= MISSED_CHECKS
    }

    fn begin_probe(&mut self, runs: &RunTable) {
        self.probe = (!runs.is_empty()).then(|| runs.runtime().spawn(async {}));
        self.missed = 0;
        self.suspects.clear();

        for run in self.culprits.drain(..) {
            run.report_blocking(false);
        }
    }

    fn on_missed(&mut self, runs: &RunTable) {
        self.missed = self.missed.saturating_add(1);
        let polled: Vec<_> = runs.being_polled().collect();

        if self.is_blocked() {
            // A runtime that is only far behind polls other children at each check.
            for run in polled.iter().filter(|run| self.suspects.contains(&run.start.run)) {
                if !self.culprits.iter().any(|known| Arc::ptr_eq(known, run)) {
                    run.report_blocking(true);
                    self.culprits.push(Arc::clone(run));
                }
            }
        }

        self.suspects = polled.iter().map(|run| run.start.run).collect();
    }

    fn log_change(&self, me: &MemberName) {
        if !self.is_blocked() {
            return tracing::info!(target: LOG, member = %me, "the children's runtime is no longer blocked");
        }

        let children: Vec<_> = self.culprits.iter().map(|run| run.start.child.as_str()).collect();
        let cause = if children.is_empty() {
            "no child is executing, so look for blocking code in the rest of the application"
                .to_owned()
        } else {
            format!("these children do not yield: {}", children.join(", "))
        };

        tracing::warn!(
            target: LOG,
            member = %me,
            "the children's runtime has been blocked for {:?}; {cause}",
            CHECK_INTERVAL * MISSED_CHECKS
        );
    }
}

/// Returns those of the `members` whose runtime is blocked.
pub(super) fn blocked<'a>(
    members: impl Iterator<Item = &'a MemberName>,
    node: Inspect<'_>,
) -> Vec<MemberName> {
    let signals = node.signals();
    let is_blocked =
        |name: &&MemberName| MemberReport::about(name, &signals).contains(&MemberReport::Blocked);
    members.filter(is_blocked).cloned().collect()
}
