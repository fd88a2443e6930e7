//! A proxy that records traffic and can replay it.

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, UdpSocket, tcp::OwnedReadHalf, tcp::OwnedWriteHalf},
    task::JoinSet,
};

/// A relay to one peer, for datagrams and streams.
pub(super) struct Proxy {
    pub(super) addr: SocketAddr,
    recorded: Arc<Mutex<Recording>>,
    udp: Arc<UdpSocket>,
    peer: SocketAddr,
    _tasks: JoinSet<()>,
}

/// Recorded traffic to the peer.
#[derive(Default)]
struct Recording {
    datagrams: Vec<Vec<u8>>,
    streams: Vec<Vec<u8>>,
}

impl Proxy {
    /// Starts forwarding from `tcp` and `udp` to `peer`.
    pub(super) fn to(peer: SocketAddr, tcp: TcpListener, udp: UdpSocket) -> Self {
        let addr = tcp.local_addr().unwrap();
        let (recorded, udp) = (Arc::new(Mutex::new(Recording::default())), Arc::new(udp));
        let mut tasks = JoinSet::new();
        tasks.spawn(datagrams(Arc::clone(&udp), peer, Arc::clone(&recorded)));
        tasks.spawn(streams(tcp, peer, Arc::clone(&recorded)));
        Self { addr, recorded, udp, peer, _tasks: tasks }
    }

    /// Returns the numbers of recorded datagrams and streams.
    pub(super) fn recorded(&self) -> (usize, usize) {
        let recorded = self.recorded.lock().unwrap();
        (recorded.datagrams.len(), recorded.streams.len())
    }

    /// Replays all recorded datagrams.
    pub(super) async fn repeat_datagrams(&self) {
        let datagrams = self.recorded.lock().unwrap().datagrams.clone();
        for datagram in datagrams {
            self.udp.send_to(&datagram, self.peer).await.unwrap();
        }
    }

    /// Replays each recorded stream on a new connection and waits for the peer to close it.
    pub(super) async fn repeat_streams(&self) {
        let streams = self.recorded.lock().unwrap().streams.clone();
        for stream in streams {
            let mut tcp = TcpStream::connect(self.peer).await.unwrap();
            // The peer may close the connection early.
            drop(tcp.write_all(&stream).await);
            drop(tcp.read_to_end(&mut Vec::new()).await);
        }
    }
}

async fn datagrams(udp: Arc<UdpSocket>, peer: SocketAddr, recorded: Arc<Mutex<Recording>>) {
    let mut buffer = [0; 2000];
    loop {
        let Ok((length, _)) = udp.recv_from(&mut buffer).await else { continue };
        let datagram = &buffer[..length];
        recorded.lock().unwrap().datagrams.push(datagram.to_vec());
        udp.send_to(datagram, peer).await.unwrap();
    }
}

async fn streams(tcp: TcpListener, peer: SocketAddr, recorded: Arc<Mutex<Recording>>) {
    let mut pipes = JoinSet::new();
    loop {
        let (from, _) = tcp.accept().await.unwrap();
        let Ok(to) = TcpStream::connect(peer).await else { continue };
        let number = {
            let mut recorded = recorded.lock().unwrap();
            recorded.streams.push(Vec::new());
            recorded.streams.len() - 1
        };
        let ((from_read, from_write), (to_read, to_write)) = (from.into_split(), to.into_split());
        let record = Arc::clone(&recorded);
        pipes.spawn(pipe(from_read, to_write, move |bytes| {
            record.lock().unwrap().streams[number].extend_from_slice(bytes);
        }));
        pipes.spawn(pipe(to_read, from_write, |_| {}));
    }
}

async fn pipe(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, record: impl Fn(&[u8])) {
    let mut buffer = vec![0; 64 * 1024];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        record(&buffer[..length]);
        if to.write_all(&buffer[..length]).await.is_err() {
            return;
        }
    }
}
