//! The checkpoint of a schedule, in a format that 0.1.0 members can also read and write.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::{
    Failure, History, Outcome, RunRecord,
    record::{from_millis, rfc3339, to_millis},
    started::Started,
};

/// The number of final outcomes that are kept.
const HISTORY: usize = 20;
/// The values of [`LastRun::outcome`] for a successful and an interrupted run.
const OK: &str = "ok";
const CUT_OFF: &str = "cut off";

/// The state type of a scheduled child. It holds the history, and prevents a due time from running
/// twice after a failover.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ScheduleState {
    /// The expression and time zone that this state belongs to.
    pub(crate) schedule: String,
    /// For 0.1.0: the time up to which no run is owed, in Unix milliseconds.
    until: u64,
    /// For 0.1.0: the due time of the active run.
    #[serde(skip_serializing_if = "Option::is_none")]
    begun: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) last: Option<LastRun>,
    /// A 0.1.0 member ignores this field, and omits it from its own checkpoints.
    #[serde(skip_serializing_if = "Option::is_none")]
    progress: Option<Box<Progress>>,
}

/// The most recent finished run, as shown in the child's status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LastRun {
    due: String,
    began: String,
    took_ms: u64,
    /// `ok`, or a description of the failure.
    outcome: String,
}

/// The scheduler's persistent state. Each due time moves from `queue` over `active` to `history`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Progress {
    /// Due times up to this one have been queued or skipped. In Unix milliseconds.
    pub(crate) cursor: u64,
    pub(crate) queue: VecDeque<Pending>,
    /// Since when the next run has not been waiting for another run. In Unix milliseconds.
    pub(crate) ready_since: u64,
    /// The run that may have started and is not known to have ended.
    pub(crate) active: Option<Pending>,
    /// The runs that wait for their next attempt, in the order of their failures. Release 0.6.0 drops them.
    #[serde(skip_serializing_if = "VecDeque::is_empty")]
    pub(crate) repeats: VecDeque<Repeat>,
    pub(crate) started: Started,
    /// The numbers of the triggers that were handled recently, newest first.
    pub(crate) triggers: VecDeque<u64>,
    pub(crate) history: History,
}

/// A run that has no final outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pending {
    pub(crate) run: RunRecord,
    pub(crate) origin: Origin,
    /// The number of attempts that have been used up.
    #[serde(default)]
    pub(crate) failures: u32,
}

/// A run that returns to the queue after a delay.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Repeat {
    pub(crate) pending: Pending,
    /// The end of the delay, in Unix milliseconds.
    pub(crate) at: u64,
}

/// The reason why a run was queued.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Origin {
    /// It became due while no run was in progress.
    Due,
    /// It became due during another run. A later due time replaces it.
    Overlap,
    Trigger,
    Retry,
}

impl ScheduleState {
    pub(crate) fn new(schedule: &str, progress: &Progress, last: Option<LastRun>) -> Self {
        let owed = progress.queue.iter().filter(|it| it.run.trigger.is_none());
        Self {
            schedule: schedule.to_owned(),
            until: owed
                .map(|it| to_millis(it.run.due).saturating_sub(1))
                .fold(progress.cursor, u64::min),
            begun: progress.active.as_ref().map(|it| to_millis(it.run.due)),
            last,
            progress: Some(Box::new(progress.clone())),
        }
    }

    /// Returns the progress, which is reconstructed if a 0.1.0 member wrote the state.
    pub(crate) fn into_progress(self) -> Progress {
        if let Some(progress) = self.progress {
            return *progress;
        }
        let active = self.begun.map(|due| Pending {
            run: RunRecord { outcome: Outcome::Running, ..RunRecord::new(from_millis(due)) },
            origin: Origin::Due,
            failures: 0,
        });
        let started = Started::all_until(self.until);
        let mut progress = Progress { cursor: self.until, active, started, ..Progress::default() };
        if let Some(run) = self.last.and_then(LastRun::into_record) {
            progress.record(&run, Vec::new());
        }
        progress
    }
}

impl Progress {
    /// Adds a final outcome to the history.
    pub(crate) fn record(&mut self, run: &RunRecord, output: Vec<String>) {
        let History { runs, last_failure, totals } = &mut self.history;
        *totals.entry(run.outcome).or_default() += run.count;
        if !matches!(run.outcome, Outcome::Succeeded | Outcome::Skipped) {
            *last_failure = Some(Failure { run: run.clone(), output });
        }
        // Skips are merged, so that one hung run does not displace the whole history.
        let is_skip = |it: &RunRecord| it.outcome == Outcome::Skipped && it.trigger.is_none();
        if let Some(previous) = runs.first_mut()
            && is_skip(previous)
            && is_skip(run)
            && previous.reason == run.reason
            && previous.last_due.unwrap_or(previous.due) < run.due
        {
            previous.count += run.count;
            previous.last_due = run.last_due.or(Some(run.due));
        } else {
            runs.insert(0, run.clone());
            runs.truncate(HISTORY);
        }
    }

    /// Returns the history, including the runs that have no final outcome.
    pub(crate) fn into_history(self) -> History {
        let repeats = self.repeats.into_iter().map(|it| it.pending);
        let pending =
            self.queue.into_iter().rev().chain(self.active).chain(repeats).map(|it| it.run);
        History { runs: pending.chain(self.history.runs).collect(), ..self.history }
    }
}

impl LastRun {
    pub(crate) fn new(run: &RunRecord, is_cut_off: bool) -> Self {
        let outcome = if is_cut_off { CUT_OFF } else { run.reason.as_deref().unwrap_or(OK) };
        Self {
            due: rfc3339(run.due),
            began: rfc3339(run.began.unwrap_or(run.due)),
            took_ms: run.took_ms.unwrap_or_default(),
            outcome: outcome.to_owned(),
        }
    }

    pub(crate) fn has_succeeded(&self) -> bool {
        self.outcome == OK
    }

    fn into_record(self) -> Option<RunRecord> {
        let outcome = match self.outcome.as_str() {
            OK => Outcome::Succeeded,
            CUT_OFF => Outcome::Interrupted,
            text if text.starts_with("took longer than") => Outcome::TimedOut,
            _ => Outcome::Failed,
        };
        Some(RunRecord {
            outcome,
            reason: (outcome != Outcome::Succeeded).then_some(self.outcome),
            began: humantime::parse_rfc3339(&self.began).ok(),
            took_ms: Some(self.took_ms),
            ..RunRecord::new(humantime::parse_rfc3339(&self.due).ok()?)
        })
    }
}
