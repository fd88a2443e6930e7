//! The handler for `/v1/apply`, which makes children equal to a list of specs.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    Json,
    body::Body,
    extract::State,
    http::{HeaderMap, StatusCode},
};
use pogo_core::{
    id::{ChildId, SetName},
    spec::ChildSpec,
};
use pogo_runtime::{ApplyError, ApplyOptions};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{
    admission, batch,
    extract::{QueryParams, read_body},
};
use crate::{Interface, error::ApiError, limits, text};

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ApplyQuery {
    set: Option<String>,
    revision: Option<u64>,
    prune: bool,
    dry_run: bool,
}

/// The request body. Specs are decoded separately, so that each can fail on its own.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct List<'a> {
    #[serde(borrow)]
    specs: Option<&'a RawValue>,
    keep: Option<Vec<ChildId>>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Difference {
    created: Vec<ChildId>,
    changed: Vec<ChildId>,
    stopped: Vec<ChildId>,
    unchanged: Vec<ChildId>,
    previous: Vec<Arc<ChildSpec>>,
    finished: Vec<ChildId>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    sets: BTreeMap<ChildId, SetName>,
    failed: Vec<Failure>,
    #[serde(skip_serializing_if = "Option::is_none")]
    superseded_by: Option<u64>,
}

#[derive(Debug, Serialize)]
struct Failure {
    /// `None` if the spec's id is missing or is not a string.
    id: Option<String>,
    #[serde(flatten)]
    error: ApiError,
}

pub(crate) async fn apply(
    State(api): State<Interface>,
    QueryParams(query): QueryParams<ApplyQuery>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Difference>, ApiError> {
    let supervisor = api.supervisor()?;
    let body = read_body(&headers, body, limits::BODY_BYTES).await?;
    let list = parse(&body)?;
    let mut specs = Vec::new();
    let mut failed = Vec::new();
    for written in batch::split(list.specs.map_or("[]", RawValue::get).as_bytes())? {
        match batch::read(written) {
            Ok((spec, _)) => match admission::check(supervisor, &spec).await {
                Ok(()) => specs.push(spec),
                Err(error) => failed.push(Failure { id: Some(spec.id.into()), error }),
            },
            Err(error) => {
                let id = batch::id(written).and_then(|id| serde_json::from_str(id.get()).ok());
                failed.push(Failure { id, error });
            }
        }
    }
    let mut options = ApplyOptions::default();
    options.set = query.set.as_deref().map(set_name).transpose()?;
    options.revision = query.revision;
    options.prune = query.prune && failed.is_empty();
    options.dry_run = query.dry_run;
    options.keep = list.keep.unwrap_or_default();
    let report = match supervisor.apply(specs, &options).await {
        Err(ApplyError::Incomplete(report)) => *report,
        result => result?,
    };
    for (id, error) in report.failed {
        failed.push(Failure { id: Some(id.into()), error: error.into() });
    }
    Ok(Json(Difference {
        created: report.created,
        changed: report.changed,
        stopped: report.stopped,
        unchanged: report.unchanged,
        previous: report.previous,
        finished: report.finished,
        sets: report.sets,
        failed,
        superseded_by: report.superseded_by,
    }))
}

/// Parses the body. It needs at least one field, so that a missing list cannot empty a set.
fn parse(body: &[u8]) -> Result<List<'_>, ApiError> {
    const EXPECTED: &str = r#"expected a body like {"specs": [...]}"#;
    match serde_json::from_slice::<List<'_>>(body) {
        Ok(list) if list.specs.is_some() || list.keep.is_some() => Ok(list),
        Ok(_) => Err(ApiError::bad_request("bad_json", EXPECTED)),
        Err(error) => Err(ApiError::bad_request("bad_json", format!("{EXPECTED}: {error}"))),
    }
}

fn set_name(given: &str) -> Result<SetName, ApiError> {
    let name = text::name(given)
        .map_err(|error| ApiError::bad_request("bad_id", format!("invalid set name: {error}")))?;
    Ok(SetName::new(name)?)
}

impl From<ApplyError> for ApiError {
    fn from(error: ApplyError) -> Self {
        let (status, code) = match error {
            ApplyError::Request(error) => return error.into(),
            ApplyError::RevisionWithoutSet | ApplyError::EmptyList => {
                (StatusCode::BAD_REQUEST, "bad_query")
            }
            ApplyError::TooManyChildren { .. } => (StatusCode::PAYLOAD_TOO_LARGE, "too_large"),
            ApplyError::RevisionConflict { .. } => (StatusCode::CONFLICT, "revision_conflict"),
            ApplyError::Backend(_) | ApplyError::Stopped(_) => {
                (StatusCode::GATEWAY_TIMEOUT, "unknown_outcome")
            }
            ApplyError::Name(_) | ApplyError::Incomplete(_) | _ => {
                (StatusCode::INTERNAL_SERVER_ERROR, "failed")
            }
        };
        Self::new(status, code, error.to_string())
    }
}
