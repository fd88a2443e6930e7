//! The requests of a test to a member with accounts, and their outcomes.

use serde::{Deserialize, Serialize};

use super::account::Account;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    Transfer { from: String, cents: u32 },
    Read(String),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Outcome {
    Applied,
    State(Account),
    NotApplied(String),
    Unknown(String),
}
