//! Client requests (R3, R20, R26, L6).

use std::assert_matches;

use super::*;
use crate::{
    membership::MembershipError,
    node::send_queue::{ChildWrite, Purpose},
    spec::{Exclusivity, SpecError},
};

#[test]
fn repeated_start_with_the_same_spec_writes_nothing() {
    let mut solo = TestNode::new();
    solo.running("x");
    let puts = solo.puts.len();
    assert!(matches!(solo.start(spec("x")), Ok(Started::AlreadyPresent(_))));
    assert_eq!(solo.puts.len(), puts);
}

#[test]
fn different_spec_conflicts_unless_the_mode_is_replace() {
    let mut solo = TestNode::new();
    solo.running("x");
    let other = with_other_args(spec("x"));
    assert!(matches!(solo.start(other.clone()), Err(StartChildError::Conflict { .. })));
    let mode = StartMode::Replace;
    solo.request(Request::Start { specs: vec![other], mode, all_or_nothing: false });
    assert_eq!(solo.stopped.last().unwrap().2, StopReason::Replaced);
    solo.exit("x", ExitReason::Normal);
    assert_eq!(solo.started.len(), 2);
}

#[test]
fn replace_of_an_absent_child_returns_not_found() {
    let mut solo = TestNode::new();
    let mode = StartMode::Replace;
    solo.request(Request::Start { specs: vec![spec("x")], mode, all_or_nothing: false });
    let Some((_, Reply::Started(results))) = solo.replies.last() else { panic!() };
    assert!(matches!(results[0], Err(StartChildError::NotFound { .. })));
    assert!(solo.puts.is_empty());
}

#[test]
fn terminate_then_start_of_one_id_ends_running() {
    let mut solo = TestNode::new();
    solo.running("x");
    assert_eq!(solo.terminate("x"), Terminated::Accepted);
    assert!(matches!(solo.start(spec("x")), Ok(Started::Accepted)));
    solo.exit("x", ExitReason::Normal);
    solo.ready("x");
    assert_eq!(solo.status("x"), Some(Status::Running));
}

#[test]
fn initial_child_does_not_override_a_tombstone() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.terminate("x");
    solo.exit("x", ExitReason::Normal);
    let mode = StartMode::Initial;
    solo.request(Request::Start { specs: vec![spec("x")], mode, all_or_nothing: false });
    let Some((_, Reply::Started(results))) = solo.replies.last() else { panic!() };
    assert!(matches!(results[0], Ok(Started::NotWanted)));
    assert_eq!(solo.started.len(), 1);
}

#[test]
fn initial_child_keeps_the_existing_spec_and_reports_a_difference() {
    let mut solo = TestNode::new();
    solo.running("x");
    let puts = solo.puts.len();
    for (initial, told) in [(spec("x"), 0), (spec("x").label("v", "2"), 1)] {
        let mode = StartMode::Initial;
        solo.request(Request::Start { specs: vec![initial], mode, all_or_nothing: false });
        let Some((_, Reply::Started(results))) = solo.replies.last() else { panic!() };
        assert!(matches!(results[0], Ok(Started::AlreadyPresent(_))));
        let differs = Event::InitialDiffers { id: id("x") };
        assert_eq!(solo.events.iter().filter(|event| **event == differs).count(), told);
    }
    assert_eq!(solo.puts.len(), puts);
}

#[test]
fn duplicate_id_in_a_request_yields_one_start_and_one_error() {
    let mut solo = TestNode::new();
    let specs = vec![spec("x"), spec("x")];
    solo.request(Request::Start { specs, mode: StartMode::Start, all_or_nothing: false });
    let Some((_, Reply::Started(results))) = solo.replies.last() else { panic!() };
    assert!(matches!(results[0], Ok(Started::Accepted)));
    assert!(matches!(results[1], Err(StartChildError::Duplicate { .. })));
}

