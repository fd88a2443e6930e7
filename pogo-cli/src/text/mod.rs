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

pub use pogo_http::text::*;

pub use self::{
    backend_url::backend,
    log::{log_filter, log_line},
    spec_dir::{FileFault, read_folder},
    spec_files::{in_bodies, read_specs},
    toml::{from_toml, position},
};
pub(crate) use self::{
    redact::{password_of, without_login, without_passwords},
    replicas::{REPLICA_INDEX, REPLICA_OF},
    spec_dir::SpecFiles,
    spec_files::in_bodies_of,
};
