//! Serves an application's routes together with the API, and shuts the server down before the member leaves.

mod listener;
mod stage;
#[cfg(test)]
mod tests;

use std::{fmt, io, net::SocketAddr, time::Duration};

use axum::{Router, middleware::from_fn_with_state, serve::ListenerExt};
use futures_util::{
    FutureExt,
    future::{self, BoxFuture},
};
use pogo_core::node::DrainReport;
use pogo_runtime::{Supervisor, internal};
use tokio::{net::TcpListener, sync::watch, time::sleep};

use self::{
    listener::AbortableListener,
    stage::{Stage, apply_stage, reached},
};
use crate::{LOG, ServeError, Settings, router};

const DEFAULT_PREFIX: &str = "/pogo";
const DEFAULT_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves `app` and the API of `member` until SIGTERM or Ctrl-C, and then leaves the cluster. See [`Serving`].
pub fn serve_until_shutdown<B>(
    member: &Supervisor<B>,
    listener: TcpListener,
    app: Router,
) -> Serving {
    Serving {
        member: member.over(),
        listener,
        app,
        settings: Settings::default(),
        prefix: DEFAULT_PREFIX.to_owned(),
        signal: None,
        shutdown_delay: Duration::ZERO,
        shutdown_timeout: DEFAULT_SHUTDOWN_TIMEOUT,
        drain_timeout: member.drain_timeout(),
    }
}

/// An application's HTTP server that has not started yet. Await it to serve until the member has left the cluster.
///
/// The server has the application's routes, and Pogo's API, dashboard and probes under `/pogo`. Handlers can extract
/// `ConnectInfo<SocketAddr>`. As with `axum::serve`, there is no TLS and no limit on the number of connections.
///
/// # Access
///
/// The API needs a token, as [`Settings`] describes. The probes need none. The application's middleware does not apply
/// to Pogo's routes, and the tokens do not protect the application's routes.
///
/// # Shutdown
///
/// SIGTERM, Ctrl-C or the end of the supervisor, for example after an operator's drain, starts these steps:
///
/// 1. The readiness probes fail. Other requests are still served for the [`shutdown_delay`](Self::shutdown_delay).
/// 2. The server closes its listener and its idle connections, and ends the API's event streams.
/// 3. Requests in progress get the [`shutdown_timeout`](Self::shutdown_timeout) to complete, and can still call
///    children. An open `WebSocket` counts as such a request. Then all connections are closed.
/// 4. The member moves its children and [leaves](Supervisor::leave). The future resolves to the report of that drain.
///
/// To end a `WebSocket` before the timeout, let its handler await [`Supervisor::shutdown_requested`] and send a close frame.
///
/// # Errors
/// Returns [`ServeError`] if a token is invalid, or if the operating system refuses a signal handler. The member has
/// not left. Returns [`ServeError::Join`] if the member has started before its join, and that join has failed.
///
/// # Panics
/// Panics if axum rejects the [`prefix`](Self::prefix), for example because the application already has a route there.
///
/// # Cancel safety
/// Dropping the future closes the listener and all connections. It neither starts nor cancels a drain. The signal
/// handlers stay installed.
#[must_use = "nothing is served until this is awaited"]
pub struct Serving {
    member: Supervisor<()>,
    listener: TcpListener,
    app: Router,
    settings: Settings,
    prefix: String,
    /// Replaces the signals of the operating system.
    signal: Option<BoxFuture<'static, ()>>,
    shutdown_delay: Duration,
    shutdown_timeout: Duration,
    drain_timeout: Duration,
}

impl Serving {
    /// Configures the API. If `settings` lacks a token or extra metrics, the default still applies.
    ///
    /// Its certificates do not apply to incoming requests.
    pub fn settings(mut self, mut settings: Settings) -> Self {
        settings.metrics = settings.metrics.or(self.settings.metrics);
        self.settings = settings;
        self
    }

    /// Mounts the API under `prefix` instead of `/pogo`. The prefix must begin with `/`, and must not be the root.
    pub fn prefix(mut self, prefix: impl Into<String>) -> Self {
        self.prefix = prefix.into();
        self
    }

