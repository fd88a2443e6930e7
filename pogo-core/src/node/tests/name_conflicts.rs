//! Member name conflicts (R13), and the departure of the last member.

use super::*;
use crate::membership::{Durability, Health, MembershipError};

/// Creates a node that runs `x`, is evicted, and then finds its name taken.
fn displaced() -> TestNode {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.event(membership::Event::Evicted);
    assert!(solo.stopped.is_empty(), "the member may only have been slow (R15)");
    solo.input(Input::NameTaken);
    solo
}

fn join_again(solo: &mut TestNode) {
    let me = MemberId { incarnation: Incarnation::new(2), ..member_id("a") };
    solo.input(Input::Joined { me: me.clone(), capabilities: capabilities() });
    solo.event(membership::Event::Reset { rolled_back: false });
    let mine = MemberInfo { id: me, ..info("a", MemberStatus::Joining) };
    solo.event(membership::Event::MemberUp(mine));
    let records: Vec<_> = solo.store.clone().into_iter().collect();
    solo.event(membership::Event::Shared(records));
    solo.event(membership::Event::Synced);
}

#[test]
fn name_conflict_stops_children_until_the_name_is_free() {
    let mut solo = displaced();
    assert_eq!(solo.stopped, [(id("x"), solo.run_of("x"), StopReason::Superseded)]);
    assert_eq!(solo.shutdown, Some(spec("x").shutdown), "the child's grace period applies");
    assert!(matches!(solo.node.inspect().health(), Health::Degraded { .. }));
    solo.exit("x", ExitReason::Normal);
    solo.advance(Duration::from_secs(3_600));
    assert_eq!((solo.started.len(), solo.stopped.len()), (1, 1));
    join_again(&mut solo);
    assert_eq!(*solo.node.inspect().health(), Health::Healthy);
    assert_eq!(solo.started.len(), 2);
    solo.ready("x");
    assert_eq!(solo.published("x"), Some(ReportPhase::Running));
}

#[test]
fn failed_child_is_not_retried_during_a_name_conflict() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.exit("x", ExitReason::Failed("oh".to_owned()));
    solo.event(membership::Event::Evicted);
    solo.input(Input::NameTaken);
    solo.advance(Duration::from_secs(3_600));
    assert_eq!(solo.started.len(), 1);
    join_again(&mut solo);
    assert_eq!(solo.started.len(), 2);
}

/// The overdue restart must wait for the snapshot, which contains the tombstone.
#[test]
fn failed_child_terminated_during_a_name_conflict_is_not_retried() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.exit("x", ExitReason::Failed("oh".to_owned()));
    solo.event(membership::Event::Evicted);
    solo.input(Input::NameTaken);
    solo.advance(Duration::from_secs(3_600));
    let record = solo.store.get_mut(&Key::new("spec/x")).unwrap();
    record.stamp.version = Version::of(record.stamp.version.hlc + 1, boot("b"), None);
    record.value = None;
    join_again(&mut solo);
    assert_eq!((solo.started.len(), solo.status("x")), (1, None));
}

#[test]
fn state_is_reported_lost_during_a_name_conflict() {
    let mut solo = displaced();
    let run = solo.run_of("x");
    let state = Some(bytes::Bytes::from_static(b"7"));
    let end = RunEnd { reason: ExitReason::Normal, finished: false, state };
    solo.input(Input::ChildExited { child: id("x"), run, end });
    let is_loss =
        |event: &Event| matches!(event, Event::HandoverLost { id: it, .. } if *it == id("x"));
    assert_eq!(solo.events.iter().filter(|event| is_loss(event)).count(), 1);
    join_again(&mut solo);
    assert!(!solo.store.contains_key(&Key::new("state/x")), "outdated state must not be written");
}

/// The new process has a lower incarnation because its clock went back. Both must not own the same
/// children.
#[test]
fn new_snapshot_replaces_a_member_despite_a_lower_incarnation() {
    let mut solo = TestNode::new();
    let mut former = info("b", MemberStatus::Active);
    former.id.incarnation = Incarnation::new(9);
    solo.event(membership::Event::MemberUp(former));
    solo.event(membership::Event::Evicted);
    solo.input(Input::Joined { me: member_id("a"), capabilities: capabilities() });
    solo.event(membership::Event::Reset { rolled_back: false });
    let mut later = info("b", MemberStatus::Active);
    later.id.boot = boot("later");
    later.id.incarnation = Incarnation::new(2);
    solo.event(membership::Event::MemberUp(later));
    assert!(!solo.node.members.is_live(boot("b")));
    assert!(solo.node.members.is_live(boot("later")));
}

