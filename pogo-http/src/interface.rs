//! Settings, shared state and routes of the HTTP API.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use axum::{
    Router,
    http::{HeaderValue, header::CONTENT_TYPE},
    middleware::{from_fn_with_state, map_response},
    response::Response,
    routing::{get, post, put},
};
use futures_util::future::BoxFuture;
use pogo_core::node::Event;
use pogo_runtime::{
    EventItem, Snapshot, Supervisor,
    internal::{self, EventFilter},
};
use tokio::{net::TcpListener, sync::watch, task::AbortHandle};

use crate::{
    auth::{
        self, Guard,
        token::{TokenError, Tokens},
    },
    dashboard::{self, live},
    deploys::{
        self,
        heartbeat::{self, Heartbeats},
    },
    error::ApiError,
    kinds,
    limits::{self, Limits},
    output::{buffers::Output, handover, logs, member_logs},
    routes::{
        calls, children,
        departed::DepartedMembers,
        events,
        history::{self, History},
        items, jobs, members,
        metrics::{self, Missed},
        mixed_groups, preflight, probes, services, snapshot, specs, state,
    },
    server::{
        Server, closed,
        concurrency::{self, Limiter},
    },
};

/// The default address for both the server and its clients.
pub const DEFAULT_ADDRESS: &str = "127.0.0.1:7900";

/// A callback that returns extra metrics in Prometheus text format, appended to `/metrics`.
#[doc(alias = "metrics")]
pub type Figures = Arc<dyn Fn() -> BoxFuture<'static, String> + Send + Sync>;

/// Settings of the HTTP API.
///
/// Every request needs a token, except for the probes. By default, the API accepts `POGO_HTTP_TOKEN` for full access,
/// and `POGO_HTTP_READ_TOKEN` for reads. Without a full-access token, it accepts the user's
/// [local token](crate::Token::local) from clients on loopback. The `pogo` command sends that token by itself.
///
/// # Examples
/// ```no_run
/// use pogo_http::{Settings, Token};
///
/// let mut settings = Settings::default();
/// settings.tokens.all = Token::find(Some("/run/secrets/pogo-token".as_ref()))?;
/// # Ok::<(), pogo_http::TokenError>(())
/// ```
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Settings {
    /// The accepted bearer tokens. To listen beyond loopback, a full-access token must be configured.
    pub tokens: Tokens,
    /// Timeout for drain requests that do not specify one. Zero means the backend's default.
    pub drain: Duration,
    /// The captured output of local children, served as their logs.
    pub output: Output,
    /// Extra metrics to append to `/metrics`.
    pub metrics: Option<Figures>,
    /// TLS certificates. If `None`, the server uses plain HTTP.
    #[cfg(feature = "tls")]
    pub certificates: Option<crate::Certificates>,
}

impl std::fmt::Debug for Settings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Settings")
            .field("tokens", &self.tokens)
            .field("drain", &self.drain)
            .finish_non_exhaustive()
    }
}

/// An error from starting the HTTP server. Nothing was started.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum ServeError {
    /// The address is not loopback and no token is configured.
    #[error(
        "the HTTP API needs a token on the non-loopback address {address}: set POGO_HTTP_TOKEN, \
         or listen on 127.0.0.1"
    )]
    NoToken {
        /// The requested listen address.
        address: SocketAddr,
    },
    /// Binding the listener failed.
    #[error("the HTTP API cannot listen on {address}: {source}")]
    Listen {
        /// The requested listen address.
        address: String,
        /// The I/O error.
        source: io::Error,
    },
    /// A token in the environment is invalid.
    #[error(transparent)]
    Token(TokenError),
    /// The operating system refused a signal handler.
    #[error("cannot install the handlers for SIGTERM and Ctrl-C: {0}")]
    Signal(#[source] io::Error),
    /// The member has started before its join, and that join has failed. The member has stopped.
    #[error("the member could not join: {0:?}")]
    Join(Arc<pogo_runtime::StartError>),
}

/// Shows the message, because this format is printed if `main` returns the error.
impl std::fmt::Debug for ServeError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

/// Serves a member's HTTP API and dashboard at `address`, such as `127.0.0.1:7900`.
///
/// The server runs until the returned [`Server`] is dropped. It keeps the member alive, like any
/// other supervisor handle.
///
/// # Errors
/// As for [`serve_with`].
pub async fn serve<B>(member: &Supervisor<B>, address: &str) -> Result<Server, ServeError> {
    serve_with(member, address, Settings::default()).await
}

