//! Extractors for paths, queries and bodies that report failures as JSON errors.

use axum::{
    body::{Body, Bytes},
    extract::{FromRequestParts, Path, Query},
    http::{StatusCode, header::CONTENT_TYPE, request::Parts},
};
use http_body_util::BodyExt;
use hyper::{HeaderMap, body::Body as _};
use pogo_core::{
    capacity::list_for,
    id::{ChildId, MemberName},
};
use pogo_runtime::internal::lookup_child;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use crate::{Interface, error::ApiError, limits::BODY_TIMEOUT, text};

/// The child id in a request path. For a change it is [exact](Self::exact). For a read it resolves to an
/// existing child if one matches, and to the normalized id otherwise.
#[derive(Debug)]
pub(crate) struct ChildPath(pub(crate) ChildId);

/// The member name in a request path.
#[derive(Debug)]
pub(crate) struct MemberPath(pub(crate) MemberName);

/// Query parameters. `T` rejects unknown parameters if it uses `deny_unknown_fields`.
#[derive(Debug)]
pub(crate) struct QueryParams<T>(pub(crate) T);

impl FromRequestParts<Interface> for ChildPath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &Interface) -> Result<Self, ApiError> {
        let Path(given) = Path::<String>::from_request_parts(parts, state).await?;
        if parts.method.is_safe() {
            Self::closest(state, &given).await
        } else {
            Self::exact(state, &given).await
        }
    }
}

impl ChildPath {
    /// Returns an id that does not depend on which children exist. Otherwise a repeated stop would delete
    /// the next best match.
    pub(crate) async fn exact(api: &Interface, given: &str) -> Result<Self, ApiError> {
        let id = ChildId::new(text::exact_name(given))?;
        if id.as_str() != given
            && let Ok(literal) = ChildId::new(given)
            && lookup_child(api.supervisor()?, &literal).await?.is_some()
        {
            let escaped = text::printable_name(given);
            let error = format!(
                "`{given}` is the id of one child and the escaped form of another, so nothing was changed: \
                 write `{escaped}` for the former"
            );
            return Err(ApiError::bad_request("bad_id", error));
        }
        Ok(Self(id))
    }

    async fn closest(api: &Interface, given: &str) -> Result<Self, ApiError> {
        let supervisor = api.supervisor()?;
        let candidates = text::may_mean(given);
        let name = text::name(given);
        let is_unambiguous = name.as_ref().is_ok_and(|name| candidates.iter().all(|it| it == name));
        let candidates = if is_unambiguous { Vec::new() } else { candidates };
        for id in candidates.into_iter().filter_map(|id| ChildId::new(id).ok()) {
            if lookup_child(supervisor, &id).await?.is_some() {
                return Ok(Self(id));
            }
        }
        let name = name.map_err(|error| ApiError::bad_request("bad_id", error.to_string()))?;
        Ok(Self(ChildId::new(name)?))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for MemberPath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let Path(name) = Path::<String>::from_request_parts(parts, state).await?;
        Ok(Self(MemberName::new(name)?))
    }
}

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for QueryParams<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let Query(query) = Query::<T>::from_request_parts(parts, state).await?;
        Ok(Self(query))
    }
}

/// Reads a JSON request body of at most `max` bytes.
pub(crate) async fn read_body(
    headers: &HeaderMap,
    body: Body,
    max: usize,
) -> Result<Vec<u8>, ApiError> {
    if !has_content_type(headers, "application/json") {
        let error = "the body must be JSON: send it with `Content-Type: application/json`";
        return Err(ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "not_json", error));
    }
    receive(body, max).await
}

/// Checks the media type of a request. This protects against CSRF, because browsers need a
/// preflight to send JSON or binary types cross-origin.
pub(crate) fn has_content_type(headers: &HeaderMap, expected: &str) -> bool {
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    kind.split(';').next().is_some_and(|it| it.trim().eq_ignore_ascii_case(expected))
}

/// Reads a request body of at most `max` bytes.
async fn receive(mut body: Body, max: usize) -> Result<Vec<u8>, ApiError> {
    let too_large = || {
        let error = format!("the request body exceeds {max} bytes: send smaller requests");
        ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", error)
    };
    // Reject an oversized `Content-Length` without reading the body.
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    if announced > max {
        return Err(too_large());
    }
    let mut bytes = list_for(announced);
    let arrival = async {
        while let Some(data) = next_part(&mut body).await? {
            if bytes.len().saturating_add(data.len()) > max {
                return Err(too_large());
            }
            bytes.extend_from_slice(&data);
        }
        Ok(())
    };
    timeout(BODY_TIMEOUT, arrival).await.map_err(|_elapsed| {
        let error = format!("timed out reading the request body after {BODY_TIMEOUT:?}");
        ApiError::new(StatusCode::REQUEST_TIMEOUT, "too_slow", error)
    })??;
    Ok(bytes)
}

/// Returns the next bytes of a request body, or `None` at its end.
pub(crate) async fn next_part(body: &mut Body) -> Result<Option<Bytes>, ApiError> {
    let frame = body.frame().await.transpose().map_err(|error| {
        ApiError::bad_request("bad_body", format!("cannot read the request body: {error}"))
    })?;
    Ok(frame.map(|it| it.into_data().unwrap_or_default()))
}
