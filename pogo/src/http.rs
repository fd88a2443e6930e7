//! Serves the HTTP API and dashboard from an application that embeds Pogo.
//!
//! If the application has an axum router, [`serve_until_shutdown`] serves both on one port, and handles SIGTERM.
//! Otherwise, give the API its own port:
//!
//! ```
//! # async fn example(supervisor: pogo::Supervisor) -> Result<(), Box<dyn std::error::Error>> {
//! let _dashboard = pogo::http::serve(&supervisor, "127.0.0.1:7900").await?;
//! # Ok(())
//! # }
//! ```
//!
//! The server runs until the returned [`Server`] is dropped. To use an existing axum server instead, see [`router`].
//!
//! The API always needs a token. On the member's machine, the `pogo` command finds one by itself, and `pogo dashboard`
//! prints a link for the browser. For clients elsewhere, set `POGO_HTTP_TOKEN`. [`Settings`] has the details.
//!
//! That API is for operators. To let your own clients call an entity, mount [`EntityRoutes`] behind your authentication:
//!
//! ```
//! use axum::{Router, middleware::from_fn};
//! use pogo::http::EntityRoutes;
//!
//! #[derive(Default, serde::Serialize, serde::Deserialize)]
//! struct Wallet(u64);
//!
//! #[pogo::entity(kind = "wallet")]
//! impl Wallet {
//!     pub fn deposit(&mut self, cents: u64) {
//!         self.0 += cents;
//!     }
//! }
//!
//! # async fn authenticate(request: axum::extract::Request, next: axum::middleware::Next) -> axum::response::Response {
//! #     next.run(request).await
//! # }
//! # fn example(supervisor: pogo::Supervisor) -> pogo::Exit {
//! let wallets = EntityRoutes::<Wallet>::new(&supervisor, &["deposit"])?.into_router();
//! let app: Router = Router::new().nest("/wallets", wallets).route_layer(from_fn(authenticate));
//! # Ok(())
//! # }
//! ```

use std::sync::Arc;

#[cfg(feature = "tls")]
pub use pogo_http::{Certificates, TlsError};
pub use pogo_http::{
    DEFAULT_ADDRESS, EntityRoutes, EntityRoutesError, Figures, Interface, Line, Output, Pen,
    ServeError, Server, Serving, Settings, Token, TokenError, Tokens,
};
use tokio::net::TcpListener;

use crate::backend::SupervisorOver;

/// Serves `app` until SIGTERM or Ctrl-C, completes the requests in progress, and then leaves the cluster.
///
/// The API, dashboard and probes of `member` are mounted under `/pogo`. The API needs a token, as [`Settings`]
/// describes.
///
/// [`Serving`] has the options, the errors and the order of the shutdown. To use another server, combine [`router`],
/// [`shutdown_requested`](crate::Supervisor::shutdown_requested) and [`leave`](crate::Supervisor::leave).
///
/// # Examples
/// ```
/// use axum::{Router, routing::get};
///
/// # async fn example(member: pogo::Supervisor) -> pogo::Exit {
/// let listener = tokio::net::TcpListener::bind("127.0.0.1:3000").await?;
/// let app = Router::new().route("/", get(|| async { "hello" }));
/// pogo::http::serve_until_shutdown(&member, listener, app).await?;
/// # Ok(())
/// # }
/// ```
#[doc(alias("graceful_shutdown", "SIGTERM"))]
pub fn serve_until_shutdown<B>(
    member: &SupervisorOver<B>,
    listener: TcpListener,
    app: axum::Router,
) -> Serving {
    pogo_http::serve_until_shutdown(member, listener, app)
        .settings(with_traffic_metrics(Settings::default()))
}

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
    settings: Settings,
) -> Result<Server, ServeError> {
    pogo_http::serve_with(member, address, with_traffic_metrics(settings)).await
}

/// Returns the HTTP API and dashboard of `member` as an axum 0.8 router that works under any prefix.
///
/// The application must supply each client's address, as in the example. Otherwise every request
/// is refused. The API needs a token, as [`Settings`] describes. See [`pogo_http::router`]
/// for details.
///
/// # Panics
/// Panics if it is called outside a tokio runtime.
///
/// # Examples
/// ```
/// # use std::net::SocketAddr;
/// # async fn example(supervisor: pogo::Supervisor) -> std::io::Result<()> {
/// let dashboard = pogo::http::router(&supervisor, pogo::http::Settings::default());
/// let app = axum::Router::new().nest_service("/admin/pogo", dashboard);
/// let listener = tokio::net::TcpListener::bind("127.0.0.1:3000").await?;
/// axum::serve(listener, app.into_make_service_with_connect_info::<SocketAddr>()).await
/// # }
/// ```
pub fn router<B>(member: &SupervisorOver<B>, settings: Settings) -> axum::Router {
    pogo_http::router(member, with_traffic_metrics(settings))
}

fn with_traffic_metrics(mut settings: Settings) -> Settings {
    settings
        .metrics
        .get_or_insert_with(|| Arc::new(|| Box::pin(async { crate::metrics::traffic_text() })));
    settings
}
