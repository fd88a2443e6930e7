//! A superseded instance cannot overwrite newer state.

use super::{
    checkpoints::{inherited_after, left_elsewhere, losses},
    requests::without_cas,
    *,
};
use crate::{history::StateRecord, node::wire::state_key};

/// Runs `x` with one checkpoint. Returns a later checkpoint by `b`, which is stored but not yet delivered.
fn overtake(solo: &mut TestNode, absorb_by: Option<BootId>) -> membership::Event {
    solo.enforces_cas = true;
    solo.running("x");
    solo.keeps("x", 1, b"old");
    let mut theirs = left_elsewhere(solo, None);
    let value = StateRecord::unpack(theirs.value.as_ref().unwrap()).unwrap();
    theirs.value = Some(StateRecord { absorb_by, ..value }.pack().unwrap());
    solo.store.insert(state_key(&id("x")), theirs.clone());
    solo.advance(Duration::from_secs(20));
    membership::Event::Shared(vec![(state_key(&id("x")), theirs)])
}

fn last_inherited(solo: &TestNode) -> &[u8] {
    solo.started.last().unwrap().inherited.as_ref().unwrap()
}

#[test]
fn outdated_checkpoint_is_rejected_and_the_child_restarts_from_the_newer_one() {
    let mut solo = TestNode::new();
    overtake(&mut solo, None);
    solo.keeps("x", 2, b"stale");
    assert!(
        matches!(solo.checkpoint_results[..], [(1, None), (2, Some(_))]),
        "{:?}",
        solo.checkpoint_results
    );
    assert_eq!(solo.stopped[0].2, StopReason::Superseded);
    solo.leaves("x", b"stale");
    assert_eq!((last_inherited(&solo), losses(&solo)), (&b"other"[..], 1));
}

#[test]
fn outdated_handover_does_not_replace_an_unseen_checkpoint() {
    let mut solo = TestNode::new();
    overtake(&mut solo, None);
    solo.request(Request::Restart(id("x")));
    solo.leaves("x", b"stale");
    assert_eq!((last_inherited(&solo), losses(&solo)), (&b"other"[..], 1));
}

#[test]
fn newer_checkpoint_stops_the_run_even_if_its_author_has_already_yielded() {
    for absorb_by in [None, Some(boot("a"))] {
        for mut solo in [TestNode::new(), without_cas()] {
            let newer = overtake(&mut solo, absorb_by);
            solo.event(newer);
            assert_eq!(solo.stopped.len(), 1);
            solo.exit("x", ExitReason::Normal);
            assert_eq!((last_inherited(&solo), losses(&solo)), (&b"other"[..], 0));
        }
    }
}

#[test]
fn retry_after_a_failure_inherits_the_newer_checkpoint() {
    let mut solo = TestNode::new();
    let newer = overtake(&mut solo, None);
    solo.exit("x", ExitReason::Failed("no".to_owned()));
    solo.event(newer);
    solo.advance(Duration::from_secs(1));
    assert_eq!(last_inherited(&solo), b"other");
    solo.keeps("x", 1, b"new");
    assert_eq!(solo.checkpoint_results, [(1, None), (1, None)]);
}

#[test]
fn late_checkpoint_sorts_below_the_successors_without_compare_and_set() {
    let mut solo = without_cas();
    overtake(&mut solo, None);
    let theirs = solo.store[&state_key(&id("x"))].stamp;
    solo.keeps("x", 2, b"stale");
    assert!(solo.puts.last().unwrap().record.stamp < theirs);
}

#[test]
fn longer_history_survives_a_partition_without_compare_and_set() {
    let mut solo = without_cas();
    solo.running("x");
    (1..=10).for_each(|number| solo.keeps("x", number, b"mine"));
    let key = state_key(&id("x"));
    let theirs = left_elsewhere(&solo, None);
    solo.store.insert(key.clone(), theirs.clone());
    solo.event(membership::Event::Shared(vec![(key, theirs)]));
    assert_eq!(solo.stopped, []);
    assert_eq!(inherited_after(&solo, "x").unwrap(), "mine");
}

#[test]
fn child_that_merges_keeps_running_only_if_histories_can_diverge() {
    for (mut solo, stops) in [(without_cas(), 0), (TestNode::new(), 1)] {
        let newer = overtake(&mut solo, None);
        let run = solo.run_of("x");
        solo.input(Input::ChildUsesState { child: id("x"), run, usage: StateUsage::Merges });
        solo.event(newer);
        assert_eq!(solo.stopped.len(), stops);
    }
}

#[test]
fn checkpoint_in_flight_at_a_stop_is_handed_over() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.request(Request::Restart(id("x")));
    solo.answers_put = false;
    solo.keeps("x", 1, b"last");
    solo.answers_put = true;
    solo.exit("x", ExitReason::Normal);
    assert_eq!(last_inherited(&solo), b"last");
}

#[test]
fn failure_after_a_handover_reports_the_loss() {
    let mut solo = TestNode::new();
    solo.running("x");
    let reason = ExitReason::Failed("no".to_owned());
    let end = RunEnd { reason, finished: false, state: Some("7".into()) };
    solo.input(Input::ChildExited { child: id("x"), run: solo.run_of("x"), end });
    assert_eq!(losses(&solo), 1);
}

#[test]
fn checkpoint_survives_a_handover_that_was_consumed_across_a_partition() {
    let mut solo = without_cas();
    solo.running("x");
    solo.keeps("x", 1, b"mine");
    let key = state_key(&id("x"));
    let consumed = Record { value: None, ..left_elsewhere(&solo, None) };
    solo.store.insert(key.clone(), consumed.clone());
    solo.event(membership::Event::Shared(vec![(key, consumed)]));
    assert_eq!(inherited_after(&solo, "x").unwrap(), "mine");
}

#[test]
fn checkpoint_outdates_an_instance_that_has_only_had_handovers() {
    let mut solo = without_cas();
    solo.running("x");
    for _ in 0..10 {
        solo.request(Request::Restart(id("x")));
        solo.leaves("x", b"handover");
        solo.ready("x");
    }
    let key = state_key(&id("x"));
    let theirs = left_elsewhere(&solo, None);
    solo.store.insert(key.clone(), theirs.clone());
    solo.event(membership::Event::Shared(vec![(key, theirs)]));
    assert_eq!(solo.stopped.last().unwrap().2, StopReason::Superseded);
    solo.leaves("x", b"stale");
    assert_eq!(last_inherited(&solo), b"other");
}
