//! Handler for `DELETE /v1/kinds/{kind}`, which retires a kind.

use std::{pin::pin, time::Duration};

use axum::{
    Json,
    extract::{Path, State, rejection::PathRejection},
    http::StatusCode,
};
use pogo_core::id::Kind;
use pogo_runtime::RetireError;
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::timeout};

use crate::{Interface, error::ApiError, routes::extract::QueryParams};

/// How long one request deletes. The client repeats it, and shows the progress meanwhile.
const STEP: Duration = Duration::from_secs(5);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RetireQuery {
    confirm: Option<u64>,
}

/// The response of `DELETE /v1/kinds/{kind}`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Retirement {
    /// The number of children or rows that this request has deleted. Rows include forks and tombstones.
    pub deleted: u64,
    /// Whether the kind is gone. Otherwise repeat the request.
    pub is_finished: bool,
}

impl Retirement {
    /// The response of a request that finds nothing left to delete.
    pub const FINISHED: Self = Self { deleted: 0, is_finished: true };
}

pub(crate) async fn retire(
    State(api): State<Interface>,
    kind: Result<Path<String>, PathRejection>,
    QueryParams(query): QueryParams<RetireQuery>,
) -> Result<Json<Retirement>, ApiError> {
    let kind = Kind::new(kind?.0)?;

    let (sender, mut progress) = watch::channel(0);
    let report = |count| sender.send_modify(|deleted| *deleted = count);
    let mut retirement = pin!(api.supervisor()?.retire_kind(&kind, query.confirm, report));

    loop {
        let result = timeout(STEP, &mut retirement).await;
        let has_progressed = progress.has_changed().unwrap_or_default();
        let deleted = *progress.borrow_and_update();

        match result {
            Ok(result) => {
                result?;
                return Ok(Json(Retirement { deleted, is_finished: true }));
            }
            Err(_late) if deleted > 0 => {
                return Ok(Json(Retirement { deleted, is_finished: false }));
            }
            // Another request would begin the search for pending messages again.
            Err(_late) if has_progressed => {}
            Err(_late) => {
                let error = format!(
                    "the backend has confirmed no deletion within {STEP:?}: repeat the request"
                );
                return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", error));
            }
        }
    }
}

impl From<RetireError> for ApiError {
    fn from(error: RetireError) -> Self {
        let text = error.to_string();
        match error {
            RetireError::NotSharded { .. } => {
                Self::new(StatusCode::NOT_FOUND, "unknown_kind", text)
            }
            RetireError::InUse { .. } | RetireError::PendingMessages { .. } => {
                Self::new(StatusCode::CONFLICT, "refused", text)
            }
            RetireError::Unconfirmed { entities: count, .. }
            | RetireError::UnconfirmedChildren { children: count, .. } => {
                let text =
                    format!("nothing was changed: {text}; to proceed, confirm the number {count}");
                Self::new(StatusCode::CONFLICT, "unconfirmed", text)
            }
            RetireError::Incomplete(_) | _ => {
                Self::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", text)
            }
        }
    }
}
