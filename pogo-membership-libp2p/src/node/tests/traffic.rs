//! Tests heartbeats under load, compression and the cost of QUIC dials.

use bytes::Bytes;
use pogo_core::{membership::OwnedUpdate, record::Key};
use pogo_gossip::{
    driver::{CallTransport, Network},
    engine::Input,
    message::{Message, Signal},
};
use tokio::io::AsyncWriteExt;

use super::{Rogue, join, loopback, traffic};
use crate::{Libp2pConfig, identity::Identity};

const QUIC: &str = "/ip4/127.0.0.1/udp/0/quic-v1";

/// Returns two connected nodes that have sent their first message. The first one dialled.
async fn pair(config: Libp2pConfig) -> (Rogue, Rogue) {
    let mut one = Rogue::open(config.clone()).await;
    let mut other = Rogue::open(config).await;
    let number = one.network.dials.begin(None);
    one.network.try_peer(number, other.me, other.network.swarm.listeners().cloned().collect());
    tokio::join!(
        one.run_until(|it| !it.links.is_empty()),
        other.run_until(|it| !it.links.is_empty())
    );
    for node in [&mut one.network, &mut other.network] {
        let link = *node.links.keys().next().unwrap();
        node.send(link, &Message::InStep);
    }
    (one, other)
}

fn heartbeat(input: &Input<Identity>) -> Option<()> {
    matches!(input, Input::Received { message, .. } if message.is_signal(Signal::Heartbeat))
        .then_some(())
}

#[tokio::test]
async fn call_traffic_is_a_heartbeat_at_both_ends() {
    let (mut one, mut other) = Box::pin(pair(loopback())).await;
    let calls = std::sync::Arc::clone(&one.network.ways);
    let to = other.me;
    tokio::spawn(async move {
        while let Ok(mut stream) = calls.open(to).await {
            // The receiver hosts no member, so it closes each stream.
            drop(stream.write_all(&[0; 8192]).await);
            drop(stream.flush().await);
        }
    });
    tokio::join!(one.wait_for_event(heartbeat), other.wait_for_event(heartbeat));
}

#[tokio::test]
async fn quic_dials_use_the_listening_endpoint() {
    let (one, other) = Box::pin(pair(Libp2pConfig::new(QUIC).unwrap())).await;
    let source = other.network.connections.values().next().map(|it| &it.addr);
    assert_eq!(source, one.network.swarm.listeners().next());
}

#[tokio::test]
async fn joining_member_receives_compressed_records() {
    let (one, owner) = join(loopback(), "one").await;
    let key = Key::new("r/a");
    let value = Some(Bytes::from(vec![7; 200_000]));
    let update = OwnedUpdate { key: key.clone(), value: value.clone() };
    owner.presence.publish(vec![update]).await.unwrap();
    let (two, reader) =
        join(loopback().bootstrap(&one.endpoints()[0].addresses).unwrap(), "two").await;
    assert_eq!(reader.presence.owned(&owner.me, &[key]).await.unwrap(), [value]);
    assert!(traffic(&two).bytes_received < 50_000, "{:?}", traffic(&two));
}
