//! Request authorization and audit logging.
//!
//! Every request needs a token, except for the probes and the dashboard's static files. The module `policy` has the rule.
//!
//! A web page can make a browser send requests to loopback. The `Origin` check rejects such
//! cross-site requests, and the `Host` check prevents DNS rebinding.

mod local_token;
mod policy;
mod revocation;
pub(crate) mod token;

use std::net::SocketAddr;

use axum::{
    extract::{Request, State},
    http::{
        HeaderMap, HeaderValue, Method, StatusCode,
        header::{HOST, ORIGIN, WWW_AUTHENTICATE},
        uri::Authority,
    },
    middleware::Next,
    response::{IntoResponse, Response},
};
use tokio::sync::watch;

use self::{
    policy::{Client, Policy},
    revocation::run_until_revoked,
    token::{Token, Tokens},
};
use crate::{Interface, LOG, dashboard, error::ApiError};

/// The access level of a request, in increasing order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Access {
    /// Read-only access.
    Read,
    /// Full access.
    All,
}

/// The client's socket address, stored as a request extension.
#[derive(Debug, Clone, Copy)]
pub(super) struct ClientAddr(pub(super) SocketAddr);

/// Checks the `Host`, `Origin` and `Authorization` headers of requests.
#[derive(Debug)]
pub(super) struct Guard {
    address: SocketAddr,
    policy: watch::Sender<Policy>,
}

impl Guard {
    pub(super) fn new(address: SocketAddr, tokens: Tokens) -> Self {
        Self { address, policy: watch::Sender::new(Policy::load(tokens)) }
    }

    /// Replaces the accepted tokens. Returns whether they changed.
    pub(super) fn change(&self, tokens: Tokens) -> bool {
        let policy = Policy::load(tokens);
        self.policy.send_if_modified(|known| std::mem::replace(known, policy) != *known)
    }

    /// Returns the token for reading output from the API of the member at `peer`.
    pub(super) fn token_for_peer(&self, peer: SocketAddr) -> Option<Token> {
        self.policy.borrow().token_for_peer(peer).cloned()
    }

    fn check(&self, path: &str, headers: &HeaderMap, client: &Client) -> Result<Access, ApiError> {
        let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        if self.address.ip().is_loopback() && !is_loopback_host(host) {
            let error =
                format!("Host header {host:?} is not a loopback name: use http://{}", self.address);
            return Err(ApiError::new(StatusCode::FORBIDDEN, "bad_host", error));
        }
        if let Some(origin) = headers.get(ORIGIN)
            && !origin.to_str().is_ok_and(|origin| is_same_origin(origin, host))
        {
            let error = "cross-origin requests are not allowed";
            return Err(ApiError::new(StatusCode::FORBIDDEN, "bad_origin", error));
        }

        let policy = self.policy.borrow();
        match policy.access_of(client) {
            Some(access) => Ok(access),
            None if is_probe(path) => Ok(Access::Read),
            None if is_public(path, headers) && policy.has_token_for(client) => Ok(Access::Read),
            None => Err(policy.refusal(client)),
        }
    }
}

/// Returns whether a request needs no token. Probes and static dashboard files expose no cluster
/// data, and the dashboard prompts for a token before it loads any.
fn is_public(path: &str, headers: &HeaderMap) -> bool {
    is_probe(path) || dashboard::is_static_file(path, headers)
}

/// Returns whether `path` is a health or identity probe, which needs no token.
pub(super) fn is_probe(path: &str) -> bool {
    matches!(path, "/healthz" | "/readyz" | "/readyz/rollout" | "/v1/boot")
}

/// Returns whether `Origin` and `Host` have the same host and port. Either scheme is accepted,
/// because a proxy may terminate TLS. Default ports may be omitted.
fn is_same_origin(origin: &str, host: &str) -> bool {
    let (default_port, origin) = match origin.split_once("://") {
        Some(("http", origin)) => (80, origin),
        Some(("https", origin)) => (443, origin),
        _ => return false,
    };
    let (Ok(origin), Ok(host)) = (origin.parse::<Authority>(), host.parse::<Authority>()) else {
        return false;
    };
    let port = |authority: &Authority| authority.port_u16().unwrap_or(default_port);
    origin.host().eq_ignore_ascii_case(host.host()) && port(&origin) == port(&host)
}

