use pogo_core::membership::{MemberStatus, Role};

use super::*;
use crate::Crash;

fn partitioned() -> (Fixture, SessionId, SessionId) {
    let mut fixture = Fixture::new();
    let a = fixture.enter("a", 1);
    let b = fixture.enter("b", 2);
    fixture.publish(a, vec![set("x", "before")]);
    fixture.events(a);
    fixture.events(b);
    fixture.hub.partition(fixture.now, &[names(&["a"]), names(&["b"])]);
    (fixture, a, b)
}

#[test]
fn partition_blocks_updates_and_sides_declare_each_other_failed() {
    let (mut fixture, a, b) = partitioned();
    assert!(fixture.hub.is_divided());
    fixture.put(a, "spec/x", record(1, 1, Some("a")));
    fixture.publish(a, vec![set("x", "during")]);
    fixture.ask(a, &MembershipRequest::SetStatus(MemberStatus::Active));
    assert_eq!(fixture.read(b, "spec/x"), None);
    fixture.pass_millis(999);
    assert_eq!(fixture.events(b), []);
    fixture.pass_millis(1);
    assert_eq!(member_changes(&fixture.events(b)), ["-a Failed"]);
    assert_eq!(member_changes(&fixture.events(a)), ["+a", "-b Failed"]);
}

#[test]
fn newest_record_wins_after_a_heal() {
    let (mut fixture, a, b) = partitioned();
    fixture.put(a, "older", record(1, 1, Some("a")));
    fixture.put(b, "older", record(2, 2, Some("b")));
    fixture.put(a, "only-a", record(1, 1, Some("a")));
    fixture.hub.heal(fixture.now);
    let newer = record(2, 2, Some("b"));
    assert_eq!(shared(&fixture.events(a)), [(key("older"), newer.clone())]);
    let news = shared(&fixture.events(b));
    assert_eq!(news, [(key("only-a"), record(1, 1, Some("a")))], "b's own write is not echoed");
    assert_eq!(fixture.read(a, "older"), Some(newer));
    assert!(!fixture.hub.is_divided());
}

#[test]
fn tombstone_survives_the_heal() {
    let mut fixture = Fixture::new();
    let a = fixture.enter("a", 1);
    let b = fixture.enter("b", 2);
    fixture.put(a, "spec/x", record(1, 1, Some("x")));
    fixture.hub.partition(fixture.now, &[names(&["a"])]);
    fixture.events(b);
    fixture.put(a, "spec/x", record(2, 1, None));
    fixture.hub.heal(fixture.now);
    assert_eq!(shared(&fixture.events(b)), [(key("spec/x"), record(2, 1, None))]);
    let again = fixture.put(b, "spec/x", record(1, 1, Some("x")));
    assert_eq!(again, PutOutcome::Stale { current: Some(record(2, 1, None)) });
}

#[test]
fn short_partition_fails_no_member_and_loses_no_event() {
    let (mut fixture, a, b) = partitioned();
    fixture.pass_millis(900);
    fixture.publish(a, vec![set("x", "1")]);
    fixture.publish(a, vec![set("x", "2")]);
    fixture.hub.heal(fixture.now);
    fixture.pass(Duration::from_secs(60));
    let events = fixture.events(b);
    assert_eq!(member_changes(&events), [""; 0]);
    let sent = |value| ("a".to_owned(), vec![set("x", value)]);
    assert_eq!(batches(&events), [sent("1"), sent("2")]);
}

#[test]
fn member_declared_failed_returns_with_its_owned_records() {
    let (mut fixture, a, b) = partitioned();
    fixture.pass_millis(1_000);
    fixture.publish(a, vec![set("y", "during")]);
    fixture.events(b);
    fixture.hub.heal(fixture.now);
    let events = fixture.events(b);
    assert_eq!(member_changes(&events), ["+a"]);
    let all = vec![set("x", "before"), set("y", "during")];
    assert_eq!(batches(&events), [("a".to_owned(), all)]);
}

