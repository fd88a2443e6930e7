//! Selects the addresses that a member advertises and listens on for calls.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener},
    time::Duration,
};

use pogo_backend::HostPort;
use tokio::{net::lookup_host, time::timeout};

use super::{CallsConfig, LOG, PORT};
use crate::local_address::{FALLBACK_REASON, Machine, THIS};

/// Timeout for resolving the store's servers.
const DNS_TIMEOUT: Duration = Duration::from_secs(2);

/// The advertised address of this process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Address {
    /// A configured host name or IP address.
    Set(HostPort<PORT>),
    /// An automatically selected address.
    Found {
        /// The listen address.
        bound: SocketAddr,
        advertised: SocketAddr,
        /// Whether the address is only a fallback, for example because the network is not up yet.
        is_fallback: bool,
        /// Addresses of the store's servers.
        servers: Vec<SocketAddr>,
    },
}

impl Address {
    /// Selects the configured address, else a specific bind address, else the source address of the
    /// route to the store.
    pub(super) async fn of(
        bound: SocketAddr,
        set: Option<&HostPort<PORT>>,
        servers: &[String],
    ) -> Self {
        if let Some(set) = set {
            let port = Some(set.port.unwrap_or_else(|| bound.port()));
            return Self::Set(HostPort { host: set.host.clone(), port });
        }
        let servers = resolve_servers(servers).await;
        let is_elsewhere = |server: &SocketAddr| THIS.towards(bound, *server).is_some();
        let mut advertised = bound;
        let mut is_fallback = false;
        if bound.ip().is_unspecified() {
            let chosen = THIS.chosen(bound, &servers);
            is_fallback = chosen.is_none_or(|(_, because)| because == FALLBACK_REASON);
            advertised.set_ip(chosen.map_or(IpAddr::V4(Ipv4Addr::LOCALHOST), |(ip, _)| ip));
        }
        if advertised.ip().is_loopback() && servers.iter().any(is_elsewhere) {
            tracing::warn!(
                target: LOG,
                %advertised,
                "members on other machines cannot call a loopback address: set `calls` to another address"
            );
        }
        Self::Found { bound, advertised, is_fallback, servers }
    }

    /// Returns the new address if it has changed. Performs no DNS lookup.
    pub(super) fn moved(&self) -> Option<Self> {
        let Self::Found { bound, advertised, is_fallback, servers } = self else { return None };
        let now = THIS.chosen_now(*bound, *advertised, *is_fallback, servers);
        let servers = servers.clone();
        (now != *advertised).then_some(Self::Found {
            bound: *bound,
            advertised: now,
            is_fallback: false,
            servers,
        })
    }
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Set(set) => set.fmt(f),
            Self::Found { advertised, .. } => advertised.fmt(f),
        }
    }
}

/// Selects the listen address for `calls=auto`: the source address of the route to the store. If the
/// store is reached through loopback or a Unix socket, the default route selects it.
pub(super) async fn automatic(machine: &Machine, servers: &[String]) -> IpAddr {
    let servers = resolve_servers(servers).await;
    let either_family = SocketAddr::from((Ipv6Addr::UNSPECIFIED, PORT));

    let chosen = machine.chosen(either_family, &servers);
    chosen.map_or(IpAddr::V4(Ipv4Addr::LOCALHOST), |(ip, _)| ip)
}

/// Returns the addresses to which `advertise` leads, if `calls=auto` should listen on them too.
///
/// They never replace the automatic address, because a port mapping may forward them to it.
pub(super) async fn advertised_ips(config: &CallsConfig) -> Vec<IpAddr> {
    let Some(advertise) = config.advertise.as_ref().filter(|_| config.is_auto) else {
        return Vec::new();
    };

    let with_port = HostPort::<PORT> { host: advertise.host.clone(), port: Some(PORT) };
    let resolved = resolve_servers(&[with_port.to_string()]).await;
    resolved.iter().map(SocketAddr::ip).filter(|ip| !ip.is_unspecified()).collect()
}

