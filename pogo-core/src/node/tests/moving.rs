//! Planned moves, duplicate resolution and drains (R7, R8, R23).

use super::*;
use crate::{
    history::StateRecord,
    id::StateSequence,
    node::wire::state_key,
    spec::{Handover, Restart},
};

#[test]
fn holder_releases_a_child_only_when_the_owner_requests_it() {
    let mut solo = TestNode::new();
    let child = TestNode::child_of("b");
    solo.running(&child);
    solo.join("b");
    assert!(solo.stopped.is_empty(), "no handover has been requested yet");
    solo.want("b", &child);
    let to = MemberName::new("b").unwrap();
    assert_eq!(solo.stopped.last().unwrap().2, StopReason::Moving { to: to.clone() });
    assert_eq!(solo.status(&child), Some(Status::Moving { to }));
    solo.exit(&child, ExitReason::Normal);
    let released = ReportPhase::Released { to: boot("b"), lineage: None };
    assert_eq!(solo.published(&child), Some(released));
    solo.report("b", &child, ReportPhase::Starting);
    assert_eq!(solo.published(&child), None, "the recipient has taken over");
}

#[test]
fn child_restarts_locally_with_its_state_if_the_recipient_is_cordoned_during_the_stop() {
    let mut solo = TestNode::new();
    let child = TestNode::child_of("b");
    solo.running(&child);
    solo.join("b");
    solo.want("b", &child);
    let view = solo.node.members.view(1);
    solo.owned("b", &OwnedKey::View, Some(to_packed(&view).unwrap()));
    solo.leaves(&child, b"7");
    assert_eq!(solo.published(&child), Some(ReportPhase::Starting));
    assert_eq!(solo.started.last().unwrap().inherited.as_deref(), Some(&b"7"[..]));
}

/// The recipient starts the child even if it was cordoned meanwhile, so the new owner must not.
#[test]
fn release_covers_a_newer_version_while_its_recipient_is_alive() {
    let mut solo = TestNode::new();
    let child = TestNode::child_of("b");
    solo.running(&child);
    solo.join("b");
    solo.want("b", &child);
    solo.exit(&child, ExitReason::Normal);
    let view = solo.node.members.view(1);
    solo.owned("b", &OwnedKey::View, Some(to_packed(&view).unwrap()));
    assert_eq!(solo.node.inspect().owner(&id(&child)).unwrap().name.as_str(), "a");
    solo.request(Request::Restart(id(&child)));
    assert_eq!(solo.started.len(), 1);
    solo.report("b", &child, ReportPhase::Starting);
    solo.advance(Duration::from_secs(20));
    assert_eq!(
        (solo.published(&child), solo.started.len()),
        (None, 1),
        "the recipient has taken over"
    );
}

#[test]
fn handover_request_from_a_non_owner_is_ignored() {
    let mut solo = TestNode::new();
    let child = TestNode::child_of("a");
    solo.running(&child);
    solo.join("b");
    solo.want("b", &child);
    assert!(solo.stopped.is_empty());
}

#[test]
fn state_is_written_before_the_child_is_released() {
    let mut solo = TestNode::new();
    let child = TestNode::child_of("b");
    solo.running(&child);
    solo.join("b");
    solo.want("b", &child);
    let run = solo.run_of(&child);
    let state = Some(bytes::Bytes::from_static(b"41"));
    let end = RunEnd { reason: ExitReason::Normal, finished: false, state };
    solo.input(Input::ChildExited { child: id(&child), run, end });
    let lineage = Some(StateSequence::new(1));
    assert_eq!(solo.published(&child), Some(ReportPhase::Released { to: boot("b"), lineage }));
    let record = solo.store.get(&state_key(&id(&child))).unwrap();
    let state = StateRecord::unpack(record.value.as_ref().unwrap()).unwrap();
    assert_eq!(&state.state[..], b"41");
}

#[test]
fn run_that_hands_nothing_over_passes_on_the_state_that_it_has_inherited() {
    let mut solo = TestNode::new();
    let child = TestNode::child_of("b");
    solo.running(&child);
    solo.request(Request::Restart(id(&child)));
    solo.leaves(&child, b"7");
    solo.ready(&child);

    solo.join("b");
    solo.want("b", &child);
    solo.exit(&child, ExitReason::Normal);

    let lineage = Some(StateSequence::new(1));
    assert_eq!(solo.published(&child), Some(ReportPhase::Released { to: boot("b"), lineage }));
}

