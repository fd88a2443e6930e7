//! The Redis and Valkey membership backend for Pogo: `redis://HOST:6379/CLUSTER`.
//!
//! `design/backends.md` in the repository explains how it works.
//!
//! * Each member registers in a hash and keeps a log of its owned records. Lua scripts renew and
//!   expire its lease using the server's clock.
//! * Shared records are hash fields, written with compare-and-set.
//! * A claim (lock) is a hash field that is set only if absent.
//! * A stream of consecutively numbered entries delivers all changes.
//!
//! See [`RedisOnly`] for the URL parameters and [`RedisConfig`] for configuration in code. In the
//! source, `keys.rs` has the key layout, and `discovery.rs` finds the primary. The session's protocol is in
//! `pogo_backend::store::log_store`.

#[cfg(not(any(feature = "aws-lc-rs", feature = "ring")))]
compile_error!("TLS needs a crypto provider: enable the feature `aws-lc-rs` or `ring`");

mod address;
mod cluster;
mod config;
mod connect;
mod discovery;
mod durability;
mod epoch;
mod error;
mod keys;
mod membership;
mod pacing;
mod persistence;
mod quota;
mod reader;
mod records;
mod replication;
mod reply;
mod requests;
mod scripts;
mod sentinel;
mod server_info;
mod session;
mod store;
mod transport;
mod url;

pub use self::{
    address::Servers,
    config::{RedisConfig, RedisConfigError},
    epoch::Epoch,
    membership::RedisMembership,
    server_info::ServerTraffic,
    url::RedisOnly,
};

pub use pogo_backend::{Tls, key, store::EpochError};
pub use pogo_net::calls::{CallsConfig, CallsConfigError};

/// The backend's display name.
const NAME: &str = "redis";
/// The `tracing` target of all log messages from this crate.
const LOG: &str = "pogo::redis";
