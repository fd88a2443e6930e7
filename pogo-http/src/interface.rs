//! The interface as a whole: what it is made of, and which path leads where.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use axum::{
    Router,
    extract::State,
    middleware::from_fn_with_state,
    routing::{get, post, put},
};
use futures_util::{FutureExt, future::BoxFuture};
use pogo_core::node::Event;
use pogo_core::{
    membership::MemberStatus,
    runtime::{EventItem, Sieve, Snapshot, Stopped, Supervisor},
};
use tokio::{net::TcpListener, sync::watch};

use super::{
    calls, children,
    error::ApiError,
    events,
    gone::Gone,
    guard::{self, Guard},
    history::{self, History},
    limits::{self, Limits},
    live, logs, members,
    metrics::{self, Missed},
    output::Output,
    page,
    server::{Server, closed},
    specs,
    token::Tokens,
    turns::{self, Turns},
};

/// Where a member listens and a client asks where nothing is said.
pub const DEFAULT_ADDRESS: &str = "127.0.0.1:7900";

/// Metrics that stand behind those of the member, in the text format of Prometheus.
pub type Figures = Arc<dyn Fn() -> BoxFuture<'static, String> + Send + Sync>;

/// What an interface is to be like; by default it is open to everybody on this machine.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Settings {
    /// What requests have to carry. Beyond loopback there must be one.
    pub tokens: Tokens,
    /// How long children may take to move away where a drain names no time; 10 s where this is zero.
    pub drain: Duration,
    /// What children here wrote.
    pub output: Output,
    /// Further metrics.
    pub metrics: Option<Figures>,
    /// What encrypts it; plain HTTP without.
    #[cfg(feature = "tls")]
    pub certificates: Option<super::Certificates>,
}

impl std::fmt::Debug for Settings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Settings")
            .field("tokens", &self.tokens)
            .field("drain", &self.drain)
            .finish_non_exhaustive()
    }
}

/// Why an interface does not serve. Nothing was started.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ServeError {
    /// It would be open to everybody.
    #[error(
        "the HTTP interface is not on loopback ({address}), which needs a token: set one, or listen on \
         127.0.0.1"
    )]
    NoToken {
        /// Where it would have listened.
        address: SocketAddr,
    },
    /// It cannot listen.
    #[error("the HTTP interface cannot listen on {address}: {source}")]
    Listen {
        /// Where.
        address: String,
        /// What the system said.
        source: io::Error,
    },
}

/// Serves the HTTP interface and the dashboard of a member at `address`, as in `127.0.0.1:7900`, until
/// the value that is returned is dropped; it holds the member as one of its handles does.
///
/// # Errors
/// [`ServeError`].
pub async fn serve<B>(member: &Supervisor<B>, address: &str) -> Result<Server, ServeError> {
    serve_with(member, address, Settings::default()).await
}

