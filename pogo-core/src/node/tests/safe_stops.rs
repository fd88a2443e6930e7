//! Voluntary stops: open requests, `spread` groups, state that cannot be stored, and drains (R23, R30).

use super::*;
use crate::spec::limits;

fn full() -> membership::MembershipError {
    membership::MembershipError::Unavailable {
        backend: "solo",
        reason: "the store is full".to_owned(),
    }
}

fn delay(solo: &TestNode, child: &str) -> Option<StopDelay> {
    solo.node.inspect().explain(&id(child)).unwrap().stop_delay
}

fn held_up_by(solo: &TestNode, child: &str) -> Vec<ChildId> {
    solo.node.inspect().explain(&id(child)).unwrap().held_up_by
}

/// Returns a node with a stateful child that `b` has just requested.
fn requested(config: &Config) -> (TestNode, String) {
    let mut solo = TestNode::with(config);
    let child = TestNode::child_of("b");
    solo.running(&child);
    let run = solo.run_of(&child);
    let usage = StateUsage::Stateful;
    solo.input(Input::ChildUsesState { child: id(&child), run, usage });
    solo.join("b");
    solo.want("b", &child);
    (solo, child)
}

#[test]
fn move_waits_for_an_open_request() {
    let (mut solo, child) = requested(&Config { await_requests: true, ..Config::default() });
    let (_, number) = solo.quiescing[0];
    solo.input(Input::ChildRequests { child: id(&child), number, are_open: true });
    solo.advance(Duration::from_secs(600));
    assert_eq!((solo.stopped.len(), delay(&solo, &child)), (0, Some(StopDelay::Request)));
    solo.input(Input::ChildRequests { child: id(&child), number, are_open: false });
    assert_eq!(solo.stopped.len(), 1);
}

#[test]
fn run_reads_requests_again_if_its_move_is_cancelled() {
    let (mut solo, child) = requested(&Config { await_requests: true, ..Config::default() });
    let (_, number) = solo.quiescing[0];
    solo.down("b", DownReason::Left);
    solo.input(Input::ChildRequests { child: id(&child), number, are_open: false });
    assert!(solo.quiescing.is_empty() && solo.stopped.is_empty());
}

#[test]
fn stop_is_undone_if_the_store_refuses_the_state() {
    let (mut solo, child) = requested(&Config::default());
    solo.put_error = Some(full());
    solo.leaves(&child, b"latest");
    solo.advance(Duration::from_secs(2));
    assert_eq!(solo.started[1].inherited.as_deref(), Some(&b"latest"[..]));
    solo.ready(&child);
    let info = solo.node.inspect().child(&id(&child)).unwrap();
    assert!(info.unhealthy.unwrap().contains("the store is full"));
    assert_eq!((solo.stopped.len(), delay(&solo, &child)), (1, Some(StopDelay::Storage)));
    assert!(!solo.events.iter().any(|it| matches!(it, Event::HandoverLost { .. })));

    solo.put_error = None;
    solo.advance(Duration::from_secs(9));
    solo.leaves(&child, b"later");
    assert!(matches!(solo.published(&child), Some(ReportPhase::Released { .. })));
}

#[test]
fn child_with_oversized_state_does_not_go_idle() {
    let mut solo = TestNode::new();
    solo.running("x");
    let run = solo.run_of("x");
    solo.input(Input::ChildSuspends { child: id("x"), run });
    let state = Some(bytes::Bytes::from(vec![7; limits::STATE_BYTES + 1]));
    let end = RunEnd { reason: ExitReason::Normal, finished: false, state: state.clone() };
    solo.input(Input::ChildExited { child: id("x"), run, end });
    assert_eq!(solo.started[1].inherited, state);
    let run = solo.run_of("x");
    let usage = StateUsage::Stateful;
    solo.input(Input::ChildUsesState { child: id("x"), run, usage });
    solo.ready("x");
    assert_eq!(solo.status("x"), Some(Status::Running));
    assert!(!solo.node.inspect().may_go_idle(&id("x")));
}

#[test]
fn run_that_fails_after_an_undone_stop_restarts_with_backoff_and_its_state() {
    let (mut solo, child) = requested(&Config::default());
    solo.drain_me();
    let state = Some(bytes::Bytes::from(vec![7; limits::STATE_BYTES + 1]));
    let end = RunEnd { reason: ExitReason::Normal, finished: false, state: state.clone() };
    solo.input(Input::ChildExited { child: id(&child), run: solo.run_of(&child), end });
    solo.exit(&child, ExitReason::Failed("no".to_owned()));
    assert_eq!(solo.started.len(), 2);
    solo.advance(Duration::from_secs(1));
    assert_eq!(solo.started[2].inherited, state);
}

