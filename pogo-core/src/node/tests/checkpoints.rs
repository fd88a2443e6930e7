//! Checkpoints (R9).

use super::*;
use crate::{history::StateRecord, node::wire::state_key};

/// Returns the state that the child inherits on a new node that reads the store of `left`.
pub(super) fn inherited_after(left: &TestNode, child: &str) -> Option<bytes::Bytes> {
    let mut next = TestNode::new();
    next.store.clone_from(&left.store);
    next.event(membership::Event::Shared(left.store.clone().into_iter().collect()));
    let started = next.started.iter().find(|start| start.child == id(child));
    started.unwrap_or_else(|| panic!("{child} is not started")).inherited.clone()
}

/// Returns the state in the child's stored record.
pub(super) fn stored_state(solo: &TestNode, child: &str) -> Option<bytes::Bytes> {
    crate::history::Entry::read(&solo.store[&state_key(&id(child))])?.state()
}

/// Returns the retained states in the store, each with the member that should merge it.
pub(super) fn forks(solo: &TestNode) -> Vec<(bytes::Bytes, Option<BootId>)> {
    let forks = solo.store.iter().filter(|(key, _)| key.as_str().starts_with("fork/"));
    let forks = forks.filter_map(|(_, it)| StateRecord::unpack(it.value.as_ref()?).ok());
    forks.map(|it| (it.state, it.absorb_by)).collect()
}

#[test]
fn next_start_inherits_the_latest_checkpoint() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.keeps("x", 1, b"1");
    solo.keeps("x", 2, b"2");
    assert_eq!(solo.checkpoint_results, [(1, None), (2, None)]);
    // Simulate a crash, in which nothing is handed over.
    assert_eq!(inherited_after(&solo, "x").as_deref(), Some(&b"2"[..]));
    solo.exit("x", ExitReason::Failed("no".to_owned()));
    solo.advance(Duration::from_secs(1));
    assert_eq!(solo.started.last().unwrap().inherited.as_deref(), Some(&b"2"[..]));
    // The checkpoint remains after the successor is ready.
    solo.ready("x");
    assert_eq!(inherited_after(&solo, "x").as_deref(), Some(&b"2"[..]));
}

#[test]
fn handover_replaces_the_checkpoint_and_persists() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.keeps("x", 1, b"1");
    solo.request(Request::Restart(id("x")));
    solo.leaves("x", b"2");
    assert_eq!(solo.started.last().unwrap().inherited.as_deref(), Some(&b"2"[..]));
    solo.ready("x");
    assert_eq!(inherited_after(&solo, "x").as_deref(), Some(&b"2"[..]));
}

#[test]
fn termination_deletes_the_checkpoint() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.keeps("x", 1, b"1");
    solo.terminate("x");
    // A final checkpoint may arrive after the termination.
    solo.keeps("x", 2, b"2");
    solo.exit("x", ExitReason::Normal);
    assert_eq!(solo.store.get(&state_key(&id("x"))).unwrap().value, None);
    solo.start(spec("x")).unwrap();
    assert_eq!(
        solo.started.last().unwrap().inherited,
        None,
        "a new child must not inherit the old state"
    );
}

/// Returns a newer state record from member `b`, addressed to `absorb_by` or else to the next
/// start.
pub(super) fn left_elsewhere(solo: &TestNode, absorb_by: Option<BootId>) -> Record {
    let kind = Kind::new("k").unwrap();
    let lineage = crate::id::StateSequence::new(9);
    let state = bytes::Bytes::from_static(b"other");
    let theirs =
        StateRecord { kind, lineage, absorb_by, state, is_checkpoint: absorb_by.is_none() };
    let bytes = Some(theirs.pack().unwrap());
    let newest = solo.store.values().map(|record| record.stamp.version.hlc).max().unwrap();
    let version = Version::of(newest + 5, boot("b"), bytes.as_deref());
    let stamp = crate::record::Stamp { version, stage: crate::record::Stage::Live };
    Record { stamp, value: bytes }
}

#[test]
fn absorbed_state_does_not_replace_the_checkpoint() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.keeps("x", 1, b"mine");
    let key = state_key(&id("x"));
    let theirs = left_elsewhere(&solo, Some(boot("a")));
    solo.store.insert(key.clone(), theirs.clone());
    solo.event(membership::Event::Shared(vec![(key, theirs)]));
    assert_eq!(inherited_after(&solo, "x").as_deref(), Some(&b"mine"[..]));
}

