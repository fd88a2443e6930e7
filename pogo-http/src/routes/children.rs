//! Handlers for `/v1/children`: list, start, replace, stop, restart, pause and resume.

use std::sync::Arc;

use axum::{
    Extension, Json,
    body::Body,
    extract::State,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use pogo_core::{
    capacity::list_for,
    id::ChildId,
    node::{
        ChildInfo, Explanation, Listing, StartChildError, StartMode, Started, Status, Terminated,
    },
    spec::ChildSpec,
};
use pogo_runtime::{
    Batch, Stopped,
    internal::{self, sharding},
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, value::RawValue};

use super::{
    admission, batch,
    extract::{ChildPath, QueryParams, read_body},
    filter::Filter,
    rows,
};
use crate::{
    Interface, auth::Access, clock::monotonic, deploys::manual_changes, error::ApiError, limits,
    text,
};

pub(crate) async fn list(
    State(api): State<Interface>,
    filter: Filter,
) -> Result<Json<Vec<ChildInfo>>, ApiError> {
    let member = api.supervisor()?;
    let matches = |child: &ChildInfo| filter.matches(child);

    let mut children = filter.paging.read(member, filter.listing, matches).await?;
    rows::add(member, &filter, &mut children).await?;
    Ok(Json(children))
}

/// Lists the children that `pogo wait` examines. Under traffic, some on-demand child is always starting or stopping.
pub(crate) async fn awaited(
    State(api): State<Interface>,
) -> Result<Json<Vec<ChildInfo>>, ApiError> {
    Ok(Json(internal::inspect(api.supervisor()?, |node| node.awaited_children()).await?))
}

/// The response of `/v1/count`, which lets benchmarks count children without fetching the list.
#[derive(Debug, Serialize)]
pub(crate) struct Count {
    children: usize,
    running: usize,
    /// Time taken to list the children, in milliseconds.
    list_ms: f64,
    /// When the listing finished, in nanoseconds on the machine's monotonic clock.
    at_ns: u64,
}

pub(crate) async fn count(State(api): State<Interface>) -> Result<Json<Count>, ApiError> {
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

/// A child's status together with its spec.
#[derive(Debug, Serialize)]
pub(crate) struct ChildWithSpec {
    #[serde(flatten)]
    child: ChildInfo,
    #[serde(skip_serializing_if = "Option::is_none")]
    spec: Option<Arc<ChildSpec>>,
}

pub(crate) async fn one(
    State(api): State<Interface>,
    ChildPath(id): ChildPath,
    Extension(access): Extension<Access>,
) -> Result<Json<ChildWithSpec>, ApiError> {
    let supervisor = api.supervisor()?;
    check_known(&api, &id).await?;
    let child = supervisor.lookup(&id).await?.ok_or_else(|| absent(&id))?;
    let spec = supervisor.spec(&id).await?.map(|spec| access.redact(spec));
    Ok(Json(ChildWithSpec { child, spec }))
}

pub(crate) async fn explain(
    State(api): State<Interface>,
    ChildPath(id): ChildPath,
) -> Result<Json<Explanation>, ApiError> {
    check_known(&api, &id).await?;
    api.supervisor()?.explain(&id).await?.map(Json).ok_or_else(|| absent(&id))
}

/// Fails if this member neither lists the child nor knows that it does not exist.
pub(crate) async fn check_known(api: &Interface, id: &ChildId) -> Result<(), ApiError> {
    let member = api.supervisor()?;
    // The read of a row reports its own failure.
    if sharding::is_row(member, id) {
        return Ok(());
    }

    // A member that has just joined may learn during this check that the kind is sharded.
    let reason = internal::why_not_in_view(member, id).await?;
    let Some(reason) = reason.filter(|_| !sharding::is_row(member, id)) else { return Ok(()) };
    let error = format!("child {id:?} is not present on this member: {reason}");
    Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", error))
}

pub(crate) fn absent(id: &ChildId) -> ApiError {
    ApiError::not_found(format!("child {id:?} not found"))
}

/// The result of a request to change one child.
#[derive(Debug, Serialize)]
pub(crate) struct Outcome<'a> {
    id: RequestedId<'a>,
    result: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    child: Option<Box<ChildInfo>>,
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    refusal: Option<Box<ApiError>>,
}

/// The child id from the request, echoed in the response.
#[derive(Debug, Serialize)]
#[serde(untagged)]
enum RequestedId<'a> {
    Parsed(ChildId),
    /// The raw JSON value of `id`, or null if the field was missing.
    Raw(Option<&'a RawValue>),
}

impl<'a> Outcome<'a> {
    fn of(id: RequestedId<'a>, result: Result<Started, ApiError>) -> Self {
        let mut outcome = Self { id, result: "", child: None, refusal: None };
        outcome.set(result);
        outcome
    }

    fn set(&mut self, result: Result<Started, ApiError>) {
        (self.result, self.child, self.refusal) = match result {
            Ok(Started::AlreadyPresent(child)) => ("already_present", Some(Box::new(child)), None),
            Ok(_) => ("accepted", None, None),
            Err(error) if error.is_unknown_outcome() => ("unknown", None, Some(Box::new(error))),
            Err(refusal) => ("refused", None, Some(Box::new(refusal))),
        };
    }

    fn done(id: &ChildId, result: &'static str) -> Self {
        Self { id: RequestedId::Parsed(id.clone()), result, child: None, refusal: None }
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StartQuery {
    #[serde(default)]
    all_or_nothing: bool,
    /// Validates the specs without starting any child.
    #[serde(default)]
    dry_run: bool,
    /// Replaces existing children that have a different spec.
    #[serde(default)]
    replace: bool,
}

/// Starts a batch of children and returns one outcome per spec, in request order.
///
/// See [`status_of`] for the HTTP status.
pub(crate) async fn start(
    State(api): State<Interface>,
    QueryParams(query): QueryParams<StartQuery>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let supervisor = api.supervisor()?;
    let body = read_body(&headers, body, limits::BODY_BYTES).await?;
    if query.replace && query.all_or_nothing {
        let error =
            "`replace` cannot be combined with `all_or_nothing`: a replacement cannot be undone";
        return Err(ApiError::bad_request("bad_query", error));
    }
    let given = batch::split(&body)?;
    let mut good = list_for(given.len());
    // Valid specs are marked as accepted until the supervisor returns their results.
    let mut outcomes = Vec::with_capacity(given.len());
    for written in given {
        let read = batch::read(written);
        let id = match &read {
            Ok((spec, true)) => RequestedId::Parsed(spec.id.clone()),
            Ok((_, false)) | Err(_) => RequestedId::Raw(batch::id(written)),
        };
        let admitted = match read {
            Ok((spec, _)) => admission::check(supervisor, &spec).await.map(|()| spec),
            Err(error) => Err(error),
        };
        let result = admitted.and_then(|spec| {
            if query.dry_run {
                supervisor.check(&spec)?;
            } else {
                good.push(spec);
            }
            Ok(Started::Accepted)
        });
        outcomes.push(Outcome::of(id, result));
    }
    if !(query.dry_run || query.all_or_nothing && refuse_all_if_any_invalid(&mut outcomes)) {
        let batch = if query.all_or_nothing { Batch::AllOrNothing } else { Batch::EachAlone };
        let mode = if query.replace { StartMode::StartOrReplace } else { StartMode::Start };
        let mut started = internal::start_batch(supervisor, good, mode, batch).await.into_iter();
        for outcome in outcomes.iter_mut().filter(|it| it.refusal.is_none()) {
            outcome.set(started.next().map_or_else(|| Err(Stopped.into()), |it| Ok(it?)));
        }
    }
    Ok((status_of(&outcomes), Json(outcomes)).into_response())
}

/// Returns 200 if all specs succeeded, and 207 if some did. Otherwise returns the status of the first error,
/// except that an unknown outcome takes precedence: any other status would claim that nothing was changed.
fn status_of(outcomes: &[Outcome<'_>]) -> StatusCode {
    let errors = || outcomes.iter().filter_map(|outcome| outcome.refusal.as_ref());
    let refusal = errors().find(|it| it.is_unknown_outcome()).or_else(|| errors().next());
    match refusal {
        None => StatusCode::OK,
        Some(refusal) if outcomes.iter().all(|it| it.refusal.is_some()) => refusal.status,
        Some(_) => StatusCode::MULTI_STATUS,
    }
}

/// If any spec is invalid, refuses all the others with the first error and returns `true`.
fn refuse_all_if_any_invalid(outcomes: &mut [Outcome<'_>]) -> bool {
    let first = outcomes.iter().find_map(|outcome| outcome.refusal.as_ref());
    let Some(reason) = first.map(|refusal| refusal.error.clone()) else { return false };
    for outcome in outcomes.iter_mut().filter(|it| it.refusal.is_none()) {
        outcome.set(Err(StartChildError::RefusedTogether { reason: reason.clone() }.into()));
    }
    true
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PutQuery {
    #[serde(default)]
    replace: Replace,
}

/// How `PUT` treats an existing child that has a different spec.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Replace {
    /// Keep the existing child and refuse the request.
    #[default]
    False,
    /// Replace the child, or start it if it does not exist.
    True,
    /// Replace the child, or fail if it does not exist.
    Existing,
}

/// Normalizes the id of a new child. A child that already has the normalized id is never replaced, because the
/// request may have meant one that has just been stopped.
async fn put_target(
    api: &Interface,
    id: ChildId,
    replace: Replace,
) -> Result<(ChildId, Replace), ApiError> {
    let name = text::name(id.as_str());
    if name.as_deref() == Ok(id.as_str())
        || matches!(replace, Replace::Existing)
        || internal::lookup_child(api.supervisor()?, &id).await?.is_some()
    {
        return Ok((id, replace));
    }
    let name = name.map_err(|error| ApiError::bad_request("bad_id", error.to_string()))?;
    Ok((ChildId::new(name)?, Replace::False))
}

pub(crate) async fn put(
    State(api): State<Interface>,
    ChildPath(id): ChildPath,
    QueryParams(query): QueryParams<PutQuery>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Outcome<'static>>, ApiError> {
    let supervisor = api.supervisor()?;
    let (id, replace) = put_target(&api, id, query.replace).await?;
    let body = read_body(&headers, body, limits::SPEC_BYTES).await?;
    let mut spec: Map<String, Value> = serde_json::from_slice(&body)
        .map_err(|error| ApiError::bad_request("bad_json", error.to_string()))?;
    // Parse with a placeholder id: the path may name a stored id that normalization would change or
    // reject.
    let named = spec.insert("id".to_owned(), "-".into());
    if named.is_some_and(|named| named != id.as_str()) {
        let error = "the id in the body differs from the id in the path: omit it from the body";
        return Err(ApiError::bad_request("bad_spec", error));
    }
    let mut spec = text::spec(Value::Object(spec))
        .map_err(|error| ApiError::bad_request("bad_spec", error))?;
    spec.id = id.clone();
    admission::check(supervisor, &spec).await?;
    let may_replace = !matches!(replace, Replace::False);
    let replaces = may_replace && supervisor.spec(&id).await?.is_some_and(|old| *old != spec);
    let started = match replace {
        Replace::False => supervisor.start_child(spec).await?,
        Replace::True => supervisor.start_or_replace(spec).await?,
        Replace::Existing => supervisor.replace_child(spec).await?,
    };
    if replaces {
        manual_changes::mark(supervisor, &id).await;
    }
    Ok(Json(Outcome::of(RequestedId::Parsed(id), Ok(started))))
}

pub(crate) async fn terminate(
    State(api): State<Interface>,
    ChildPath(id): ChildPath,
) -> Result<Json<Outcome<'static>>, ApiError> {
    if api.supervisor()?.terminate_child(&id).await? == Terminated::NotFound {
        return Err(absent(&id));
    }
    // No deploy has a row.
    if !sharding::is_row(api.supervisor()?, &id) {
        manual_changes::mark(api.supervisor()?, &id).await;
    }
    Ok(Json(Outcome::done(&id, "accepted")))
}

/// Stops a batch of children and returns one outcome per id, in request order.
pub(crate) async fn terminate_many(
    State(api): State<Interface>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let supervisor = api.supervisor()?;
    let body = read_body(&headers, body, limits::BODY_BYTES).await?;
    let mut ids = Vec::new();
    for given in batch::split_ids(&body)? {
        ids.push(ChildPath::exact(&api, &given).await?.0);
    }
    let results = supervisor.terminate_children(ids.clone()).await;
    let outcomes = ids.into_iter().zip(results).map(|(id, result)| match result {
        Ok(Terminated::NotFound) => Outcome::of(RequestedId::Parsed(id.clone()), Err(absent(&id))),
        Ok(_) => Outcome::done(&id, "accepted"),
        Err(error) => Outcome::of(RequestedId::Parsed(id), Err(error.into())),
    });
    let outcomes: Vec<_> = outcomes.collect();
    Ok((status_of(&outcomes), Json(outcomes)).into_response())
}

pub(crate) async fn restart(
    State(api): State<Interface>,
    ChildPath(id): ChildPath,
) -> Result<Json<Outcome<'static>>, ApiError> {
    accepted_if(api.supervisor()?.restart_child(&id).await?, &id)
}

pub(crate) async fn pause(
    State(api): State<Interface>,
    ChildPath(id): ChildPath,
) -> Result<Json<Outcome<'static>>, ApiError> {
    accepted_if(api.supervisor()?.pause_child(&id).await?, &id)
}

pub(crate) async fn resume(
    State(api): State<Interface>,
    ChildPath(id): ChildPath,
) -> Result<Json<Outcome<'static>>, ApiError> {
    accepted_if(api.supervisor()?.resume_child(&id).await?, &id)
}

fn accepted_if(exists: bool, id: &ChildId) -> Result<Json<Outcome<'static>>, ApiError> {
    if exists { Ok(Json(Outcome::done(id, "accepted"))) } else { Err(absent(id)) }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use pogo_core::{membership::MembershipError, node::RequestError};

    use super::*;

    fn refused_and_unknown() -> [Outcome<'static>; 2] {
        let unknown =
            RequestError::Unknown { waited: Duration::ZERO, source: MembershipError::SessionEnded };
        [RequestError::Stopping, unknown]
            .map(|error| Outcome::of(RequestedId::Raw(None), Err(error.into())))
    }

    #[test]
    fn batch_with_an_unknown_outcome_is_not_reported_as_refused() {
        let outcomes = refused_and_unknown();
        assert_eq!(status_of(&outcomes), StatusCode::GATEWAY_TIMEOUT);
        assert_eq!(status_of(&outcomes[..1]), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(outcomes.map(|it| it.result), ["refused", "unknown"]);
    }
}
