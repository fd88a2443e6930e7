//! Idle and paused children (R32).

use super::{requests::without_cas, *};
use crate::spec::Restart;

const SPEC: &str = "spec/x";
const STATE: &str = "state/x";

fn time_out(solo: &mut TestNode) {
    solo.input(Input::ChildSuspends { child: id("x"), run: solo.run_of("x") });
}

fn go_idle(solo: &mut TestNode, state: &'static [u8]) {
    time_out(solo);
    solo.leaves("x", state);
}

fn wake(solo: &mut TestNode) {
    solo.request(Request::Wake { id: id("x"), spec: None });
}

fn replace() -> Request {
    Request::Start {
        specs: vec![with_other_args(spec("x"))],
        mode: StartMode::Replace,
        all_or_nothing: false,
    }
}

fn inherited(solo: &TestNode) -> Option<&[u8]> {
    solo.started.last().unwrap().inherited.as_deref()
}

fn deliver(from: &TestNode, to: &mut TestNode, key: &str) {
    let (key, record) = from.store.get_key_value(&Key::new(key)).unwrap();
    to.store.insert(key.clone(), record.clone());
    to.event(membership::Event::Shared(vec![(key.clone(), record.clone())]));
}

/// Returns two gossip replicas of an idle child. The second one's clock is later.
fn replicas() -> (TestNode, TestNode) {
    let mut left = without_cas();
    let mut right = without_cas();
    left.running("x");
    go_idle(&mut left, b"1");
    deliver(&left, &mut right, SPEC);
    deliver(&left, &mut right, STATE);
    right.advance(Duration::from_secs(10));
    (left, right)
}

#[test]
fn child_is_idle_only_after_its_state_is_stored() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.answers_put = false;
    go_idle(&mut solo, b"1");
    assert_eq!(solo.status("x"), Some(Status::Stopping));
    solo.answers_put = true;
    solo.input(Input::Answer(solo.unanswered.unwrap(), Answer::Put(vec![PutOutcome::Applied])));
    assert_eq!((solo.status("x"), solo.published("x")), (Some(Status::Idle), None));
    assert_eq!(solo.started.len(), 1);
}

#[test]
fn wake_and_idle_stop_take_six_store_requests_and_one_more_for_changed_state() {
    let mut solo = TestNode::new();
    solo.enforces_cas = true;
    solo.running("x");
    go_idle(&mut solo, b"1");
    for (before, after, requests) in [(b"1", b"1", 6), (b"1", b"2", 7), (b"2", b"2", 6)] {
        solo.store_requests = 0;
        wake(&mut solo);
        assert_eq!(inherited(&solo), Some(&before[..]));
        solo.ready("x");
        go_idle(&mut solo, after);
        solo.advance(Duration::from_secs(1));
        assert_eq!((solo.status("x"), solo.store_requests), (Some(Status::Idle), requests));
    }
}

#[test]
fn unchanged_state_is_written_if_a_checkpoint_in_flight_would_replace_it() {
    let mut solo = TestNode::new();
    solo.running("x");
    go_idle(&mut solo, b"1");
    wake(&mut solo);
    solo.ready("x");
    let run = solo.run_of("x");
    let before = solo.store[&Key::new(STATE)].clone();
    solo.answers_put = false;
    solo.input(Input::ChildCheckpoints { child: id("x"), run, number: 1, state: "2".into() });
    solo.answers_put = true;
    go_idle(&mut solo, b"1");
    assert!(solo.store[&Key::new(STATE)].supersedes(&before));
}

#[test]
fn idle_stop_is_published_after_a_delay_or_with_the_next_batch() {
    let causes: [fn(&mut TestNode); 2] =
        [|solo| solo.advance(Duration::from_millis(50)), |solo| solo.running("y")];
    for cause in causes {
        let mut solo = TestNode::new();
        solo.running("x");
        time_out(&mut solo);
        assert_eq!(solo.published("x"), Some(ReportPhase::Running));
        cause(&mut solo);
        assert_eq!(solo.published("x"), Some(ReportPhase::Stopping));
    }
}

#[test]
fn idle_mark_replaces_an_older_record_than_expected() {
    let mut solo = TestNode::new();
    solo.enforces_cas = true;
    solo.running("x");
    solo.store.get_mut(&Key::new(SPEC)).unwrap().stamp.version.hlc -= 1;
    go_idle(&mut solo, b"1");
    assert_eq!(solo.store[&Key::new(SPEC)].stamp, solo.node.inspect().record(&id("x")).unwrap().0);
}

