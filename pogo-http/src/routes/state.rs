//! `/v1/children/{id}/state`: shows a child's stored states, chooses between them, and replaces them.

use axum::{
    Extension, Json,
    body::Body,
    extract::State,
    http::{HeaderMap, StatusCode},
};
use pogo_core::spec::limits::STATE_BYTES;
use pogo_runtime::{ChildState, ChildStateError, ReplacedState, Stopped};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::extract::{ChildPath, QueryParams, read_body};
use crate::{Interface, auth::Access, error::ApiError};

/// The limit of a new state allows for the whitespace of an edited file.
const NEW_STATE_BYTES: usize = 4 * STATE_BYTES;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ChoiceQuery {
    /// `current`, `empty` or the name of a fork.
    choose: String,
}

/// Returns the states. This needs full access, because they are the application's data.
pub(crate) async fn show(
    State(api): State<Interface>,
    Extension(access): Extension<Access>,
    ChildPath(id): ChildPath,
) -> Result<Json<ChildState>, ApiError> {
    if access != Access::All {
        return Err(ApiError::read_only());
    }
    Ok(Json(api.supervisor()?.child_state(&id).await?))
}

pub(crate) async fn choose(
    State(api): State<Interface>,
    ChildPath(id): ChildPath,
    QueryParams(query): QueryParams<ChoiceQuery>,
) -> Result<Json<ChildState>, ApiError> {
    let supervisor = api.supervisor()?.clone();
    let member = supervisor.clone();
    let child = id.clone();
    change(async move { member.choose_state(&child, query.choose.as_str().into()).await }).await?;
    supervisor.child_state(&id).await.map(Json).map_err(|it| unknown_outcome(&it))
}

pub(crate) async fn set(
    State(api): State<Interface>,
    ChildPath(id): ChildPath,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<ReplacedState>, ApiError> {
    let supervisor = api.supervisor()?.clone();
    let body = read_body(&headers, body, NEW_STATE_BYTES).await?;
    let state: Box<RawValue> = serde_json::from_slice(&body).map_err(|error| {
        ApiError::bad_request("bad_json", format!("the state is not valid JSON: {error}"))
    })?;
    change(async move { supervisor.set_state(&id, &state).await }).await.map(Json)
}

/// Runs a change to its end even if the client disconnects, because the child would otherwise stay paused for 45 s.
async fn change<T: Send + 'static>(
    operation: impl Future<Output = Result<T, ChildStateError>> + Send + 'static,
) -> Result<T, ApiError> {
    match tokio::spawn(operation).await.unwrap_or_else(|_| Err(Stopped.into())) {
        Ok(result) => Ok(result),
        Err(error @ (ChildStateError::NotFound { .. } | ChildStateError::Refused { .. })) => {
            Err(error.into())
        }
        Err(error) => Err(unknown_outcome(&error)),
    }
}

fn unknown_outcome(error: &ChildStateError) -> ApiError {
    ApiError::new(StatusCode::GATEWAY_TIMEOUT, "unknown_outcome", error.to_string())
}

impl From<ChildStateError> for ApiError {
    fn from(error: ChildStateError) -> Self {
        let (status, code) = match &error {
            ChildStateError::NotFound { .. } => (StatusCode::NOT_FOUND, "not_found"),
            ChildStateError::Refused { .. } => (StatusCode::CONFLICT, "bad_choice"),
            ChildStateError::Stopped(stopped) => return (*stopped).into(),
            ChildStateError::Backend(_) | _ => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
        };
        Self::new(status, code, error.to_string())
    }
}