#[test]
fn owner_requests_a_handover_and_starts_with_the_state() {
    let mut solo = TestNode::new();
    solo.join("b");
    let child = TestNode::child_of("a");
    solo.event(membership::Event::MemberUp(info("c", MemberStatus::Joining)));
    solo.event(membership::Event::MemberDown(member_id("c"), DownReason::Left));
    // The child already runs on `b` when this member receives its spec.
    let donor = {
        let mut donor = TestNode::new();
        donor.running(&child);
        donor
    };
    let record = donor.store.into_iter().next().unwrap();
    let version = record.1.stamp.version;
    solo.report_of("b", &child, version, ReportPhase::Running);
    solo.event(membership::Event::Shared(vec![record]));
    assert!(solo.wants(&child));
    assert!(solo.started.is_empty());
    let state = StateRecord {
        kind: Kind::new("k").unwrap(),
        lineage: StateSequence::new(4),
        absorb_by: None,
        state: bytes::Bytes::from_static(b"7"),
        is_checkpoint: false,
    };
    let bytes = Some(to_packed(&state).unwrap());
    let stamp = crate::record::Stamp {
        version: Version::of(99, boot("b"), bytes.as_deref()),
        stage: crate::record::Stage::Live,
    };
    solo.store.insert(state_key(&id(&child)), Record { stamp, value: bytes });
    let lineage = Some(StateSequence::new(4));
    solo.report_of("b", &child, version, ReportPhase::Released { to: boot("a"), lineage });
    assert_eq!(solo.started[0].inherited.as_deref(), Some(&b"7"[..]));
    assert!(!solo.wants(&child), "the handover is complete");
    solo.ready(&child);

    solo.exit(&child, ExitReason::Failed("no".into()));
    solo.advance(Duration::from_secs(1));
    assert_eq!(solo.started[1].inherited.as_deref(), Some(&b"7"[..]), "an error loses no state");
}

#[test]
fn only_the_lower_ranked_duplicate_stops() {
    let mut solo = TestNode::new();
    let mine = TestNode::child_of("a");
    let theirs = TestNode::child_of("b");
    solo.running(&mine);
    solo.running(&theirs);
    solo.join("b");
    solo.report("b", &mine, ReportPhase::Running);
    assert!(solo.stopped.is_empty());
    solo.report("b", &theirs, ReportPhase::Starting);
    assert!(solo.stopped.is_empty(), "the higher-ranked instance is not running yet");
    solo.report("b", &theirs, ReportPhase::Running);
    let (child, _, reason) = solo.stopped.last().unwrap();
    assert_eq!((child.as_str(), reason), (theirs.as_str(), &StopReason::Superseded));
}

/// Runs a child that ranks above its duplicate on `b`. The run fails just before the duplicate's report arrives.
fn fail_beside_a_duplicate(solo: &mut TestNode) -> String {
    let child = TestNode::child_of("a");
    solo.running(&child);
    solo.join("b");
    solo.exit(&child, ExitReason::Failed("no".to_owned()));
    solo.report("b", &child, ReportPhase::Running);
    child
}

fn has_instance(solo: &TestNode, child: &str) -> bool {
    solo.node.children.get(&id(child)).unwrap().local().is_some()
}

#[test]
fn instance_stays_if_its_duplicate_yields_to_the_previous_run() {
    let mut solo = TestNode::new();
    let child = fail_beside_a_duplicate(&mut solo);
    assert!(has_instance(&solo, &child));

    solo.report("b", &child, ReportPhase::Stopping);
    solo.advance(Duration::from_secs(2));
    assert!(has_instance(&solo, &child));
}

#[test]
fn instance_yields_without_another_run_if_its_duplicate_stays() {
    let mut solo = TestNode::new();
    let child = fail_beside_a_duplicate(&mut solo);

    solo.advance(Duration::from_secs(2));
    assert!(!has_instance(&solo, &child));
    assert_eq!(solo.started.len(), 1);
}

#[test]
fn duplicate_that_was_woken_later_supersedes_and_only_a_clients_change_replaces() {
    let woken: fn(Version) -> Version = |it| Version { hash: it.hash + 1, ..it };
    let replaced: fn(Version) -> Version = |it| Version { hlc: it.hlc + 1, ..it };
    for (newer, expected) in [(woken, StopReason::Superseded), (replaced, StopReason::Replaced)] {
        let mut solo = TestNode::new();
        let child = TestNode::child_of("a");
        solo.running(&child);
        solo.join("b");
        let version = solo.node.inspect().record(&id(&child)).unwrap().0.version;
        solo.report_of("b", &child, newer(version), ReportPhase::Running);
        assert_eq!(solo.stopped.last().unwrap().2, expected);
    }
}

