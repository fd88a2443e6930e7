//! Integration tests of the supervisor with the in-memory backend.

#![cfg(test)]

mod allow_lists;
mod altered_backend;
mod blocking;
mod call_failures;
mod calls;
mod casts;
mod changed_jobs;
mod cluster;
mod declared;
mod failures;
mod forks;
mod handles;
mod harmless_moves;
mod health;
mod isolation;
mod jobs;
mod load;
mod logging;
mod moving;
mod observing;
mod problems;
#[cfg(unix)]
mod process_abort;
mod process_exit;
mod public_api;
mod rejoining;
mod scale;
mod sets;
mod shutdown;
mod snapshots;
mod starting;
mod state;
mod story;
mod tasks;
mod unreachable;
mod waits;
