//! Tests restoring persisted records, for various downtimes and restart orders.

use std::{num::NonZeroU32, time::Duration};

use pogo_core::{
    membership::{Event, PutOutcome},
    node::{Answer, MembershipRequest},
    record::{Key, Record, Stage, Stamp, Version},
};

use super::net::{Net, boot, put, record, scope};
use crate::shared_records::{Change, ScopedKey, SharedStore};

const SECOND: Duration = Duration::from_secs(1);
const WEEK: Duration = Duration::from_hours(7 * 24);
/// Initial wall clock time of the test network, in Unix milliseconds.
const BEGAN: u64 = 1_700_000_000_000;

/// Returns the records that `host` would have persisted.
fn disk(net: &Net, host: usize) -> SharedStore {
    let engine = net.hosts[host].engine.as_ref().expect("engine should be running");
    let mut store = SharedStore::default();
    let records = engine.page(None).records.into_iter();
    let records = records.map(|(key, it)| Change::Merged(key, it));
    store.repeat(engine.graves().into_iter().chain(records));
    store
}

/// Restarts `host` with the given seeds and persisted records.
fn start(net: &mut Net, host: usize, seeds: &[usize], records: SharedStore) {
    net.hosts[host].seeds = seeds.to_vec();
    net.start(host);
    net.hosts[host].engine.as_mut().expect("engine should be running").bring_back(records);
    net.join(host, &format!("m{host}"));
    net.run(SECOND * 3);
}

fn tombstone(hlc: u64) -> Record {
    let version = Version::of(hlc, boot(1), None);
    Record { stamp: Stamp { version, stage: Stage::Live }, value: None }
}

/// Returns `Some(true)` for a live record, `Some(false)` for a tombstone and `None` for neither.
fn has(net: &Net, host: usize, key: &str) -> Option<bool> {
    let key = ScopedKey { scope: scope(), key: Key::new(key) };
    let engine = net.hosts[host].engine.as_ref().expect("engine should be running");
    engine.record(&key).map(|it| it.value.is_some())
}

/// Kills host 2 and advances the others by three weeks, so that their tombstones are collected.
fn three_weeks_later() -> (Net, SharedStore) {
    let mut net = Net::formed(3);
    net.ask(2, put("kept", record(BEGAN + 1, "v")));
    net.ask(2, put("deleted", record(BEGAN + 1, "v")));
    let away = disk(&net, 2);
    net.kill(2);
    net.run(SECOND);
    net.ask(0, put("deleted", tombstone(BEGAN + 2)));
    net.ask(1, put("new", record(BEGAN + 3, "v")));
    net.run(SECOND);
    for host in &mut net.hosts {
        host.ahead = WEEK * 3;
    }
    net.run(SECOND * 700);
    for host in [0, 1] {
        assert_eq!(has(&net, host, "deleted"), None);
    }
    (net, away)
}

fn assert_revives_nothing(net: &Net) {
    for host in 0..3 {
        assert_ne!(has(net, host, "deleted"), Some(true), "host {host}");
        assert_eq!((has(net, host, "kept"), has(net, host, "new")), (Some(true), Some(true)));
    }
}

#[test]
fn member_offline_for_weeks_resurrects_no_records() {
    let (mut net, away) = three_weeks_later();
    let began = net.now;
    start(&mut net, 2, &[0, 1], away);
    assert_revives_nothing(&net);
    for host in [0, 1] {
        // A restored tombstone may replicate again, but the deleted value must not.
        for (_, event) in net.told(host, began) {
            let Event::Shared(records) = event else { continue };
            assert!(records.iter().all(|(_, it)| it.value.is_none()), "host {host}: {records:?}");
        }
    }
}

#[test]
fn returning_member_resurrects_no_records_after_a_rolling_restart() {
    let (mut net, away) = three_weeks_later();
    for (host, other) in [(0, 1), (1, 0)] {
        let records = disk(&net, host);
        net.kill(host);
        net.run(SECOND);
        start(&mut net, host, &[other], records);
    }
    start(&mut net, 2, &[0, 1], away);
    assert_revives_nothing(&net);
}

