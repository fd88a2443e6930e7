//! Opens a listener on a port that no other process uses.

use std::{io, net::TcpListener, time::Duration};

use libp2p::{Multiaddr, TransportError};
use tokio::time::{Instant, sleep};

use crate::address::{is_quic, socket};

/// How long to wait for a port that is about to become free.
const PORT_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) fn has_port(addr: &Multiaddr) -> bool {
    socket(addr).is_some_and(|socket_addr| socket_addr.port() != 0)
}

/// Calls `listen_on` until it succeeds or [`PORT_TIMEOUT`] has passed.
///
/// A port can be busy for a moment. A stopping member closes its QUIC port only after it has
/// released its key. Also, a process that another thread spawns holds a copy of every socket until
/// it executes its program.
pub(super) async fn listen<T>(
    addr: &Multiaddr,
    mut listen_on: impl FnMut(Multiaddr) -> Result<T, TransportError<io::Error>>,
) -> io::Result<T> {
    // libp2p enables port reuse for TCP, so it would silently share the port with another process.
    if let Some(socket) = socket(addr).filter(|socket| socket.port() != 0 && !is_quic(addr)) {
        drop(retry(|| TcpListener::bind(socket)).await?);
    }

    retry(|| {
        listen_on(addr.clone()).map_err(|error| match error {
            // The wrapper displays as an empty string.
            TransportError::Other(cause) => cause,
            TransportError::MultiaddrNotSupported(_) => io::ErrorKind::Unsupported.into(),
        })
    })
    .await
}

async fn retry<T>(mut bind: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let deadline = Instant::now() + PORT_TIMEOUT;
    // libp2p reports every transport error as `Other`.
    let may_be_transient = |kind| matches!(kind, io::ErrorKind::AddrInUse | io::ErrorKind::Other);

    loop {
        match bind() {
            Err(error) if may_be_transient(error.kind()) && Instant::now() < deadline => {
                sleep(RETRY_INTERVAL).await;
            }
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_use() -> TransportError<io::Error> {
        TransportError::Other(io::Error::other("Address already in use"))
    }

    fn address() -> Multiaddr {
        "/ip4/127.0.0.1/udp/7947/quic-v1".parse().unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn briefly_busy_port_is_bound_on_retry() {
        let mut results = [Err(in_use()), Err(in_use()), Ok(7)].into_iter();
        assert_eq!(listen(&address(), |_| results.next().unwrap()).await.unwrap(), 7);
    }

    #[tokio::test(start_paused = true)]
    async fn error_names_the_cause_if_the_port_stays_busy() {
        let error = listen::<()>(&address(), |_| Err(in_use())).await.unwrap_err();
        assert_eq!(error.to_string(), "Address already in use");
    }
}
