//! Adds datagrams and replay to the recording TCP proxy.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use pogo_test_support::proxy::Proxy as TcpProxy;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, UdpSocket},
    runtime::Handle,
    task::JoinSet,
};

/// A relay to one peer, for datagrams and streams.
pub(super) struct Proxy {
    pub(super) addr: SocketAddr,
    tcp: TcpProxy,
    datagrams: Datagrams,
    udp: Arc<UdpSocket>,
    peer: SocketAddr,
    _tasks: JoinSet<()>,
}

/// Recorded datagrams to the peer.
type Datagrams = Arc<Mutex<Vec<Vec<u8>>>>;

impl Proxy {
    /// Starts forwarding from `tcp` and `udp` to `peer`.
    pub(super) fn to(peer: SocketAddr, tcp: TcpListener, udp: UdpSocket) -> Self {
        let tcp = TcpProxy::recording(tcp.into_std().unwrap(), peer, &Handle::current());
        let datagrams = Datagrams::default();
        let udp = Arc::new(udp);
        let mut tasks = JoinSet::new();
        tasks.spawn(forward(Arc::clone(&udp), peer, Arc::clone(&datagrams)));
        Self { addr: tcp.address(), tcp, datagrams, udp, peer, _tasks: tasks }
    }

    /// Returns the numbers of recorded datagrams and streams.
    pub(super) fn recorded(&self) -> (usize, usize) {
        (self.datagrams.lock().unwrap().len(), self.tcp.recorded().len())
    }

    /// Replays all recorded datagrams.
    pub(super) async fn repeat_datagrams(&self) {
        let datagrams = self.datagrams.lock().unwrap().clone();
        for datagram in datagrams {
            self.udp.send_to(&datagram, self.peer).await.unwrap();
        }
    }

    /// Replays each recorded stream on a new connection and waits for the peer to close it.
    pub(super) async fn repeat_streams(&self) {
        for stream in self.tcp.recorded() {
            let mut tcp = TcpStream::connect(self.peer).await.unwrap();
            // The peer may close the connection early.
            drop(tcp.write_all(&stream.bytes).await);
            drop(tcp.read_to_end(&mut Vec::new()).await);
        }
    }
}

async fn forward(udp: Arc<UdpSocket>, peer: SocketAddr, recorded: Datagrams) {
    let mut buffer = [0; 2000];
    loop {
        let Ok((length, _)) = udp.recv_from(&mut buffer).await else { continue };
        let datagram = &buffer[..length];
        recorded.lock().unwrap().push(datagram.to_vec());
        udp.send_to(datagram, peer).await.unwrap();
    }
}
