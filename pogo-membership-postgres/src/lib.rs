//! The PostgreSQL membership backend for Pogo: `postgres://USER@HOST/DATABASE?cluster=NAME`.
//!
//! `design/backends.md` in the repository explains how it works. It follows two rules:
//!
//! 1. Every request is one `CALL`, which commits before the server waits for the client.
//! 2. No result counts until a later commit has confirmed it on the disk and on the synchronous standbys.
//!
//! See [`PostgresOnly`] for the URL parameters, and [`migrate`] or [`Schema`] for the migration of the tables. In the source, `sql/`
//! has the tables and procedures. The session's protocol is in `pogo_backend::store::log_store`.

#[cfg(not(any(feature = "aws-lc-rs", feature = "ring")))]
compile_error!("TLS needs a crypto provider: enable the feature `aws-lc-rs` or `ring`");

mod address;
mod cancel;
mod config;
mod connection;
mod durability;
mod epoch;
mod error;
mod holds;
mod lane;
mod maintenance;
mod membership;
mod migration;
mod pacing;
mod pool;
mod reader;
mod requests;
mod rows;
mod schema;
mod server_clock;
mod socket;
mod store;
mod timeline;
mod tls;
mod url;
mod values;
mod writes;

pub use pogo_backend::store::EpochError;

pub use self::{
    config::PostgresConfig,
    epoch::Epoch,
    membership::PostgresMembership,
    migration::{MigrateError, migrate},
    schema::Schema,
    url::PostgresOnly,
};

/// The backend's display name.
const NAME: &str = "postgres";
/// The cluster of a URL or a migration that names none.
const DEFAULT_CLUSTER: &str = "pogo";
/// The `tracing` target of all log messages from this crate.
const LOG: &str = "pogo::postgres";
