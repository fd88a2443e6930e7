//! Continues from the state of another expression, as after a deploy or a rollback.
//!
//! A past due time is owed only if both expressions name it. The cursor never moves back, so no due time is repeated.
//! A run that has already begun is still repeated after an interruption, because its work may be half done.

use std::time::SystemTime;

use super::{
    Machine,
    queue::{MAX_COUNTED, MILLISECOND, MISSED, is_scheduled},
};
use crate::{
    Missed, RunRecord,
    cron::CronSchedule,
    record::from_millis,
    schedule::parse_identity,
    state::{Origin, Pending},
};

const CHANGED: &str = "the schedule was changed";

impl Machine<'_> {
    /// Handles the due times that the schedule with this identity has left, and moves the cursor past them.
    pub(super) fn take_over_from(&mut self, identity: &str) {
        let cursor = from_millis(self.progress.cursor);
        let Some(former) = parse_identity(identity) else {
            // A new job has no stored expression either.
            self.skip_pending(is_scheduled, CHANGED);
            self.set_cursor(cursor.max(self.now.wall));
            return;
        };

        let cron = &self.schedule.cron;
        let is_dropped = |pending: &Pending| is_scheduled(pending) && !cron.names(pending.run.due);
        self.skip_pending(is_dropped, CHANGED);

        // A due time whose jitter has not passed stays ahead of the cursor, so that it does not start early.
        let until = self.due_until();
        let handled = former.handled_until(cursor, self.progress.utc_offset);
        self.queue_owed(&common_due_times(cron, &former, handled, until));
        self.set_cursor(cursor.max(until));
    }

    /// Queues the sorted due times `owed`, except those that the policy for missed runs skips.
    fn queue_owed(&mut self, owed: &[SystemTime]) {
        let limit = self.missed_until();
        let missed = owed.partition_point(|due| *due <= limit);
        let skipped = match self.schedule.missed {
            Missed::RunOnce => missed.saturating_sub(1),
            Missed::Skip => missed,
        };
        let (to_skip, to_queue) = owed.split_at(skipped);

        let reason = format!("{MISSED}: {}", self.cause_of_delay(limit));
        if missed > 0 {
            self.skip_pending(|it| is_scheduled(it) && it.run.due <= limit, &reason);
        }
        if let Some((first, later)) = to_skip.split_first() {
            let count = to_skip.len() as u64;
            let last_due = later.last().copied();
            self.skip(RunRecord { count, last_due, ..RunRecord::new(*first) }, &reason);
        }

        for due in to_queue {
            self.enqueue(RunRecord::new(*due), Origin::Due);
        }
    }
}

/// Returns the sorted times after `after` and up to `until` that both schedules name.
///
/// The search is bounded, because frequent schedules may never meet. It runs backwards, so that it finds the times that can still run.
fn common_due_times(
    first: &CronSchedule,
    second: &CronSchedule,
    after: SystemTime,
    until: SystemTime,
) -> Vec<SystemTime> {
    let mut common = Vec::new();
    let mut latest = until;

    for _ in 0..MAX_COUNTED {
        let Some((of_first, of_second)) = first.before(latest).zip(second.before(latest)) else {
            break;
        };
        latest = of_first.min(of_second);
        if latest <= after {
            break;
        }

        if of_first == of_second {
            common.push(latest);
            latest -= MILLISECOND;
        }
    }

    common.reverse();
    common
}
