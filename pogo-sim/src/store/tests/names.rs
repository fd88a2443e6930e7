//! Tests of member name conflicts and incarnation numbers (R13).

use pogo_core::membership::DownReason;

use super::*;

#[test]
fn name_of_a_live_member_is_taken() {
    let mut fixture = Fixture::new();
    fixture.join("a", 1);
    let twin = fixture.ask_to_join(NameChoice::Exactly(name("a")), 2);
    fixture.run(1_400);
    assert!(fixture.refused(twin).is_none(), "the join watches the old lease for 1.5 renewals");
    fixture.run(200);
    assert!(matches!(fixture.refused(twin), Some(MembershipError::NameTaken { .. })));
    assert_eq!(fixture.store.members().len(), 1);
}

#[test]
fn restart_waits_for_the_old_lease_and_replaces_it() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    let b = fixture.join("b", 9);
    let old = fixture.joined(a).unwrap();
    fixture.store.crash(a);
    fixture.events(b);
    let again = fixture.ask_to_join(NameChoice::Exactly(name("a")), 2);
    fixture.run(3_900);
    assert!(fixture.joined(again).is_none());
    fixture.run(700);
    let new = fixture.joined(again).unwrap();
    assert!(new.incarnation > old.incarnation);
    let events = fixture.events(b);
    assert_eq!(events[0], Event::MemberDown(old, DownReason::Replaced));
    assert!(matches!(&events[1], Event::MemberUp(info) if info.id == new));
}

#[test]
fn join_waiting_for_a_name_is_rejected_if_its_holder_resumes() {
    let mut fixture = Fixture::new();
    fixture.join("a", 1);
    fixture.run(100);
    fixture.store.set_paused(fixture.now, SessionId(1), true);
    let heir = fixture.ask_to_join(NameChoice::Exactly(name("a")), 2);
    fixture.run(3_000);
    fixture.store.set_paused(fixture.now, SessionId(1), false);
    fixture.run(100);
    assert!(matches!(fixture.refused(heir), Some(MembershipError::NameTaken { .. })));
}

#[test]
fn rejoin_replaces_the_previous_session_at_once() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    let b = fixture.join("b", 9);
    let old = fixture.joined(a).unwrap();
    fixture.token(a, "c");
    fixture.events(b);
    fixture.store.evict(fixture.now, &name("a"));
    fixture.run(0);
    assert_eq!(fixture.events(a).last(), Some(&Event::Evicted));
    assert_eq!(
        fixture.store.claims().len(),
        1,
        "a claim outlives the eviction until its lease ends"
    );
    let again = fixture.join("a", 1);
    assert!(fixture.joined(again).unwrap().incarnation > old.incarnation);
    assert!(fixture.store.claims().is_empty());
    let events = fixture.events(b);
    assert_eq!(events[0], Event::MemberDown(old, DownReason::Failed));
    assert_eq!(fixture.store.members().len(), 2);
}

#[test]
fn name_of_a_member_that_left_is_free_at_once_and_its_incarnation_grows() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    let old = fixture.joined(a).unwrap();
    fixture.ask(a, MembershipRequest::Leave);
    let again = fixture.join("a", 2);
    assert!(fixture.joined(again).unwrap().incarnation > old.incarnation);
}

#[test]
fn suffixed_name_takes_the_lowest_free_suffix() {
    let mut fixture = Fixture::new();
    fixture.join("a", 1);
    for (boot, expected) in [(2, "a-2"), (3, "a-3")] {
        let session = fixture.ask_to_join(NameChoice::Suffixed(name("a")), boot);
        fixture.run(0);
        assert_eq!(fixture.joined(session).unwrap().name, name(expected));
    }
}

#[test]
fn join_during_an_outage_is_refused_in_time() {
    let mut fixture = Fixture::new();
    fixture.store.set_outage(fixture.now, true);
    let a = fixture.ask_to_join(NameChoice::Exactly(name("a")), 1);
    fixture.run(2_000);
    assert!(matches!(fixture.refused(a), Some(MembershipError::Unavailable { .. })));
    assert!(!fixture.store.is_open(a));
}
