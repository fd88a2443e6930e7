//! Checks before a move, and rejections (R31).

use super::*;

/// Returns a node that owns a child which runs on `b`, and has begun to check it.
fn checking() -> (TestNode, String) {
    let mut solo = TestNode::with(&Config { check_moves: true, ..Config::default() });
    let child = TestNode::child_of("a");
    solo.join("b");
    solo.publish_metadata("b");
    solo.learn_of_remote(spec(&child));
    assert!(!solo.wants(&child));
    (solo, child)
}

/// Returns a node that has just taken over a healthy child from `b`.
fn moved_here() -> (TestNode, String) {
    let (mut solo, child) = checking();
    answer_check(&mut solo, Ok(()));
    solo.report("b", &child, ReportPhase::Released { to: boot("a"), lineage: None });
    solo.owned("b", &OwnedKey::Report(id(&child)), None);
    (solo, child)
}

fn answer_check(solo: &mut TestNode, result: Result<(), &str>) {
    let spec = solo.checks.remove(0);
    solo.input(Input::ChildChecked { spec, result: result.map_err(str::to_owned) });
}

fn rejects(solo: &TestNode, child: &str) -> bool {
    matches!(solo.published.get(&OwnedKey::Rejection(id(child)).to_key()), Some(Some(_)))
}

fn fail(solo: &mut TestNode, child: &str, times: usize) {
    for _ in 0..times {
        solo.exit(child, ExitReason::Failed("no".to_owned()));
        solo.advance(Duration::from_secs(2));
    }
}

#[test]
fn failed_check_prevents_the_move_until_it_passes_and_views_agree() {
    let (mut solo, child) = checking();
    for _ in 0..2 {
        answer_check(&mut solo, Err("no directory"));
        assert!(rejects(&solo, &child) && !solo.wants(&child));
        solo.advance(Duration::from_secs(30));
    }
    let explanation = solo.node.inspect().explain(&id(&child)).unwrap();
    assert_eq!(explanation.rejected, [(member_id("a").name, "no directory".to_owned())]);
    assert_eq!(explanation.order, [member_id("b").name]);
    answer_check(&mut solo, Ok(()));
    assert!(!rejects(&solo, &child) && !solo.wants(&child));
    solo.agree("b");
    assert!(solo.wants(&child));
}

#[test]
fn check_of_replaced_arguments_is_ignored() {
    let (mut solo, child) = checking();
    let specs = vec![ChildSpec { id: id(&child), ..spec("other") }];
    solo.request(Request::Start { specs, mode: StartMode::Replace, all_or_nothing: false });
    answer_check(&mut solo, Ok(()));
    assert!(!solo.wants(&child));
    answer_check(&mut solo, Ok(()));
    assert!(solo.wants(&child));
}

#[test]
fn rejection_ends_with_the_child() {
    let (mut solo, child) = checking();
    answer_check(&mut solo, Err("no"));
    solo.terminate(&child);
    assert!(!rejects(&solo, &child));
}

#[test]
fn last_eligible_member_keeps_trying() {
    let (mut solo, child) = checking();
    answer_check(&mut solo, Err("no"));
    solo.down("b", DownReason::Failed);
    solo.exit(&child, ExitReason::Unstartable("no".to_owned()));
    solo.advance(Duration::from_secs(1));
    assert_eq!((rejects(&solo, &child), solo.started.len()), (false, 2));
}

#[test]
fn move_is_undone_after_three_failures_and_retried_at_once_on_request() {
    let (mut solo, child) = moved_here();
    fail(&mut solo, &child, 3);
    assert_eq!((rejects(&solo, &child), solo.started.len()), (true, 3));
    solo.want("b", &child);
    let release = solo.published[&OwnedKey::Report(id(&child)).to_key()].as_ref().unwrap();
    let release = Report::unpack(release).unwrap();
    assert_eq!((release.released_to(), release.failures), (Some(boot("b")), 0));
    solo.report("b", &child, ReportPhase::Running);
    solo.advance(Duration::from_secs(5));
    assert!(rejects(&solo, &child) && solo.checks.is_empty());
    solo.request(Request::Restart(id(&child)));
    assert!(!rejects(&solo, &child));
}

