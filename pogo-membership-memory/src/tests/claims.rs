use std::assert_matches;

use pogo_core::{
    id::FencingToken,
    membership::{ClaimOutcome, DownReason},
};

use super::*;
use crate::Crash;

fn acquire(fixture: &mut Fixture, session: SessionId) -> ClaimOutcome {
    let answer = fixture.ask(session, &MembershipRequest::Acquire(vec![key("c")]));
    let Answer::Acquired(outcomes) = answer else { panic!("{answer:?}") };
    outcomes.into_iter().next().unwrap()
}

fn token(fixture: &mut Fixture, session: SessionId) -> FencingToken {
    match acquire(fixture, session) {
        ClaimOutcome::Held { token } => token,
        other @ (ClaimOutcome::HeldBy { .. } | _) => panic!("{other:?}"),
    }
}

fn release(fixture: &mut Fixture, session: SessionId) {
    fixture.ask(session, &MembershipRequest::Release(vec![key("c")]));
}

fn is_held(fixture: &mut Fixture, session: SessionId) -> bool {
    matches!(acquire(fixture, session), ClaimOutcome::HeldBy { .. })
}

fn free() -> Vec<Event> {
    vec![Event::ClaimFree(vec![key("c")])]
}

/// Returns a cluster in which `a` holds the claim, `b` waits for it and no events are pending.
fn held() -> (Fixture, SessionId, SessionId, FencingToken) {
    let mut fixture = Fixture::new();
    let a = fixture.enter("a", 1);
    let b = fixture.enter("b", 2);
    let first = token(&mut fixture, a);
    assert!(is_held(&mut fixture, b));
    fixture.events(a);
    (fixture, a, b, first)
}

#[test]
fn claim_has_one_holder_and_a_stable_token() {
    let (mut fixture, a, b, first) = held();
    assert_eq!(token(&mut fixture, a), first);
    let ClaimOutcome::HeldBy { owner, token } = acquire(&mut fixture, b) else { panic!() };
    assert_eq!((owner.name, token), (name("a"), first));
}

#[test]
fn only_waiters_are_notified_of_a_released_claim() {
    let (mut fixture, a, b, first) = held();
    let c = fixture.enter("c", 3);
    fixture.events(b);
    release(&mut fixture, b);
    assert!(is_held(&mut fixture, b), "only the holder can release");
    release(&mut fixture, a);
    assert_eq!(fixture.events(b), free());
    assert_eq!(fixture.events(c), []);
    assert!(token(&mut fixture, b) > first);
    release(&mut fixture, b);
    assert_eq!(fixture.events(b), []);
}

#[test]
fn leave_and_noticed_crash_free_claims_at_once() {
    let (mut fixture, a, b, _) = held();
    fixture.ask(a, &MembershipRequest::Leave);
    let second = token(&mut fixture, b);
    let c = fixture.join("c", 3);
    assert!(is_held(&mut fixture, c));
    fixture.hub.crash(fixture.now, b, Crash::Noticed);
    assert!(token(&mut fixture, c) > second);
}

#[test]
fn claim_of_a_silent_holder_is_freed_when_its_lease_expires() {
    for fault in [
        |fixture: &mut Fixture, a| fixture.hub.crash(fixture.now, a, Crash::Silent),
        |fixture: &mut Fixture, _| fixture.hub.evict(fixture.now, &name("a")),
        |fixture: &mut Fixture, _| fixture.hub.set_member_outage(fixture.now, &name("a"), true),
    ] {
        let (mut fixture, a, b, first) = held();
        fault(&mut fixture, a);
        fixture.pass_millis(9_999);
        fixture.events(b);
        assert!(is_held(&mut fixture, b));
        fixture.pass_millis(1);
        assert_eq!(fixture.events(b), free());
        assert!(token(&mut fixture, b) > first);
    }
}

#[test]
fn lease_deadline_stops_when_contact_ends_and_the_claim_outlives_it() {
    let (mut fixture, a, b, _) = held();
    let ttl = Duration::from_secs(10);
    fixture.pass_millis(500);
    assert_eq!(fixture.hub.lease_deadline(fixture.now.mono, a), Some(fixture.now.mono + ttl));
    fixture.hub.set_member_outage(fixture.now, &name("a"), true);
    let deadline = fixture.now.mono + ttl;
    fixture.pass_millis(9_999);
    assert_eq!(fixture.hub.lease_deadline(fixture.now.mono, a), Some(deadline));
    assert!(is_held(&mut fixture, b));
    fixture.pass_millis(10_000);
    assert_eq!(fixture.hub.lease_deadline(fixture.now.mono, a), Some(deadline));
}