#[test]
fn all_or_nothing_batch_leaves_nothing_running_if_one_spec_is_rejected() {
    let mut solo = TestNode::new();
    solo.running("taken");
    let specs = vec![spec("new"), spec("taken").label("v", "2")];
    solo.request(Request::Start { specs, mode: StartMode::Start, all_or_nothing: true });
    let Some((_, Reply::Started(results))) = solo.replies.last() else { panic!() };
    assert!(results.iter().all(Result::is_err));
    let runs = solo.started.iter().filter(|start| start.child == id("new")).count();
    let stops = solo.stopped.iter().filter(|(child, ..)| *child == id("new")).count();
    assert_eq!(runs, stops, "every started child must be stopped");
    assert_eq!(solo.status("taken"), Some(Status::Running));
}

#[test]
fn bad_spec_is_refused_and_nothing_changes() {
    let mut solo = TestNode::new();
    let bad = spec("x").label("", "v");
    assert!(matches!(solo.start(bad), Err(StartChildError::Spec(SpecError::Id(_)))));
    assert!(solo.puts.is_empty() && solo.status("x").is_none());
}

#[test]
fn strict_child_without_claims_is_refused() {
    let mut solo = TestNode::joining(&Config::default());
    let capabilities = Capabilities::least(Duration::from_secs(1), Duration::from_millis(50));
    solo.input(Input::Joined { me: member_id("a"), capabilities });
    solo.event(membership::Event::Reset { rolled_back: false });
    solo.event(membership::Event::Synced);
    let refused = solo.start(spec("x").exclusivity(Exclusivity::Strict));
    assert_matches!(refused, Err(StartChildError::Unsupported { .. }));
    assert!(solo.puts.is_empty());
}

#[test]
fn request_before_the_first_snapshot_times_out_as_unavailable() {
    let mut solo = TestNode::joining(&Config::default());
    let specs = vec![spec("x")];
    solo.request(Request::Start { specs, mode: StartMode::Start, all_or_nothing: false });
    assert!(solo.replies.is_empty());
    solo.advance(Duration::from_secs(5));
    let Some((_, Reply::Started(results))) = solo.replies.last() else { panic!() };
    let Err(StartChildError::Request(RequestError::Unavailable { source, .. })) = &results[0]
    else {
        panic!("{results:?}")
    };
    assert!(matches!(source, MembershipError::Unavailable { .. }));
}

#[test]
fn requests_are_refused_while_the_member_leaves() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.input(Input::Shutdown);
    let refused = solo.start(spec("y"));
    assert!(matches!(refused, Err(StartChildError::Request(RequestError::Stopping))));
}

#[test]
fn undecodable_records_are_dropped_and_reported() {
    let mut solo = TestNode::new();
    solo.join("b");
    solo.owned("b", &OwnedKey::Report(id("x")), Some(bytes::Bytes::from_static(&[1, 2, 3])));
    let address = OwnedUpdate {
        key: Key::new(membership::CALLS_ADDRESS),
        value: Some(bytes::Bytes::from_static(b"10.0.0.5:7947")),
    };
    solo.event(membership::Event::Owned(member_id("b"), vec![address]));
    let mut record = solo.node.generators.new_record(
        solo.node.now,
        solo.node.boot,
        Some(bytes::Bytes::from_static(b"{not json")),
    );
    record.stamp.version.hlc += 1;
    solo.event(membership::Event::Shared(vec![(Key::new("spec/x"), record)]));
    let dropped =
        solo.events.iter().filter(|event| matches!(event, Event::GarbageDropped { .. })).count();
    assert_eq!(dropped, 2);
    assert_eq!(solo.status("x"), None);
}

/// Creates a node on a backend without compare-and-set, such as gossip.
pub(super) fn without_cas() -> TestNode {
    let mut solo = TestNode::joining(&Config::default());
    let without_cas = Capabilities { compare_and_set: Guarantee::None, ..capabilities() };
    solo.input(Input::Joined { me: member_id("a"), capabilities: without_cas });
    solo.event(membership::Event::Reset { rolled_back: false });
    solo.event(membership::Event::MemberUp(info("a", MemberStatus::Joining)));
    solo.event(membership::Event::Synced);
    solo
}

