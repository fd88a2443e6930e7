//! The HTTP accept loop, with limits on connections, time and memory.
//!
//! At the connection limit, a new connection evicts the one that has been idle longest. If none is
//! idle, a small reserve still serves health probes and returns `busy` for other requests.

pub(crate) mod application;
pub(crate) mod concurrency;
pub(crate) mod connection;
pub(crate) mod nested;
#[cfg(feature = "tls")]
pub(crate) mod tls;

use std::{collections::BTreeMap, future::Future, net::SocketAddr, sync::Arc, time::Duration};

use axum::{
    Router,
    body::Body,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use futures_util::future::Either;
use hyper::{
    Request,
    body::Incoming,
    server::conn::http1,
    service::{Service, service_fn},
};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    sync::watch,
    task::{AbortHandle, JoinError, JoinHandle, JoinSet},
    time::{sleep, timeout},
};

use self::connection::{Activity, WriteTimeout, with_guard};
use crate::{
    LOG,
    auth::{ClientAddr, is_probe},
    error::ApiError,
    limits::{BUFFER_BYTES, Limits},
};

/// How long in-flight requests may take to finish when the server stops.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// Performs the server side of TLS handshakes.
#[cfg(feature = "tls")]
pub(super) type Acceptor = crate::Certificates;
/// An uninhabited placeholder for builds without TLS.
#[cfg(not(feature = "tls"))]
#[derive(Debug, Clone)]
pub(super) enum Acceptor {}

/// A running HTTP server. Dropping it stops the server immediately.
#[derive(Debug)]
pub struct Server {
    address: Option<SocketAddr>,
    task: JoinHandle<()>,
    closing: watch::Sender<bool>,
}

impl Server {
    /// Spawns the accept loop.
    pub(super) fn start(
        listener: TcpListener,
        router: Router,
        limits: Limits,
        closing: watch::Sender<bool>,
        acceptor: Option<Acceptor>,
    ) -> Self {
        let address = listener.local_addr().ok();
        let connections = Connections::new(router, limits, &closing, acceptor);
        let task = tokio::spawn(serve(listener, connections));
        Self { address, task, closing }
    }

    /// Returns the bound address, including the actual port if port 0 was requested.
    pub const fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// Stops accepting requests and waits up to 3 s for in-flight requests to finish.
    pub async fn stop(mut self) {
        self.closing.send_replace(true);
        // Dropping `self` aborts the requests that are still running.
        drop(timeout(SHUTDOWN_TIMEOUT, &mut self.task).await);
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.closing.send_replace(true);
        self.task.abort();
    }
}

async fn serve(listener: TcpListener, mut connections: Connections) {
    let mut closing = connections.closing.clone();
    let mut refused = false;
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => {
                    refused = false;
                    connections.take(stream);
                }
                // Most likely out of file descriptors. Closing an idle connection frees one.
                Err(error) => {
                    if !std::mem::replace(&mut refused, true) {
                        tracing::warn!(target: LOG, %error, "failed to accept an HTTP connection");
                    }
                    connections.end_idle();
                    sleep(Duration::from_millis(50)).await;
                }
            },
            Some(ended) = connections.tasks.join_next() => connections.forget(&ended),
            () = closed(&mut closing) => break,
        }
    }
    drop(listener);
    while connections.tasks.join_next().await.is_some() {}
}

/// The set of open connections.
struct Connections {
    router: Router,
    limits: Limits,
    acceptor: Option<Acceptor>,
    closing: watch::Receiver<bool>,
    tasks: JoinSet<u64>,
    last: u64,
    regular: BTreeMap<u64, Open>,
    /// Connections accepted while all regular connections were busy.
    reserve: BTreeMap<u64, Open>,
}

struct Open {
    task: AbortHandle,
    activity: Arc<Activity>,
}

impl Connections {
    fn new(
        router: Router,
        limits: Limits,
        closing: &watch::Sender<bool>,
        acceptor: Option<Acceptor>,
    ) -> Self {
        let regular = BTreeMap::new();
        let reserve = BTreeMap::new();
        let closing = closing.subscribe();
        Self { router, limits, acceptor, closing, tasks: JoinSet::new(), last: 0, regular, reserve }
    }