/// Like [`serve`], with custom settings.
///
/// # Errors
/// Returns [`ServeError`] if the address cannot be bound, if a token is invalid, or if the address is not loopback
/// and no token is configured.
pub async fn serve_with<B>(
    member: &Supervisor<B>,
    address: &str,
    mut settings: Settings,
) -> Result<Server, ServeError> {
    settings.tokens = settings.tokens.or_from_environment().map_err(ServeError::Token)?;

    let listen = |source| ServeError::Listen { address: address.to_owned(), source };
    let listener = TcpListener::bind(address).await.map_err(listen)?;
    let address = listener.local_addr().map_err(listen)?;
    if !address.ip().is_loopback() && settings.tokens.all.is_none() {
        return Err(ServeError::NoToken { address });
    }

    let interface = Interface::new(address, settings);
    interface.open(member.over());
    Ok(interface.serve(listener))
}

/// The state shared by all request handlers. Cloning is cheap.
#[derive(Debug, Clone)]
pub struct Interface {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    supervisor: OnceLock<Supervisor<()>>,
    guard: Guard,
    missed: Missed,
    gone: DepartedMembers,
    history: Arc<History>,
    settings: Settings,
    deploy_writer: deploys::Writer,
    heartbeats: Heartbeats,
    reload_error: watch::Sender<Option<String>>,
    /// Limits how many event streams receive a snapshot at once.
    snapshots: Limiter,
    /// Limits the number of open event and log streams.
    streams: Limiter,
    /// Set to `true` when the server stops accepting requests.
    closing: watch::Sender<bool>,
}

/// An event filter that records child history and forwards only membership events.
#[derive(Debug)]
struct HistoryRecorder(Arc<History>);

impl EventFilter for HistoryRecorder {
    fn begin(&mut self, snapshot: &Snapshot) {
        self.0.compare(&snapshot.children);
    }

    fn see(&mut self, events: &[Event]) {
        self.0.note(events);
    }

    fn passes(&mut self, event: &Event) -> bool {
        matches!(event, Event::Member(_) | Event::MemberGone { .. })
    }
}

