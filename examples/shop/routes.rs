//! The HTTP routes, which call the orders.

use std::fmt::Debug;

use axum::{
    Json, Router,
    extract::{Path, State},
    http::StatusCode,
    routing::{get, post},
};
use pogo::{entity::EntityError, prelude::*};

use crate::order::{Order, OrderRef};

type Failure = (StatusCode, String);

#[derive(serde::Deserialize)]
struct Item {
    cents: u32,
    request_id: String,
}

pub(crate) fn router(member: &Supervisor) -> Router {
    Router::new()
        .route("/orders/{id}", get(show))
        .route("/orders/{id}/items", post(add))
        .route("/orders/{id}/pay", post(pay))
        .with_state(member.clone())
}

async fn show(member: State<Supervisor>, Path(id): Path<u64>) -> Result<Json<Order>, Failure> {
    order(&member, id)?.show().await.map(Json).map_err(failure)
}

async fn add(
    member: State<Supervisor>,
    Path(id): Path<u64>,
    Json(item): Json<Item>,
) -> Result<Json<i64>, Failure> {
    let call = order(&member, id)?.add(item.cents).key(item.request_id);
    call.await.map(Json).map_err(failure)
}

async fn pay(member: State<Supervisor>, Path(id): Path<u64>) -> Result<(), Failure> {
    order(&member, id)?.pay().await.map_err(failure)
}

fn order(member: &Supervisor, id: u64) -> Result<OrderRef, Failure> {
    Order::named(member, id).map_err(|error| (StatusCode::BAD_REQUEST, error.to_string()))
}

fn failure<E: Debug>(error: EntityError<E>) -> Failure {
    let status = match error {
        EntityError::Missing => StatusCode::NOT_FOUND,
        EntityError::Rejected(_) | EntityError::KeyUsed => StatusCode::CONFLICT,
        EntityError::NotApplied { .. } if error.is_retryable() => StatusCode::SERVICE_UNAVAILABLE,
        EntityError::NotApplied { .. } => StatusCode::UNPROCESSABLE_ENTITY,
        _ => StatusCode::GATEWAY_TIMEOUT, // the write may have been applied
    };
    (status, error.to_string())
}
