//! Runs that exit on their own while their member leaves (R4). This happens if a service manager
//! signals an agent and its programs together.

use super::*;
use crate::{
    id::StateSequence,
    node::wire::{self, state_key},
    record::Stage,
    spec::Restart,
};

/// Creates a cluster of `a` and `b`, with one child running on `a`.
fn with(restart: Restart) -> (TestNode, String) {
    let mut solo = TestNode::new();
    solo.join("b");
    let child = TestNode::child_of("a");
    solo.start(spec(&child).restart(restart)).unwrap();
    solo.ready(&child);
    (solo, child)
}

fn is_done(solo: &TestNode) -> bool {
    solo.puts.iter().any(|put| put.record.stamp.stage == Stage::Done)
}

fn completed(solo: &TestNode) -> Vec<bool> {
    let ends = solo.events.iter().filter_map(|event| {
        let Event::RunExited { completed, .. } = event else { return None };
        Some(*completed)
    });
    ends.collect()
}

#[test]
fn clean_exit_during_a_drain_moves_the_child_with_its_state() {
    for restart in [Restart::Transient, Restart::Permanent] {
        let (mut solo, child) = with(restart);
        solo.drain_me();
        solo.leaves(&child, b"41");
        let lineage = Some(StateSequence::new(1));
        assert_eq!(solo.published(&child), Some(ReportPhase::Released { to: boot("b"), lineage }));
        assert!(solo.store.contains_key(&state_key(&id(&child))));
        assert_eq!((is_done(&solo), completed(&solo)), (false, vec![false]));
        solo.report("b", &child, ReportPhase::Running);
        let Some((_, Reply::Drained(drained))) = solo.replies.last() else { panic!() };
        assert_eq!(drained.moved, [id(&child)]);
    }
}

/// A program can exit before its agent sees the same signal. That must not complete the child.
#[test]
fn clean_exit_just_before_a_leave_moves_the_child() {
    for shutdown in [false, true] {
        let (mut solo, child) = with(Restart::Transient);
        solo.leaves(&child, b"41");
        solo.advance(Duration::from_millis(900));
        assert_eq!(solo.status(&child), Some(Status::Stopping));
        if shutdown {
            solo.input(Input::Shutdown);
        } else {
            solo.drain_me();
        }
        let lineage = Some(StateSequence::new(1));
        assert_eq!(solo.published(&child), Some(ReportPhase::Released { to: boot("b"), lineage }));
        assert_eq!((is_done(&solo), completed(&solo)), (false, vec![false]));
    }
}

#[test]
fn clean_exit_completes_the_child_if_its_member_stays() {
    let (mut solo, child) = with(Restart::Transient);
    solo.exit(&child, ExitReason::Normal);
    assert!(!is_done(&solo) && completed(&solo).is_empty());
    solo.advance(Duration::from_secs(1));
    assert_eq!((is_done(&solo), completed(&solo)), (true, vec![true]));
    assert_eq!(solo.published(&child), Some(ReportPhase::Done));
    solo.drain_me();
    assert_eq!(solo.published(&child), Some(ReportPhase::Done));
}

#[test]
fn finished_or_temporary_child_completes_during_a_drain() {
    for (restart, finished) in [(Restart::Permanent, true), (Restart::Temporary, false)] {
        let (mut solo, child) = with(restart);
        solo.drain_me();
        let end = RunEnd { reason: ExitReason::Normal, finished, state: None };
        let run = solo.run_of(&child);
        solo.input(Input::ChildExited { child: id(&child), run, end });
        assert_eq!((is_done(&solo), completed(&solo)), (true, vec![true]));
    }
}

#[test]
fn failure_during_a_drain_is_not_counted() {
    let (mut solo, child) = with(Restart::Permanent);
    solo.drain_me();
    solo.exit(&child, ExitReason::Failed("signal 15".into()));
    let value = solo.published.get(&OwnedKey::Report(id(&child)).to_key()).unwrap();
    let report: Report = wire::from_packed(value.as_ref().unwrap()).unwrap();
    assert_eq!(report.released_to(), Some(boot("b")));
    assert_eq!((report.failures, report.restarts), (0, 0));
}

#[test]
fn child_can_be_restarted_or_terminated_before_its_completion_is_recorded() {
    let (mut solo, child) = with(Restart::Transient);
    solo.exit(&child, ExitReason::Normal);
    solo.request(Request::Restart(id(&child)));
    assert_eq!(solo.started.len(), 2);
    solo.ready(&child);
    solo.exit(&child, ExitReason::Normal);
    assert_eq!(solo.terminate(&child), Terminated::Accepted);
    assert_eq!(solo.published(&child), None);
    solo.advance(Duration::from_secs(2));
    assert!(!is_done(&solo));
}

#[test]
fn handover_from_a_cordoned_member_is_requested_when_it_drains() {
    let mut solo = TestNode::new();
    solo.join("b");
    let child = TestNode::child_of("b");
    solo.start(spec(&child)).unwrap();
    solo.report("b", &child, ReportPhase::Running);
    let view = solo.node.members.view(1);
    solo.owned("b", &OwnedKey::View, Some(to_packed(&view).unwrap()));
    assert_eq!(solo.node.inspect().owner(&id(&child)).unwrap().name.as_str(), "a");
    assert!(!solo.wants(&child), "a cordon must not move running children");
    solo.event(membership::Event::MemberUp(info("b", MemberStatus::Draining)));
    assert!(solo.wants(&child));
}

/// The drain's result must not list the child as both stopped and moved.
#[test]
fn child_moves_if_a_member_becomes_eligible_while_it_stops() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.drain_me();
    assert_eq!(solo.stopped.last().unwrap().2, StopReason::Draining);
    solo.join("b");
    solo.leaves("x", b"41");
    let lineage = Some(StateSequence::new(1));
    assert_eq!(solo.published("x"), Some(ReportPhase::Released { to: boot("b"), lineage }));
    solo.report("b", "x", ReportPhase::Running);
    let Some((_, Reply::Drained(drained))) = solo.replies.last() else { panic!() };
    assert_eq!(drained.moved, [id("x")]);
    assert!(drained.stopped.is_empty() && drained.left_behind.is_empty(), "{drained:?}");
}

/// Members that drain together must not wait for each other until the handover timeout.
#[test]
fn drain_does_not_wait_for_a_recipient_that_also_drains() {
    let (mut solo, child) = with(Restart::Permanent);
    solo.drain_me();
    solo.leaves(&child, b"41");
    let lineage = Some(StateSequence::new(1));
    assert_eq!(solo.published(&child), Some(ReportPhase::Released { to: boot("b"), lineage }));
    solo.event(membership::Event::MemberUp(info("b", MemberStatus::Draining)));
    let Some((_, Reply::Drained(drained))) = solo.replies.last() else { panic!() };
    assert_eq!(drained.stopped, [id(&child)]);
}
