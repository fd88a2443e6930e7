//! [`Schedule`]: the due times of a job and the policies for its runs.

use std::{
    fmt,
    sync::Arc,
    time::{Duration, SystemTime},
};

use pogo_core::{
    id::ChildId,
    spec::{ChildSpec, Handover, Restart},
};
use pogo_runtime::{ChildContext, Exit};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::{Run, RunRecord, ScheduleState, cron::CronSchedule, driver};

const DEFAULT_BACKOFF: Duration = Duration::from_secs(10);
/// The limit keeps a run that crashes its member from doing so for ever.
const DEFAULT_RETRIES: u32 = 3;
/// The limit of the jitter, and of the delay between attempts.
pub(crate) const LONGEST_DELAY: Duration = Duration::from_hours(24);

/// The policy for runs that could not start within 10 s.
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

/// The reason why a schedule is invalid, or cannot be used with a spec.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ScheduleError {
    /// The expression or its time zone is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The expression selects different weekdays in cron and in Quartz.
    #[error(
        "schedule {0:?} is ambiguous, because weekday 1 is Monday in cron and Sunday in Quartz: \
         name the days, as in MON-FRI, FRI#3 or FRIL (the last Friday)"
    )]
    Ambiguous(String),
    /// The expression does not have the due times that it appears to name, such as `*/90 * * * *` or `@every 5M`.
    #[error("schedule {expression:?} is misleading, because {reason}")]
    #[non_exhaustive]
    Misleading {
        /// The expression.
        expression: String,
        /// What is wrong with it, and the remedy.
        reason: String,
    },
    /// A temporary child is never started again, so its schedule would end.
    #[error(
        "a schedule with `restart: temporary` ends when its member stops: remove `restart` from \
         the spec (a failed run is not repeated in either case)"
    )]
    Temporary,
    /// A start-first handover would run two schedulers at once.
    #[error("a schedule cannot use start-first handover: remove `handover` from the spec")]
    StartFirst,
}

/// The due times of a job and the policies for its runs. See the [example](crate).
#[derive(Clone)]
#[must_use]
pub struct Schedule {
    pub(crate) expression: String,
    /// The expression and time zone, in the form that identifies them in stored state.
    pub(crate) identity: String,
    pub(crate) cron: CronSchedule,
    pub(crate) missed: Missed,
    pub(crate) overlap: Overlap,
    pub(crate) time_limit: Option<Duration>,
    /// How often a run is repeated at once after an interruption.
    pub(crate) retries: u32,
    pub(crate) attempts: u32,
    pub(crate) backoff: Duration,
    jitter: Duration,
    /// The part of the jitter by which one child delays its runs.
    pub(crate) offset: Duration,
    /// `None` stands for the member's clock.
    pub(crate) clock: Option<Arc<dyn Fn() -> SystemTime + Send + Sync>>,
    pub(crate) observer: Arc<dyn Fn(&RunRecord) + Send + Sync>,
}

impl Schedule {
    /// Parses five cron fields, six with leading seconds, an alias such as `@daily`, or an interval
    /// such as `@every 90s`. Times are in UTC unless there is a prefix such as `CRON_TZ=Asia/Tokyo`.
    ///
    /// # Errors
    /// Returns [`ScheduleError`] if the expression is invalid, ambiguous, misleading or never due.
    pub fn new(expression: &str) -> Result<Self, ScheduleError> {
        let schedule = Self::lenient(expression, None)?;
        schedule.check_expression()?;
        Ok(schedule)
    }

    /// Parses an expression that is already stored, for example in a child's arguments or in your database. `timezone` is an
    /// alternative to the prefix `CRON_TZ=`.
    ///
    /// Unlike [`new`](Self::new), this accepts an ambiguous or misleading expression. Such a schedule runs, and its child
    /// reports itself unhealthy. Use `new` to validate an expression before you store it.
    ///
    /// # Errors
    /// Returns [`ScheduleError::Invalid`] if the expression or time zone is invalid, or if the expression is never due.
    pub fn lenient(expression: &str, timezone: Option<&str>) -> Result<Self, ScheduleError> {
        Ok(Self {
            expression: expression.to_owned(),
            identity: format!("{expression} {timezone:?}"),
            cron: CronSchedule::new(expression, timezone).map_err(ScheduleError::Invalid)?,
            missed: Missed::default(),
            overlap: Overlap::default(),
            time_limit: None,
            retries: DEFAULT_RETRIES,
            attempts: 1,
            backoff: DEFAULT_BACKOFF,
            jitter: Duration::ZERO,
            offset: Duration::ZERO,
            clock: None,
            observer: Arc::new(|_| {}),
        })
    }

    /// Sets the policy for missed runs. The default is [`Missed::RunOnce`].
    pub fn missed(self, missed: Missed) -> Self {
        Self { missed, ..self }
    }

    /// Sets the policy for overlapping runs. The default is [`Overlap::Skip`].
    pub fn overlap(self, overlap: Overlap) -> Self {
        Self { overlap, ..self }
    }

    /// Sets the time after which a run is [asked to stop](Run::stopping). The default is no limit.
    pub fn time_limit(self, limit: impl Into<Option<Duration>>) -> Self {
        Self { time_limit: limit.into(), ..self }
    }

