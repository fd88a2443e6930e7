//! The scheduler's decisions, as a state machine without I/O. Time is an argument.
//!
//! A run is queued (see [`queue`]), then *prepared*, which marks it as active in the state. It is
//! *launched* only when that state is stored, so a successor never starts it again by mistake.

mod attempts;
mod changes;
mod queue;
mod shutdown;
mod status;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

use pogo_core::{id::MemberName, spec::Shutdown};

pub(crate) use self::{queue::is_missed, status::Status};
use crate::{
    Outcome, RunRecord, Schedule, ScheduleState,
    record::{shorten, to_millis},
    state::{LastRun, Origin, Pending, Progress},
};

/// A run that starts later than this is delayed. A checkpoint that takes longer blocks the schedule.
const DELAY: Duration = Duration::from_secs(2);
/// The maximum time between readings of the wall clock, which may be adjusted.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The same, while a run or a checkpoint is waiting.
const WAITING_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The reason for a run that was active when its instance disappeared.
pub(crate) const NO_RESULT: &str =
    "its member failed or aborted the job before a result was stored";

/// A reading of the clocks. Due times use the wall clock, and durations use the monotonic one.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Now {
    pub(crate) wall: SystemTime,
    pub(crate) mono: Duration,
}

/// The way in which the job's future ended.
#[derive(Debug)]
pub(crate) enum End {
    Completed,
    Failed(String),
    /// It has returned a `CustomerError`.
    FailedForCustomer(String),
    Interrupted(String),
    /// It followed a stop request, or was dropped after the grace period.
    Stopped,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StopCause {
    TimeLimit,
    Overlap,
    ChildStop,
}

/// A launched run. Its times are monotonic.
#[derive(Debug, Clone, Copy)]
struct Execution {
    since: Duration,
    stop: Option<(StopCause, Duration)>,
    /// Whether the grace period is over, and only blocking work remains.
    is_cancelled: bool,
}

/// The scheduler of one instance of a child.
#[derive(Debug)]
pub(crate) struct Machine<'a> {
    schedule: &'a Schedule,
    grace: Duration,
    now: Now,
    progress: Progress,
    last: Option<LastRun>,
    /// The first due time after the cursor.
    next_due: Option<SystemTime>,
    execution: Option<Execution>,
    is_stopping: bool,
    /// Whether due runs wait for the successor, because the member shuts down.
    is_deferring: bool,
    /// Whether the state has changed since the last checkpoint was taken.
    is_dirty: bool,
    /// Since when a checkpoint has been waiting for the store.
    storing_since: Option<Duration>,
    /// Why the latest due time could not start, while that reason holds.
    obstacle: Option<&'static str>,
    resumed_at: SystemTime,
    /// The latest time at which the store blocked the schedule.
    stalled_at: Option<SystemTime>,
    /// The changes of runs that have yet to be logged.
    pub(crate) events: Vec<RunRecord>,
}

impl<'a> Machine<'a> {
    /// Continues from the state of the previous instance.
    pub(crate) fn resume(
        schedule: &'a Schedule,
        shutdown: Shutdown,
        state: ScheduleState,
        now: Now,
    ) -> Self {
        let former = (state.schedule != schedule.identity).then(|| state.schedule.clone());
        let mut machine = Self {
            schedule,
            grace: grace_of(shutdown),
            now,
            last: state.last.clone(),
            progress: state.into_progress(),
            next_due: None,
            execution: None,
            is_stopping: false,
            is_deferring: false,
            is_dirty: true,
            storing_since: None,
            obstacle: None,
            resumed_at: now.wall,
            stalled_at: None,
            events: Vec::new(),
        };
        machine.finish(End::Interrupted(NO_RESULT.to_owned()), Vec::new());
        machine.progress.repeats.retain(|it| it.pending.failures < schedule.attempts);
        match former {
            Some(identity) => machine.take_over_from(&identity),
            None => machine.restore_cursor(),
        }
        machine.advance(now);
        machine
    }

    /// Follows the child's grace period, which can change without a restart.
    pub(crate) const fn set_shutdown(&mut self, shutdown: Shutdown) {
        self.grace = grace_of(shutdown);
    }

