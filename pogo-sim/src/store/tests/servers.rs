//! Tests of etcd failure modes: a deposed leader, a restore with a bumped revision, and a full
//! store.

use pogo_core::membership::DownReason;

use super::*;

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap()
}

#[test]
fn renewal_that_a_replaced_leader_acknowledges_does_not_move_the_deadline() {
    let mut bed = Bed::new();
    let a = bed.join("a", 1);
    bed.run(1_500);
    let before = bed.store.renewed(bed.now, a);
    bed.store.hang(&name("a"));
    assert!(bed.store.is_divided());
    bed.run(millis(TTL * 3 / 16));
    assert!(bed.store.reached().unconfirmed);
    assert_eq!(bed.store.renewed(bed.now, a), before);
    bed.run(millis(TTL / 8));
    assert!(bed.store.is_divided());
    assert!(bed.store.renewed(bed.now, a) > before, "another server is asked");
}

#[test]
fn member_at_a_server_that_hangs_goes_to_the_next_and_keeps_its_session() {
    let mut bed = Bed::new();
    let (a, b) = (bed.join("a", 1), bed.join("b", 2));
    let token = bed.token(a, "c");
    bed.run(1_500);
    bed.events(a);
    bed.store.hang(&name("a"));
    bed.put(b, "s", 1, Expect::Absent);
    let asked = bed.send(a, MembershipRequest::Get(Vec::new()));
    bed.run(500);
    assert!(bed.answer(a, asked).is_none() && bed.events(a).is_empty(), "it says nothing");
    let then = bed.now;
    bed.run(millis(PATIENCE) + 1_000);
    assert!(!bed.store.is_divided());
    assert!(bed.store.renewed(bed.now, a).unwrap() > then);
    let events = bed.events(a);
    assert!(events.contains(&Event::Shared(vec![(Key::new("s"), record(1))])), "{events:?}");
    assert!(!events.contains(&Event::Evicted));
    assert_eq!(bed.token(a, "c"), token);
}

#[test]
fn member_that_misses_its_own_write_in_a_store_restored_above_takes_data_for_lost() {
    let mut bed = Bed::new();
    let (a, b) = (bed.join("a", 1), bed.join("b", 2));
    bed.store.back_up();
    let before = bed.token(a, "c");
    let revision = bed.store.server.revision;
    assert!(bed.store.restore_above(bed.now));
    assert!(bed.store.server.revision > revision, "no lower revision tells of it");
    bed.run(1_000);
    assert_eq!(bed.events(a).last(), Some(&Event::Evicted));
    let a = bed.join("a", 1);
    assert_eq!(bed.events(a).first(), Some(&Event::Reset { rolled_back: true }));
    bed.run(1_000);
    assert_eq!(bed.events(b).last(), Some(&Event::Evicted), "what stands from before goes");
    assert!(matches!(bed.acquire(a, "c"), Err(MembershipError::Unavailable { .. })));
    bed.run(5_000);
    assert!(bed.token(a, "c") > before);
}

#[test]
fn member_that_misses_a_record_that_it_saw_in_a_store_restored_above_takes_data_for_lost() {
    let mut bed = Bed::new();
    let (a, b) = (bed.join("a", 1), bed.join("b", 2));
    bed.store.back_up();
    bed.put(a, "s", 1, Expect::Absent);
    bed.store.crash(a);
    bed.store.restore_above(bed.now);
    bed.run(1_000);
    assert_eq!(bed.events(b).last(), Some(&Event::Evicted));
    let b = bed.join("b", 2);
    assert_eq!(bed.events(b).first(), Some(&Event::Reset { rolled_back: true }));
}

#[test]
fn member_that_misses_nothing_in_a_store_restored_above_goes_on_with_its_session() {
    let mut bed = Bed::new();
    let (a, b) = (bed.join("a", 1), bed.join("b", 2));
    bed.put(a, "s", 1, Expect::Absent);
    let token = bed.token(a, "c");
    bed.store.back_up();
    bed.ask(b, owned("k", "1"));
    bed.store.crash(b);
    bed.events(a);
    bed.store.restore_above(bed.now);
    bed.run(10_000);
    let events = bed.events(a);
    assert!(events.contains(&Event::Reset { rolled_back: false }), "{events:?}");
    assert!(!events.contains(&Event::Evicted), "{events:?}");
    assert!(matches!(events.last(), Some(Event::MemberDown(_, DownReason::Failed))));
    assert_eq!(bed.token(a, "c"), token);
}

#[test]
fn full_store_refuses_writes_and_new_leases_and_keeps_those_that_there_are() {
    let mut bed = Bed::new();
    let a = bed.join("a", 1);
    let token = bed.token(a, "c");
    bed.store.set_full(bed.now, true);
    let refused = bed.ask(a, MembershipRequest::Put(vec![put("s", 1, Expect::Absent)]));
    assert!(matches!(refused, Answer::Failed(_)), "{refused:?}");
    let newcomer = bed.ask_to_join(NameChoice::Exactly(name("b")), 2);
    bed.run(20_000);
    assert!(matches!(bed.refused(newcomer), Some(MembershipError::Unavailable { .. })));
    assert!(matches!(bed.ask(a, MembershipRequest::Get(Vec::new())), Answer::Got(_)));
    assert!(bed.now.since(bed.store.renewed(bed.now, a).unwrap()) <= TTL / 4);
    bed.store.set_full(bed.now, false);
    assert_eq!(bed.token(a, "c"), token);
    bed.join("b", 2);
}

#[test]
fn write_that_a_full_store_calls_unavailable_has_not_run_and_an_ambiguous_one_may_have() {
    let mut bed = Bed::new();
    let a = bed.join("a", 1);
    bed.store.set_full(bed.now, true);
    let mut run = 0;
    for n in 0..100 {
        let key = format!("s{n}");
        let answer = bed.ask(a, MembershipRequest::Put(vec![put(&key, 1, Expect::Absent)]));
        let is_there = bed.store.record(&Key::new(key.as_str())).is_some();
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
    let mut bed = Bed::new();
    let a = bed.join("a", 1);
    let token = bed.token(a, "c");
    bed.store.set_full(bed.now, true);
    bed.store.set_outage(bed.now, true);
    bed.run(1_000);
    bed.store.set_outage(bed.now, false);
    bed.events(a);
    bed.run(20_000);
    assert!(bed.store.reached().kept_in_full);
    assert_eq!(bed.events(a), [Event::Health(pogo_core::membership::Health::Healthy)]);
    assert!(matches!(bed.ask(a, MembershipRequest::Get(Vec::new())), Answer::Got(_)));
    let write = MembershipRequest::Put(vec![put("s", 1, Expect::Absent)]);
    let refused = bed.ask(a, write.clone());
    assert!(matches!(refused, Answer::Failed(MembershipError::Unavailable { .. })));
    bed.store.set_full(bed.now, false);
    bed.run(1_000);
    assert!(matches!(bed.ask(a, write), Answer::Put(_)));
    assert_eq!(bed.token(a, "c"), token);
}