    /// Sets whether a run is repeated if a crash or a stop of the child interrupts it, as in a deploy.
    ///
    /// By default, such a run is repeated at once, at most three times. `true` removes that limit. Pass `false` if it is better
    /// to lose a run than to repeat part of its work. Failed runs are repeated only with [`attempts`](Self::attempts).
    pub fn retry(self, retry: bool) -> Self {
        Self { retries: if retry { u32::MAX } else { 0 }, ..self }
    }

    /// Sets the total number of attempts for a run that fails or times out. The default and minimum is 1.
    ///
    /// The count survives moves and crashes, and each attempt has its own record in the history. An interrupted attempt counts only if
    /// [`retry`](Self::retry) does not repeat it. A run that [`Overlap::Kill`] has stopped is not repeated.
    ///
    /// A run that waits for its next attempt delays neither other runs nor a move. If more than 20 runs wait, the one that has waited
    /// longest gets no further attempt.
    pub fn attempts(self, attempts: u32) -> Self {
        Self { attempts, ..self }
    }

    /// Sets the delay before the second [attempt](Self::attempts). It then doubles, up to a day. The default is 10 s.
    pub fn backoff(self, backoff: Duration) -> Self {
        Self { backoff, ..self }
    }

    /// Delays each scheduled run by less than `jitter`, so that jobs with the same expression start at different times. The default is zero,
    /// and the maximum is a day.
    ///
    /// The delay depends only on the child's id, so it is the same for every run and on every member. It does not change [`Run::due`] or
    /// [`upcoming`](Self::upcoming), and does not apply to triggers.
    pub fn jitter(self, jitter: Duration) -> Self {
        Self { jitter: jitter.min(LONGEST_DELAY), ..self }
    }

    /// Returns the schedule with the offset of the child `id`.
    pub(crate) fn for_child(&self, id: &ChildId) -> Self {
        let range = u64::try_from(self.jitter.as_millis()).unwrap_or(u64::MAX);
        let millis = xxh3_64(id.as_str().as_bytes()).checked_rem(range).unwrap_or(0);
        Self { offset: Duration::from_millis(millis), ..self.clone() }
    }

    /// Returns when `run` should start, which is its due time plus the jitter.
    pub(crate) fn planned_start(&self, run: &RunRecord) -> SystemTime {
        if run.trigger.is_some() { run.due } else { run.due + self.offset }
    }

    /// Sets a function that is called when a run is delayed, is skipped, starts or ends. It must not block.
    ///
    /// The member's metric `pogo_schedule_runs_total` already counts the runs of all jobs together.
    pub fn observe(self, observer: impl Fn(&RunRecord) + Send + Sync + 'static) -> Self {
        Self { observer: Arc::new(observer), ..self }
    }

    /// Replaces the member's clock, for tests. A simulated cluster does not need this.
    pub fn clock(self, clock: impl Fn() -> SystemTime + Send + Sync + 'static) -> Self {
        Self { clock: Some(Arc::new(clock)), ..self }
    }

    /// Iterates over the next due times, in RFC 3339 format and the schedule's time zone.
    pub fn upcoming(&self) -> impl Iterator<Item = String> {
        let now = self.clock.as_ref().map_or_else(SystemTime::now, |clock| clock());
        self.cron.all_after(now).map(|due| self.cron.show(due))
    }

    /// Checks that a child with this spec can run the schedule.
    ///
    /// # Errors
    /// Returns [`ScheduleError`] if the child is temporary or uses start-first handover, or if [`new`](Self::new) would refuse
    /// the expression.
    pub fn check(&self, spec: &ChildSpec) -> Result<(), ScheduleError> {
        check_spec(spec)?;
        self.check_expression()
    }

    fn check_expression(&self) -> Result<(), ScheduleError> {
        self.cron.pitfall.clone().map_or(Ok(()), Err)
    }

    /// Calls `job` once per due time, until the child is asked to stop.
    ///
    /// Each run is checkpointed before it starts, and planned moves wait for it. An error or panic
    /// fails only that run. The scheduler sets the child's readiness, state, status and health.
    ///
    /// # Errors
    /// Fails if the child is temporary or uses start-first handover, or if the inherited state is invalid.
    ///
    /// # Cancel safety
    /// Dropping the future drops the active run. The child's next instance records it as interrupted.
    pub async fn run<F>(
        &self,
        cx: &ChildContext<ScheduleState>,
        job: impl FnMut(Run) -> F + Send,
    ) -> Exit
    where
        F: Future<Output = Exit> + Send,
    {
        check_spec(cx.spec())?;
        let warning = self.cron.pitfall.as_ref().map(ToString::to_string);

        // The box keeps the future small for kinds whose children are not all scheduled.
        Box::pin(driver::run(self, cx, warning, job)).await
    }
}

fn check_spec(spec: &ChildSpec) -> Result<(), ScheduleError> {
    if spec.handover == Handover::StartFirst {
        return Err(ScheduleError::StartFirst);
    }
    if spec.restart == Restart::Temporary {
        return Err(ScheduleError::Temporary);
    }
    Ok(())
}

/// Parses the [`identity`](Schedule::identity) of a stored schedule.
pub(crate) fn parse_identity(identity: &str) -> Option<CronSchedule> {
    if let Some(expression) = identity.strip_suffix(" None") {
        return CronSchedule::new(expression, None).ok();
    }

    let (expression, zone) = identity.strip_suffix("\")")?.rsplit_once(" Some(\"")?;
    CronSchedule::new(expression, Some(zone)).ok()
}

impl fmt::Debug for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Schedule").field("expression", &self.expression).finish_non_exhaustive()
    }
}
