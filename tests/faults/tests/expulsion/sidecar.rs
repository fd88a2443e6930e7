//! A proxy on a member's machine, which carries its inbound calls and its connections to the store.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};

use pogo_test_support::{lan::Lan, proxy::Proxy, wait::blocking::eventually};
use tokio::runtime::{Builder, Runtime};

use crate::cluster::{Backend, Cluster, WITHIN};

const MEMBER_PORT: u16 = 7947;

/// Dropping a sidecar closes its ports and connections.
pub(super) struct Sidecar {
    pub(super) calls: Proxy,
    _store: Proxy,
    _runtime: Runtime,
}

impl Sidecar {
    /// The port that the member advertises.
    pub(super) const PORT: u16 = 7950;

    pub(super) fn start(cluster: &Cluster, at: usize) -> Self {
        let (store_port, _) = local_store(cluster.backend);
        let store = Lan::address(cluster.server_machine);

        // The runtime's thread inherits the network namespace.
        cluster.lan.machine(at).inside(move || {
            let runtime =
                Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
            let proxy = |from: (Ipv4Addr, u16), to: (Ipv4Addr, u16)| {
                let listener = eventually("the port is free", WITHIN, || TcpListener::bind(from));
                Proxy::recording(listener, SocketAddr::from(to), runtime.handle())
            };

            Self {
                calls: proxy((Lan::address(at), Self::PORT), (Ipv4Addr::LOCALHOST, MEMBER_PORT)),
                _store: proxy((Ipv4Addr::LOCALHOST, store_port), (store, store_port)),
                _runtime: runtime,
            }
        })
    }

    /// Returns the URL of a member that uses its sidecar. Its lease outlasts a restart of the sidecar.
    pub(super) fn member_url(backend: Backend, at: usize) -> String {
        let (_, url) = local_store(backend);
        let advertised = SocketAddr::from((Lan::address(at), Self::PORT));
        let calls =
            format!("calls=127.0.0.1:{MEMBER_PORT}&calls_trust=store&advertise={advertised}");

        format!("{url}&name=m{at}&{calls}")
    }
}

fn local_store(backend: Backend) -> (u16, &'static str) {
    match backend {
        Backend::Etcd => (2379, "etcd://127.0.0.1/shop?ttl=60s"),
        Backend::Redis => (6379, "redis://127.0.0.1/shop?ttl=60s&accept_best_effort_claims=yes"),
        Backend::Postgres => (5432, "postgres://postgres@127.0.0.1/postgres?ttl=60s&lossless=yes"),
        Backend::Gossip | Backend::Libp2p => panic!("a sidecar needs a store"),
    }
}
