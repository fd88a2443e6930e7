//! Selects the address that a member advertises for calls.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

use pogo_core::backend::HostPort;
use tokio::{net::lookup_host, time::timeout};

use super::{LOG, PORT};
use crate::machine::{STOPGAP, THIS};

/// Timeout for resolving the store's servers.
const LOOK_UP: Duration = Duration::from_secs(2);

/// The advertised address of this process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Address {
    /// A configured host name or IP address.
    Set(HostPort<PORT>),
    /// An automatically selected address.
    Found {
        /// The listen address.
        bound: SocketAddr,
        told: SocketAddr,
        /// Whether the address is only a fallback, for example because the network is not up yet.
        is_stopgap: bool,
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
        let servers = places(servers).await;
        let is_elsewhere = |server: &SocketAddr| THIS.towards(bound, *server).is_some();
        let mut told = bound;
        let mut is_stopgap = false;
        if bound.ip().is_unspecified() {
            let chosen = THIS.chosen(bound, &servers);
            is_stopgap = chosen.is_none_or(|(_, because)| because == STOPGAP);
            told.set_ip(chosen.map_or(IpAddr::V4(Ipv4Addr::LOCALHOST), |(ip, _)| ip));
        }
        if told.ip().is_loopback() && servers.iter().any(is_elsewhere) {
            tracing::warn!(
                target: LOG,
                %told,
                "members on other machines cannot call a loopback address: set `calls` to another address"
            );
        }
        Self::Found { bound, told, is_stopgap, servers }
    }

    /// Returns the new address if it has changed. Performs no DNS lookup.
    pub(super) fn moved(&self) -> Option<Self> {
        let Self::Found { bound, told, is_stopgap, servers } = self else { return None };
        let now = THIS.chosen_now(*bound, *told, *is_stopgap, servers);
        let servers = servers.clone();
        (now != *told).then_some(Self::Found {
            bound: *bound,
            told: now,
            is_stopgap: false,
            servers,
        })
    }
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Set(set) => set.fmt(f),
            Self::Found { told, .. } => told.fmt(f),
        }
    }
}

/// Resolves as many servers as the timeout allows. With none, the default route selects the
/// address.
async fn places(servers: &[String]) -> Vec<SocketAddr> {
    let mut places = Vec::new();
    let looking = async {
        for server in servers {
            places.extend(lookup_host(server).await.into_iter().flatten());
        }
    };
    let _late = timeout(LOOK_UP, looking).await;
    // Prefer IPv4, which both IPv4-only and dual-stack members can use.
    places.sort_by_key(SocketAddr::is_ipv6);
    places
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn others_are_told_what_is_set_or_bound_or_on_the_way_to_the_store() {
        let bound: SocketAddr = "127.0.0.1:80".parse().unwrap();
        let set = |text: &str| Some(text.parse::<HostPort<PORT>>().unwrap());
        for (bound, set, told) in [
            (bound, None, "127.0.0.1:80"),
            (bound, set("shop-1"), "shop-1:80"),
            (bound, set("[fd00::1]:9"), "[fd00::1]:9"),
        ] {
            let address = Address::of(bound, set.as_ref(), &["127.0.0.1:1".to_owned()]).await;
            assert_eq!(address.to_string(), told);
            assert_eq!(address.moved(), None);
        }
        let all = "0.0.0.0:80".parse().unwrap();
        let Address::Found { told, .. } = Address::of(all, None, &[]).await else { panic!("set") };
        assert!(!told.ip().is_unspecified() && told.port() == 80, "{told}");
    }
}
