//! `/v1/children`.

use std::sync::Arc;

use axum::{
    Json,
    body::Body,
    extract::State,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use pogo_core::{
    id::ChildId,
    node::{ChildInfo, Explanation, Listing, StartChildError, Started, Status, Terminated},
    room::list_for,
    runtime::{Batch, Stopped},
    spec::ChildSpec,
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, value::RawValue};

use super::{
    Interface, batch,
    error::ApiError,
    filter::Filter,
    limits,
    path::{Asked, ChildPath, read_body},
};
use crate::{clock::monotonic, text};

pub(super) async fn list(
    State(api): State<Interface>,
    filter: Filter,
) -> Result<Json<Vec<ChildInfo>>, ApiError> {
    let mut children = api.supervisor()?.which_children(filter.listing).await?;
    children.retain(|child| filter.admits(child));
    Ok(Json(children))
}

/// How many children there are, for those who measure: counting here spares them a long list.
#[derive(Debug, Serialize)]
pub(super) struct Count {
    children: usize,
    running: usize,
    /// How long listing them took.
    list_ms: f64,
    /// When they had been listed, on the machine's monotonic clock.
    at_ns: u64,
}

pub(super) async fn count(State(api): State<Interface>) -> Result<Json<Count>, ApiError> {
    let asked_at = monotonic();
    let children = api.supervisor()?.which_children(Listing::Global).await?;
    let at = monotonic();
    Ok(Json(Count {
        children: children.len(),
        running: children.iter().filter(|child| child.status == Status::Running).count(),
        list_ms: at.saturating_sub(asked_at).as_secs_f64() * 1_000.0,
        at_ns: u64::try_from(at.as_nanos()).unwrap_or(u64::MAX),
    }))
}

/// A child, and what it was started with.
#[derive(Debug, Serialize)]
pub(super) struct Whole {
    #[serde(flatten)]
    child: ChildInfo,
    #[serde(skip_serializing_if = "Option::is_none")]
    spec: Option<Arc<ChildSpec>>,
}

pub(super) async fn one(
    State(api): State<Interface>,
    ChildPath(id): ChildPath,
) -> Result<Json<Whole>, ApiError> {
    let supervisor = api.supervisor()?;
    let child = supervisor.lookup(&id).await?.ok_or_else(|| absent(&id))?;
    Ok(Json(Whole { child, spec: supervisor.spec(&id).await? }))
}

pub(super) async fn explain(
    State(api): State<Interface>,
    ChildPath(id): ChildPath,
) -> Result<Json<Explanation>, ApiError> {
    api.supervisor()?.explain(&id).await?.map(Json).ok_or_else(|| absent(&id))
}

pub(super) fn absent(id: &ChildId) -> ApiError {
    ApiError::not_found(format!("{id:?} is not present"))
}

/// What became of one request for a child.
#[derive(Debug, Serialize)]
pub(super) struct Outcome<'a> {
    id: Given<'a>,
    result: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    child: Option<Box<ChildInfo>>,
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    refusal: Option<Box<ApiError>>,
}

/// An id as it was given.
#[derive(Debug, Serialize)]
#[serde(untagged)]
enum Given<'a> {
    Read(ChildId),
    /// Whatever stood in its place; null where there was none.
    Written(Option<&'a RawValue>),
}

impl<'a> Outcome<'a> {
    fn of(id: Given<'a>, result: Result<Started, ApiError>) -> Self {
        let mut outcome = Self { id, result: "", child: None, refusal: None };
        outcome.set(result);
        outcome
    }

    fn set(&mut self, result: Result<Started, ApiError>) {
        (self.result, self.child, self.refusal) = match result {
            Ok(Started::AlreadyPresent(child)) => ("already_present", Some(Box::new(child)), None),
            Ok(_) => ("accepted", None, None),
            Err(refusal) => ("refused", None, Some(Box::new(refusal))),
        };
    }

