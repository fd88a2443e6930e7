//! Members that keep crashing (R11).

use super::*;
use crate::node::wire::{FailuresRecord, to_json};

/// Lets one process of each named member crash while it starts a child that `a` does not own.
fn after_crashes_of(names: &[&str]) -> (TestNode, String) {
    let mut solo = TestNode::new();
    let child = TestNode::child_of("b");
    solo.join("b");
    solo.start(spec(&child)).unwrap();
    let version = solo.node.inspect().record(&id(&child)).unwrap().0.version;
    for (n, name) in names.iter().enumerate() {
        let mut member = info(name, MemberStatus::Active);
        member.id.boot = boot(&n.to_string());
        solo.event(membership::Event::MemberUp(member.clone()));
        let key = OwnedKey::Report(id(&child)).to_key();
        let update = OwnedUpdate { key, value: Some(report(version, ReportPhase::Starting)) };
        solo.event(membership::Event::Owned(member.id.clone(), vec![update]));
        solo.event(membership::Event::MemberDown(member.id, DownReason::Failed));
    }
    solo.down("b", DownReason::Left);
    (solo, child)
}

/// Creates a node to which `b` reports that these processes crashed under the node's name.
fn restarted_after(processes: &[&str]) -> TestNode {
    let mut solo = TestNode::new();
    solo.join("b");
    let crash_loops = [(member_id("a").name, processes.iter().copied().map(boot).collect())].into();
    let record = FailuresRecord { crash_loops, ..FailuresRecord::default() };
    solo.owned("b", &OwnedKey::Failures, Some(to_json(&record).unwrap()));
    solo
}

fn is_cordoned(solo: &TestNode) -> bool {
    solo.node.inspect().members()[0].cordoned
}

#[test]
fn crashes_of_one_member_do_not_quarantine_a_child() {
    let (mut solo, child) = after_crashes_of(&["c", "c", "c"]);
    assert_eq!(solo.status(&child), Some(Status::Starting));
    solo.ready(&child);
    solo.advance(Duration::from_secs(2));
    assert!(!solo.node.children.get(&id(&child)).unwrap().detail().crashes.has_starts());
}

#[test]
fn crashes_of_different_members_quarantine_a_child() {
    let (solo, child) = after_crashes_of(&["c", "c", "d"]);
    assert!(matches!(solo.status(&child), Some(Status::Quarantined { .. })));
}

#[test]
fn each_further_crash_multiplies_a_short_quarantine_by_four() {
    for (crashes, limit) in [(3, 4), (4, 16), (5, 64)] {
        let (mut solo, child) = after_crashes_of(&["c", "c", "d", "c", "d"][..crashes]);
        solo.advance(Duration::from_secs(limit / 2));
        assert!(matches!(solo.status(&child), Some(Status::Quarantined { .. })));
        solo.advance(Duration::from_secs(limit / 2));
        assert_eq!(solo.status(&child), Some(Status::Starting));
    }
}

#[test]
fn crash_loop_is_published_until_it_expires_or_the_member_leaves() {
    let is_published = |solo: &TestNode| solo.published[&OwnedKey::Failures.to_key()].is_some();
    for leaves in [false, true] {
        let (mut solo, _) = after_crashes_of(&["c", "c"]);
        assert!(is_published(&solo));
        if leaves {
            solo.join("c");
            solo.down("c", DownReason::Left);
        } else {
            solo.advance(Duration::from_secs(610));
        }
        assert!(!is_published(&solo));
    }
}

#[test]
fn member_receives_no_children_during_its_probation() {
    let mut solo = restarted_after(&["1", "2", "3"]);
    let child = TestNode::child_of("a");
    solo.start(spec(&child)).unwrap();
    solo.advance(Duration::from_secs(19));
    let explained = solo.node.inspect().explain(&id(&child)).unwrap();
    assert_eq!(explained.on_probation, [member_id("a").name]);
    assert!(solo.started.is_empty());
    solo.advance(Duration::from_secs(2));
    assert_eq!(solo.started.len(), 1);
}

#[test]
fn false_failure_of_the_running_process_is_not_a_crash() {
    assert!(!is_cordoned(&restarted_after(&["1", "a"])));
}

#[test]
fn probation_ends_on_request_or_if_no_other_member_is_available() {
    let mut asked = restarted_after(&["1", "2"]);
    let mut alone = restarted_after(&["1", "2"]);
    assert!(is_cordoned(&asked));
    asked.request(Request::Uncordon(member_id("a").name));
    alone.down("b", DownReason::Failed);
    assert!(!is_cordoned(&asked) && !is_cordoned(&alone));
}

#[test]
fn requested_cordon_outlasts_a_probation() {
    let mut solo = restarted_after(&["1", "2"]);
    solo.request(Request::Cordon(member_id("a").name));
    solo.advance(Duration::from_secs(10));
    assert!(is_cordoned(&solo));
}
