//! The conditions for starting a child that has no instance (R5, R6, R11, R12).

use super::*;
use crate::{
    id::FencingToken,
    record::Stage,
    spec::{Exclusivity, Restart},
};

#[test]
fn node_does_not_act_before_the_first_snapshot() {
    let mut solo = TestNode::joining(&Config::default());
    solo.event(membership::Event::Reset { rolled_back: false });
    let mut donor = TestNode::new();
    donor.start(spec("x")).unwrap();
    let records = donor.store.into_iter().collect();
    solo.event(membership::Event::Shared(records));
    assert!(solo.started.is_empty());
    solo.event(membership::Event::Synced);
    assert_eq!(solo.started.len(), 1);
}

#[test]
fn lone_member_starts_at_once() {
    let mut solo = TestNode::new();
    assert!(matches!(solo.start(spec("x")), Ok(Started::Accepted)));
    assert_eq!(solo.started.len(), 1);
    solo.ready("x");
    assert_eq!(solo.status("x"), Some(Status::Running));
}

#[test]
fn start_waits_until_views_agree_after_a_join() {
    let mut solo = TestNode::new();
    let child = TestNode::child_of("a");
    solo.event(membership::Event::MemberUp(info("b", MemberStatus::Active)));
    solo.start(spec(&child)).unwrap();
    assert!(solo.started.is_empty());
    let why = PendingReason::ViewSettling;
    assert_eq!(solo.status(&child), Some(Status::Pending { why }));
    solo.agree("b");
    assert_eq!(solo.started.len(), 1);
}

/// A member that sees the cordon late briefly considers itself the owner (R6).
#[test]
fn view_from_before_a_reverted_cordon_does_not_count_as_agreement() {
    let mut solo = TestNode::new();
    let child = TestNode::child_of("a");
    solo.join("b");
    let me = MemberName::new("a").unwrap();
    solo.request(Request::Cordon(me.clone()));
    solo.request(Request::Uncordon(me));
    solo.start(spec(&child)).unwrap();
    assert!(solo.started.is_empty());
    solo.agree("b");
    assert_eq!(solo.started.len(), 1);
}

#[test]
fn start_proceeds_after_the_view_settle_timeout() {
    let mut solo = TestNode::new();
    let child = TestNode::child_of("a");
    solo.event(membership::Event::MemberUp(info("b", MemberStatus::Active)));
    solo.start(spec(&child)).unwrap();
    solo.advance(Duration::from_millis(49));
    assert!(solo.started.is_empty());
    solo.advance(Duration::from_millis(1));
    assert_eq!(solo.started.len(), 1);
}

#[test]
fn run_starts_only_after_its_report_is_published() {
    let mut solo = TestNode::new();
    solo.answers_publish = false;
    solo.start(spec("x")).unwrap();
    assert_eq!(solo.published("x"), Some(ReportPhase::Starting));
    assert!(solo.started.is_empty());
    let told = solo.unanswered.take().unwrap();
    solo.input(Input::Answer(told, Answer::Done));
    assert_eq!(solo.started.len(), 1);
}

#[test]
fn children_wait_for_min_members_only_once() {
    let min_members = std::num::NonZeroU32::new(2).unwrap();
    let mut solo = TestNode::with(&Config { min_members, ..Config::default() });
    let child = TestNode::child_of("a");
    solo.start(spec(&child)).unwrap();
    let why = PendingReason::WaitingForMembers { have: 1, want: 2 };
    assert_eq!(solo.status(&child), Some(Status::Pending { why }));
    solo.join("b");
    assert_eq!(solo.started.len(), 1);
    solo.down("b", DownReason::Failed);
    solo.start(spec("other")).unwrap();
    assert_eq!(solo.started.len(), 2, "min_members applies only once");
}