#[test]
fn claims_stay_with_the_largest_side() {
    let (mut fixture, a, b, first) = held();
    let c = fixture.enter("c", 3);
    fixture.events(b);
    fixture.hub.partition(fixture.now, &[names(&["a"]), names(&["b", "c"])]);
    let refused = fixture.ask(a, &MembershipRequest::Acquire(vec![key("c")]));
    let Answer::Failed(error) = refused else { panic!("{refused:?}") };
    assert!(matches!(error, MembershipError::Unavailable { .. }), "{error}");
    assert!(is_held(&mut fixture, c));
    fixture.pass(Duration::from_secs(10));
    assert!(token(&mut fixture, c) > first);
    fixture.hub.heal(fixture.now);
    assert!(is_held(&mut fixture, a));
}

#[test]
fn isolated_holder_stores_no_state_even_after_its_claim_has_expired() {
    let (mut fixture, a, _, _) = held();
    fixture.enter("c", 3);
    fixture.hub.partition(fixture.now, &[names(&["a"])]);
    let put = Put { key: key("state/c"), record: record(1, 1, Some("v")), expect: Expect::Newer };

    for seconds in [0, 60] {
        fixture.pass(Duration::from_secs(seconds));
        let answer = fixture.ask(a, &MembershipRequest::Put(vec![put.clone()]));
        assert_matches!(answer, Answer::Failed(_));
    }
}

#[test]
fn lowest_name_breaks_a_tie_between_equal_sides() {
    let (mut fixture, a, b, first) = held();
    fixture.hub.partition(fixture.now, &[names(&["b"]), names(&["a"])]);
    fixture.pass(Duration::from_secs(20));
    assert_eq!(token(&mut fixture, a), first);
    release(&mut fixture, a);
    assert_eq!(member_changes(&fixture.events(b)), ["-a Failed"]);
    fixture.hub.heal(fixture.now);
    let events = fixture.events(b);
    assert!(events.contains(&Event::ClaimFree(vec![key("c")])), "{events:?}");
}

#[test]
fn tokens_increase_across_a_wipe_and_a_rollback() {
    let (mut fixture, a, _, first) = held();
    let backup = fixture.hub.backup();
    release(&mut fixture, a);
    let second = token(&mut fixture, a);
    assert!(second > first);
    fixture.hub.roll_back(fixture.now, &backup);
    release(&mut fixture, a);
    let third = token(&mut fixture, a);
    assert!(third > second);
    fixture.hub.wipe(fixture.now);
    let again = fixture.join("a", 1);
    fixture.pass(Duration::from_secs(10));
    assert!(token(&mut fixture, again) > third);
    assert_eq!(third.get() >> 48, 2);
}

#[test]
fn acquire_is_unsupported_if_claims_are_disabled() {
    let mut fixture = Fixture::with(HubConfig { claims: false, ..HubConfig::default() });
    let a = fixture.enter("a", 1);
    let answer = fixture.ask(a, &MembershipRequest::Acquire(vec![key("c")]));
    let Answer::Failed(error) = answer else { panic!("{answer:?}") };
    assert!(matches!(error, MembershipError::Unsupported { .. }), "{error}");
    assert_eq!(fixture.hub.lease_deadline(fixture.now.mono, a), None);
}

#[test]
fn expulsion_across_a_partition_frees_the_claim_at_once() {
    let mut fixture = Fixture::new();
    let (holder, holder_id) = fixture.try_join(&NameChoice::Exactly(name("z")), 1).unwrap();
    let (guardian, guardian_id) = fixture.try_join(&NameChoice::Exactly(name("a")), 2).unwrap();
    token(&mut fixture, holder);
    assert!(is_held(&mut fixture, guardian));
    fixture.events(guardian);

    fixture.hub.partition(fixture.now, &[names(&["a"]), names(&["z"])]);
    let now = fixture.now.mono;
    fixture.hub.raise_hold(now, holder, 1).expect_err("the claims are on the other side");
    fixture.hub.expel_unless_renewed(now, holder, &guardian_id, 0).unwrap_err();
    fixture.hub.expel_unless_renewed(now, guardian, &holder_id, 0).unwrap();

    let events = fixture.events(guardian);
    assert!(events.contains(&Event::MemberDown(holder_id, DownReason::Failed)), "{events:?}");
    assert!(events.contains(&Event::ClaimFree(vec![key("c")])), "{events:?}");
}
