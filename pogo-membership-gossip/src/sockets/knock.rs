//! Confirms a refused TCP connection by probing the peer's UDP port.

use std::{io, net::SocketAddr};

use crate::{
    driver::{random, refuses_datagrams},
    peer::PeerId,
    swim::{Body, Packet},
    wire::Realm,
};

/// Returns whether the UDP port is closed. Never completes if nothing comes back, so use a timeout.
pub(super) async fn is_deserted(addr: SocketAddr, realm: &Realm) -> io::Result<bool> {
    refuses_datagrams(addr, &question(realm)?).await
}

/// Builds a `PingReq` for a random peer id, which any live peer immediately answers with `Nack`.
fn question(realm: &Realm) -> io::Result<Vec<u8>> {
    let nobody = || Ok::<_, io::Error>(PeerId::from_random(u128::from_le_bytes(random()?)));
    let body = Body::PingReq { target: nobody()?, probe: 0 };
    let packet: Packet = Packet { from: nobody()?, body, updates: Vec::new() };
    realm.seal_datagram(&packet, &random()?).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use pogo_core::id::ClusterName;
    use tokio::{net::UdpSocket, time::timeout};

    use super::*;

    fn realm() -> Realm {
        Realm::new(&ClusterName::new("test").unwrap(), None)
    }

    #[tokio::test]
    async fn port_that_nobody_has_is_deserted() {
        let free = pogo_conformance::free_address().unwrap();
        assert!(is_deserted(free, &realm()).await.unwrap());
    }

    #[tokio::test]
    async fn port_that_answers_or_is_silent_is_not_deserted() {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let addr = socket.local_addr().unwrap();
        let realm = realm();
        let answer = async {
            let mut asked = [0; 1400];
            let (length, from) = socket.recv_from(&mut asked).await.unwrap();
            assert!(
                realm.open_datagram::<Packet>(&mut asked[..length]).is_ok(),
                "a peer understands it"
            );
            socket.send_to(b"here", from).await.unwrap();
        };
        let (deserted, ()) = tokio::join!(is_deserted(addr, &realm), answer);
        assert!(!deserted.unwrap());

        let silent = timeout(Duration::from_millis(50), is_deserted(addr, &realm)).await;
        assert!(silent.is_err(), "it says nothing");
    }
}
