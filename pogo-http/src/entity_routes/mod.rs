//! Offers chosen handlers of an entity to the clients of an application.

use std::{collections::BTreeMap, fmt, marker::PhantomData, sync::Arc};

use axum::{
    Json, Router,
    body::Body,
    extract::{Path, State, rejection::PathRejection},
    http::{HeaderMap, Method, StatusCode, header::ALLOW},
    response::{IntoResponse, Response},
    routing::get,
};
use pogo_entity::{
    Cause, Entity, EntityError,
    untyped::{ARGS_BYTES, PublicHandler, with_key_alias},
};
use pogo_runtime::{Supervisor, internal};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::{error::ApiError, routes::extract::read_body};

const DEFAULT_BODY_LIMIT: usize = 64 * 1024;

/// Routes that let programs in any language call chosen methods of the entities `E`.
///
/// **The routes have no authentication.** Add your own as a layer, which can read the path parameters `entity` and `handler`.
///
/// `POST /{entity}/{handler}` calls a method, with the same guarantees as a call from Rust. A write creates its entity. The request needs
/// `Content-Type: application/json`. Its body is empty, the only argument, or an array of several. The header `Idempotency-Key` sets
/// the write's [key](pogo_entity::WriteCall::key). A read without arguments also accepts `GET`.
///
/// A key may be in quotes: `"k"` and `k` are the same key, unless `k` contains a quote or a backslash. The entity stores the first spelling.
/// A call from Rust recognizes only that spelling.
///
/// | Status | `code` in the body | Meaning |
/// |---|---|---|
/// | 200 | | The body is the method's reply |
/// | 204 | | The write has been applied, but its reply is no longer available |
/// | 404 | `missing` | A read found no entity |
/// | 409 | `key_used` | A different write with this key has been applied |
/// | 422 | `rejected` | The method returned the error in the field `rejected`. Nothing has changed |
/// | 503 | `not_applied` | Nothing has changed. The fields `cause` and `retryable` tell whether to try again |
/// | 504 | `unknown_outcome` | The write may have been applied. Repeat it only with its key |
/// | 400, 405, 408, 413, 415 | Various | The request is invalid, names a handler that is not offered, or leads to a state or reply that JSON cannot represent. Nothing has changed |
///
/// The routes do not keep the member alive.
#[must_use]
pub struct EntityRoutes<E> {
    member: Supervisor<()>,
    handlers: BTreeMap<String, PublicHandler>,
    body_limit: usize,
    entity: PhantomData<fn() -> E>,
}

/// [`EntityRoutes`] cannot offer a handler.
#[derive(Clone, thiserror::Error)]
#[error(
    "cannot offer the handler {name:?} of the kind {kind:?}: it must be a `pub` or `pub(crate)` method in a `#[pogo::entity]` \
     block, and must not have the signature of a result handler (to rule that out, return a value); \
     the choices are {choices:?}"
)]
pub struct EntityRoutesError {
    kind: &'static str,
    name: String,
    choices: Vec<&'static str>,
}

impl<E: Entity> EntityRoutes<E> {
    /// Offers the methods with these names, and no others.
    ///
    /// # Errors
    /// Fails if a method is unknown or private, or if `E` does not use the attribute. It also fails if a method could be a result handler,
    /// because a client could then forge a result. Such a write returns nothing, and has one or two arguments. The last one is a
    /// `Delivery` or has the result type of one of the kind's effects, alone or at the end of a pair.
    ///
    /// If an ordinary method has that signature, let it return a value, or give the effect's result a type of its own.
    pub fn new<B>(member: &Supervisor<B>, handlers: &[&str]) -> Result<Self, EntityRoutesError> {
        let public = PublicHandler::all::<E>();
        let find = |&name: &&str| match public.iter().find(|it| it.name() == name) {
            Some(&handler) => Ok((name.to_owned(), handler)),
            None => Err(EntityRoutesError {
                kind: E::KIND,
                name: name.to_owned(),
                choices: public.iter().map(|it| it.name()).collect(),
            }),
        };

        Ok(Self {
            member: internal::detached(member),
            handlers: handlers.iter().map(find).collect::<Result<_, _>>()?,
            body_limit: DEFAULT_BODY_LIMIT,
            entity: PhantomData,
        })
    }

    /// Limits the size of a request's body. The default is 64 KiB, and the maximum is 1,020 KiB.
    pub fn body_limit(self, bytes: usize) -> Self {
        Self { body_limit: bytes.min(ARGS_BYTES), ..self }
    }

    /// Returns an axum 0.8 router, which works under any prefix.
    pub fn into_router<S>(self) -> Router<S> {
        Router::new()
            .route("/{entity}/{handler}", get(call::<E>).post(call::<E>))
            .with_state(Arc::new(self))
    }

