//! Tests pairs of replicas whose messages can be lost, duplicated or delayed.

mod anti_entropy;
mod deletion;
mod deletion_markers;
mod invalid_input;
mod merging;
mod message_loss;
mod snapshots;

use std::collections::VecDeque;

use bytes::Bytes;
use pogo_core::{
    id::{BootId, Scope},
    record::{Key, Record, Stage, Stamp, Version},
};

use super::{Merged, ScopedKey, SharedStore, Step, SyncMessage};
use crate::peer::PeerId;

fn key(text: impl Into<String>) -> ScopedKey {
    ScopedKey { scope: Scope::new("default").unwrap(), key: Key::new(text.into()) }
}

/// Returns a record written by `author` at time `hlc`. `None` makes a tombstone.
fn record(hlc: u64, author: u128, value: Option<&str>) -> Record {
    let value = value.map(|it| Bytes::copy_from_slice(it.as_bytes()));
    let author = BootId::from_random(u128::MAX / 3 + author);
    let version = Version::of(hlc, author, value.as_deref());
    Record { stamp: Stamp { version, stage: Stage::Live }, value }
}

/// A store with the records `spec/0` to `spec/<count - 1>`, all of 100 bytes.
fn filled(count: usize) -> SharedStore {
    let mut store = SharedStore::default();
    let value = "x".repeat(100);
    for n in 0..count {
        store.merge(key(format!("spec/{n}")), record(1000, 1, Some(&value)));
    }
    store
}

/// Two replicas and the messages in flight between them.
#[derive(Default)]
struct Pair {
    stores: [SharedStore; 2],
    /// In-flight messages with their receiving side.
    in_flight: VecDeque<(usize, SyncMessage)>,
    messages: usize,
    /// Bytes sent for tree comparison, and bytes sent for records.
    walked: usize,
    moved: usize,
    finished: [bool; 2],
    gone: [Vec<ScopedKey>; 2],
}

impl Pair {
    fn of(a: SharedStore, b: SharedStore) -> Self {
        Self { stores: [a, b], ..Self::default() }
    }

    fn peer(side: usize) -> PeerId {
        PeerId::from_random(side as u128 + 1)
    }

    fn begin(&mut self, side: usize) {
        self.finished = [false; 2];
        let root = self.stores[side].compare();
        self.send(1 - side, &root);
    }

    fn send(&mut self, to: usize, message: &SyncMessage) {
        let bytes = postcard::to_vec(message).unwrap();
        let moves = matches!(message, SyncMessage::Records { .. } | SyncMessage::Page { .. });
        *(if moves { &mut self.moved } else { &mut self.walked }) += bytes.len();
        self.messages += 1;
        self.in_flight.push_back((to, postcard::from_bytes(&bytes).unwrap()));
    }

    fn deliver(&mut self, to: usize, message: SyncMessage) {
        let Step { replies, applied, gone, finished } =
            self.stores[to].sync(Self::peer(1 - to), message);
        for (key, record) in applied {
            assert!(self.stores[to].get(&key).is_some_and(|it| it.stamp >= record.stamp));
        }
        self.gone[to].extend(gone);
        self.finished[to] |= finished;
        for reply in replies {
            self.send(1 - to, &reply);
        }
    }

    fn step(&mut self) -> bool {
        let Some((to, message)) = self.in_flight.pop_front() else { return false };
        self.deliver(to, message);
        true
    }

    /// Runs one complete anti-entropy round initiated by side 0.
    fn round(&mut self) {
        self.begin(0);
        while self.step() {}
    }

    fn is_equal(&self) -> bool {
        let [a, b] = &self.stores;
        check(a);
        check(b);
        assert_eq!(
            a.root() == b.root(),
            contents(a) == contents(b),
            "root hashes should match exactly if contents do"
        );
        a.root() == b.root()
    }

    /// Compares until the replicas are equal, at most `rounds` times.
    fn settle(&mut self, rounds: usize) {
        if (0..rounds).any(|_| {
            self.round();
            self.is_equal()
        }) {
            return;
        }
        panic!("still different after {rounds} rounds");
    }
}

fn contents(store: &SharedStore) -> Vec<(ScopedKey, Record)> {
    store.after(None).map(|(key, record)| (key, record.clone())).collect()
}

/// Asserts that the store's indexes are consistent with its records.
fn check(store: &SharedStore) {
    let mut again = SharedStore::default();
    for (key, record) in contents(store) {
        assert_eq!(again.merge(key, record), Merged::Applied);
    }
    assert_eq!((store.root(), store.len()), (again.root(), again.len()));
    for (key, _) in contents(store) {
        let leaf = super::merkle_tree::KeyHash::of(&key).leaf();
        assert_eq!(store.in_leaf(leaf), again.in_leaf(leaf));
        assert_eq!(store.tree().below(3, leaf >> 4), again.tree().below(3, leaf >> 4));
    }
}
