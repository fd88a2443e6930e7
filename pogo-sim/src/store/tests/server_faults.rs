//! Tests of etcd failure modes: a deposed leader, a restore with a bumped revision, and a full
//! store.

use std::assert_matches;

use pogo_core::membership::DownReason;

use super::*;

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap()
}

#[test]
fn renewal_that_a_replaced_leader_acknowledges_does_not_move_the_deadline() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    fixture.run(1_500);
    let before = fixture.store.renewed(fixture.now, a);
    fixture.store.hang(&name("a"));
    assert!(fixture.store.is_divided());
    fixture.run(millis(TTL * 3 / 16));
    assert!(fixture.store.reached().unconfirmed);
    assert_eq!(fixture.store.renewed(fixture.now, a), before);
    fixture.run(millis(TTL / 8));
    assert!(fixture.store.is_divided());
    assert!(
        fixture.store.renewed(fixture.now, a) > before,
        "the client must renew on another server"
    );
}

#[test]
fn member_fails_over_from_a_hung_server_and_keeps_its_session() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    let b = fixture.join("b", 2);
    let token = fixture.token(a, "c");
    fixture.run(1_500);
    fixture.events(a);
    fixture.store.hang(&name("a"));
    fixture.put(b, "s", 1, Expect::Absent);
    let asked = fixture.send(a, MembershipRequest::Get(Vec::new()));
    fixture.run(500);
    assert!(
        fixture.answer(a, asked).is_none() && fixture.events(a).is_empty(),
        "a hung server must not respond"
    );
    let then = fixture.now;
    fixture.run(millis(REQUEST_TIMEOUT) + 1_000);
    assert!(!fixture.store.is_divided());
    assert!(fixture.store.renewed(fixture.now, a).unwrap() > then);
    let events = fixture.events(a);
    assert!(events.contains(&Event::Shared(vec![(Key::new("s"), record(1))])), "{events:?}");
    assert!(!events.contains(&Event::Evicted));
    assert_eq!(fixture.token(a, "c"), token);
}

#[test]
fn missing_own_write_reveals_a_restore_with_bumped_revision() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    let b = fixture.join("b", 2);
    fixture.store.back_up();
    let before = fixture.token(a, "c");
    let revision = fixture.store.server.revision;
    assert!(fixture.store.restore_above(fixture.now));
    assert!(fixture.store.server.revision > revision, "the revision must not reveal the restore");
    fixture.run(1_000);
    assert_eq!(fixture.events(a).last(), Some(&Event::Evicted));
    let a = fixture.join("a", 1);
    assert_eq!(fixture.events(a).first(), Some(&Event::Reset { rolled_back: true }));
    fixture.run(1_000);
    assert_eq!(fixture.events(b).last(), Some(&Event::Evicted), "older sessions must be evicted");
    assert!(matches!(fixture.acquire(a, "c"), Err(MembershipError::Unavailable { .. })));
    fixture.run(5_000);
    assert!(fixture.token(a, "c") > before);
}

#[test]
fn missing_seen_record_reveals_a_restore_with_bumped_revision() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    let b = fixture.join("b", 2);
    fixture.store.back_up();
    fixture.put(a, "s", 1, Expect::Absent);
    fixture.store.crash(a);
    fixture.store.restore_above(fixture.now);
    fixture.run(1_000);
    assert_eq!(fixture.events(b).last(), Some(&Event::Evicted));
    let b = fixture.join("b", 2);
    assert_eq!(fixture.events(b).first(), Some(&Event::Reset { rolled_back: true }));
}

#[test]
fn session_survives_a_restore_that_loses_nothing_it_saw() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    let b = fixture.join("b", 2);
    fixture.put(a, "s", 1, Expect::Absent);
    let token = fixture.token(a, "c");
    fixture.store.back_up();
    fixture.ask(b, owned("k", "1"));
    fixture.store.crash(b);
    fixture.events(a);
    fixture.store.restore_above(fixture.now);
    fixture.run(10_000);
    let events = fixture.events(a);
    assert!(events.contains(&Event::Reset { rolled_back: false }), "{events:?}");
    assert!(!events.contains(&Event::Evicted), "{events:?}");
    assert!(matches!(events.last(), Some(Event::MemberDown(_, DownReason::Failed))));
    assert_eq!(fixture.token(a, "c"), token);
}

#[test]
fn full_store_rejects_writes_and_joins_but_keeps_existing_leases() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    let token = fixture.token(a, "c");
    fixture.store.set_full(fixture.now, true);
    let refused = fixture.ask(a, MembershipRequest::Put(vec![put("s", 1, Expect::Absent)]));
    assert_matches!(refused, Answer::Failed(_));
    let newcomer = fixture.ask_to_join(NameChoice::Exactly(name("b")), 2);
    fixture.run(20_000);
    assert!(matches!(fixture.refused(newcomer), Some(MembershipError::Unavailable { .. })));
    assert!(matches!(fixture.ask(a, MembershipRequest::Get(Vec::new())), Answer::Got(_)));
    assert!(fixture.now.since(fixture.store.renewed(fixture.now, a).unwrap()) <= TTL / 4);
    fixture.store.set_full(fixture.now, false);
    assert_eq!(fixture.token(a, "c"), token);
    fixture.join("b", 2);
}

#[test]
fn full_store_never_applies_an_unavailable_write_but_may_apply_an_ambiguous_one() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    fixture.store.set_full(fixture.now, true);
    let mut run = 0;
    for n in 0..100 {
        let key = format!("s{n}");
        let answer = fixture.ask(a, MembershipRequest::Put(vec![put(&key, 1, Expect::Absent)]));
        let is_there = fixture.store.record(&Key::new(key.as_str())).is_some();
        match answer {
            Answer::Failed(MembershipError::Unavailable { .. }) => assert!(!is_there),
            Answer::Failed(MembershipError::Ambiguous { .. }) => run += usize::from(is_there),
            other => panic!("{other:?}"),
        }
    }
    assert!((1..100).contains(&run), "{run}");
}

#[test]
fn session_whose_connection_breaks_at_a_full_store_keeps_its_lease_and_writes_later() {
    let mut fixture = Fixture::new();
    let a = fixture.join("a", 1);
    let token = fixture.token(a, "c");
    fixture.store.set_full(fixture.now, true);
    fixture.store.set_outage(fixture.now, true);
    fixture.run(1_000);
    fixture.store.set_outage(fixture.now, false);
    fixture.events(a);
    fixture.run(20_000);
    assert!(fixture.store.reached().kept_in_full);
    assert_eq!(fixture.events(a), [Event::Health(pogo_core::membership::Health::Healthy)]);
    assert!(matches!(fixture.ask(a, MembershipRequest::Get(Vec::new())), Answer::Got(_)));
    let write = MembershipRequest::Put(vec![put("s", 1, Expect::Absent)]);
    let refused = fixture.ask(a, write.clone());
    assert!(matches!(refused, Answer::Failed(MembershipError::Unavailable { .. })));
    fixture.store.set_full(fixture.now, false);
    fixture.run(1_000);
    assert!(matches!(fixture.ask(a, write), Answer::Put(_)));
    assert_eq!(fixture.token(a, "c"), token);
}