    fn take(&mut self, stream: TcpStream) {
        self.last += 1;
        let has_capacity = self.regular.len() < self.limits.connections || self.end_idle();
        if !has_capacity && self.reserve.len() >= self.limits.reserve {
            // Evict the oldest reserve connection, which has had the most time to finish.
            if let Some((_, oldest)) = self.reserve.pop_first() {
                oldest.task.abort();
            }
        }
        let activity = Activity::new();
        let service = TowerToHyperService::new(self.router.clone());
        let limits = self.limits;
        let closing = self.closing.clone();
        let acceptor = self.acceptor.clone();
        let at = Arc::clone(&activity);
        let serving = if has_capacity {
            Either::Left(begin(stream, acceptor, service, at, limits, closing))
        } else {
            let service = service_fn(move |request| busy(&service, request));
            Either::Right(begin(stream, acceptor, service, at, limits, closing))
        };
        let number = self.last;
        let task = self.tasks.spawn(async move {
            serving.await;
            number
        });
        let open = if has_capacity { &mut self.regular } else { &mut self.reserve };
        open.insert(number, Open { task, activity });
    }

    /// Closes the connection that has been idle longest. Returns `false` if none is idle.
    fn end_idle(&mut self) -> bool {
        let idle = self
            .regular
            .iter()
            .filter_map(|(number, open)| Some((open.activity.idle_since()?, *number)));
        let Some((_, number)) = idle.min() else { return false };
        if let Some(open) = self.regular.remove(&number) {
            open.task.abort();
        }
        true
    }

    fn forget(&mut self, ended: &Result<u64, JoinError>) {
        if let Ok(number) = ended {
            self.regular.remove(number);
            self.reserve.remove(number);
        } else {
            // Aborted tasks were already removed. A panicked task returns no id, so scan for it.
            self.regular.retain(|_, open| !open.task.is_finished());
            self.reserve.retain(|_, open| !open.task.is_finished());
        }
    }
}

/// Handles a request on a reserve connection: serves probes and returns 503 for anything else.
fn busy(
    service: &TowerToHyperService<Router>,
    request: Request<Incoming>,
) -> impl Future<Output = Result<Response, !>> + use<> {
    if is_probe(request.uri().path()) {
        return Either::Left(service.call(request));
    }
    let error = "the agent has reached its connection limit: try again later";
    let error = ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "busy", error);
    Either::Right(std::future::ready(Ok(error.into_response())))
}

/// Performs the TLS handshake, if configured, and serves the connection.
async fn begin<S>(
    stream: TcpStream,
    acceptor: Option<Acceptor>,
    service: S,
    activity: Arc<Activity>,
    limits: Limits,
    closing: watch::Receiver<bool>,
) where
    S: Service<Request<Incoming>, Response = Response<Body>, Error = !>,
{
    // Disable Nagle's algorithm for small responses. A failure here only affects latency.
    drop(stream.set_nodelay(true));
    let Ok(from) = stream.peer_addr() else { return };
    #[cfg(feature = "tls")]
    if acceptor.is_some() && !matches!(timeout(limits.idle, is_encrypted(&stream)).await, Ok(true))
    {
        let service =
            service_fn(|_request| std::future::ready(Ok(ApiError::encrypted().into_response())));
        return serve_http(
            WriteTimeout::new(stream, limits.stalled),
            from,
            service,
            activity,
            limits,
            closing,
        )
        .await;
    }
    let stream = WriteTimeout::new(stream, limits.stalled);
    match acceptor {
        None => serve_http(stream, from, service, activity, limits, closing).await,
        #[cfg(feature = "tls")]
        Some(acceptor) => {
            // If the handshake fails, there is no way to send an error response.
            if let Ok(Ok(stream)) = timeout(limits.idle, acceptor.accept(stream)).await {
                serve_http(stream, from, service, activity, limits, closing).await;
            }
        }
    }
}

/// Peeks at the first byte and returns whether it starts a TLS handshake.
#[cfg(feature = "tls")]
async fn is_encrypted(stream: &TcpStream) -> bool {
    const HANDSHAKE: u8 = 22;
    let mut first = [0];
    matches!(stream.peek(&mut first).await, Ok(1)) && first == [HANDSHAKE]
}

async fn serve_http<S, T>(
    stream: T,
    from: SocketAddr,
    service: S,
    activity: Arc<Activity>,
    limits: Limits,
    mut closing: watch::Receiver<bool>,
) where
    S: Service<Request<Incoming>, Response = Response<Body>, Error = !>,
    T: AsyncRead + AsyncWrite + Unpin,
{
    let stream = TokioIo::new(stream);
    let busy = Arc::clone(&activity);
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(ClientAddr(from));
        let busy = busy.begin();
        let response = service.call(request);
        async move { response.await.map(|response| response.map(|body| with_guard(body, busy))) }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(limits.idle)
        .max_buf_size(BUFFER_BYTES)
        .serve_connection(stream, service);
    let mut connection = std::pin::pin!(connection);
    // A client that disconnects during a response is not a server error.
    tokio::select! {
        ended = connection.as_mut() => return drop(ended),
        () = closed(&mut closing) => {}
    }
    // On shutdown, finish in-flight requests and close idle connections immediately.
    if activity.idle_since().is_none() {
        connection.as_mut().graceful_shutdown();
        drop(connection.await);
    }
}