#[test]
fn restarted_member_sees_the_spec_on_its_disk_before_the_one_that_replaces_it() {
    let mut net = Net::formed(3);
    let versions = [record(BEGAN + 1, "old"), record(BEGAN + 2, "new")];
    let write = |net: &mut Net, version: &Record| {
        for key in ["spec/a", "other/a"] {
            net.ask(0, put(key, version.clone()));
        }
    };

    write(&mut net, &versions[0]);
    let away = disk(&net, 2);
    net.kill(2);
    net.run(SECOND);
    write(&mut net, &versions[1]);

    let began = net.now;
    start(&mut net, 2, &[0, 1], away);
    let seen = |key: &str| -> Vec<Record> {
        let batches = net.told(2, began).into_iter().filter_map(|(_, event)| {
            let Event::Shared(records) = event else { return None };
            Some(records.clone())
        });
        batches
            .flatten()
            .filter(|(seen, _)| seen.as_str() == key)
            .map(|(_, record)| record)
            .collect()
    };
    assert_eq!(seen("spec/a"), versions);
    assert_eq!(seen("other/a"), versions[1..]);
}

/// Kills host 0, writes more records, then kills the other hosts. Returns each host's stored
/// records.
fn stopped_one_by_one(began: u64) -> (Net, [SharedStore; 3]) {
    let mut net = Net::formed(3);
    net.ask(0, put("kept", record(began + 1, "v")));
    net.ask(0, put("deleted", record(began + 1, "v")));
    let first = disk(&net, 0);
    net.kill(0);
    net.run(SECOND);
    net.ask(1, put("deleted", tombstone(began + 2)));
    net.ask(2, put("new", record(began + 3, "v")));
    let disks = [first, disk(&net, 1), disk(&net, 2)];
    net.kill(1);
    net.kill(2);
    net.run(SECOND);
    (net, disks)
}

#[test]
fn member_with_the_oldest_data_may_restart_first() {
    for weeks in [0, 3] {
        let (mut net, [first, second, third]) = stopped_one_by_one(BEGAN);
        for host in &mut net.hosts {
            host.ahead = WEEK * weeks;
        }
        start(&mut net, 0, &[], first);
        start(&mut net, 1, &[0], second);
        start(&mut net, 2, &[0], third);
        assert_revives_nothing(&net);
    }
}

#[test]
fn member_without_data_may_restart_first() {
    let (mut net, [_, second, third]) = stopped_one_by_one(BEGAN);
    for host in &mut net.hosts {
        host.ahead = WEEK * 3;
    }
    start(&mut net, 0, &[], SharedStore::default());
    start(&mut net, 1, &[0], second);
    start(&mut net, 2, &[0], third);
    assert_revives_nothing(&net);
}

/// The records were written while the clocks were three weeks ahead.
#[test]
fn clocks_that_were_set_back_change_nothing() {
    let (mut net, disks) = stopped_one_by_one(BEGAN + 3 * 7 * 24 * 3_600_000);
    for (host, records) in disks.into_iter().enumerate() {
        start(&mut net, host, if host == 0 { &[] } else { &[0] }, records);
    }
    assert_revives_nothing(&net);
}

/// Writes accepted on either side of a partition survive a full restart.
#[test]
fn full_stop_during_a_partition_loses_no_records() {
    let mut net = Net::formed(3);
    net.cut(&[0], &[1, 2]);
    net.run(SECOND * 5);
    net.ask(0, put("here", record(BEGAN + 1, "v")));
    net.ask(1, put("there", record(BEGAN + 2, "v")));
    let disks = [0, 1, 2].map(|host| disk(&net, host));
    for host in 0..3 {
        net.kill(host);
    }
    net.heal();
    for host in &mut net.hosts {
        host.ahead = WEEK * 3;
    }
    net.run(SECOND * 5);
    for (host, records) in disks.into_iter().enumerate() {
        start(&mut net, host, if host == 0 { &[] } else { &[0] }, records);
    }
    for host in 0..3 {
        assert_eq!((has(&net, host, "here"), has(&net, host, "there")), (Some(true), Some(true)));
    }
}

