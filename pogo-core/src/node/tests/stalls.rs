//! Members that keep stalling (R8, R11).

use super::*;
use crate::node::wire::{FailuresRecord, to_json};

/// Returns a node with the peer `b`. It runs a child for which `owner` has the higher score.
fn running_child_of(owner: &str) -> (TestNode, String) {
    let mut solo = TestNode::new();
    let child = TestNode::child_of(owner);
    solo.running(&child);
    solo.join("b");
    (solo, child)
}

fn stall(solo: &mut TestNode, millis: u64) {
    solo.now.mono = solo.now.mono + Duration::from_millis(millis);
    solo.input(Input::Timeout);
}

fn publish(solo: &mut TestNode, record: &FailuresRecord) {
    solo.owned("b", &OwnedKey::Failures, Some(to_json(record).unwrap()));
}

fn report_evictions(solo: &mut TestNode, count: usize) {
    let evictions = [(member_id("a").name, count)].into();
    publish(solo, &FailuresRecord { evictions, ..FailuresRecord::default() });
}

fn is_on_probation(solo: &TestNode) -> bool {
    solo.node.own_failures().is_some_and(|it| it.probation)
}

fn after_two_stalls() -> (TestNode, String) {
    let (mut solo, child) = running_child_of("a");
    stall(&mut solo, 7_000);
    stall(&mut solo, 7_000);
    assert!(!is_on_probation(&solo), "no peer has reported an eviction");
    report_evictions(&mut solo, 2);
    assert!(is_on_probation(&solo));
    (solo, child)
}

#[test]
fn peer_publishes_repeated_evictions_but_no_crashes() {
    let (mut solo, _) = running_child_of("a");
    for _ in 0..2 {
        assert_eq!(solo.node.own_failures(), None);
        solo.down("b", DownReason::Failed);
        solo.join("b");
    }
    let evictions = [(member_id("b").name, 2)].into();
    let expected = FailuresRecord { evictions, ..FailuresRecord::default() };
    assert_eq!(solo.node.own_failures(), Some(&expected));
}

#[test]
fn evictions_count_only_as_often_as_the_member_has_stalled() {
    let (mut solo, _) = running_child_of("a");
    report_evictions(&mut solo, 9);
    for _ in 0..2 {
        solo.advance(Duration::from_secs(1));
        assert!(!is_on_probation(&solo));
        // This is much shorter than the interval of the periodic sweep.
        stall(&mut solo, 600);
    }
    assert!(is_on_probation(&solo));
}

#[test]
fn time_in_a_stall_does_not_count_towards_the_probation() {
    let (mut solo, _) = after_two_stalls();
    stall(&mut solo, 60_000);
    assert!(is_on_probation(&solo));
    report_evictions(&mut solo, 3);
    solo.advance(Duration::from_secs(19));
    assert!(is_on_probation(&solo));
    solo.advance(Duration::from_secs(1));
    assert!(!is_on_probation(&solo));
}

#[test]
fn operator_ends_the_probation_until_the_next_stall() {
    let (mut solo, _) = after_two_stalls();
    solo.request(Request::Uncordon(member_id("a").name));
    solo.advance(Duration::from_secs(1));
    assert!(!is_on_probation(&solo));
    stall(&mut solo, 7_000);
    assert!(is_on_probation(&solo));
}

#[test]
fn stalling_member_yields_only_after_its_peers_know_of_the_probation() {
    let (mut solo, child) = after_two_stalls();
    solo.report("b", &child, ReportPhase::Running);
    assert!(solo.stopped.is_empty());
    solo.agree("b");
    assert_eq!(solo.stopped.len(), 1);
}

#[test]
fn healthy_member_does_not_yield_to_a_stalling_one() {
    let (mut solo, child) = running_child_of("b");
    let stalling = FailuresRecord { probation: true, stalling: true, ..FailuresRecord::default() };
    publish(&mut solo, &stalling);
    solo.report("b", &child, ReportPhase::Running);
    assert!(solo.stopped.is_empty());
    publish(&mut solo, &FailuresRecord::default());
    assert_eq!(solo.stopped.len(), 1);
}
