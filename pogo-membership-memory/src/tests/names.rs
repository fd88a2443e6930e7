use std::assert_matches;

use pogo_core::{id::Incarnation, membership::MemberStatus};

use super::*;
use crate::Crash;

fn exactly(text: &str) -> NameChoice {
    NameChoice::Exactly(name(text))
}

#[test]
fn snapshot_of_a_new_member_includes_that_member() {
    let mut fixture = Fixture::new();
    let a = fixture.enter("a", 1);
    fixture.put(a, "spec/x", record(1, 1, Some("x")));
    fixture.publish(a, vec![set("x", "running")]);
    let b = fixture.join("b", 2);
    let events = fixture.events(b);
    assert_eq!(events.first(), Some(&Event::Reset { rolled_back: false }));
    assert_eq!(events.last(), Some(&Event::Synced));
    assert_eq!(member_changes(&events), ["+a", "+b"]);
    assert_eq!(shared(&events), [(key("spec/x"), record(1, 1, Some("x")))]);
    assert_eq!(batches(&events), [("a".to_owned(), vec![set("x", "running")])]);
    assert_eq!(member_changes(&fixture.events(a)), ["+b"]);
}

#[test]
fn statuses_reach_every_member_in_order() {
    let mut fixture = Fixture::with_delay(3, 50);
    let a = fixture.join("a", 1);
    let b = fixture.join("b", 2);
    fixture.settle();
    fixture.events(b);
    fixture.events(a);
    for status in [MemberStatus::Active, MemberStatus::Draining] {
        fixture.ask(a, &MembershipRequest::SetStatus(status));
    }
    fixture.settle();
    for reader in [a, b] {
        let statuses: Vec<_> = fixture
            .events(reader)
            .into_iter()
            .filter_map(|e| if let Event::MemberUp(info) = e { Some(info.status) } else { None })
            .collect();
        assert_eq!(statuses, [MemberStatus::Active, MemberStatus::Draining]);
    }
}

#[test]
fn leave_is_reported_once_and_frees_the_name() {
    let mut fixture = Fixture::new();
    let a = fixture.enter("a", 1);
    let b = fixture.enter("b", 2);
    fixture.events(a);
    assert!(matches!(fixture.ask(b, &MembershipRequest::Leave), Answer::Done));
    assert!(!fixture.hub.is_open(b));
    fixture.pass(Duration::from_secs(60));
    assert_eq!(member_changes(&fixture.events(a)), ["-b Left"]);
    fixture.enter("b", 3);
    assert_eq!(member_changes(&fixture.events(a)), ["+b"]);
}

#[test]
fn name_of_a_live_member_is_taken_or_suffixed() {
    let mut fixture = Fixture::new();
    fixture.enter("a", 1);
    let refused = fixture.try_join(&exactly("a"), 2);
    assert_matches!(refused, Err(MembershipError::NameTaken { .. }));
    let choice = NameChoice::Suffixed(name("a"));
    let mut taken = |number| fixture.try_join(&choice, number).unwrap();
    assert_eq!(taken(2).1.name, name("a-2"));
    let (third, id) = taken(3);
    assert_eq!(id.name, name("a-3"));
    fixture.hub.crash(fixture.now, third, Crash::Noticed);
    assert_eq!(fixture.try_join(&choice, 4).unwrap().1.name, name("a-3"));
}

#[test]
fn suffix_that_makes_a_name_too_long_is_refused() {
    let mut fixture = Fixture::new();
    let long = "a".repeat(MemberName::MAX_BYTES);
    fixture.enter(&long, 1);
    let refused = fixture.try_join(&NameChoice::Suffixed(name(&long)), 2);
    assert_matches!(refused, Err(MembershipError::Name(_)));
}

