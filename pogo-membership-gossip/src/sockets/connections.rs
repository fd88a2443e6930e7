//! Establishes and authenticates inbound and outbound TCP connections.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, Ipv6Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use pogo_backend::random;
use pogo_core::membership::Switchboard;
use pogo_net::{
    accept::accept_all,
    local_address::THIS,
    stream::{
        Authenticated, Failed, Purpose, SecureStream, SecurityContexts, accept_handshake,
        dial_handshake,
    },
    wire::SecurityContext,
};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::mpsc,
    time::timeout,
};

use super::{
    bind::resolve,
    call_streams::CallTransport,
    closed_port_probe::is_port_closed,
    lifelines,
    network::{TaskEvent, Timeouts},
};
use crate::{LOG, address::HostPort, driver::Counters, engine::DialError};

/// The accept loop for inbound connections.
pub(super) struct Listener {
    pub(super) tcp: TcpListener,
    pub(super) security: Arc<SecurityContext>,
    pub(super) ways: Arc<CallTransport>,
    pub(super) time_limit: Duration,
    pub(super) counters: Arc<Counters>,
    pub(super) arrivals: mpsc::UnboundedSender<TaskEvent>,
}

impl Listener {
    pub(super) async fn accept_loop(self) {
        let crowded_out = || self.counters.note(|it| it.crowded_out += 1);
        let failed = |error| tracing::warn!(target: LOG, %error, "cannot accept a connection");
        accept_all(&self.tcp, |tcp| self.handshake(tcp), crowded_out, failed).await;
    }

    /// Authenticates an inbound connection and routes it to the engine or to a member.
    fn handshake(&self, tcp: TcpStream) -> impl Future<Output = ()> + Send + use<> {
        let security = Arc::clone(&self.security);
        let time_limit = self.time_limit;
        let ways = Arc::clone(&self.ways);
        let counters = Arc::clone(&self.counters);
        let arrivals = self.arrivals.clone();
        async move {
            let contexts = SecurityContexts { links: Some(&security), calls: &ways.security };
            match timeout(time_limit, accept_handshake(tcp, contexts)).await {
                Ok(Ok((authenticated, Purpose::Calls))) => {
                    // The caller notices an error, or has been told that its member is not here.
                    drop(route_stream(SecureStream::new(authenticated), &ways, &arrivals).await);
                }
                Ok(Ok((stream, Purpose::Links))) => {
                    let connected =
                        TaskEvent::Connected { dialled: None, stream: Box::new(stream) };
                    // Sending fails only after the network has shut down.
                    drop(arrivals.send(connected));
                }
                Ok(Err(Some(refusal))) => {
                    tracing::debug!(target: LOG, %refusal, "rejected an inbound connection");
                    counters.note(|it| it.refused_streams.count(refusal));
                }
                Ok(Err(None)) => {}
                Err(_elapsed) => counters.note(|it| it.late_handshakes += 1),
            }
        }
    }
}

/// Passes a stream to the member that it asks for, or to the network if it offers a lifeline.
async fn route_stream(
    mut stream: SecureStream,
    ways: &CallTransport,
    arrivals: &mpsc::UnboundedSender<TaskEvent>,
) -> io::Result<()> {
    let request = Switchboard::read_request(&mut stream).await?;

    if let Some(peer) = lifelines::offering_peer(request) {
        // Sending fails only after the network has shut down.
        drop(arrivals.send(TaskEvent::Lifeline { peer, stream: Box::new(stream) }));
    } else {
        ways.switchboard.answer(request, stream, SecureStream::pass).await?;
    }
    Ok(())
}

/// Maximum number of a seed's addresses to dial concurrently.
const MAX_CONCURRENT_DIALS: usize = 16;

/// A dial of one seed, whose name may resolve to many peers.
pub(super) struct SeedDial {
    pub(super) name: HostPort,
    /// The local listen address. Peers need a compatible address family to answer datagrams.
    pub(super) ours: SocketAddr,
    /// Addresses that already have an outbound link.
    pub(super) linked: BTreeSet<SocketAddr>,
    pub(super) security: Arc<SecurityContext>,
    pub(super) time_limit: Timeouts,
}

impl SeedDial {
    /// Resolves the seed and connects to its addresses. Fails if any of them fails.
    pub(super) async fn dial_all(
        self,
        answered: impl Fn(SocketAddr, Authenticated, bool),
    ) -> Result<(), DialError> {
        // Rely on the resolver's timeouts. It may still try other name servers, and restarting
        // would only pile up lookups.
        let found = resolve(&self.name).await.and_then(|found| self.select_addresses(found));
        let found =
            found.map_err(|error| DialError::Unreachable(format!("{}: {error}", self.name)))?;
        if found.is_empty() {
            return Err(DialError::Met);
        }
        self.dial_each(found, answered).await
    }

