//! Runs a program on a cron schedule, once per due time in the whole cluster.
//!
//! The scheduler writes a checkpoint before each run. After a failover, its successor therefore
//! knows which runs have started and which are still due.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant, SystemTime},
};

use pogo::{ChildContext, Exit, Handover, Histogram, http::Output, http::Pen};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::{
    DESCENDANTS_TIMEOUT, Process, Settings,
    cron::CronSchedule,
    finish_expired, has_expired,
    output_capture::OutputCapture,
    schedule_state::{Next, RunResult, ScheduleState},
};
use crate::text;

/// Maximum time between reads of the wall clock, so that a clock adjustment does not cause a missed
/// run.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Grace period for a program that exceeds its time limit or is stopped for the next run.
const GRACE: Duration = Duration::from_secs(5);

/// Environment variable that holds the due time of the run.
pub(super) const DUE: &str = "POGO_DUE";

/// A cron expression and the options that control its runs.
#[derive(Debug)]
pub(super) struct ScheduleOptions {
    pub(super) schedule: String,
    pub(super) timezone: Option<String>,
    pub(super) missed: Missed,
    pub(super) overlap: Overlap,
    pub(super) time_limit: Option<String>,
    pub(super) retry: bool,
}

/// The policy for runs that could not start on time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Missed {
    /// Run once to catch up for all missed runs.
    #[default]
    RunOnce,
    /// Skip the missed runs.
    Skip,
}

/// The policy for a run that becomes due while the previous one is still running.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Overlap {
    /// Skip the new run.
    #[default]
    Skip,
    /// Start one run after the previous one finishes, however many became due.
    Wait,
    /// Stop the previous run and start the new one.
    Kill,
}

impl ScheduleOptions {
    /// Validates the cron expression, the time zone and the time limit.
    pub(super) fn check(&self) -> Result<(), String> {
        CronSchedule::new(&self.schedule, self.timezone.as_deref())?;
        self.limit().map(drop)
    }

    fn limit(&self) -> Result<Option<Duration>, String> {
        let limit = self.time_limit.as_deref().map(text::duration).transpose();
        let limit = limit.map_err(|error| format!("`time_limit`: {error}"))?;
        if limit == Some(Duration::ZERO) {
            return Err("`time_limit` must be greater than zero: omit it for no limit".to_owned());
        }
        Ok(limit)
    }
}

/// A shared handle to the metrics of this member's scheduled runs. Cloning it is cheap.
#[derive(Debug, Clone, Default)]
pub struct ScheduleMetrics(Arc<Mutex<Tally>>);

/// Statistics of scheduled runs since the member started.
#[derive(Debug, Clone, Default)]
pub struct Tally {
    /// Delay between each run's due time and its start.
    pub delays: Histogram,
    /// Number of successful runs.
    pub ok: u64,
    /// Number of failed runs.
    pub failed: u64,
    /// Number of runs skipped because the previous one was still running.
    pub skipped: u64,
}

impl ScheduleMetrics {
    /// Returns a snapshot of the statistics.
    pub fn read(&self) -> Tally {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn count(&self, change: impl FnOnce(&mut Tally)) {
        change(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner));
    }
}

/// The status that a scheduled child publishes to the cluster.
#[derive(Debug, Serialize)]
struct PublishedStatus<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    running_since: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last: Option<&'a RunResult>,
}

/// The way in which a scheduled run ended.
enum End {
    /// The program exited, or was stopped by the time limit or the overlap policy.
    Over(String),
    /// The child was asked to stop. Its successor sees the run as interrupted.
    Stopped,
    /// The shim is stopping the program at its deadline. The run counts as interrupted, whatever its exit status.
    Expired(Box<Process>),
}

/// Runs the schedule of one child.
pub(super) struct Scheduler<'a> {
    pub(super) settings: &'a Settings,
    pub(super) plan: &'a ScheduleOptions,
    pub(super) output: &'a Output,
    pub(super) punctuality: &'a ScheduleMetrics,
    pub(super) cx: ChildContext<ScheduleState>,
}

