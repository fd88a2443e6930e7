//! `pogo agent`: runs one cluster member as a standalone process.
//!
//! The agent binds its HTTP address before joining, so that an address conflict fails fast. It
//! prints a ready line once it has joined. Signals, drain requests and a stopped supervisor all
//! lead to the same shutdown path. Signals are handled at every stage.

mod container_init;
mod data_directory;
mod expulsion;
mod lifecycle;
mod log;
mod metrics;
pub(crate) mod open_files;
mod options;
mod otlp;
mod privacy;
mod reload;
mod settings;
mod shutdown;

use std::{
    io::{self, Write},
    net::SocketAddr,
    path::PathBuf,
};

pub(crate) use pogo::http::TokenError;
use pogo::{
    Stopped, Supervisor,
    http::{Interface, Token, Tokens},
};
use serde::Serialize;
use tokio::{net::TcpListener, task::spawn_blocking};

pub(crate) use self::{container_init::stand_in, options::AgentArgs};
use self::{
    lifecycle::{End, Lifecycle},
    log::Log,
    metrics::AgentMetrics,
    reload::Reload,
    settings::Settings,
    shutdown::ShutdownSignal,
};
use crate::{
    interrupts::Hangups,
    kinds::{
        command::{Command, SharedPolicy},
        counter::Counter,
        entity::Entity,
        entity_load::EntityLoad,
        idle::Idle,
        service_monitor::{Board, ServiceMonitor},
        wallet::Wallet,
    },
    run_log::{Recorded, SpanLog},
    text::without_login,
};