/// After an unknown outcome, a retry must not get "already present" for a record that no other
/// member has.
#[test]
fn record_is_replicated_before_already_present_or_not_found() {
    let mut solo = without_cas();
    solo.running("x");
    let key = Key::new("spec/x");
    let present = solo.store[&key].clone();
    solo.puts.clear();
    assert!(matches!(solo.start(spec("x")), Ok(Started::AlreadyPresent(_))));
    assert_eq!(solo.puts.pop().map(|put| put.record), Some(present));
    solo.terminate("x");
    solo.exit("x", ExitReason::Normal);
    let gone = solo.store[&key].clone();
    solo.puts.clear();
    assert_eq!(solo.terminate("x"), Terminated::NotFound);
    assert_eq!(solo.puts.pop().map(|put| put.record), Some(gone));
}

/// Returns the record as if member `b` had written it one millisecond later.
fn written_by_b(record: &Record) -> Record {
    let version = Version::of(record.stamp.version.hlc + 1, boot("b"), record.value.as_deref());
    let stamp = crate::record::Stamp { version, stage: crate::record::Stage::Live };
    Record { stamp, value: record.value.clone() }
}

#[test]
fn record_from_a_live_member_is_not_replicated_again() {
    let mut solo = without_cas();
    solo.running("x");
    let key = Key::new("spec/x");
    let theirs = written_by_b(&solo.store[&key]);
    solo.event(membership::Event::MemberUp(info("b", MemberStatus::Active)));
    solo.event(membership::Event::Shared(vec![(key, theirs.clone())]));
    solo.puts.clear();
    assert!(matches!(solo.start(spec("x")), Ok(Started::AlreadyPresent(_))));
    assert!(solo.puts.is_empty());
    solo.down("b", DownReason::Failed);
    assert!(matches!(solo.start(spec("x")), Ok(Started::AlreadyPresent(_))));
    assert_eq!(
        solo.puts.pop().map(|put| put.record),
        Some(theirs),
        "the record's author has failed"
    );
}

