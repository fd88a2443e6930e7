//! Tests the markers of collected tombstones (R19) and change log replay.

use pogo_core::time::WallTime;
use proptest::{collection::vec, prelude::*};

use super::*;
use crate::shared_records::Change;

const DAY: u64 = 24 * 60 * 60 * 1000;

/// Returns a replica in which `spec/3` was deleted and its tombstone collected.
fn without_trace() -> SharedStore {
    let mut store = filled(10);
    store.merge(key("spec/3"), record(2000, 9, None));
    assert_eq!(store.collect(WallTime::from_millis(3 * DAY), &[]), [key("spec/3")]);
    assert_eq!(store.get(&key("spec/3")), None);
    store
}

#[test]
fn restarted_peer_resurrects_and_loses_no_records() {
    for (first, second) in [(0, 1), (1, 0)] {
        let mut away = filled(10);
        away.merge(key("spec/10"), record(1500, 2, Some("accepted by nobody else")));
        let mut pair = Pair::of(without_trace(), away);
        for side in [first, second] {
            pair.begin(side);
            while pair.step() {}
        }
        pair.settle(1);
        for store in &mut pair.stores {
            assert!(store.get(&key("spec/3")).is_some_and(|it| it.value.is_none()));
            assert!(store.get(&key("spec/10")).is_some());
            assert_eq!(store.collect(WallTime::from_millis(3 * DAY), &[]), [key("spec/3")]);
            assert_eq!(store.len(), 10);
        }
    }
}

#[test]
fn sender_of_a_deleted_record_gets_the_tombstone() {
    let mut store = without_trace();
    let old = (key("spec/3"), record(1999, 1, Some("v")));
    let step = store.sync(Pair::peer(1), SyncMessage::Records { records: vec![old], last: false });
    let tombstone = (key("spec/3"), record(2000, 9, None));
    let wanted = SyncMessage::Records { records: vec![tombstone], last: false };
    assert!(step.applied.is_empty());
    assert_eq!(step.replies, [wanted]);
}

#[test]
fn record_newer_than_its_deletion_marker_is_applied() {
    let mut store = without_trace();
    assert_eq!(store.merge(key("spec/3"), record(2001, 1, Some("v"))), Merged::Applied);
    assert_eq!(store.graves(), []);
    check(&store);
}

#[derive(Debug, Clone)]
enum Op {
    Merge(usize, u64, bool),
    Collect,
    /// Append the next record to the snapshot.
    Page,
}

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        8 => (0..8_usize, 1..40_u64, any::<bool>()).prop_map(|(n, at, lives)| Op::Merge(n, at, lives)),
        2 => Just(Op::Collect),
        2 => Just(Op::Page),
    ]
}

proptest! {
    /// Replays both a complete change log and a snapshot interleaved with concurrent changes.
    #[test]
    fn change_log_replays_exactly(before in vec(op(), 0..40), after in vec(op(), 0..40)) {
        let mut store = SharedStore::default();
        store.note_changes(true);
        let mut whole: Vec<Change> = Vec::new();
        let mut copy: Option<Vec<Change>> = None;
        let mut last = None;
        let half = before.len();
        for (number, op) in before.into_iter().chain(after).enumerate() {
            if number == half {
                copy = Some(store.graves());
            }
            match op {
                Op::Merge(n, at, lives) => {
                    store.merge(key(format!("spec/{n}")), record(at, 1, lives.then_some("v")));
                }
                Op::Collect => drop(store.collect(WallTime::from_millis(30 * DAY), &[])),
                Op::Page => if let Some(copy) = &mut copy {
                    let next = store.after(last.as_ref()).next().map(|(key, it)| (key, it.clone()));
                    if let Some((key, record)) = next {
                        last = Some(key.clone());
                        copy.push(Change::Merged(key, record));
                    }
                },
            }
            let changes = store.take_changes();
            whole.extend(changes.clone());
            if let Some(copy) = &mut copy {
                copy.extend(changes);
            }
        }
        let mut copy = copy.unwrap_or_else(|| store.graves());
        copy.extend(store.after(last.as_ref()).map(|(key, it)| Change::Merged(key, it.clone())));
        for history in [whole.clone(), copy, [whole.clone(), whole].concat()] {
            let mut again = SharedStore::default();
            again.repeat(history);
            prop_assert_eq!(contents(&again), contents(&store));
            prop_assert_eq!(again.graves(), store.graves());
            check(&again);
        }
    }
}

#[test]
fn stale_copy_does_not_restart_a_collected_finished_child() {
    let version = Version::of(1, BootId::from_random(1), Some(b"job"));
    let job = |stage| Record { stamp: Stamp { version, stage }, value: Some("job".into()) };
    let mut store = SharedStore::default();
    let done = job(Stage::Done);
    let wall = WallTime::from_millis(2);
    store.merge(key("spec/job"), done.clone());
    assert!(
        !store.collect_record(&key("spec/job"), done.stamp, wall, 0),
        "a peer lacks the record"
    );
    assert!(store.collect_record(&key("spec/job"), done.stamp, wall, u64::MAX));
    assert_eq!(store.merge(key("spec/job"), job(Stage::Live)), Merged::Stale);
}