/// An error from starting or running an agent.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AgentError {
    /// The configuration is unreadable or invalid. Nothing was started.
    #[error("{}{reason}", path.display())]
    Settings {
        /// The file or environment variable that has the error.
        path: PathBuf,
        /// The position and description of the error.
        reason: String,
    },
    /// A bearer token is unreadable or invalid. Nothing was started.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The HTTP address is not loopback and no token is set. Nothing was started.
    #[error(
        "the HTTP API needs a token on the non-loopback address {address}: set \
         POGO_HTTP_TOKEN or --http-token-file, or use --http 127.0.0.1:7900"
    )]
    NoToken {
        /// The requested listen address.
        address: SocketAddr,
    },
    /// Binding the HTTP listener failed. Nothing was started.
    #[error("the HTTP API cannot listen on {address}: {source}{}", advice(source))]
    Listen {
        /// The requested listen address.
        address: String,
        /// The I/O error.
        source: io::Error,
    },
    /// The `--spans` file cannot be opened. Nothing was started.
    #[error("{}: {source}", path.display())]
    Spans {
        /// The path of the file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The TLS certificate or key is unreadable or invalid. Nothing was started.
    #[cfg(feature = "tls")]
    #[error(transparent)]
    Certificates(#[from] pogo::http::TlsError),
    /// The supervisor failed to start.
    #[error(transparent)]
    Start(#[from] pogo::StartError),
    /// The supervisor stopped unexpectedly.
    #[error(transparent)]
    Stopped(#[from] Stopped),
    /// A local I/O operation failed.
    #[error(transparent)]
    System(#[from] io::Error),
}

impl AgentError {
    /// Returns whether this is a usage error, such as an invalid option or input file.
    pub(crate) const fn is_usage(&self) -> bool {
        match self {
            Self::Settings { .. } | Self::Token(_) | Self::NoToken { .. } | Self::Spans { .. } => {
                true
            }
            #[cfg(feature = "tls")]
            Self::Certificates(_) => true,
            Self::Start(error) => matches!(
                error,
                pogo::StartError::Id(_)
                    | pogo::StartError::Labels(_)
                    | pogo::StartError::Setting { .. }
                    | pogo::StartError::Backend(_)
            ),
            Self::Listen { .. } | Self::Stopped(_) | Self::System(_) => false,
        }
    }
}

/// Returns a hint to append to a bind error.
#[expect(clippy::wildcard_enum_match_arm, reason = "`ErrorKind` has many variants")]
fn advice(error: &io::Error) -> &'static str {
    match error.kind() {
        // The `program` module adds this hint, including the precedence of the settings.
        io::ErrorKind::AddrInUse => "",
        io::ErrorKind::AddrNotAvailable => {
            "; this machine has no such address: set --http to a local address, or 0.0.0.0 for all"
        }
        io::ErrorKind::PermissionDenied => {
            "; this user may not bind that port: set --http to a port above 1023"
        }
        _ => "; set --http to an address and port, such as 127.0.0.1:7900",
    }
}

/// How an agent exited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Departure {
    /// The agent left. Each child either moved or had no other eligible member.
    Left,
    /// The agent left, but some children were not taken over in time, or their specs were lost
    /// because it was the last member of a non-persistent cluster.
    LeftChildrenBehind,
    /// A second signal forced an immediate exit.
    Cut,
}

/// The JSON line printed when the member is ready.
#[derive(Debug, Serialize)]
#[serde(tag = "event", rename = "ready")]
struct Ready<'a> {
    name: &'a str,
    http: String,
    backend: String,
    /// The advertised address, if it was detected automatically.
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<SocketAddr>,
}

/// Runs an agent until it shuts down.
///
/// # Errors
/// Returns [`AgentError`] if startup fails or the supervisor stops. Nothing is left running.
pub(crate) async fn run(args: AgentArgs) -> Result<Departure, AgentError> {
    privacy::protect()?;
    let log = Log::begin();
    open_files::raise_limit();
    let outcome = live(args).await;
    log.finish();
    outcome
}

/// The configuration and resources acquired before joining the cluster.
#[derive(Debug)]
struct Prepared {
    settings: Settings,
    http: pogo::http::Settings,
    spans: SpanLog,
    listener: TcpListener,
    address: SocketAddr,
}

async fn live(args: AgentArgs) -> Result<Departure, AgentError> {
    let shutdown = ShutdownSignal::listen(args.until_stdin_closes)?;
    let hangups = Hangups::listen()?;
    let prepared = tokio::select! {
        prepared = prepare(&args) => prepared?,
        () = shutdown.first() => return Ok(Departure::Left),
    };
    let Prepared { settings, mut http, spans, listener, address } = prepared;
    privacy::withhold_credentials(&settings.backend);
    let policy = SharedPolicy::new(settings.command.clone());
    let programs = Command::with_policy(policy.clone(), http.output.clone());
    let metrics = AgentMetrics::default();
    let board = metrics.board.clone();
    http.metrics = Some(metrics.to_callback());
    let scheme = scheme(&http);
    let interface = Interface::new(address, http.clone());
    let server = interface.serve(listener);

    let backend = data_directory::with_default(&settings.backend, settings.name.as_deref());
    let builder = builder(&args, &settings, programs, spans, board);
    // A program can outlive the agent, so the agent's death must not free the program's claim.
    pogo_net::proof::withhold();
    let builder = builder.backend(expulsion::backend_url(&backend));
    let builder = pogo_runtime::internal::with_own_startup(builder);
    let builder = if args.wallets { builder.kind(Wallet::kind()) } else { builder };
    #[cfg(feature = "postgres")]
    let builder = args.tallies.into_iter().fold(builder, |builder, it| it.offer(builder));
    let outcome = tokio::select! {
        started = builder.http(format!("{scheme}://{}", advertised_address(address, &settings.backend))).start() => started,
        () = shutdown.first() => return Ok(Departure::Left),
    };
    let supervisor = outcome?;
    metrics.open(supervisor.clone());
    drop(tokio::spawn(otlp::export(supervisor.clone(), metrics.clone())));
    interface.open(supervisor.over());
    let reload = Reload { args, settings, http, interface, policy, supervisor: supervisor.clone() };
    let is_volatile = is_volatile(&backend);
    let agent = RunningAgent { supervisor, shutdown, scheme, address, hangups, is_volatile };
    let departure = finish(agent.run(reload).await?);
    if departure != Departure::Cut {
        server.stop().await;
    }
    Ok(departure)
}

/// A started agent and its signal handlers.
struct RunningAgent {
    supervisor: Supervisor,
    shutdown: ShutdownSignal,
    scheme: &'static str,
    address: SocketAddr,
    hangups: Hangups,
    is_volatile: bool,
}

impl RunningAgent {
    /// Prints the ready line, then handles reloads until shutdown.
    async fn run(self, reload: Reload) -> Result<End, AgentError> {
        let Reload { args, settings, .. } = &reload;
        let Self { supervisor, shutdown, scheme, address, hangups, is_volatile } = self;
        let drain = args.drain_timeout().unwrap_or_else(|| supervisor.drain_timeout());
        let lifecycle = Lifecycle::new(supervisor.clone(), shutdown.clone(), drain, is_volatile);
        if let Some(end) = lifecycle.until_ready().await {
            return Ok(end);
        }
        let ready = ready_line(args, settings, &supervisor, scheme, address).await?;
        tokio::select! {
            () = announce(ready) => {}
            () = shutdown.first() => {}
        }
        let reload = tokio::spawn(reload.run(hangups));
        let end = lifecycle.until_end().await;
        reload.abort();
        Ok(end)
    }
}

/// Loads the configuration and binds the HTTP listener. This can wait for a long time on a named
/// pipe or a DNS lookup.
async fn prepare(args: &AgentArgs) -> Result<Prepared, AgentError> {
    let read = args.clone();
    let read = spawn_blocking(move || -> Result<_, AgentError> {
        let settings = Settings::of(&read)?;
        Ok((settings, interface_settings(&read)?, open_spans(&read)?))
    });
    let (settings, http, spans) = read.await.map_err(io::Error::other)??;
    let listen = |source| AgentError::Listen { address: settings.http.clone(), source };
    let listener = TcpListener::bind(&settings.http).await.map_err(listen)?;
    let address = listener.local_addr().map_err(listen)?;
    if !address.ip().is_loopback() && http.tokens.all.is_none() {
        return Err(AgentError::NoToken { address });
    }
    Ok(Prepared { settings, http, spans, listener, address })
}

fn interface_settings(args: &AgentArgs) -> Result<pogo::http::Settings, AgentError> {
    let mut http = pogo::http::Settings::default();
    http.tokens = tokens(args)?;
    http.drain = args.drain_timeout().unwrap_or_default();
    #[cfg(feature = "tls")]
    if let (Some(certificate), Some(key)) = (&args.http_cert, &args.http_key) {
        let authority = args.http_ca.as_deref();
        http.certificates = Some(pogo::http::Certificates::read(certificate, key, authority)?);
    }
    Ok(http)
}

/// Returns the HTTP address to advertise to other members.
///
/// With gossip and libp2p, peers replace a wildcard IP with the member's backend IP. Other backends
/// use the source IP of the default route, which is found without sending any packet.
fn advertised_address(address: SocketAddr, backend: &str) -> SocketAddr {
    let is_known = backend.starts_with("gossip:") || backend.starts_with("libp2p:");
    if !address.ip().is_unspecified() || is_known {
        return address;
    }
    let source_ip = |to: &str| {
        let socket = std::net::UdpSocket::bind((address.ip(), 0)).ok()?;
        socket.connect(to).ok()?;
        Some(socket.local_addr().ok()?.ip())
    };
    let ip = source_ip("192.0.2.1:9").or_else(|| source_ip("[2001:db8::1]:9"));
    ip.map_or(address, |ip| SocketAddr::new(ip, address.port()))
}

#[cfg(feature = "tls")]
const fn scheme(http: &pogo::http::Settings) -> &'static str {
    if http.certificates.is_some() { "https" } else { "http" }
}