    fn done(id: &ChildId, result: &'static str) -> Self {
        Self { id: Given::Read(id.clone()), result, child: None, refusal: None }
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct StartQuery {
    #[serde(default)]
    all_or_nothing: bool,
    /// Checks them, and starts nothing.
    #[serde(default)]
    dry_run: bool,
}

/// One outcome per spec, in order. The status is 200 where none was refused, that of the first
/// refusal where nothing was started, and 207 where some were.
pub(super) async fn start(
    State(api): State<Interface>,
    Asked(query): Asked<StartQuery>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let supervisor = api.supervisor()?;
    let body = read_body(&headers, body, limits::BODY_BYTES).await?;
    let given = batch::split(&body)?;
    let mut good = list_for(given.len());
    // Each counts as accepted until more is known.
    let mut outcomes = Vec::with_capacity(given.len());
    for written in given {
        let read = batch::read(written);
        let id = match &read {
            Ok((spec, true)) => Given::Read(spec.id.clone()),
            Ok((_, false)) | Err(_) => Given::Written(batch::id(written)),
        };
        let result = read.and_then(|(spec, _)| {
            if query.dry_run {
                supervisor.check(&spec)?;
            } else {
                good.push(spec);
            }
            Ok(Started::Accepted)
        });
        outcomes.push(Outcome::of(id, result));
    }
    if !(query.dry_run || query.all_or_nothing && refuse_with_the_first(&mut outcomes)) {
        let batch = if query.all_or_nothing { Batch::AllOrNothing } else { Batch::EachAlone };
        let mut started = supervisor.start_children(good, batch).await.into_iter();
        for outcome in outcomes.iter_mut().filter(|it| it.refusal.is_none()) {
            outcome.set(started.next().map_or_else(|| Err(Stopped.into()), |it| Ok(it?)));
        }
    }
    Ok((status_of(&outcomes), Json(outcomes)).into_response())
}

fn status_of(outcomes: &[Outcome<'_>]) -> StatusCode {
    let refusal = outcomes.iter().find_map(|outcome| outcome.refusal.as_ref());
    match refusal {
        None => StatusCode::OK,
        Some(refusal) if outcomes.iter().all(|it| it.refusal.is_some()) => refusal.status,
        Some(_) => StatusCode::MULTI_STATUS,
    }
}

/// One spec that cannot be read refuses all; whether there is one.
fn refuse_with_the_first(outcomes: &mut [Outcome<'_>]) -> bool {
    let first = outcomes.iter().find_map(|outcome| outcome.refusal.as_ref());
    let Some(reason) = first.map(|refusal| refusal.error.clone()) else { return false };
    for outcome in outcomes.iter_mut().filter(|it| it.refusal.is_none()) {
        outcome.set(Err(StartChildError::RefusedTogether { reason: reason.clone() }.into()));
    }
    true
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PutQuery {
    #[serde(default)]
    replace: Replace,
}

/// What a `PUT` does to a child that is present with another spec.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Replace {
    /// It stays, and the request is refused.
    #[default]
    False,
    /// It is replaced.
    True,
    /// It is replaced, and must be present.
    Existing,
}

pub(super) async fn put(
    State(api): State<Interface>,
    ChildPath(id): ChildPath,
    Asked(query): Asked<PutQuery>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Outcome<'static>>, ApiError> {
    let supervisor = api.supervisor()?;
    let body = read_body(&headers, body, limits::SPEC_BYTES).await?;
    let mut spec: Map<String, Value> = serde_json::from_slice(&body)
        .map_err(|error| ApiError::bad_request("bad_json", error.to_string()))?;
    // The path names it, and may name one that was stored under what nobody types.
    let named = spec.insert("id".to_owned(), "-".into());
    if named.is_some_and(|named| named != id.as_str()) {
        let error = "the id in the body is another than that in the path: leave it out";
        return Err(ApiError::bad_request("bad_spec", error));
    }
    let mut spec = text::spec(Value::Object(spec))
        .map_err(|error| ApiError::bad_request("bad_spec", error))?;
    spec.id = id.clone();
    let started = match query.replace {
        Replace::False => supervisor.start_child(spec).await?,
        Replace::True => supervisor.start_or_replace(spec).await?,
        Replace::Existing => supervisor.replace_child(spec).await?,
    };
    Ok(Json(Outcome::of(Given::Read(id), Ok(started))))
}

pub(super) async fn terminate(
    State(api): State<Interface>,
    ChildPath(id): ChildPath,
) -> Result<Json<Outcome<'static>>, ApiError> {
    if api.supervisor()?.terminate_child(&id).await? == Terminated::NotFound {
        return Err(absent(&id));
    }
    Ok(Json(Outcome::done(&id, "accepted")))
}

pub(super) async fn restart(
    State(api): State<Interface>,
    ChildPath(id): ChildPath,
) -> Result<Json<Outcome<'static>>, ApiError> {
    if api.supervisor()?.restart_child(&id).await? {
        Ok(Json(Outcome::done(&id, "accepted")))
    } else {
        Err(absent(&id))
    }
}