#[test]
fn start_first_move_stops_the_old_one_when_the_new_one_runs() {
    let mut solo = TestNode::new();
    let child = TestNode::child_of("b");
    solo.start(spec(&child).handover(Handover::StartFirst)).unwrap();
    solo.ready(&child);
    solo.join("b");
    solo.report("b", &child, ReportPhase::Starting);
    assert!(solo.stopped.is_empty());
    solo.report("b", &child, ReportPhase::Running);
    let to = MemberName::new("b").unwrap();
    assert_eq!(solo.stopped.last().unwrap().2, StopReason::Moving { to });
}

#[test]
fn child_of_a_crashed_holder_is_taken_over_at_once() {
    let mut solo = TestNode::new();
    solo.join("b");
    let child = TestNode::child_of("b");
    solo.start(spec(&child)).unwrap();
    solo.report("b", &child, ReportPhase::Running);
    solo.advance(Duration::from_secs(10));
    solo.down("b", DownReason::Failed);
    assert_eq!(solo.started.len(), 1);
}

/// Creates a node that sees `b` release a child to `c`. The node becomes the owner once `b` is
/// gone.
fn released_past_the_heir() -> (TestNode, String) {
    use crate::placement::{Candidate, ChildKey, owner};
    let names = ["a", "b", "c"].map(|name| MemberName::new(name).unwrap());
    let [a, b, c] = [0, 1, 2].map(|at: usize| Candidate::new(&names[at], 1));
    let owner_of =
        |id: &str, of: &[Candidate<'_>]| owner(ChildKey::new(id), of).unwrap().name().clone();
    let child = (0..1_000)
        .map(|n| format!("c{n}"))
        .find(|id| owner_of(id, &[a, b]) == names[1] && owner_of(id, &[a, c]) == names[0]);
    let child = child.unwrap();
    let mut solo = TestNode::new();
    solo.join("b");
    solo.start(spec(&child)).unwrap();
    solo.report("b", &child, ReportPhase::Running);
    solo.join("c");
    solo.report("b", &child, ReportPhase::Released { to: boot("c"), lineage: None });
    (solo, child)
}

/// The owner must wait for the recipient's report, or both would start the child.
#[test]
fn owner_waits_for_the_recipient_after_a_release_disappears() {
    let (mut solo, child) = released_past_the_heir();
    solo.down("b", DownReason::Left);
    assert!(solo.started.is_empty(), "the recipient's report may be in flight");
    solo.report("c", &child, ReportPhase::Starting);
    solo.advance(Duration::from_secs(20));
    assert!(solo.started.is_empty(), "the child runs on the recipient");

    let (mut solo, _child) = released_past_the_heir();
    solo.down("b", DownReason::Left);
    solo.advance(Duration::from_secs(1));
    assert_eq!(solo.started.len(), 1, "the recipient did not take over");

    let (mut solo, _child) = released_past_the_heir();
    solo.down("c", DownReason::Failed);
    solo.down("b", DownReason::Left);
    assert_eq!(solo.started.len(), 1, "the recipient has failed");
}

#[test]
fn child_released_to_another_live_member_is_not_an_orphan() {
    let mut solo = TestNode::new();
    solo.join("b");
    let child = TestNode::child_of("a");
    solo.start(spec(&child)).unwrap();
    solo.ready(&child);
    solo.event(membership::Event::MemberUp(info("c", MemberStatus::Active)));
    let end = RunEnd { reason: ExitReason::Normal, finished: false, state: None };
    let run = solo.run_of(&child);
    solo.terminate(&child);
    solo.input(Input::ChildExited { child: id(&child), run, end });
    solo.start(spec(&child)).unwrap();
    assert_eq!(solo.started.len(), 1, "views have not settled yet");
    solo.report("b", &child, ReportPhase::Released { to: boot("c"), lineage: None });
    solo.advance(Duration::from_secs(9));
    assert_eq!(solo.started.len(), 1);
    solo.advance(Duration::from_secs(2));
    let owner = solo.node.inspect().owner(&id(&child)).unwrap().name.clone();
    let expected = if owner.as_str() == "a" { 2 } else { 1 };
    assert_eq!(solo.started.len(), expected);
}

#[test]
fn drain_ends_when_every_child_is_ready_elsewhere() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.join("b");
    let member = MemberName::new("a").unwrap();
    let deadline = Duration::from_secs(30);
    solo.request(Request::Drain { member, deadline });
    solo.agree("b");
    solo.want("b", "x");
    solo.exit("x", ExitReason::Normal);
    assert_eq!(solo.stops, 0);
    solo.report("b", "x", ReportPhase::Starting);
    assert_eq!(solo.stops, 0);
    solo.report("b", "x", ReportPhase::Running);
    assert_eq!(solo.stops, 1);
    let Some((_, Reply::Drained(drained))) = solo.replies.last() else { panic!() };
    assert_eq!((drained.moved.len(), drained.left_behind.len()), (1, 0));
}

