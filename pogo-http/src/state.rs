//! `/v1/children/{id}/state`: shows a child's stored states, and chooses between them.

use axum::{Extension, Json, extract::State, http::StatusCode};
use pogo_core::runtime::{ChildState, ChildStateError};
use serde::Deserialize;

use super::{
    Interface,
    auth::Access,
    error::ApiError,
    extract::{ChildPath, QueryParams},
};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ChoiceQuery {
    /// `current`, `empty` or the name of a fork.
    choose: String,
}

/// Returns the states. This needs full access, because they are the application's data.
pub(super) async fn show(
    State(api): State<Interface>,
    Extension(access): Extension<Access>,
    ChildPath(id): ChildPath,
) -> Result<Json<ChildState>, ApiError> {
    if access != Access::All {
        return Err(ApiError::read_only());
    }
    Ok(Json(api.supervisor()?.child_state(&id).await?))
}

pub(super) async fn choose(
    State(api): State<Interface>,
    ChildPath(id): ChildPath,
    QueryParams(query): QueryParams<ChoiceQuery>,
) -> Result<Json<ChildState>, ApiError> {
    let supervisor = api.supervisor()?;
    let unknown = |error: ChildStateError| {
        ApiError::new(StatusCode::GATEWAY_TIMEOUT, "unknown_outcome", error.to_string())
    };
    match supervisor.choose_state(&id, query.choose.as_str().into()).await {
        Ok(()) => supervisor.child_state(&id).await.map(Json).map_err(unknown),
        Err(error @ (ChildStateError::NotFound { .. } | ChildStateError::Refused { .. })) => {
            Err(error.into())
        }
        Err(error) => Err(unknown(error)),
    }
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
