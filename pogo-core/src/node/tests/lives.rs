//! A stop ends a child's life: its run gets no more calls, and the next life inherits nothing (R3, R9).

use super::{checkpoints::inherited_after, *};
use crate::node::wire::{spec_key, state_key};

#[test]
fn new_life_does_not_inherit_state_whose_deletion_has_not_arrived() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.keeps("x", 1, b"old");
    let old = solo.store[&state_key(&id("x"))].clone();
    solo.terminate("x");
    solo.exit("x", ExitReason::Normal);
    solo.start(spec("x")).unwrap();
    // The end of the previous life is carried through later changes.
    solo.request(Request::Restart(id("x")));
    solo.store.insert(state_key(&id("x")), old);
    assert_eq!(inherited_after(&solo, "x"), None);
}

#[test]
fn holder_that_misses_the_stop_terminates_its_run_and_hands_nothing_over() {
    let mut holder = TestNode::new();
    let mut other = TestNode::new();
    holder.running("x");
    holder.keeps("x", 1, b"old");
    other.event(membership::Event::Shared(holder.store.clone().into_iter().collect()));
    other.terminate("x");
    other.start(spec("x")).unwrap();
    let key = spec_key(&id("x"));
    holder.event(membership::Event::Shared(vec![(key.clone(), other.store[&key].clone())]));
    assert_eq!(holder.stopped[0].2, StopReason::Terminated);
    holder.leaves("x", b"older");
    assert_eq!((holder.started.len(), &holder.started[1].inherited), (2, &None));
    assert_eq!(holder.store[&state_key(&id("x"))].value, None);
}

#[test]
fn late_deletion_does_not_remove_the_state_of_the_next_life() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.keeps("x", 1, b"old");
    solo.terminate("x");
    let deletion = solo.store[&state_key(&id("x"))].stamp;
    solo.exit("x", ExitReason::Normal);
    let mut next = TestNode::new();
    next.event(membership::Event::Shared(vec![(
        spec_key(&id("x")),
        solo.store[&spec_key(&id("x"))].clone(),
    )]));
    next.running("x");
    next.keeps("x", 1, b"new");
    assert!(next.store[&state_key(&id("x"))].stamp > deletion);
}

#[test]
fn stop_is_confirmed_after_the_local_run_is_told_to_stop() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.answers_put = false;
    solo.request(Request::Terminate(id("x")));
    let answer = Answer::Put(vec![PutOutcome::Applied]);
    solo.node.handle(solo.now, Input::Answer(solo.unanswered.unwrap(), answer));
    let outputs: Vec<_> = std::iter::from_fn(|| solo.node.poll_output()).collect();
    let stop = outputs.iter().position(|it| matches!(it, Output::StopChild { .. })).unwrap();
    assert!(outputs[stop..].iter().any(|it| matches!(it, Output::Reply(..))));
}

#[test]
fn stop_is_confirmed_once_the_holder_has_seen_it_or_is_overdue() {
    for responds in [true, false] {
        let mut solo = TestNode::new();
        let child = TestNode::child_of("b");
        solo.join("b");
        solo.learn_of_remote(spec(&child));
        let version = solo.node.inspect().record(&id(&child)).unwrap().0.version;
        solo.request(Request::Terminate(id(&child)));
        assert!(solo.replies.is_empty());
        if responds {
            solo.report_of("b", &child, version, ReportPhase::Stopping);
        } else {
            solo.advance(capabilities().view_settle);
        }
        assert!(matches!(solo.replies[..], [(_, Reply::Terminated(Ok(Terminated::Accepted)))]));
    }
}
