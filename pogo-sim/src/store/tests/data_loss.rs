//! Tests of wipes, restores and failovers. Fencing tokens must keep increasing across them (R18).

use pogo_core::membership::Health;

use super::*;

/// Asserts that data loss evicts the member, then joins it again.
fn rejoin(fixture: &mut Fixture, session: SessionId, member: &str, boot: u128) -> SessionId {
    fixture.run(1_000);
    let events = fixture.events(session);
    assert_eq!(events.last(), Some(&Event::Evicted), "{events:?}");
    fixture.join(member, boot)
}

#[test]
fn wipe_evicts_members_and_reports_a_rollback_on_rejoin() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    let b = fixture.join("b", 2);
    fixture.put(a, "s", 1, Expect::Absent);
    fixture.events(b);
    fixture.store.wipe(fixture.now);
    fixture.run(1_000);
    let events = fixture.events(b);
    assert!(matches!(events[..], [Event::Health(Health::Degraded { .. }), Event::Evicted]));
    let again = rejoin(&mut fixture, a, "a", 1);
    let told = fixture.events(again);
    assert_eq!(told.first(), Some(&Event::Reset { rolled_back: true }));
    assert_eq!(told.last(), Some(&Event::Health(Health::Healthy)));
    let newcomer = fixture.join("c", 3);
    assert_eq!(fixture.events(newcomer).first(), Some(&Event::Reset { rolled_back: false }));
}

#[test]
fn first_to_rejoin_raises_the_epoch_and_claims_wait_one_lease() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    let before = fixture.token(a, "c");
    fixture.store.wipe(fixture.now);
    let a = rejoin(&mut fixture, a, "a", 1);
    assert!(matches!(fixture.acquire(a, "c"), Err(MembershipError::Unavailable { .. })));
    fixture.run(3_000);
    assert!(matches!(fixture.acquire(a, "c"), Err(MembershipError::Unavailable { .. })));
    fixture.run(2_000);
    let after = fixture.token(a, "c");
    assert!(after > before, "{after} after {before}");
    assert_eq!(after.get() >> 48, 2);
}

#[test]
fn wiped_store_grants_no_lock_until_the_epoch_is_bumped() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    let before = fixture.token(a, "c");
    fixture.store.crash(a);
    fixture.store.wipe(fixture.now);
    let b = fixture.join("b", 2);
    assert!(matches!(fixture.acquire(b, "c"), Err(MembershipError::Unavailable { .. })));
    fixture.store.bump_epoch(fixture.now);
    let waits = fixture.acquire(b, "c");
    assert!(
        matches!(waits, Err(MembershipError::Unavailable { .. })),
        "another member may still hold the claim"
    );
    fixture.run(5_000);
    assert!(fixture.token(b, "c") > before);
}

#[test]
fn restored_backup_grants_no_claim_until_a_member_that_knows_the_epoch_rejoins() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    fixture.store.back_up();
    let before = fixture.token(a, "c");
    assert!(fixture.store.restore(fixture.now));
    let b = fixture.join("b", 2);
    fixture.run(6_000);
    assert!(matches!(fixture.acquire(b, "c"), Err(MembershipError::Unavailable { .. })));
    rejoin(&mut fixture, a, "a", 1);
    fixture.run(6_000);
    assert!(fixture.token(b, "c") > before);
}

#[test]
fn restore_ends_all_sessions_and_deletes_their_records() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    let b = fixture.join("b", 2);
    fixture.put(a, "s", 1, Expect::Absent);
    fixture.ask(b, owned("k", "old"));
    fixture.store.back_up();
    fixture.put(a, "s", 2, Expect::Newer);
    let before = fixture.token(a, "c");
    assert!(fixture.store.restore(fixture.now));
    assert_eq!(fixture.store.record(&Key::new("s")), Some(&record(1)));
    let a = rejoin(&mut fixture, a, "a", 1);
    let events = fixture.events(a);
    assert_eq!(events.first(), Some(&Event::Reset { rolled_back: true }));
    assert!(!events.iter().any(|event| matches!(event, Event::Owned(..))), "{events:?}");
    rejoin(&mut fixture, b, "b", 2);
    fixture.run(5_000);
    assert!(fixture.token(a, "c") > before);
}

#[test]
fn failover_of_a_linearizable_store_loses_nothing() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    let before = fixture.token(a, "c");
    fixture.put(a, "s", 1, Expect::Absent);
    fixture.events(a);
    fixture.store.fail_over(fixture.now, 5);
    fixture.run(1_900);
    let refused = fixture.ask(a, MembershipRequest::Get(Vec::new()));
    assert!(matches!(refused, Answer::Failed(MembershipError::Unavailable { .. })));
    fixture.run(3_000);
    assert_eq!(fixture.store.record(&Key::new("s")), Some(&record(1)));
    assert_eq!(fixture.token(a, "c"), before);
    assert!(!fixture.events(a).contains(&Event::Evicted));
}

#[test]
fn failover_of_a_best_effort_store_loses_its_last_writes_and_tokens_grow() {
    let mut fixture = Fixture::best_effort();
    let a = fixture.join("a", 1);
    fixture.put(a, "s", 1, Expect::Absent);
    fixture.put(a, "s", 2, Expect::Newer);
    let before = fixture.token(a, "c");
    fixture.store.fail_over(fixture.now, 2);
    assert_eq!(fixture.store.record(&Key::new("s")), Some(&record(1)));
    assert!(fixture.store.claims().is_empty());
    fixture.run(4_000);
    let a = rejoin(&mut fixture, a, "a", 1);
    fixture.run(5_000);
    assert!(fixture.token(a, "c") > before);
}

#[test]
fn early_lease_expiry_frees_claims_and_evicts_the_member() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    let b = fixture.join("b", 2);
    let before = fixture.token(a, "c");
    fixture.events(a);
    fixture.store.expire(fixture.now, &name("a"));
    fixture.run(0);
    assert_eq!(fixture.events(a), [Event::Evicted]);
    assert!(fixture.token(b, "c") > before);
}
