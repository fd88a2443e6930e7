//! The checkpoint of a schedule.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use crate::{Failure, History, Outcome, RunRecord, older_data, record::rfc3339, started::Started};

/// The number of final outcomes that are kept.
const HISTORY: usize = 20;
/// The values of [`LastRun::outcome`] for a successful and an interrupted run.
pub(crate) const OK: &str = "ok";
pub(crate) const CUT_OFF: &str = "cut off";

/// The state type of a scheduled child. It holds the history, and prevents a due time from running
/// twice after a failover.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ScheduleState {
    /// The expression and time zone that this state belongs to.
    pub(crate) schedule: String,
    /// The time up to which no run is owed, in Unix milliseconds. It is read only if `progress` is missing.
    ///
    /// It is always written, because a restore recognizes the checkpoint of a schedule by it.
    until: u64,
    /// The due time of the active run. It is read only if `progress` is missing.
    #[serde(skip_serializing_if = "Option::is_none")]
    begun: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) last: Option<LastRun>,
    #[serde(skip_serializing_if = "Option::is_none")]
    progress: Option<Box<Progress>>,
}

/// The most recent finished run, as shown in the child's status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LastRun {
    pub(crate) due: String,
    pub(crate) began: String,
    pub(crate) took_ms: u64,
    /// `ok`, or a description of the failure.
    pub(crate) outcome: String,
    /// Whether the run has attributed its failure to its customer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_customers: bool,
}

/// The scheduler's persistent state. Each due time moves from `queue` over `active` to `history`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Progress {
    /// Due times up to this one have been queued or skipped. In Unix milliseconds.
    pub(crate) cursor: u64,
    /// The zone's offset from UTC at the cursor, in seconds. A successor with other rules for the zone needs it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) utc_offset: Option<i32>,
    /// When a list last brought the child back after it had removed it. In Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) returned_at: Option<u64>,
    pub(crate) queue: VecDeque<Pending>,
    /// Since when the next run has not been waiting for another run. In Unix milliseconds.
    pub(crate) ready_since: u64,
    /// The run that may have started and is not known to have ended.
    pub(crate) active: Option<Pending>,
    /// The runs that wait for their next attempt, in the order of their failures.
    #[serde(skip_serializing_if = "VecDeque::is_empty")]
    pub(crate) repeats: VecDeque<Repeat>,
    pub(crate) started: Started,
    /// The numbers of the triggers that were handled recently, newest first.
    pub(crate) triggers: VecDeque<u64>,
    pub(crate) history: History,
    /// The outcomes of runs that have ended, and that no member's metrics include yet.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) uncounted: BTreeMap<Outcome, u64>,
}

/// A run that has no final outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pending {
    pub(crate) run: RunRecord,
    pub(crate) origin: Origin,
    /// The number of attempts that have been used up.
    #[serde(default)]
    pub(crate) failures: u32,
    /// How often the run has been repeated at once after an interruption.
    #[serde(default)]
    pub(crate) retries: u32,
}

impl Pending {
    /// Creates a run that has had no attempt.
    pub(crate) const fn new(run: RunRecord, origin: Origin) -> Self {
        Self { run, origin, failures: 0, retries: 0 }
    }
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
        Self {
            schedule: schedule.to_owned(),
            until: progress.cursor,
            begun: None,
            last,
            progress: Some(Box::new(progress.clone())),
        }
    }

    /// Drops the due times before `returned_at`, because the schedule was switched off then. Does nothing for a known return.
    pub(crate) fn skip_absence(&mut self, returned_at: u64, now: u64) {
        let Some(progress) = &mut self.progress else { return };
        if progress.returned_at.replace(returned_at) == Some(returned_at) {
            return;
        }

        // The clock that stamps the records can be ahead of this member's.
        let until = returned_at.min(now);
        if progress.cursor < until {
            progress.cursor = until;
            progress.utc_offset = None;
            progress.queue.retain(|pending| pending.origin == Origin::Retry);
        }
    }

    pub(crate) fn into_progress(self) -> Progress {
        match self.progress {
            Some(progress) => *progress,
            None => older_data::progress(self.until, self.begun, self.last),
        }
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
            is_customers: false,
        }
    }

    pub(crate) fn has_succeeded(&self) -> bool {
        self.outcome == OK
    }
}
