//! What paths, queries and bodies say, read with errors of our own.

use axum::{
    body::Body,
    extract::{FromRequestParts, Path, Query},
    http::{StatusCode, header::CONTENT_TYPE, request::Parts},
};
use http_body_util::BodyExt;
use hyper::{HeaderMap, body::Body as _};
use pogo_core::{
    id::{ChildId, MemberName},
    room::list_for,
};
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::{Interface, error::ApiError, limits::BODY_WITHIN};
use crate::text;

/// The child that a path names: one that is present and may be meant, else what a new one is called.
#[derive(Debug)]
pub(super) struct ChildPath(pub(super) ChildId);

/// The member that a path names.
#[derive(Debug)]
pub(super) struct MemberPath(pub(super) MemberName);

/// The parameters of a query; unknown ones are refused by those who derive it so.
#[derive(Debug)]
pub(super) struct Asked<T>(pub(super) T);

impl FromRequestParts<Interface> for ChildPath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &Interface) -> Result<Self, ApiError> {
        let Path(given) = Path::<String>::from_request_parts(parts, state).await?;
        let supervisor = state.supervisor()?;
        for id in text::may_mean(&given).into_iter().filter_map(|id| ChildId::new(id).ok()) {
            if supervisor.lookup(&id).await?.is_some() {
                return Ok(Self(id));
            }
        }
        let name = text::name(&given);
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

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for Asked<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let Query(query) = Query::<T>::from_request_parts(parts, state).await?;
        Ok(Self(query))
    }
}

/// Takes a body of JSON of at most `most` bytes.
pub(super) async fn read_body(
    headers: &HeaderMap,
    mut body: Body,
    most: usize,
) -> Result<Vec<u8>, ApiError> {
    // A page of another site can send a form or plain text here unasked, but not this type.
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    if !kind.split(';').next().is_some_and(|it| it.trim().eq_ignore_ascii_case("application/json"))
    {
        let error = "the body must be JSON: send it with `Content-Type: application/json`";
        return Err(ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "not_json", error));
    }
    let too_large = || {
        let error = format!("the body is above {most} bytes: send it in parts");
        ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", error)
    };
    // What says so beforehand need not be read.
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    if announced > most {
        return Err(too_large());
    }
    let mut bytes = list_for(announced);
    let arrival = async {
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| {
                ApiError::bad_request("bad_body", format!("the body did not arrive: {error}"))
            })?;
            let data = frame.into_data().unwrap_or_default();
            if bytes.len().saturating_add(data.len()) > most {
                return Err(too_large());
            }
            bytes.extend_from_slice(&data);
        }
        Ok(())
    };
    timeout(BODY_WITHIN, arrival).await.map_err(|_elapsed| {
        let error = format!("the body did not arrive within {BODY_WITHIN:?}");
        ApiError::new(StatusCode::REQUEST_TIMEOUT, "too_slow", error)
    })??;
    Ok(bytes)
}
