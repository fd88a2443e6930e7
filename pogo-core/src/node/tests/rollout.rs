//! The rejections that halt a rolling update (R31).

use super::*;

const LATER: u64 = u64::MAX;

/// Adds the member `b`, which rejects the child `x`.
fn add_rejecting(solo: &mut TestNode, joined_at: u64, reason: &str) {
    solo.join("b");
    let record = wire::MetadataRecord {
        joined_at: Some(joined_at),
        former_rejections: Vec::new(),
        ..solo.node.own_metadata()
    };
    solo.owned("b", &OwnedKey::Metadata, Some(wire::to_json(&record).unwrap()));
    solo.owned("b", &OwnedKey::Rejection(id("x")), Some(to_packed(&reason).unwrap()));
}

fn halts(solo: &TestNode) -> bool {
    !solo.node.inspect().rejecting_members().is_empty()
}

/// Returns a node that has joined `b`, on which `child` already ran.
fn joined_later(child: &str) -> TestNode {
    let mut solo = TestNode::joining(&Config::default());
    solo.event(membership::Event::Reset { rolled_back: false });
    solo.join("b");
    solo.upgrade("b");
    solo.learn_of_remote(spec(child));
    solo.event(membership::Event::Synced);
    solo.agree("b");
    solo
}

#[test]
fn later_member_halts_the_update_across_restarts_while_the_child_runs_elsewhere() {
    let mut solo = TestNode::new();
    solo.running("x");
    add_rejecting(&mut solo, LATER, "missing field");
    solo.down("b", DownReason::Failed);
    assert!(!halts(&solo));
    add_rejecting(&mut solo, LATER, "missing field");
    assert!(solo.node.inspect().rejecting_members()[0].to_string().contains("x: missing field"));
    solo.exit("x", ExitReason::Failed("a bad spec".to_owned()));
    assert!(!halts(&solo));
}

#[test]
fn earlier_member_does_not_halt_its_own_repair() {
    let mut solo = TestNode::new();
    solo.node.rollout.joined_at = Some(LATER);
    solo.node.refresh_metadata();
    solo.running("x");
    add_rejecting(&mut solo, LATER - 1, "missing field");
    assert!(!halts(&solo));
}

#[test]
fn member_that_could_never_run_the_child_can_restart() {
    let mut solo = TestNode::new();
    solo.running("x");
    add_rejecting(&mut solo, 2, "no directory");
    assert!(!halts(&solo));
    for (reason, is_new) in
        [("no directory", false), ("no directory", false), ("missing field", true)]
    {
        solo.down("b", DownReason::Left);
        add_rejecting(&mut solo, LATER, reason);
        assert_eq!(halts(&solo), is_new);
    }
}

#[test]
fn cordon_dismisses_the_member() {
    let mut solo = TestNode::new();
    solo.running("x");
    add_rejecting(&mut solo, LATER, "no directory");
    solo.owned("b", &OwnedKey::View, solo.node.members.view(1).pack().ok());
    assert!(!halts(&solo));
}

#[test]
fn trial_lasts_until_a_rejected_child_runs_elsewhere() {
    let child = TestNode::child_of("a");
    let mut solo = joined_later(&child);
    assert!(solo.node.inspect().is_on_trial());
    solo.report("b", &child, ReportPhase::Released { to: boot("a"), lineage: None });
    solo.owned("b", &OwnedKey::Report(id(&child)), None);
    assert!(solo.node.inspect().is_on_trial());
    solo.exit(&child, ExitReason::Unstartable("no".to_owned()));
    assert!(solo.node.inspect().is_on_trial() && !halts(&solo));
    solo.report("b", &child, ReportPhase::Running);
    assert!(!solo.node.inspect().is_on_trial() && halts(&solo));
}

#[test]
fn trial_ends_when_the_child_runs_here_or_after_a_minute() {
    let child = TestNode::child_of("a");
    let mut solo = joined_later(&child);
    solo.report("b", &child, ReportPhase::Released { to: boot("a"), lineage: None });
    solo.ready(&child);
    assert!(!solo.node.inspect().is_on_trial());

    let mut solo = joined_later(&child);
    solo.advance(Duration::from_secs(60));
    assert!(!solo.node.inspect().is_on_trial());
}
