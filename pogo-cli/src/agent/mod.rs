//! `pogo agent`: one member of a cluster as a process.
//!
//! It listens before it joins, so that an address in use is told at once, and says that it serves
//! when it takes part. However its end begins (a signal, a drain by an operator, the loss of its
//! supervisor), it leaves by the same way. Signals are heard at every stage.

mod calls;
mod chronicle;
mod figures;
mod init;
mod life;
mod log;
pub(crate) mod open_files;
mod options;
mod otlp;
mod reload;
mod settings;
mod troubles;

use std::{
    io::{self, Write},
    net::SocketAddr,
    path::PathBuf,
    time::Duration,
};

pub use pogo::http::TokenError;
use pogo::{
    Stopped, Supervisor,
    http::{Interface, Token, Tokens},
};
use serde::Serialize;
use tokio::{net::TcpListener, task::spawn_blocking, time::timeout};

use self::{
    calls::Calls,
    figures::Shown,
    life::{End, Life},
    log::Log,
    reload::Reload,
    settings::Settings,
};
pub use self::{init::stand_in, options::AgentArgs};
use crate::{
    interrupts::Hangups,
    kinds::{
        command::Command,
        idle::Idle,
        service_monitor::{Board, ServiceMonitor},
    },
    spans::{Recorded, SpanLog},
};

