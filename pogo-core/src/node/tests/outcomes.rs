//! A change is reported as refused only if nothing was written (R3).

use super::{requests::without_cas, *};
use crate::membership::MembershipError;

fn start(specs: Vec<ChildSpec>, mode: StartMode) -> Request {
    Request::Start { all_or_nothing: specs.len() > 1, specs, mode }
}

/// Returns a node that has sent the write for `request` and has no response yet.
fn pending(request: Request) -> TestNode {
    let mut solo = TestNode::new();
    solo.start(spec("x").require("runs", "nowhere")).unwrap();
    solo.join("b");
    solo.answers_put = false;
    solo.request(request);
    solo
}

fn every_change() -> impl Iterator<Item = TestNode> {
    let member = || MemberName::new("b").unwrap();
    let requests = [
        start(vec![spec("y")], StartMode::Start),
        start(vec![spec("x")], StartMode::Replace),
        Request::Terminate(id("x")),
        Request::Restart(id("x")),
        Request::Cordon(member()),
        Request::Uncordon(member()),
        Request::Drain { member: member(), deadline: Duration::from_secs(1) },
    ];
    requests.into_iter().map(pending)
}

fn respond(solo: &mut TestNode, answer: Answer) {
    let request = solo.unanswered.take().unwrap();
    solo.input(Input::Answer(request, answer));
}

fn unavailable() -> Answer {
    Answer::Failed(MembershipError::Unavailable { backend: "test", reason: "down".to_owned() })
}

/// Gives the pending write an ambiguous outcome and waits for the retry.
fn lose_response(solo: &mut TestNode) {
    respond(solo, Answer::Put(vec![PutOutcome::Ambiguous]));
    solo.advance(Duration::from_secs(1));
}

/// Lets all timeouts expire. Returns whether the request's error says that it may have been applied.
fn may_have_applied(solo: &mut TestNode) -> bool {
    solo.advance(Duration::from_secs(30));
    let error = match &solo.replies[..] {
        [(_, Reply::Started(results))] => results[0].clone().unwrap_err(),
        [(_, Reply::Terminated(Err(it)) | Reply::Exists(Err(it)) | Reply::Member(Err(it)))] => {
            it.clone().into()
        }
        other => panic!("{other:?}"),
    };
    error.may_have_applied()
}

#[test]
fn timeout_with_a_retry_in_flight_is_unknown() {
    for mut solo in every_change() {
        respond(&mut solo, unavailable());
        assert!(may_have_applied(&mut solo), "{:?}", solo.replies);
    }
}

#[test]
fn timeout_after_only_rejected_attempts_is_not_applied_and_never_retried() {
    for mut solo in every_change() {
        solo.advance(Config::default().request_timeout.saturating_sub(Duration::from_millis(1)));
        respond(&mut solo, unavailable());
        assert!(!may_have_applied(&mut solo), "{:?}", solo.replies);
        assert_eq!(solo.unanswered, None);
    }
}

#[test]
fn shutdown_or_name_conflict_with_a_write_in_flight_is_unknown() {
    for input in [|| Input::Shutdown, || Input::NameTaken] {
        for mut solo in every_change() {
            solo.event(membership::Event::Evicted);
            solo.input(input());
            assert!(may_have_applied(&mut solo), "{:?}", solo.replies);
        }
    }
}

#[test]
fn rejected_retry_after_a_lost_response_is_unknown() {
    let denied = MembershipError::Denied { backend: "test", reason: "no access".to_owned() };
    for error in [denied, MembershipError::TooLarge { len: 2, max: 1 }] {
        for mut solo in every_change() {
            lose_response(&mut solo);
            respond(&mut solo, Answer::Failed(error.clone()));
            assert!(may_have_applied(&mut solo), "{:?}", solo.replies);
        }
    }
}

#[test]
fn retry_that_finds_the_child_stopped_is_unknown() {
    for request in [start(vec![spec("x")], StartMode::Replace), Request::Restart(id("x"))] {
        let mut solo = pending(request);
        lose_response(&mut solo);
        let current = Some(solo.node.generators.new_record(solo.node.now, solo.node.boot, None));
        respond(&mut solo, Answer::Put(vec![PutOutcome::Stale { current }]));
        assert!(may_have_applied(&mut solo), "{:?}", solo.replies);
    }
}

#[test]
fn all_or_nothing_batch_with_a_conflict_writes_nothing() {
    let mut gossip = without_cas();
    gossip.running("x");
    gossip.puts.clear();
    // The store has the conflicting child, but this member's feed has not delivered it yet.
    let mut lagging = TestNode::new();
    lagging.store = gossip.store.clone();
    lagging.enforces_cas = true;
    for mut solo in [gossip, lagging] {
        solo.request(start(vec![spec("y"), spec("x").label("v", "2")], StartMode::Start));
        assert!(!may_have_applied(&mut solo));
        assert!(solo.puts.is_empty(), "{:?}", solo.puts);
    }
}

#[test]
fn child_that_an_all_or_nothing_batch_must_roll_back_is_unknown() {
    let mut solo = pending(start(vec![spec("y"), spec("z")], StartMode::Start));
    respond(&mut solo, Answer::Put(vec![PutOutcome::Applied, PutOutcome::Ambiguous]));
    assert!(may_have_applied(&mut solo), "{:?}", solo.replies);
}

#[test]
fn all_or_nothing_batch_whose_checks_time_out_blocks_no_later_request() {
    let mut solo = TestNode::new();
    solo.get_error = Some(MembershipError::SessionEnded);
    solo.request(start(vec![spec("x"), spec("y")], StartMode::Start));
    assert!(!may_have_applied(&mut solo));
    assert!(solo.puts.is_empty());
    solo.running("x");
}
