//! The trial of a process (R31).

use super::*;
use crate::{
    node::wire::{
        TrialRecord,
        TrialStage::{self, *},
    },
    placement::{Candidate, ChildKey, owner},
};

const LATER: u64 = u64::MAX;

/// Adds the member `b`, which rejects the child `x` and publishes this verdict.
fn add_rejecting(solo: &mut TestNode, trial: TrialRecord) {
    solo.join("b");
    let record = wire::MetadataRecord { trial: Some(trial), ..solo.node.own_metadata() };
    solo.owned("b", &OwnedKey::Metadata, Some(wire::to_json(&record).unwrap()));
    solo.owned("b", &OwnedKey::Rejection(id("x")), Some(to_packed(&"no directory").unwrap()));
}

fn failing(has_earlier_witness: bool) -> TrialRecord {
    let fault = wire::Fault { description: "it cannot run x".to_owned(), has_earlier_witness };
    TrialRecord { stage: Failing, fault: Some(fault), ..TrialRecord::default() }
}

fn halts(solo: &TestNode) -> bool {
    solo.node.inspect().rollout_problems().iter().any(|it| it.halts)
}

/// Returns the stage after the next review.
fn stage(solo: &mut TestNode) -> TrialStage {
    solo.advance(Duration::from_millis(250));
    solo.node.inspect().trial_stage()
}

/// Lets `b` echo every barrier round from now on.
fn echo(solo: &mut TestNode) {
    let asks = BTreeMap::<BootId, u64>::new();
    let echoes = BTreeMap::from([(boot("a"), u64::MAX)]);
    solo.owned("b", &OwnedKey::Barrier, Some(to_packed(&(asks, echoes)).unwrap()));
}

/// Returns the stage after `b` has confirmed the evidence.
fn confirmed_stage(solo: &mut TestNode) -> TrialStage {
    echo(solo);
    solo.advance(Duration::from_secs(2));
    stage(solo)
}

fn is_waiting(solo: &mut TestNode) -> bool {
    stage(solo) == Waiting
}

fn set_peer(solo: &mut TestNode, joined_at: u64, stage: Option<TrialStage>) {
    let trial = stage.map(|stage| TrialRecord { stage, ..TrialRecord::default() });
    let record =
        wire::MetadataRecord { joined_at: Some(joined_at), trial, ..solo.node.own_metadata() };
    solo.owned("b", &OwnedKey::Metadata, Some(wire::to_json(&record).unwrap()));
}

fn take_over(solo: &mut TestNode, child: &str) {
    solo.report("b", child, ReportPhase::Released { to: boot("a"), lineage: None });
    solo.owned("b", &OwnedKey::Report(id(child)), None);
}

fn reject(solo: &mut TestNode, child: &str) {
    solo.exit(child, ExitReason::Unstartable("no".to_owned()));
    solo.report("b", child, ReportPhase::Running);
}

/// Returns a node that has joined `b`, on which `child` already ran.
fn joined_later(child: &str) -> TestNode {
    joined_during(child, ReportPhase::Running)
}

fn joined_during(child: &str, phase: ReportPhase) -> TestNode {
    let mut solo = TestNode::joining(&Config::default());
    solo.event(membership::Event::Reset { rolled_back: false });
    solo.join("b");
    solo.publish_metadata("b");
    solo.learn_of_remote(spec(child));
    solo.report("b", child, phase);
    solo.event(membership::Event::Synced);
    solo.agree("b");
    solo
}

#[test]
fn trial_lasts_until_a_rejected_child_runs_elsewhere() {
    let child = TestNode::child_of("a");
    let mut solo = joined_later(&child);
    assert!(is_waiting(&mut solo));
    solo.report("b", &child, ReportPhase::Released { to: boot("a"), lineage: None });
    solo.owned("b", &OwnedKey::Report(id(&child)), None);
    assert!(is_waiting(&mut solo));
    solo.exit(&child, ExitReason::Unstartable("no".to_owned()));
    assert!(is_waiting(&mut solo) && !halts(&solo));
    solo.report("b", &child, ReportPhase::Running);
    assert_eq!((confirmed_stage(&mut solo), halts(&solo)), (Failing, true));
}

#[test]
fn verdict_changes_only_after_two_seconds_and_an_echo_of_the_witness() {
    let child = TestNode::child_of("a");
    let mut solo = joined_later(&child);
    take_over(&mut solo, &child);
    reject(&mut solo, &child);

    solo.advance(Duration::from_secs(2));
    assert!(!solo.published.contains_key(&OwnedKey::Barrier.to_key()));
    solo.advance(Duration::from_secs(20));
    assert!(solo.published.contains_key(&OwnedKey::Barrier.to_key()));
    assert!(is_waiting(&mut solo) && !halts(&solo));

    echo(&mut solo);
    assert_eq!((stage(&mut solo), halts(&solo)), (Failing, true));
}

