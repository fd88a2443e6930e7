//! The requests of the upgrade test to a member, and their outcomes.

use serde::{Deserialize, Serialize};

/// The names of the tasks that every member declares.
pub(crate) const TASKS: [&str; 6] = ["t0", "t1", "t2", "t3", "t4", "t5"];

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    Balance { wallet: String },
    Deposit { wallet: String, cents: u64, key: String },
    Transfer { wallet: String, to: String, cents: u64, key: String },
}

/// The wallet's balance after the request, or an error message.
pub(crate) type Outcome = Result<u64, String>;
