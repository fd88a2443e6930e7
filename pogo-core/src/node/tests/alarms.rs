//! Alarms (R35).

use super::{state_loss::roll_back, *};
use crate::{
    history::SpecPosition,
    node::wire::{AlarmRecord, alarm_key, to_json},
};

/// The due time of the alarms here, a minute after a test node has started.
const DUE: u64 = 1_060_000;

fn set(solo: &mut TestNode, child: &str, at: u64) {
    let run = solo.run_of(child);
    let change = AlarmChange::At(WallTime::from_millis(at));
    solo.input(Input::ChildSetsAlarm { child: id(child), run, number: 1, change });
}

/// Returns a node whose running child `x` has an alarm at `DUE`.
fn armed() -> TestNode {
    let mut solo = TestNode::new();
    solo.running("x");
    set(&mut solo, "x", DUE);
    assert_eq!(solo.alarm_results, [None]);
    solo
}

/// Holds the wall clock at `millis` while the timers of ten seconds fire.
fn reach(solo: &mut TestNode, millis: u64) {
    solo.now.wall = WallTime::from_millis(millis);
    solo.advance(Duration::from_secs(10));
    solo.now.wall = WallTime::from_millis(millis);
}

fn handle(solo: &mut TestNode, (run, number): (RunId, u64)) {
    solo.input(Input::ChildHandledAlarm { child: id("x"), run, number });
}

/// Returns the tombstone that 0.3.0 writes when its run has handled the stored alarm.
fn handled_by_0_3_0(solo: &TestNode) -> Record {
    let mut stamp = solo.store[&alarm_key(&id("x"))].stamp;
    stamp.version =
        Version::of(stamp.version.hlc, BootId::from_random(stamp.version.author.bits() + 1), None);
    Record { stamp, value: None }
}

/// Delivers an alarm record above the stored one. Without `author`, it is a copy.
fn overwrite_record(solo: &mut TestNode, at: u64, author: Option<u128>) {
    let key = alarm_key(&id("x"));
    let node = solo.node.inspect();
    let spec = SpecPosition::of(node.record(&id("x")).unwrap().0.version);
    let alarm = AlarmRecord {
        at: WallTime::from_millis(at),
        kind: node.spec(&id("x")).unwrap().kind.clone(),
        spec,
    };
    let mut record = Record { value: Some(to_json(&alarm).unwrap()), ..solo.store[&key].clone() };
    record.stamp.version.hlc += 10;
    record.stamp.version.author = author.map_or(record.stamp.version.author, BootId::from_random);
    solo.store.insert(key.clone(), record.clone());
    solo.event(membership::Event::Shared(vec![(key, record)]));
}

fn due_time(solo: &TestNode) -> Option<u64> {
    solo.node.inspect().alarm(&id("x")).map(WallTime::as_millis)
}

fn go_idle(solo: &mut TestNode, child: &str) {
    solo.input(Input::ChildSuspends { child: id(child), run: solo.run_of(child) });
    solo.leaves(child, b"1");
    assert_eq!(solo.status(child), Some(Status::Idle));
}

#[test]
fn alarm_is_not_early_and_each_run_receives_it_until_one_has_handled_it() {
    let mut solo = armed();
    reach(&mut solo, DUE - 10);
    assert_eq!(solo.alarms, []);
    reach(&mut solo, DUE);
    assert_eq!(solo.alarms.len(), 1);
    assert!(!solo.node.inspect().may_go_idle(&id("x")));

    solo.exit("x", ExitReason::Failed("bad".to_owned()));
    reach(&mut solo, DUE);
    solo.ready("x");
    let [first, second] = solo.alarms[..] else { panic!("{:?}", solo.alarms) };
    assert_ne!(first.0, second.0);
    handle(&mut solo, second);
    assert_eq!(solo.store[&alarm_key(&id("x"))].value, None);

    solo.exit("x", ExitReason::Failed("bad".to_owned()));
    reach(&mut solo, DUE);
    assert_eq!((solo.started.len(), solo.alarms.len()), (3, 2));
}

#[test]
fn waiting_alarm_writes_nothing_and_then_wakes_an_idle_child() {
    let mut solo = armed();
    go_idle(&mut solo, "x");
    let puts = solo.puts.len();
    let published = solo.published.clone();
    for left in [50_000, 5_000, 500] {
        reach(&mut solo, DUE - left);
    }
    assert_eq!((solo.puts.len(), &solo.published, solo.started.len()), (puts, &published, 1));
    reach(&mut solo, DUE);
    assert_eq!(solo.started[1].inherited.as_deref(), Some(&b"1"[..]));
    assert_eq!(solo.alarms.iter().map(|it| it.0).collect::<Vec<_>>(), [solo.run_of("x")]);
}

#[test]
fn next_owner_wakes_a_child_whose_owner_has_failed_to() {
    let mut former = TestNode::new();
    let child = TestNode::child_of("b");
    former.running(&child);
    set(&mut former, &child, DUE);
    go_idle(&mut former, &child);
    let mut solo = TestNode::new();
    solo.join("b");
    solo.upgrade("b");
    solo.store = former.store;
    solo.event(membership::Event::Shared(solo.store.clone().into_iter().collect()));
    reach(&mut solo, DUE);
    assert_eq!(solo.status(&child), Some(Status::Idle));
    solo.down("b", DownReason::Failed);
    reach(&mut solo, DUE);
    assert_eq!((solo.started.len(), solo.alarms.len()), (1, 1));
}

