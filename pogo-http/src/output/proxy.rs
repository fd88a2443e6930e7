//! Proxies log requests to the HTTP API of the member that runs the child.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use axum::{
    body::Body,
    http::{
        Request, StatusCode,
        header::{AUTHORIZATION, HOST},
    },
    response::{IntoResponse, Response},
};
use http_body_util::{BodyExt, Limited};
use pogo_core::{
    id::{ChildId, MemberName},
    node::MemberView,
};
use pogo_net::private_address::is_private;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::timeout,
};

use crate::{Interface, client::HttpClient, text::segment};

/// Timeout for receiving the peer's response headers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Builds the path and query of a log request proxied to the member `at`.
pub(crate) fn logs_path(id: &ChildId, lines: usize, follow: bool, at: &MemberName) -> String {
    let id = segment(id.as_str());
    let at = segment(at.as_str());
    format!("/v1/children/{id}/logs?lines={lines}&follow={follow}&at={at}")
}

/// Sends a GET request to `peer` and streams its response back. The error describes the cause.
pub(crate) async fn forward(
    api: &Interface,
    peer: &MemberView,
    path: &str,
) -> Result<Response, String> {
    let (address, is_encrypted) = safe_address(peer)?;
    let boot = peer.id.boot.to_string();
    let response = timeout(RESPONSE_TIMEOUT, send(api, address, is_encrypted, &boot, path)).await;
    let response = response.map_err(|_late| "the request timed out")?;
    let response = response.map_err(|why| format!("{address}: {why}"))?;
    if matches!(response.status(), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
        return Err("it rejected this member's token".to_owned());
    }
    Ok(response)
}

/// Like [`http_address`], but fails if the token would cross the internet in plain text.
fn safe_address(member: &MemberView) -> Result<(SocketAddr, bool), String> {
    let (address, is_encrypted) = http_address(member).ok_or("it advertises no HTTP address")?;
    if !is_encrypted && !is_private(address.ip()) {
        return Err(format!(
            "{address} is a public address without HTTPS, so the token was not sent: enable HTTPS, or calls between members"
        ));
    }
    Ok((address, is_encrypted))
}

/// Returns a member's HTTP address and whether it uses TLS. A wildcard IP is replaced by the IP of
/// the member's backend address.
fn http_address(member: &MemberView) -> Option<(SocketAddr, bool)> {
    let (scheme, address) = member.http.as_deref()?.split_once("://")?;
    let mut address: SocketAddr = address.parse().ok()?;
    if address.ip().is_unspecified() {
        address.set_ip(ip_in(member.address.as_deref()?)?);
    }
    Some((address, scheme == "https"))
}

/// Extracts the IP from an address such as `10.0.0.5:7946` or `/ip4/10.0.0.5/tcp/7947`.
fn ip_in(address: &str) -> Option<IpAddr> {
    let socket = address.parse().ok().map(|socket: SocketAddr| socket.ip());
    socket.or_else(|| address.split('/').nth(2)?.parse().ok())
}

async fn send(
    api: &Interface,
    address: SocketAddr,
    is_encrypted: bool,
    boot: &str,
    path: &str,
) -> Result<Response, Box<dyn std::error::Error + Send + Sync>> {
    let stream = TcpStream::connect(address).await?;
    let request = Request::get(path).header(HOST, address.to_string());
    let token = api.guard().token_for_peer(address).and_then(|token| token.to_header());
    let request = match token {
        Some(token) => request.header(AUTHORIZATION, token),
        None => request,
    };
    let request = request.body(Body::empty())?;
    #[cfg(feature = "tls")]
    if is_encrypted {
        return exchange(api.encrypt(stream, address).await?, boot, request).await;
    }
    #[cfg(feature = "tls")]
    if api.is_encrypted() {
        return Err("the peer uses plain HTTP, but this member requires HTTPS".into());
    }
    #[cfg(not(feature = "tls"))]
    if is_encrypted {
        let error = "the peer uses HTTPS, but this program was built without the `tls` feature";
        return Err(error.into());
    }
    exchange(stream, boot, request).await
}

