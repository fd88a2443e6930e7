//! HTTP API and web dashboard for inspecting and operating a Pogo cluster.
//!
//! Most services only need [`serve_until_shutdown`], or [`serve`] if they have no routes of their own. The `pogo`
//! crate offers both with its `http` feature. To listen before the member has joined, as the agent does, build an
//! [`Interface`] directly. To add the API to an existing axum server, use [`router`].
//!
//! Every error response is a JSON object with a human-readable `error` and a machine-readable
//! `code`. An id in a path is a single percent-encoded segment. Requests are authorized before they
//! are processed, and their size and concurrency are limited.

#![cfg_attr(docsrs, feature(doc_cfg))]

pub mod client;
pub mod clock;
pub mod display;
pub mod folding;
pub mod kinds;
pub mod redaction;
pub mod spool;
pub mod status;
pub mod text;

mod auth;
mod dashboard;
mod deploys;
mod entity_routes;
mod error;
mod interface;
mod limits;
mod member_stream;
mod output;
mod quorum_status;
mod restore_status;
mod routes;
mod server;
mod sharded_status;

#[cfg(feature = "tls")]
pub use self::server::tls::{Certificates, TlsError, client_settings};
pub use self::{
    auth::token::{Token, TokenError, Tokens, split_link},
    entity_routes::{EntityRoutes, EntityRoutesError},
    interface::{DEFAULT_ADDRESS, Figures, Interface, ServeError, Settings, serve, serve_with},
    output::buffers::{Line, Output, Pen},
    server::{
        Server,
        application::{Serving, serve_until_shutdown},
        nested::router,
    },
};

/// The `tracing` target for all log messages from this crate.
const LOG: &str = "pogo::http";