    /// Sets the time, and handles the due times and deadlines that have passed.
    pub(crate) fn advance(&mut self, now: Now) {
        self.now = now;
        if self.is_stopping {
            return;
        }
        if self.is_stalled() {
            self.stalled_at = Some(now.wall);
        }
        if let (Some(execution), Some(limit)) = (self.execution, self.schedule.time_limit)
            && now.mono >= execution.since.saturating_add(limit)
        {
            self.stop_run(StopCause::TimeLimit, &status::time_limit_reason(limit));
        }
        self.update_queue();
        self.queue_repeat();
        self.end_deferral_if_late();
    }

    /// Returns the latest due time whose jitter has passed.
    fn due_until(&self) -> SystemTime {
        self.now.wall - self.schedule.offset
    }

    /// Returns the time after which [`advance`](Self::advance) must be called again.
    pub(crate) fn timeout(&self) -> Duration {
        let is_waiting = self.is_waiting() || !self.is_stored();
        let interval = if is_waiting { WAITING_CHECK_INTERVAL } else { CLOCK_CHECK_INTERVAL };
        let due = self.next_due.and_then(|due| due.duration_since(self.due_until()).ok());
        let queued = self.progress.queue.front().and_then(|pending| self.time_until(pending));
        let repeat =
            self.next_repeat().map(|at| at.duration_since(self.now.wall).unwrap_or_default());
        let deadline = self.execution.and_then(|it| match it.stop {
            Some(_) if it.is_cancelled => None,
            Some((_, since)) => since.checked_add(self.grace),
            None => it.since.checked_add(self.schedule.time_limit?),
        });
        let deadline = deadline.map(|at| at.saturating_sub(self.now.mono));
        due.filter(|it| !it.is_zero())
            .into_iter()
            .chain(queued)
            .chain(deadline)
            .chain(repeat)
            .fold(interval, Duration::min)
    }

    pub(crate) fn state(&self) -> ScheduleState {
        ScheduleState::new(&self.schedule.identity, &self.progress, self.last.clone())
    }

    /// Returns the state to store, if it has changed and no checkpoint is in flight.
    pub(crate) fn take_checkpoint(&mut self) -> Option<ScheduleState> {
        (self.storing_since.is_none() && std::mem::take(&mut self.is_dirty)).then(|| {
            self.storing_since = Some(self.now.mono);
            self.state()
        })
    }

    pub(crate) const fn checkpoint_stored(&mut self) {
        self.storing_since = None;
    }

    pub(crate) const fn is_stored(&self) -> bool {
        !self.is_dirty && self.storing_since.is_none()
    }

    fn is_stalled(&self) -> bool {
        self.storing_since.is_some_and(|since| self.now.mono >= since + DELAY)
    }

    /// Returns whether a run is prepared or launched.
    pub(crate) const fn is_active(&self) -> bool {
        self.progress.active.is_some()
    }

    /// Returns whether a run is due and no other run is in its way.
    pub(crate) fn is_waiting(&self) -> bool {
        self.execution.is_none() && (self.is_active() || self.has_due_run())
    }

    /// Marks the next queued run as active.
    pub(crate) fn prepare(&mut self, member: &MemberName) {
        if self.is_stopping || self.is_active() || !self.wants_to_start() {
            return;
        }
        let Some(mut next) = self.progress.queue.pop_front() else { return };
        if next.run.trigger.is_none() {
            self.progress.started.insert(next.run.due, &self.schedule.cron);
        }
        next.run = RunRecord {
            outcome: Outcome::Running,
            reason: None,
            began: Some(self.now.wall),
            member: Some(member.clone()),
            ..next.run
        };
        self.progress.active = Some(next);
        self.is_dirty = true;
    }

    /// Returns a prepared run to the queue, unless it has been launched.
    fn unprepare(&mut self) {
        if let Some(mut next) = self.progress.active.take_if(|_| self.execution.is_none()) {
            next.run = RunRecord {
                outcome: Outcome::Delayed,
                reason: next.run.delayed.clone(),
                began: None,
                member: None,
                ..next.run
            };
            self.progress.queue.push_front(next);
            self.is_dirty = true;
        }
    }

    /// Returns the due time of the prepared run if the job must be called now.
    pub(crate) fn launch(&mut self) -> Option<SystemTime> {
        if self.execution.is_some() || !self.is_stored() {
            return None;
        }
        let run = &mut self.progress.active.as_mut()?.run;
        run.began = Some(self.now.wall);
        let due = run.due;
        self.events.push(run.clone());
        // Due times from before the launch are owed, and do not count as overlaps.
        self.queue_due_times();
        self.execution = Some(Execution { since: self.now.mono, stop: None, is_cancelled: false });
        self.obstacle = None;
        Some(due)
    }