    /// Dials `addrs` concurrently, each with its own timeout. Calls `answered` for each connection,
    /// with `true` for the last one if all succeeded.
    pub(super) async fn dial_each(
        &self,
        addrs: Vec<SocketAddr>,
        answered: impl Fn(SocketAddr, Authenticated, bool),
    ) -> Result<(), DialError> {
        let dial = |addr| async move { (addr, dial(addr, &self.security, self.time_limit).await) };
        let mut dials: FuturesUnordered<_> = addrs.into_iter().map(dial).collect();
        let mut missed = None;
        while let Some((addr, dialled)) = dials.next().await {
            match dialled {
                Ok(stream) => answered(addr, stream, dials.is_empty() && missed.is_none()),
                Err(error) => missed = Some(worse(missed, error)),
            }
        }
        missed.map_or(Ok(()), Err)
    }

    /// Selects the addresses that may lead to new peers, choosing randomly if there are too many.
    /// Keeps this peer's own address only if there is no other.
    pub(super) fn select_addresses(
        &self,
        mut found: Vec<SocketAddr>,
    ) -> io::Result<Vec<SocketAddr>> {
        let takes_both = self.ours.ip() == IpAddr::V6(Ipv6Addr::UNSPECIFIED);
        let is_usable = |addr: &SocketAddr| takes_both || addr.is_ipv4() == self.ours.is_ipv4();
        if found.iter().any(is_usable) {
            found.retain(is_usable);
        }
        if found.iter().any(|addr| !THIS.is_here(self.ours, *addr)) {
            found.retain(|addr| !THIS.is_here(self.ours, *addr));
        }
        found.retain(|addr| !self.linked.contains(addr));
        if found.len() > MAX_CONCURRENT_DIALS {
            let start = usize::from(u16::from_le_bytes(random()?)) % found.len();
            found.rotate_left(start);
            found.truncate(MAX_CONCURRENT_DIALS);
        }
        Ok(found)
    }
}

/// Returns the more informative error. The result is `Refused` only if every address refused.
fn worse(one: Option<DialError>, other: DialError) -> DialError {
    match (one, &other) {
        (None | Some(DialError::Refused), _)
        | (Some(DialError::Unreachable(_)), DialError::Rejected(_)) => other,
        (Some(one), _) => one,
    }
}

/// Connects to a peer. Reports `Refused` only if `probe_udp` is set and the UDP port is closed too.
pub(super) async fn dial_peer(
    to: SocketAddr,
    security: &SecurityContext,
    time_limit: Timeouts,
    probe_udp: bool,
) -> Result<Authenticated, DialError> {
    match dial(to, security, time_limit).await {
        Err(DialError::Refused) => {}
        dialled => return dialled,
    }
    if probe_udp && within(time_limit.connect, is_port_closed(to, security)).await.unwrap_or(false)
    {
        return Err(DialError::Refused);
    }
    Err(DialError::Unreachable(format!("{to}: TCP connection refused")))
}

/// Connects to one address and performs the handshake.
pub(super) async fn dial(
    to: SocketAddr,
    security: &SecurityContext,
    time_limit: Timeouts,
) -> Result<Authenticated, DialError> {
    let unreachable = |why: String| DialError::Unreachable(format!("{to}: {why}"));
    let tcp = match within(time_limit.connect, TcpStream::connect(to)).await {
        Ok(tcp) if is_self_connection(&tcp) => return Err(DialError::Refused),
        Ok(tcp) => tcp,
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            return Err(DialError::Refused);
        }
        Err(error) => return Err(unreachable(error.to_string())),
    };
    let introduced = timeout(time_limit.handshake, dial_handshake(tcp, security)).await;
    introduced.unwrap_or_else(|_elapsed| Err(late(time_limit.handshake).into())).map_err(|failed| {
        match failed {
            Failed::Rejected(reject) => DialError::Rejected(format!("{to}: {reject}")),
            Failed::Broke(_) => unreachable(failed.to_string()),
        }
    })
}

async fn within<T>(
    time_limit: Duration,
    what: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    timeout(time_limit, what).await.unwrap_or_else(|_elapsed| Err(late(time_limit)))
}

fn late(time_limit: Duration) -> io::Error {
    let why = format!("no answer within {} ms", time_limit.as_millis());
    io::Error::new(io::ErrorKind::TimedOut, why)
}

/// Detects a TCP self-connection, which can occur when dialling an unused port in the ephemeral
/// range.
fn is_self_connection(tcp: &TcpStream) -> bool {
    matches!((tcp.local_addr(), tcp.peer_addr()), (Ok(local), Ok(peer)) if local == peer)
}
