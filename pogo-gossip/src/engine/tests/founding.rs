//! Tests that no timeout founds a cluster (R12), and that two clusters with state stay apart (R42).

use std::{assert_matches, num::NonZeroU32, ops::Range, time::Duration};

use pogo_core::{
    membership::{MembershipError, PutOutcome, Role},
    node::{Answer, is_quorum_state},
    record::Key,
};

use super::{
    net::{Net, put, record, scope},
    voters::{engine, health},
};
use crate::{
    engine::DiskId,
    shared_records::{ScopedKey, SharedStore},
};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
/// The first checkpoint of a quorum child.
const QUORUM_STATE: &str =
    "\x01\x01k\x01\x00\x017\x01\x00\x00\x01\x01\x00\x01\x01\x01\x01\x01\x00\x00";

/// Starts a member with an empty data directory that wants to vote.
fn boot(net: &mut Net, host: usize, seeds: Range<usize>, quorum: u32) {
    net.hosts[host].seeds = seeds.collect();
    net.start(host);
    engine(net, host).bring_back(SharedStore::default());

    let disk = DiskId { number: net.now.as_nanos() + host as u64, is_inherited: false };
    engine(net, host).use_voter_list(NonZeroU32::new(quorum).unwrap(), disk);
    net.join(host, &format!("m{host}"));
}

fn store_state(net: &mut Net, host: usize) {
    let key = format!("state/of-{host}");
    assert!(is_quorum_state(&Key::new(key.as_str()), &record(1, QUORUM_STATE)));
    net.ask(host, put(&key, record(1, QUORUM_STATE)));
}

fn has_state_of(net: &mut Net, host: usize, writer: usize) -> bool {
    let key = ScopedKey { scope: scope(), key: Key::new(format!("state/of-{writer}")) };
    engine(net, host).record(&key).is_some()
}

fn has_joined(net: &Net, host: usize) -> bool {
    !net.hosts[host].joined.is_empty()
}

#[test]
fn new_machines_that_reach_only_each_other_wait_for_the_cluster() {
    let mut net = Net::new(6);
    (0..3).for_each(|host| boot(&mut net, host, 0..3, 2));
    net.run(SECOND);
    store_state(&mut net, 0);

    net.cut(&[0, 1, 2], &[3, 4, 5]);
    (3..6).for_each(|host| boot(&mut net, host, 0..6, 2));
    net.run(10 * MINUTE);
    for host in 3..6 {
        assert!(!has_joined(&net, host));
        assert!(engine(&mut net, host).is_join_progressing(), "the join must not time out");
    }

    net.heal();
    net.run(5 * SECOND);
    for host in 3..6 {
        assert_eq!(net.sees(host).len(), 6);
        assert!(has_state_of(&mut net, host, 0));
    }
}

#[test]
fn cluster_is_founded_soon_after_the_last_seed_has_started() {
    let mut net = Net::new(3);
    (0..2).for_each(|host| boot(&mut net, host, 0..3, 2));
    net.run(MINUTE);
    assert!(!has_joined(&net, 0) && !has_joined(&net, 1));

    boot(&mut net, 2, 0..3, 2);
    net.run(SECOND);
    assert_eq!(health(&net, 0).usable, 3);
}

#[test]
fn two_of_three_voters_found_a_list_only_with_the_waiver() {
    for accepts_loss in [false, true] {
        let mut net = Net::new(2);
        for host in 0..2 {
            net.hosts[host].accepts_loss = accepts_loss;
            boot(&mut net, host, 0..2, 2);
        }

        net.run(MINUTE);
        assert_eq!(health(&net, 0).has_list, accepts_loss);
    }
}

#[test]
fn seed_that_vanishes_before_its_records_are_read_must_answer_again() {
    let mut net = Net::new(2);
    net.join(0, "m0");
    net.ask(0, put("spec/a", record(1, "v")));

    net.join(1, "m1");
    let until = net.now + SECOND;
    while engine(&mut net, 1).peers().count() == 0 {
        assert!(net.step(until));
    }
    net.cut(&[0], &[1]);
    net.run(MINUTE);
    assert!(!has_joined(&net, 1));

    net.heal();
    net.run(10 * SECOND);
    assert_eq!(net.sees(1).len(), 2);
}