#[cfg(not(feature = "tls"))]
const fn scheme(_: &pogo::http::Settings) -> &'static str {
    "http"
}

/// Loads the full-access and read-only bearer tokens.
fn tokens(args: &AgentArgs) -> Result<Tokens, TokenError> {
    let all = Token::find(args.http_token_file.as_deref())?;
    let read = Token::find_for_readers(args.http_read_token_file.as_deref())?;
    Ok(Tokens { all, read })
}

fn builder(
    args: &AgentArgs,
    settings: &Settings,
    programs: Command,
    spans: SpanLog,
    board: Board,
) -> pogo::Builder {
    let monitor = ServiceMonitor { board, ..ServiceMonitor::default() };
    let mut builder = Supervisor::builder(args.scope.as_str())
        .weight(settings.weight)
        .version(env!("CARGO_PKG_VERSION"))
        .children(settings.children.clone())
        .kind(Recorded::new(monitor, spans.clone()))
        .kind(Recorded::new(Idle, spans.clone()));
    if args.counters {
        builder = builder.kind(Recorded::new(Counter, spans.clone())).kind(Entity).kind(EntityLoad);
    }
    // The kind is registered even if no program is allowed, because a reload may allow one.
    builder = builder.kind(Recorded::new(programs, spans));
    // An available child would repeat each scheduled run on both sides of a partition.
    builder = pogo_runtime::internal::strict_with_argument(
        builder,
        <Command as pogo::Child>::KIND,
        "schedule",
    );

    if let Some(name) = &settings.name {
        builder = builder.name(name.as_str());
    }
    if let Some(timeout) = settings.request_timeout {
        builder = builder.request_timeout(timeout);
    }
    if settings.accepts_best_effort_claims {
        builder = builder.accept_best_effort_claims();
    }
    for (label, value) in &settings.labels {
        builder = builder.label(label, value);
    }
    if let Some(bound) = settings.placement.max_load {
        builder = builder.max_load(bound.factor());
    }
    if let Some(delay) = settings.placement.rebalance_delay {
        builder = builder.rebalance_delay(delay);
    }
    if let Some(retention) = settings.retention {
        builder = builder.retention(retention);
    }
    settings.restarts(builder)
}

