//! Delays the exit notices of runs that were dropped with the application's runtime (R23).
//!
//! When `main` returns, tokio drops its tasks in any order, and one of them may have the last handle. If the node learned of an
//! exit before the shutdown, it would count a failure, and the child's next member would inherit that count.

use std::{mem, time::Duration};

use futures_util::FutureExt;
use pogo_core::{node::ExitReason, time::Timestamp};
use tokio::runtime::Handle;

use super::run_table::RunTable;
use crate::messages::notice::Notice;

/// How long the notices wait for a shutdown. After that, the runs count as failed.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct DroppedRuns {
    notices: Vec<Notice>,
    due: Option<Timestamp>,
    is_shutting_down: bool,
}

impl DroppedRuns {
    /// Keeps the notice if its run was dropped with the runtime. Returns any other notice.
    pub(super) fn intercept(
        &mut self,
        now: Timestamp,
        notice: Notice,
        runs: &RunTable,
    ) -> Option<Notice> {
        let Notice::Exited(id, end) = &notice else { return Some(notice) };
        let is_dropped = end.reason == ExitReason::Aborted
            && runs.run(*id).is_some_and(|run| run.control().stop.is_none())
            && has_shut_down(runs.runtime());
        if self.is_shutting_down || !is_dropped {
            return Some(notice);
        }

        self.notices.push(notice);
        self.due.get_or_insert(now + SHUTDOWN_TIMEOUT);
        None
    }

    /// Makes all notices due, and delays no further one.
    pub(super) fn on_shutdown(&mut self, now: Timestamp) {
        self.is_shutting_down = true;
        self.due = self.due.and(Some(now));
    }

    pub(super) const fn next_timer(&self) -> Option<Timestamp> {
        self.due
    }

    /// Returns the notices that have waited long enough.
    pub(super) fn take_due(&mut self, now: Timestamp) -> Vec<Notice> {
        match self.due.take_if(|due| *due <= now) {
            Some(_) => mem::take(&mut self.notices),
            None => Vec::new(),
        }
    }
}

/// A runtime cancels each new task immediately from the moment that it begins to drop the existing ones.
fn has_shut_down(runtime: &Handle) -> bool {
    runtime.spawn(async {}).now_or_never().is_some_and(|outcome| outcome.is_err())
}
