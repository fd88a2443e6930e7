//! Addresses for members and servers that a test has to name before they listen.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    ops::Range,
    process,
    sync::atomic::{AtomicUsize, Ordering},
};

/// Below those that Linux, macOS and Windows hand out by default, and those of `pogo demo` and `pogo bench`.
const PORTS: Range<u16> = 12_000..20_000;

/// An address on loopback that is free for streams and datagrams: to listen on later or again, or to find nobody at.
///
/// A port that was got by binding port 0 will not do for that: once it is let go, the system may give it to any other
/// socket. This one it gives only to who asks for it by number, and a process gets it again only after all 8,000 were
/// tried. It is not reserved against other processes, which merely begin at other ports.
///
/// # Errors
/// What the system said of the last port, where none can be had.
pub fn free_address() -> io::Result<SocketAddr> {
    static TRIED: AtomicUsize = AtomicUsize::new(0);
    let first = process::id() as usize % PORTS.len() * 3_057;
    let next = |_try| {
        let tried = TRIED.fetch_add(1, Ordering::Relaxed);
        PORTS.clone().nth(first.wrapping_add(tried) % PORTS.len())
    };
    first_free(PORTS.filter_map(next))
}

fn first_free(ports: impl IntoIterator<Item = u16>) -> io::Result<SocketAddr> {
    let mut last = io::ErrorKind::AddrInUse.into();
    for port in ports {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        match TcpListener::bind(address).and_then(|_streams| UdpSocket::bind(address)) {
            Ok(_datagrams) => return Ok(address),
            Err(error) => last = error,
        }
    }
    Err(last)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn ports_differ_and_are_below_those_that_systems_hand_out() {
        let ports: BTreeSet<_> = (0..1_000).map(|_| free_address().unwrap().port()).collect();
        assert_eq!(ports.len(), 1_000);
        assert_eq!(ports.range(32_768..).next(), None);
    }

    #[test]
    fn port_that_is_taken_for_streams_or_for_datagrams_is_passed_over() {
        let all @ [streams, datagrams, free] = [(); 3].map(|()| free_address().unwrap());
        let _taken = (TcpListener::bind(streams).unwrap(), UdpSocket::bind(datagrams).unwrap());
        assert_eq!(first_free(all.map(|it| it.port())).unwrap(), free);
        assert_eq!(first_free([streams.port()]).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}
