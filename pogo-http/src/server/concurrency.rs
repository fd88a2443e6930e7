//! Concurrency limits for memory-intensive requests.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    http::StatusCode,
    middleware::Next,
    response::{IntoResponse, Response},
};
use hyper::body::Body as _;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use super::connection::with_guard;
use crate::{error::ApiError, limits};

/// A semaphore for one class of requests. Clones share the same permits.
#[derive(Debug, Clone)]
pub(crate) struct Limiter {
    free: Arc<Semaphore>,
    max: usize,
}

impl Limiter {
    pub(crate) fn new(max: usize) -> Self {
        Self { free: Arc::new(Semaphore::new(max)), max }
    }

    /// Waits for a permit. Returns a `busy` error on timeout.
    pub(crate) async fn acquire(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        let permit = timeout(limits::PERMIT_TIMEOUT, Arc::clone(&self.free).acquire_owned()).await;
        permit.ok().and_then(Result::ok).ok_or_else(|| {
            let error = format!(
                "too many concurrent requests of this type (limit {}): try again later",
                self.max
            );
            ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "busy", error)
        })
    }

    /// Returns a permit if one is immediately available.
    pub(crate) fn try_acquire(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.free).try_acquire_owned().ok()
    }
}

/// Middleware that holds a permit during a request. For a large response, it holds the permit until
/// the body has been sent.
pub(crate) async fn limit(
    State(limiter): State<Limiter>,
    request: Request,
    next: Next,
) -> Response {
    let permit = match limiter.acquire().await {
        Ok(permit) => permit,
        Err(error) => return error.into_response(),
    };
    let response = next.run(request).await;
    let size = response.body().size_hint();
    if size.exact().is_some_and(|bytes| bytes <= limits::SMALL_RESPONSE_BYTES) {
        return response;
    }
    response.map(|body| with_guard(body, permit))
}
