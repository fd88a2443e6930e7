//! Claims (locks) and the strict instances that depend on them (R18, R25).

use super::*;
use crate::{id::FencingToken, spec::Exclusivity};

fn held(token: u64) -> ClaimOutcome {
    ClaimOutcome::Held { token: FencingToken::new(token) }
}

fn claim(child: &str) -> Key {
    wire::claim_key(&id(child))
}

impl TestNode {
    /// Replaces the child's spec to change its exclusivity mode.
    fn replace(&mut self, child: &str, exclusivity: Exclusivity) {
        let specs = vec![spec(child).exclusivity(exclusivity)];
        let mode = StartMode::StartOrReplace;
        self.request(Request::Start { specs, mode, all_or_nothing: false });
        let Some((_, Reply::Started(results))) = self.replies.pop() else { panic!("no answer") };
        assert!(matches!(results.as_slice(), [Ok(Started::Accepted)]), "{results:?}");
    }

    fn tokens(&self) -> Vec<Option<FencingToken>> {
        self.started.iter().map(|start| start.token).collect()
    }

    fn reasons(&self) -> Vec<StopReason> {
        self.stopped.iter().map(|(_, _, reason)| reason.clone()).collect()
    }
}

#[test]
fn leaving_strict_mode_drops_the_token_and_releases_the_claim() {
    let mut solo = TestNode::new();
    solo.claims = Some(held(7));
    solo.start(spec("x").exclusivity(Exclusivity::Strict)).unwrap();
    solo.ready("x");
    solo.replace("x", Exclusivity::Available);
    assert_eq!(solo.reasons(), [StopReason::Replaced]);
    assert_eq!(solo.started.len(), 1, "the previous run has not exited");
    solo.exit("x", ExitReason::Normal);
    assert_eq!(solo.tokens(), [Some(FencingToken::new(7)), None]);
    assert_eq!(solo.released, [claim("x")]);
    assert_eq!(solo.node.inspect().child(&id("x")).unwrap().token, None);
}

#[test]
fn child_that_becomes_strict_stops_and_then_starts_with_a_token() {
    let mut solo = TestNode::new();
    solo.claims = Some(held(7));
    solo.running("x");
    solo.replace("x", Exclusivity::Strict);
    assert_eq!(solo.reasons(), [StopReason::Replaced]);
    assert_eq!(solo.started.len(), 1, "the previous run has not exited");
    solo.exit("x", ExitReason::Normal);
    assert_eq!(solo.tokens(), [None, Some(FencingToken::new(7))]);
    assert!(solo.released.is_empty());
}

#[test]
fn child_that_becomes_strict_again_during_a_claim_release_acquires_a_new_claim() {
    let mut solo = TestNode::new();
    solo.claims = Some(held(7));
    solo.start(spec("x").exclusivity(Exclusivity::Strict)).unwrap();
    solo.ready("x");
    solo.replace("x", Exclusivity::Available);
    solo.answers_claims = false;
    solo.exit("x", ExitReason::Normal);
    let release = solo.unanswered.take().unwrap();
    solo.replace("x", Exclusivity::Strict);
    solo.exit("x", ExitReason::Normal);
    assert_eq!(solo.started.len(), 2, "the claim release is still in flight");
    solo.answers_claims = true;
    solo.claims = Some(held(8));
    solo.input(Input::Answer(release, Answer::Done));
    assert_eq!(solo.tokens().last(), Some(&Some(FencingToken::new(8))));
}

#[test]
fn new_claim_token_stops_the_instance_with_the_old_token() {
    let mut solo = TestNode::new();
    solo.claims = Some(held(7));
    solo.start(spec("x").exclusivity(Exclusivity::Strict)).unwrap();
    solo.ready("x");
    solo.claims = Some(held(9));
    solo.event(membership::Event::ClaimFree(vec![claim("x")]));
    assert_eq!(solo.reasons(), [StopReason::OwnershipLost]);
    solo.exit("x", ExitReason::Normal);
    assert_eq!(solo.tokens(), [7, 9].map(|token| Some(FencingToken::new(token))));
}

#[test]
fn claim_that_becomes_free_before_its_denial_arrives_is_requested_again() {
    let mut solo = TestNode::new();
    solo.start(spec("x").exclusivity(Exclusivity::Strict)).unwrap();
    let request = solo.unanswered.take().unwrap();
    solo.claims = Some(held(8));
    solo.event(membership::Event::ClaimFree(vec![claim("x")]));
    let denial = ClaimOutcome::HeldBy { owner: member_id("z"), token: FencingToken::new(7) };
    solo.input(Input::Answer(request, Answer::Acquired(vec![denial])));
    assert_eq!(solo.tokens(), [Some(FencingToken::new(8))]);
}

