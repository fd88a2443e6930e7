//! The in-memory backend, with all capabilities and with fault injection for tests.
//!
//! [`Hub`] models the store and network deterministically. It takes time and a random seed as
//! arguments, so the simulator can replay a failure exactly. With the `runtime` feature,
//! `MemoryBackend` wraps it for supervisors in one process.
//!
//! It guarantees that:
//!
//! * a write is acknowledged only after it is stored (R3);
//! * each member's updates arrive atomically and in order (R6);
//! * fencing tokens always increase (R18);
//! * live members have distinct names (R13);
//! * a store outage evicts no member (R22).

#[cfg(feature = "runtime")]
mod backend;
mod claims;
mod config;
#[cfg(feature = "runtime")]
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
#[cfg(feature = "runtime")]
mod streams;
#[cfg(test)]
mod tests;

pub use self::row_table::RowTable;
#[cfg(feature = "runtime")]
pub use self::{backend::MemoryBackend, fault_handle::Faults};
pub use self::{
    config::HubConfig,
    faults::Backup,
    hub::Hub,
    session::{Crash, SessionId},
};

/// The backend's display name.
pub(crate) const NAME: &str = "memory";
