//! Leaves new runs to the successor while the member shuts down, because that member would soon interrupt them.

use std::time::Duration;

use super::{Machine, queue::LATE};
use crate::{Missed, record::from_millis};

/// The time that a deferred run needs to start. It covers the timer and one checkpoint.
const START_TIME: Duration = Duration::from_secs(3);

impl Machine<'_> {
    /// Begins no further run, unless waiting for the successor would make the schedule miss one.
    pub(crate) fn defer_runs(&mut self) {
        self.is_deferring = true;
        self.unprepare();
    }

    /// Returns whether a due run should start on this member.
    pub(crate) fn wants_to_start(&self) -> bool {
        self.is_waiting() && !self.is_deferring
    }

    /// Starts runs again if one is about to be missed. An interrupted run is repeated, whereas a missed one is lost.
    pub(super) fn end_deferral_if_late(&mut self) {
        let limit = self.now.wall + START_TIME - LATE;
        let is_replaced = self.next_due.is_some_and(|due| due + self.schedule.offset <= limit);
        let expires =
            self.schedule.missed == Missed::Skip && from_millis(self.progress.ready_since) <= limit;

        if self.is_waiting() && (is_replaced || expires) {
            self.is_deferring = false;
        }
    }
}
