//! A shopping cart for each user. On PostgreSQL, an idle cart is only a row, and costs the members nothing.

use axum::{
    Json,
    extract::{Path, State},
    http::StatusCode,
};
use pogo::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Cart {
    items: u64,
}

#[pogo::entity(kind = "cart", sharded)]
impl Cart {
    fn add_item(&mut self) -> u64 {
        self.items += 1;
        self.items
    }
}

/// Adds an item to a user's cart, and returns the number of its items.
pub(crate) async fn add_item(
    member: State<Supervisor>,
    Path(user): Path<u64>,
) -> Result<Json<u64>, (StatusCode, String)> {
    let cart = Cart::named(&member, user);
    let cart = cart.map_err(|error| (StatusCode::BAD_REQUEST, format!("{error}\n")))?;

    let items = cart.add_item().await;
    items.map(Json).map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")))
}