#[test]
fn replacement_inherits_oversized_state() {
    let mut solo = TestNode::new();
    solo.running("x");
    let specs = vec![with_other_args(spec("x"))];
    let mode = StartMode::Replace;
    solo.request(Request::Start { specs, mode, all_or_nothing: false });
    let state = Some(bytes::Bytes::from(vec![7; limits::STATE_BYTES + 1]));
    let end = RunEnd { reason: ExitReason::Normal, finished: false, state: state.clone() };
    solo.input(Input::ChildExited { child: id("x"), run: solo.run_of("x"), end });
    assert_eq!(*solo.started[1].spec, with_other_args(spec("x")));
    assert_eq!(solo.started[1].inherited, state);
}

/// Returns a draining node with the two children of a group, which `b` has both requested.
fn draining_group() -> TestNode {
    let mut solo = TestNode::new();
    for child in ["x", "y"] {
        solo.start(spec(child).spread("web")).unwrap();
        solo.ready(child);
    }
    solo.join("b");
    solo.publish_metadata("b");
    solo.drain_me();
    solo.agree("b");
    solo.want("b", "x");
    solo.want("b", "y");
    solo
}

/// Lets `b` confirm that it has seen every announced stop.
fn echo_announcements(solo: &mut TestNode) {
    let asks = BTreeMap::<BootId, u64>::new();
    let echoes = BTreeMap::from([(boot("a"), u64::MAX)]);
    solo.owned("b", &OwnedKey::Barrier, Some(to_packed(&(asks, echoes)).unwrap()));
}

#[test]
fn group_moves_one_child_until_its_successor_is_ready() {
    let mut solo = draining_group();
    assert_eq!((solo.stopped.len(), delay(&solo, "y")), (1, Some(StopDelay::Group)));
    solo.exit("x", ExitReason::Normal);
    solo.report("b", "x", ReportPhase::Starting);
    solo.advance(Duration::from_secs(20));
    assert_eq!((solo.stopped.len(), held_up_by(&solo, "y")), (1, vec![id("x")]));
    solo.report("b", "x", ReportPhase::Running);
    assert_eq!(solo.stopped.len(), 1, "`b` has not seen the announcement yet");
    echo_announcements(&mut solo);
    assert_eq!(solo.stopped.len(), 2);
}

#[test]
fn child_that_no_other_member_can_run_stops_after_its_group_has_moved() {
    let mut solo = draining_group();
    solo.owned("b", &OwnedKey::Rejection(id("y")), Some(to_packed(&"no directory").unwrap()));
    solo.exit("x", ExitReason::Normal);
    solo.report("b", "x", ReportPhase::Starting);
    assert_eq!((solo.stopped.len(), held_up_by(&solo, "y")), (1, vec![id("x")]));

    solo.report("b", "x", ReportPhase::Running);
    assert_eq!((solo.stopped.len(), held_up_by(&solo, "y")), (2, vec![]));
}

#[test]
fn group_stops_waiting_after_two_failures_that_are_not_in_one_restart_window() {
    let restart = RestartPolicy::counting(3, Duration::from_secs(5));
    let mut successor = TestNode::with(&Config { restart, ..Config::default() });
    successor.start(spec("x").spread("web")).unwrap();
    let mut solo = draining_group();
    solo.exit("x", ExitReason::Normal);

    let key = OwnedKey::Report(id("x"));
    let stops = [1, 2].map(|_| {
        successor.advance(Duration::from_secs(10));
        successor.exit("x", ExitReason::Failed("no".to_owned()));

        solo.owned("b", &key, successor.published[&key.to_key()].clone());
        echo_announcements(&mut solo);
        solo.stopped.len()
    });
    assert_eq!(stops, [1, 2]);
}

#[test]
fn drain_reports_the_delay_that_it_overrode_and_the_successor_that_is_not_ready() {
    let mut solo = draining_group();
    solo.exit("x", ExitReason::Normal);
    solo.report("b", "x", ReportPhase::Starting);
    solo.advance(Duration::from_secs(60));
    let report = solo.node.inspect().drain_report();
    assert_eq!(report.overridden, [(id("y"), StopDelay::Group)]);
    assert_eq!(report.not_ready, [id("x")]);
    assert!(!report.is_complete());
}

#[test]
fn checkpoints_in_flight_are_bounded_and_reported_when_stuck() {
    static STATE: [u8; 200_000] = [1; 200_000];
    let mut solo = TestNode::new();
    let children: Vec<_> = (0..100).map(|it| format!("c{it}")).collect();
    for child in &children {
        solo.running(child);
    }
    let mut sent = 0;
    for child in &children {
        let run = solo.run_of(child);
        let state = bytes::Bytes::from_static(&STATE);
        solo.node
            .handle(solo.now, Input::ChildCheckpoints { child: id(child), run, number: 1, state });
        while let Some(output) = solo.node.poll_output() {
            if let Output::Membership(_, MembershipRequest::Put(puts)) = output {
                sent += puts.len();
            }
        }
    }
    assert!((1..=26).contains(&sent), "{sent} checkpoints are in flight");
    solo.running("small-write");
    solo.advance(Duration::from_secs(11));
    assert!(solo.node.inspect().stuck_writes().is_some());
}
