//! The requests that a test sends to carts, and their outcomes.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The most items in a cart.
pub(crate) const CAPACITY: usize = 4;

/// The file to which each attempt of an effect appends its item.
pub(crate) const EFFECT_LOG: &str = "effects";

/// Each item is unique, so a reply identifies the writes that it depends on.
pub(crate) type Item = usize;

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) cart: usize,
    /// Selects the kind of cart that has a short idle timeout.
    pub(crate) idles: bool,
    pub(crate) action: Action,
    pub(crate) key: Option<usize>,
    pub(crate) timeout: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Action {
    Read,
    /// A read that may return an outdated value. The model treats it like any other read.
    StaleRead,
    /// Appends the item, and creates the cart if necessary. A full cart rejects it.
    Add(Item),
    /// Deletes the cart if this is its last item. Otherwise it is rejected.
    Delete(Item),
}

/// The result of a call. Each reply and rejection lists the items of the cart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    Ok(Vec<Item>),
    Rejected(Vec<Item>),
    Missing,
    NotApplied(String),
    Unknown(String),
}
