//! A member announces a checkpoint that the store has lost (R9).

use super::{
    checkpoints::{forks, losses},
    state_loss::{node, roll_back, strict, waits_for, witness, write, write_back},
    *,
};
use crate::{
    id::StateSequence,
    node::wire::{spec_key, state_key},
    record::Stage,
    spec::Restart,
};

const MINUTE: Duration = Duration::from_secs(60);

fn go_back_to(solo: &mut TestNode, child: &str, older: &Record) {
    solo.store.insert(state_key(&id(child)), older.clone());
    roll_back(solo);
}

/// Returns a new process that knows only the store of `survivor`.
fn newcomer(survivor: &TestNode) -> TestNode {
    let mut solo = node(&strict());
    solo.store = survivor.store.clone();
    solo.event(membership::Event::Shared(solo.store.clone().into_iter().collect()));
    solo.advance(MINUTE);
    solo
}

/// Returns a node that runs the child `x`, and a peer's announcement of its checkpoint.
fn holder() -> (TestNode, Record) {
    let mut solo = node(&strict());
    solo.start(spec("x").restart(Restart::Transient)).unwrap();
    solo.ready("x");
    solo.keeps("x", 1, b"1");

    let known = solo.node.children.get(&id("x")).unwrap().desired().unwrap();
    let record = register::announcing(known, StateSequence::new(1), boot("b"), 1 << 40).unwrap();
    (solo, record)
}

fn receive(solo: &mut TestNode, announcement: Record) {
    solo.store.insert(spec_key(&id("x")), announcement.clone());
    solo.event(membership::Event::Shared(vec![(spec_key(&id("x")), announcement)]));
}

#[test]
fn new_process_waits_until_the_checkpoint_is_written_back() {
    let (mut survivor, child, [older, latest]) = witness(&strict());
    go_back_to(&mut survivor, &child, &older);

    let mut later = newcomer(&survivor);
    assert!(later.started.is_empty());
    assert!(waits_for(&later, &child).unwrap().contains("missing"));
    assert_eq!(later.store[&state_key(&id(&child))], older);

    write(&mut later, &child, &latest);
    assert_eq!(later.started[0].inherited.as_deref(), Some(&b"2"[..]));
}

#[test]
fn accepted_loss_delays_no_later_process() {
    let (mut survivor, child, [older, _]) = witness(&strict());
    go_back_to(&mut survivor, &child, &older);

    let mut later = newcomer(&survivor);
    let query = later.node.inspect().rollback_query(&id(&child)).unwrap();
    let accepted = query.found(vec![Some(older)]).accept_rollback().unwrap();
    write(&mut later, &child, &accepted.record);

    for solo in [newcomer(&later), later] {
        assert_eq!(solo.started[0].inherited.as_deref(), Some(&b"1"[..]));
    }
}

/// Returns a member that has marked the second checkpoint of a child as missing, and the record of the first.
fn after_wipe(config: &Config) -> (TestNode, String, Record) {
    let (mut survivor, child, [older, _]) = witness(config);
    survivor.store.clear();
    roll_back(&mut survivor);
    (survivor, child, older)
}

/// Returns a member that has run the child until its first checkpoint, and then finds the store of `survivor`.
fn returning_holder(config: &Config, survivor: &TestNode, child: &str) -> TestNode {
    let mut holder = node(config);
    holder.running(child);
    holder.keeps(child, 1, b"1");

    holder.store = survivor.store.clone();
    roll_back(&mut holder);
    holder
}

#[test]
fn returning_holder_retains_its_older_checkpoint_and_waits() {
    let (survivor, child, _) = after_wipe(&strict());
    let mut holder = returning_holder(&strict(), &survivor, &child);
    assert_eq!(holder.stopped[0].2, StopReason::Superseded);
    holder.exit(&child, ExitReason::Normal);
    holder.advance(MINUTE);

    assert_eq!((holder.started.len(), forks(&holder)), (1, vec![("1".into(), None)]));
    for solo in [newcomer(&holder), holder] {
        assert!(waits_for(&solo, &child).unwrap().contains("missing"));
    }
}

/// A member of 0.8.0 writes any copy over the marker.
#[test]
fn older_checkpoint_that_replaces_the_marker_does_not_end_the_wait() {
    let (survivor, child, older) = after_wipe(&strict());
    let mut later = newcomer(&survivor);
    write_back(&mut later, &child, older);
    later.advance(MINUTE);

    for solo in [newcomer(&later), later] {
        assert!(solo.started.is_empty());
        assert!(waits_for(&solo, &child).unwrap().contains("missing"));
    }
}

