//! Confirms a refused TCP connection by probing the peer's UDP port.

use std::{io, net::SocketAddr};

use pogo_backend::random;
use pogo_net::wire::SecurityContext;

use crate::{
    driver::refuses_datagrams,
    peer::PeerId,
    swim::{Body, Packet},
};

/// Returns whether the UDP port is closed. Never completes if nothing comes back, so use a timeout.
pub(super) async fn is_port_closed(
    addr: SocketAddr,
    security: &SecurityContext,
) -> io::Result<bool> {
    refuses_datagrams(addr, &question(security)?).await
}

/// Builds a `PingReq` for a random peer id, which any live peer immediately answers with `Nack`.
fn question(security: &SecurityContext) -> io::Result<Vec<u8>> {
    let nobody = || Ok::<_, io::Error>(PeerId::from_random(u128::from_le_bytes(random()?)));
    let body = Body::PingReq { target: nobody()?, probe: 0 };
    let packet: Packet = Packet { from: nobody()?, body, updates: Vec::new() };
    security.seal_datagram(&packet, &random()?).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use pogo_core::id::ClusterName;
    use tokio::{net::UdpSocket, time::timeout};

    use super::*;

    fn security() -> SecurityContext {
        SecurityContext::new(&ClusterName::new("test").unwrap(), None)
    }

    #[tokio::test]
    async fn unused_port_is_reported_closed() {
        let free = pogo_conformance::free_address().unwrap();
        assert!(is_port_closed(free, &security()).await.unwrap());
    }

    #[tokio::test]
    async fn replying_or_silent_port_is_not_reported_closed() {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let addr = socket.local_addr().unwrap();
        let security = security();
        let answer = async {
            let mut asked = [0; 1400];
            let (length, from) = socket.recv_from(&mut asked).await.unwrap();
            assert!(
                security.open_datagram::<Packet>(&mut asked[..length]).is_ok(),
                "the probe should be a valid packet"
            );
            socket.send_to(b"here", from).await.unwrap();
        };
        let (deserted, ()) = tokio::join!(is_port_closed(addr, &security), answer);
        assert!(!deserted.unwrap());

        let silent = timeout(Duration::from_millis(50), is_port_closed(addr, &security)).await;
        assert!(silent.is_err(), "a silent port should give no result");
    }
}
