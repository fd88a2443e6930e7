//! Serves the HTTP API and dashboard from an application that embeds Pogo.
//!
//! ```
//! # async fn example(supervisor: pogo::Supervisor) -> Result<(), Box<dyn std::error::Error>> {
//! let _dashboard = pogo::http::serve(&supervisor, "127.0.0.1:7900").await?;
//! # Ok(())
//! # }
//! ```
//!
//! The server runs until the returned [`Server`] is dropped. To listen beyond loopback, set a token
//! in [`Settings`] and call [`serve_with`].

use std::sync::Arc;

#[cfg(feature = "tls")]
pub use pogo_http::{Certificates, TlsError};
pub use pogo_http::{
    DEFAULT_ADDRESS, Figures, Interface, Line, Output, Pen, ServeError, Server, Settings, Token,
    TokenError, Tokens,
};

use crate::SupervisorOver;

/// Serves the HTTP API and dashboard of `member` on `address`, such as `127.0.0.1:7900`.
///
/// The server runs until the returned [`Server`] is dropped, and holds a supervisor handle until
/// then.
///
/// # Errors
/// Returns [`ServeError`] if the server cannot start, for example because the address is in use.
pub async fn serve<B>(member: &SupervisorOver<B>, address: &str) -> Result<Server, ServeError> {
    serve_with(member, address, Settings::default()).await
}

/// Serves the HTTP API and dashboard like [`serve`], with custom [`Settings`] such as tokens.
///
/// # Errors
/// Returns [`ServeError`] if the server cannot start, for example because a non-loopback address
/// has no token.
pub async fn serve_with<B>(
    member: &SupervisorOver<B>,
    address: &str,
    mut settings: Settings,
) -> Result<Server, ServeError> {
    settings
        .metrics
        .get_or_insert_with(|| Arc::new(|| Box::pin(async { crate::metrics::traffic_text() })));
    pogo_http::serve_with(member, address, settings).await
}
