//! Each test serves on its own loopback port.

use std::sync::Arc;

use axum::{
    body::Body,
    extract::{ConnectInfo, Request},
    http::StatusCode,
    routing::get,
};
use futures_util::stream;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use pogo_core::membership::MemberStatus;
use pogo_membership_memory::MemoryBackend;
use pogo_runtime::MemoryOnly;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::{Barrier, Notify, mpsc},
    task::JoinHandle,
    time::timeout,
};

use super::*;
use crate::Token;

const WITHIN: Duration = Duration::from_secs(30);
/// A timeout that no test can wait for.
const NEVER: Duration = Duration::from_secs(3600);

struct Service {
    member: Supervisor<MemoryOnly>,
    address: SocketAddr,
    signal: Arc<Notify>,
    server: JoinHandle<Result<Option<DrainReport>, ServeError>>,
}

impl Service {
    async fn start(app: Router, configure: impl FnOnce(Serving) -> Serving) -> Self {
        let backend = Arc::new(MemoryBackend::isolated());
        let member = Supervisor::builder("app").membership(backend).start().await.unwrap();
        member.ready().await.unwrap();

        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let signal = Arc::new(Notify::new());
        let signalled = Arc::clone(&signal);

        let serving = serve_until_shutdown(&member, listener, app)
            .shutdown_on(async move { signalled.notified().await })
            .shutdown_timeout(NEVER);
        Self { member, address, signal, server: tokio::spawn(configure(serving).into_future()) }
    }

    /// Sends a request. Each line of `headers` ends with CRLF.
    async fn send(&self, path: &str, headers: &str) -> TcpStream {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        let request =
            format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        stream
    }

    async fn status(&self, path: &str, headers: &str) -> String {
        read_status(&mut self.send(path, headers).await).await
    }

    async fn is_active(&self) -> bool {
        self.member.me().await.is_ok_and(|me| me.status == MemberStatus::Active)
    }

    async fn exit(&mut self) -> Option<DrainReport> {
        timeout(WITHIN, &mut self.server).await.expect("the server should exit").unwrap().unwrap()
    }
}

fn local_token_header() -> String {
    format!("Authorization: Bearer {}\r\n", Token::local().unwrap().expose())
}

async fn read_status(stream: &mut TcpStream) -> String {
    let mut start = [0; "HTTP/1.1 200".len()];
    timeout(WITHIN, stream.read_exact(&mut start)).await.unwrap().unwrap();
    String::from_utf8(start.to_vec()).unwrap().split_off("HTTP/1.1 ".len())
}

async fn read_to_end(mut stream: TcpStream) -> String {
    let mut rest = String::new();
    let read = timeout(WITHIN, stream.read_to_string(&mut rest)).await;
    read.expect("the connection should close").unwrap();
    rest
}

/// Returns a route `/slow`, whose handler waits at the barrier when it begins and before it responds.
fn slow_route() -> (Router, Arc<Barrier>) {
    let barrier = Arc::new(Barrier::new(2));
    let shared = Arc::clone(&barrier);
    let handler = move || async move {
        shared.wait().await;
        shared.wait().await;
        "done"
    };
    (Router::new().route("/slow", get(handler)), barrier)
}

#[tokio::test]
async fn readiness_fails_while_other_requests_are_still_served() {
    let app = Router::new().route("/", get(|_peer: ConnectInfo<SocketAddr>| async {}));
    let service = Service::start(app, |serving| serving.shutdown_delay(NEVER)).await;
    assert_eq!(service.status("/pogo/readyz", "").await, "200");

    service.signal.notify_one();
    let unready = async { while service.status("/pogo/readyz", "").await != "503" {} };
    timeout(WITHIN, unready).await.unwrap();

    assert_eq!(service.status("/pogo/readyz/rollout", "").await, "503");
    assert_eq!(service.status("/pogo/healthz", "").await, "200");
    assert_eq!(service.status("/", "").await, "200");
    assert!(service.is_active().await);
}

#[tokio::test]
async fn request_in_progress_completes_before_the_member_leaves() {
    let (app, barrier) = slow_route();
    let mut service = Service::start(app, |serving| serving).await;
    let request = service.send("/slow", "").await;
    barrier.wait().await;

    service.signal.notify_one();
    let refused = async { while TcpStream::connect(service.address).await.is_ok() {} };
    timeout(WITHIN, refused).await.unwrap();
    assert!(service.is_active().await);

    barrier.wait().await;
    assert!(read_to_end(request).await.ends_with("done"));
    assert!(service.exit().await.is_some(), "the member should have drained");
    assert!(service.member.stopped().now_or_never().is_some());
}

