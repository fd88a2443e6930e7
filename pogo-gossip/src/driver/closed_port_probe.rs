//! UDP probe that detects a dead process by ICMP port unreachable.
//!
//! A refused TCP connection is not enough: a firewall or a stopped proxy can refuse connections to
//! a live process. If the process is dead, its host also rejects UDP within microseconds. A reply
//! or a timeout means that it may be alive.
//!
//! Hosts rate-limit these ICMP errors (Linux allows a burst of six per destination, then one per
//! second), so probe only when the result can prove a failure.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use tokio::{io::Interest, net::UdpSocket};

/// Sends `payload` to `addr` and returns whether the UDP port is closed. Never completes if
/// nothing comes back, so use a timeout.
///
/// # Errors
/// Fails if the datagram cannot be sent.
///
/// # Cancel safety
/// Dropping the future closes its socket.
pub async fn refuses_datagrams(addr: SocketAddr, payload: &[u8]) -> io::Result<bool> {
    let any: IpAddr = match addr {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(addr).await?;
    socket.send(payload).await?;
    socket.ready(Interest::READABLE | Interest::ERROR).await?;
    let error = socket.take_error()?;
    Ok(error.is_some_and(|error| error.kind() == io::ErrorKind::ConnectionRefused))
}