#[test]
fn creations_that_wait_for_a_store_share_one_request() {
    let mut solo = TestNode::new();
    solo.answers_put = false;
    solo.store_requests = 0;
    for child in (0..100).map(|number| format!("c{number}")) {
        solo.request(Request::Wake { id: id(&child), spec: Some(spec(&child).into()) });
    }
    let sent = solo.store_requests;
    assert!(sent <= 4, "{sent}");
    let answer = Answer::Put(vec![PutOutcome::Applied]);
    solo.node.handle(solo.now, Input::Answer(solo.unanswered.unwrap(), answer));
    assert!(std::iter::from_fn(|| solo.node.poll_output()).any(
        |it| matches!(it, Output::Membership(_, MembershipRequest::Put(it)) if it.len() == 100 - sent)
    ));
}

#[test]
fn idle_state_outlives_the_retention_and_a_crash_after_waking() {
    let mut solo =
        TestNode::with(&Config { retention: Duration::from_secs(60), ..Config::default() });
    solo.running("x");
    go_idle(&mut solo, b"1");
    (0..10).for_each(|_| solo.advance(Duration::from_secs(60)));
    wake(&mut solo);
    solo.ready("x");
    assert_eq!((solo.started.len(), inherited(&solo)), (2, Some(&b"1"[..])));
    let mut successor = TestNode::new();
    deliver(&solo, &mut successor, STATE);
    deliver(&solo, &mut successor, SPEC);
    assert_eq!(inherited(&successor), Some(&b"1"[..]));
}

#[test]
fn stop_pause_and_replace_win_against_any_number_of_concurrent_wakes() {
    for request in [Request::Terminate(id("x")), Request::Pause(id("x")), replace()] {
        let (mut left, mut right) = replicas();
        left.request(request);
        let requested = left.node.inspect().record(&id("x"));
        for _ in 0..20 {
            wake(&mut right);
            go_idle(&mut right, b"2");
        }
        wake(&mut right);
        assert!(left.store[&Key::new(SPEC)].supersedes(&right.store[&Key::new(SPEC)]));
        deliver(&left, &mut right, SPEC);
        right.leaves("x", b"3");
        assert_eq!(right.node.inspect().record(&id("x")), requested);
        assert_eq!(right.status("x"), left.status("x"));
        if right.status("x").is_some() {
            right.request(Request::Resume(id("x")));
            assert_eq!(inherited(&right), Some(&b"3"[..]));
        }
    }
}

#[test]
fn concurrent_wakes_write_the_same_record() {
    let (mut left, mut right) = replicas();
    wake(&mut left);
    wake(&mut right);
    assert_eq!(left.store[&Key::new(SPEC)], right.store[&Key::new(SPEC)]);
}

#[test]
fn wake_through_a_lagging_member_finds_the_pause_in_the_store() {
    let mut left = replicas().0;
    let mut lagging = TestNode::new();
    deliver(&left, &mut lagging, SPEC);
    left.request(Request::Pause(id("x")));
    lagging.store = left.store;
    lagging.enforces_cas = true;
    wake(&mut lagging);
    assert_eq!((lagging.status("x"), lagging.started.len()), (Some(Status::Paused), 0));
}

#[test]
fn woken_child_waits_for_late_state_and_reports_lost_state() {
    for arrives in [true, false] {
        let (mut left, mut right) = replicas();
        wake(&mut left);
        go_idle(&mut left, b"2");
        deliver(&left, &mut right, SPEC);
        wake(&mut right);
        assert!(right.started.is_empty());
        if arrives {
            deliver(&left, &mut right, STATE);
        } else {
            right.advance(Config::default().handover_timeout);
        }
        assert_eq!(inherited(&right).unwrap(), if arrives { b"2" } else { b"1" });
        assert_eq!(
            right.events.iter().any(|it| matches!(it, Event::HandoverLost { .. })),
            !arrives
        );
    }
}

#[test]
fn wake_reads_only_the_local_replica_if_that_has_the_announced_state() {
    for is_current in [true, false] {
        let (mut left, mut right) = replicas();
        right.node.session.capabilities.as_mut().unwrap().quorum_records = true;
        wake(&mut left);
        go_idle(&mut left, b"2");
        deliver(&left, &mut right, SPEC);
        if is_current {
            deliver(&left, &mut right, STATE);
        }
        // A read finds the state on another member.
        right.store = left.store;
        wake(&mut right);
        assert_eq!(right.read_quorums, Vec::from_iter(is_current.then_some(1)));
        assert_eq!(inherited(&right), Some(&b"2"[..]));
    }
}

#[test]
fn request_during_the_idle_stop_takes_effect() {
    let cases = [
        (Request::Terminate(id("x")), None),
        (Request::Pause(id("x")), Some(Status::Paused)),
        (replace(), Some(Status::Starting)),
    ];
    for (request, status) in cases {
        let mut solo = TestNode::new();
        solo.running("x");
        time_out(&mut solo);
        solo.request(request);
        solo.leaves("x", b"1");
        assert_eq!(solo.status("x"), status);
        assert_eq!(solo.store.contains_key(&Key::new(STATE)), status.is_some());
    }
}

