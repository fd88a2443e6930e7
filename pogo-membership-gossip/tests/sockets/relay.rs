//! Relays that carry all traffic between members, so that tests can partition them.
//!
//! Each member advertises its relay's address. The relay identifies a datagram's sender by its
//! source address, and a stream's sender by the address in its first message. Members must
//! therefore run in plaintext mode. A partition stalls connections without refusing or closing
//! them.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard},
};

use pogo_conformance::free_address;
use pogo_core::id::MemberName;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, UdpSocket, tcp::OwnedReadHalf, tcp::OwnedWriteHalf},
    sync::watch,
    task::JoinSet,
};

/// Size of the handshake response, which is forwarded before the dialler is identified.
const ANSWER: usize = 46;

/// Size of the handshake request that precedes the dialler's first message.
const HELLO: usize = 49;

/// All relays of one cluster.
#[derive(Debug)]
pub(super) struct Relays {
    network: Arc<Network>,
    tasks: Mutex<JoinSet<()>>,
}

#[derive(Debug)]
struct Network {
    relays: Mutex<BTreeMap<SocketAddr, Relay>>,
    /// The isolated members.
    cut: watch::Sender<BTreeSet<MemberName>>,
}

/// A member and its relay socket.
#[derive(Debug, Clone)]
struct Relay {
    member: MemberName,
    bound: SocketAddr,
    datagrams: Arc<UdpSocket>,
}

impl Relays {
    pub(super) fn new() -> Self {
        let network = Network { relays: Mutex::default(), cut: watch::Sender::default() };
        Self { network: Arc::new(network), tasks: Mutex::default() }
    }

    /// Starts a relay for `member`. Returns the addresses to listen on and to advertise.
    pub(super) async fn add(&self, member: &MemberName) -> io::Result<(SocketAddr, SocketAddr)> {
        let bound = free_address()?;
        let streams = TcpListener::bind(free_address()?).await?;
        let advertised = streams.local_addr()?;
        let datagrams = Arc::new(UdpSocket::bind(advertised).await?);
        let relay = Relay { member: member.clone(), bound, datagrams };
        lock(&self.network.relays).insert(advertised, relay.clone());
        let mut tasks = lock(&self.tasks);
        tasks.spawn(Arc::clone(&self.network).pass_datagrams(relay.clone()));
        tasks.spawn(Arc::clone(&self.network).pass_streams(relay, streams));
        Ok((bound, advertised))
    }

    pub(super) fn set_cut(&self, member: &MemberName, is_cut: bool) {
        self.network.cut.send_modify(|cut| {
            if is_cut {
                cut.insert(member.clone())
            } else {
                cut.remove(member)
            };
        });
    }
}

impl Network {
    fn passes(&self, one: &MemberName, other: &MemberName) -> bool {
        let cut = self.cut.borrow();
        !cut.contains(one) && !cut.contains(other)
    }

    async fn wait_until_connected(&self, one: &MemberName, other: &MemberName) {
        let mut cut = self.cut.subscribe();
        let is_open = |cut: &BTreeSet<_>| !cut.contains(one) && !cut.contains(other);
        cut.wait_for(is_open).await.map(drop).unwrap();
    }

    async fn pass_datagrams(self: Arc<Self>, to: Relay) {
        let mut buffer = [0; 2_000];
        loop {
            // A receive error refers to an earlier send, so ignore it.
            let Ok((length, source)) = to.datagrams.recv_from(&mut buffer).await else { continue };
            let from = lock(&self.relays).values().find(|it| it.bound == source).cloned();
            let Some(from) = from.filter(|from| self.passes(&from.member, &to.member)) else {
                continue;
            };
            // If the member has stopped, the datagram is simply lost.
            drop(from.datagrams.send_to(&buffer[..length], to.bound).await);
        }
    }

    async fn pass_streams(self: Arc<Self>, to: Relay, streams: TcpListener) {
        let mut passing = JoinSet::new();
        loop {
            let Ok((dialler, _)) = streams.accept().await else { continue };
            while passing.try_join_next().is_some() {}
            passing.spawn(Arc::clone(&self).pass_stream(dialler, to.clone()));
        }
    }

    async fn pass_stream(self: Arc<Self>, dialler: TcpStream, to: Relay) {
        self.wait_until_connected(&to.member, &to.member).await;
        let Ok(acceptor) = TcpStream::connect(to.bound).await else { return };
        let (known, from) = watch::channel(None);
        let (dialler_read, dialler_write) = dialler.into_split();
        let (acceptor_read, acceptor_write) = acceptor.into_split();
        tokio::join!(
            self.pass_dialler(dialler_read, acceptor_write, known, &to.member),
            self.pass_acceptor(acceptor_read, dialler_write, from, &to.member),
        );
    }

    async fn pass_dialler(
        &self,
        mut read: OwnedReadHalf,
        mut write: OwnedWriteHalf,
        known: watch::Sender<Option<MemberName>>,
        to: &MemberName,
    ) {
        let mut hello = [0; HELLO];
        if read.read_exact(&mut hello).await.is_err() || write.write_all(&hello).await.is_err() {
            return;
        }
        let mut first = Vec::new();
        let from = loop {
            if let Some(from) = self.named_in(&first) {
                break from;
            }
            assert!(first.len() < 100_000, "a stream to {to} does not identify its dialler");
            if !matches!(read.read_buf(&mut first).await, Ok(1..)) {
                return;
            }
        };
        known.send_replace(Some(from.clone()));
        self.wait_until_connected(&from, to).await;
        if write.write_all(&first).await.is_ok() {
            self.pass(read, write, &from, to).await;
        }
    }

    async fn pass_acceptor(
        &self,
        mut read: OwnedReadHalf,
        mut write: OwnedWriteHalf,
        mut from: watch::Receiver<Option<MemberName>>,
        to: &MemberName,
    ) {
        let mut answer = [0; ANSWER];
        let Ok(length) = read.read(&mut answer).await else { return };
        if write.write_all(&answer[..length]).await.is_err() {
            return;
        }
        let known = from.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
        if let Some(from) = known {
            self.pass(read, write, &from, to).await;
        }
    }

    /// Forwards data and end of stream, pausing while either member is isolated.
    async fn pass(
        &self,
        mut read: OwnedReadHalf,
        mut write: OwnedWriteHalf,
        one: &MemberName,
        other: &MemberName,
    ) {
        let mut buffer = vec![0; 64 * 1_024];
        loop {
            let came = read.read(&mut buffer).await;
            self.wait_until_connected(one, other).await;
            let Ok(length @ 1..) = came else { return };
            if write.write_all(&buffer[..length]).await.is_err() {
                return;
            }
        }
    }

    /// Returns the member whose advertised address appears first in the dialler's bytes.
    fn named_in(&self, said: &[u8]) -> Option<MemberName> {
        let relays = lock(&self.relays);
        let at = |addr: &SocketAddr| {
            let named = encoded(*addr);
            said.windows(named.len()).position(|window| window == named)
        };
        let found = relays.iter().filter_map(|(addr, relay)| Some((at(addr)?, relay)));
        found.min_by_key(|(at, _)| *at).map(|(_, relay)| relay.member.clone())
    }
}

/// Encodes a loopback address as on the wire: family, four octets and a varint port.
fn encoded(addr: SocketAddr) -> Vec<u8> {
    let mut bytes = vec![0, 127, 0, 0, 1];
    let mut port = addr.port();
    while port >= 0x80 {
        bytes.push(port.to_le_bytes()[0] | 0x80);
        port >>= 7;
    }
    bytes.push(port.to_le_bytes()[0]);
    bytes
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap()
}