#[test]
fn leave_on_the_other_side_is_known_after_the_heal() {
    let (mut fixture, a, b) = partitioned();
    fixture.ask(a, &MembershipRequest::Leave);
    assert_eq!(fixture.events(b), []);
    fixture.hub.heal(fixture.now);
    assert_eq!(member_changes(&fixture.events(b)), ["-a Left"]);
}

#[test]
fn leave_during_a_long_partition_looks_like_a_failure() {
    let (mut fixture, a, b) = partitioned();
    fixture.ask(a, &MembershipRequest::Leave);
    fixture.pass_millis(1_000);
    assert_eq!(member_changes(&fixture.events(b)), ["-a Failed"]);
    fixture.hub.heal(fixture.now);
    assert_eq!(member_changes(&fixture.events(b)), [""; 0]);
}

#[test]
fn restart_during_a_partition_is_reported_as_a_replacement_after_the_heal() {
    let (mut fixture, a, b) = partitioned();
    fixture.hub.crash(fixture.now, a, Crash::Silent);
    fixture.join("a", 3);
    fixture.hub.heal(fixture.now);
    assert_eq!(member_changes(&fixture.events(b)), ["-a Replaced", "+a"]);
}

#[test]
fn new_member_sees_only_its_own_side_until_the_heal() {
    let (mut fixture, a, _) = partitioned();
    fixture.put(a, "spec/x", record(1, 1, Some("x")));
    let c = fixture.join("c", 3);
    let events = fixture.events(c);
    assert_eq!(member_changes(&events), ["+c"]);
    assert_eq!(shared(&events), []);
    fixture.pass(Duration::from_secs(5));
    assert_eq!(fixture.events(c), []);
    fixture.hub.heal(fixture.now);
    let events = fixture.events(c);
    assert_eq!(member_changes(&events), ["+a", "+b"]);
    assert_eq!(shared(&events).len(), 1);
}

#[test]
fn repartition_connects_and_disconnects_in_one_step() {
    let mut fixture = Fixture::new();
    let sessions = ["a", "b", "c"].map(|text| fixture.enter(text, text.len() as u128));
    let [a, b, c] = sessions;
    fixture.hub.partition(fixture.now, &[names(&["a", "b"]), names(&["c"])]);
    fixture.put(a, "x", record(1, 1, Some("ab")));
    fixture.put(c, "y", record(1, 2, Some("c")));
    fixture.pass_millis(1_000);
    for session in sessions {
        fixture.events(session);
    }
    fixture.hub.partition(fixture.now, &[names(&["a"]), names(&["b", "c"])]);
    assert_eq!(member_changes(&fixture.events(b)), ["+c"]);
    assert!(fixture.read(b, "x").is_some() && fixture.read(b, "y").is_some());
    assert_eq!(fixture.read(a, "y"), None);
    fixture.pass_millis(1_000);
    assert_eq!(member_changes(&fixture.events(a)), ["-b Failed"]);
    assert_eq!(member_changes(&fixture.events(c)), ["+b"]);
}

#[test]
fn only_voters_count_towards_the_quorum_of_a_side() {
    for role in [Role::Voter, Role::NonVoter, Role::Client] {
        let mut fixture = Fixture::new();
        let a = fixture.enter("a", 1);
        fixture.enter("b", 2);
        let mut metadata = MemberMetadata::default();
        metadata.set_role(role);
        fixture.hub.join(fixture.now, &NameChoice::Exactly(name("c")), boot(3), metadata).unwrap();
        fixture.hub.partition(fixture.now, &[names(&["a", "c"]), names(&["b"])]);
        let put = Put { key: key("x"), record: record(1, 1, Some("a")), expect: Expect::Newer };
        let request = MembershipRequest::PutToQuorum(vec![put], 2.try_into().unwrap());
        assert_eq!(matches!(fixture.ask(a, &request), Answer::Put(_)), role == Role::Voter);
    }
}
