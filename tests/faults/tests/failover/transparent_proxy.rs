//! A proxy on a member's machine that carries all its outbound TCP connections. Both ends see the addresses of a direct one.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
};

use pogo_test_support::{lan::Lan, namespace::FirewallRule, wait::blocking::eventually};
use socket2::SockRef;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpSocket, TcpStream},
    runtime::{Builder, Runtime},
};

use crate::cluster::{Cluster, WITHIN};

const PORT: u16 = 7960;

/// Dropping the proxy closes its connections, as its death would.
pub(super) struct TransparentProxy {
    _runtime: Runtime,
}

impl TransparentProxy {
    /// Redirects the new connections of machine `at` to its proxy, until the rules are dropped.
    pub(super) fn intercept(cluster: &Cluster, at: usize) -> [FirewallRule; 2] {
        let machine = cluster.lan.machine(at);
        let member = Lan::address(at);
        let proxy = source_address(at);
        machine.ip([format!("address add {proxy}/24 dev eth0")]);

        [
            format!("OUTPUT -t nat -p tcp -o eth0 -s {member} -j REDIRECT --to-ports {PORT}"),
            format!("POSTROUTING -t nat -s {proxy} -j SNAT --to-source {member}"),
        ]
        .map(|rule| machine.firewall(&rule))
    }

    pub(super) fn start(cluster: &Cluster, at: usize) -> Self {
        // The runtime's thread inherits the network namespace.
        cluster.lan.machine(at).inside(move || {
            let runtime =
                Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
            let listener = eventually("the port is free", WITHIN, || {
                runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, PORT)))
            });

            runtime.spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    tokio::spawn(relay(stream, source_address(at)));
                }
            });
            Self { _runtime: runtime }
        })
    }
}

/// The proxy has an address of its own, so that it can use the member's source port. NAT then restores the member's address.
fn source_address(at: usize) -> Ipv4Addr {
    Lan::address(100 + at)
}

async fn relay(mut near: TcpStream, source: Ipv4Addr) -> io::Result<()> {
    let destination = SockRef::from(&near).original_dst_v4()?.as_socket().unwrap();

    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(SocketAddr::from((source, near.peer_addr()?.port())))?;
    let mut far = socket.connect(destination).await?;

    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    copy_bidirectional(&mut near, &mut far).await.map(drop)
}