#[test]
fn noticed_crash_is_reported_at_once() {
    let mut fixture = Fixture::new();
    let a = fixture.enter("a", 1);
    let b = fixture.enter("b", 2);
    fixture.events(a);
    fixture.hub.crash(fixture.now, b, Crash::Noticed);
    assert_eq!(member_changes(&fixture.events(a)), ["-b Failed"]);
    assert!(!fixture.hub.is_open(b));
}

#[test]
fn silent_crash_is_reported_within_the_detection_window() {
    let mut fixture = Fixture::with_delay(7, 100);
    let a = fixture.join("a", 1);
    let b = fixture.join("b", 2);
    fixture.settle();
    fixture.events(a);
    fixture.hub.crash(fixture.now, b, Crash::Silent);
    fixture.pass_millis(899);
    assert_eq!(member_changes(&fixture.events(a)), [""; 0]);
    fixture.pass_millis(101);
    assert_eq!(member_changes(&fixture.events(a)), ["-b Failed"]);
}

#[test]
fn snapshot_includes_a_crashed_member_until_detection() {
    let mut fixture = Fixture::new();
    let b = fixture.enter("b", 2);
    fixture.hub.crash(fixture.now, b, Crash::Silent);
    let a = fixture.join("a", 1);
    assert_eq!(member_changes(&fixture.events(a)), ["+b", "+a"]);
    fixture.pass_millis(1_000);
    assert_eq!(member_changes(&fixture.events(a)), ["-b Failed"]);
}

#[test]
fn restart_before_detection_replaces_the_old_incarnation() {
    let mut fixture = Fixture::new();
    let a = fixture.enter("a", 1);
    let old = fixture.enter("b", 2);
    fixture.publish(old, vec![set("x", "running")]);
    fixture.hub.crash(fixture.now, old, Crash::Silent);
    fixture.join("b", 3);
    let events = fixture.events(a);
    assert_eq!(member_changes(&events), ["+b", "-b Replaced", "+b"]);
    fixture.pass(Duration::from_secs(60));
    assert_eq!(member_changes(&fixture.events(a)), [""; 0], "a failure must not be reported twice");
}

#[test]
fn incarnation_increases_even_if_the_wall_clock_steps_back() {
    let mut fixture = Fixture::new();
    let (b, first) = fixture.try_join(&exactly("b"), 2).unwrap();
    assert_eq!(first.incarnation, Incarnation::new(1_000_000));
    fixture.hub.evict(fixture.now, &name("b"));
    assert_eq!(fixture.events(b), [Event::Evicted]);
    fixture.now.wall = WallTime::from_millis(5);
    let (_, again) = fixture.try_join(&exactly("b"), 2).unwrap();
    assert_eq!(again.boot, first.boot);
    assert!(again.incarnation > first.incarnation);
}

#[test]
fn rejoin_replaces_the_previous_session() {
    let mut fixture = Fixture::new();
    let a = fixture.enter("a", 1);
    let b = fixture.enter("b", 2);
    fixture.events(a);
    let again = fixture.join("b", 2);
    assert_eq!(member_changes(&fixture.events(a)), ["-b Replaced", "+b"]);
    assert_eq!(fixture.events(b), [Event::Evicted]);
    assert_eq!(member_changes(&fixture.events(again)), ["+a", "+b"]);
}

#[test]
fn evicted_is_the_last_event_and_requests_fail() {
    let mut fixture = Fixture::new();
    let a = fixture.enter("a", 1);
    let b = fixture.enter("b", 2);
    fixture.events(a);
    fixture.put(a, "spec/x", record(1, 1, Some("x")));
    fixture.hub.evict(fixture.now, &name("b"));
    let answer = fixture.ask(b, &MembershipRequest::Get(vec![]));
    assert_matches!(answer, Answer::Failed(MembershipError::SessionEnded));
    fixture.put(a, "spec/y", record(2, 1, Some("y")));
    assert_eq!(fixture.events(b), [Event::Evicted]);
    assert_eq!(member_changes(&fixture.events(a)), ["-b Failed"]);
    assert!(!fixture.hub.is_open(b));
}