fn open_spans(args: &AgentArgs) -> Result<SpanLog, AgentError> {
    let Some(path) = &args.spans else { return Ok(SpanLog::default()) };
    SpanLog::append_to(path).map_err(|source| AgentError::Spans { path: path.clone(), source })
}

/// Formats the line that announces that the agent is ready.
async fn ready_line(
    args: &AgentArgs,
    settings: &Settings,
    supervisor: &Supervisor,
    scheme: &str,
    address: SocketAddr,
) -> Result<String, AgentError> {
    let members = supervisor.members().await?;
    let me = members.iter().find(|member| member.is_me);
    let name = me.map_or("", |member| member.id.name.as_str());
    let backend = with_port(&without_login(&settings.backend));
    let ready =
        Ready { name, http: address.to_string(), backend, address: detected_address(settings) };
    Ok(if args.json {
        serde_json::to_string(&ready).map_err(io::Error::from)?
    } else {
        let reached = ready.address.map(|it| format!(", advertised address {it}"));
        let reached = reached.unwrap_or_default();
        format!("{name} is ready: backend {}{reached}, HTTP on {scheme}://{address}", ready.backend)
    })
}

/// Prints a line on a blocking thread, because stdout may be a full pipe.
async fn announce(line: String) {
    let written = spawn_blocking(move || {
        // A closed stdout is no reason to stop the agent.
        let mut out = io::stdout();
        drop(writeln!(out, "{line}").and_then(|()| out.flush()));
    });
    drop(written.await);
}

