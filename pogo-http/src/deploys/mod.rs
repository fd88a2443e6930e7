//! Handlers for `/v1/deploys`: the specs before and after recent deploys, which `pogo rollback` reads.

mod format;
pub(super) mod heartbeat;
pub(super) mod manual_changes;
pub(super) mod progress;
mod retention;
mod writer;

use std::{cmp::Reverse, collections::BTreeSet};

use axum::{Extension, Json, body::Body, extract::State, http::HeaderMap};
use pogo_core::{
    id::ChildId,
    record::{Record, Stamp},
};
use pogo_runtime::{Stopped, Supervisor, internal};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::task::spawn_blocking;

pub(super) use self::writer::Writer;
use self::{
    format::Deploy,
    retention::{SLOTS, Slot},
};
use crate::{Interface, auth::Access, error::ApiError, limits, routes::extract::read_body};

/// A deploy in the response of `GET /v1/deploys`.
#[derive(Debug, Serialize)]
pub(super) struct Listed {
    #[serde(flatten)]
    deploy: Deploy,
    /// For the latest deploy, some of the children that an operator has replaced or stopped since.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    changed_since: BTreeSet<ChildId>,
}

/// Returns the deploys, the latest first. This needs full access, because specs can hold secrets.
pub(super) async fn list(
    State(api): State<Interface>,
    Extension(access): Extension<Access>,
) -> Result<Json<Vec<Listed>>, ApiError> {
    if access != Access::All {
        return Err(ApiError::read_only());
    }
    let deploys = all(api.supervisor()?).await?;
    let mut changed = manual_changes::find(api.supervisor()?, &deploys).await?;
    let listed = |deploy| Listed { deploy, changed_since: std::mem::take(&mut changed) };
    Ok(Json(deploys.into_iter().map(listed).collect()))
}

/// Returns the deploys, the latest first. Each child appears only in its latest deploy.
async fn all(supervisor: &Supervisor<()>) -> Result<Vec<Deploy>, ApiError> {
    let (_, slots) = read(supervisor).await?;
    let mut deploys: Vec<_> = slots.into_iter().filter_map(Slot::into_deploy).collect();
    deploys.sort_by_key(|deploy| Reverse(deploy.id));
    // Concurrent deploys can undo each other's cleanup.
    let mut seen = BTreeSet::new();
    deploys.retain_mut(|deploy| {
        let was_too_large = deploy.changes.is_empty();
        deploy.changes.retain(|id, _| seen.insert(id.clone()));
        was_too_large || !deploy.changes.is_empty()
    });
    Ok(deploys)
}

/// Adds or updates a deploy, and deletes what is no longer needed.
pub(super) async fn store(
    State(api): State<Interface>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Value>, ApiError> {
    let body = read_body(&headers, body, limits::BODY_BYTES).await?;
    let deploy = Deploy::parse(&body).map_err(|it| ApiError::bad_request("bad_json", it))?;
    let is_new = deploy.id == 0;
    let is_finished = deploy.finished;
    let id = writer::store(&api, deploy).await?;
    if !is_finished {
        heartbeat::renew(&api, id);
    }
    if is_new {
        manual_changes::clear(api.supervisor()?).await;
    }
    Ok(Json(json!({"id": id})))
}

async fn read(supervisor: &Supervisor<()>) -> Result<(Vec<Option<Stamp>>, Vec<Slot>), ApiError> {
    let records = internal::deploy_records(supervisor, SLOTS).await?;
    let stamps = records.iter().map(|it| it.as_ref().map(|record| record.stamp)).collect();
    let decode = |record: Option<Record>| Slot::decode(record.and_then(|it| it.value).as_deref());
    let slots = spawn_blocking(move || records.into_iter().map(decode).collect()).await;
    Ok((stamps, slots.or(Err(Stopped))?))
}