/// Listens on those of `ips` that belong to this machine, in addition to `bound`. `port` is the advertised port, if any.
pub(super) fn bind_advertised(
    bound: SocketAddr,
    ips: &[IpAddr],
    port: Option<u16>,
) -> Vec<TcpListener> {
    let port = port.unwrap_or_else(|| bound.port());
    let addresses: BTreeSet<_> = ips.iter().map(|ip| SocketAddr::new(*ip, port)).collect();

    let bind = |address: SocketAddr| match TcpListener::bind(address) {
        Ok(listener) => {
            tracing::info!(target: LOG, %address, "also listening for calls on the advertised address");
            Some(listener)
        }
        // The address belongs to a NAT device, or to the host of this container.
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => None,
        // This is not an error, because the port may belong to a proxy for this member.
        Err(error) => {
            tracing::warn!(
                target: LOG, %address, %bound, %error,
                "cannot listen on the advertised address, so calls fail unless it is forwarded to the bound one"
            );
            None
        }
    };
    addresses.into_iter().filter(|address| *address != bound).filter_map(bind).collect()
}

/// Resolves as many servers as the timeout allows. With none, the default route selects the
/// address.
async fn resolve_servers(servers: &[String]) -> Vec<SocketAddr> {
    let mut resolved = Vec::new();
    let looking = async {
        // A Unix socket has no route, and its path must not be sent to a DNS server.
        for server in servers.iter().filter(|server| !server.contains(['/', '@'])) {
            resolved.extend(lookup_host(server).await.into_iter().flatten());
        }
    };
    let _late = timeout(DNS_TIMEOUT, looking).await;
    // Prefer IPv4, which both IPv4-only and dual-stack members can use.
    resolved.sort_by_key(SocketAddr::is_ipv6);
    resolved
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn automatic_address_is_on_the_route_to_a_remote_store_or_else_the_default_route() {
        let way = |to: SocketAddr| {
            let source = match to.ip() {
                ip if ip.is_loopback() => "127.0.0.1",
                IpAddr::V4(ip) if ip.is_private() => "10.0.0.5",
                IpAddr::V4(_) => "198.51.100.5",
                IpAddr::V6(_) => "fd00::5",
            };
            source.parse().ok()
        };
        let machine = Machine { way, addresses: Vec::new };

        for (server, expected) in [
            ("10.0.0.9:5432", "10.0.0.5"),
            ("10.0.0.5:5432", "10.0.0.5"),
            ("[fd00::9]:5432", "fd00::5"),
            ("127.0.0.1:6432", "198.51.100.5"),
            ("/run/postgresql:5432", "198.51.100.5"),
        ] {
            let ip = automatic(&machine, &[server.to_owned()]).await;
            assert_eq!(ip.to_string(), expected, "{server}");
        }

        let offline = Machine { way: |_| None, addresses: Vec::new };
        assert!(automatic(&offline, &[]).await.is_loopback());
    }

    #[tokio::test]
    async fn advertised_address_is_configured_bound_or_routed() {
        let bound: SocketAddr = "127.0.0.1:80".parse().unwrap();
        let set = |text: &str| Some(text.parse::<HostPort<PORT>>().unwrap());
        for (bound, set, advertised) in [
            (bound, None, "127.0.0.1:80"),
            (bound, set("shop-1"), "shop-1:80"),
            (bound, set("[fd00::1]:9"), "[fd00::1]:9"),
        ] {
            let address = Address::of(bound, set.as_ref(), &["127.0.0.1:1".to_owned()]).await;
            assert_eq!(address.to_string(), advertised);
            assert_eq!(address.moved(), None);
        }
        let all = "0.0.0.0:80".parse().unwrap();
        let Address::Found { advertised, .. } = Address::of(all, None, &[]).await else {
            panic!("expected a discovered address")
        };
        assert!(!advertised.ip().is_unspecified() && advertised.port() == 80, "{advertised}");
    }
}
