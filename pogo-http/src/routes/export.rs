//! `/v1/export`: streams the names and states of one kind of entity as JSON lines.

use axum::{
    Extension, Router,
    body::Body,
    extract::State,
    http::{StatusCode, header::CONTENT_TYPE},
    middleware::from_fn_with_state,
    response::{IntoResponse, Response},
    routing::get,
};
use futures_util::{StreamExt, stream};
use pogo_core::id::{ChildId, Kind};
use pogo_entity::{Scan, ScanError};
use pogo_runtime::internal::{self, sharding};
use serde::Deserialize;
use serde_json::{json, value::RawValue};

use super::extract::QueryParams;
use crate::{
    Interface,
    auth::Access,
    error::ApiError,
    limits,
    server::concurrency::{self, Limiter},
};

/// A chunk for each line would cost both sides more than the line itself. A chunk never waits for further lines.
const LINES_PER_CHUNK: usize = 250;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ExportQuery {
    kind: String,
    /// The start of the names.
    #[serde(default)]
    prefix: String,
}

pub(crate) fn routes() -> Router<Interface> {
    let limit = from_fn_with_state(Limiter::new(limits::EXPORTS), concurrency::limit);
    Router::new().route("/v1/export", get(export).layer(limit))
}

/// Streams an export. It needs full access, because states are the application's data.
async fn export(
    State(api): State<Interface>,
    Extension(access): Extension<Access>,
    query: Result<QueryParams<ExportQuery>, ApiError>,
) -> Result<Response, ApiError> {
    if access != Access::All {
        return Err(ApiError::read_only());
    }
    let QueryParams(ExportQuery { kind, prefix }) = query?;
    let kind = Kind::new(kind)?;
    check_kind(&api, &kind).await?;
    let scan = Scan::of_kind(api.supervisor()?, kind.as_str(), &prefix);
    let lines = stream::unfold(Some(scan), |scan| async move {
        let mut scan = scan?;
        let item = scan.next().await;
        let continues =
            item.as_ref().is_some_and(|it| !matches!(it, Err(ScanError::Interrupted(_))));
        Some((line(item) + "\n", continues.then_some(scan)))
    });

    let chunks = lines.ready_chunks(LINES_PER_CHUNK).map(|lines| Ok::<_, !>(lines.concat()));
    Ok(([(CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(chunks)).into_response())
}

/// Refuses a misspelt kind, whose empty export would look like a success. No member that runs the kind has to be live.
async fn check_kind(api: &Interface, kind: &Kind) -> Result<(), ApiError> {
    let supervisor = api.supervisor()?;
    if sharding::sharded_kinds(supervisor).contains(kind) {
        return Ok(());
    }

    let prefix = format!("{kind}/");
    // An id such as `account/ada` would pass for its kind.
    let is_registered = !kind.as_str().contains('/')
        && internal::is_entity(supervisor, &ChildId::new(prefix.as_str())?).await?;
    if is_registered || !supervisor.children_page(&prefix, None, 1).await?.is_empty() {
        return Ok(());
    }
    let error =
        format!("no member runs entities of the kind {kind:?}, and no id begins with {prefix:?}");
    Err(ApiError::new(StatusCode::NOT_FOUND, "unknown_kind", error))
}

/// Returns the line for an item, or for the end of a complete scan.
fn line(item: Option<Result<(String, Box<RawValue>), ScanError>>) -> String {
    match item {
        Some(Ok((name, state))) => {
            // The text is copied, so that numbers stay exact. A line break in JSON can only be whitespace.
            let state = state.get().replace(['\n', '\r'], " ");
            format!(r#"{{"name":{},"state":{state}}}"#, json!(name))
        }
        Some(Err(error)) => {
            let code = match error {
                ScanError::Undecodable { .. } => "undecodable",
                ScanError::StateLost { .. } => "state_lost",
                ScanError::Interrupted(_) | _ => "unavailable",
            };
            json!({"name": error.name(), "error": error.to_string(), "code": code}).to_string()
        }
        None => json!({"done": true}).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_stays_on_one_line_with_exact_numbers() {
        let state = "[\r\n340282366920938463463374607431768211455, 0.10, \"a\\nb\"]";
        let state = RawValue::from_string(state.to_owned()).unwrap();
        assert_eq!(
            line(Some(Ok(("\"".to_owned(), state)))),
            r#"{"name":"\"","state":[  340282366920938463463374607431768211455, 0.10, "a\nb"]}"#
        );
    }
}