#[test]
fn requests_fail_at_once_during_a_name_conflict() {
    let mut solo = TestNode::new();
    solo.event(membership::Event::Evicted);
    let before = solo.request(Request::Terminate(id("x")));
    assert!(solo.replies.is_empty(), "the request must wait for the next session");
    solo.input(Input::NameTaken);
    let after = solo.request(Request::Terminate(id("x")));
    let cordon = solo.request(Request::Cordon(MemberName::new("a").unwrap()));
    let asked: Vec<_> = solo.replies.iter().map(|(request, _)| *request).collect();
    assert_eq!(asked, [before, after, cordon]);
    for (_, reply) in &solo.replies {
        let (Reply::Terminated(Err(error)) | Reply::Member(Err(error))) = reply else {
            panic!("{reply:?}")
        };
        let RequestError::Unavailable { source, .. } = error else { panic!("{error:?}") };
        assert!(matches!(source, MembershipError::NameTaken { .. }), "{source}");
    }
    join_again(&mut solo);
    assert!(solo.store.is_empty(), "a failed request must not be applied later");
}

#[test]
fn drain_during_a_name_conflict_ends_when_the_children_have_stopped() {
    let mut solo = TestNode::new();
    solo.start(spec("failing")).unwrap();
    solo.exit("failing", ExitReason::Failed("oh".to_owned()));
    solo.running("x");
    solo.event(membership::Event::Evicted);
    solo.input(Input::NameTaken);
    let member = MemberName::new("a").unwrap();
    solo.request(Request::Drain { member, deadline: Duration::from_secs(60) });
    assert_eq!(solo.stops, 0);
    solo.exit("x", ExitReason::Normal);
    assert_eq!((solo.stops, solo.leaves), (1, 0));
}

#[test]
fn late_name_conflict_notice_is_ignored() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.input(Input::NameTaken);
    assert!(solo.stopped.is_empty());
    assert_eq!(*solo.node.inspect().health(), Health::Healthy);
}

#[test]
fn leave_of_the_last_member_forgets_children_unless_the_backend_is_durable() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.start(spec("gone")).unwrap();
    solo.terminate("gone");
    solo.exit("gone", ExitReason::Normal);
    let forgotten = |solo: &TestNode| solo.node.inspect().forgotten_by_leaving();
    assert_eq!(forgotten(&solo), 1);
    solo.join("b");
    assert_eq!(forgotten(&solo), 0, "b still stores the children");
    solo.event(membership::Event::MemberUp(info("b", MemberStatus::Draining)));
    assert_eq!(forgotten(&solo), 1, "both members are leaving");
    solo.event(membership::Event::Evicted);
    assert_eq!(forgotten(&solo), 0, "the member was evicted");

    let mut solo = TestNode::joining(&Config::default());
    let kept = Capabilities { durability: Durability::Disk, ..capabilities() };
    solo.input(Input::Joined { me: member_id("a"), capabilities: kept });
    solo.event(membership::Event::Reset { rolled_back: false });
    solo.event(membership::Event::Synced);
    solo.start(spec("x")).unwrap();
    assert_eq!(forgotten(&solo), 0, "the children are on disk");
}

#[test]
fn name_conflict_cancels_the_start_of_a_released_child() {
    let mut solo = TestNode::new();
    let child = TestNode::child_of("b");
    solo.join("b");
    solo.start(spec(&child)).unwrap();
    solo.answers_publish = false;
    solo.report("b", &child, ReportPhase::Released { to: boot("a"), lineage: None });
    assert_eq!(solo.published(&child), Some(ReportPhase::Starting));
    solo.event(membership::Event::Evicted);
    solo.input(Input::NameTaken);
    assert!(solo.node.children.get(&id(&child)).unwrap().local().is_none());
}