#[test]
fn temporary_child_gets_a_start_marker_before_its_run_and_a_completion_marker_after() {
    let mut solo = TestNode::new();
    solo.start(spec("x").restart(Restart::Temporary)).unwrap();
    assert_eq!(solo.started.len(), 1);
    let stages: Vec<_> = solo.puts.iter().map(|put| put.record.stamp.stage).collect();
    assert_eq!(stages, [Stage::Live, Stage::Spent(boot("a"))]);
    solo.ready("x");
    solo.exit("x", ExitReason::Failed("gone".into()));
    assert_eq!(solo.puts.last().unwrap().record.stamp.stage, Stage::Done);
    assert_eq!(solo.status("x"), None);
    solo.advance(Duration::from_secs(120));
    assert_eq!(solo.started.len(), 1);
}

#[test]
fn temporary_child_with_a_start_marker_of_another_member_is_not_started() {
    let mut solo = TestNode::new();
    solo.join("b");
    let child = TestNode::child_of("b");
    solo.start(spec(&child).restart(Restart::Temporary)).unwrap();
    let (key, mut record) = solo.store.clone().into_iter().next().unwrap();
    record.stamp.stage = Stage::Spent(boot("b"));
    solo.event(membership::Event::Shared(vec![(key, record)]));
    solo.down("b", DownReason::Failed);
    solo.advance(Duration::from_secs(20));
    assert!(solo.started.is_empty());
    assert_eq!(solo.status(&child), None, "the child has had its only run");
}

#[test]
fn strict_child_starts_with_the_token_of_its_claim() {
    let mut solo = TestNode::new();
    solo.claims = Some(ClaimOutcome::Held { token: FencingToken::new(7) });
    solo.start(spec("x").exclusivity(Exclusivity::Strict)).unwrap();
    assert_eq!(solo.started[0].token, Some(FencingToken::new(7)));
}

#[test]
fn strict_child_waits_while_its_claim_is_held_elsewhere() {
    let mut solo = TestNode::new();
    let token = FencingToken::new(7);
    solo.claims = Some(ClaimOutcome::HeldBy { owner: member_id("z"), token });
    solo.start(spec("x").exclusivity(Exclusivity::Strict)).unwrap();
    assert!(solo.started.is_empty());
    let why = PendingReason::ClaimHeld { by: MemberName::new("z").unwrap() };
    assert_eq!(solo.status("x"), Some(Status::Pending { why }));
    solo.claims = Some(ClaimOutcome::Held { token: FencingToken::new(8) });
    solo.event(membership::Event::ClaimFree(vec![wire::claim_key(&id("x"))]));
    assert_eq!(solo.started[0].token, Some(FencingToken::new(8)));
}

#[test]
fn child_of_a_kind_that_no_member_offers_is_accepted_and_pending() {
    let mut solo = TestNode::new();
    let other = ChildSpec { kind: Kind::new("other").unwrap(), ..spec("x") };
    assert!(matches!(solo.start(other), Ok(Started::Accepted)));
    let why = PendingReason::NoMemberOffersKind { kind: Kind::new("other").unwrap() };
    assert_eq!(solo.status("x"), Some(Status::Pending { why }));
}

#[test]
fn child_whose_start_killed_three_members_is_quarantined() {
    let mut solo = TestNode::new();
    for name in ["m1", "m2", "m3"] {
        solo.event(membership::Event::MemberUp(info(name, MemberStatus::Active)));
    }
    let child = (0..1_000)
        .map(|n| format!("p{n}"))
        .find(|child| {
            solo.start(spec(child)).unwrap();
            solo.node.inspect().owner(&id(child)).unwrap().name.as_str() != "a"
        })
        .unwrap();
    for name in ["m1", "m2", "m3"] {
        solo.report(name, &child, ReportPhase::Starting);
        solo.down(name, DownReason::Failed);
        solo.advance(Duration::from_millis(1));
    }
    solo.advance(Duration::from_secs(1));
    assert!(
        matches!(solo.status(&child), Some(Status::Quarantined { .. })),
        "{:?}",
        solo.status(&child)
    );
    assert!(!solo.started.iter().any(|start| start.child == id(&child)));
}