#[test]
fn fault_of_a_kind_needs_two_unwell_children() {
    for (unhealthy, expected) in [(&["x"][..], Passing), (&["x", "y"][..], Failing)] {
        let mut solo = TestNode::joining(&Config::default());
        solo.event(membership::Event::Reset { rolled_back: false });
        solo.join("b");
        solo.publish_metadata("b");

        // The member `b` keeps one child, and is thus a witness.
        solo.learn_of_remote(spec(&TestNode::child_of("b")));
        let share: Vec<_> = unhealthy.iter().map(|prefix| child_of_a(prefix)).collect();
        for child in &share {
            solo.learn_of_remote(spec(child));
        }
        solo.event(membership::Event::Synced);
        solo.agree("b");

        for child in &share {
            take_over(&mut solo, child);
            solo.ready(child);
            let unhealthy = Some("no account".to_owned());
            solo.input(Input::ChildHealth { child: id(child), run: solo.run_of(child), unhealthy });
        }
        assert_eq!(confirmed_stage(&mut solo), expected);
    }
}

/// Returns an id with this prefix that `a` owns in a cluster of `a` and `b`.
fn child_of_a(prefix: &str) -> String {
    let names = ["a", "b"].map(|name| member_id(name).name);
    let candidates = names.each_ref().map(|name| Candidate::new(name, 1));
    let is_owned =
        |id: &String| owner(ChildKey::new(id), &candidates).unwrap().name().as_str() == "a";

    (0..1_000).map(|number| format!("{prefix}{number}")).find(is_owned).unwrap()
}

#[test]
fn trial_ends_when_the_child_runs_here_or_after_a_minute() {
    let child = TestNode::child_of("a");
    let mut solo = joined_later(&child);
    solo.report("b", &child, ReportPhase::Released { to: boot("a"), lineage: None });
    solo.ready(&child);
    assert!(!is_waiting(&mut solo));

    let mut solo = joined_later(&child);
    solo.advance(Duration::from_secs(60));
    assert!(!is_waiting(&mut solo));
}

#[test]
fn witness_has_joined_earlier_or_has_no_fault() {
    let child = TestNode::child_of("a");
    let mut solo = joined_later(&child);
    take_over(&mut solo, &child);
    reject(&mut solo, &child);

    for (joined_at, peer, expected) in [
        (0, None, (Failing, true)),
        (0, Some(Failing), (Inconclusive, false)),
        (0, Some(Inconclusive), (Failing, true)),
        (LATER, None, (Inconclusive, false)),
        (LATER, Some(Passing), (Failing, false)),
        (LATER, Some(Inconclusive), (Inconclusive, false)),
        (LATER, Some(Proven), (Failing, false)),
    ] {
        set_peer(&mut solo, joined_at, peer);
        assert_eq!((confirmed_stage(&mut solo), halts(&solo)), expected, "{joined_at} {peer:?}");
    }
}

#[test]
fn verdict_stands_while_the_child_moves_and_ends_if_it_fails_elsewhere() {
    let child = TestNode::child_of("a");
    let mut solo = joined_later(&child);
    take_over(&mut solo, &child);
    reject(&mut solo, &child);
    assert_eq!(confirmed_stage(&mut solo), Failing);

    solo.report("b", &child, ReportPhase::Starting);
    assert_eq!(confirmed_stage(&mut solo), Failing);
    solo.report("b", &child, ReportPhase::Backoff { last: "no".to_owned() });
    assert_eq!(confirmed_stage(&mut solo), Inconclusive);
}

#[test]
fn cordon_and_reasons_of_the_predecessor_dismiss_the_own_verdict() {
    let child = TestNode::child_of("a");
    let mut solo = joined_later(&child);
    take_over(&mut solo, &child);
    reject(&mut solo, &child);

    solo.node.session.is_cordon_requested = true;
    assert_eq!(stage(&mut solo), Inconclusive);

    let reasons = [xxhash_rust::xxh3::xxh3_64(b"no")].into();
    solo.node.rollout.former_rejections.push((member_id("a").name, reasons));
    solo.publish_metadata("b");
    assert_eq!(stage(&mut solo), Passing);
}

#[test]
fn incompatible_child_halts_the_update_but_a_proven_member_stays_ready() {
    let child = TestNode::child_of("a");
    let mut solo = joined_later(&child);
    take_over(&mut solo, &child);
    solo.ready(&child);
    assert_eq!(stage(&mut solo), Passing);

    solo.advance(Duration::from_secs(60));
    reject(&mut solo, &child);
    assert_eq!((confirmed_stage(&mut solo), halts(&solo)), (Proven, true));
}

#[test]
fn failing_child_is_not_part_of_the_baseline() {
    let solo = joined_during("x", ReportPhase::Backoff { last: "no".to_owned() });
    assert_eq!(solo.node.inspect().trial_stage(), Proven);
}

#[test]
fn fault_halts_the_update_only_with_an_earlier_witness_and_until_a_cordon() {
    for has_earlier_witness in [false, true] {
        let mut solo = TestNode::new();
        solo.running("x");
        add_rejecting(&mut solo, failing(has_earlier_witness));
        assert_eq!(halts(&solo), has_earlier_witness);

        solo.owned("b", &OwnedKey::View, solo.node.members.view(1).pack().ok());
        assert!(!halts(&solo));
    }
}

#[test]
fn rejections_of_a_departed_member_are_remembered_unless_it_was_failing() {
    let proven = TrialRecord { stage: Proven, ..TrialRecord::default() };
    for (trial, remembered) in [(proven, 1), (failing(true), 0)] {
        let mut solo = TestNode::new();
        solo.running("x");
        add_rejecting(&mut solo, trial);

        solo.down("b", DownReason::Left);
        assert_eq!(solo.node.own_metadata().former_rejections.len(), remembered);
    }
}