#[test]
fn paused_child_receives_its_alarm_when_it_is_resumed() {
    let mut solo = armed();
    solo.request(Request::Pause(id("x")));
    solo.leaves("x", b"1");
    reach(&mut solo, DUE);
    assert_eq!((solo.started.len(), solo.alarms.len()), (1, 0));
    solo.request(Request::Resume(id("x")));
    solo.ready("x");
    assert_eq!((solo.started.len(), solo.alarms.len()), (2, 1));
}

#[test]
fn stale_acknowledgement_does_not_remove_a_newer_alarm() {
    let mut solo = armed();
    reach(&mut solo, DUE);
    let first = solo.alarms[0];
    let tombstone = handled_by_0_3_0(&solo);
    set(&mut solo, "x", DUE + 1_000);
    reach(&mut solo, DUE + 1_000);
    assert_eq!(solo.alarms.len(), 2);
    handle(&mut solo, first);
    // As from an earlier holder whose write was delayed.
    solo.event(membership::Event::Shared(vec![(alarm_key(&id("x")), tombstone)]));
    assert_eq!(due_time(&solo), Some(DUE + 1_000));
}

#[test]
fn alarm_ends_with_the_life_of_its_child() {
    for finished in [false, true] {
        let mut solo = armed();
        if !finished {
            solo.terminate("x");
        }
        let end = RunEnd { reason: ExitReason::Normal, finished, state: None };
        solo.input(Input::ChildExited { child: id("x"), run: solo.run_of("x"), end });
        reach(&mut solo, DUE);
        solo.running("x");
        reach(&mut solo, DUE);
        assert_eq!((due_time(&solo), solo.alarms.len()), (None, 0), "finished: {finished}");
    }
}

#[test]
fn change_is_refused_while_an_older_member_is_live() {
    let mut solo = TestNode::new();
    let child = TestNode::child_of("a");
    solo.running(&child);
    solo.join("b");
    set(&mut solo, &child, DUE);
    assert!(!solo.store.contains_key(&alarm_key(&id(&child))));
    solo.upgrade("b");
    set(&mut solo, &child, DUE);
    assert!(matches!(solo.alarm_results[..], [Some(_), None]), "{:?}", solo.alarm_results);
}

#[test]
fn alarm_is_written_back_after_the_store_has_lost_it() {
    let mut solo = armed();
    let record = solo.store[&alarm_key(&id("x"))].clone();
    solo.store.clear();
    roll_back(&mut solo);
    assert_eq!(solo.store.get(&alarm_key(&id("x"))), Some(&record));
    assert_eq!(due_time(&solo), Some(DUE));
}

#[test]
fn alarm_is_collected_only_with_its_child() {
    let mut solo =
        TestNode::with(&Config { retention: Duration::from_secs(60), ..Config::default() });
    for child in ["x", "stopped"] {
        solo.running(child);
        set(&mut solo, child, DUE * 1_000);
    }
    solo.terminate("stopped");
    solo.exit("stopped", ExitReason::Normal);
    (0..10).for_each(|_| solo.advance(Duration::from_secs(60)));
    assert_eq!(
        solo.store.keys().map(Key::as_str).collect::<Vec<_>>(),
        ["alarm/x", "spec/x", "state/x"]
    );
    assert_eq!(solo.node.children.len(), 1);
}

#[test]
fn stale_copy_is_ignored_and_repaired() {
    let mut solo = armed();
    let copy = solo.store[&alarm_key(&id("x"))].value.clone();
    overwrite_record(&mut solo, DUE * 2, None);
    assert_eq!((due_time(&solo), &solo.store[&alarm_key(&id("x"))].value), (Some(DUE), &copy));
}

#[test]
fn later_change_by_0_3_0_decides_even_after_that_member_has_left() {
    let mut solo = armed();
    overwrite_record(&mut solo, DUE * 2, Some(77));
    assert_eq!(due_time(&solo), Some(DUE * 2));
    set(&mut solo, "x", DUE);
    assert_eq!(due_time(&solo), Some(DUE));
    solo.event(membership::Event::Shared(vec![(alarm_key(&id("x")), handled_by_0_3_0(&solo))]));
    assert_eq!(due_time(&solo), None);
}

#[test]
fn failed_handler_has_its_own_backoff_while_the_child_runs() {
    let mut solo = armed();
    let mut now = DUE;
    reach(&mut solo, now);
    for (failures, delay) in (1..).zip([1_000, 2_000, 4_000, 8_000, 16_000, 32_000, 60_000]) {
        solo.input(Input::ChildFailedAlarm { child: id("x"), run: solo.run_of("x") });
        solo.exit("x", ExitReason::Failed("no mail server".to_owned()));
        solo.advance(Config::default().restart.first_delay * 2);
        solo.ready("x");
        reach(&mut solo, now + delay - 100);
        assert_eq!(
            (solo.started.len(), solo.alarms.len(), due_time(&solo)),
            (failures + 1, failures, Some(DUE))
        );
        now += delay + 100;
        reach(&mut solo, now);
    }
}

#[test]
fn overdue_alarm_makes_a_child_unhealthy_unless_it_is_paused() {
    let mut solo = armed();
    let is_unhealthy =
        |solo: &TestNode| solo.node.inspect().child(&id("x")).unwrap().unhealthy.is_some();
    reach(&mut solo, DUE + 59_000);
    assert!(!is_unhealthy(&solo));
    reach(&mut solo, DUE + 60_000);
    assert!(is_unhealthy(&solo));
    solo.request(Request::Pause(id("x")));
    assert!(!is_unhealthy(&solo));
    assert_eq!(solo.node.inspect().explain(&id("x")).unwrap().alarm_at_ms, Some(DUE));
}