/// Waits until the server starts shutting down.
pub(super) async fn closed(closing: &mut watch::Receiver<bool>) {
    // A dropped sender also means that the server has closed.
    drop(closing.wait_for(|closing| *closing).await);
}

#[cfg(test)]
mod tests {
    use axum::{body::Bytes, routing::get};
    use futures_util::stream;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        sync::oneshot,
    };

    use super::*;

    const WITHIN: Duration = Duration::from_secs(20);

    /// Starts a server with two regular connections and one reserve connection.
    async fn serve_two(router: Router) -> (SocketAddr, Server) {
        let idle = WITHIN;
        let stalled = Duration::from_millis(100);
        let limits = Limits { connections: 2, reserve: 1, idle, stalled };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let router = router.route("/", get(|| async { "yes" }));
        let router = router.route("/healthz", get(|| async { "ok" }));
        (address, Server::start(listener, router, limits, watch::Sender::new(false), None))
    }

    async fn ask(address: SocketAddr, path: &str) -> TcpStream {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        stream
    }

    async fn status(stream: &mut TcpStream) -> String {
        let mut head = [0; 12];
        timeout(WITHIN, stream.read_exact(&mut head)).await.unwrap().unwrap();
        String::from_utf8(head.to_vec()).unwrap().split_off(9)
    }

    #[tokio::test]
    async fn new_connection_evicts_the_longest_idle() {
        let (address, _server) = serve_two(Router::new()).await;
        let mut first = ask(address, "/").await;
        assert_eq!(status(&mut first).await, "200");
        let mut second = ask(address, "/").await;
        assert_eq!(status(&mut second).await, "200");
        let mut third = ask(address, "/").await;
        assert_eq!(status(&mut third).await, "200");
        let mut rest = Vec::new();
        let end = timeout(WITHIN, first.read_to_end(&mut rest)).await.unwrap();
        assert!(end.is_ok() || rest.is_empty(), "the connection should be closed");
        second.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
        let mut text = String::new();
        while text.matches("yes").count() < 2 {
            text.push(char::from(timeout(WITHIN, second.read_u8()).await.unwrap().unwrap()));
        }
    }

    #[tokio::test]
    async fn health_probe_works_when_all_connections_are_busy() {
        let (release, released) = watch::channel(false);
        let (arrive, mut arrived) = watch::channel(0);
        let wait = move || {
            arrive.send_modify(|count| *count += 1);
            let mut released = released.clone();
            async move { released.wait_for(|it| *it).await.map_or_default(|_| "done") }
        };
        let (address, _server) = serve_two(Router::new().route("/slow", get(wait))).await;
        let mut busy = [ask(address, "/slow").await, ask(address, "/slow").await];
        timeout(WITHIN, arrived.wait_for(|count| *count == 2)).await.unwrap().unwrap();
        assert_eq!(status(&mut ask(address, "/").await).await, "503");
        assert_eq!(status(&mut ask(address, "/healthz").await).await, "200");
        release.send_replace(true);
        for stream in &mut busy {
            assert_eq!(status(stream).await, "200");
        }
        assert_eq!(status(&mut ask(address, "/").await).await, "200");
    }

    #[tokio::test]
    async fn stalled_client_is_disconnected() {
        let (held_until, dropped) = oneshot::channel::<()>();
        let held_until = Arc::new(std::sync::Mutex::new(Some(held_until)));
        let endless = move || {
            let guard = held_until.lock().unwrap().take();
            async move {
                let part = Bytes::from(vec![b'x'; 64 * 1024]);
                let parts = stream::repeat_with(move || {
                    let _held = &guard;
                    Ok::<_, !>(part.clone())
                });
                Body::from_stream(parts)
            }
        };
        let (address, _server) = serve_two(Router::new().route("/endless", get(endless))).await;
        let _reader = ask(address, "/endless").await;
        assert!(
            timeout(WITHIN, dropped).await.unwrap().is_err(),
            "the response body should be dropped"
        );
    }
}