/// Verifies the peer's boot id, then sends the request. A different process may be listening at the
/// address, and it must not receive the token.
async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    boot: &str,
    request: Request<Body>,
) -> Result<Response, Box<dyn std::error::Error + Send + Sync>> {
    let mut client = HttpClient::new(stream).await?;
    let host = request.headers().get(HOST).cloned().ok_or("missing Host header")?;
    let identity = Request::get("/v1/boot").header(HOST, host).body(Body::empty())?;
    let identity = Limited::new(client.send(identity).await?.into_body(), 1024).collect().await?;
    if identity.to_bytes() != boot {
        return Err("a different process is listening at this address".into());
    }
    Ok(client.send_last(request).await?.map(Body::new).into_response())
}

#[cfg(test)]
mod tests {
    use pogo_runtime::{MemoryOnly, Supervisor};
    use serde_json::json;

    use super::*;
    use crate::{Pen, Settings, Token, serve_with};

    #[tokio::test]
    async fn request_reaches_only_the_intended_process() {
        let builder = Supervisor::<MemoryOnly>::builder("proxy").backend("memory://proxy");
        let member = builder.start().await.unwrap();
        let mut settings = Settings::default();
        settings.tokens.read = Token::new("read".to_owned());
        let tokens = settings.tokens.clone();
        let id = ChildId::new("a/1").unwrap();
        settings.output.write(&id, ("m", 1), Pen::Stdout, "hello".to_owned());
        let server = serve_with(&member, "127.0.0.1:0", settings).await.unwrap();
        let mut peer = member.members().await.unwrap().remove(0);
        peer.http = Some(format!("http://{}", server.address().unwrap()));

        let api =
            Interface::new(server.address().unwrap(), Settings { tokens, ..Settings::default() });
        let path = logs_path(&id, 1, false, &peer.id.name);
        let body = forward(&api, &peer, &path).await.unwrap().collect().await.unwrap().to_bytes();
        assert!(String::from_utf8_lossy(&body).contains("hello"), "{body:?}");
        peer.id.boot = pogo_core::id::BootId::from_random(1);
        assert!(forward(&api, &peer, &path).await.unwrap_err().contains("a different process"));
    }

    fn member_at(http: &str, address: Option<&str>) -> MemberView {
        let id = json!({"name": "a", "incarnation": 1, "boot": format!("{:032x}", 1)});
        let member = json!({"id": id, "status": "active", "cordoned": false, "weight": 1, "labels": {},
            "kinds": [], "version": "1", "is_me": false, "http": http, "address": address});
        serde_json::from_value(member).unwrap()
    }

    #[test]
    fn public_address_needs_https() {
        let check = |http| safe_address(&member_at(http, Some("192.0.2.1:7946")));

        for http in ["http://192.0.2.1:7900", "http://0.0.0.0:7900"] {
            assert!(check(http).unwrap_err().contains("enable HTTPS"), "{http}");
        }
        for http in ["https://192.0.2.1:7900", "http://10.0.0.5:7900"] {
            check(http).unwrap();
        }
    }

    #[test]
    fn wildcard_http_address_uses_the_backend_ip() {
        let address_of = |http: &str, address: Option<&str>| {
            http_address(&member_at(http, address)).map(|(at, tls)| (at.to_string(), tls))
        };
        let found = |text: &str, tls| Some((text.to_owned(), tls));
        assert_eq!(address_of("http://127.0.0.1:7900", None), found("127.0.0.1:7900", false));
        assert_eq!(
            address_of("https://0.0.0.0:7900", Some("10.0.0.5:7946")),
            found("10.0.0.5:7900", true)
        );
        assert_eq!(
            address_of("http://0.0.0.0:7900", Some("/ip4/10.0.0.5/tcp/7947")),
            found("10.0.0.5:7900", false)
        );
        assert_eq!(address_of("http://0.0.0.0:7900", None), None);
        assert_eq!(address_of("elsewhere", None), None);
    }
}