#[test]
fn available_child_reports_the_loss_if_an_older_checkpoint_replaces_the_marker() {
    let (survivor, child, older) = after_wipe(&Config::default());
    let mut later = node(&Config::default());
    later.join("b");
    later.store = survivor.store;
    later.event(membership::Event::Shared(later.store.clone().into_iter().collect()));
    later.report("b", &child, ReportPhase::Running);

    write_back(&mut later, &child, older);
    later.down("b", DownReason::Left);
    later.advance(MINUTE);
    assert_eq!(later.started[0].inherited.as_deref(), Some(&b"1"[..]));
    assert_eq!(losses(&later), 1);
}

/// Returns a member that has seen the store lose the latest checkpoint of a paused child.
fn witness_of_paused_child(config: &Config) -> (TestNode, String) {
    let (mut survivor, child, [older, _]) = witness(config);
    survivor.publish_metadata("b");
    survivor.request(Request::Pause(id(&child)));
    survivor.down("b", DownReason::Left);
    survivor.event(membership::Event::Evicted);
    survivor.input(Input::Joined { me: member_id("a"), capabilities: capabilities() });
    go_back_to(&mut survivor, &child, &older);
    (survivor, child)
}

#[test]
fn paused_available_child_learns_of_the_loss_on_a_later_process() {
    let (survivor, child) = witness_of_paused_child(&Config::default());
    let mut later = node(&Config::default());
    later.store = survivor.store;
    later.event(membership::Event::Shared(later.store.clone().into_iter().collect()));

    later.request(Request::Resume(id(&child)));
    later.advance(MINUTE);
    assert_eq!(later.started[0].inherited.as_deref(), Some(&b"1"[..]));
    assert_eq!(losses(&later), 1);
}

#[test]
fn paused_child_stays_paused_and_waits_after_its_resume() {
    let (survivor, child) = witness_of_paused_child(&strict());
    let mut later = newcomer(&survivor);
    assert_eq!(later.status(&child), Some(Status::Paused));

    later.request(Request::Resume(id(&child)));
    later.advance(MINUTE);
    assert!(waits_for(&later, &child).unwrap().contains("missing"));
}

#[test]
fn loss_is_not_announced_if_the_child_starts_again_at_once() {
    let (mut survivor, child, [older, _]) = witness(&Config::default());
    let before = survivor.store[&spec_key(&id(&child))].clone();

    go_back_to(&mut survivor, &child, &older);
    assert_eq!(survivor.store[&spec_key(&id(&child))], before);
}

#[test]
fn loss_is_not_announced_if_the_child_has_continued() {
    let (mut survivor, child, [older, _]) = witness(&strict());
    let before = survivor.store[&spec_key(&id(&child))].clone();
    survivor.store.insert(state_key(&id(&child)), older);
    let mut early = newcomer(&survivor);
    early.ready(&child);
    early.keeps(&child, 1, b"other");

    go_back_to(&mut survivor, &child, &early.store[&state_key(&id(&child))]);
    assert_eq!(survivor.store[&spec_key(&id(&child))], before);
}

#[test]
fn holder_of_the_announced_checkpoint_keeps_running() {
    let (mut solo, announcement) = holder();
    receive(&mut solo, announcement);
    assert_eq!((solo.stopped.len(), solo.status("x")), (0, Some(Status::Running)));
}

#[test]
fn announcement_loses_to_a_concurrent_stop_or_pause() {
    for request in [Request::Terminate(id("x")), Request::Pause(id("x"))] {
        let (mut solo, announcement) = holder();
        solo.request(request);
        assert!(solo.store[&spec_key(&id("x"))].stamp > announcement.stamp);
    }
}

#[test]
fn late_announcement_does_not_undo_a_completion() {
    let (mut solo, announcement) = holder();
    solo.exit("x", ExitReason::Normal);
    solo.advance(Duration::from_secs(2));
    assert_eq!(solo.status("x"), None);

    receive(&mut solo, announcement);
    assert_eq!(solo.store[&spec_key(&id("x"))].stamp.stage, Stage::Done);
    assert_eq!((solo.started.len(), solo.status("x")), (1, None));
}