    fn handler(&self, name: &str) -> Result<PublicHandler, ApiError> {
        self.handlers.get(name).copied().ok_or_else(|| {
            // The status 404 is reserved for a missing entity.
            let error =
                format!("unknown handler {name:?}, expected one of {:?}", self.handlers.keys());
            ApiError::bad_request("unknown_handler", error)
        })
    }
}

#[derive(Deserialize)]
struct Target {
    entity: String,
    handler: String,
}

async fn call<E: Entity>(
    State(routes): State<Arc<EntityRoutes<E>>>,
    target: Result<Path<Target>, PathRejection>,
    method: Method,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let Path(target) = target?;
    let handler = routes.handler(&target.handler)?;
    let entity = E::named(&routes.member, &target.entity)?;

    let body = if method == Method::POST {
        read_body(&headers, body, routes.body_limit).await?
    } else if handler.is_write() {
        let error = ApiError {
            error: "this handler is a write: use POST".to_owned(),
            ..ApiError::method()
        };
        return Ok(([(ALLOW, "POST")], error).into_response());
    } else {
        Vec::new()
    };
    let args = serde_json::from_slice(if body.is_empty() { b"null" } else { &body })
        .map_err(|error| ApiError::bad_request("bad_json", error.to_string()))?;

    let mut call = handler.call(&entity, args);
    if let Some(key) = idempotency_key(&headers)? {
        call = call.key(key);
        if let Some(alias) = other_spelling(key) {
            call = with_key_alias(call, alias);
        }
    }
    Ok(call.await.map_or_else(|error| failure(&error), |reply| Json(reply).into_response()))
}

/// Refuses an unusable key, because ignoring it would let a retry be applied twice.
fn idempotency_key(headers: &HeaderMap) -> Result<Option<&str>, ApiError> {
    let mut keys = headers.get_all("idempotency-key").iter().map(|it| it.to_str());
    match (keys.next(), keys.next()) {
        (None, _) => Ok(None),
        (Some(Ok(key)), None) => Ok(Some(key)),
        _ => Err(ApiError::bad_request(
            "bad_key",
            "send one `Idempotency-Key` of visible ASCII characters",
        )),
    }
}

/// Adds or removes the quotes of a key.
///
/// Keys are not normalized instead, because a retry would then miss a key that is already stored with its quotes.
fn other_spelling(key: &str) -> Option<String> {
    let unquoted = key.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    if unquoted.unwrap_or(key).contains(['"', '\\']) {
        return None;
    }

    Some(unquoted.map_or_else(|| format!("\"{key}\""), str::to_owned))
}

/// The body of a response to a call that has failed.
#[derive(Serialize)]
struct Failure<'a> {
    error: String,
    code: &'static str,
    retryable: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    cause: Option<Cause>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rejected: Option<&'a RawValue>,
}

fn failure(error: &EntityError<Box<RawValue>>) -> Response {
    let (status, code) = match error {
        EntityError::ReplyLost => return StatusCode::NO_CONTENT.into_response(),
        EntityError::Missing => (StatusCode::NOT_FOUND, "missing"),
        EntityError::KeyUsed => (StatusCode::CONFLICT, "key_used"),
        EntityError::Rejected(_) => (StatusCode::UNPROCESSABLE_ENTITY, "rejected"),
        EntityError::NotApplied { cause: Cause::InvalidValue | Cause::InvalidRequest, .. } => {
            (StatusCode::BAD_REQUEST, "invalid")
        }
        EntityError::NotApplied { .. } => (StatusCode::SERVICE_UNAVAILABLE, "not_applied"),
        EntityError::Unknown { .. } | _ => (StatusCode::GATEWAY_TIMEOUT, "unknown_outcome"),
    };

    let cause = error.cause();
    let rejected = if let EntityError::Rejected(it) = error { Some(&**it) } else { None };
    let text = match (rejected, cause) {
        (Some(_), _) => "the entity rejected the request".to_owned(),
        // The message of a panic can quote the entity's state. Its member has logged it.
        (_, Some(Cause::Panicked)) => {
            "the request was not applied: its handler panicked".to_owned()
        }
        _ => error.to_string(),
    };

    let body = Failure { error: text, code, retryable: error.is_retryable(), cause, rejected };
    (status, Json(body)).into_response()
}

impl<E> fmt::Debug for EntityRoutes<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EntityRoutes")
            .field("handlers", &self.handlers.keys())
            .finish_non_exhaustive()
    }
}

/// Shows the message, because this format is printed if `main` returns the error.
impl fmt::Debug for EntityRoutesError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests;