#[test]
fn stale_seed_delays_no_member_of_an_existing_cluster() {
    let mut net = Net::new(22);
    net.join(0, "m0");

    for host in 1..=20 {
        net.hosts[host].seeds = vec![0, 21];
        net.join(host, &format!("m{host}"));
        net.run(SECOND / 10);
        assert!(has_joined(&net, host));
    }
}

#[test]
fn thirty_members_that_start_at_once_found_one_cluster() {
    for round in 0..pogo_test_support::by_depth(2, 20) {
        let mut net = Net::new(30);
        for step in 0..30 {
            boot(&mut net, (step * 7 + round) % 30, 0..3, 2);
            net.run(Duration::from_micros(50 * round as u64));
        }
        net.run(SECOND);
        store_state(&mut net, round);
        net.run(2 * SECOND);

        for host in 0..30 {
            assert_eq!((net.sees(host).len(), health(&net, host).usable), (30, 3), "round {round}");
            assert!(has_state_of(&mut net, host, round));
        }
    }
}

#[test]
fn non_voter_without_a_disk_founds_no_cluster_and_acknowledges_no_write_alone() {
    let mut net = Net::new(2);
    net.hosts[0].metadata.set_role(Role::NonVoter);
    net.join(0, "m0");
    net.run(MINUTE);
    assert!(!has_joined(&net, 0));

    net.join(1, "m1");
    net.run(SECOND);
    let write = |net: &mut Net| net.ask(0, put("spec/a", record(1, "v"))).1;
    assert_matches!(write(&mut net), Answer::Put(outcomes) if outcomes == [PutOutcome::Applied]);

    net.kill(1);
    net.run(5 * SECOND);
    assert_matches!(write(&mut net), Answer::Failed(MembershipError::Ambiguous { .. }));
}

/// The voter of the older cluster.
const OLD: usize = 0;
const NEW: usize = 1;
/// A machine without records.
const EMPTY: usize = 2;

/// Returns two clusters of one voter each. Those of `writers` have a state, and the newer one is about to find the older.
fn two_clusters(writers: &[usize], accepts_loss: bool) -> Net {
    let mut net = Net::new(3);
    for host in [OLD, NEW] {
        net.hosts[host].accepts_loss = accepts_loss;
        boot(&mut net, host, host..host + 1, 1);
        net.run(SECOND);
    }
    for writer in writers {
        store_state(&mut net, *writer);
    }

    net.hosts[NEW].seeds = vec![OLD];
    net
}

#[test]
fn clusters_with_state_stay_apart() {
    let mut net = two_clusters(&[OLD, NEW], false);
    net.dials.clear();
    net.run(MINUTE);

    assert!(net.dials.iter().any(|(_, from, to)| (*from, *to) == (NEW, OLD)));
    assert!(net.dials.len() < 200, "{} dials", net.dials.len());
    for (host, other) in [(OLD, NEW), (NEW, OLD)] {
        assert_eq!((net.sees(host).len(), health(&net, host).usable), (1, 1));
        assert!(!has_state_of(&mut net, host, other));
    }
}

#[test]
fn member_with_a_seed_in_each_cluster_joins_only_one() {
    for first in [OLD, NEW] {
        let other = 1 - first;
        let mut net = two_clusters(&[OLD, NEW], false);
        net.cut(&[EMPTY], &[other]);
        boot(&mut net, EMPTY, 0..2, 1);
        net.run(SECOND);
        net.heal();
        net.run(MINUTE);

        assert_eq!((net.sees(first).len(), net.sees(other).len()), (2, 1));
        for (host, writer) in [(first, other), (EMPTY, other), (other, first)] {
            assert!(!has_state_of(&mut net, host, writer));
        }
    }
}

#[test]
fn cluster_without_state_is_absorbed_and_the_waiver_allows_any_merge() {
    for (writers, accepts_loss) in [(&[OLD][..], false), (&[OLD, NEW], true)] {
        let mut net = two_clusters(writers, accepts_loss);
        net.run(MINUTE);

        assert_eq!(net.sees(NEW).len(), 2);
        assert!(has_state_of(&mut net, NEW, OLD));
    }
}
