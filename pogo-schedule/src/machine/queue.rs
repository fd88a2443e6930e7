//! Decides for each due time and trigger whether it is queued or skipped.

use std::time::{Duration, SystemTime};

use super::{DELAY, Machine, StopCause};
use crate::{
    Missed, Outcome, Overlap, RunRecord,
    record::{from_millis, to_millis, trigger_id},
    state::{Origin, Pending},
};

/// A run that could not start for longer than this is missed. It covers a normal failover, and the
/// usual difference between the clocks of members.
pub(super) const LATE: Duration = Duration::from_secs(10);
pub(super) const MILLISECOND: Duration = Duration::from_millis(1);
/// The maximum number of waiting runs. Only a store that is slower than the schedule reaches it.
const MAX_QUEUED: usize = 20;
/// The maximum number of due times that are counted in one gap, because each has to be computed.
pub(super) const MAX_COUNTED: usize = 10_000;
/// The number of withdrawn triggers that are remembered. A successor may still see them as raised.
const REMEMBERED_TRIGGERS: usize = 16;

/// The reason of every missed run begins with this word.
pub(super) const MISSED: &str = "missed";
pub(super) const STORE_UNAVAILABLE: &str = "the backend is not storing checkpoints";
const STILL_RUNNING: &str = "the previous run is still active";
const ALREADY_STARTED: &str = "the clock was set back, and this due time has already run";