/// Returns whether a `Host` header names loopback. The port is ignored to allow port forwarding.
fn is_loopback_host(host: &str) -> bool {
    let Ok(authority) = host.parse::<Authority>() else { return false };
    if host.contains('@') {
        return false;
    }
    let name = authority.host();
    let address = name.trim_start_matches('[').trim_end_matches(']');
    name.eq_ignore_ascii_case("localhost")
        || address.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// An audit log entry for a mutating request. It is logged on drop, because the request may have
/// been applied even if the client disconnected.
struct AuditEntry {
    method: Method,
    path: String,
    from: Option<SocketAddr>,
    status: Option<StatusCode>,
}

impl Drop for AuditEntry {
    fn drop(&mut self) {
        let Self { method, path, from, status } = self;
        let from = from.map_or_default(|it| it.to_string());
        let status = status.map_or_else(|| "disconnected".to_owned(), |it| it.as_str().to_owned());
        tracing::info!(target: LOG, %method, path, status, from, "change requested");
    }
}

/// Middleware that authorizes each request and logs the mutating ones.
pub(super) async fn authorize(
    State(api): State<Interface>,
    mut request: Request,
    next: Next,
) -> Response {
    let only_reads = matches!(*request.method(), Method::GET | Method::HEAD | Method::OPTIONS);
    let from = request.extensions().get::<ClientAddr>().map(|ClientAddr(address)| *address);
    let method = request.method().clone();
    let path = request.uri().path().to_owned();
    // `then_some` would create and drop the entry for reads too, which would log them.
    let mut audit = (!only_reads).then(|| AuditEntry { method, path, from, status: None });

    let client = Client::of(from, request.headers());
    let access = api.guard().check(request.uri().path(), request.headers(), &client);
    let access = access.and_then(|access| {
        if only_reads || access == Access::All { Ok(access) } else { Err(ApiError::read_only()) }
    });

    let response = match access {
        Ok(_) if is_public(request.uri().path(), request.headers()) => next.run(request).await,
        Ok(access) => {
            request.extensions_mut().insert(access);
            let policy = api.guard().policy.subscribe();
            let response = run_until_revoked(policy, client, access, request, next).await;
            response.unwrap_or_else(|| refuse(revoked(only_reads)))
        }
        Err(error) => refuse(error),
    };
    if let Some(audit) = &mut audit {
        audit.status = Some(response.status());
    }
    response
}

/// Returns the error for a request whose token was revoked while it was being handled.
fn revoked(only_reads: bool) -> ApiError {
    if only_reads {
        return ApiError::new(StatusCode::UNAUTHORIZED, "unauthorized", "the token was revoked");
    }
    let error = "the token was revoked during the request, which may have been applied: check with the new token";
    ApiError::new(StatusCode::GATEWAY_TIMEOUT, "unknown_outcome", error)
}

fn refuse(error: ApiError) -> Response {
    let wants_token = error.status == StatusCode::UNAUTHORIZED;
    let mut response = error.into_response();
    if wants_token {
        let scheme = HeaderValue::from_static("Bearer");
        response.headers_mut().insert(WWW_AUTHENTICATE, scheme);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: (&str, &str) = ("authorization", "Bearer s3cret");

    fn tokens(all: &str) -> Tokens {
        Tokens { all: Token::new(all.to_owned()), read: Token::new("look".to_owned()) }
    }

    fn check(
        guard: &Guard,
        path: &str,
        headers: &[(&'static str, &str)],
    ) -> Result<Access, &'static str> {
        let headers: HeaderMap = headers
            .iter()
            .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
            .collect();
        guard.check(path, &headers, &Client::of(None, &headers)).map_err(|error| error.code)
    }

    fn refusal(
        guard: &Guard,
        path: &str,
        headers: &[(&'static str, &str)],
    ) -> Option<&'static str> {
        check(guard, path, headers).err()
    }

    #[test]
    fn loopback_server_accepts_only_loopback_hosts() {
        let guard = Guard::new("127.0.0.1:7900".parse().unwrap(), tokens("s3cret"));
        for host in ["127.0.0.1:7900", "localhost:7900", "LOCALHOST", "[::1]:7900", "127.0.0.1:80"]
        {
            assert_eq!(refusal(&guard, "/", &[("host", host), TOKEN]), None, "{host}");
        }
        for host in
            ["evil.example:7900", "10.0.0.1:7900", "", "localhost.evil.example", "a@localhost"]
        {
            assert_eq!(refusal(&guard, "/", &[("host", host), TOKEN]), Some("bad_host"), "{host}");
        }
        assert_eq!(refusal(&guard, "/", &[]), Some("bad_host"));
    }

    #[test]
    fn cross_origin_requests_are_rejected() {
        let guard = Guard::new("127.0.0.1:7900".parse().unwrap(), tokens("s3cret"));
        let ask = |origin| {
            let headers = [("host", "localhost:7900"), ("origin", origin), TOKEN];
            refusal(&guard, "/v1/members/a/drain", &headers)
        };
        assert_eq!(ask("http://localhost:7900"), None);
        for origin in [
            "http://evil.example",
            "https://evil.example:7900",
            "null",
            "",
            "ftp://localhost:7900",
            "localhost:7900",
            "http://localhost:80",
            "https://localhost",
            "https://localhost:7900.evil.example",
        ] {
            assert_eq!(ask(origin), Some("bad_origin"), "{origin}");
        }
    }

    #[test]
    fn same_origin_is_accepted_behind_a_tls_proxy() {
        let guard = Guard::new("0.0.0.0:7900".parse().unwrap(), tokens("s3cret"));
        let ask = |origin, host| {
            let token = ("authorization", "Bearer s3cret");
            refusal(&guard, "/v1/children", &[("host", host), ("origin", origin), token])
        };
        for (origin, host) in [
            ("https://pogo.example", "pogo.example"),
            ("https://pogo.example", "pogo.example:443"),
            ("https://pogo.example:443", "pogo.example"),
            ("http://pogo.example", "Pogo.example:80"),
            ("https://pogo.example:8443", "pogo.example:8443"),
            ("https://[::1]:7900", "[::1]:7900"),
        ] {
            assert_eq!(ask(origin, host), None, "{origin} at {host}");
        }
        for (origin, host) in [
            ("https://pogo.example", "pogo.example:7900"),
            ("https://pogo.example:8443", "pogo.example"),
            ("https://evil.example", "pogo.example"),
        ] {
            assert_eq!(ask(origin, host), Some("bad_origin"), "{origin} at {host}");
        }
    }

    #[test]
    fn new_token_replaces_the_old_one() {
        let guard = Guard::new("127.0.0.1:7900".parse().unwrap(), tokens("old"));
        let ask = |token| {
            let headers = [("host", "localhost"), ("authorization", token)];
            refusal(&guard, "/v1/children", &headers)
        };
        assert_eq!((ask("Bearer old"), ask("Bearer new")), (None, Some("unauthorized")));
        assert!(guard.change(tokens("new")));
        assert!(!guard.change(tokens("new")));
        assert_eq!((ask("Bearer old"), ask("Bearer new")), (Some("unauthorized"), None));
    }

    #[test]
    fn token_is_required_except_for_probes() {
        let guard = Guard::new("0.0.0.0:7900".parse().unwrap(), tokens("s3cret"));
        let host = ("host", "pogo.example");
        let good = ("authorization", "Bearer s3cret");
        assert_eq!(refusal(&guard, "/v1/children", &[host, good]), None);
        for wrong in ["Bearer s3cre", "Bearer s3cretx", "Basic s3cret", "s3cret", "Bearer ", ""] {
            let headers = [host, ("authorization", wrong)];
            assert_eq!(refusal(&guard, "/v1/children", &headers), Some("unauthorized"), "{wrong}");
        }
        for path in ["/", "/metrics", "/v1/events"] {
            assert_eq!(refusal(&guard, path, &[host]), Some("unauthorized"), "{path}");
        }
        for path in ["/healthz", "/readyz"] {
            assert_eq!(refusal(&guard, path, &[host]), None, "{path}");
        }
    }

    #[test]
    fn read_token_and_static_files_get_read_access() {
        let guard = Guard::new("0.0.0.0:7900".parse().unwrap(), tokens("s3cret"));
        let check = |path, headers: &[(&'static str, &str)]| check(&guard, path, headers);
        let host = ("host", "pogo.example");
        let bearer = |token| [host, ("authorization", token)];
        assert_eq!(check("/v1/children", &bearer("Bearer s3cret")), Ok(Access::All));
        assert_eq!(check("/v1/children", &bearer("Bearer look")), Ok(Access::Read));
        assert_eq!(check("/", &[host, ("accept", "text/html,*/*")]), Ok(Access::Read));
        assert_eq!(check("/assets/main.js", &[host]), Ok(Access::Read));
        assert_eq!(check("/assets", &[host]), Err("unauthorized"));
    }
}
