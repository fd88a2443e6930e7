//! Deleted records stay deleted, and new records are never mistaken for deleted ones (R19).

use pogo_core::time::WallTime;

use super::*;

const HOUR: u64 = 60 * 60 * 1000;
const DAY: u64 = 24 * HOUR;

fn at(millis: u64) -> WallTime {
    WallTime::from_millis(millis)
}

fn delete(store: &mut SharedStore, text: &str, hlc: u64) {
    store.merge(key(text), record(hlc, 9, None));
}

/// Returns two synchronized replicas that hold `spec/0` to `spec/9`.
fn in_sync() -> Pair {
    let mut pair = Pair::of(filled(10), filled(10));
    pair.round();
    assert_eq!(pair.finished, [true, true]);
    pair
}

#[test]
fn delete_during_a_partition_stays_deleted() {
    let mut pair = in_sync();
    delete(&mut pair.stores[0], "spec/3", 2000);
    pair.settle(1);
    assert_eq!(pair.stores[1].get(&key("spec/3")).unwrap().value, None);
}

#[test]
fn tombstone_is_kept_until_it_is_old_and_on_every_peer() {
    let others = [Pair::peer(1)];
    let mut pair = in_sync();
    delete(&mut pair.stores[0], "spec/3", 2000);
    assert!(
        pair.stores[0].collect(at(2000 + 2 * DAY), &others).is_empty(),
        "the peer lacks the tombstone"
    );
    pair.settle(1);
    let now = at(2000 + 2 * DAY);
    assert!(
        pair.stores[0].collect(now, &others).is_empty(),
        "the peer has not confirmed the tombstone"
    );
    pair.round();
    assert!(
        pair.stores[0].collect(at(2000 + DAY), &others).is_empty(),
        "the tombstone is too recent"
    );
    let third = [Pair::peer(1), PeerId::from_random(77)];
    assert!(pair.stores[0].collect(now, &third).is_empty(), "a third peer may lack the tombstone");
    assert_eq!(pair.stores[0].collect(now, &others), [key("spec/3")]);
    assert_eq!(pair.stores[0].get(&key("spec/3")), None);
    // The second replica has not collected yet, and drops the tombstone through anti-entropy.
    pair.settle(1);
    assert_eq!(pair.gone[1], [key("spec/3")]);
    assert_eq!(pair.stores.each_ref().map(SharedStore::len), [9, 9]);
}

#[test]
fn tombstone_is_collected_unconditionally_after_a_week() {
    let mut store = filled(3);
    delete(&mut store, "spec/1", 2000);
    let peers = [Pair::peer(1)];
    assert!(store.collect(at(2000 + 7 * DAY), &peers).is_empty());
    assert_eq!(store.collect(at(2001 + 7 * DAY), &peers), [key("spec/1")]);
    check(&store);
}

#[test]
fn recreated_record_is_not_collected() {
    let mut store = filled(3);
    delete(&mut store, "spec/1", 2000);
    store.merge(key("spec/1"), record(3000, 1, Some("again")));
    assert!(store.collect(at(30 * DAY), &[]).is_empty());
    check(&store);
}

/// Whichever side initiates, the returning replica resurrects nothing and keeps its own writes
/// (R19).
#[test]
fn member_offline_past_tombstone_collection_resurrects_and_loses_nothing() {
    for (first, second) in [(0, 1), (1, 0)] {
        let mut pair = in_sync();
        let [here, away] = &mut pair.stores;
        delete(here, "spec/3", 2000);
        delete(here, "spec/4", 2000);
        here.merge(key("here"), record(3000, 1, Some("accepted here")));
        away.merge(key("away"), record(3000, 2, Some("accepted there")));
        away.merge(key("spec/4"), record(3000, 2, Some("started anew there")));
        away.merge(key("spec/5"), record(3000, 2, Some("changed there")));
        assert_eq!(here.collect(at(8 * DAY), &[Pair::peer(1)]), [key("spec/3"), key("spec/4")]);
        assert!(away.collect(at(8 * DAY), &[Pair::peer(0)]).is_empty());
        for side in [first, second] {
            pair.begin(side);
            while pair.step() {}
        }
        assert!(pair.is_equal());
        for store in &pair.stores {
            assert_eq!(store.get(&key("spec/3")), None);
            for (text, by) in [("here", 1), ("away", 2), ("spec/4", 2), ("spec/5", 2)] {
                let author = store.get(&key(text)).unwrap().stamp.version.author;
                assert_eq!(author.bits(), u128::MAX / 3 + by, "{text}");
            }
        }
        assert_eq!(pair.gone, [vec![], vec![key("spec/3")]]);
    }
}

/// The listing predates the record, but arrives after the replicas were found equal.
#[test]
fn delayed_listing_does_not_delete_newer_records() {
    let mut pair = in_sync();
    pair.stores[0].merge(key("new"), record(2000, 1, Some("v")));
    pair.begin(0);
    while !matches!(pair.in_flight.front(), Some((0, SyncMessage::Leaves { .. }))) {
        assert!(pair.step());
    }
    let (_, late) = pair.in_flight.pop_front().unwrap();
    pair.stores[1].merge(key("new"), record(2000, 1, Some("v")));
    pair.round();
    assert!(pair.finished[0] && pair.is_equal());
    pair.deliver(0, late);
    assert!(pair.gone[0].is_empty() && pair.stores[0].get(&key("new")).is_some());
    while pair.step() {}
    assert!(pair.is_equal());
}

/// A delayed `Same` must not count as confirmation of a tombstone written after the round began.
#[test]
fn delayed_same_reply_does_not_confirm_later_writes() {
    let mut pair = Pair::of(filled(10), filled(10));
    pair.begin(0);
    pair.step();
    delete(&mut pair.stores[0], "spec/3", 2000);
    pair.step();
    assert!(pair.finished[0]);
    assert!(pair.stores[0].collect(at(2 * DAY), &[Pair::peer(1)]).is_empty());
}

#[test]
fn forgotten_peer_does_not_block_tombstone_collection() {
    let mut pair = in_sync();
    pair.stores[0].forget(Pair::peer(1));
    delete(&mut pair.stores[0], "spec/3", 2000);
    assert_eq!(pair.stores[0].collect(at(2 * DAY), &[]), [key("spec/3")]);
}

#[test]
fn permanent_tombstone_is_never_collected() {
    let mut store = filled(3);
    delete(&mut store, "spec/1", 2000);
    let mut permanent = record(2000, 9, None);
    permanent.stamp.stage = Stage::Done;
    for text in ["spec/0", "spec/1", "spec/new"] {
        store.merge(key(text), permanent.clone());
    }
    assert!(store.collect(at(30 * DAY), &[]).is_empty());
}
