//! Handlers for `/v1/deploys`: the specs before and after recent deploys, which `pogo rollback` reads.

mod format;
mod retention;

use std::{collections::BTreeMap, time::SystemTime};

use axum::{
    Extension, Json,
    body::Body,
    extract::State,
    http::{HeaderMap, StatusCode},
};
use pogo_core::{
    membership::MembershipError,
    node::{Feature, RequestError},
    record::{Record, Stamp},
    runtime::{SnapshotError, Stopped, Supervisor},
};
use serde_json::{Value, json};
use tokio::task::spawn_blocking;

use self::{
    format::Deploy,
    retention::{SLOTS, Slot},
};
use super::{Interface, auth::Access, error::ApiError, extract::read_body, limits};

/// How often a record is written if other deploys keep taking its slot.
const ATTEMPTS: usize = 8;

/// Returns the deploys, the latest first. This needs full access, because specs can hold secrets.
pub(super) async fn list(
    State(api): State<Interface>,
    Extension(access): Extension<Access>,
) -> Result<Json<Vec<Deploy>>, ApiError> {
    if access != Access::All {
        return Err(ApiError::read_only());
    }
    let (_, slots) = read(api.supervisor()?).await?;
    let mut deploys: Vec<_> = slots.into_iter().filter_map(Slot::into_deploy).collect();
    deploys.sort_by_key(|deploy| std::cmp::Reverse(deploy.id));
    Ok(Json(deploys))
}

/// Adds or updates a deploy, and deletes what is no longer needed.
pub(super) async fn store(
    State(api): State<Interface>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<Value>, ApiError> {
    let supervisor = api.supervisor()?;
    let body = read_body(&headers, body, limits::BODY_BYTES).await?;
    let deploy = Deploy::parse(&body).map_err(|it| ApiError::bad_request("bad_json", it))?;
    for _ in 0..ATTEMPTS {
        if let Some(id) = try_store(supervisor, deploy.clone()).await? {
            return Ok(Json(json!({"id": id})));
        }
    }
    Err(ApiError::busy("other deploys keep changing the records: try again"))
}

/// Returns the deploy's id, or `None` if another request has changed its slot.
async fn try_store(supervisor: &Supervisor<()>, deploy: Deploy) -> Result<Option<u64>, ApiError> {
    let (stamps, slots) = read(supervisor).await?;
    let specs = supervisor.specs().await?;
    let plan = move || {
        let specs: BTreeMap<_, _> = specs.iter().map(|spec| (&spec.id, &**spec)).collect();
        let (id, writes) = retention::plan(slots, deploy, &specs, unix_millis());
        let encode = |(slot, it): (usize, Option<Deploy>)| (slot, it.as_ref().map(Deploy::encode));
        (id, writes.into_iter().map(encode).collect::<Vec<_>>())
    };
    let (id, writes) = spawn_blocking(plan).await.or(Err(Stopped))?;
    for (index, (slot, value)) in writes.into_iter().enumerate() {
        let stored = stamps.get(slot).copied().flatten();
        let result = supervisor.replace_deploy_record(slot, stored, value).await;
        // The first write is the deploy's own. The next request repeats a cleanup that fails.
        if index == 0 && !result.map_err(|it| write_error(&it))? {
            return Ok(None);
        }
    }
    Ok(Some(id))
}

async fn read(supervisor: &Supervisor<()>) -> Result<(Vec<Option<Stamp>>, Vec<Slot>), ApiError> {
    if !supervisor.supports_deploy_records().await? {
        let (feature, members) = (Feature::DeployRecords, supervisor.members().await?);
        if let Some(old) = members.into_iter().find(|it| !it.supports(feature)) {
            return Err(RequestError::NeedsUpgrade { feature, member: old.id.name }.into());
        }
    }
    let records = supervisor.deploy_records(SLOTS).await?;
    let stamps = records.iter().map(|it| it.as_ref().map(|record| record.stamp)).collect();
    let decode = |record: Option<Record>| Slot::decode(record.and_then(|it| it.value).as_deref());
    let slots = spawn_blocking(move || records.into_iter().map(decode).collect()).await;
    Ok((stamps, slots.or(Err(Stopped))?))
}

fn write_error(error: &SnapshotError) -> ApiError {
    if matches!(error, SnapshotError::Backend(MembershipError::TooLarge { .. })) {
        ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", error.to_string())
    } else {
        ApiError::new(StatusCode::GATEWAY_TIMEOUT, "unknown_outcome", error.to_string())
    }
}

fn unix_millis() -> u64 {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or_default()
}