    /// Stops scheduling, and leaves the runs that have not been launched to the next instance.
    pub(crate) fn stop(&mut self, reason: &str) {
        self.is_stopping = true;
        self.unprepare();
        self.stop_run(StopCause::ChildStop, reason);
    }

    fn stop_run(&mut self, cause: StopCause, reason: &str) {
        if let Some(Execution { stop: stop @ None, .. }) = &mut self.execution
            && let Some(active) = &mut self.progress.active
        {
            *stop = Some((cause, self.now.mono));
            // The successor needs the reason if this instance is aborted.
            active.run.reason = Some(shorten(reason));
            self.is_dirty = true;
        }
    }

    /// Returns the rest of the grace period if the launched run must stop.
    pub(crate) fn grace_left(&self) -> Option<Duration> {
        let (_, since) = self.execution?.stop?;
        Some(since.saturating_add(self.grace).saturating_sub(self.now.mono))
    }

    /// Records that the job's future is dropped after its grace period. The run stays active until [`finish`](Self::finish).
    pub(crate) const fn cancel(&mut self) {
        if let Some(execution) = &mut self.execution {
            execution.is_cancelled = true;
        }
    }

    /// Records the outcome of the active run, if there is one.
    pub(crate) fn finish(&mut self, end: End, output: Vec<String>) {
        let Some(Pending { mut run, failures, retries, .. }) = self.progress.active.take() else {
            return;
        };
        let execution = self.execution.take();
        let cause = execution.and_then(|it| it.stop).map(|(cause, _)| cause);
        let is_customers = matches!(end, End::FailedForCustomer(_)) && cause.is_none();
        (run.outcome, run.reason) = match (end, cause) {
            (_, Some(StopCause::TimeLimit)) => (Outcome::TimedOut, run.reason),
            (End::Completed, _) => (Outcome::Succeeded, None),
            (End::Failed(error) | End::FailedForCustomer(error), None) => {
                (Outcome::Failed, Some(shorten(&error)))
            }
            (End::Interrupted(reason), _) => {
                (Outcome::Interrupted, run.reason.or_else(|| Some(shorten(&reason))))
            }
            (End::Failed(_) | End::FailedForCustomer(_) | End::Stopped, _) => {
                (Outcome::Interrupted, run.reason)
            }
        };
        run.took_ms = execution
            .and_then(|it| self.now.mono.saturating_sub(it.since).as_millis().try_into().ok());
        let is_cut_off = run.outcome == Outcome::Interrupted && cause != Some(StopCause::Overlap);

        let again = RunRecord { trigger: run.trigger.clone(), ..RunRecord::new(run.due) };
        let again = Pending { run: again, origin: Origin::Retry, failures, retries };
        if is_cut_off && retries < self.schedule.retries {
            self.progress.queue.push_front(Pending { retries: retries + 1, ..again });
        } else if is_cut_off || matches!(run.outcome, Outcome::Failed | Outcome::TimedOut) {
            self.plan_repeat(again);
        }

        self.last = Some(LastRun { is_customers, ..LastRun::new(&run, is_cut_off) });
        if execution.is_some() {
            self.progress.ready_since = to_millis(self.now.wall);
        }
        self.obstacle = None;
        *self.progress.uncounted.entry(run.outcome).or_default() += 1;
        self.record(run, output);
    }

    /// Returns the outcomes that this member must add to its metrics. Any that it does not take pass to the successor.
    pub(crate) fn take_uncounted(&mut self) -> BTreeMap<Outcome, u64> {
        self.is_dirty |= !self.progress.uncounted.is_empty();
        std::mem::take(&mut self.progress.uncounted)
    }

    fn record(&mut self, run: RunRecord, output: Vec<String>) {
        self.progress.record(&run, output);
        self.events.push(run);
        self.is_dirty = true;
    }
}

const fn grace_of(shutdown: Shutdown) -> Duration {
    match shutdown {
        Shutdown::Grace(grace) => grace,
        Shutdown::Immediate => Duration::ZERO,
        Shutdown::Unbounded | _ => Duration::MAX,
    }
}
