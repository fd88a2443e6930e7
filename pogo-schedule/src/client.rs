//! Reads the history of a job and triggers it, from any member.
//!
//! Both go through the backend, because members that use a store need not reach each other. A
//! trigger is a signal that stays raised until the job's checkpoint shows it.

use std::{
    cmp::Reverse,
    hash::{BuildHasher as _, RandomState},
    time::Duration,
};

use pogo_core::{
    id::ChildId,
    node::{ChildInfo, Signal, Status},
};
use pogo_runtime::{
    Stopped, Supervisor,
    internal::{self, sharding},
};
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    History, Outcome, RunRecord, ScheduleState, machine::NO_RESULT, record::trigger_id,
    state::Progress,
};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a trigger waits for the job to have an instance, and then for its confirmation.
const TRIGGER_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a child that is already running may take to start its schedule.
const SETUP_TIMEOUT: Duration = Duration::from_secs(1);

/// An error from [`history`], [`trigger`] or [`Triggered::wait`].
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum JobError {
    /// The child does not exist.
    #[error("child {0:?} not found")]
    NotFound(ChildId),
    /// The child does not run a schedule.
    #[error("{0:?} has no schedule: only scheduled jobs have runs and can be triggered")]
    NotScheduled(ChildId),
    /// The job is paused. It was not triggered.
    #[error("{0:?} is paused and was not triggered: resume it first")]
    Paused(ChildId),
    /// No member ran the job within 20 s. It was not triggered.
    #[error("{0:?} was not triggered, because no member is running it: check its status")]
    NotRunning(ChildId),
    /// The backend could not be read. Nothing was changed.
    #[error("cannot read the job's state from the backend: {0}")]
    Unavailable(String),
    /// The job did not confirm the trigger in time, or the run has left the history.
    #[error("the outcome of the trigger is unknown, and {0:?} may have run: check its history")]
    Unknown(ChildId),
    /// The calling supervisor has stopped.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

/// Returns the recent runs of a job, even if it is paused or moving.
///
/// # Errors
/// Returns [`JobError`] if there is no such job, or if the backend cannot be read within 10 s.
///
/// # Cancel safety
/// This function is cancel safe.
pub async fn history<B>(supervisor: &Supervisor<B>, id: &ChildId) -> Result<History, JobError> {
    let child = lookup(supervisor, id).await?;
    let mut progress = match read(supervisor, id).await? {
        Some(progress) => progress,
        None if child.status != Status::Running || is_scheduled(&child) => Progress::default(),
        None => return Err(JobError::NotScheduled(id.clone())),
    };
    // A paused job has no successor that could record the end of an aborted run.
    if let Some(active) = progress.active.as_mut().filter(|_| child.status == Status::Paused) {
        active.run.outcome = Outcome::Interrupted;
        active.run.reason.get_or_insert_with(|| NO_RESULT.to_owned());
    }
    let mut history = progress.into_history();
    // Outcomes are stored as they occur, so a long run would appear newer than the runs it displaced.
    history.runs.sort_by_key(|run| (run.outcome.is_final(), Reverse(run.due)));
    Ok(history)
}

/// Runs a job now, under its [overlap policy](crate::Overlap). Its due times do not change.
///
/// Returns once the job has stored its decision to start, delay or skip the run. If the job is
/// starting or moving, this function waits for it.
///
/// # Errors
/// Returns [`JobError`]. The job was not triggered unless the error is [`JobError::Unknown`].
///
/// # Cancel safety
/// If the future is dropped, the job may or may not be triggered.
pub async fn trigger<B>(supervisor: &Supervisor<B>, id: &ChildId) -> Result<Triggered, JobError> {
    wait_for_scheduler(supervisor, id).await?;
    // Detect an outage now, while it is certain that nothing was triggered.
    read(supervisor, id).await?;
    let number = RandomState::new().hash_one(id);
    let _raised = internal::raise(supervisor, Signal { child: id.clone(), number });
    let confirmation = async {
        loop {
            sleep(POLL_INTERVAL).await;
            let Ok(Some(progress)) = read(supervisor, id).await else { continue };
            if progress.triggers.contains(&number) {
                let run = find(progress.into_history(), number)?;
                // A queued run without a reason for a delay is about to start.
                if run.outcome != Outcome::Delayed || run.reason.is_some() {
                    return Some(run);
                }
            }
        }
    };
    let run = timeout(TRIGGER_TIMEOUT, confirmation).await.ok().flatten();
    let run = run.ok_or_else(|| JobError::Unknown(id.clone()))?;
    Ok(Triggered { supervisor: supervisor.over(), id: id.clone(), number, run })
}

/// A trigger that the job has confirmed. Dropping it does not affect the run.
#[derive(Debug)]
pub struct Triggered {
    supervisor: Supervisor<()>,
    id: ChildId,
    number: u64,
    run: RunRecord,
}

impl Triggered {
    /// Returns the latest known record of the run.
    pub const fn run(&self) -> &RunRecord {
        &self.run
    }

    /// Waits for the final outcome of the run, also across failovers and backend outages.
    ///
    /// # Errors
    /// Returns [`JobError`] if the job is removed, the run has left the history, or the supervisor
    /// stops. A failed run is not an error.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn wait(&mut self) -> Result<RunRecord, JobError> {
        let mut interval = POLL_INTERVAL;
        while !self.run.outcome.is_final() {
            sleep(interval).await;
            interval = (interval + POLL_INTERVAL).min(MAX_POLL_INTERVAL);
            match history(&self.supervisor, &self.id).await {
                // The state is briefly absent after a handover.
                Ok(history) if history.runs.is_empty() => {}
                Ok(history) => {
                    self.run = find(history, self.number)
                        .ok_or_else(|| JobError::Unknown(self.id.clone()))?;
                }
                Err(JobError::Unavailable(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(self.run.clone())
    }
}

fn find(history: History, number: u64) -> Option<RunRecord> {
    let trigger = Some(trigger_id(number));
    history.runs.into_iter().find(|run| run.trigger == trigger)
}

/// Waits until a member that supports triggers runs the child's schedule.
async fn wait_for_scheduler<B>(supervisor: &Supervisor<B>, id: &ChildId) -> Result<(), JobError> {
    let start = Instant::now();
    let mut running_since = None;
    while start.elapsed() < TRIGGER_TIMEOUT {
        let child = lookup(supervisor, id).await?;
        if child.status == Status::Paused {
            return Err(JobError::Paused(id.clone()));
        }
        if child.status != Status::Running {
            running_since = None;
        } else if is_scheduled(&child) {
            return Ok(());
        } else if running_since.get_or_insert_with(Instant::now).elapsed() > SETUP_TIMEOUT {
            return Err(JobError::NotScheduled(id.clone()));
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(JobError::NotRunning(id.clone()))
}

async fn lookup<B>(supervisor: &Supervisor<B>, id: &ChildId) -> Result<ChildInfo, JobError> {
    if sharding::is_row(supervisor, id)
        || internal::why_not_in_view(supervisor, id).await?.is_some()
    {
        return Err(JobError::NotRunning(id.clone()));
    }
    internal::lookup_child(supervisor, id).await?.ok_or_else(|| JobError::NotFound(id.clone()))
}

/// Returns whether the child publishes the status of a schedule.
fn is_scheduled(child: &ChildInfo) -> bool {
    let status = child.app_status.as_ref().and_then(|status| status.decode::<Value>().ok());
    status.is_some_and(|status| status.get("next").is_some() && status.get("schedule").is_some())
}

/// Reads the child's stored state. Returns `None` unless it is the state of a schedule.
async fn read<B>(supervisor: &Supervisor<B>, id: &ChildId) -> Result<Option<Progress>, JobError> {
    let json = timeout(READ_TIMEOUT, internal::stored_state(supervisor, id))
        .await
        .map_err(|_elapsed| JobError::Unavailable(format!("no response within {READ_TIMEOUT:?}")))?
        .map_err(|error| JobError::Unavailable(error.to_string()))?;
    let state = json.and_then(|json| serde_json::from_slice::<ScheduleState>(&json).ok());
    Ok(state.filter(|it| !it.schedule.is_empty()).map(ScheduleState::into_progress))
}
