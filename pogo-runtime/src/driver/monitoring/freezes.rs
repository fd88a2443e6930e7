//! Detects that this process has not run for a while, so that its log does not blame the backend for the consequences.

use std::time::Duration;

use pogo_core::{id::MemberName, time::Timestamp};

use crate::LOG;

/// A timer that fires this late reveals a freeze.
const SHORTEST_FREEZE: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(crate) struct Freezes {
    /// The latest time at which the driver should run again.
    due: Option<Timestamp>,
}

impl Freezes {
    /// Notes that the driver waits for at most until `due`, which may have passed.
    pub(crate) fn on_wait(&mut self, now: Timestamp, due: Option<Timestamp>) {
        self.due = due.map(|due| due.max(now));
    }

    /// Logs a warning if the wait has ended much too late.
    pub(crate) fn on_wake(&mut self, now: Timestamp, me: &MemberName) {
        let Some(due) = self.due.take() else { return };

        let delay = now.since(due);
        if delay >= SHORTEST_FREEZE {
            tracing::warn!(
                target: LOG,
                member = %me,
                "this process was frozen or overloaded for at least {} s; \
                 timeouts and a lost lease or quorum that follow are no fault of the backend",
                delay.as_secs()
            );
        }
    }
}
