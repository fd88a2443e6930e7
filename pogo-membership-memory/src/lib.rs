//! The in-memory backend, with all capabilities and with fault injection for tests.
//!
//! [`Hub`] models the store and network deterministically. It takes time and a random seed as
//! arguments, so the simulator can replay a failure exactly.
//! [`MemoryBackend`] wraps it for supervisors in one process.
//!
//! It guarantees that:
//!
//! * a write is acknowledged only after it is stored (R3);
//! * each member's updates arrive atomically and in order (R6);
//! * fencing tokens always increase (R18);
//! * live members have distinct names (R13);
//! * a store outage evicts no member (R22).

mod backend;
mod claims;
mod config;
mod fault_handle;
mod faults;
mod feed;
mod holds;
mod hub;
mod joining;
mod liveness;
mod partition;
mod requests;
mod row_table;
mod rows;
mod session;
mod streams;
#[cfg(test)]
mod tests;
mod url;

pub use self::{
    backend::MemoryBackend,
    config::HubConfig,
    fault_handle::Faults,
    faults::Backup,
    hub::Hub,
    row_table::RowTable,
    session::{Crash, SessionId},
    url::MemoryOnly,
};

/// The backend's display name.
pub const NAME: &str = "memory";