#[test]
fn rejected_replication_fails_only_for_a_locally_written_record() {
    for is_own in [false, true] {
        let mut solo = without_cas();
        solo.running("x");
        if !is_own {
            let key = Key::new("spec/x");
            let theirs = written_by_b(&solo.store[&key]);
            solo.event(membership::Event::Shared(vec![(key, theirs)]));
        }
        solo.answers_put = false;
        let specs = vec![spec("x")];
        let mode = StartMode::Start;
        solo.request(Request::Start { specs, mode, all_or_nothing: false });
        let refused = MembershipError::Denied { backend: "test", reason: "no access".to_owned() };
        solo.input(Input::Answer(solo.unanswered.unwrap(), Answer::Failed(refused)));
        let Some((_, Reply::Started(results))) = solo.replies.last() else { panic!("no reply") };
        match &results[0] {
            Ok(Started::AlreadyPresent(_)) => assert!(!is_own),
            Err(StartChildError::Request(RequestError::Refused(_))) => assert!(is_own),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn replication_stops_at_an_undecodable_newer_record() {
    let mut solo = without_cas();
    solo.running("x");
    let newer = Record {
        value: Some(bytes::Bytes::from_static(b"?")),
        ..solo.store[&Key::new("spec/x")].clone()
    };
    solo.overtaken = Some(written_by_b(&newer));
    assert!(matches!(solo.start(spec("x")), Ok(Started::AlreadyPresent(_))));
    assert!(solo.overtaken.is_none(), "the write must hit the newer record");
}

/// The second write must not be mistaken for a restart request.
#[test]
fn child_started_concurrently_by_two_members_runs_once() {
    let mut solo = without_cas();
    solo.running("x");
    let key = Key::new("spec/x");
    let theirs = written_by_b(&solo.store[&key]);
    solo.event(membership::Event::Shared(vec![(key, theirs.clone())]));
    assert_eq!((solo.started.len(), solo.stopped.len()), (1, 0));
    let report = solo.published[&OwnedKey::Report(id("x")).to_key()].clone().unwrap();
    assert_eq!(wire::from_packed::<Report>(&report).unwrap().version, theirs.stamp.version);
}

#[test]
fn temporary_child_started_concurrently_by_two_members_runs_once_and_completes() {
    use crate::{record::Stage, spec::Restart};
    let mut solo = without_cas();
    solo.start(spec("x").restart(Restart::Temporary)).unwrap();
    solo.ready("x");
    let key = Key::new("spec/x");
    let theirs = written_by_b(&solo.store[&key]);
    solo.event(membership::Event::Shared(vec![(key.clone(), theirs.clone())]));
    assert_eq!(solo.store[&key].stamp.stage, Stage::Spent(boot("a")));
    solo.exit("x", ExitReason::Normal);
    let later = written_by_b(&theirs);
    solo.event(membership::Event::Shared(vec![(key.clone(), later.clone())]));
    assert_eq!(solo.store[&key].stamp.version, later.stamp.version);
    assert_eq!(solo.store[&key].stamp.stage, Stage::Done);
    assert_eq!((solo.started.len(), solo.stopped.len()), (1, 0));
}

#[test]
fn termination_of_an_unknown_id_writes_a_tombstone_if_a_member_is_unreachable() {
    let mut solo = without_cas();
    let reason = "a member does not answer".to_owned();
    solo.get_error = Some(MembershipError::Unavailable { backend: "test", reason });
    solo.request(Request::Terminate(id("x")));
    let Some((_, Reply::Terminated(outcome))) = solo.replies.last() else { panic!("no reply") };
    assert_matches!(outcome, Ok(Terminated::Accepted));
    let put = solo.puts.last().expect("no write");
    assert_eq!((put.key.as_str(), &put.record.value), ("spec/x", &None));
    assert!(put.record.stamp.version.hlc >= solo.now.wall.as_millis());
}

#[test]
fn cordon_is_written_back_after_the_store_loses_it() {
    let mut solo = TestNode::new();
    solo.join("b");
    solo.request(Request::Cordon(MemberName::new("b").unwrap()));
    let cordon = solo.puts.pop().unwrap();
    solo.store.clear();
    solo.event(membership::Event::Reset { rolled_back: true });
    solo.event(membership::Event::MemberUp(info("a", MemberStatus::Joining)));
    solo.event(membership::Event::Synced);
    assert_eq!(solo.store.get(&cordon.key), Some(&cordon.record));
}

/// The first attempt may have been applied, even though the retry is denied.
#[test]
fn possibly_applied_write_is_not_reported_as_refused() {
    let mut solo = TestNode::new();
    solo.answers_put = false;
    let mode = StartMode::Start;
    solo.request(Request::Start { specs: vec![spec("x")], mode, all_or_nothing: false });
    let asked = solo.unanswered.take().unwrap();
    let lost = MembershipError::Ambiguous { backend: "test", reason: "cut".to_owned() };
    solo.input(Input::Answer(asked, Answer::Failed(lost)));
    solo.advance(Duration::from_secs(2));
    let again = solo.unanswered.take().unwrap();
    let denied = MembershipError::Denied { backend: "test", reason: "no access".to_owned() };
    solo.input(Input::Answer(again, Answer::Failed(denied)));
    assert!(solo.replies.is_empty());
    solo.advance(Config::default().request_timeout);
    let Some((_, Reply::Started(results))) = solo.replies.last() else { panic!() };
    let Err(StartChildError::Request(error)) = &results[0] else { panic!("{results:?}") };
    assert_matches!(error, RequestError::Unknown { .. });
}

/// The session that detects the data loss ends before the record is written back (R15).
#[test]
fn child_awaiting_write_back_is_not_treated_as_terminated() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.answers_put = false;
    for rolled_back in [true, false] {
        solo.event(membership::Event::Evicted);
        solo.input(Input::Joined { me: member_id("a"), capabilities: capabilities() });
        solo.event(membership::Event::Reset { rolled_back });
        solo.event(membership::Event::Synced);
        assert_eq!(solo.status("x"), Some(Status::Running));
    }
    assert!(solo.stopped.is_empty());
}

/// Waiting for the old backoff could delay a start until another member has started the child too.
#[test]
fn failed_write_is_retried_at_once_in_a_new_session() {
    let mut solo = TestNode::new();
    solo.answers_put = false;
    let specs = vec![spec("x")];
    let mode = StartMode::Start;
    solo.request(Request::Start { specs, mode, all_or_nothing: false });
    let reason = "no answer".to_owned();
    let failed = MembershipError::Unavailable { backend: "solo", reason };
    solo.answers_put = true;
    solo.input(Input::Answer(solo.unanswered.unwrap(), Answer::Failed(failed)));
    assert!(solo.puts.is_empty(), "the retry must wait for its backoff");
    solo.event(membership::Event::Evicted);
    solo.input(Input::Joined { me: member_id("a"), capabilities: capabilities() });
    solo.event(membership::Event::Reset { rolled_back: false });
    solo.event(membership::Event::Synced);
    assert_eq!(solo.puts.len(), 1);
}

/// The local copy is not authoritative: another member may restore a tombstone (R3, R15).
#[test]
fn start_rewrites_a_spec_that_the_store_lost() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.store.clear();
    let puts = solo.puts.len();
    assert!(matches!(solo.start(spec("x")), Ok(Started::Accepted)));
    assert_eq!(solo.puts.len(), puts + 1);
    assert_eq!(solo.puts.last().unwrap().expect, membership::Expect::Absent);
}

/// A compare-and-set that expects the lost record would be retried forever (R3, R15).
#[test]
fn termination_succeeds_if_the_store_lost_the_record() {
    let mut solo = TestNode::new();
    solo.running("x");
    solo.store.clear();
    solo.enforces_cas = true;
    assert_eq!(solo.terminate("x"), Terminated::Accepted);
    assert_eq!(solo.puts.last().unwrap().expect, membership::Expect::Absent);
}

/// Writing the start again would run the job twice for one request (R3, R5).
#[test]
fn start_with_a_lost_response_does_not_overwrite_its_own_completion() {
    let mut solo = TestNode::new();
    let specs = vec![spec("x")];
    let mode = StartMode::Start;
    solo.node.handle(
        solo.now,
        Input::Client(RequestId::new(99), Request::Start { specs, mode, all_or_nothing: false }),
    );
    let Some(Output::Membership(request, MembershipRequest::Put(mut puts))) =
        solo.node.poll_output()
    else {
        panic!("no write")
    };
    let mut done = puts.remove(0).record;
    done.stamp.stage = crate::record::Stage::Done;
    let stale = PutOutcome::Stale { current: Some(done) };
    solo.input(Input::Answer(request, Answer::Put(vec![stale])));
    assert!(
        matches!(&solo.replies[..], [(_, Reply::Started(all))] if matches!(all[..], [Ok(Started::Accepted)]))
    );
    assert!(solo.puts.is_empty() && solo.started.is_empty());
}

/// On gossip, the marker waits for unresponsive members, which would delay its whole batch (R5).
#[test]
fn temporary_start_marker_delays_no_other_write() {
    for (mut solo, sizes) in [(without_cas(), vec![1, 1]), (TestNode::new(), vec![2])] {
        for purpose in [Purpose::Child(id("x"), ChildWrite::StartMarker), Purpose::Fact] {
            let key = Key::new("spec/x");
            let record = solo.node.generators.new_record(solo.node.now, solo.node.boot, None);
            let put = membership::Put { key, record, expect: membership::Expect::Newer };
            solo.node.send_queue.put(put, purpose);
        }
        solo.node.flush();
        let asked = std::iter::from_fn(|| solo.node.poll_output()).filter_map(|output| {
            let Output::Membership(_, MembershipRequest::Put(puts)) = output else { return None };
            Some(puts.len())
        });
        assert_eq!(asked.collect::<Vec<_>>(), sizes);
    }
}