    /// Shuts down when `signal` resolves, instead of on SIGTERM or Ctrl-C. No signal handler is installed.
    ///
    /// The server still shuts down if the supervisor stops.
    pub fn shutdown_on(mut self, signal: impl Future<Output = ()> + Send + 'static) -> Self {
        self.signal = Some(signal.boxed());
        self
    }

    /// Sets how long the server keeps accepting requests while its readiness probes fail. The default is zero.
    ///
    /// Set it to the time that your load balancer needs to notice the failure. A `preStop` delay has the same purpose
    /// on Kubernetes.
    pub const fn shutdown_delay(mut self, time: Duration) -> Self {
        self.shutdown_delay = time;
        self
    }

    /// Sets how long requests in progress and `WebSocket` connections may take after the listener has closed. The default is 5 s.
    pub const fn shutdown_timeout(mut self, time: Duration) -> Self {
        self.shutdown_timeout = time;
        self
    }

    /// Sets how long the children may take to move. The default is [`Supervisor::drain_timeout`].
    pub const fn drain_timeout(mut self, time: Duration) -> Self {
        self.drain_timeout = time;
        self
    }

    async fn run(mut self) -> Result<Option<DrainReport>, ServeError> {
        self.settings.tokens =
            self.settings.tokens.or_from_environment().map_err(ServeError::Token)?;
        let shutdown_requested = shutdown_requested(&self.member, self.signal);
        let (stage, current_stage) = watch::channel(Stage::Serving);

        // The API must outlive the server, because it hands the children's output to a peer during the drain.
        let api = router(&self.member, self.settings)
            .layer(from_fn_with_state(current_stage.clone(), apply_stage));
        let app = self.app.nest_service(&self.prefix, api.clone());

        let shutdown = async {
            shutdown_requested.await?;
            internal::begin_shutdown(&self.member);
            tracing::info!(target: LOG, "shutting down the HTTP server");

            stage.send_replace(Stage::Unready);
            sleep(self.shutdown_delay).await;

            stage.send_replace(Stage::Closing);
            sleep(self.shutdown_timeout).await;

            let timeout = self.shutdown_timeout;
            tracing::warn!(target: LOG, ?timeout, "aborting the HTTP requests that have not completed");
            Ok(())
        };
        let result = tokio::select! {
            biased;
            () = serve(self.listener, app, current_stage) => Ok(()),
            result = shutdown => result,
        };
        stage.send_replace(Stage::Aborted);

        if let Some(error) = internal::late_refusal(&self.member) {
            return Err(ServeError::Join(error));
        }
        result.map_err(ServeError::Signal)?;

        Ok(self.member.leave().within(self.drain_timeout).await)
    }
}

impl IntoFuture for Serving {
    type Output = Result<Option<DrainReport>, ServeError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.run().boxed()
    }
}

impl fmt::Debug for Serving {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Serving")
            .field("listener", &self.listener)
            .field("prefix", &self.prefix)
            .finish_non_exhaustive()
    }
}

/// Like [`Supervisor::shutdown_requested`], but `signal` can replace the signals of the operating system.
fn shutdown_requested(
    member: &Supervisor<()>,
    signal: Option<BoxFuture<'static, ()>>,
) -> BoxFuture<'static, io::Result<()>> {
    match signal {
        Some(signal) => future::select(signal, member.stopped().boxed()).map(|_| Ok(())).boxed(),
        None => member.shutdown_requested().boxed(),
    }
}

/// Accepts connections until the stage is `Closing`, and then waits until all of them have closed.
async fn serve(listener: TcpListener, app: Router, stage: watch::Receiver<Stage>) {
    if let Ok(address) = listener.local_addr() {
        tracing::info!(target: LOG, "listening on http://{address}");
    }

    let (listener, all_closed) = AbortableListener::new(listener, stage.clone());
    // axum supplies the client's address for a custom listener only through `tap_io`.
    let listener = listener.tap_io(|_connection| {});
    let server = axum::serve(listener, app.into_make_service_with_connect_info::<SocketAddr>());

    // axum retries a failed `accept`, and never returns an error.
    drop(server.with_graceful_shutdown(reached(stage, Stage::Closing)).await);
    all_closed.await;
}