#[test]
fn only_resume_starts_a_paused_child() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.request(Request::Pause(id("x")));
    assert_eq!(solo.stopped[0].2, StopReason::Paused);
    solo.leaves("x", b"1");
    let on_demand = Request::Wake { id: id("x"), spec: Some(spec("x").into()) };
    for request in [on_demand, Request::Restart(id("x")), replace()] {
        solo.request(request);
        assert_eq!(solo.status("x"), Some(Status::Paused));
    }
    solo.request(Request::Resume(id("x")));
    assert_eq!((solo.started.len(), inherited(&solo)), (2, Some(&b"1"[..])));
}

#[test]
fn temporary_child_refuses_a_pause() {
    let mut solo = TestNode::new();
    solo.start(spec("job").restart(Restart::Temporary)).unwrap();

    solo.request(Request::Pause(id("job")));
    let Some((_, Reply::Exists(Err(error)))) = solo.replies.pop() else { panic!("accepted") };
    assert!(error.to_string().contains("let it finish"), "{error}");
}

/// Rolls the store back to `backup`.
fn roll_back(solo: &mut TestNode, backup: &BTreeMap<Key, Record>) {
    solo.store.clone_from(backup);
    solo.event(membership::Event::Reset { rolled_back: true });
    solo.event(membership::Event::MemberUp(info("a", MemberStatus::Active)));
    solo.event(membership::Event::Shared(backup.clone().into_iter().collect()));
    solo.event(membership::Event::Synced);
}

#[test]
fn resume_after_data_loss_is_stored_and_leaves_the_child_running() {
    let mut solo = TestNode::new();
    solo.running("x");
    let backup = solo.store.clone();
    roll_back(&mut solo, &backup);
    solo.request(Request::Resume(id("x")));
    assert_ne!(solo.store, backup);
    assert_eq!((solo.stopped.len(), solo.status("x")), (0, Some(Status::Running)));
}

#[test]
fn suspended_state_is_written_back_after_every_wipe_and_rollback() {
    let suspensions: [fn(&mut TestNode); 2] =
        [time_out, |solo| _ = solo.request(Request::Pause(id("x")))];
    for suspend in suspensions {
        let mut solo = TestNode::new();
        solo.running("x");
        let mut backup = BTreeMap::new();
        for state in [b"1", b"2"] {
            suspend(&mut solo);
            solo.leaves("x", state);
            let before = solo.store.clone();
            for _ in 0..2 {
                roll_back(&mut solo, &backup);
                assert_eq!(solo.store, before);
            }
            solo.request(Request::Resume(id("x")));
            assert_eq!(inherited(&solo), Some(&state[..]));
            solo.ready("x");
            backup = before;
        }
    }
}

#[test]
fn last_holder_restores_a_checkpoint_that_it_only_read() {
    let mut author = replicas().0;
    let mut reader = TestNode::new();
    author.store.get_mut(&Key::new(STATE)).unwrap().stamp.version.author = boot("b");
    deliver(&author, &mut reader, SPEC);
    deliver(&author, &mut reader, STATE);
    wake(&mut reader);
    time_out(&mut reader);
    reader.exit("x", ExitReason::Normal);
    let before = reader.store.clone();
    for _ in 0..2 {
        roll_back(&mut reader, &BTreeMap::new());
        assert_eq!(reader.store, before);
    }
}

#[test]
fn pause_announces_the_state_to_the_owner_without_delaying_a_drain() {
    let mut solo = TestNode::new();
    let child = TestNode::child_of("b");
    solo.running("x");
    go_idle(&mut solo, b"1");
    solo.running(&child);
    solo.join("b");
    solo.publish_metadata("b");
    solo.request(Request::Pause(id(&child)));
    solo.leaves(&child, b"1");
    assert!(matches!(solo.published(&child), Some(ReportPhase::Released { lineage: Some(_), .. })));
    assert_eq!(solo.status(&child), Some(Status::Paused));
    solo.drain_me();
    let Some((_, Reply::Drained(drained))) = solo.replies.pop() else { panic!("still draining") };
    assert_eq!([drained.moved, drained.stopped, drained.left_behind].concat(), []);
}

#[test]
fn draining_member_still_wakes_children() {
    let (mut solo, _) = replicas();
    solo.running("caller");
    solo.join("b");
    solo.drain_me();
    wake(&mut solo);
    assert!(matches!(solo.status("x"), Some(Status::Pending { .. })));
}

#[test]
fn suspended_statuses_use_a_json_state_that_earlier_clients_know() {
    for status in [Status::Idle, Status::Paused] {
        let json = json!({"state": "stopping", "suspended": status.name()});
        assert_eq!(json!(status), json);
        assert_eq!(serde_json::from_value::<Status>(json).unwrap(), status);
    }
    assert_eq!(json!(Status::Stopping), json!({"state": "stopping"}));
}
