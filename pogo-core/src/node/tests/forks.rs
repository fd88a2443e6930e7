//! Losing state is reported and retained, and `keep` says whether a checkpoint may have been stored (R9).

use super::{
    checkpoints::{forks, losses, stored_state},
    requests::without_cas,
    *,
};
use crate::{
    node::wire::state_key,
    spec::{Exclusivity, Restart},
};

/// Returns an isolated node that has created `x` after `launched` seconds, and written so many checkpoints.
fn isolated(launched: u64, checkpoints: u64, state: &'static [u8]) -> TestNode {
    let mut solo = without_cas();
    solo.advance(Duration::from_secs(launched));
    solo.running("x");
    (1..=checkpoints).for_each(|number| solo.keeps("x", number, state));
    solo
}

fn receive_state(solo: &mut TestNode, from: &TestNode) {
    let key = state_key(&id("x"));
    solo.store.insert(key.clone(), from.store[&key].clone());
    solo.event(membership::Event::Shared(vec![(key.clone(), from.store[&key].clone())]));
}

/// Returns a node whose single checkpoint has lost to the three of an earlier instance.
fn loser() -> TestNode {
    let mut solo = isolated(60, 1, b"short");
    receive_state(&mut solo, &isolated(1, 3, b"long"));
    solo
}

#[test]
fn longer_history_wins_against_a_later_launch_and_the_loser_is_retained() {
    let mut solo = loser();
    assert_eq!(solo.stopped[0].2, StopReason::Superseded);
    solo.leaves("x", b"short");
    assert_eq!(solo.started[1].inherited.as_deref(), Some(&b"long"[..]));
    assert_eq!((forks(&solo), losses(&solo)), (vec![("short".into(), None)], 1));
    assert_eq!(solo.node.inspect().forked_children(), [id("x")]);
}

#[test]
fn completion_ends_only_the_state_that_its_run_has_seen() {
    let mut solo = without_cas();
    solo.advance(Duration::from_secs(60));
    solo.start(spec("x").restart(Restart::Transient)).unwrap();
    solo.ready("x");
    solo.keeps("x", 1, b"short");
    solo.exit("x", ExitReason::Normal);
    solo.advance(Duration::from_secs(1));
    assert_eq!((solo.published("x"), solo.started.len()), (Some(ReportPhase::Done), 1));

    receive_state(&mut solo, &isolated(1, 3, b"long"));
    solo.advance(Duration::from_secs(1));

    assert_eq!(solo.started.len(), 2, "the child continues from the unseen state");
    assert_eq!(solo.started[1].inherited.as_deref(), Some(&b"long"[..]));
}

#[test]
fn fork_is_deleted_with_its_child() {
    let mut solo = loser();
    solo.terminate("x");
    assert_eq!(forks(&solo), []);
}

#[test]
fn fork_is_collected_after_the_retention() {
    let mut solo = loser();
    solo.node.config.retention = Duration::from_secs(60);
    solo.node.session.capabilities.as_mut().unwrap().collects = true;
    solo.advance(Duration::from_secs(50));
    assert_eq!(forks(&solo).len(), 1);
    solo.advance(Duration::from_secs(30));
    assert_eq!((forks(&solo), solo.node.inspect().forked_children()), (vec![], vec![]));
    assert_eq!(stored_state(&solo, "x").unwrap(), "long");
}

#[test]
fn fork_of_an_exclusive_child_outlasts_the_retention() {
    let mut solo = loser();
    solo.node.config.retention = Duration::from_secs(60);
    solo.node.config.exclusivity = Exclusivity::Strict;
    solo.node.session.capabilities.as_mut().unwrap().collects = true;

    solo.advance(Duration::from_secs(200));
    assert_eq!(solo.node.inspect().forked_children(), [id("x")]);

    solo.terminate("x");
    assert_eq!(forks(&solo), []);
}

#[test]
fn superseded_state_is_retained_until_the_run_has_merged_it() {
    for (usage, expected) in [(StateUsage::Merged, (0, 0)), (StateUsage::DoesNotMerge, (1, 1))] {
        let mut solo = TestNode::new();
        solo.running("x");
        let theirs = checkpoints::left_elsewhere(&solo, Some(boot("a")));
        solo.event(membership::Event::Shared(vec![(state_key(&id("x")), theirs)]));
        assert_eq!((solo.absorbed.len(), forks(&solo).len()), (1, 1));
        solo.input(Input::ChildUsesState { child: id("x"), run: solo.run_of("x"), usage });
        assert_eq!((forks(&solo).len(), losses(&solo)), expected);
    }
}

#[test]
fn failed_checkpoint_is_unknown_only_if_an_attempt_may_have_been_applied() {
    let backend = "test";
    let reason = String::new;
    let failures = [
        (membership::MembershipError::Unavailable { backend, reason: reason() }, false),
        (membership::MembershipError::Ambiguous { backend, reason: reason() }, true),
    ];
    for (first, is_unknown) in failures {
        let mut solo = TestNode::new();
        solo.running("x");
        solo.keeps("x", 1, b"stored");
        solo.answers_put = false;
        solo.keeps("x", 2, b"failed");
        for error in [first, membership::MembershipError::Denied { backend, reason: reason() }] {
            let request = solo.unanswered.take().unwrap();
            solo.input(Input::Answer(request, Answer::Failed(error)));
            solo.advance(Duration::from_secs(1));
        }
        assert_eq!(
            (solo.unknown.len(), solo.checkpoint_results.len()),
            if is_unknown { (1, 1) } else { (0, 2) }
        );
        solo.exit("x", ExitReason::Failed("no".to_owned()));
        solo.advance(Duration::from_secs(1));
        assert_eq!(solo.started[1].inherited.as_deref(), Some(&b"stored"[..]));
    }
}

#[test]
fn concurrent_checkpoints_share_one_write() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.answers_put = false;
    (1..=3).for_each(|number| solo.keeps("x", number, b"early"));
    solo.keeps("x", 4, b"last");
    solo.answers_put = true;
    solo.puts.clear();
    let request = solo.unanswered.take().unwrap();
    solo.input(Input::Answer(request, Answer::Put(vec![PutOutcome::Applied])));
    assert_eq!(solo.checkpoint_results, [1, 2, 3, 4].map(|number| (number, None)));
    assert_eq!((solo.puts.len(), stored_state(&solo, "x").unwrap()), (1, "last".into()));
}
