//! The tests call the router in memory. Peer addresses are only request data.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use pogo_membership_memory::MemoryBackend;
use pogo_runtime::MemoryOnly;

use super::*;
use crate::Token;

const LOCAL: Option<&str> = Some("127.0.0.1:1");
const REMOTE: Option<&str> = Some("192.0.2.1:1");
const CORDON: &str = "POST /p/v1/members/a/cordon";

async fn member() -> Supervisor<MemoryOnly> {
    let builder = Supervisor::builder("nested").membership(Arc::new(MemoryBackend::isolated()));
    let member = builder.name("a").start().await.unwrap();
    member.ready().await.unwrap();
    member
}

/// Sends a request such as `GET /`, with the local token unless `headers` replace it. Returns the body, or the `code`
/// of an error.
async fn send(
    app: &Router,
    line: &str,
    peer: Option<&str>,
    headers: &[(&'static str, &str)],
) -> Result<String, String> {
    let (method, uri) = line.split_once(' ').unwrap();
    let mut request = Request::builder().method(method).uri(uri).body(Body::empty()).unwrap();
    request.headers_mut().insert("authorization", Token::local().unwrap().to_header().unwrap());
    for (name, value) in [("host", "localhost"), ("accept", "text/html")].iter().chain(headers) {
        request.headers_mut().insert(*name, value.parse().unwrap());
    }
    if let Some(peer) = peer {
        request.extensions_mut().insert(ConnectInfo(peer.parse::<SocketAddr>().unwrap()));
    }
    let Ok(response) = TowerToHyperService::new(app.clone()).call(request).await;
    let status = response.status();
    let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
    if status.is_success() {
        return Ok(String::from_utf8(body.to_vec()).unwrap());
    }
    let error: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    Err(error["code"].as_str().unwrap_or_default().to_owned())
}

#[tokio::test]
async fn page_assets_and_api_work_under_any_prefix() {
    let pogo = router(&member().await, Settings::default());
    let nest = |prefix| Router::new().nest(prefix, pogo.clone());
    let service = |prefix| Router::new().nest_service(prefix, pogo.clone());
    for (app, page) in [
        (Router::new().merge(pogo.clone()), "/"),
        (nest("/p"), "/p"),
        (nest("/p/"), "/p/"),
        (service("/p"), "/p"),
        (service("/p"), "/p/"),
        (service("/p/"), "/p/"),
        (Router::new().nest("/assets", service("/v1")), "/assets/v1"),
        (nest("/{id}/{name}"), "/x/a:b%20c"),
    ] {
        let html = send(&app, &format!("GET {page}?a=b/c"), LOCAL, &[]).await.expect(page);
        let directory = page.rsplit_once('/').unwrap().0;
        let links: Vec<_> = html.split('"').filter(|it| it.contains("assets/")).collect();
        assert!(links.len() > 2, "{html}");
        for link in links {
            let line = format!("GET {directory}/{}", link.trim_start_matches("./"));
            send(&app, &line, LOCAL, &[]).await.expect(&line);
        }
        let line = format!("POST {}/v1/members/a/cordon", page.trim_end_matches('/'));
        send(&app, &line, LOCAL, &[]).await.expect(&line);
    }
    let html = send(&nest("/{name}"), "GET /a\"b&c", LOCAL, &[]).await.unwrap();
    assert!(html.contains("\"./a&quot;b&amp;c/assets/main.js\""), "{html}");
}

#[tokio::test]
async fn local_token_is_accepted_only_from_direct_local_clients() {
    let member = member().await;
    let app = Router::new().nest_service("/p", router(&member, Settings::default()));
    for (peer, header, code) in [
        (None, None, "no_peer_address"),
        (REMOTE, None, "local_only"),
        (LOCAL, Some(("x-forwarded-for", "192.0.2.1")), "local_only"),
        (LOCAL, Some(("host", "other.example")), "local_only"),
        (LOCAL, Some(("origin", "http://other.example")), "bad_origin"),
    ] {
        for line in [CORDON, "GET /p", "GET /p/v1/children"] {
            assert_eq!(send(&app, line, peer, header.as_slice()).await.unwrap_err(), code);
        }
    }
    assert!(!member.me().await.unwrap().cordoned);
    for peer in ["[::1]:1", "[::ffff:127.0.0.1]:1"] {
        send(&app, CORDON, Some(peer), &[]).await.unwrap();
    }
}

#[tokio::test]
async fn tokens_apply_to_all_clients() {
    let mut settings = Settings::default();
    settings.tokens.all = Token::new("full".to_owned());
    settings.tokens.read = Token::new("read".to_owned());
    let pogo = router(&member().await, settings);
    let app = Router::new().nest("/p", pogo.clone()).nest("/assets", pogo);
    let full = ("authorization", "Bearer full");
    let read = ("authorization", "Bearer read");
    for peer in [LOCAL, REMOTE] {
        for line in [CORDON, "GET /p/metrics", "GET /assets/v1/children"] {
            assert_eq!(send(&app, line, peer, &[]).await.unwrap_err(), "unauthorized");
        }
        for line in ["GET /p", "GET /p/assets/main.js", "GET /p/healthz"] {
            send(&app, line, peer, &[]).await.expect(line);
        }
        send(&app, "GET /p/v1/children", peer, &[read]).await.unwrap();
        assert_eq!(send(&app, CORDON, peer, &[read]).await.unwrap_err(), "read_only");
        let http2 = "POST https://app.example/p/v1/members/a/cordon";
        send(&app, http2, peer, &[full, ("origin", "https://app.example")]).await.unwrap();
    }
    assert_eq!(send(&app, CORDON, None, &[full]).await.unwrap_err(), "no_peer_address");
}

#[tokio::test]
async fn dropping_the_router_releases_the_member() {
    let member = member().await;
    let stopped = member.stopped();
    drop((router(&member, Settings::default()), member));
    tokio::time::timeout(Duration::from_secs(30), stopped).await.unwrap();
}

#[tokio::test]
async fn probes_respond_to_any_address_without_a_token() {
    let app = Router::new().nest_service("/p", router(&member().await, Settings::default()));
    let host = [("host", "192.0.2.2:3000")];
    for line in ["GET /p/healthz", "GET /p/readyz", "GET /p/readyz/rollout"] {
        send(&app, line, REMOTE, &host).await.expect(line);
    }
    assert_eq!(send(&app, "GET /p/v1/status", REMOTE, &host).await.unwrap_err(), "local_only");
}

#[tokio::test]
async fn only_streams_ask_a_proxy_not_to_buffer() {
    let app = TowerToHyperService::new(router(&member().await, Settings::default()));
    for (path, is_stream) in [("/v1/events", true), ("/v1/live", true), ("/v1/members", false)] {
        let peer = ConnectInfo(SocketAddr::from((Ipv4Addr::LOCALHOST, 1)));
        let token = Token::local().unwrap().to_header().unwrap();
        let request = Request::get(path)
            .header(HOST, "localhost")
            .header("authorization", token)
            .extension(peer);
        let Ok(response) = app.call(request.body(Body::empty()).unwrap()).await;
        assert_eq!(response.headers().contains_key("x-accel-buffering"), is_stream, "{path}");
    }
}
