//! Alarms (R35).

use super::{state_loss::roll_back, *};
use crate::{
    history::SpecPosition,
    node::wire::{AlarmRecord, alarm_key, state_key, to_json},
    record::{Stage, Stamp},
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

/// The author of the copies that 0.8.0 writes to `alarm/<id>`.
const COPY: BootId = BootId::from_random(0);
/// A process of 0.3.0, which has its alarms only in that record.
const PROCESS: BootId = BootId::from_random(77);

/// Delivers the record `alarm/<id>`, above the stored one and the latest alarm change.
fn write_record(solo: &mut TestNode, child: &str, at: Option<u64>, author: BootId) {
    let key = alarm_key(&id(child));
    let node = solo.node.inspect();
    let spec = SpecPosition::of(node.record(&id(child)).unwrap().0.version);
    let kind = Kind::new("k").unwrap();
    let alarm = at.map(|at| AlarmRecord { at: WallTime::from_millis(at), kind, spec });
    let value = alarm.map(|alarm| to_json(&alarm).unwrap());

    let above = solo.store.get(&key).map_or(0, |stored| stored.stamp.version.hlc + 1);
    let changed = solo.node.children.get(&id(child)).unwrap().latest_alarm().changed;
    let version = Version::of(changed.max(above), author, value.as_deref());
    let record = Record { stamp: Stamp { version, stage: Stage::Live }, value };

    solo.store.insert(key.clone(), record.clone());
    solo.event(membership::Event::Shared(vec![(key, record)]));
}

/// Returns a node that has only the stored records, without those under `lost`.
fn restarted(solo: &TestNode, lost: &[Key]) -> TestNode {
    let mut next = TestNode::new();
    next.store = solo.store.clone();
    next.store.retain(|key, _| !lost.contains(key));
    next.event(membership::Event::Shared(next.store.clone().into_iter().collect()));
    next
}

fn change(solo: &mut TestNode, change: AlarmChange) {
    solo.input(Input::ChildSetsAlarm { child: id("x"), run: solo.run_of("x"), number: 2, change });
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
    assert_eq!(due_time(&solo), None);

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
    solo.publish_metadata("b");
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
    set(&mut solo, "x", DUE + 1_000);
    reach(&mut solo, DUE + 1_000);
    assert_eq!(solo.alarms.len(), 2);
    handle(&mut solo, first);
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
fn alarm_is_written_back_after_the_store_has_lost_it() {
    let mut solo = armed();
    solo.store.clear();
    roll_back(&mut solo);
    assert_eq!(due_time(&restarted(&solo, &[])), Some(DUE));
}

#[test]
fn alarm_is_collected_only_with_its_child() {
    let mut solo =
        TestNode::with(&Config { retention: Duration::from_secs(60), ..Config::default() });
    for child in ["x", "stopped"] {
        solo.running(child);
        set(&mut solo, child, DUE * 1_000);
        write_record(&mut solo, child, Some(DUE * 1_000), COPY);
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
fn alarm_is_stored_only_in_the_history() {
    let mut solo = armed();
    change(&mut solo, AlarmChange::Cancel);
    assert!(!solo.store.contains_key(&alarm_key(&id("x"))));
}

/// An owner of 0.8.0 would write a deleted copy again, in an endless loop.
#[test]
fn copy_that_equals_the_history_stays() {
    let mut solo = armed();
    let puts = solo.puts.len();
    write_record(&mut solo, "x", Some(DUE), COPY);
    solo.advance(Duration::from_secs(10));
    assert_eq!(solo.puts.len(), puts);
}

/// The record decides if there is no entry, both in this release and in 0.8.0.
#[test]
fn ended_alarm_does_not_return_from_its_record_if_the_history_is_lost() {
    let endings: [fn(&mut TestNode); 3] = [
        |solo| change(solo, AlarmChange::Cancel),
        |solo| change(solo, AlarmChange::At(WallTime::from_millis(DUE * 2))),
        |solo| {
            reach(solo, DUE);
            handle(solo, solo.alarms[0]);
        },
    ];
    for (end, author) in endings.iter().flat_map(|end| [(end, COPY), (end, PROCESS)]) {
        let mut solo = armed();
        write_record(&mut solo, "x", Some(DUE), author);
        end(&mut solo);

        let record = &solo.store[&alarm_key(&id("x"))];
        assert_eq!((&record.value, record.stamp.version.author), (&None, COPY));
        assert_eq!(due_time(&restarted(&solo, &[])), due_time(&solo), "the history must decide");
        assert_eq!(due_time(&restarted(&solo, &[state_key(&id("x"))])), None);
    }
}

/// 0.8.0 has cancelled the alarm during a rollback, and has stopped before it could update the copy.
#[test]
fn next_owner_deletes_the_copy_of_a_cancelled_alarm() {
    let mut solo = armed();
    write_record(&mut solo, "x", Some(DUE), COPY);
    let copy = solo.store[&alarm_key(&id("x"))].clone();
    change(&mut solo, AlarmChange::Cancel);
    solo.store.insert(alarm_key(&id("x")), copy);

    let mut next = restarted(&solo, &[]);
    reach(&mut next, DUE);
    assert_eq!((due_time(&next), next.alarms.len()), (None, 0));
    assert_eq!(next.store[&alarm_key(&id("x"))].value, None);
}

#[test]
fn late_copy_is_ignored_and_deleted() {
    let mut solo = armed();
    for _ in 0..2 {
        write_record(&mut solo, "x", Some(DUE * 2), COPY);
        assert_eq!((due_time(&solo), &solo.store[&alarm_key(&id("x"))].value), (Some(DUE), &None));
    }
}

#[test]
fn alarm_that_is_only_in_its_record_is_kept_and_written_back() {
    for author in [COPY, PROCESS] {
        let mut solo = TestNode::new();
        solo.running("x");
        write_record(&mut solo, "x", Some(DUE), author);
        solo.store.clear();
        roll_back(&mut solo);
        assert_eq!(due_time(&restarted(&solo, &[])), Some(DUE));
    }
}

#[test]
fn later_change_by_0_3_0_decides() {
    let mut solo = armed();
    write_record(&mut solo, "x", Some(DUE * 2), PROCESS);
    assert_eq!(due_time(&solo), Some(DUE * 2));
    set(&mut solo, "x", DUE);
    assert_eq!(due_time(&solo), Some(DUE));
    write_record(&mut solo, "x", None, PROCESS);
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
