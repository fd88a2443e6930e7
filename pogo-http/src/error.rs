//! Error responses, and the mapping from library errors to HTTP status codes.

use std::fmt;

use axum::{
    Json,
    extract::rejection::{PathRejection, QueryRejection},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use pogo_core::{
    id::{ChildId, IdError, MemberName},
    node::{ChildInfo, RequestError, StartChildError},
};
use pogo_runtime::{LookupError, Stopped};
use serde::Serialize;

/// An error response: an HTTP status and a JSON body.
#[derive(Debug, Clone, Serialize)]
pub(super) struct ApiError {
    #[serde(skip)]
    pub(super) status: StatusCode,
    /// A human-readable message with the cause and the remedy.
    pub(super) error: String,
    /// A stable, machine-readable error code.
    pub(super) code: &'static str,
    /// The existing child that conflicts with the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) child: Option<Box<ChildInfo>>,
}

impl ApiError {
    pub(super) fn new(status: StatusCode, code: &'static str, error: impl Into<String>) -> Self {
        Self { status, error: error.into(), code, child: None }
    }

    /// Returns whether the request may have been applied despite this error.
    pub(super) fn is_unknown_outcome(&self) -> bool {
        self.code == "unknown_outcome"
    }

    pub(super) fn bad_request(code: &'static str, error: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, code, error)
    }

    pub(super) fn not_found(error: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, "not_found", error)
    }

    pub(super) fn method() -> Self {
        let error = "method not allowed for this path: GET / lists the routes";
        Self::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", error)
    }

    pub(super) fn not_ready(error: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "not_ready", error)
    }

    pub(super) fn busy(error: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "busy", error)
    }

    pub(super) fn no_logs(id: &ChildId) -> Self {
        let error = format!(
            "no live member has output of {id:?}: only `command` children that have run have logs"
        );
        Self::new(StatusCode::NOT_FOUND, "no_logs", error)
    }

    /// Returns the error for a proxied request that reached the wrong member.
    pub(super) fn misdirected(at: &str) -> Self {
        let error = format!("the request for member {at:?} reached a different member");
        Self::new(StatusCode::MISDIRECTED_REQUEST, "other_member", error)
    }

    /// Returns the error for a request that could not be proxied to `member`.
    pub(super) fn unreachable(member: &MemberName, why: impl fmt::Display) -> Self {
        let error = format!(
            "cannot reach {member}, which runs this child ({why}): query that member directly, or \
             bind its HTTP API to an address that other members can reach"
        );
        Self::new(StatusCode::BAD_GATEWAY, "member_unreachable", error)
    }

    pub(super) fn read_only() -> Self {
        let error = "this token is read-only: use the full-access token";
        Self::new(StatusCode::FORBIDDEN, "read_only", error)
    }

    /// Returns the error for a plain HTTP request to an HTTPS server.
    #[cfg(feature = "tls")]
    pub(super) fn encrypted() -> Self {
        Self::bad_request("https_wanted", "this agent requires HTTPS: use an https:// address")
    }

    pub(super) fn joining() -> Self {
        Self::not_ready("the member has not joined its cluster yet: try again in a moment")
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        (self.status, Json(self)).into_response()
    }
}

impl From<Stopped> for ApiError {
    fn from(stopped: Stopped) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "stopped", stopped.to_string())
    }
}

impl From<LookupError> for ApiError {
    fn from(error: LookupError) -> Self {
        if let LookupError::Stopped(stopped) = error {
            return stopped.into();
        }
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", error.to_string())
    }
}

impl From<IdError> for ApiError {
    fn from(error: IdError) -> Self {
        Self::bad_request("bad_id", error.to_string())
    }
}

impl From<PathRejection> for ApiError {
    fn from(rejection: PathRejection) -> Self {
        Self::bad_request("bad_path", rejection.body_text())
    }
}

impl From<QueryRejection> for ApiError {
    fn from(rejection: QueryRejection) -> Self {
        Self::bad_request("bad_query", rejection.body_text())
    }
}

impl From<RequestError> for ApiError {
    fn from(error: RequestError) -> Self {
        let (status, code) = match &error {
            RequestError::Unavailable { .. } => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
            // The request may have been applied.
            RequestError::Unknown { .. } => (StatusCode::GATEWAY_TIMEOUT, "unknown_outcome"),
            RequestError::Refused(_) | RequestError::TemporaryChild { .. } => {
                (StatusCode::UNPROCESSABLE_ENTITY, "refused")
            }
            RequestError::MemberIsLive { .. } => (StatusCode::CONFLICT, "member_is_live"),
            RequestError::UnknownMember { .. } | RequestError::UnknownFailedMember { .. } => {
                (StatusCode::NOT_FOUND, "unknown_member")
            }
            RequestError::Stopping => (StatusCode::SERVICE_UNAVAILABLE, "stopping"),
            _ => (StatusCode::INTERNAL_SERVER_ERROR, "failed"),
        };
        Self::new(status, code, error.to_string())
    }
}

impl From<StartChildError> for ApiError {
    fn from(error: StartChildError) -> Self {
        let text = error.to_string();
        match error {
            StartChildError::Spec(_) => Self::bad_request("bad_spec", text),
            StartChildError::Args { .. } => Self::bad_request("bad_args", text),
            StartChildError::Duplicate { .. } => Self::bad_request("duplicate", text),
            StartChildError::Unsupported { .. } => Self::bad_request("unsupported", text),
            StartChildError::Conflict { id, present } => {
                let text = format!(
                    "{id:?} already exists with another spec: replace it, or stop it first"
                );
                let mut error = Self::new(StatusCode::CONFLICT, "conflict", text);
                error.child = Some(present);
                error
            }
            StartChildError::InOtherSet { .. } => {
                Self::new(StatusCode::CONFLICT, "in_other_set", text)
            }
            StartChildError::NotFound { .. } => Self::not_found(text),
            StartChildError::RefusedTogether { .. } => {
                Self::new(StatusCode::CONFLICT, "refused_together", text)
            }
            StartChildError::Request(error) => error.into(),
            _ => Self::new(StatusCode::INTERNAL_SERVER_ERROR, "failed", text),
        }
    }
}
