//! Handlers for `/v1/snapshot`: save, restore, abandon a restore and accept a loss.

use std::{
    env,
    io::{self, Write},
};

use axum::{
    Extension, Json,
    body::Body,
    extract::State,
    http::{HeaderMap, StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use futures_util::{StreamExt, stream};
use pogo_runtime::{RestoreOptions, RestoreReport, SnapshotError, SnapshotFile, Stopped};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::{sync::mpsc, task::spawn_blocking, time::timeout};

use super::extract::{QueryParams, has_content_type, next_part};
use crate::{
    Interface, LOG,
    auth::Access,
    error::ApiError,
    limits::{SNAPSHOT_BYTES_IN_MEMORY, SNAPSHOT_TIMEOUT},
    spool::Spool,
};

const MEDIA_TYPE: &str = "application/octet-stream";

#[derive(Debug, Deserialize)]
pub(crate) struct SaveQuery {
    #[serde(default)]
    allow_inexact: bool,
}

/// Streams a snapshot. It needs full access, because it contains the children's state. An error after the status has
/// been sent breaks the connection, which leaves the file without its checksum.
pub(crate) async fn save(
    State(api): State<Interface>,
    Extension(access): Extension<Access>,
    QueryParams(query): QueryParams<SaveQuery>,
) -> Result<Response, ApiError> {
    if access != Access::All {
        return Err(ApiError::read_only());
    }

    let mut snapshot = api.supervisor()?.stream_snapshot().await?;
    if query.allow_inexact {
        snapshot = snapshot.allow_inexact();
    }

    // A refusal must be in the status, so that the client does not overwrite its file.
    let first = snapshot.next_chunk().await?;
    let rest = stream::try_unfold(snapshot, |mut snapshot| async move {
        let chunk = snapshot.next_chunk().await;
        if let Err(error) = &chunk {
            tracing::warn!(target: LOG, %error, "failed to save a snapshot");
        }
        chunk.map(|chunk| chunk.map(|chunk| (chunk, snapshot)))
    });

    let chunks = stream::iter(first.map(Ok)).chain(rest);
    Ok(([(CONTENT_TYPE, MEDIA_TYPE)], Body::from_stream(chunks)).into_response())
}

/// Restores a snapshot. An error status means that nothing was changed. Otherwise the body has JSON
/// lines with the progress, followed by the report or an error.
pub(crate) async fn restore(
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
    let file = receive(body).await?;
    let (sender, mut lines) = mpsc::unbounded_channel::<Result<Value, ApiError>>();
    // The restore continues if the client disconnects, so send errors are ignored.
    tokio::spawn(async move {
        let progress = |it: &RestoreReport| {
            drop(sender.send(Ok(json!({"done": it.done(), "total": it.total}))));
        };
        let result = supervisor.restore_snapshot_file(file, options, progress).await;
        drop(sender.send(result.map(|report| json!(report)).map_err(ApiError::from)));
    });
    let first = lines.recv().await.ok_or(Stopped)??;
    let lines = stream::iter([Ok(first)]).chain(stream::poll_fn(move |cx| lines.poll_recv(cx)));
    let body = Body::from_stream(lines.map(|line| {
        let line = line.unwrap_or_else(|error| json!(error));
        Ok::<_, !>(format!("{line}\n"))
    }));
    Ok(([(CONTENT_TYPE, "application/x-ndjson")], body).into_response())
}

/// Gives up an unfinished restore.
pub(crate) async fn abandon(State(api): State<Interface>) -> Result<Json<Value>, ApiError> {
    let abandoned = api.supervisor()?.abandon_restore().await?;
    Ok(Json(json!({"abandoned": abandoned})))
}

/// Accepts the reported losses of data.
pub(crate) async fn accept_loss(State(api): State<Interface>) -> Result<Json<Value>, ApiError> {
    let accepted = api.supervisor()?.accept_loss().await?;
    Ok(Json(json!({"accepted": accepted})))
}

/// Stores an upload in a temporary file and verifies it.
async fn receive(mut body: Body) -> Result<SnapshotFile<Spool>, ApiError> {
    let too_slow = |_elapsed| {
        let error = format!("received no part of the snapshot for {SNAPSHOT_TIMEOUT:?}");
        ApiError::new(StatusCode::REQUEST_TIMEOUT, "too_slow", error)
    };
    let mut spool = spawn_blocking(|| Spool::new(&env::temp_dir())).await.or(Err(Stopped))?;
    let mut size = 0_usize;
    while let Some(part) =
        timeout(SNAPSHOT_TIMEOUT, next_part(&mut body)).await.map_err(too_slow)??
    {
        size = size.saturating_add(part.len());
        if spool.is_in_memory() && size > SNAPSHOT_BYTES_IN_MEMORY {
            let reason = "the directory is not writable, and at most 1 GiB is kept in memory";
            return Err(upload_error(&io::Error::other(reason)));
        }
        let written = spawn_blocking(move || spool.write_all(&part).map(|()| spool)).await;
        spool = written.or(Err(Stopped))?.map_err(|error| upload_error(&error))?;
    }
    let file = spawn_blocking(move || SnapshotFile::open(spool)).await.or(Err(Stopped))?;
    file.map_err(|error| upload_error(&error))
}

fn upload_error(error: &io::Error) -> ApiError {
    if error.kind() == io::ErrorKind::InvalidData {
        return ApiError::bad_request("bad_snapshot", error.to_string());
    }
    let error = format!(
        "cannot store the snapshot in {} ({error}): start the member with TMPDIR set to a directory with enough space",
        env::temp_dir().display()
    );
    ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", error)
}

impl From<SnapshotError> for ApiError {
    fn from(error: SnapshotError) -> Self {
        let (status, code) = match &error {
            SnapshotError::CannotRun { .. } => (StatusCode::CONFLICT, "cannot_run"),
            SnapshotError::OtherSnapshot { .. } => (StatusCode::CONFLICT, "other_snapshot"),
            SnapshotError::Inexact { .. } => (StatusCode::CONFLICT, "inexact"),
            SnapshotError::NotOverwritten { .. } => (StatusCode::CONFLICT, "not_overwritten"),
            SnapshotError::Backend(_)
            | SnapshotError::File { .. }
            | SnapshotError::NoQuorum { .. } => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
            SnapshotError::Stopped(_) => (StatusCode::SERVICE_UNAVAILABLE, "stopped"),
            _ => (StatusCode::INTERNAL_SERVER_ERROR, "failed"),
        };
        Self::new(status, code, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn wrong_file_is_refused_before_the_upload_ends() {
        for (parts, reason) in [(["po", "ny"], "not a Pogo"), (["pogo snapshot", " 3"], "version")]
        {
            let endless = stream::iter(parts.map(Ok::<_, !>)).chain(stream::pending());
            let error = receive(Body::from_stream(endless)).await.unwrap_err();
            assert_eq!(error.code, "bad_snapshot");
            assert!(error.error.contains(reason), "{error:?}");
        }
    }
}
