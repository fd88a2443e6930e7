//! Binds the gossip port and selects the address to advertise.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

use futures_util::{StreamExt, stream};
use pogo_core::membership::MembershipError;
use pogo_net::local_address::{FALLBACK_REASON, THIS};
use tokio::{
    net::{TcpListener, UdpSocket, lookup_host},
    time::timeout,
};

use crate::{LOG, address::HostPort, config::NAME};

/// Attempts to find an ephemeral port that is free for both TCP and UDP.
const TRIES: usize = 16;

/// Maximum number of concurrent DNS lookups.
const MAX_CONCURRENT_LOOKUPS: usize = 8;

/// DNS timeout. It allows for a second name server, which resolvers try after 5 s.
pub(super) const DNS_TIMEOUT: Duration = Duration::from_secs(7);

/// Sockets for datagrams and links on the same port.
#[derive(Debug)]
pub(super) struct Bound {
    pub(super) udp: UdpSocket,
    pub(super) tcp: TcpListener,
    pub(super) addr: SocketAddr,
}

/// Opens both sockets.
pub(super) async fn bind(addr: SocketAddr) -> Result<Bound, MembershipError> {
    let mut tried = open(addr).await;
    for _ in 1..TRIES {
        match &tried {
            Err(error) if addr.port() == 0 && error.kind() == io::ErrorKind::AddrInUse => {
                tried = open(addr).await;
            }
            Ok(_) | Err(_) => break,
        }
    }
    tried.map_err(|error| misconfigured(describe_bind_error(addr, &error)))
}

async fn open(addr: SocketAddr) -> io::Result<Bound> {
    let tcp = TcpListener::bind(addr).await?;
    let addr = tcp.local_addr()?;
    let udp = UdpSocket::bind(addr).await?;
    Ok(Bound { udp, tcp, addr })
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "only a few I/O error kinds have specific advice"
)]
fn describe_bind_error(addr: SocketAddr, error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => format!(
            "{addr} is in use by another program, perhaps another member: stop that program or \
             choose another port"
        ),
        io::ErrorKind::AddrNotAvailable => format!(
            "{} is not an address of this machine: listen on a local address, or on {} for all, and \
             set `advertise` to the address that other members should use",
            addr.ip(),
            if addr.is_ipv4() { "0.0.0.0" } else { "[::]" }
        ),
        io::ErrorKind::PermissionDenied => {
            format!("no permission to listen on {addr}: use a port above 1023")
        }
        _ => format!("cannot listen on {addr}: {error}"),
    }
}

/// Returns the address to advertise, and whether it is only a fallback. Prefers the configured
/// address, then a specific bind address, then an interface address.
pub(super) async fn advertised(
    bound: SocketAddr,
    set: Option<&HostPort>,
    seeds: &[HostPort],
) -> Result<(SocketAddr, bool), MembershipError> {
    if let Some(set) = set {
        return Ok((as_set(bound, set).await?, false));
    }
    if !bound.ip().is_unspecified() {
        if bound.ip().is_loopback() && seeds.iter().any(|seed| is_elsewhere(bound, seed)) {
            tracing::warn!(
                target: LOG,
                %bound,
                "listening on loopback, so members on other machines cannot connect: listen on another address"
            );
        }
        return Ok((bound, false));
    }
    let others = resolve_seeds(bound, seeds).await;
    let Some((ip, because)) = THIS.chosen(bound, &others) else {
        tracing::warn!(
            target: LOG,
            "this machine has only a loopback address, so remote members cannot reach it: \
             connect it to their network, or set `advertise`"
        );
        return Ok((SocketAddr::new(Ipv4Addr::LOCALHOST.into(), bound.port()), true));
    };
    let addr = SocketAddr::new(ip, bound.port());
    tracing::info!(
        target: LOG,
        %addr,
        because,
        "selected an address to advertise; set `advertise` to override it"
    );
    Ok((addr, because == FALLBACK_REASON))
}

async fn as_set(bound: SocketAddr, set: &HostPort) -> Result<SocketAddr, MembershipError> {
    let port = set.port.unwrap_or_else(|| bound.port());
    let set = HostPort { host: set.host.clone(), port: Some(port) };
    let mut found = resolve(&set).await.map_err(|error| {
        misconfigured(format!("`advertise` is {set}, which cannot be resolved: {error}"))
    })?;
    found.sort_by_key(|addr| addr.is_ipv4() != bound.is_ipv4());
    found
        .first()
        .copied()
        .ok_or_else(|| misconfigured(format!("`advertise` is {set}, which resolves to no address")))
}

/// Returns whether `seed` is an IP literal that belongs to another machine.
fn is_elsewhere(bound: SocketAddr, seed: &HostPort) -> bool {
    let ip = seed.host.parse().ok();
    ip.is_some_and(|ip| THIS.towards(bound, SocketAddr::new(ip, seed.port())).is_some())
}

/// Resolves seeds until one is on another machine. DNS failures are not fatal, because each dial
/// resolves its seed again.
async fn resolve_seeds(bound: SocketAddr, seeds: &[HostPort]) -> Vec<SocketAddr> {
    let mut seeds: Vec<&HostPort> = seeds.iter().collect();
    // Try IP literals first, since they need no DNS.
    seeds.sort_by_key(|seed| seed.host.parse::<IpAddr>().is_err());
    let mut others = Vec::new();
    let looking = async {
        let mut answers = stream::iter(seeds).map(resolve).buffered(MAX_CONCURRENT_LOOKUPS);
        while let Some(answer) = answers.next().await {
            let mut found = answer.unwrap_or_default();
            // Prefer IPv4, which both IPv4-only and dual-stack members can use.
            found.sort_by_key(SocketAddr::is_ipv6);
            others.extend(found);
            if others.iter().any(|other| THIS.towards(bound, *other).is_some()) {
                break;
            }
        }
    };
    if timeout(DNS_TIMEOUT, looking).await.is_err() {
        tracing::warn!(
            target: LOG,
            "DNS lookup of the seeds timed out; selecting the address to advertise without them"
        );
    }
    others
}

/// Resolves `name` to its current addresses.
pub(super) async fn resolve(name: &HostPort) -> io::Result<Vec<SocketAddr>> {
    Ok(lookup_host((name.host.as_str(), name.port())).await?.collect())
}

pub(super) const fn misconfigured(reason: String) -> MembershipError {
    MembershipError::Misconfigured { backend: NAME, reason }
}