impl Interface {
    /// Creates the API without a supervisor. Cluster routes return `not_ready` until
    /// [`open`](Self::open) is called.
    pub fn new(address: SocketAddr, settings: Settings) -> Self {
        let inner = Inner {
            supervisor: OnceLock::new(),
            guard: Guard::new(address, settings.tokens.clone()),
            missed: Missed::default(),
            gone: DepartedMembers::default(),
            history: Arc::default(),
            settings,
            heartbeats: Heartbeats::default(),
            deploy_writer: deploys::Writer::default(),
            reload_error: watch::Sender::new(None),
            snapshots: Limiter::new(limits::LISTS),
            streams: Limiter::new(limits::EVENT_STREAMS),
            closing: watch::Sender::new(false),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Attaches `supervisor` and follows its events until it stops. Call this once, from within a
    /// tokio runtime.
    pub fn open(&self, supervisor: Supervisor<()>) {
        let events = internal::filter_events(
            supervisor.events(),
            HistoryRecorder(Arc::clone(&self.inner.history)),
        );
        let streams = internal::accept_raw_streams(&supervisor);
        let leaving = internal::leave_signal(&supervisor);
        let closing = self.inner.closing.subscribe();
        let handover =
            handover::on_leave(supervisor.clone(), self.output().clone(), leaving, closing);
        if self.inner.supervisor.set(supervisor).is_ok() {
            tokio::spawn(handover);
            tokio::spawn(member_logs::serve(self.clone(), streams, self.inner.closing.subscribe()));
            tokio::spawn(self.clone().follow(events));
        }
    }

    async fn follow(self, mut events: pogo_runtime::Events) {
        let mut closing = self.inner.closing.subscribe();
        loop {
            let item = tokio::select! {
                item = events.next() => item,
                // Exit when the server closes, because this task keeps the supervisor alive.
                () = closed(&mut closing) => None,
            };
            let Some(item) = item else { return };
            self.inner.missed.note(&item);
            self.inner.gone.note(&item);
            let is_new =
                matches!(item, EventItem::Snapshot(_) | EventItem::Event(Event::Member(_)));
            if is_new && let Some(supervisor) = self.inner.supervisor.get() {
                // Events do not include member addresses. A stopped supervisor has no members.
                self.inner.gone.update_addresses(supervisor.members().await.unwrap_or_default());
            }
        }
    }

    /// Replaces the accepted tokens, and ends the requests and streams that were opened with a
    /// revoked one. Returns whether the tokens changed.
    pub fn change_tokens(&self, tokens: Tokens) -> bool {
        self.inner.guard.change(tokens)
    }

    /// Sets or clears the error of the latest configuration reload, which `/v1/status` lists as a problem.
    pub fn set_reload_error(&self, error: Option<String>) {
        self.inner.reload_error.send_replace(error);
    }

    pub(super) fn reload_error(&self) -> Option<String> {
        self.inner.reload_error.borrow().clone()
    }

    /// Serves on `listener` until the server is stopped or dropped.
    pub fn serve(&self, listener: TcpListener) -> Server {
        #[cfg(feature = "tls")]
        let acceptor = self.inner.settings.certificates.clone();
        #[cfg(not(feature = "tls"))]
        let acceptor = None;
        let closing = self.inner.closing.clone();
        Server::start(listener, self.router(), Limits::for_process(), closing, acceptor)
    }

    /// Ends the background tasks, which hold supervisor handles.
    pub(super) fn close(&self) {
        self.inner.closing.send_replace(true);
    }

    pub(super) fn router(&self) -> Router {
        let lists = from_fn_with_state(Limiter::new(limits::LISTS), concurrency::limit);
        let metrics_limit = from_fn_with_state(Limiter::new(limits::LISTS), concurrency::limit);
        let starts = from_fn_with_state(Limiter::new(limits::STARTS), concurrency::limit);
        let call_limit = from_fn_with_state(Limiter::new(limits::CALLS), concurrency::limit);
        let puts = from_fn_with_state(Limiter::new(limits::PUTS), concurrency::limit);
        let snapshots = from_fn_with_state(Limiter::new(limits::SNAPSHOTS), concurrency::limit);
        Router::new()
            .route("/", get(dashboard::index))
            .route("/assets/{name}", get(dashboard::asset))
            .merge(probes::routes())
            .route("/metrics", get(metrics::show).layer(metrics_limit.clone()))
            .route("/v1/openapi.json", get(dashboard::openapi))
            .route("/v1/failures", get(crate::status::failures).layer(metrics_limit.clone()))
            .route("/v1/status", get(crate::status::show).layer(metrics_limit.clone()))
            .route("/v1/kinds", get(kinds::show).layer(lists.clone()))
            .route("/v1/kinds/{kind}", axum::routing::delete(kinds::retire))
            .merge(member_routes())
            .merge(crate::routes::export::routes())
            .route("/v1/members/{name}/plan-leave", get(members::plan_leave).layer(lists.clone()))
            .route("/v1/children", get(children::list).layer(lists.clone()))
            .route("/v1/children", post(children::start).layer(starts.clone()))
            .route("/v1/check", post(preflight::check).layer(starts.clone()))
            .route("/v1/apply", post(crate::routes::apply::apply).layer(starts.clone()))
            .route("/v1/deploys", get(deploys::list).post(deploys::store).layer(starts.clone()))
            .route("/v1/deploys/heartbeat", post(heartbeat::receive))
            .route("/v1/stop", post(children::terminate_many).layer(starts))
            .route("/v1/snapshot", get(snapshot::save).post(snapshot::restore).layer(snapshots))
            .route("/v1/snapshot/abandon", post(snapshot::abandon))
            .route("/v1/snapshot/accept-loss", post(snapshot::accept_loss))
            .route("/v1/children/{id}", get(children::one).delete(children::terminate))
            .route("/v1/children/{id}", put(children::put).layer(puts))
            .route("/v1/children/{id}/runs", get(jobs::runs).layer(call_limit.clone()))
            .route("/v1/children/{id}/trigger", post(jobs::trigger).layer(call_limit.clone()))
            .route(
                "/v1/children/{id}/state",
                get(state::show).post(state::choose).put(state::set).layer(call_limit.clone()),
            )
            .merge(items::routes().route_layer(call_limit.clone()))
            .route("/v1/children/{id}/call", post(calls::call).layer(call_limit))
            .route("/v1/children/{id}/explain", get(children::explain))
            .route("/v1/children/{id}/history", get(history::show))
            .route("/v1/children/{id}/logs", get(logs::show))
            .route("/v1/children/{id}/restart", post(children::restart))
            .route("/v1/children/{id}/pause", post(children::pause))
            .route("/v1/children/{id}/resume", post(children::resume))
            .route("/v1/children/{id}/spec", get(specs::one))
            .route("/v1/children/{id}/ending", get(specs::ending))
            .route("/v1/awaited", get(children::awaited).layer(lists.clone()))
            .route("/v1/mixed-groups", get(mixed_groups::list).layer(lists.clone()))
            .route("/v1/services", get(services::show).layer(lists.clone()))
            .route("/v1/specs", get(specs::list).layer(lists))
            .route("/v1/count", get(children::count).layer(metrics_limit))
            .route("/v1/events", get(events::stream))
            .route("/v1/live", get(live::stream))
            .fallback(|| async { ApiError::not_found("unknown path: GET / lists the routes") })
            .method_not_allowed_fallback(|| async { ApiError::method() })
            .layer(map_response(without_proxy_buffering))
            .layer(from_fn_with_state(self.clone(), auth::authorize))
            .with_state(self.clone())
    }

    pub(super) fn supervisor(&self) -> Result<&Supervisor<()>, ApiError> {
        self.inner.supervisor.get().ok_or_else(ApiError::joining)
    }

    /// Runs a background task until the server closes.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        let mut closing = self.inner.closing.subscribe();
        let task = tokio::spawn(async move {
            tokio::select! {
                () = task => {}
                () = closed(&mut closing) => {}
            }
        });
        task.abort_handle()
    }

    pub(super) fn deploy_writer(&self) -> &deploys::Writer {
        &self.inner.deploy_writer
    }

    pub(super) fn heartbeats(&self) -> &Heartbeats {
        &self.inner.heartbeats
    }

    pub(super) fn guard(&self) -> &Guard {
        &self.inner.guard
    }

    pub(super) fn gone(&self) -> &DepartedMembers {
        &self.inner.gone
    }

    pub(super) fn missed(&self) -> &Missed {
        &self.inner.missed
    }

    pub(super) fn history(&self) -> &Arc<History> {
        &self.inner.history
    }

    pub(super) fn output(&self) -> &Output {
        &self.inner.settings.output
    }

    pub(super) fn extra_metrics(&self) -> Option<&Figures> {
        self.inner.settings.metrics.as_ref()
    }

    /// Returns the configured drain timeout, if any.
    pub(super) fn drain(&self) -> Option<Duration> {
        Some(self.inner.settings.drain).filter(|it| !it.is_zero())
    }

    pub(super) fn snapshots(&self) -> &Limiter {
        &self.inner.snapshots
    }

    pub(super) fn streams(&self) -> &Limiter {
        &self.inner.streams
    }

    #[cfg(feature = "tls")]
    pub(super) fn is_encrypted(&self) -> bool {
        self.inner.settings.certificates.is_some()
    }

    #[cfg(feature = "tls")]
    pub(super) async fn encrypt(
        &self,
        stream: tokio::net::TcpStream,
        address: SocketAddr,
    ) -> io::Result<tokio_rustls::client::TlsStream<tokio::net::TcpStream>> {
        let certificates = self.inner.settings.certificates.as_ref();
        let missing =
            || io::Error::other("the peer uses HTTPS, but this member has no certificates");
        certificates.ok_or_else(missing)?.encrypt(stream, address).await
    }
}

/// Returns the routes of members that have no concurrency limit.
fn member_routes() -> Router<Interface> {
    Router::new()
        .route("/v1/members", get(members::list))
        .route("/v1/members/{name}/cordon", post(members::cordon))
        .route("/v1/members/{name}/uncordon", post(members::uncordon))
        .route("/v1/members/{name}/forget", post(members::forget))
        .route("/v1/members/{name}/drain", post(members::drain))
        .route("/v1/members/{name}/last-drain", get(members::last_drain))
}

/// Asks nginx to pass each part of a stream on at once. By default, it waits until a buffer is full.
async fn without_proxy_buffering(mut response: Response) -> Response {
    let media_type = response.headers().get(CONTENT_TYPE);
    if media_type.is_some_and(|it| it == "text/event-stream" || it == "application/x-ndjson") {
        response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    }
    response
}
