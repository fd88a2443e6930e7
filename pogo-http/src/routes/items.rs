//! `/v1/children/{id}/items`: lists the pending items of an entity, and drops, cancels or retries one.

use axum::{
    Extension, Json, Router,
    extract::{Path, State, rejection::PathRejection},
    http::StatusCode,
    routing::{delete, get, post},
};
use pogo_entity::pending::{self, Dropped, Item, ItemError};

use super::extract::ChildPath;
use crate::{Interface, auth::Access, error::ApiError};

pub(crate) fn routes() -> Router<Interface> {
    Router::new()
        .route("/v1/children/{id}/items", get(list))
        .route("/v1/children/{id}/items/{item}", delete(drop_item))
        .route("/v1/children/{id}/items/{item}/retry", post(retry_item))
}

/// Returns the items. This needs full access, because they are the application's data.
async fn list(
    State(api): State<Interface>,
    Extension(access): Extension<Access>,
    ChildPath(id): ChildPath,
) -> Result<Json<Vec<Item>>, ApiError> {
    if access != Access::All {
        return Err(ApiError::read_only());
    }
    Ok(Json(pending::items(api.supervisor()?, &id).await?))
}

async fn drop_item(
    State(api): State<Interface>,
    path: Result<Path<(String, String)>, PathRejection>,
) -> Result<Json<Dropped>, ApiError> {
    let Path((id, item)) = path?;
    let ChildPath(id) = ChildPath::exact(&api, &id).await?;
    let member = api.supervisor()?.clone();
    // A client that disconnects must not interrupt the replacement of a paused entity's checkpoint.
    match tokio::spawn(async move { pending::drop_item(&member, &id, &item).await }).await {
        Ok(result) => Ok(Json(result?)),
        Err(error) => {
            Err(ApiError::new(StatusCode::GATEWAY_TIMEOUT, "unknown_outcome", error.to_string()))
        }
    }
}

async fn retry_item(
    State(api): State<Interface>,
    path: Result<Path<(String, String)>, PathRejection>,
) -> Result<Json<Item>, ApiError> {
    let Path((id, item)) = path?;
    let ChildPath(id) = ChildPath::exact(&api, &id).await?;
    Ok(Json(pending::retry_item(api.supervisor()?, &id, &item).await?))
}

impl From<ItemError> for ApiError {
    fn from(error: ItemError) -> Self {
        let (status, code) = match &error {
            ItemError::NotFound { .. } => (StatusCode::NOT_FOUND, "not_found"),
            ItemError::NoItem { .. } => (StatusCode::NOT_FOUND, "no_item"),
            ItemError::Refused { .. } => (StatusCode::CONFLICT, "refused"),
            ItemError::Unavailable { .. } => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
            ItemError::Unknown { .. } | _ => (StatusCode::GATEWAY_TIMEOUT, "unknown_outcome"),
        };
        Self::new(status, code, error.to_string())
    }
}
