//! Handlers for child specs and final outcomes: `/v1/specs`, `/v1/children/{id}/spec` and
//! `/v1/children/{id}/ending`.

use std::sync::Arc;

use axum::{Extension, Json, extract::State};
use pogo_core::{node::Ending, spec::ChildSpec};
use pogo_runtime::internal::sharding;

use super::{children::absent, extract::ChildPath};
use crate::{Interface, auth::Access, error::ApiError};

pub(crate) async fn list(
    State(api): State<Interface>,
    Extension(access): Extension<Access>,
) -> Result<Json<Vec<Arc<ChildSpec>>>, ApiError> {
    let specs = api.supervisor()?.specs().await?;
    Ok(Json(specs.into_iter().map(|spec| access.redact(spec)).collect()))
}

pub(crate) async fn one(
    State(api): State<Interface>,
    Extension(access): Extension<Access>,
    ChildPath(id): ChildPath,
) -> Result<Json<Arc<ChildSpec>>, ApiError> {
    crate::routes::children::check_known(&api, &id).await?;
    if sharding::is_row(api.supervisor()?, &id) {
        return Err(ApiError::not_found(format!("{id:?} is a sharded entity, which has no spec")));
    }

    let spec = api.supervisor()?.spec(&id).await?.ok_or_else(|| absent(&id))?;
    Ok(Json(access.redact(spec)))
}

/// Returns the final outcome of a child that is no longer listed.
pub(crate) async fn ending(
    State(api): State<Interface>,
    ChildPath(id): ChildPath,
) -> Result<Json<Ending>, ApiError> {
    let ending = api.supervisor()?.ending(&id).await?;
    ending
        .map(Json)
        .ok_or_else(|| ApiError::not_found(format!("no final outcome is recorded for {id:?}")))
}
