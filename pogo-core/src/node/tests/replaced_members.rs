//! Quorums after members are replaced or forgotten (R17).

use super::{
    lease_validity::{quorum, solo},
    *,
};
use crate::node::wire::{FailuresRecord, to_json};

/// Longer than the takeover wait.
const WAIT: Duration = Duration::from_secs(3);

/// Creates a node that saw `failed` fail and `live` join, with children that need a quorum of two.
fn cluster(leases: bool, failed: &[&str], live: &[&str]) -> TestNode {
    let mut solo = solo(leases);
    for name in failed {
        solo.join(name);
        solo.down(name, DownReason::Failed);
    }
    for name in live {
        solo.join(name);
        solo.publish_metadata(name);
    }
    for name in live {
        solo.agree(name);
    }
    for n in 0..20 {
        solo.start(quorum(&format!("c{n}"), 2)).unwrap();
    }
    solo
}

fn forget(solo: &mut TestNode, name: &str) -> Result<(), RequestError> {
    solo.request(Request::Forget(member_id(name).name));
    let Some((_, Reply::Member(result))) = solo.replies.pop() else { panic!("no reply") };
    result
}

fn publish(solo: &mut TestNode, by: &str, record: &FailuresRecord) {
    solo.owned(by, &OwnedKey::Failures, Some(to_json(record).unwrap()));
}

#[test]
fn replacement_recovers_once_no_member_sees_the_failed_one() {
    let mut solo = cluster(false, &["c"], &["b", "d"]);
    solo.sees("d", &["a", "b", "c", "d"]);
    solo.hear_for(WAIT, &["b", "d"]);
    assert!(solo.started.is_empty(), "c and d are a quorum");
    solo.agree("d");
    solo.hear_for(WAIT, &["b", "d"]);
    assert!(!solo.started.is_empty());
}

#[test]
fn replacement_waits_for_a_failed_member_that_it_never_saw() {
    let mut solo = cluster(false, &[], &["b", "d"]);
    let missing = [member_id("c").name].into();
    publish(&mut solo, "b", &FailuresRecord { missing, ..FailuresRecord::default() });
    solo.hear_for(Duration::from_secs(1), &["b", "d"]);
    assert!(solo.started.is_empty());
    solo.hear_for(WAIT, &["b", "d"]);
    assert!(!solo.started.is_empty());
    forget(&mut solo, "c").unwrap();
}

#[test]
fn failed_members_that_could_form_a_quorum_block_starts_until_forgotten() {
    let mut solo = cluster(false, &["b", "c"], &["d"]);
    solo.hear_for(WAIT, &["d"]);
    for n in 0..20 {
        assert!(solo.pending(&format!("c{n}")).unwrap().to_string().contains("pogo forget"));
    }
    let failed = solo.node.inspect().explain(&id("c0")).unwrap().failed_members;
    assert_eq!(failed, [member_id("b").name, member_id("c").name]);
    forget(&mut solo, "c").unwrap();
    assert!(solo.started.is_empty(), "the takeover wait still applies");
    solo.hear_for(WAIT, &["d"]);
    assert!(!solo.started.is_empty());
}

#[test]
fn failed_member_that_restarts_and_leaves_no_longer_counts() {
    let mut solo = cluster(false, &["b", "c"], &["d"]);
    let mut restarted = info("c", MemberStatus::Active);
    restarted.id.boot = boot("restarted");
    solo.event(membership::Event::MemberUp(restarted.clone()));
    solo.event(membership::Event::MemberDown(restarted.id, DownReason::Left));
    solo.hear_for(WAIT, &["d"]);
    assert!(!solo.started.is_empty());
}

#[test]
fn failed_members_do_not_count_on_a_linearizable_store() {
    let mut solo = cluster(true, &["b", "c"], &["d"]);
    for _ in 0..30 {
        solo.renew();
        solo.advance(WAIT / 30);
    }
    assert!(!solo.started.is_empty());
}

#[test]
fn forgotten_member_counts_only_after_it_is_uncordoned() {
    let mut solo = cluster(false, &["c"], &[]);
    forget(&mut solo, "c").unwrap();
    solo.join("c");
    solo.hear_for(WAIT, &["c"]);
    assert!(solo.started.is_empty());
    solo.request(Request::Uncordon(member_id("c").name));
    solo.hear_for(WAIT, &["c"]);
    assert!(!solo.started.is_empty());
}

#[test]
fn member_loses_its_quorum_when_a_peer_reports_it_as_forgotten() {
    let mut solo = cluster(false, &[], &["b"]);
    solo.hear_for(WAIT, &["b"]);
    let forgotten = [member_id("a").name].into();
    publish(&mut solo, "b", &FailuresRecord { forgotten, ..FailuresRecord::default() });
    assert!(!solo.started.is_empty());
    assert_eq!(solo.stopped.len(), solo.started.len());
}

#[test]
fn forget_needs_a_failed_member() {
    let mut solo = cluster(false, &["c"], &["b"]);
    solo.puts.clear();
    for live in ["a", "b"] {
        assert!(matches!(forget(&mut solo, live), Err(RequestError::MemberIsLive { .. })));
    }
    assert!(matches!(forget(&mut solo, "x"), Err(RequestError::UnknownFailedMember { .. })));
    assert!(solo.puts.is_empty());
    forget(&mut solo, "c").unwrap();
    forget(&mut solo, "c").expect("the request is idempotent");
}