/// Why an agent does not run.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AgentError {
    /// The settings file cannot be used. Nothing was started.
    #[error("{}{reason}", path.display())]
    Settings {
        /// The file.
        path: PathBuf,
        /// The place in it, and what is wrong there.
        reason: String,
    },
    /// The token cannot be used. Nothing was started.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The HTTP interface would be open to everybody. Nothing was started.
    #[error(
        "the HTTP interface is not on loopback ({address}), which needs a token: set \
         POGO_HTTP_TOKEN or --http-token-file, or use --http 127.0.0.1:7900"
    )]
    NoToken {
        /// Where it would have listened.
        address: SocketAddr,
    },
    /// The HTTP interface cannot listen. Nothing was started.
    #[error("the HTTP interface cannot listen on {address}: {source}{}", advice(source))]
    Listen {
        /// Where.
        address: String,
        /// What the system said.
        source: io::Error,
    },
    /// The file of spans cannot be written. Nothing was started.
    #[error("{}: {source}", path.display())]
    Spans {
        /// The file.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// The certificates cannot be used. Nothing was started.
    #[cfg(feature = "tls")]
    #[error(transparent)]
    Certificates(#[from] pogo::http::TlsError),
    /// The member did not start.
    #[error(transparent)]
    Start(#[from] pogo::StartError),
    /// The member stopped by itself.
    #[error(transparent)]
    Stopped(#[from] Stopped),
    /// The system refused something.
    #[error(transparent)]
    System(#[from] io::Error),
}

impl AgentError {
    /// Whether the command or its files are at fault.
    pub const fn is_usage(&self) -> bool {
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

/// What to do where the HTTP interface cannot listen.
#[expect(clippy::wildcard_enum_match_arm, reason = "the system has errors without number")]
fn advice(error: &io::Error) -> &'static str {
    match error.kind() {
        // The program says it, as it knows where else the address may stand.
        io::ErrorKind::AddrInUse => "",
        io::ErrorKind::AddrNotAvailable => {
            "; this machine has no such address: name one of its own with --http, or 0.0.0.0 for all"
        }
        io::ErrorKind::PermissionDenied => {
            "; the system does not let this user listen there: name a port above 1023 with --http"
        }
        _ => "; name an address and a port with --http, as in 127.0.0.1:7900",
    }
}

/// How an agent came to its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Departure {
    /// It left, and its children were taken up or could run nowhere else.
    Left,
    /// It left, and children were stopped that nobody had taken up in time, or that nobody knows of any
    /// more, as it was the last of a cluster that keeps nothing.
    LeftChildrenBehind,
    /// It was told twice to end.
    Cut,
}

/// What is printed once the member takes part.
#[derive(Debug, Serialize)]
#[serde(tag = "event", rename = "ready")]
struct Ready<'a> {
    name: &'a str,
    http: String,
    backend: String,
    /// Where members on other machines reach it, where it has found that out itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<SocketAddr>,
}

/// Runs an agent to its end.
///
/// # Errors
/// [`AgentError`]; nothing is left running.
pub async fn run(args: AgentArgs) -> Result<Departure, AgentError> {
    let log = Log::begin();
    open_files::take_all();
    let outcome = live(args).await;
    log.finish();
    outcome
}

/// What is there before the member is.
#[derive(Debug)]
struct Prepared {
    settings: Settings,
    http: pogo::http::Settings,
    spans: SpanLog,
    listener: TcpListener,
    address: SocketAddr,
}

async fn live(args: AgentArgs) -> Result<Departure, AgentError> {
    let calls = Calls::listen(args.until_stdin_closes)?;
    let hangups = Hangups::listen()?;
    let prepared = tokio::select! {
        prepared = prepare(&args) => prepared?,
        () = calls.first() => return Ok(Departure::Left),
    };
    let Prepared { settings, mut http, spans, listener, address } = prepared;
    let programs = Command::new(settings.programs.clone(), http.output.clone());
    let figures = Shown::new(programs.as_ref());
    let board = figures.board.clone();
    http.metrics = Some(figures.to_figures());
    let scheme = scheme(&http);
    let interface = Interface::new(address, http);
    let server = interface.serve(listener);

    let builder = builder(&args, &settings, programs, spans, board);
    let outcome = tokio::select! {
        started = builder.http(format!("{scheme}://{}", told(address, &settings.backend))).start() => started,
        () = calls.first() => return Ok(Departure::Left),
    };
    let supervisor = outcome?;
    figures.open(supervisor.clone());
    let told = tokio::spawn(chronicle::follow(supervisor.events()));
    drop(tokio::spawn(otlp::export(supervisor.clone(), figures.clone())));
    interface.open(supervisor.over());
    let stay = Stay { supervisor, calls, address, hangups };
    let departure = finish(stay.run(args, settings, interface).await?);
    if departure != Departure::Cut {
        server.stop().await;
        // It ends with the supervisor, after the last that there is to tell.
        drop(timeout(Duration::from_secs(1), told).await);
    }
    Ok(departure)
}

/// What a member lives with.
struct Stay {
    supervisor: Supervisor,
    calls: Calls,
    address: SocketAddr,
    hangups: Hangups,
}

impl Stay {
    /// Takes part until somebody calls for the end.
    async fn run(
        self,
        args: AgentArgs,
        settings: Settings,
        interface: Interface,
    ) -> Result<End, AgentError> {
        let Self { supervisor, calls, address, hangups } = self;
        let forgets = forgets(&settings.backend);
        let life = Life::new(supervisor.clone(), calls.clone(), args.drain, forgets);
        if let Some(end) = life.until_ready().await {
            return Ok(end);
        }
        let ready = ready_line(&args, &settings, &supervisor, address).await?;
        tokio::select! {
            () = announce(ready) => {}
            () = calls.first() => {}
        }
        let reload = tokio::spawn(Reload { args, settings, interface }.run(hangups));
        let end = life.until_end().await;
        reload.abort();
        Ok(end)
    }
}

/// Reads the files and begins to listen. A file may be a pipe that nobody has written to yet, and a
/// name may take long to be looked up.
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
    (http.tokens, http.drain) = (tokens(args)?, args.drain);
    #[cfg(feature = "tls")]
    if let (Some(certificate), Some(key)) = (&args.http_cert, &args.http_key) {
        let authority = args.http_ca.as_deref();
        http.certificates = Some(pogo::http::Certificates::read(certificate, key, authority)?);
    }
    Ok(http)
}

/// The address of the interface, as others are told it. A backend that knows how members are reached fills in
/// the host where it listens on all; else it is that on the way to everywhere, which sends nothing there.
fn told(address: SocketAddr, backend: &str) -> SocketAddr {
    let is_known = backend.starts_with("gossip:") || backend.starts_with("libp2p:");
    if !address.ip().is_unspecified() || is_known {
        return address;
    }
    let way = |to: &str| {
        let socket = std::net::UdpSocket::bind((address.ip(), 0)).ok()?;
        socket.connect(to).ok()?;
        Some(socket.local_addr().ok()?.ip())
    };
    let ip = way("192.0.2.1:9").or_else(|| way("[2001:db8::1]:9"));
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

/// What requests have to carry.
fn tokens(args: &AgentArgs) -> Result<Tokens, TokenError> {
    let all = Token::find(args.http_token_file.as_deref())?;
    let read = Token::find_for_readers(args.http_read_token_file.as_deref())?;
    Ok(Tokens { all, read })
}

fn builder(
    args: &AgentArgs,
    settings: &Settings,
    programs: Option<Command>,
    spans: SpanLog,
    board: Board,
) -> pogo::Builder {
    let monitor = ServiceMonitor { board, ..ServiceMonitor::default() };
    let mut builder = Supervisor::builder(args.scope.as_str())
        .backend(settings.backend.as_str())
        .weight(settings.weight)
        .version(env!("CARGO_PKG_VERSION"))
        .children(settings.children.clone())
        .kind(Recorded::new(monitor, spans.clone()))
        .kind(Recorded::new(Idle, spans.clone()));
    if let Some(programs) = programs {
        builder = builder.kind(Recorded::new(programs, spans));
    }
    if let Some(name) = &settings.name {
        builder = builder.name(name.as_str());
    }
    if settings.accepts_best_effort_claims {
        builder = builder.accept_best_effort_claims();
    }
    for (label, value) in &settings.labels {
        builder = builder.label(label, value);
    }
    settings.restarts(builder)
}

fn open_spans(args: &AgentArgs) -> Result<SpanLog, AgentError> {
    let Some(path) = &args.spans else { return Ok(SpanLog::default()) };
    SpanLog::append_to(path).map_err(|source| AgentError::Spans { path: path.clone(), source })
}

/// What whoever started the agent is told once it serves.
async fn ready_line(
    args: &AgentArgs,
    settings: &Settings,
    supervisor: &Supervisor,
    address: SocketAddr,
) -> Result<String, AgentError> {
    let members = supervisor.members().await?;
    let me = members.iter().find(|member| member.is_me);
    let name = me.map_or("", |member| member.id.name.as_str());
    let backend = with_port(&without_login(&settings.backend));
    let ready = Ready { name, http: address.to_string(), backend, address: found_out(settings) };
    Ok(if args.json {
        serde_json::to_string(&ready).map_err(io::Error::from)?
    } else {
        let reached = ready.address.map(|it| format!(", reached by others at {it}"));
        let reached = reached.unwrap_or_default();
        format!("{name} takes part by {}{reached}, HTTP on http://{address}", ready.backend)
    })
}

/// Prints a line, which may take long where nobody reads it.
async fn announce(line: String) {
    let written = spawn_blocking(move || {
        // Where standard output is gone there is nobody to tell, and that is no reason to end.
        let mut out = io::stdout();
        drop(writeln!(out, "{line}").and_then(|()| out.flush()));
    });
    drop(written.await);
}

/// Whether what was asked of the cluster lives only as long as one of its members: so it is with
/// gossip and libp2p that have no folder. What is in `memory://` ends with its process, as whoever chose it knows.
fn forgets(url: &str) -> bool {
    let query = url.split_once('?').map_or("", |(_, query)| query);
    let is_store = !url.starts_with("gossip:") && !url.starts_with("libp2p:");
    !is_store && !query.split('&').any(|it| it.starts_with("data="))
}

/// The address that a member gives to the others where its URL names none.
fn found_out(settings: &Settings) -> Option<SocketAddr> {
    let url = &settings.backend;
    let listens_everywhere =
        url.starts_with("gossip://0.0.0.0") || url.starts_with("gossip://[::]");
    let finds_out = listens_everywhere && !url.contains("advertise=");
    let endpoints = pogo::gossip::endpoints();
    endpoints.first().filter(|_| finds_out).map(|it| it.addr)
}

/// `url` with the port that the system chose, where it was asked to: others need it as their seed.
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

/// The same with the addresses that a member on libp2p gives to others, where one has a port that the
/// system chose: each of them is one that it listens on, and where others may find it.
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

/// `url` without user and password, where it has them.
fn without_login(url: &str) -> String {
    let Some((scheme, tail)) = url.split_once("://") else { return String::new() };
    let (rest, query) =
        tail.split_once('?').map_or((tail, None), |(rest, query)| (rest, Some(query)));
    let rest = rest.rsplit_once('@').map_or(rest, |(_, rest)| rest);
    let query = query.map(|query| format!("?{query}")).unwrap_or_default();
    format!("{scheme}://{rest}{query}")
}

fn finish(end: End) -> Departure {
    match end {
        End::Cut => Departure::Cut,
        End::Stopped => Departure::Left,
        End::Drained { children, forgotten } => {
            let left_behind = children.left_behind.len();
            if let Some(first) = children.left_behind.first() {
                tracing::warn!(
                    target: log::TARGET,
                    children = left_behind,
                    %first,
                    "children were left behind: nobody took them up in time"
                );
            }
            // That these are forgotten the supervisor has said.
            let all_go_on = left_behind == 0 && forgotten == 0;
            if all_go_on { Departure::Left } else { Departure::LeftChildrenBehind }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_in_a_url_is_not_shown() {
        for (url, shown) in [
            ("etcd://me:pw@h:2379/c?ttl=5s", "etcd://h:2379/c?ttl=5s"),
            ("memory://x", "memory://x"),
            ("gossip://127.0.0.1:0?seeds=a:1,b:2", "gossip://127.0.0.1:0?seeds=a:1,b:2"),
        ] {
            assert_eq!(without_login(url), shown);
        }
    }

    #[test]
    fn what_has_no_store_and_no_folder_is_forgotten_with_the_last_member() {
        for (url, forgotten) in [
            ("gossip://127.0.0.1:7946", true),
            ("gossip://127.0.0.1:7946?seeds=data=x", true),
            ("gossip://127.0.0.1:7946?preset=lan&data=/var/lib/pogo", false),
            ("libp2p://127.0.0.1:7947?psk=k", true),
            ("etcd://10.0.0.1/x", false),
            ("memory://x", false),
        ] {
            assert_eq!(forgets(url), forgotten, "{url}");
        }
    }
}
