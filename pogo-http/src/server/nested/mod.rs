//! The API and dashboard as a router inside an application's own axum server.

#[cfg(test)]
mod tests;

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

use axum::{
    Router,
    extract::{ConnectInfo, FromRequestParts, OriginalUri, Request, State},
    http::{HeaderValue, StatusCode, header::HOST, request::Parts},
    response::Response,
    routing::any,
};
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use pogo_runtime::Supervisor;

use crate::{Interface, Settings, auth::ClientAddr, error::ApiError};

/// Returns a member's HTTP API and dashboard as an axum 0.8 router.
///
/// Mount it under any prefix with [`Router::nest_service`], which serves the dashboard with and without
/// a trailing slash. [`Router::nest`] also works, but matches the prefix only as it is written.
///
/// The application must supply each client's address, as in the example. Otherwise every request
/// is refused. The API needs a token, as [`Settings`] describes. If a token in the environment is invalid, the
/// router logs an error, and serves only the probes.
///
/// TLS, connection limits and write timeouts are up to the application's server, so the certificates
/// in `settings` do not apply to incoming requests. The router keeps the member alive, like any other
/// supervisor handle.
///
/// # Panics
/// Panics if it is called outside a tokio runtime.
///
/// # Examples
/// ```
/// # use std::net::SocketAddr;
/// # async fn example(supervisor: pogo_runtime::Supervisor<()>) -> std::io::Result<()> {
/// let dashboard = pogo_http::router(&supervisor, pogo_http::Settings::default());
/// let app = axum::Router::new().nest_service("/admin/pogo", dashboard);
/// let listener = tokio::net::TcpListener::bind("127.0.0.1:3000").await?;
/// axum::serve(listener, app.into_make_service_with_connect_info::<SocketAddr>()).await
/// # }
/// ```
pub fn router<B>(member: &Supervisor<B>, settings: Settings) -> Router {
    // The listen address is unknown, so any host name is valid for a client that has a configured token.
    let api = Interface::new((Ipv4Addr::UNSPECIFIED, 0).into(), settings);
    api.open(member.over());
    let nested = Nested { routes: TowerToHyperService::new(api.router()), api };
    Router::new()
        .route("/", any(handle))
        .route("/{*pogo_path}", any(handle))
        .with_state(Arc::new(nested))
}

struct Nested {
    api: Interface,
    routes: TowerToHyperService<Router>,
}

impl Drop for Nested {
    fn drop(&mut self) {
        self.api.close();
    }
}

async fn handle(
    State(nested): State<Arc<Nested>>,
    original: OriginalUri,
    request: Request,
) -> Result<Response, ApiError> {
    let (mut parts, body) = request.into_parts();
    let peer = peer_address(&mut parts).await?;
    // HTTP/2 has the host in the URI, and the access checks read it from the header.
    if let Some(host) = parts.uri.authority().and_then(|it| HeaderValue::from_str(it.as_str()).ok())
    {
        parts.headers.insert(HOST, host);
    }
    // The extensions include the path parameters of the prefix, which the routes would take for their own.
    parts.extensions.clear();
    parts.extensions.insert(original);
    parts.extensions.insert(ClientAddr(peer));
    let Ok(response) = nested.routes.call(Request::from_parts(parts, body)).await;
    Ok(response)
}

async fn peer_address(parts: &mut Parts) -> Result<SocketAddr, ApiError> {
    let peer = ConnectInfo::<SocketAddr>::from_request_parts(parts, &()).await;
    peer.map(|peer| peer.0).map_err(|_missing| {
        let error = "the application did not supply the client's address: serve its router with \
                     `into_make_service_with_connect_info::<SocketAddr>()`";
        ApiError::new(StatusCode::FORBIDDEN, "no_peer_address", error)
    })
}