#[test]
fn drain_stops_and_reports_a_child_with_no_eligible_member_at_once() {
    let mut solo = TestNode::new();
    solo.running("x");
    let member = MemberName::new("a").unwrap();
    solo.request(Request::Drain { member, deadline: Duration::from_secs(30) });
    assert_eq!(solo.stopped.last().unwrap().2, StopReason::Draining);
    solo.exit("x", ExitReason::Normal);
    let Some((_, Reply::Drained(drained))) = solo.replies.last() else { panic!() };
    assert_eq!(drained.stopped, [id("x")]);
}

#[test]
fn drain_lists_the_children_left_behind_at_its_deadline() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.join("b");
    let member = MemberName::new("a").unwrap();
    solo.request(Request::Drain { member, deadline: Duration::from_secs(3) });
    solo.advance(Duration::from_secs(3));
    assert_eq!(solo.stopped.last().unwrap().2, StopReason::SupervisorStopped);
    solo.exit("x", ExitReason::Normal);
    assert_eq!(solo.stops, 1);
    let Some((_, Reply::Drained(drained))) = solo.replies.last() else { panic!() };
    assert_eq!(drained.left_behind, [id("x")]);
}

#[test]
fn requested_restart_stays_on_a_cordoned_member() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.join("b");
    let member = MemberName::new("a").unwrap();
    solo.request(Request::Cordon(member));
    solo.request(Request::Restart(id("x")));
    assert_eq!(solo.stopped.last().unwrap().2, StopReason::Restarted);
    solo.exit("x", ExitReason::Normal);
    assert_eq!(solo.started.len(), 2);
}

#[test]
fn returning_member_is_removed_from_the_crash_count() {
    use crate::node::wire::{CrashesRecord, crashes_key, to_json};
    let mut solo = TestNode::new();
    let child = TestNode::child_of("a");
    solo.running(&child);
    solo.join("b");
    let version = solo.node.inspect().record(&id(&child)).unwrap().0.version;
    let boots = [boot("b"), boot("c"), boot("d")].into();
    let bytes =
        to_json(&CrashesRecord { version, boots, names: Vec::new(), suspicion: None }).unwrap();
    let mut record = solo.node.generators.new_record(solo.node.now, solo.node.boot, Some(bytes));
    record.stamp.version.hlc += 10;
    solo.event(membership::Event::Shared(vec![(crashes_key(&id(&child)), record)]));
    let written = solo.store.get(&crashes_key(&id(&child))).unwrap().value.clone().unwrap();
    let written: CrashesRecord = wire::from_json(&written).unwrap();
    assert_eq!(written.boots, [boot("c"), boot("d")].into());
}

#[test]
fn crash_that_the_first_member_did_not_record_is_recorded_with_the_next_crash() {
    use crate::node::wire::{CrashesRecord, crashes_key};
    let first = (0..1_000).map(|n| format!("m{n}")).find(|it| boot(it) < boot("a")).unwrap();
    let child = "x".to_owned();
    let mut solo = TestNode::new();
    solo.join(&first);
    // The report keeps this member from starting the child, which would also record the crashes.
    solo.report_of(&first, &child, Version::of(1, boot(&first), None), ReportPhase::Stopping);
    solo.start(spec(&child)).unwrap();
    for (killed, written) in [("b", None), ("c", Some([boot("b"), boot("c")].into()))] {
        solo.join(killed);
        solo.report(killed, &child, ReportPhase::Starting);
        solo.down(killed, DownReason::Failed);
        let record = solo.store.get(&crashes_key(&id(&child))).and_then(|it| it.value.clone());
        let record: Option<CrashesRecord> = record.map(|bytes| wire::from_json(&bytes).unwrap());
        assert_eq!(record.map(|it| it.boots), written);
    }
}

