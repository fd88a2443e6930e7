//! `/v1/children/{id}/runs` and `/trigger`: the history and manual runs of scheduled jobs.

use std::time::Duration;

use axum::{Json, extract::State, http::StatusCode};
use pogo_core::spec::ChildSpec;
use pogo_schedule::{History, JobError, RunRecord, Schedule};
use serde::Deserialize;
use tokio::time::{Instant, timeout_at};

use super::extract::{ChildPath, QueryParams};
use crate::{Interface, error::ApiError, text};

const MAX_WAIT: Duration = Duration::from_secs(50);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TriggerQuery {
    /// How long to wait for the final outcome, such as `30s`.
    wait: Option<String>,
}

pub(crate) async fn runs(
    State(api): State<Interface>,
    ChildPath(id): ChildPath,
) -> Result<Json<History>, ApiError> {
    Ok(Json(pogo_schedule::history(api.supervisor()?, &id).await?))
}

pub(crate) async fn trigger(
    State(api): State<Interface>,
    ChildPath(id): ChildPath,
    QueryParams(query): QueryParams<TriggerQuery>,
) -> Result<Json<RunRecord>, ApiError> {
    let wait = query.wait.as_deref().map_or(Ok(Duration::ZERO), text::duration);
    let wait =
        wait.map_err(|error| ApiError::bad_request("bad_query", format!("`wait`: {error}")))?;
    if wait > MAX_WAIT {
        let error = format!(
            "invalid `wait` {wait:?}: the maximum is {MAX_WAIT:?}; poll `runs` to wait longer"
        );
        return Err(ApiError::bad_request("bad_query", error));
    }
    let deadline = Instant::now() + wait;
    let mut triggered = pogo_schedule::trigger(api.supervisor()?, &id).await?;
    // The trigger has succeeded, so the response is the latest record even if the wait fails.
    drop(timeout_at(deadline, triggered.wait()).await);
    Ok(Json(triggered.run().clone()))
}

/// Refuses a submitted program whose schedule would be misread or run twice. The `command` kind
/// cannot do this, because it has to keep running such specs if they are already stored.
pub(crate) fn check_schedule(spec: &ChildSpec) -> Result<(), ApiError> {
    #[derive(Deserialize)]
    struct Args {
        schedule: String,
        timezone: Option<String>,
    }
    let args = (spec.kind.as_str() == "command").then(|| spec.args.decode::<Args>());
    let Some(Ok(args)) = args else { return Ok(()) };
    Schedule::lenient(&args.schedule, args.timezone.as_deref())
        .and_then(|schedule| schedule.check(spec))
        .map_err(|error| ApiError::bad_request("bad_args", error.to_string()))
}

impl From<JobError> for ApiError {
    fn from(error: JobError) -> Self {
        let (status, code) = match &error {
            JobError::NotFound(_) => (StatusCode::NOT_FOUND, "not_found"),
            JobError::NotScheduled(_) => (StatusCode::CONFLICT, "not_scheduled"),
            JobError::Paused(_) => (StatusCode::CONFLICT, "paused"),
            JobError::NotRunning(_) => (StatusCode::CONFLICT, "not_running"),
            JobError::Unavailable(_) => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
            JobError::Stopped(stopped) => return (*stopped).into(),
            JobError::Unknown(_) | _ => (StatusCode::GATEWAY_TIMEOUT, "unknown_outcome"),
        };
        Self::new(status, code, error.to_string())
    }
}