/// A leaked claim would block other members for as long as this one lives.
#[test]
fn claim_held_during_backoff_is_released_after_a_feed_gap() {
    let mut solo = TestNode::new();
    solo.claims = Some(held(7));
    solo.start(spec("x").exclusivity(Exclusivity::Strict)).unwrap();
    solo.ready("x");
    solo.exit("x", ExitReason::Failed("as planned".to_owned()));
    assert!(matches!(solo.status("x"), Some(Status::Backoff { .. })), "{:?}", solo.status("x"));
    solo.event(membership::Event::Reset { rolled_back: false });
    solo.event(membership::Event::MemberUp(info("a", MemberStatus::Active)));
    let records: Vec<_> = solo.store.clone().into_iter().collect();
    solo.event(membership::Event::Shared(records));
    solo.event(membership::Event::Synced);
    solo.terminate("x");
    assert_eq!(solo.released, [claim("x")]);
}

/// Snapshots do not include claims, so a deletion during the gap would go unnoticed.
#[test]
fn claim_is_reacquired_after_a_feed_gap() {
    let mut solo = TestNode::new();
    solo.claims = Some(held(7));
    solo.start(spec("x").exclusivity(Exclusivity::Strict)).unwrap();
    solo.ready("x");
    solo.claims = Some(held(9));
    solo.event(membership::Event::Reset { rolled_back: false });
    solo.event(membership::Event::MemberUp(info("a", MemberStatus::Active)));
    let records: Vec<_> = solo.store.clone().into_iter().collect();
    solo.event(membership::Event::Shared(records));
    solo.event(membership::Event::Synced);
    assert_eq!(solo.reasons(), [StopReason::OwnershipLost]);
    solo.exit("x", ExitReason::Normal);
    assert_eq!(solo.tokens(), [7, 9].map(|token| Some(FencingToken::new(token))));
}

#[test]
fn child_shows_its_claim_error_until_the_claim_is_acquired() {
    let mut solo = TestNode::new();
    solo.claims = Some(held(7));
    solo.answers_claims = false;
    solo.start(spec("x").exclusivity(Exclusivity::Strict)).unwrap();
    let child = solo.node.inspect().child(&id("x")).unwrap();
    assert_eq!(child.status, Status::Starting);
    let reason = child.waits_for.unwrap();
    assert!(reason.contains("no answer"), "{reason}");

    solo.answers_claims = true;
    solo.advance(Duration::from_secs(5));
    assert_eq!(solo.tokens(), [Some(FencingToken::new(7))]);
    assert_eq!(solo.node.inspect().child(&id("x")).unwrap().waits_for, None);
}

#[test]
fn crash_is_not_attributed_to_a_child_without_a_claim() {
    for (waits_for, crashes) in [(None, 1), (Some("the store's epoch is unknown"), 0)] {
        let mut solo = TestNode::new();
        solo.running("x");
        solo.join("b");
        let version = solo.node.inspect().record(&id("x")).unwrap().0.version;
        let mut told = Report::unpack(&report(version, ReportPhase::Starting)).unwrap();
        let more =
            |why: &str| wire::More { failure: Some(why.to_owned()), ..wire::More::default() };
        told.more = waits_for.map(more).map(Box::new);
        solo.owned("b", &OwnedKey::Report(id("x")), Some(told.pack().unwrap()));
        solo.down("b", DownReason::Failed);
        assert_eq!(
            solo.node.children.get(&id("x")).unwrap().detail().crashes.against(version),
            crashes
        );
    }
}

#[test]
fn strict_start_waits_until_its_claim_error_is_withdrawn() {
    let mut solo = TestNode::new();
    solo.answers_claims = false;
    solo.start(spec("x").exclusivity(Exclusivity::Strict)).unwrap();
    solo.answers_claims = true;
    solo.claims = Some(held(7));
    solo.answers_publish = false;
    solo.advance(Duration::from_secs(1));
    assert!(solo.started.is_empty(), "a crash now would not be attributed to the child");
    let publish = solo.unanswered.take().unwrap();
    solo.input(Input::Answer(publish, Answer::Done));
    assert_eq!(solo.tokens(), [Some(FencingToken::new(7))]);
}