/// The new member does not know of the deletion, because snapshots omit collected tombstones.
#[test]
fn joiner_with_a_slow_clock_can_recreate_a_record_deleted_long_ago() {
    let mut net = Net::new(3);
    for host in 0..2 {
        net.hosts[host].ahead = WEEK;
        net.join(host, &format!("m{host}"));
        net.run(SECOND);
    }
    let then = BEGAN + 7 * 24 * 3_600_000;
    net.ask(0, put("spec/x", record(then + 5_000, "v")));
    net.ask(0, put("spec/x", tombstone(then + 6_000)));
    net.run(SECOND);
    for host in &mut net.hosts[..2] {
        host.ahead = WEEK * 3;
    }
    net.run(SECOND * 1300);
    assert_eq!((has(&net, 0, "spec/x"), has(&net, 1, "spec/x")), (None, None));
    start(&mut net, 2, &[0, 1], SharedStore::default());
    let stamp = BEGAN + net.now.as_nanos() / 1_000_000;
    let (_, answer) = net.ask(2, put("spec/x", record(stamp, "again")));
    let Answer::Put(outcomes) = answer else { panic!("{answer:?}") };
    let [PutOutcome::Stale { current: Some(current) }] = &outcomes[..] else {
        panic!("{outcomes:?}")
    };
    assert_eq!((current.stamp.version.hlc, &current.value), (then + 6_000, &None));
    net.ask(2, put("spec/x", record(then + 6_001, "again")));
    net.run(SECOND * 5);
    assert_eq!([0, 1, 2].map(|host| has(&net, host, "spec/x")), [Some(true); 3]);
}

/// Returns the outcome of a write by host 0 of `hosts`, of which the first `failing` have a failing disk.
fn outcome(key: &str, (hosts, failing): (usize, usize), quorum: u32) -> PutOutcome {
    // A checkpoint of 0.2.0 with the kind `k`, the sequence number 1 and the state `7`.
    const CHECKPOINT: &str = "\x01\x01k\x01\x00\x017\x01";
    let mut net = Net::formed(hosts);
    for host in &mut net.hosts[..failing] {
        host.engine.as_mut().unwrap().set_disk_failing(true);
    }
    let request = match (put(key, record(BEGAN, CHECKPOINT)), NonZeroU32::new(quorum)) {
        (MembershipRequest::Put(puts), Some(size)) => MembershipRequest::PutToQuorum(puts, size),
        (request, _) => request,
    };
    let answer = net.ask(0, request).1;
    if let Answer::Failed(pogo_core::membership::MembershipError::Ambiguous { .. }) = answer {
        assert!(super::records(&net, 0).contains(&key.to_owned()), "the writer must know it");
        return PutOutcome::Ambiguous;
    }

    let Answer::Put(mut outcomes) = answer else { panic!("{answer:?}") };
    outcomes.remove(0)
}

#[test]
fn spec_or_checkpoint_needs_a_working_disk_or_a_quorum_of_them() {
    for (disks, quorum) in [((1, 1), 0), ((3, 3), 0), ((3, 2), 2)] {
        assert_eq!(outcome("state/a", disks, quorum), PutOutcome::Ambiguous, "{disks:?}");
        assert_eq!(outcome("spec/a", disks, quorum), PutOutcome::Ambiguous, "{disks:?}");
        assert_eq!(outcome("member/a", disks, quorum), PutOutcome::Applied, "{disks:?}");
    }
    for (disks, quorum) in [((1, 0), 0), ((3, 2), 0), ((3, 1), 2)] {
        assert_eq!(outcome("state/a", disks, quorum), PutOutcome::Applied, "{disks:?}");
        assert_eq!(outcome("spec/a", disks, quorum), PutOutcome::Applied, "{disks:?}");
    }
}