#[test]
fn termination_discards_handed_over_state() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.input(Input::Client(RequestId::new(77), Request::Restart(id("x"))));
    let run = solo.run_of("x");
    let state = Some(bytes::Bytes::from_static(b"41"));
    let end = RunEnd { reason: ExitReason::Normal, finished: false, state };
    solo.input(Input::ChildExited { child: id("x"), run, end });
    assert_eq!(solo.started.last().unwrap().inherited.as_deref(), Some(&b"41"[..]));
    solo.terminate("x");
    solo.exit("x", ExitReason::Aborted);
    solo.start(spec("x")).unwrap();
    assert_eq!(solo.started.len(), 3);
    assert_eq!(
        solo.started.last().unwrap().inherited,
        None,
        "a new child must not inherit the old state"
    );
}

/// Returns a handed-over state record with the sequence number `lineage`.
pub(super) fn state_of(lineage: u64, text: &'static str) -> Record {
    use crate::record::{Stage, Stamp};
    let value = StateRecord {
        kind: Kind::new("k").unwrap(),
        lineage: StateSequence::new(lineage),
        absorb_by: None,
        state: bytes::Bytes::from_static(text.as_bytes()),
        is_checkpoint: false,
    };
    let bytes = Some(to_packed(&value).unwrap());
    let version = Version::of(2_000_000 + lineage, boot("b"), bytes.as_deref());
    Record { stamp: Stamp { version, stage: Stage::Live }, value: bytes }
}

#[test]
fn retry_inherits_state_handed_over_since_the_last_attempt() {
    let mut solo = TestNode::new();
    let key = state_key(&id("x"));
    for (lineage, text) in [(1, "old"), (2, "new")] {
        solo.store.insert(key.clone(), state_of(lineage, text));
        solo.event(membership::Event::Shared(vec![(key.clone(), state_of(lineage, text))]));
        if lineage == 1 {
            solo.start(spec("x")).unwrap();
        } else {
            solo.exit("x", ExitReason::Failed("e".into()));
            solo.advance(Duration::from_secs(1));
        }
        assert_eq!(solo.started.last().unwrap().inherited.as_deref(), Some(text.as_bytes()));
    }
    assert_eq!(solo.started.len(), 2);
}

#[test]
fn latest_handover_is_written_back_after_a_store_rollback() {
    let mut solo = heir();
    let key = state_key(&id("x"));
    solo.ready("x");
    solo.request(Request::Restart(id("x")));
    solo.leaves("x", b"new");
    solo.ready("x");
    let latest = solo.store.get(&key).cloned().unwrap();
    solo.event(membership::Event::Shared(vec![(key.clone(), latest.clone())]));

    solo.store.insert(key.clone(), state_of(1, "old"));
    state_loss::roll_back(&mut solo);
    assert_eq!(solo.store.get(&key), Some(&latest));
}

#[test]
fn prepared_start_waits_for_a_stopping_or_stuck_instance() {
    for phase in [ReportPhase::Stopping, ReportPhase::Stuck] {
        let mut solo = TestNode::new();
        let child = TestNode::child_of("a");
        solo.join("b");
        solo.answers_publish = false;
        solo.start(spec(&child)).unwrap();
        let told = solo.unanswered.take().unwrap();
        solo.answers_publish = true;
        solo.report("b", &child, phase);
        solo.input(Input::Answer(told, Answer::Done));
        assert!(solo.started.is_empty());
        solo.owned("b", &OwnedKey::Report(id(&child)), None);
        assert_eq!(solo.started.len(), 1);
    }
}

#[test]
fn no_instance_starts_while_an_older_version_is_stuck() {
    let old = Version::of(1, boot("b"), Some(b"old"));
    for restart in [Restart::Permanent, Restart::Temporary] {
        let mut solo = TestNode::new();
        let child = TestNode::child_of("a");
        solo.join("b");
        solo.answers_publish = false;
        solo.start(spec(&child).restart(restart)).unwrap();
        let told = solo.unanswered.take().unwrap();
        solo.answers_publish = true;
        solo.report_of("b", &child, old, ReportPhase::Stopping);
        solo.input(Input::Answer(told, Answer::Done));
        solo.report_of("b", &child, old, ReportPhase::Stuck);
        assert!(solo.started.is_empty());
        solo.owned("b", &OwnedKey::Report(id(&child)), None);
        assert_eq!(solo.started.len(), 1, "{restart:?}");
    }
}

