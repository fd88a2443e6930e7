//! Reads and edits the rows of sharded entities (R48). Any member can do it, because the row alone decides.
//!
//! The methods for children choose the home, and come here for a row. Commands and routes therefore have one path.

pub(crate) mod checkpoint;
pub(super) mod commands;
pub(crate) mod edits;
pub(crate) mod forks;
pub(crate) mod listing;
