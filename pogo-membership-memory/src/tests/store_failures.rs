use std::assert_matches;

use pogo_core::membership::Health;

use super::*;
use crate::Crash;

fn health(events: &[Event]) -> Vec<bool> {
    let tell = |event: &Event| {
        let Event::Health(health) = event else { return None };
        Some(*health == Health::Healthy)
    };
    events.iter().filter_map(tell).collect()
}

fn is_unavailable(answer: &Answer) -> bool {
    matches!(answer, Answer::Failed(MembershipError::Unavailable { .. }))
}

#[test]
fn wipe_reports_a_rollback_only_to_existing_members() {
    let mut fixture = Fixture::new();
    let a = fixture.enter("a", 1);
    let b = fixture.enter("b", 2);
    fixture.put(a, "spec/x", record(1, 1, Some("x")));
    fixture.hub.wipe(fixture.now);
    assert_eq!(fixture.events(a), [Event::Evicted]);
    assert_eq!(fixture.events(b), [Event::Evicted]);
    let first = |fixture: &mut Fixture, text, number| {
        let session = fixture.join(text, number);
        let events = fixture.events(session);
        assert_eq!(shared(&events), []);
        (session, events.into_iter().next().unwrap())
    };
    let (a, reset) = first(&mut fixture, "a", 1);
    assert_eq!(reset, Event::Reset { rolled_back: true });
    let (_, reset) = first(&mut fixture, "c", 3);
    assert_eq!(reset, Event::Reset { rolled_back: false }, "a new process sees no rollback");
    fixture.hub.evict(fixture.now, &name("a"));
    fixture.events(a);
    let (_, reset) = first(&mut fixture, "a", 1);
    assert_eq!(reset, Event::Reset { rolled_back: false }, "a rollback is reported only once");
}

#[test]
fn rollback_sends_an_older_snapshot_and_ends_no_session() {
    let mut fixture = Fixture::new();
    let a = fixture.enter("a", 1);
    let b = fixture.enter("b", 2);
    fixture.put(a, "spec/x", record(1, 1, Some("x")));
    let backup = fixture.hub.backup();
    fixture.put(a, "spec/y", record(2, 1, Some("y")));
    fixture.events(a);
    fixture.hub.roll_back(fixture.now, &backup);
    for session in [a, b] {
        let events = fixture.events(session);
        assert_eq!(events.first(), Some(&Event::Reset { rolled_back: true }));
        assert_eq!(shared(&events), [(key("spec/x"), record(1, 1, Some("x")))]);
        assert_eq!(member_changes(&events), ["+a", "+b"]);
        assert_eq!(events.last(), Some(&Event::Synced));
    }
    assert_eq!(fixture.read(a, "spec/y"), None);
}

#[test]
fn member_evicted_before_a_rollback_event_receives_it_on_rejoin() {
    let mut fixture = Fixture::new();
    let a = fixture.enter("a", 1);
    let backup = fixture.hub.backup();
    fixture.hub.roll_back(fixture.now, &backup);
    fixture.hub.evict(fixture.now, &name("a"));
    assert_eq!(fixture.events(a), [Event::Evicted]);
    let a = fixture.join("a", 1);
    assert_eq!(fixture.events(a).first(), Some(&Event::Reset { rolled_back: true }));
}

#[test]
fn lost_events_become_a_snapshot_without_false_leaves() {
    let mut fixture = Fixture::with_delay(4, 50);
    let a = fixture.join("a", 1);
    let b = fixture.join("b", 2);
    let c = fixture.join("c", 3);
    fixture.settle();
    let mut replay = Replay::default();
    replay.read(&mut fixture, b);
    fixture.put(a, "spec/x", record(1, 1, Some("x")));
    fixture.publish(a, vec![set("x", "running")]);
    fixture.ask(c, &MembershipRequest::Leave);
    fixture.hub.lose_events(fixture.now, &name("b"));
    fixture.settle();
    replay.read(&mut fixture, b);
    let ClusterState { members, shared, owned, .. } = &replay.state;
    let names: Vec<_> = members.keys().map(|id| id.name.as_str()).collect();
    assert_eq!(names, ["a", "b"]);
    assert_eq!((shared.len(), owned.len()), (1, 1));
}

#[test]
fn writer_keeps_a_write_made_while_its_snapshot_is_in_flight() {
    let mut fixture = Fixture::with_delay(4, 50);
    let a = fixture.join("a", 1);
    fixture.settle();
    let mut replay = Replay::default();
    replay.read(&mut fixture, a);
    fixture.hub.lose_events(fixture.now, &name("a"));
    fixture.put(a, "spec/x", record(1, 1, Some("x")));
    replay.wrote(&key("spec/x"), &record(1, 1, Some("x")));
    fixture.settle();
    replay.read(&mut fixture, a);
    assert_eq!(replay.state.shared.len(), 1);
}

#[test]
fn lost_claim_free_event_is_sent_again() {
    let mut fixture = Fixture::new();
    let a = fixture.enter("a", 1);
    let b = fixture.enter("b", 2);
    for session in [a, b] {
        fixture.ask(session, &MembershipRequest::Acquire(vec![key("c")]));
    }
    fixture.ask(a, &MembershipRequest::Release(vec![key("c")]));
    fixture.hub.lose_events(fixture.now, &name("b"));
    assert_eq!(fixture.events(b).last(), Some(&Event::ClaimFree(vec![key("c")])));
}

