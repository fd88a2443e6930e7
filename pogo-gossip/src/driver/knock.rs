//! Knocking: whether anybody is left where a peer was.
//!
//! A firewall or a proxy that is down refuses streams for a process that lives. So a port for datagrams
//! is tried as well: the system of a killed process says within microseconds that nobody listens there
//! either. An answer, or silence, says that this may be no death.
//!
//! A system says that only so often: Linux six times in a row to one machine, then once a second. Each
//! knock that can prove nothing takes the answer from one that could.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
};

use tokio::{io::Interest, net::UdpSocket};

/// Whether nobody takes datagrams at an address; silence takes for ever.
///
/// # Errors
/// Where this system lets nothing be sent there.
///
/// # Cancel safety
/// Dropping the future closes its socket.
pub async fn refuses_datagrams(addr: SocketAddr, question: &[u8]) -> io::Result<bool> {
    let any: IpAddr = match addr {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(addr).await?;
    socket.send(question).await?;
    socket.ready(Interest::READABLE | Interest::ERROR).await?;
    let error = socket.take_error()?;
    Ok(error.is_some_and(|error| error.kind() == io::ErrorKind::ConnectionRefused))
}