impl Machine<'_> {
    pub(super) fn update_queue(&mut self) {
        let now = self.now.wall;
        if from_millis(self.progress.cursor) > now + LATE {
            self.skip_pending(|it| is_scheduled(it) && it.run.due > now, "the clock was set back");
            self.set_cursor(now);
            self.resumed_at = self.resumed_at.min(now);
            self.is_dirty = true;
        }
        if self.progress.active.as_ref().is_some_and(|pending| self.time_until(pending).is_some()) {
            self.unprepare();
        }
        self.postpone_early_repeats();
        if self.execution.is_some() {
            self.apply_overlap_policy();
        } else if self.apply_missed_policy() || !self.is_waiting() {
            // Due times behind a blocked run stay out of the queue, so that they can become missed.
            self.queue_due_times();
        }
        self.mark_delays();
    }

    /// Returns how long a queued run must still wait for its due time.
    ///
    /// A run is queued when it is due. However, the clock can then be set back, or a successor's clock can be behind.
    pub(super) fn time_until(&self, pending: &Pending) -> Option<Duration> {
        let time = pending.run.due.duration_since(self.now.wall).ok()?;

        let waits = is_scheduled(pending) || repeats_first_attempt(pending);
        (waits && !time.is_zero()).then_some(time)
    }

    /// Returns whether the first run of the queue may start.
    pub(super) fn has_due_run(&self) -> bool {
        self.progress.queue.front().is_some_and(|pending| self.time_until(pending).is_none())
    }

    pub(super) fn set_cursor(&mut self, time: SystemTime) {
        self.progress.cursor = to_millis(time);
        self.progress.utc_offset = self.schedule.cron.utc_offset(time);
        self.next_due = self.schedule.cron.after(time);
    }

    /// Continues from the stored cursor, which a release with other rules for the time zone may have written.
    pub(super) fn restore_cursor(&mut self) {
        let cron = &self.schedule.cron;
        let cursor = from_millis(self.progress.cursor);
        let utc_offset = self.progress.utc_offset.or_else(|| cron.utc_offset(cursor));

        self.progress.utc_offset = utc_offset;
        self.next_due = cron.after(cron.handled_until(cursor, utc_offset));
    }

    pub(super) fn queue_due_times(&mut self) {
        while let Some(due) = self.next_due.filter(|due| *due <= self.due_until()) {
            self.set_cursor(due);
            self.enqueue(RunRecord::new(due), Origin::Due);
        }
    }

    /// Returns the latest due time that counts as missed if it has not started.
    pub(super) fn missed_until(&self) -> SystemTime {
        self.due_until() - LATE - MILLISECOND
    }

    /// Returns whether a due time that was not yet queued has been missed.
    fn apply_missed_policy(&mut self) -> bool {
        let limit = self.missed_until();
        let skips = self.schedule.missed == Missed::Skip;
        let missed = self.next_due.filter(|due| *due <= limit);
        let oldest =
            self.progress.active.iter().chain(&self.progress.queue).find(|it| is_scheduled(it));
        let has_expired =
            skips && from_millis(self.progress.ready_since) <= limit + self.schedule.offset;
        if let Some(oldest) =
            oldest.filter(|it| missed.is_some() || (has_expired && it.run.due <= limit))
        {
            let reason = format!(
                "{MISSED}: {}",
                self.cause_of_delay(self.schedule.planned_start(&oldest.run))
            );
            self.skip_pending(|it| is_scheduled(it) && it.run.due <= limit, &reason);
        }
        let Some(first) = missed else { return false };
        let reason = format!("{MISSED}: {}", self.cause_of_delay(first + self.schedule.offset));
        if skips {
            self.skip_until(limit, &reason);
        } else if let Some(latest) = self.schedule.cron.before(limit) {
            self.skip_until(latest - MILLISECOND, &reason);
        }
        true
    }

    fn apply_overlap_policy(&mut self) {
        let now = self.due_until();
        let Some(first) = self.next_due.filter(|due| *due <= now) else { return };
        self.obstacle = Some(STILL_RUNNING);
        if self.schedule.overlap == Overlap::Skip {
            return self.skip_until(now, STILL_RUNNING);
        }
        let latest = self.schedule.cron.before(now).unwrap_or(first).max(first);
        self.skip_pending(|it| it.origin == Origin::Overlap, STILL_RUNNING);
        self.skip_until(latest - MILLISECOND, STILL_RUNNING);
        self.set_cursor(latest);
        self.enqueue(RunRecord::new(latest), Origin::Overlap);
    }

    /// Handles each of the currently raised triggers once.
    pub(crate) fn trigger(&mut self, raised: &[u64]) {
        for number in raised {
            if self.is_stopping || self.progress.triggers.contains(number) {
                continue;
            }
            self.progress.triggers.push_front(*number);
            self.is_dirty = true;
            let run =
                RunRecord { trigger: Some(trigger_id(*number)), ..RunRecord::new(self.now.wall) };
            if self.schedule.overlap == Overlap::Skip && self.is_active() {
                self.skip(run, STILL_RUNNING);
            } else if self.progress.queue.iter().any(|it| it.origin == Origin::Trigger) {
                self.skip(run, "another triggered run is already waiting");
            } else {
                if self.schedule.overlap == Overlap::Kill {
                    // A run that has not been launched cannot be stopped, and would delay this one.
                    self.skip_pending(|_| true, "replaced by a triggered run");
                }
                self.enqueue(run, Origin::Trigger);
            }
        }
        let mut position = 0;
        self.progress.triggers.retain(|number| {
            position += 1;
            position <= REMEMBERED_TRIGGERS || raised.contains(number)
        });
        self.mark_delays();
    }

    /// Queues a run. That needs no checkpoint, because a successor would find the same due time.
    pub(super) fn enqueue(&mut self, run: RunRecord, origin: Origin) {
        if origin != Origin::Trigger && self.progress.started.contains(run.due) {
            self.obstacle = Some(ALREADY_STARTED);
            return self.skip(run, ALREADY_STARTED);
        }
        if self.progress.queue.len() >= MAX_QUEUED {
            return self.skip(run, "too many runs are waiting");
        }
        if !self.is_waiting() {
            self.progress.ready_since = to_millis(self.now.wall);
        }
        self.progress.queue.push_back(Pending::new(run, origin));
        if self.schedule.overlap == Overlap::Kill {
            self.stop_run(StopCause::Overlap, "stopped because the next run was due");
        }
    }

    pub(super) fn skip(&mut self, run: RunRecord, reason: &str) {
        let reason = Some(reason.to_owned());
        self.record(
            RunRecord { outcome: Outcome::Skipped, reason, delayed: None, ..run },
            Vec::new(),
        );
    }

    /// Skips the due times from the cursor up to and including `time`.
    fn skip_until(&mut self, time: SystemTime, reason: &str) {
        let Some(first) = self.next_due.filter(|due| *due <= time) else { return };
        let cron = &self.schedule.cron;
        let later = cron.all_after(first).take_while(|due| *due <= time).take(MAX_COUNTED - 1);
        let count = 1 + later.count() as u64;
        let last_due = cron.before(time).filter(|last| *last > first);
        self.set_cursor(time);
        self.skip(RunRecord { count, last_due, ..RunRecord::new(first) }, reason);
    }

    /// Skips the selected runs among those that have not been launched.
    pub(super) fn skip_pending(&mut self, is_selected: impl Fn(&Pending) -> bool, reason: &str) {
        if self.progress.active.as_ref().is_some_and(&is_selected) {
            self.unprepare();
        }
        for pending in std::mem::take(&mut self.progress.queue) {
            if is_selected(&pending) {
                self.skip(pending.run, reason);
            } else {
                self.progress.queue.push_back(pending);
            }
        }
    }

    fn mark_delays(&mut self) {
        if let Some(mut prepared) = self.progress.active.take_if(|_| self.execution.is_none()) {
            // Another checkpoint would delay the launch further.
            self.mark_delay(&mut prepared);
            self.progress.active = Some(prepared);
        }
        let mut queue = std::mem::take(&mut self.progress.queue);
        for pending in &mut queue {
            if self.mark_delay(pending) {
                pending.run.reason.clone_from(&pending.run.delayed);
                self.is_dirty |= self.execution.is_some() || !self.is_active();
            }
        }
        self.progress.queue = queue;
    }

    /// Reports a run as delayed, at most once. Returns whether it did.
    fn mark_delay(&mut self, Pending { run, origin, .. }: &mut Pending) -> bool {
        let start = self.schedule.planned_start(run);
        let reason = match origin {
            _ if run.delayed.is_some() => return false,
            Origin::Retry => "an earlier attempt was interrupted",
            Origin::Due | Origin::Overlap | Origin::Trigger if self.execution.is_some() => {
                STILL_RUNNING
            }
            _ if self.now.wall <= start + DELAY => return false,
            Origin::Due | Origin::Overlap | Origin::Trigger => self.cause_of_delay(start),
        };
        run.delayed = Some(reason.to_owned());
        *self.progress.history.totals.entry(Outcome::Delayed).or_default() += 1;
        self.events.push(RunRecord {
            outcome: Outcome::Delayed,
            reason: run.delayed.clone(),
            began: None,
            ..run.clone()
        });
        true
    }

    pub(super) fn cause_of_delay(&self, due: SystemTime) -> &'static str {
        if due <= self.resumed_at {
            "the job was paused, moving or without a member that could run it"
        } else if self.storing_since.is_some() || self.stalled_at >= Some(due) {
            STORE_UNAVAILABLE
        } else {
            "the member was draining, suspended or overloaded, or its clock jumped"
        }
    }
}

/// Returns whether the policy for missed runs applies. Triggered and repeated runs are never missed.
pub(super) const fn is_scheduled(pending: &Pending) -> bool {
    matches!(pending.origin, Origin::Due | Origin::Overlap)
}

/// Returns whether the run repeats the first attempt at a due time. That attempt may never have begun, so this one must not be early.
pub(super) const fn repeats_first_attempt(pending: &Pending) -> bool {
    matches!(pending.origin, Origin::Retry)
        && pending.run.trigger.is_none()
        && pending.failures == 0
}

/// Returns whether the policy for missed runs is the cause of a skipped run.
pub(crate) fn is_missed(run: &RunRecord) -> bool {
    run.reason.as_deref().is_some_and(|reason| reason.starts_with(MISSED))
}
