//! Tests relay reservations and their warnings.

use std::mem::discriminant;

use super::{Rogue, loopback};
use crate::{
    address::is_relayed,
    node::{Node, relay_warnings::RelayError, relays::Relays},
    wire::{address_record::AddressRecord, samples},
};

async fn assert_warns(client: &mut Rogue, relays: &[&str], expected: &RelayError) {
    client.network.relays = Relays::new(relays.iter().map(|it| it.parse().unwrap()).collect());
    client.network.begin_relays();
    let logged = |node: &Node| -> Vec<_> {
        node.relays.all.iter().flat_map(|it| it.warnings.logged.clone()).collect()
    };
    client.run_until(|node| !logged(node).is_empty()).await;
    assert_eq!(logged(&client.network), [discriminant(expected)], "{expected}");
}

#[tokio::test]
async fn each_misconfiguration_gets_its_own_warning() {
    let relay = Rogue::open(loopback().serve_as_relay()).await.detach();
    let plain = Rogue::open(loopback()).await.detach();
    let mut client = Rogue::open(loopback()).await;
    let own = client.network.swarm.listeners().next().unwrap().to_string();
    for _ in 0..2 {
        assert_warns(&mut client, &[&plain], &RelayError::NotServing).await;
    }
    assert_eq!(client.network.connections.len(), 1, "a retry reuses the connection");
    assert_warns(&mut client, &[&own], &RelayError::OwnAddress).await;
    let wrong_id = format!("{relay}/p2p/{}", samples::peer(1).node());
    assert_warns(&mut client, &[&wrong_id], &RelayError::Rejected(String::new())).await;
    assert_warns(&mut client, &[&relay, &relay], &RelayError::Duplicate).await;
}

#[tokio::test]
async fn relay_address_is_advertised_although_both_hosts_have_many_addresses() {
    let with_many_addresses = || {
        let mut config = loopback();
        config.advertise =
            (1..50).map(|n| format!("/ip4/127.0.1.{n}/tcp/1").parse().unwrap()).collect();
        config
    };
    let relay = Rogue::open(with_many_addresses().serve_as_relay()).await.detach();
    let mut client = Rogue::open(with_many_addresses().relays([&relay]).unwrap()).await;
    client.run_until(|node| node.places.published.borrow().iter().any(is_relayed)).await;
    let node = &client.network;
    let record =
        AddressRecord::new(node.keypair(), node.me, 1, &node.places.published.borrow()).unwrap();
    assert!(record.addresses().any(|it| is_relayed(&it) && it.to_string().starts_with(&relay)));
    assert!(node.relays.all[0].warnings.logged.is_empty());
}