#[test]
fn stuck_duplicate_blocks_a_start_first_move() {
    let mut donor = TestNode::new();
    for n in 0..10 {
        donor.start(spec(&format!("c{n}")).handover(Handover::StartFirst)).unwrap();
    }
    let mut solo = TestNode::new();
    solo.join("b");
    solo.join("c");
    let records: Vec<_> = donor.store.into_iter().collect();
    for n in 0..10 {
        let child = format!("c{n}");
        let version = donor.node.inspect().record(&id(&child)).unwrap().0.version;
        solo.report_of("b", &child, version, ReportPhase::Running);
        solo.report_of("c", &child, version, ReportPhase::Stuck);
    }
    solo.event(membership::Event::Shared(records));
    let owner_of = |n| solo.node.inspect().owner(&id(&format!("c{n}"))).unwrap().name.clone();
    assert!((0..10).any(|n| owner_of(n).as_str() == "a"));
    assert!(solo.started.is_empty());
}

#[test]
fn release_timeout_starts_when_the_backend_acknowledges_the_release() {
    let mut solo = TestNode::new();
    let child = TestNode::child_of("b");
    solo.running(&child);
    solo.join("b");
    solo.want("b", &child);
    solo.answers_publish = false;
    solo.exit(&child, ExitReason::Normal);
    let timeout = solo.node.config.handover_timeout;
    solo.advance(timeout * 2);
    solo.answers_publish = true;
    let publish = solo.unanswered.take().unwrap();
    solo.input(Input::Answer(publish, Answer::Done));
    solo.advance(timeout / 2);
    assert!(matches!(solo.published(&child), Some(ReportPhase::Released { .. })));
    solo.advance(timeout);
    assert_eq!(solo.published(&child), None);
}

/// Restarts `x` while a late read returns `found`. Returns the state that the new run inherits.
fn restarted_beside_a_late_read(
    solo: &mut TestNode,
    found: Option<&Record>,
) -> Option<bytes::Bytes> {
    solo.answers_publish = false;
    solo.exit("x", ExitReason::Failed("no".into()));
    solo.advance(Duration::from_secs(1));
    let begun = solo.started.len();
    solo.node.with_child(&id("x"), |view| child::responses::on_state_read(view, 1, found.cloned()));
    solo.answers_publish = true;
    let publish = solo.unanswered.take().unwrap();
    solo.input(Input::Answer(publish, Answer::Done));
    solo.started[begun].inherited.clone()
}

/// Creates a node whose child `x` has started with inherited state.
fn heir() -> TestNode {
    let mut solo = TestNode::new();
    let key = state_key(&id("x"));
    solo.store.insert(key.clone(), state_of(1, "old"));
    solo.event(membership::Event::Shared(vec![(key, state_of(1, "old"))]));
    solo.start(spec("x")).unwrap();
    solo
}

#[test]
fn stale_read_does_not_restore_replaced_state() {
    let mut solo = heir();
    solo.ready("x");
    // The restart creates a version that has never been ready.
    solo.request(Request::Restart(id("x")));
    solo.leaves("x", b"new");

    let given = restarted_beside_a_late_read(&mut solo, Some(&state_of(1, "old")));
    assert_eq!(given.as_deref(), Some(&b"new"[..]));
}

#[test]
fn abandoned_read_does_not_discard_state() {
    let given = restarted_beside_a_late_read(&mut heir(), None);
    assert_eq!(given.as_deref(), Some(&b"old"[..]));
}

#[test]
fn full_score_breaks_a_tie_of_rough_scores() {
    use crate::placement::{ChildKey, MemberKey, RoughScore, score};
    for (winner, loser) in [("a", "b"), ("b", "a")] {
        let child = (0..5_000_000).map(|n| format!("c{n}")).find(|it| {
            let [high, low] =
                [winner, loser].map(|name| score(ChildKey::new(it), MemberKey::new(name)));
            high > low && RoughScore::of(high) == RoughScore::of(low)
        });
        let child = child.unwrap();
        let mut solo = TestNode::new();
        solo.running(&child);
        solo.join("b");
        assert_eq!(solo.node.children.get(&id(&child)).unwrap().owner(), Some(boot(winner)));
    }
}
