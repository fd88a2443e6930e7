//! The checkpointed state of a schedule, and the choice of the next run.

use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use super::{cron::CronSchedule, schedule::Missed};

/// A run that is overdue by more than this counts as missed. Runs that are less late are all
/// executed, which covers a normal failover.
const LATE: Duration = Duration::from_secs(10);

/// The checkpoint of a scheduled child. It prevents a due time from running twice after a failover.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleState {
    /// The cron expression and time zone that this state belongs to.
    #[serde(default)]
    schedule: String,
    /// The latest due time that was run or skipped, in milliseconds since the Unix epoch.
    #[serde(default)]
    until: u64,
    /// The due time of a run that started and is not known to have finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    begun: Option<u64>,
    /// The most recent finished run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) last: Option<RunResult>,
}

/// The result of one scheduled run, as shown in the child's status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RunResult {
    pub(super) due: String,
    pub(super) began: String,
    pub(super) took_ms: u64,
    /// `ok`, or a description of the failure.
    pub(super) outcome: String,
}

/// The scheduler's next action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    /// Start the run that was due at this time.
    Run(SystemTime),
    /// Wait until this time.
    Wait(SystemTime),
    /// The schedule has no further due times.
    Never,
}

impl ScheduleState {
    /// Resumes a schedule at `now` and returns the due time of an interrupted run, if any.
    ///
    /// The run stays marked as interrupted until it is restarted or [ended](Self::end), in case
    /// this instance crashes too.
    pub(super) fn resume(&mut self, schedule: &str, now: SystemTime) -> Option<SystemTime> {
        if self.schedule != schedule {
            // A new or changed schedule starts now and does not catch up on earlier due times.
            schedule.clone_into(&mut self.schedule);
            self.until = millis(now);
            self.begun = None;
        }
        self.begun.map(time)
    }

    pub(super) fn next(&mut self, table: &CronSchedule, missed: Missed, now: SystemTime) -> Next {
        let Some(due) = table.after(time(self.until)) else { return Next::Never };
        if due > now {
            return Next::Wait(due);
        }
        let is_missed = |due: SystemTime| now.duration_since(due).is_ok_and(|late| late > LATE);
        if !is_missed(due) {
            return Next::Run(due);
        }
        // One run catches up for all missed runs.
        let last = table.before(now - LATE - Duration::from_secs(1)).unwrap_or(due).max(due);
        match missed {
            Missed::RunOnce => Next::Run(last),
            Missed::Skip => {
                self.pass(last);
                self.next(table, missed, now)
            }
        }
    }

    /// Marks a due time as handled without running it.
    pub(super) fn pass(&mut self, due: SystemTime) {
        self.until = self.until.max(millis(due));
    }

    /// Records that the run for `due` is starting.
    pub(super) fn begin(&mut self, due: SystemTime) {
        self.pass(due);
        self.begun = Some(millis(due));
    }

    /// Records the result of the run in progress.
    pub(super) fn end(&mut self, round: RunResult) {
        self.begun = None;
        self.last = Some(round);
    }
}

fn millis(time: SystemTime) -> u64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

fn time(millis: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(millis)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> SystemTime {
        humantime::parse_rfc3339(text).unwrap()
    }

    fn begun(schedule: &str, now: &str) -> (ScheduleState, CronSchedule) {
        let mut state = ScheduleState::default();
        assert_eq!(state.resume(schedule, at(now)), None);
        (state, CronSchedule::new(schedule, None).unwrap())
    }

    #[test]
    fn new_schedule_begins_with_the_next_due_time() {
        let (mut state, table) = begun("0 3 * * *", "2026-06-01T12:00:00Z");
        let next = state.next(&table, Missed::RunOnce, at("2026-06-01T12:00:00Z"));
        assert_eq!(next, Next::Wait(at("2026-06-02T03:00:00Z")));
        let next = state.next(&table, Missed::RunOnce, at("2026-06-02T03:00:00.005Z"));
        assert_eq!(next, Next::Run(at("2026-06-02T03:00:00Z")));
        state.begin(at("2026-06-02T03:00:00Z"));
        let next = state.next(&table, Missed::RunOnce, at("2026-06-02T03:00:01Z"));
        assert_eq!(next, Next::Wait(at("2026-06-03T03:00:00Z")));
    }

    #[test]
    fn all_runs_due_during_a_failover_are_executed() {
        let (mut state, table) = begun("* * * * * *", "2026-06-01T12:00:00Z");
        let now = at("2026-06-01T12:00:03.5Z");
        let mut run = Vec::new();
        while let Next::Run(due) = state.next(&table, Missed::Skip, now) {
            state.begin(due);
            run.push(due);
        }
        assert_eq!(run, [1, 2, 3].map(|s| at("2026-06-01T12:00:00Z") + Duration::from_secs(s)));
    }

    #[test]
    fn missed_runs_are_caught_up_once_or_skipped() {
        let (mut state, table) = begun("0 * * * *", "2026-06-01T12:30:00Z");
        let now = at("2026-06-01T17:30:00Z");
        let mut other = state.clone();
        assert_eq!(state.next(&table, Missed::RunOnce, now), Next::Run(at("2026-06-01T17:00:00Z")));
        assert_eq!(other.next(&table, Missed::Skip, now), Next::Wait(at("2026-06-01T18:00:00Z")));
    }

    #[test]
    fn successor_learns_which_run_was_interrupted() {
        let (mut state, _) = begun("0 3 * * *", "2026-06-01T12:00:00Z");
        let due = at("2026-06-02T03:00:00Z");
        state.begin(due);
        let kept = serde_json::to_string(&state).unwrap();
        let mut next: ScheduleState = serde_json::from_str(&kept).unwrap();
        assert_eq!(next.resume("0 3 * * *", at("2026-06-02T03:05:00Z")), Some(due));
        let text = String::new;
        next.end(RunResult { due: text(), began: text(), took_ms: 0, outcome: text() });
        assert_eq!(next.resume("0 3 * * *", at("2026-06-02T03:05:00Z")), None);
    }

    #[test]
    fn changed_schedule_does_not_catch_up() {
        let (mut state, _) = begun("0 3 * * *", "2026-06-01T12:00:00Z");
        state.begin(at("2026-06-02T03:00:00Z"));
        let now = at("2026-06-02T12:00:00Z");
        assert_eq!(state.resume("0 5 * * *", now), None);
        let table = CronSchedule::new("0 5 * * *", None).unwrap();
        assert_eq!(
            state.next(&table, Missed::RunOnce, now),
            Next::Wait(at("2026-06-03T05:00:00Z"))
        );
    }
}