#[test]
fn oversized_checkpoint_is_rejected_with_its_size() {
    let mut solo = TestNode::new();
    let least = solo.node.session.capabilities.as_mut().unwrap();
    least.max_value_bytes = 3;
    solo.running("x");
    solo.keeps("x", 1, b"abc");
    solo.keeps("x", 2, b"abcd");
    let (number, refusal) = solo.checkpoint_results.pop().unwrap();
    assert_eq!((number, refusal.unwrap().contains("4 bytes")), (2, true));
    assert_eq!(inherited_after(&solo, "x").as_deref(), Some(&b"abc"[..]));
}

/// A restored backup lacks the latest checkpoint.
#[test]
fn checkpoint_is_rewritten_after_a_store_rollback() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.keeps("x", 1, b"1");
    solo.store.clear();
    solo.event(membership::Event::Reset { rolled_back: true });
    solo.event(membership::Event::MemberUp(info("a", MemberStatus::Active)));
    solo.event(membership::Event::Synced);
    assert_eq!(inherited_after(&solo, "x").as_deref(), Some(&b"1"[..]));
}

/// Moves a child to `b`, which runs it if `b_runs_it`. Returns the event with which the member `c` of an older release
/// then addresses a superseded instance's state to this node.
fn left_after_a_move(solo: &mut TestNode, b_runs_it: bool) -> membership::Event {
    let child = TestNode::child_of("b");
    solo.running(&child);
    solo.join("b");
    solo.publish_metadata("b");
    solo.want("b", &child);
    solo.exit(&child, ExitReason::Normal);
    if b_runs_it {
        solo.report("b", &child, ReportPhase::Running);
    }
    let key = state_key(&id(&child));
    let mut theirs = left_elsewhere(solo, Some(boot("a")));
    theirs.stamp.version.author = boot("c");
    solo.store.insert(key.clone(), theirs.clone());
    membership::Event::Shared(vec![(key, theirs)])
}

pub(super) fn losses(solo: &TestNode) -> usize {
    solo.events.iter().filter(|event| matches!(event, Event::HandoverLost { .. })).count()
}

/// State addressed to an instance that has moved must not be dropped silently.
#[test]
fn state_is_forwarded_to_a_survivor_that_moved() {
    let mut solo = TestNode::new();
    let event = left_after_a_move(&mut solo, true);
    solo.event(event);
    assert_eq!(forks(&solo), [("other".into(), Some(boot("b")))]);
    assert_eq!(losses(&solo), 0);
    // With a lagging feed, a write of the state record could replace what the next start needs.
    assert!(solo.puts.iter().all(|it| !is_state_key(&it.key)));
}

#[test]
fn unwritten_forwarded_state_is_reported_lost_at_shutdown() {
    let mut solo = TestNode::new();
    let event = left_after_a_move(&mut solo, true);
    solo.answers_put = false;
    solo.event(event);
    solo.input(Input::Shutdown);
    assert_eq!((solo.stops, losses(&solo)), (0, 0), "shutdown must wait for the write");
    solo.advance(Config::default().handover_timeout);
    assert_eq!((solo.stops, losses(&solo)), (1, 1));
}

#[test]
fn state_for_a_child_that_is_not_running_is_reported_lost() {
    let mut solo = TestNode::new();
    let event = left_after_a_move(&mut solo, false);
    solo.event(event);
    assert_eq!((losses(&solo), forks(&solo).len()), (1, 1));
}

/// One record overwrites the other before any instance has received it.
#[test]
fn concurrent_handovers_report_one_loss() {
    let mut solo = TestNode::new();
    let child = TestNode::child_of("b");
    solo.running(&child);
    solo.join("b");
    solo.want("b", &child);
    let mut theirs = left_elsewhere(&solo, None);
    let checkpoint = StateRecord::unpack(theirs.value.as_ref().unwrap()).unwrap();
    theirs.value = Some(StateRecord { is_checkpoint: false, ..checkpoint }.pack().unwrap());
    solo.overtaken = Some(theirs);
    solo.leaves(&child, b"mine");
    let record = solo.store[&state_key(&id(&child))].clone();
    let stands = StateRecord::unpack(&record.value.unwrap()).unwrap();
    assert_eq!(&stands.state[..], b"mine");
    assert_eq!(losses(&solo), 1);
}

#[test]
fn checkpoint_of_a_running_child_emits_no_event() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.events.clear();
    let run = solo.run_of("x");
    solo.input(Input::ChildCheckpoints { child: id("x"), run, number: 1, state: "1".into() });
    assert_eq!((solo.checkpoint_results, solo.events), (vec![(1, None)], vec![]));
}
