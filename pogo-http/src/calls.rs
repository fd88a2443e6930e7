//! `/v1/children/{id}/call`: sends a request to a child on any member.

use std::time::Duration;

use axum::{
    Json,
    body::Body,
    extract::State,
    http::{HeaderMap, StatusCode},
};
use pogo_core::{id::FencingToken, runtime::CallError, spec::limits::CALL_BYTES};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{
    Interface,
    error::ApiError,
    extract::{ChildPath, QueryParams, read_body},
};
use crate::text;

/// The default and maximum timeouts for a call.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_TIMEOUT: Duration = Duration::from_secs(50);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CallQuery {
    /// The call timeout, such as `2s`.
    within: Option<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct CallResponse {
    reply: Box<RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<u64>,
}

pub(super) async fn call(
    State(api): State<Interface>,
    ChildPath(id): ChildPath,
    QueryParams(query): QueryParams<CallQuery>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<CallResponse>, ApiError> {
    let supervisor = api.supervisor()?;
    let within = query.within.as_deref().map(text::duration).transpose();
    let within = within.map_err(|error| ApiError::bad_request("bad_query", error))?;
    let within = within.unwrap_or(DEFAULT_TIMEOUT);
    if within > MAX_TIMEOUT {
        let error =
            format!("invalid `within` {within:?}: the maximum call timeout is {MAX_TIMEOUT:?}");
        return Err(ApiError::bad_request("bad_query", error));
    }
    let body = read_body(&headers, body, CALL_BYTES).await?;
    let request: Box<RawValue> = serde_json::from_slice(&body)
        .map_err(|error| ApiError::bad_request("bad_json", error.to_string()))?;
    let replied = supervisor.call_json(&id, &request, within).await?;
    Ok(Json(CallResponse { reply: replied.reply, token: replied.token.map(FencingToken::get) }))
}

impl From<CallError> for ApiError {
    fn from(error: CallError) -> Self {
        let (status, code) = match &error {
            CallError::NotFound { .. } => (StatusCode::NOT_FOUND, "not_found"),
            CallError::TooLarge { .. } => (StatusCode::PAYLOAD_TOO_LARGE, "too_large"),
            CallError::Illegible { .. } => (StatusCode::UNPROCESSABLE_ENTITY, "refused"),
            CallError::Paused { .. } => (StatusCode::CONFLICT, "paused"),
            CallError::NotStarted { .. } => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
            CallError::Busy { .. } => (StatusCode::SERVICE_UNAVAILABLE, "busy"),
            CallError::NoWay { .. } | CallError::Misconfigured { .. } => {
                (StatusCode::BAD_GATEWAY, "member_unreachable")
            }
            CallError::Timeout { may_have_run: false, .. }
            | CallError::Failing { .. }
            | CallError::Waiting { .. } => (StatusCode::GATEWAY_TIMEOUT, "not_read"),
            // The child may have processed the request.
            CallError::Timeout { .. }
            | CallError::Lost { .. }
            | CallError::Panicked { .. }
            | CallError::Reply { .. } => (StatusCode::GATEWAY_TIMEOUT, "unknown_outcome"),
            CallError::Stopped(stopped) => return (*stopped).into(),
            CallError::OtherKind { .. } | _ => (StatusCode::INTERNAL_SERVER_ERROR, "failed"),
        };
        Self::new(status, code, error.to_string())
    }
}