/// The same with settings.
///
/// # Errors
/// [`ServeError`].
pub async fn serve_with<B>(
    member: &Supervisor<B>,
    address: &str,
    settings: Settings,
) -> Result<Server, ServeError> {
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

/// What requests are answered from; a cheap handle.
#[derive(Debug, Clone)]
pub struct Interface {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    supervisor: OnceLock<Supervisor<()>>,
    guard: Guard,
    missed: Missed,
    gone: Gone,
    history: Arc<History>,
    settings: Settings,
    /// Who is told of all children before the events that follow.
    snapshots: Turns,
    /// Who follows the events.
    streams: Turns,
    /// Becomes true when no new request is taken.
    closing: watch::Sender<bool>,
}

/// Writes down what becomes of children, and passes on what is about members.
#[derive(Debug)]
struct Scribe(Arc<History>);

impl Sieve for Scribe {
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
    /// An interface without a member yet, which says so.
    pub fn new(address: SocketAddr, settings: Settings) -> Self {
        let inner = Inner {
            supervisor: OnceLock::new(),
            guard: Guard::new(address, settings.tokens.clone()),
            missed: Missed::default(),
            gone: Gone::default(),
            history: Arc::default(),
            settings,
            snapshots: Turns::new(limits::LISTS),
            streams: Turns::new(limits::EVENT_STREAMS),
            closing: watch::Sender::new(false),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Answers from `supervisor` from now on, and follows what happens until that has stopped. To be
    /// called on a tokio runtime, once.
    pub fn open(&self, supervisor: Supervisor<()>) {
        let events = supervisor.events().through(Scribe(Arc::clone(&self.inner.history)));
        if self.inner.supervisor.set(supervisor).is_ok() {
            tokio::spawn(self.clone().follow(events));
        }
    }

    async fn follow(self, mut events: pogo_core::runtime::Events) {
        let mut closing = self.inner.closing.subscribe();
        loop {
            let item = tokio::select! {
                item = events.next() => item,
                // It holds the member as long as it follows it.
                () = closed(&mut closing) => None,
            };
            let Some(item) = item else { return };
            self.inner.missed.note(&item);
            self.inner.gone.note(&item);
            let is_new =
                matches!(item, EventItem::Snapshot(_) | EventItem::Event(Event::Member(_)));
            if is_new && let Some(supervisor) = self.inner.supervisor.get() {
                // Where members are reached events do not tell. One that has stopped has nobody left.
                self.inner.gone.learn(supervisor.members().await.unwrap_or_default());
            }
        }
    }

    /// Wants other tokens from now on; whether they are others.
    pub fn change_tokens(&self, tokens: Tokens) -> bool {
        self.inner.guard.change(tokens)
    }

    /// Serves on `listener` until the server is stopped or dropped.
    pub fn serve(&self, listener: TcpListener) -> Server {
        #[cfg(feature = "tls")]
        let acceptor = self.inner.settings.certificates.as_ref().map(super::Certificates::acceptor);
        #[cfg(not(feature = "tls"))]
        let acceptor = None;
        let closing = self.inner.closing.clone();
        Server::start(listener, self.router(), Limits::usual(), (closing, acceptor))
    }

    fn router(&self) -> Router {
        let lists = from_fn_with_state(Turns::new(limits::LISTS), turns::take);
        let figures = from_fn_with_state(Turns::new(limits::LISTS), turns::take);
        let starts = from_fn_with_state(Turns::new(limits::STARTS), turns::take);
        let asked = from_fn_with_state(Turns::new(limits::CALLS), turns::take);
        let puts = from_fn_with_state(Turns::new(limits::PUTS), turns::take);
        Router::new()
            .route("/", get(page::index))
            .route("/assets/{name}", get(page::asset))
            .route("/healthz", get(|| async { "ok\n" }))
            .route("/readyz", get(readyz))
            .route("/v1/boot", get(boot))
            .route("/metrics", get(metrics::show).layer(figures.clone()))
            .route("/v1/openapi.json", get(page::openapi))
            .route("/v1/members", get(members::list))
            .route("/v1/members/{name}/cordon", post(members::cordon))
            .route("/v1/members/{name}/uncordon", post(members::uncordon))
            .route("/v1/members/{name}/drain", post(members::drain))
            .route("/v1/members/{name}/plan-leave", get(members::plan_leave).layer(lists.clone()))
            .route("/v1/children", get(children::list).layer(lists.clone()))
            .route("/v1/children", post(children::start).layer(starts))
            .route("/v1/children/{id}", get(children::one).delete(children::terminate))
            .route("/v1/children/{id}", put(children::put).layer(puts))
            .route("/v1/children/{id}/call", post(calls::ask).layer(asked))
            .route("/v1/children/{id}/explain", get(children::explain))
            .route("/v1/children/{id}/history", get(history::show))
            .route("/v1/children/{id}/logs", get(logs::show))
            .route("/v1/children/{id}/restart", post(children::restart))
            .route("/v1/children/{id}/spec", get(specs::one))
            .route("/v1/children/{id}/ending", get(specs::ending))
            .route("/v1/specs", get(specs::list).layer(lists))
            .route("/v1/count", get(children::count).layer(figures))
            .route("/v1/events", get(events::stream))
            .route("/v1/live", get(live::stream))
            .fallback(|| async { ApiError::not_found("there is no such path: / lists them") })
            .method_not_allowed_fallback(|| async { ApiError::method() })
            .layer(from_fn_with_state(self.clone(), guard::admit))
            .with_state(self.clone())
    }

    pub(super) fn supervisor(&self) -> Result<&Supervisor<()>, ApiError> {
        self.inner.supervisor.get().ok_or_else(ApiError::joining)
    }

    pub(super) fn guard(&self) -> &Guard {
        &self.inner.guard
    }

    pub(super) fn gone(&self) -> &Gone {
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

    pub(super) fn figures(&self) -> Option<&Figures> {
        self.inner.settings.metrics.as_ref()
    }

    /// How long a drain may take that names no time.
    pub(super) fn drain(&self) -> Duration {
        let drain = self.inner.settings.drain;
        if drain.is_zero() { Duration::from_secs(10) } else { drain }
    }

    pub(super) fn snapshots(&self) -> &Turns {
        &self.inner.snapshots
    }

    pub(super) fn streams(&self) -> &Turns {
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
        let missing = || io::Error::other("it speaks HTTPS, and this member has no certificates");
        certificates.ok_or_else(missing)?.encrypt(stream, address).await
    }
}

/// Which process this is: others make sure of that before they show it their token.
async fn boot(State(api): State<Interface>) -> Result<String, ApiError> {
    Ok(api.supervisor()?.me().await?.id.boot.to_string())
}

/// Whether the member takes part: it has joined, views have settled, and it is not leaving.
async fn readyz(State(api): State<Interface>) -> Result<&'static str, ApiError> {
    let supervisor = api.supervisor()?;
    match supervisor.ready().now_or_never() {
        Some(Ok(())) => {}
        Some(Err(Stopped)) => return Err(Stopped.into()),
        None => return Err(ApiError::joining()),
    }
    let members = supervisor.members().await?;
    let takes_part = |status: MemberStatus| status == MemberStatus::Active;
    if members.iter().any(|member| member.is_me && takes_part(member.status)) {
        Ok("ready\n")
    } else {
        Err(ApiError::not_ready("the member is leaving, or joins again"))
    }
}
