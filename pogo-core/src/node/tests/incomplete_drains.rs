//! Regression tests for stalled drains and starts, and for writes that outlive their request.

use super::*;
use crate::{
    id::FencingToken,
    membership::MembershipError,
    record::{Stage, Stamp, Version},
    spec::{Exclusivity, Handover, Restart},
};

fn drained(solo: &TestNode) -> Option<&Drained> {
    solo.replies.iter().find_map(|(_, reply)| {
        let Reply::Drained(drained) = reply else { return None };
        Some(drained)
    })
}

#[test]
fn start_first_child_starts_while_it_still_runs_on_the_draining_member() {
    let mut solo = TestNode::new();
    solo.join("b");
    let child = TestNode::child_of("b");
    solo.start(spec(&child).handover(Handover::StartFirst)).unwrap();
    solo.report("b", &child, ReportPhase::Running);
    solo.event(membership::Event::MemberUp(info("b", MemberStatus::Draining)));
    assert_eq!(solo.started.len(), 1);
    solo.ready(&child);
    assert_eq!(solo.published(&child), Some(ReportPhase::Running));
    assert!(solo.stopped.is_empty(), "{:?}", solo.stopped);
}

#[test]
fn draining_member_stops_a_start_first_child_once_its_successor_runs() {
    let mut solo = TestNode::new();
    solo.join("b");
    let child = TestNode::child_of("a");
    solo.start(spec(&child).handover(Handover::StartFirst)).unwrap();
    solo.ready(&child);
    solo.drain_me();
    solo.report("b", &child, ReportPhase::Starting);
    assert!(solo.stopped.is_empty());
    solo.report("b", &child, ReportPhase::Running);
    assert_eq!(solo.stopped.len(), 1);
    solo.exit(&child, ExitReason::Normal);
    assert_eq!(drained(&solo).unwrap().moved, [id(&child)]);
}

#[test]
fn completion_superseded_by_a_termination_does_not_delay_a_drain() {
    let mut solo = TestNode::new();
    solo.start(spec("x").restart(Restart::Transient)).unwrap();
    solo.ready("x");
    let version = Version::of(u64::MAX / 2, boot("b"), None);
    let stamp = Stamp { version, stage: Stage::Live };
    solo.overtaken = Some(Record { stamp, value: None });
    solo.exit("x", ExitReason::Normal);
    solo.advance(Duration::from_secs(1));
    solo.drain_me();
    assert_eq!(solo.stops, 1);
}

#[test]
fn drain_stores_the_state_of_a_child_with_no_eligible_member() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.drain_me();
    solo.leaves("x", b"7");
    assert!(solo.store.contains_key(&Key::new("state/x")));
    assert_eq!(drained(&solo).unwrap().stopped, [id("x")]);
}

#[test]
fn denied_claim_is_requested_again_when_ownership_returns() {
    let mut solo = TestNode::new();
    let child = TestNode::child_of("b");
    let token = FencingToken::new(1);
    solo.claims = Some(ClaimOutcome::HeldBy { owner: member_id("z"), token });
    solo.start(spec(&child).exclusivity(Exclusivity::Strict)).unwrap();
    solo.join("b");
    solo.down("b", DownReason::Left);
    solo.claims = Some(ClaimOutcome::Held { token });
    solo.advance(Duration::from_secs(30));
    assert_eq!(solo.started.len(), 1);
}

#[test]
fn timed_out_change_is_not_retried() {
    let mut solo = TestNode::new();
    solo.answers_put = false;
    let specs = vec![spec("x")];
    let mode = StartMode::Start;
    solo.request(Request::Start { specs, mode, all_or_nothing: false });
    solo.advance(Duration::from_secs(6));
    assert_eq!(solo.replies.len(), 1);
    solo.answers_put = true;
    let error = MembershipError::Unavailable { backend: "test", reason: "outage".to_owned() };
    let request = solo.unanswered.take().unwrap();
    solo.input(Input::Answer(request, Answer::Failed(error)));
    solo.advance(Duration::from_secs(30));
    assert!(solo.store.is_empty() && solo.started.is_empty());
}

#[test]
fn overlong_address_stays_out_of_the_report() {
    let mut solo = TestNode::new();
    solo.start(spec("x")).unwrap();
    let run = solo.run_of("x");
    let endpoint = Some("u".repeat(4 * 1024));
    solo.input(Input::ChildReady { child: id("x"), run, endpoint });
    let info = solo.node.inspect().child(&id("x")).unwrap();
    assert_eq!((info.status, info.endpoint), (Status::Running, None));
    assert!(solo.events.iter().any(|event| matches!(event, Event::GarbageDropped { .. })));
}

/// Returns a draining node that has released `x` to `b`, before `c` joined.
fn released_in_a_drain() -> TestNode {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.join("b");
    solo.drain_me();
    solo.want("b", "x");
    solo.leaves("x", b"7");
    solo.join("c");
    solo
}

#[test]
fn drain_outlasts_a_release_that_is_not_taken() {
    for has_left in [false, true] {
        let mut solo = released_in_a_drain();
        if has_left {
            solo.down("b", DownReason::Left);
        }
        solo.advance(Duration::from_secs(20));
        solo.report("c", "x", ReportPhase::Starting);
        assert_eq!(drained(&solo), None);
        solo.report("c", "x", ReportPhase::Running);
        assert_eq!(drained(&solo).unwrap().moved, [id("x")]);
    }
}

#[test]
fn child_that_the_recipient_has_passed_on_unseen_counts_as_moved() {
    let mut solo = released_in_a_drain();
    solo.report("c", "x", ReportPhase::Running);
    solo.advance(Config::default().handover_timeout);
    assert_eq!(drained(&solo).unwrap().moved, [id("x")]);
}

#[test]
fn wait_for_an_orphan_ends_at_the_deadline_or_with_the_last_eligible_member() {
    let mut solo = released_in_a_drain();
    solo.advance(Duration::from_secs(60));
    assert_eq!(drained(&solo).unwrap().left_behind, [id("x")]);

    let mut solo = released_in_a_drain();
    solo.down("b", DownReason::Left);
    solo.down("c", DownReason::Left);
    assert_eq!(drained(&solo).unwrap().stopped, [id("x")]);
}

#[test]
fn owner_does_not_wait_for_a_recipient_that_drains() {
    let mut solo = TestNode::new();
    solo.join("b");
    solo.join("c");
    solo.agree("b");
    solo.learn_of_remote(spec("x"));
    solo.event(membership::Event::MemberUp(info("b", MemberStatus::Draining)));
    solo.report("b", "x", ReportPhase::Released { to: boot("c"), lineage: None });
    assert!(solo.started.is_empty());
    solo.event(membership::Event::MemberUp(info("c", MemberStatus::Draining)));
    assert_eq!(solo.started.len(), 1);
}
