//! Input parsing and output escaping. Re-exports the HTTP API's parsers and adds CLI-only formats.

mod backend_url;
mod document;
mod log;
mod redact;
mod replicas;
mod spec_dir;
mod spec_files;
mod spec_source;
mod toml;
#[cfg(feature = "yaml")]
mod yaml;

pub(crate) use pogo_http::text::*;

pub use self::spec_files::read_specs;
pub(crate) use self::{
    backend_url::backend,
    log::{log_filter, log_line},
    redact::{password_of, without_login, without_passwords},
    replicas::{REPLICA_INDEX, REPLICA_OF},
    spec_dir::{SpecFiles, read_folder},
    spec_files::{in_bodies, in_bodies_of},
    toml::{from_toml, position},
};