#[tokio::test]
async fn endless_stream_and_hanging_handler_are_aborted_after_the_timeout() {
    let endless = || async { Body::from_stream(stream::pending::<Result<String, !>>()) };
    let (app, barrier) = slow_route();
    let app = app.route("/endless", get(endless));
    let mut service =
        Service::start(app, |serving| serving.shutdown_timeout(Duration::from_millis(10))).await;

    let mut events = service.send("/endless", "").await;
    assert_eq!(read_status(&mut events).await, "200");
    let hanging = service.send("/slow", "").await;
    barrier.wait().await;

    service.signal.notify_one();
    assert!(service.exit().await.is_some(), "the member should have drained");
    assert!(!read_to_end(events).await.ends_with("\r\n0\r\n\r\n"), "the body is incomplete");
    assert_eq!(read_to_end(hanging).await, "");
}

/// Starts a service and upgrades a connection, as for a `WebSocket`. Returns the client's and the server's end.
async fn upgraded_connection(
    shutdown_timeout: Duration,
) -> (Service, TcpStream, TokioIo<Upgraded>) {
    let (sender, mut upgrades) = mpsc::unbounded_channel();
    let handler = move |request: Request| async move {
        sender.send(hyper::upgrade::on(request)).unwrap();
        (StatusCode::SWITCHING_PROTOCOLS, [("connection", "upgrade"), ("upgrade", "websocket")])
    };
    let app = Router::new().route("/socket", get(handler));
    let service = Service::start(app, |serving| serving.shutdown_timeout(shutdown_timeout)).await;

    let mut client = TcpStream::connect(service.address).await.unwrap();
    let request = "GET /socket HTTP/1.1\r\nHost: localhost\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";
    client.write_all(request.as_bytes()).await.unwrap();
    assert_eq!(read_status(&mut client).await, "101");

    let socket = upgrades.recv().await.unwrap().await.unwrap();
    (service, client, TokioIo::new(socket))
}

#[tokio::test]
async fn websocket_works_until_its_handler_closes_it() {
    let (mut service, client, mut socket) = upgraded_connection(NEVER).await;

    service.signal.notify_one();
    let refused = async { while TcpStream::connect(service.address).await.is_ok() {} };
    timeout(WITHIN, refused).await.unwrap();
    assert!(service.is_active().await);

    socket.write_all(b"goodbye").await.unwrap();
    drop(socket);
    assert!(read_to_end(client).await.ends_with("goodbye"));
    assert!(service.exit().await.is_some(), "the member should have drained");
}

#[tokio::test]
async fn reader_of_a_split_websocket_is_aborted_after_the_timeout() {
    let (mut service, _client, socket) = upgraded_connection(Duration::from_millis(10)).await;
    let (mut reader, mut writer) = tokio::io::split(socket);
    let reading = tokio::spawn(async move { reader.read_u8().await });
    tokio::task::yield_now().await;
    writer.write_all(b"hello").await.unwrap();

    service.signal.notify_one();
    assert!(service.exit().await.is_some(), "the member should have drained");
    timeout(WITHIN, reading).await.unwrap().unwrap().unwrap_err();
}

#[tokio::test]
async fn dashboard_and_idle_connection_do_not_delay_the_exit() {
    let mut service = Service::start(Router::new(), |serving| serving).await;
    let _idle = TcpStream::connect(service.address).await.unwrap();
    let mut dashboard = service.send("/pogo/v1/live", &local_token_header()).await;
    assert_eq!(read_status(&mut dashboard).await, "200");

    service.signal.notify_one();
    service.exit().await;
}

#[tokio::test]
async fn server_exits_when_the_supervisor_stops() {
    let mut service = Service::start(Router::new(), |serving| serving).await;

    service.member.shutdown().await;
    assert!(service.exit().await.is_none());
}

#[tokio::test]
async fn api_refuses_a_proxied_client_unless_a_token_is_configured() {
    const PROXIED: &str = "X-Forwarded-For: 192.0.2.1\r\n";
    let service = Service::start(Router::new(), |serving| serving).await;
    let token = local_token_header();

    // This is how a request looks behind nginx with its default settings.
    assert_eq!(service.status("/pogo/v1/members", "").await, "401");
    assert_eq!(service.status("/pogo/v1/members", &token).await, "200");
    assert_eq!(service.status("/pogo/v1/members", &(token + PROXIED)).await, "403");
    assert_eq!(service.status("/pogo/readyz", PROXIED).await, "200");
}

#[tokio::test]
async fn token_protects_only_the_api() {
    let mut settings = Settings::default();
    settings.tokens.all = Token::new("secret".to_owned());
    let app = Router::new().route("/", get(|| async {}));
    let service = Service::start(app, |serving| serving.settings(settings).prefix("/ops")).await;

    assert_eq!(service.status("/ops/v1/members", "").await, "401");
    assert_eq!(service.status("/ops/v1/members", "Authorization: Bearer secret\r\n").await, "200");
    assert_eq!(service.status("/", "").await, "200");
}
