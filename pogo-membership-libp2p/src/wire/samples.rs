//! Sample messages for tests and fuzz seeds.

use libp2p::{Multiaddr, identity::Keypair};
use pogo_core::{
    id::{BootId, Scope},
    record::{Key as RecordKey, Record, Stage, Stamp, Version},
    time::WallTime,
};
use pogo_gossip::{
    message::{Hello, Message},
    owned_records::{Delta, OwnedKey, OwnedStore, Progress},
    peer::{Life, Update},
    shared_records::{ScopedKey, SyncMessage},
    swim::{Body, Packet},
};

use super::{address_record::AddressRecord, signature::RecordSigner};
use crate::identity::Identity;

/// Returns the deterministic key pair of test peer `number`.
pub(crate) fn keypair(number: u8) -> Keypair {
    Keypair::ed25519_from_bytes([number; 32]).unwrap()
}

pub(crate) fn peer(number: u8) -> Identity {
    Identity::of(&keypair(number)).unwrap()
}

pub(crate) fn speaker() -> Identity {
    peer(1)
}

pub(crate) fn address_record() -> AddressRecord {
    let addr: Multiaddr = "/ip4/10.0.0.1/tcp/7947".parse().unwrap();
    AddressRecord::new(&keypair(2), peer(2), 1_700_000_000_000, &[addr]).unwrap()
}

pub(crate) fn packet(body: Body) -> Packet<Identity> {
    let update = |number: u8| Update {
        peer: peer(number).engine(9),
        addr: peer(number),
        refutation: 3,
        owned: 1 << 40,
        life: Life::Suspect,
    };
    Packet { from: speaker().engine(5), body, updates: (1..4).map(update).collect() }
}

/// Returns a delta signed by test peer `number`.
pub(crate) fn delta(number: u8) -> Delta {
    let me = peer(number);
    let signer = std::sync::Arc::new(RecordSigner { keypair: keypair(number), me });
    let owner = me.engine(1);
    let mut store = OwnedStore::new(owner).signed(Some(signer));
    let key = |text: &str| OwnedKey {
        scope: Scope::new("monitors").unwrap(),
        boot: BootId::from_random(1),
        key: Some(RecordKey::new(text)),
    };
    let value = || Some(bytes::Bytes::from_static(b"running"));
    store.publish(vec![(key("r/a"), value()), (key("r/b"), value())]);
    store.publish(vec![(key("r/a"), None), (key("r/c"), value())]);
    store.delta_since(owner, 1).remove(0)
}

pub(crate) fn messages() -> Vec<Message<Identity>> {
    let scope = Scope::new("monitors").unwrap();
    let key = ScopedKey { scope, key: RecordKey::new("spec/service_monitor/10.0.0.1") };
    let value = b"{\"kind\":\"idle\"}".to_vec();
    let version = Version::of(1_700_000_000_000, BootId::from_random(9), Some(&value));
    let record = Record { stamp: Stamp { version, stage: Stage::Live }, value: Some(value.into()) };
    let swim = packet(Body::Gossip);
    vec![
        Message::Hello(Hello {
            peer: swim.from,
            addr: speaker(),
            wall: WallTime::from_millis(1_700_000_000_000),
            peers: swim.updates.clone(),
        }),
        Message::Swim(swim),
        Message::Progress { of: vec![Progress { owner: peer(2).engine(1), at: 7 }], others: true },
        Message::Owned(delta(1)),
        Message::InStep,
        Message::Put { batch: 7, records: vec![(key.clone(), record)], more: true },
        Message::Sync(SyncMessage::Pull(Some(key.clone()))),
        Message::Get { question: 1, keys: vec![key] },
    ]
}
