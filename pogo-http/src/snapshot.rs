//! Handlers for `/v1/snapshot`: save and restore.

use std::convert::Infallible;

use axum::{
    Extension,
    body::Body,
    extract::State,
    http::{HeaderMap, StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use futures_util::{StreamExt, stream};
use pogo_core::runtime::{ClusterSnapshot, RestoreOptions, RestoreReport, SnapshotError, Stopped};
use serde_json::{Value, json};
use tokio::{sync::mpsc, task::spawn_blocking};

use super::{
    Interface,
    auth::Access,
    error::ApiError,
    extract::{QueryParams, has_content_type, receive},
    limits,
};

const MEDIA_TYPE: &str = "application/octet-stream";

/// Returns a snapshot. It needs full access, because it contains the children's state.
pub(super) async fn save(
    State(api): State<Interface>,
    Extension(access): Extension<Access>,
) -> Result<Response, ApiError> {
    if access != Access::All {
        return Err(ApiError::read_only());
    }
    let snapshot = api.supervisor()?.save_snapshot().await?;
    let bytes = spawn_blocking(move || snapshot.to_bytes()).await.or(Err(Stopped))?;
    Ok(([(CONTENT_TYPE, MEDIA_TYPE)], bytes).into_response())
}

/// Restores a snapshot. An error status means that nothing was changed. Otherwise the body has JSON
/// lines with the progress, followed by the report or an error.
pub(super) async fn restore(
    State(api): State<Interface>,
    QueryParams(options): QueryParams<RestoreOptions>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let supervisor = api.supervisor()?.clone();
    if !has_content_type(&headers, MEDIA_TYPE) {
        let error = format!("send the snapshot with `Content-Type: {MEDIA_TYPE}`");
        return Err(ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "not_binary", error));
    }
    let bytes = receive(body, limits::SNAPSHOT_BYTES, limits::SNAPSHOT_TIMEOUT).await?;
    let snapshot =
        spawn_blocking(move || ClusterSnapshot::from_bytes(&bytes)).await.or(Err(Stopped))?;
    let snapshot =
        snapshot.map_err(|error| ApiError::bad_request("bad_snapshot", error.to_string()))?;
    let (sender, mut lines) = mpsc::unbounded_channel::<Result<Value, ApiError>>();
    // The restore continues if the client disconnects, so send errors are ignored.
    tokio::spawn(async move {
        let progress = |it: &RestoreReport| {
            drop(sender.send(Ok(json!({"done": it.done(), "total": it.total}))));
        };
        let result = supervisor.restore_snapshot(&snapshot, options, progress).await;
        drop(sender.send(result.map(|report| json!(report)).map_err(ApiError::from)));
    });
    let first = lines.recv().await.ok_or(Stopped)??;
    let lines = stream::iter([Ok(first)]).chain(stream::poll_fn(move |cx| lines.poll_recv(cx)));
    let body = Body::from_stream(lines.map(|line| {
        let line = line.unwrap_or_else(|error| json!(error));
        Ok::<_, Infallible>(format!("{line}\n"))
    }));
    Ok(([(CONTENT_TYPE, "application/x-ndjson")], body).into_response())
}

impl From<SnapshotError> for ApiError {
    fn from(error: SnapshotError) -> Self {
        let (status, code) = match &error {
            SnapshotError::CannotRun { .. } => (StatusCode::CONFLICT, "cannot_run"),
            SnapshotError::Backend(_) => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
            SnapshotError::Stopped(_) => (StatusCode::SERVICE_UNAVAILABLE, "stopped"),
            _ => (StatusCode::INTERNAL_SERVER_ERROR, "failed"),
        };
        Self::new(status, code, error.to_string())
    }
}
