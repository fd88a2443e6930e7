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
    http::{HeaderMap, HeaderValue, StatusCode, header::HOST, request::Parts},
    response::Response,
    routing::any,
};
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use pogo_core::runtime::Supervisor;

use crate::{
    Interface, Settings,
    auth::{ClientAddr, is_loopback_host, is_probe},
    error::ApiError,
};

/// Headers that show that a reverse proxy sent the request on behalf of another client.
const PROXY_HEADERS: [&str; 4] = ["forwarded", "via", "x-forwarded-for", "x-real-ip"];

/// Returns a member's HTTP API and dashboard as an axum 0.8 router.
///
/// Mount it under any prefix with [`Router::nest_service`], which serves the dashboard with and without
/// a trailing slash. [`Router::nest`] also works, but matches the prefix only as it is written.
///
/// The application must supply each client's address, as in the example. Otherwise every request
/// is refused. If `settings` has no full-access token, only direct clients on loopback are served.
/// The probes respond to any address. Always set a token behind a reverse proxy.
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
/// # async fn example(supervisor: pogo_core::runtime::Supervisor<()>) -> std::io::Result<()> {
/// let dashboard = pogo_http::router(&supervisor, pogo_http::Settings::default());
/// let app = axum::Router::new().nest_service("/admin/pogo", dashboard);
/// let listener = tokio::net::TcpListener::bind("127.0.0.1:3000").await?;
/// axum::serve(listener, app.into_make_service_with_connect_info::<SocketAddr>()).await
/// # }
/// ```
pub fn router<B>(member: &Supervisor<B>, settings: Settings) -> Router {
    let is_local_only = settings.tokens.all.is_none();
    // The listen address is unknown, so `check_local` takes the place of the checks that depend on it.
    let api = Interface::new((Ipv4Addr::UNSPECIFIED, 0).into(), settings);
    api.open(member.over());
    let nested = Nested { routes: TowerToHyperService::new(api.router()), api, is_local_only };
    Router::new()
        .route("/", any(handle))
        .route("/{*pogo_path}", any(handle))
        .with_state(Arc::new(nested))
}

struct Nested {
    api: Interface,
    routes: TowerToHyperService<Router>,
    is_local_only: bool,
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
    if nested.is_local_only && !is_probe(parts.uri.path()) {
        check_local(peer, &parts.headers)?;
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

/// Refuses remote clients, proxied requests and DNS rebinding.
fn check_local(peer: SocketAddr, headers: &HeaderMap) -> Result<(), ApiError> {
    let is_proxied = PROXY_HEADERS.iter().any(|name| headers.contains_key(*name));
    if is_proxied || !peer.ip().to_canonical().is_loopback() {
        let error = "remote and proxied clients need a token, but none is configured: set \
                     `Settings::tokens` in the application";
        return Err(ApiError::new(StatusCode::FORBIDDEN, "local_only", error));
    }
    let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    if !is_loopback_host(host) {
        let error =
            format!("Host header {host:?} is not a loopback name: use localhost, or set a token");
        return Err(ApiError::new(StatusCode::FORBIDDEN, "bad_host", error));
    }
    Ok(())
}