#[test]
fn retried_child_is_rejected_again_at_its_first_failure() {
    let (mut solo, child) = moved_here();
    fail(&mut solo, &child, 3);
    solo.report("b", &child, ReportPhase::Running);
    solo.advance(Duration::from_secs(10));
    assert!(!rejects(&solo, &child));

    solo.report("b", &child, ReportPhase::Released { to: boot("a"), lineage: None });
    fail(&mut solo, &child, 1);
    assert_eq!((rejects(&solo, &child), solo.started.len()), (true, 4));
}

#[test]
fn undecodable_state_is_never_retried() {
    let (mut solo, child) = moved_here();
    let run = solo.run_of(&child);
    solo.input(Input::ChildUsesState { child: id(&child), run, usage: StateUsage::Undecodable });
    fail(&mut solo, &child, 1);

    solo.report("b", &child, ReportPhase::Running);
    solo.advance(Duration::from_secs(3_600));
    assert!(rejects(&solo, &child));
}

/// Returns a node that runs a child, while `b` runs another of the same kind.
fn beside_working_peer() -> (TestNode, String) {
    let mut solo = TestNode::new();
    let child = TestNode::child_of("a");
    solo.join("b");
    solo.publish_metadata("b");
    solo.learn_of_remote(spec(&TestNode::child_of("b")));
    solo.running(&child);
    (solo, child)
}

fn fail_for_twenty_seconds(solo: &mut TestNode, child: &str) {
    for _ in 0..2 {
        fail(solo, child, 1);
        solo.advance(Duration::from_secs(8));
        assert!(!rejects(solo, child));
    }
    fail(solo, child, 1);
}

#[test]
fn child_that_fails_only_here_moves_with_its_counters() {
    let (mut solo, child) = beside_working_peer();
    fail_for_twenty_seconds(&mut solo, &child);
    solo.want("b", &child);

    let release = solo.published[&OwnedKey::Report(id(&child)).to_key()].as_ref().unwrap();
    let release = Report::unpack(release).unwrap();
    assert_eq!((release.released_to(), release.failures), (Some(boot("b")), 3));
}

#[test]
fn run_that_inherited_a_handover_and_failed_early_is_retried() {
    let (mut solo, child) = beside_working_peer();
    solo.request(Request::Restart(id(&child)));
    solo.leaves(&child, b"1");
    solo.ready(&child);
    solo.advance(Duration::from_secs(1));
    fail_for_twenty_seconds(&mut solo, &child);
    assert!(rejects(&solo, &child));

    solo.report("b", &child, ReportPhase::Running);
    solo.advance(Duration::from_secs(3_600));
    assert!(!rejects(&solo, &child));
}

#[test]
fn replacement_does_not_end_the_probation() {
    for is_in_backoff in [false, true] {
        let (mut solo, child) = moved_here();
        fail(&mut solo, &child, 1);
        if is_in_backoff {
            solo.exit(&child, ExitReason::Failed("no".to_owned()));
        }
        let specs = vec![ChildSpec { id: id(&child), ..spec("other") }];
        solo.request(Request::Start { specs, mode: StartMode::Replace, all_or_nothing: false });
        if !is_in_backoff {
            solo.exit(&child, ExitReason::Normal);
        }
        fail(&mut solo, &child, 3);
        assert!(rejects(&solo, &child), "in backoff: {is_in_backoff}");
    }
}

#[test]
fn start_timeout_undoes_the_move_at_once() {
    let (mut solo, child) = moved_here();
    solo.advance(Config::default().start_timeout);
    solo.exit(&child, ExitReason::Aborted);
    assert!(rejects(&solo, &child));
}

#[test]
fn failures_after_a_stable_run_do_not_undo_the_move() {
    let (mut solo, child) = moved_here();
    solo.ready(&child);
    solo.advance(Duration::from_secs(10));
    fail(&mut solo, &child, 4);
    assert!(!rejects(&solo, &child));
}

#[test]
fn rejection_missing_from_a_snapshot_is_dropped() {
    let mut solo = TestNode::new();
    let child = TestNode::child_of("b");
    let owner = |solo: &TestNode| solo.node.inspect().owner(&id(&child)).unwrap().boot;
    solo.join("b");
    solo.owned("b", &OwnedKey::Rejection(id(&child)), Some(to_packed(&"no").unwrap()));
    solo.running(&child);
    assert_eq!(owner(&solo), boot("a"));
    solo.event(membership::Event::Reset { rolled_back: false });
    solo.join("b");
    solo.event(membership::Event::Shared(solo.store.clone().into_iter().collect()));
    solo.event(membership::Event::Synced);
    assert_eq!(owner(&solo), boot("b"));
}
