//! Finds the user that owns a socket of this machine, through Linux's `sock_diag(7)`.
//!
//! The kernel reports ids as the user namespace of this process sees them. All users without an id there appear as `nobody`.

use std::{
    io::{self, Read, Write},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Mutex,
};

use pogo_backend::store::lock;
use socket2::Socket;

// These values are the same on all architectures.
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const NLM_F_REQUEST: u16 = 1;
const NLMSG_ERROR: u16 = 2;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const TCP_ESTABLISHED: u8 = 1;
const TCP_SYN_RECV: u8 = 3;
/// The index of the loopback interface in every network namespace.
const LOOPBACK_INTERFACE: u32 = 1;

/// The size of `nlmsghdr` and `inet_diag_req_v2`.
const REQUEST_BYTES: u32 = 72;

// Offsets in a response, which is `nlmsghdr` and then `nlmsgerr` or `inet_diag_msg`.
const TYPE_AT: usize = 4;
const ERRNO_AT: usize = 16;
const STATE_AT: usize = 17;
const USER_AT: usize = 80;
const INODE_AT: usize = 84;

/// A transport protocol, with its number in the IP header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    Tcp = 6,
    Udp = 17,
}

/// A netlink socket on which the kernel answers lookups.
#[derive(Debug)]
pub(super) struct Owners(Mutex<Socket>);

#[derive(Debug, Clone, Copy)]
struct Found {
    state: u8,
    /// `None` if no process has the socket open. The kernel may then report root, whichever user has created it.
    user: Option<u32>,
}

impl Owners {
    #[cfg(target_os = "linux")]
    pub(super) fn open() -> io::Result<Self> {
        let protocol = Some(libc::NETLINK_SOCK_DIAG.into());
        let socket = Socket::new(libc::AF_NETLINK.into(), socket2::Type::DGRAM, protocol)?;
        // The kernel queues each response before the request's `write` returns.
        socket.set_nonblocking(true)?;
        Ok(Self(Mutex::new(socket)))
    }

    #[cfg(not(target_os = "linux"))]
    pub(super) fn open() -> io::Result<Self> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Returns the owner of the socket at `peer` that exchanges packets with `local`.
    pub(super) fn of_peer(
        &self,
        protocol: Protocol,
        local: SocketAddr,
        peer: SocketAddr,
    ) -> io::Result<u32> {
        match self.find(protocol, peer, local)? {
            Found { user: Some(user), .. } => Ok(user),
            // The peer has not accepted the connection yet, so its listener still holds it.
            Found { state: TCP_ESTABLISHED | TCP_SYN_RECV, .. } => self.of_listener(protocol, peer),
            Found { .. } => Err(closed()),
        }
    }

    /// Returns the owner of the socket that listens on `address`.
    pub(super) fn of_listener(&self, protocol: Protocol, address: SocketAddr) -> io::Result<u32> {
        let any = match address.ip().to_canonical() {
            IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
        };
        self.find(protocol, address, SocketAddr::new(any, 0))?.user.ok_or_else(closed)
    }

    /// Finds the socket that would receive a packet from `sender` to `receiver`.
    fn find(
        &self,
        protocol: Protocol,
        receiver: SocketAddr,
        sender: SocketAddr,
    ) -> io::Result<Found> {
        let mut response = [0; 256];
        let mut socket = lock(&self.0);
        socket.write_all(&request(protocol, receiver, sender))?;
        let length = socket.read(&mut response)?;
        drop(socket);

        parse(response.get(..length).unwrap_or_default())
    }
}

fn request(protocol: Protocol, receiver: SocketAddr, sender: SocketAddr) -> Vec<u8> {
    // The kernel reads the addresses in opposite orders for the two protocols.
    let (source, destination) = match protocol {
        Protocol::Tcp => (receiver, sender),
        Protocol::Udp => (sender, receiver),
    };
    // A dual-stack socket reports an IPv4 peer with a mapped address. A lookup by IPv4 finds sockets of both families.
    let family = if receiver.ip().to_canonical().is_ipv4() { AF_INET } else { AF_INET6 };
    let sequence_and_port_id = [0; 8];
    let all_states = [0xff; 4];
    let no_cookie = [0xff; 8];

    [
        REQUEST_BYTES.to_ne_bytes().as_slice(),
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &sequence_and_port_id,
        &[family, protocol as u8, 0, 0],
        &all_states,
        &source.port().to_be_bytes(),
        &destination.port().to_be_bytes(),
        &padded(source.ip()),
        &padded(destination.ip()),
        &LOOPBACK_INTERFACE.to_ne_bytes(),
        &no_cookie,
    ]
    .concat()
}

fn padded(ip: IpAddr) -> [u8; 16] {
    match ip.to_canonical() {
        IpAddr::V4(ip) => (u128::from(ip.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(ip) => ip.octets(),
    }
}

fn parse(response: &[u8]) -> io::Result<Found> {
    if u16::from_ne_bytes(field(response, TYPE_AT)?) == NLMSG_ERROR {
        let errno = i32::from_ne_bytes(field(response, ERRNO_AT)?);
        let error = io::Error::from_raw_os_error(errno.saturating_neg());
        return Err(if error.kind() == io::ErrorKind::NotFound { closed() } else { error });
    }

    let [state] = field(response, STATE_AT)?;
    let user = u32::from_ne_bytes(field(response, USER_AT)?);
    let is_open = u32::from_ne_bytes(field(response, INODE_AT)?) != 0;
    Ok(Found { state, user: is_open.then_some(user) })
}

fn field<const N: usize>(response: &[u8], at: usize) -> io::Result<[u8; N]> {
    let field = response.get(at..).and_then(<[u8]>::first_chunk);
    field.copied().ok_or_else(|| io::ErrorKind::InvalidData.into())
}

fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::NotConnected, "the kernel lists no open socket at this address")
}
