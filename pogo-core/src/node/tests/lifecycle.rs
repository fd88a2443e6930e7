//! Exits, restarts and terminations (R4, R10).

use super::*;
use crate::{record::Stage, spec::Restart};

#[test]
fn failed_child_restarts_in_place_after_a_delay() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.exit("x", ExitReason::Panicked("boom".into()));
    assert_eq!(solo.status("x"), Some(Status::Backoff { last: "panicked: boom".into() }));
    solo.advance(Duration::from_millis(100));
    assert_eq!(solo.started.len(), 2);
    assert_eq!(solo.started[1].attempt, 2);
}

#[test]
fn failure_is_recent_until_the_child_has_run_for_the_restart_window() {
    let info = |solo: &TestNode| solo.node.inspect().child(&id("x")).unwrap();
    let mut solo = TestNode::new();
    solo.running("x");
    solo.exit("x", ExitReason::Panicked("boom".into()));
    solo.advance(Duration::from_millis(100));
    solo.ready("x");
    solo.advance(Duration::from_secs(59));
    assert!(info(&solo).failed_recently);
    solo.advance(Duration::from_secs(1));
    assert_eq!((info(&solo).failed_recently, info(&solo).restarts), (false, 1));
}

#[test]
fn normal_exit_completes_a_transient_child_cluster_wide() {
    let mut solo = TestNode::new();
    solo.start(spec("x").restart(Restart::Transient)).unwrap();
    solo.ready("x");
    solo.exit("x", ExitReason::Normal);
    solo.advance(Duration::from_secs(1));
    assert_eq!(solo.puts.last().unwrap().record.stamp.stage, Stage::Done);
    assert_eq!(solo.published("x"), Some(ReportPhase::Done));
    solo.advance(Duration::from_secs(61));
    assert_eq!(solo.published("x"), None);
    assert_eq!(solo.started.len(), 1);
    assert!(matches!(solo.start(spec("x").restart(Restart::Transient)), Ok(Started::Accepted)));
    assert_eq!(solo.started.len(), 2, "a completed child can be started again");
}

#[test]
fn completion_does_not_override_a_newer_spec() {
    let mut solo = TestNode::new();
    solo.start(spec("x").restart(Restart::Transient)).unwrap();
    solo.ready("x");
    let changed = with_other_args(spec("x")).restart(Restart::Transient);
    let mode = StartMode::StartOrReplace;
    solo.request(Request::Start { specs: vec![changed], mode, all_or_nothing: false });
    assert_eq!(solo.stopped.last().unwrap().2, StopReason::Replaced);
    solo.exit("x", ExitReason::Normal);
    assert_eq!(solo.started.len(), 2, "an exit after a stop request is not a completion");
}

#[test]
fn child_that_is_not_ready_in_time_fails_to_start() {
    let mut solo = TestNode::new();
    solo.start(spec("x")).unwrap();
    solo.advance(Duration::from_secs(30));
    assert_eq!(solo.stopped.len(), 1);
    solo.exit("x", ExitReason::Aborted);
    let last = "not ready in time: a child written in Rust must call `cx.ready()`".into();
    assert_eq!(solo.status("x"), Some(Status::Backoff { last }));
}

#[test]
fn terminated_child_is_listed_until_it_has_stopped() {
    let mut solo = TestNode::new();
    solo.running("x");
    assert_eq!(solo.terminate("x"), Terminated::Accepted);
    assert_eq!(solo.stopped.last().unwrap().2, StopReason::Terminated);
    assert_eq!(solo.status("x"), Some(Status::Stopping));
    solo.exit("x", ExitReason::Normal);
    assert_eq!(solo.status("x"), None);
    assert_eq!(solo.terminate("x"), Terminated::NotFound);
}

#[test]
fn stuck_child_is_reported_until_it_exits() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.terminate("x");
    let run = solo.run_of("x");
    solo.input(Input::ChildStuck { child: id("x"), run });
    assert_eq!(solo.status("x"), Some(Status::Stuck));
    solo.exit("x", ExitReason::Aborted);
    assert_eq!(solo.status("x"), None);
}

#[test]
fn stuck_child_backs_off_after_it_exits_with_a_failure() {
    let mut solo = TestNode::new();
    solo.running("x");
    let run = solo.run_of("x");
    solo.input(Input::ChildStuck { child: id("x"), run });
    assert_eq!(solo.status("x"), Some(Status::Stuck));
    solo.exit("x", ExitReason::Failed("e".into()));
    assert_eq!(solo.status("x"), Some(Status::Backoff { last: "failed: e".into() }));
}

#[test]
fn late_inputs_from_an_earlier_run_are_ignored() {
    let mut solo = TestNode::new();
    solo.running("x");
    let former = solo.run_of("x");
    solo.exit("x", ExitReason::Failed("e".into()));
    solo.advance(Duration::from_millis(100));
    let end = RunEnd { reason: ExitReason::Normal, finished: true, state: None };
    solo.input(Input::ChildExited { child: id("x"), run: former, end });
    solo.input(Input::ChildReady { child: id("x"), run: former, endpoint: None });
    assert_eq!(solo.status("x"), Some(Status::Starting));
}

#[test]
fn shutdown_stops_every_child_and_leaves() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.input(Input::Shutdown);
    assert_eq!(solo.stopped.last().unwrap().2, StopReason::SupervisorStopped);
    assert_eq!(solo.stops, 0);
    solo.exit("x", ExitReason::Normal);
    assert_eq!(solo.stops, 1);
    assert_eq!(solo.leaves, 1);
}

/// A graceful leave would let the next owner start a duplicate of the stuck instance.
#[test]
fn member_with_a_stuck_child_ends_without_leaving() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.input(Input::Shutdown);
    let run = solo.run_of("x");
    solo.input(Input::ChildStuck { child: id("x"), run });
    assert_eq!(solo.stops, 1);
    assert_eq!(solo.leaves, 0, "the report must stay until the session ends");
}

/// Without the release, the next owner could start the child before its state arrives.
#[test]
fn shutdown_publishes_a_release_that_names_the_state() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.input(Input::Shutdown);
    let run = solo.run_of("x");
    let state = Some(bytes::Bytes::from_static(b"41"));
    let end = RunEnd { reason: ExitReason::Normal, finished: false, state };
    solo.answers_put = false;
    solo.input(Input::ChildExited { child: id("x"), run, end });
    let export = solo.unanswered.take().unwrap();
    solo.join("b");
    solo.input(Input::Answer(export, Answer::Put(vec![PutOutcome::Applied])));
    let lineage = Some(crate::id::StateSequence::new(1));
    assert_eq!(solo.published("x"), Some(ReportPhase::Released { to: boot("b"), lineage }));
    assert_eq!(solo.leaves, 1, "shutdown must not wait for the recipient");
}

/// A zero interval must not cause an endless timer loop.
#[test]
fn zero_sync_interval_does_not_loop() {
    let solo = TestNode::with(&Config { sync_interval: Duration::ZERO, ..Config::default() });
    assert!(solo.node.poll_timeout() > Some(solo.now.mono));
}