#[test]
fn outage_delays_events_and_evicts_no_member() {
    let mut fixture = Fixture::new();
    let a = fixture.enter("a", 1);
    let b = fixture.enter("b", 2);
    fixture.events(a);
    fixture.publish(a, vec![set("x", "1")]);
    fixture.hub.set_outage(fixture.now, true);
    assert!(is_unavailable(&fixture.ask(a, &MembershipRequest::Get(vec![]))));
    let refused = fixture.try_join(&NameChoice::Exactly(name("a")), 9);
    assert_matches!(refused, Err(MembershipError::Unavailable { .. }));
    let events = fixture.events(b);
    assert_eq!((events.len(), health(&events)), (1, vec![false]));
    fixture.pass(Duration::from_secs(60));
    assert_eq!(fixture.events(b), []);
    assert_eq!(fixture.events(a).len(), 1);
    assert_eq!(fixture.hub.poll_timeout(), None);
    fixture.hub.set_outage(fixture.now, false);
    let events = fixture.events(b);
    assert_eq!(health(&events), [true]);
    assert_eq!(batches(&events).len(), 1);
    fixture.pass(Duration::from_secs(60));
    assert_eq!(member_changes(&fixture.events(b)), [""; 0]);
}

#[test]
fn crash_before_or_during_an_outage_is_detected_a_full_window_after_the_outage() {
    let mut fixture = Fixture::new();
    let a = fixture.enter("a", 1);
    let b = fixture.enter("b", 2);
    let c = fixture.enter("c", 3);
    for session in [a, b] {
        fixture.ask(session, &MembershipRequest::Acquire(vec![key("c")]));
    }
    fixture.events(b);
    fixture.hub.crash(fixture.now, a, Crash::Silent);
    fixture.pass_millis(900);
    fixture.hub.set_outage(fixture.now, true);
    fixture.pass(Duration::from_secs(60));
    fixture.hub.crash(fixture.now, c, Crash::Noticed);
    fixture.hub.set_outage(fixture.now, false);
    fixture.pass_millis(999);
    assert_eq!(member_changes(&fixture.events(b)), [""; 0]);
    fixture.pass_millis(1);
    let mut gone = member_changes(&fixture.events(b));
    gone.sort();
    assert_eq!(gone, ["-a Failed", "-c Failed"]);
    fixture.pass_millis(8_999);
    assert_eq!(fixture.events(b), [], "leases restart with their full TTL");
    fixture.pass_millis(1);
    assert_eq!(fixture.events(b), [Event::ClaimFree(vec![key("c")])]);
}

#[test]
fn briefly_isolated_member_misses_no_events() {
    let mut fixture = Fixture::new();
    let a = fixture.enter("a", 1);
    let b = fixture.enter("b", 2);
    fixture.events(a);
    fixture.hub.set_member_outage(fixture.now, &name("b"), true);
    fixture.put(a, "spec/x", record(1, 1, Some("x")));
    assert!(is_unavailable(&fixture.ask(b, &MembershipRequest::Get(vec![]))));
    assert_eq!(health(&fixture.events(b)), [false]);
    fixture.pass_millis(999);
    fixture.hub.set_member_outage(fixture.now, &name("b"), false);
    let events = fixture.events(b);
    assert_eq!((health(&events), shared(&events).len()), (vec![true], 1));
    fixture.pass(Duration::from_secs(60));
    assert_eq!(fixture.events(a), []);
}

#[test]
fn long_isolated_member_learns_of_its_eviction_on_reconnect() {
    let mut fixture = Fixture::new();
    let a = fixture.enter("a", 1);
    let b = fixture.enter("b", 2);
    fixture.events(a);
    fixture.hub.set_member_outage(fixture.now, &name("b"), true);
    fixture.pass_millis(1_000);
    assert_eq!(member_changes(&fixture.events(a)), ["-b Failed"]);
    assert_eq!(health(&fixture.events(b)), [false]);
    assert!(is_unavailable(&fixture.ask(b, &MembershipRequest::Get(vec![]))));
    let refused = fixture.try_join(&NameChoice::Exactly(name("b")), 2);
    assert_matches!(refused, Err(MembershipError::Unavailable { .. }));
    fixture.hub.set_member_outage(fixture.now, &name("b"), false);
    assert_eq!(fixture.events(b), [Event::Evicted]);
    fixture.join("b", 2);
    assert_eq!(member_changes(&fixture.events(a)), ["+b"]);
}

#[test]
fn records_are_collected_only_while_all_members_are_connected() {
    let mut fixture = Fixture::new();
    let a = fixture.enter("a", 1);
    let b = fixture.enter("b", 2);
    let tombstone = record(1, 1, None);
    let collect = MembershipRequest::Collect(vec![(key("spec/x"), tombstone.stamp)]);
    fixture.put(a, "spec/x", tombstone);
    fixture.hub.partition(fixture.now, &[names(&["a"])]);
    fixture.ask(a, &collect);
    assert!(fixture.read(a, "spec/x").is_some());
    fixture.hub.heal(fixture.now);
    fixture.ask(a, &collect);
    assert!(fixture.events(b).contains(&Event::SharedGone(vec![key("spec/x")])));
    assert_eq!(fixture.read(b, "spec/x"), None);
}
