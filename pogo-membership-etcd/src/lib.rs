//! The etcd membership backend for Pogo: `etcd://HOST1,HOST2:2379/CLUSTER`.
//!
//! `design/backends.md` in the repository explains how it works.
//!
//! * Each member registers a leased key, and logs its owned records under the same lease.
//! * Shared records are ordinary keys, written with compare-and-set.
//! * A claim (lock) is a leased key whose create revision gives the fencing token.
//! * One watch delivers all changes. It receives summaries instead of the children's state.
//!
//! See [`EtcdOnly`] for the URL parameters and [`EtcdConfig`] for configuration in code. In the
//! source, `keys.rs` has the key layout, `generation.rs` handles data loss, and `reconnect.rs`
//! handles broken connections.

#[cfg(not(any(feature = "aws-lc-rs", feature = "ring")))]
compile_error!("TLS needs a crypto provider: enable the feature `aws-lc-rs` or `ring`");

mod claim_batches;
mod claim_leases;
mod claims;
mod config;
mod connect;
mod dump;
mod early_lease_expiry;
mod error;
mod expulsion;
mod feed;
mod generation;
mod holds;
mod joining;
mod keys;
mod lease;
mod login;
mod maintenance;
mod membership;
mod name_conflict;
mod older_data;
mod owned_records;
mod position;
mod presence;
mod ranges;
mod reconnect;
mod records;
mod session;
mod snapshot;
mod stamps;
mod url;

pub use self::{
    config::{EtcdConfig, EtcdConfigError},
    generation::Epoch,
    membership::EtcdMembership,
    url::EtcdOnly,
};

pub use pogo_backend::{Tls, key, store::EpochError};
pub use pogo_net::calls::{CallsConfig, CallsConfigError};

/// The backend's display name.
const NAME: &str = "etcd";
/// The `tracing` target of all log messages from this crate.
const LOG: &str = "pogo::etcd";