/// Returns whether specs are lost when the last member leaves, as with gossip or libp2p without
/// `data=DIR`. `memory://` is excluded because its users expect the loss.
fn is_volatile(url: &str) -> bool {
    let query = url.split_once('?').map_or("", |(_, query)| query);
    let is_store = !url.starts_with("gossip:") && !url.starts_with("libp2p:");
    !is_store && !query.split('&').any(|it| it.starts_with("data="))
}

/// Returns the auto-detected gossip address, if the URL binds a wildcard and has no `advertise`.
fn detected_address(settings: &Settings) -> Option<SocketAddr> {
    let url = &settings.backend;
    let listens_everywhere =
        url.starts_with("gossip://0.0.0.0") || url.starts_with("gossip://[::]");
    let is_detected = listens_everywhere && !url.contains("advertise=");
    let endpoints = pogo::gossip::endpoints();
    endpoints.first().filter(|_| is_detected).map(|it| it.addr)
}

/// Replaces port 0 in `url` with the bound port, so that others can use the address as a seed.
fn with_port(url: &str) -> String {
    let query = url.find('?').unwrap_or(url.len());
    let (bind, query) = url.split_at_checked(query).unwrap_or((url, ""));
    match pogo::gossip::endpoints().first() {
        Some(endpoint) if bind.starts_with("gossip://") && bind.ends_with(":0") => {
            format!("gossip://{}{query}", endpoint.addr)
        }
        _ if bind.starts_with("libp2p://") => with_addresses(url, query),
        _ => url.to_owned(),
    }
}

/// Replaces the addresses in a libp2p URL with the advertised listen addresses, if the operating
/// system chose any port.
#[cfg(feature = "libp2p")]
fn with_addresses(url: &str, query: &str) -> String {
    let endpoints = pogo::libp2p::endpoints();
    let Some(endpoint) = endpoints.first().filter(|it| it.has_chosen_ports()) else {
        return url.to_owned();
    };
    format!("libp2p://{}{query}", endpoint.addresses.join(","))
}

#[cfg(not(feature = "libp2p"))]
fn with_addresses(url: &str, _query: &str) -> String {
    url.to_owned()
}

fn finish(end: End) -> Departure {
    match end {
        End::Cut => {
            tracing::warn!(target: log::TARGET, "exiting at a second signal; any running programs are killed");
            Departure::Cut
        }
        End::Stopped => Departure::Left,
        End::Drained { report, forgotten } => {
            warn_if_incomplete(&report);
            // The supervisor has already logged any lost specs.
            let is_clean = report.is_complete() && forgotten == 0;
            if is_clean { Departure::Left } else { Departure::LeftChildrenBehind }
        }
    }
}

fn warn_if_incomplete(report: &pogo::cluster::DrainReport) {
    if let Some(first) = report.children.left_behind.first() {
        tracing::warn!(
            target: log::TARGET,
            children = report.children.left_behind.len(),
            %first,
            "children were left behind: they had not moved or finished by the drain timeout"
        );
    }
    if let Some(first) = report.not_ready.first() {
        tracing::warn!(
            target: log::TARGET,
            children = report.not_ready.len(),
            %first,
            "children have moved, but were not ready by the drain timeout"
        );
    }
    if let Some((first, reason)) = report.overridden.first() {
        tracing::warn!(
            target: log::TARGET,
            children = report.overridden.len(),
            %first,
            %reason,
            "children were stopped at the drain timeout although their move was waiting"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backend_without_store_or_data_directory_is_volatile() {
        for (url, forgotten) in [
            ("gossip://127.0.0.1:7946", true),
            ("gossip://127.0.0.1:7946?seeds=data=x", true),
            ("gossip://127.0.0.1:7946?preset=lan&data=/var/lib/pogo", false),
            ("libp2p://127.0.0.1:7947?psk=k", true),
            ("etcd://10.0.0.1/x", false),
            ("memory://x", false),
        ] {
            assert_eq!(is_volatile(url), forgotten, "{url}");
        }
    }
}
