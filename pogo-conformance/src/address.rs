//! Allocates loopback addresses for tests that must know an address before binding it.

use std::{
    env, io,
    net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    ops::Range,
    process,
    sync::atomic::{AtomicUsize, Ordering},
};

/// A range below the default ephemeral ports of Linux, macOS and Windows, and below the ports of
/// `pogo demo` and `pogo bench`.
const PORTS: Range<u16> = 12_000..20_000;
/// The distance between the first ports of tests that run at the same time.
const PORTS_PER_SLOT: usize = 250;

/// Returns a loopback address whose TCP and UDP ports are both free. Use it to bind later, or as an
/// address with no listener.
///
/// Unlike a port obtained by binding port 0, the system will not assign it to another socket. This
/// process reuses a port only after trying all 8,000. Other processes start at different ports, but
/// the port is not reserved.
///
/// # Errors
/// Returns the last bind error if no port is free.
pub fn free_address() -> io::Result<SocketAddr> {
    static TRIED: AtomicUsize = AtomicUsize::new(0);
    // cargo-nextest runs each test in its own process, and numbers the processes that run at once.
    let slot = env::var("NEXTEST_TEST_GLOBAL_SLOT").ok().and_then(|it| it.parse::<u8>().ok());
    let first = match slot {
        Some(slot) => usize::from(slot) * PORTS_PER_SLOT,
        None => process::id() as usize % PORTS.len() * 3_057,
    };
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
    fn ports_are_unique_and_below_the_ephemeral_range() {
        let ports: BTreeSet<_> = (0..1_000).map(|_| free_address().unwrap().port()).collect();
        assert_eq!(ports.len(), 1_000);
        assert_eq!(ports.range(32_768..).next(), None);
    }

    #[test]
    fn port_in_use_for_tcp_or_udp_is_skipped() {
        let all @ [streams, datagrams, free] = [(); 3].map(|()| free_address().unwrap());
        let _taken = (TcpListener::bind(streams).unwrap(), UdpSocket::bind(datagrams).unwrap());
        assert_eq!(first_free(all.map(|it| it.port())).unwrap(), free);
        assert_eq!(first_free([streams.port()]).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}
