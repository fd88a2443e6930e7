//! The stages of a shutdown, and their effect on the API.

use axum::{
    body::Body,
    extract::{Request, State},
    http::header::CONTENT_TYPE,
    middleware::Next,
    response::{IntoResponse, Response},
};
use futures_util::StreamExt;
use tokio::sync::watch;

use crate::error::ApiError;

/// How far the server has shut down. The stages are in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Serving,
    /// The readiness probes fail, and other requests are served.
    Unready,
    /// The listener is closed, and requests in progress can complete.
    Closing,
    /// All connections are closed.
    Aborted,
}

/// Waits until the server has reached `stage`, or has been dropped.
pub(super) async fn reached(mut current: watch::Receiver<Stage>, stage: Stage) {
    drop(current.wait_for(|current| *current >= stage).await);
}

/// Middleware that fails the readiness probes and ends the event streams during a shutdown.
pub(super) async fn apply_stage(
    State(stage): State<watch::Receiver<Stage>>,
    request: Request,
    next: Next,
) -> Response {
    let is_readiness_probe = matches!(request.uri().path(), "/readyz" | "/readyz/rollout");
    if is_readiness_probe && *stage.borrow() >= Stage::Unready {
        return ApiError::not_ready("the member is shutting down").into_response();
    }

    let response = next.run(request).await;
    let media_type = response.headers().get(CONTENT_TYPE);
    if media_type.is_none_or(|media_type| media_type != "text/event-stream") {
        return response;
    }

    // Otherwise an open dashboard would delay every shutdown until the timeout.
    let closing = reached(stage, Stage::Closing);
    response.map(|events| Body::from_stream(events.into_data_stream().take_until(closing)))
}