impl Scheduler<'_> {
    pub(super) async fn run(self) -> Exit {
        if self.cx.spec().handover == Handover::StartFirst {
            let why = "a schedule cannot use start-first handover: remove `handover` from the spec";
            return Err(why.into());
        }
        let table = CronSchedule::new(&self.plan.schedule, self.plan.timezone.as_deref())?;
        let limit = self.plan.limit()?;
        let mut state = self.cx.inherited()?.unwrap_or_default();
        let written = format!("{} {:?}", self.plan.schedule, self.plan.timezone);
        let interrupted = state.resume(&written, SystemTime::now());
        let mut again = interrupted.filter(|_| self.plan.retry);
        if let (Some(due), None) = (interrupted, again) {
            state.end(round(due, due, Duration::ZERO, "cut off"));
        }
        self.cx.ready();
        if self.keep(&state, &state).await? {
            return Ok(());
        }
        loop {
            let next = match again.take() {
                Some(due) => Next::Run(due),
                None => state.next(&table, self.plan.missed, SystemTime::now()),
            };
            match next {
                Next::Never => {
                    self.cx.finished();
                    return Ok(());
                }
                Next::Wait(due) => {
                    self.tell(&state, Some(table.show(due)), None)?;
                    if self.wait_until(due).await {
                        return Ok(());
                    }
                }
                Next::Run(due) => {
                    let began = SystemTime::now();
                    if self.round(&mut state, &table, due, limit).await? {
                        return Ok(());
                    }
                    if self.plan.overlap == Overlap::Wait {
                        // Of the runs that became due in the meantime, only the latest is executed.
                        again = table.before(SystemTime::now()).filter(|due| *due > began);
                    }
                }
            }
        }
    }

    /// Waits until `due`. Returns true if the child is asked to stop first.
    async fn wait_until(&self, due: SystemTime) -> bool {
        loop {
            let Ok(remaining) = due.duration_since(SystemTime::now()) else { return false };
            tokio::select! {
                () = sleep(remaining.min(CLOCK_CHECK_INTERVAL)) => {}
                _ = self.cx.stopping() => return true,
            }
        }
    }

    /// Executes one scheduled run. Returns true if the child must stop.
    async fn round(
        &self,
        state: &mut ScheduleState,
        table: &CronSchedule,
        due: SystemTime,
        limit: Option<Duration>,
    ) -> Result<bool, pogo::ChildError> {
        // The guard is held until the result is stored. Without one, the successor executes this run.
        let Ok(_guard) = self.cx.busy().await else { return Ok(true) };
        let before = state.clone();
        state.begin(due);
        // If the child stops before the program starts, the successor executes this run.
        if self.keep(state, &before).await? {
            return Ok(true);
        }
        let (began, since) = (SystemTime::now(), Instant::now());
        self.punctuality.count(|it| it.delays.take(began.duration_since(due).unwrap_or_default()));
        let next = table.after(began.max(due)).map(|next| table.show(next));
        self.tell(state, next, Some(began))?;
        let capture = OutputCapture::new(self.output, &self.cx);
        let due_at = pogo_http::display::rfc3339(due);
        let mut settings = self.settings.clone();
        settings.env.insert(DUE.to_owned(), due_at.clone());
        let end = match Process::start(&capture, &settings, &self.cx).await {
            Ok(process) => self.watch(process, state, table, (began.max(due), limit)).await,
            Err(error) => End::Over(format!("cannot start: {error}")),
        };
        let outcome = match end {
            End::Over(outcome) => outcome,
            End::Stopped => return Ok(true),
            End::Expired(process) => {
                return finish_expired(*process, &capture, &self.cx).await.map(|()| true);
            }
        };
        let succeeded = outcome == OK;
        self.punctuality.count(|it| *(if succeeded { &mut it.ok } else { &mut it.failed }) += 1);
        let took = since.elapsed();
        capture
            .write(Pen::Pogo, format!("the run due at {due_at} ended after {took:.1?}: {outcome}"));
        state.end(round(due, began, took, &outcome));
        self.keep(state, state).await
    }

    /// Checkpoints `state`. If the child is asked to stop first, hands over `remaining` instead and
    /// returns true.
    async fn keep(
        &self,
        state: &ScheduleState,
        remaining: &ScheduleState,
    ) -> Result<bool, pogo::ChildError> {
        tokio::select! {
            biased;
            _ = self.cx.stopping() => {
                self.cx.hand_over(remaining)?;
                Ok(true)
            }
            kept = self.cx.keep(state) => {
                kept?;
                Ok(false)
            }
        }
    }

    /// Waits for the program to exit, and enforces the time limit and the overlap policy.
    async fn watch(
        &self,
        mut process: Process,
        state: &mut ScheduleState,
        table: &CronSchedule,
        (began, limit): (SystemTime, Option<Duration>),
    ) -> End {
        let over = sleep(limit.unwrap_or(Duration::MAX / 4));
        tokio::pin!(over);
        // Due times from before this run started are merely late, and do not count as overlaps.
        let mut last = began;
        loop {
            // With `wait`, new due times are handled after this run finishes.
            let next = match self.plan.overlap {
                Overlap::Wait => None,
                Overlap::Skip | Overlap::Kill => table.after(last),
            };
            tokio::select! {
                // Check for an exit first, so that a finished run is not reported as interrupted.
                biased;
                exit = process.exit() => {
                    if has_expired(&exit) {
                        return End::Expired(Box::new(process));
                    }
                    process.terminate();
                    drop(timeout(DESCENDANTS_TIMEOUT, process.gone()).await);
                    return End::Over(exit.map_or_else(|error| error.to_string(), |()| OK.to_owned()));
                }
                () = &mut over => {
                    end(process).await;
                    let limit = self.plan.time_limit.as_deref().unwrap_or_default();
                    return End::Over(format!("took longer than {limit}"));
                }
                _ = self.cx.stopping() => {
                    process.terminate();
                    process.gone().await;
                    return End::Stopped;
                }
                () = sleep_until_due(next) => {
                    let Some(next) = next else { continue };
                    if self.plan.overlap == Overlap::Kill {
                        end(process).await;
                        return End::Over("stopped because the next run was due".to_owned());
                    }
                    state.pass(next);
                    self.punctuality.count(|it| it.skipped += 1);
                    last = next;
                }
            }
        }
    }

    fn tell(
        &self,
        state: &ScheduleState,
        next: Option<String>,
        running_since: Option<SystemTime>,
    ) -> Result<(), pogo::FindingError> {
        let running_since = running_since.map(pogo_http::display::rfc3339);
        self.cx.tell(&PublishedStatus { next, running_since, last: state.last.as_ref() })
    }
}

/// The outcome of a successful run.
const OK: &str = "ok";

fn round(due: SystemTime, began: SystemTime, took: Duration, outcome: &str) -> RunResult {
    RunResult {
        due: pogo_http::display::rfc3339(due),
        began: pogo_http::display::rfc3339(began),
        took_ms: u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
        // The outcome is part of the published status, which has a size limit.
        outcome: outcome.chars().take(200).collect(),
    }
}

/// Sends SIGTERM to a program, and kills it if it outlasts the grace period.
async fn end(mut process: Process) {
    process.terminate();
    drop(timeout(GRACE, process.gone()).await);
}

/// Waits until the wall clock reaches `due`. Never resolves for `None`.
async fn sleep_until_due(due: Option<SystemTime>) {
    let Some(due) = due else { return std::future::pending().await };
    while let Ok(remaining) = due.duration_since(SystemTime::now()) {
        sleep(remaining.min(CLOCK_CHECK_INTERVAL)).await;
    }
}
