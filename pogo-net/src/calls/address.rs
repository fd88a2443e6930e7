//! The address that a member tells the others.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

use pogo_core::backend::HostPort;
use tokio::{net::lookup_host, time::timeout};

use super::{LOG, PORT};
use crate::machine::{STOPGAP, THIS};

/// How long a name server may take to say where the store is.
const LOOK_UP: Duration = Duration::from_secs(2);

/// Where a process is reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Address {
    /// As set, by name or number.
    Set(HostPort<PORT>),
    /// Found out by this machine.
    Found {
        /// Where it listens.
        bound: SocketAddr,
        told: SocketAddr,
        /// Whether nothing speaks for it, as before the network is up.
        is_stopgap: bool,
        /// Where the store is.
        servers: Vec<SocketAddr>,
    },
}

impl Address {
    /// As set, else the one that is bound, else the one on the way to the store.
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
                "members on other machines cannot ask this one on loopback: set `calls` to another address"
            );
        }
        Self::Found { bound, told, is_stopgap, servers }
    }

    /// The same as it is now; `None` where it has not changed. Asks no name server.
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

/// Where servers are, as far as that is known soon; without them the default route decides.
async fn places(servers: &[String]) -> Vec<SocketAddr> {
    let mut places = Vec::new();
    let looking = async {
        for server in servers {
            places.extend(lookup_host(server).await.into_iter().flatten());
        }
    };
    let _late = timeout(LOOK_UP, looking).await;
    // Members that listen on IPv4 alone can use that only, and all others can too.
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