#[test]
fn new_member_starts_nothing_while_another_is_still_joining() {
    let mut solo = TestNode::joining(&Config::default());
    solo.event(membership::Event::Reset { rolled_back: false });
    solo.event(membership::Event::MemberUp(info("a", MemberStatus::Joining)));
    solo.event(membership::Event::MemberUp(info("b", MemberStatus::Joining)));
    solo.event(membership::Event::Synced);
    let child = TestNode::child_of("a");
    solo.start(spec(&child)).unwrap();
    assert!(solo.started.is_empty(), "b may already have started the child");
    solo.event(membership::Event::MemberUp(info("b", MemberStatus::Active)));
    assert!(solo.started.is_empty());
    solo.agree("b");
    assert_eq!(solo.started.len(), 1);
}

/// The crashed member's next process may start the child, and it does not know of the crash.
#[test]
fn member_crash_is_recorded_at_once_before_its_child_restarts() {
    for failover_delay in [Duration::ZERO, Duration::from_secs(3)] {
        let mut solo = TestNode::with(&Config { failover_delay, ..Config::default() });
        solo.join("b");
        let child = TestNode::child_of("b");
        solo.start(spec(&child)).unwrap();
        solo.report("b", &child, ReportPhase::Starting);
        solo.answers_publish = false;
        solo.puts.clear();
        solo.down("b", DownReason::Failed);
        assert!(solo.started.is_empty(), "a start must wait for its report");
        assert_eq!(solo.puts[0].key, wire::crashes_key(&id(&child)));
    }
}

#[test]
fn placement_is_consistent_when_a_member_name_is_reused() {
    // After each input, the node's invariant check verifies that the owner ranks first.
    for (old, new) in [("x", "y"), ("y", "x")] {
        let mut solo = TestNode::new();
        solo.start(spec(&TestNode::child_of("b"))).unwrap();
        for (start, incarnation) in [(old, 1), (new, 2)] {
            let mut info = info("b", MemberStatus::Active);
            info.id.boot = boot(start);
            info.id.incarnation = Incarnation::new(incarnation);
            solo.event(membership::Event::MemberUp(info));
        }
    }
}

/// A successful publish must reset the backoff. Otherwise each failure would eventually delay
/// starts by two seconds.
#[test]
fn successful_publish_resets_the_report_backoff() {
    let mut solo = TestNode::new();
    solo.running("x");
    for round in 0..10 {
        solo.answers_publish = false;
        let child = id("x");
        let run = solo.run_of("x");
        let endpoint = Some(format!("port {round}"));
        solo.input(Input::ChildReady { child, run, endpoint });
        let reason = "no answer".to_owned();
        let error = membership::MembershipError::Unavailable { backend: "solo", reason };
        let request = solo.unanswered.take().unwrap();
        solo.input(Input::Answer(request, Answer::Failed(error)));
        solo.answers_publish = true;
        solo.published.clear();
        solo.advance(Duration::from_millis(100));
        assert_eq!(solo.published("x"), Some(ReportPhase::Running), "round {round}");
    }
}

#[test]
fn run_can_extend_its_start_timeout() {
    let mut solo = TestNode::new();
    solo.start(spec("x")).unwrap();
    let run = solo.run_of("x");
    let by = Duration::from_secs(70);
    solo.input(Input::ChildExtendsStart { child: id("x"), run, by });
    solo.advance(Duration::from_secs(99));
    assert_eq!(solo.published("x"), Some(ReportPhase::Starting));
    solo.advance(Duration::from_secs(2));
    assert_eq!(solo.published("x"), Some(ReportPhase::Stopping));
}

#[test]
fn member_is_joining_and_takes_no_child_until_its_checks_have_passed() {
    let mut solo = TestNode::with(&Config { awaits_checks: true, ..Config::default() });
    solo.start(spec("x")).unwrap();
    solo.advance(Duration::from_secs(60));
    let status = |solo: &TestNode| solo.node.inspect().members()[0].status;
    assert_eq!((status(&solo), solo.node.inspect().is_ready()), (MemberStatus::Joining, false));
    assert!(solo.started.is_empty());

    solo.input(Input::ChecksPassed);
    assert_eq!((status(&solo), solo.node.inspect().is_ready()), (MemberStatus::Active, true));
    assert_eq!(solo.started.len(), 1);
}
