use pogo_test_support::by_depth;

use super::*;
use crate::Crash;

#[test]
fn write_reaches_other_members_and_is_not_echoed() {
    let mut fixture = Fixture::new();
    let a = fixture.enter("a", 1);
    let b = fixture.enter("b", 2);
    fixture.events(a);
    let x = record(1, 1, Some("x"));
    assert_eq!(fixture.put(a, "spec/x", x.clone()), PutOutcome::Applied);
    assert_eq!(shared(&fixture.events(b)), [(key("spec/x"), x.clone())]);
    assert_eq!(fixture.events(a), []);
    assert_eq!(fixture.read(b, "spec/x"), Some(x));
    assert_eq!(fixture.read(b, "spec/y"), None);
}

#[test]
fn stale_write_returns_the_current_record() {
    let mut fixture = Fixture::new();
    let a = fixture.enter("a", 1);
    let newer = record(2, 1, Some("new"));
    fixture.put(a, "spec/x", newer.clone());
    let outcome = fixture.put(a, "spec/x", record(1, 9, Some("old")));
    assert_eq!(outcome, PutOutcome::Stale { current: Some(newer.clone()) });
    assert_eq!(fixture.put(a, "spec/x", newer), PutOutcome::Applied, "the write is idempotent");
    let tie = record(2, 2, Some("tie"));
    assert_eq!(fixture.put(a, "spec/x", tie), PutOutcome::Applied, "the writer breaks a tie");
}

#[test]
fn tombstone_counts_as_present_and_a_newer_write_overrides_it() {
    let mut fixture = Fixture::new();
    let a = fixture.enter("a", 1);
    fixture.put(a, "spec/x", record(1, 1, None));
    let outcome = fixture.put_if(a, "spec/x", record(2, 1, Some("x")), Expect::Absent);
    assert_eq!(outcome, PutOutcome::Stale { current: Some(record(1, 1, None)) });
    assert_eq!(fixture.put(a, "spec/x", record(2, 1, Some("x"))), PutOutcome::Applied);
}

#[test]
fn race_of_two_compare_and_sets_has_one_winner() {
    let mut fixture = Fixture::new();
    let a = fixture.enter("a", 1);
    let b = fixture.enter("b", 2);
    let first = record(1, 1, Some("first"));
    let absent =
        |fixture: &mut Fixture, s, r: &Record| fixture.put_if(s, "x", r.clone(), Expect::Absent);
    assert_eq!(absent(&mut fixture, a, &first), PutOutcome::Applied);
    let late = absent(&mut fixture, b, &record(2, 2, Some("late")));
    assert_eq!(late, PutOutcome::Stale { current: Some(first.clone()) });
    assert_eq!(absent(&mut fixture, a, &first), PutOutcome::Applied, "the write is idempotent");

    let on_first = Expect::Exactly(first.stamp);
    let second = record(3, 2, Some("second"));
    assert_eq!(fixture.put_if(b, "x", second.clone(), on_first), PutOutcome::Applied);
    let late = fixture.put_if(a, "x", record(4, 1, Some("late")), on_first);
    assert_eq!(late, PutOutcome::Stale { current: Some(second) });
}

#[test]
fn without_compare_and_set_the_newer_write_wins() {
    let mut fixture = Fixture::with(HubConfig { compare_and_set: false, ..HubConfig::default() });
    let a = fixture.enter("a", 1);
    fixture.put(a, "x", record(1, 1, Some("first")));
    let second = fixture.put_if(a, "x", record(2, 1, Some("second")), Expect::Absent);
    assert_eq!(second, PutOutcome::Applied);
}

#[test]
fn batch_has_one_outcome_per_record_in_order() {
    let mut fixture = Fixture::new();
    let a = fixture.enter("a", 1);
    let put =
        |hlc, at| Put { key: key(at), record: record(hlc, 1, Some("")), expect: Expect::Newer };
    let batch = vec![put(2, "x"), put(1, "x"), put(1, "")];
    let Answer::Put(outcomes) = fixture.ask(a, &MembershipRequest::Put(batch)) else { panic!() };
    assert_eq!(outcomes[0], PutOutcome::Applied);
    assert!(matches!(outcomes[1], PutOutcome::Stale { .. }));
    assert_eq!(outcomes[2], PutOutcome::Applied);
}

#[test]
fn oversize_value_changes_nothing() {
    let mut fixture = Fixture::with(HubConfig { max_value_bytes: 4, ..HubConfig::default() });
    let a = fixture.enter("a", 1);
    let b = fixture.enter("b", 2);
    let put =
        |at, value| Put { key: key(at), record: record(1, 1, Some(value)), expect: Expect::Newer };
    let batch = vec![put("x", "fits"), put("y", "does not")];
    for request in [
        MembershipRequest::Put(batch),
        MembershipRequest::Publish(vec![set("x", "fits"), set("y", "does not")]),
    ] {
        let answer = fixture.ask(a, &request);
        let Answer::Failed(error) = answer else { panic!("{answer:?}") };
        assert!(matches!(error, MembershipError::TooLarge { len: 8, max: 4 }), "{error}");
    }
    assert_eq!(fixture.read(a, "x"), None);
    assert_eq!(fixture.events(b), []);
}

#[test]
fn acknowledged_write_survives_its_writer() {
    let mut fixture = Fixture::with_delay(1, 50);
    let a = fixture.join("a", 1);
    let b = fixture.join("b", 2);
    fixture.settle();
    fixture.events(b);
    fixture.put(a, "x", record(1, 1, Some("x")));
    fixture.hub.crash(fixture.now, a, Crash::Noticed);
    fixture.settle();
    assert_eq!(shared(&fixture.events(b)).len(), 1);
    fixture.hub.crash(fixture.now, b, Crash::Noticed);
    let c = fixture.join("c", 3);
    assert!(fixture.read(c, "x").is_some());
}

#[test]
fn batches_are_atomic_and_ordered_per_author_and_interleave_across_authors() {
    let mut orders = BTreeSet::new();
    for seed in 0..20 {
        let mut fixture = Fixture::with_delay(seed, 50);
        let a = fixture.join("a", 1);
        let b = fixture.join("b", 2);
        let c = fixture.join("c", 3);
        fixture.settle();
        fixture.events(c);
        for n in 0..5 {
            for author in [a, b] {
                fixture.publish(author, vec![set("n", &n.to_string()), set("view", "v")]);
            }
        }
        fixture.settle();
        let got = batches(&fixture.events(c));
        for author in ["a", "b"] {
            let mine: Vec<_> = got.iter().filter(|(from, _)| from == author).collect();
            let sent = |n: u32| vec![set("n", &n.to_string()), set("view", "v")];
            assert_eq!(mine.len(), 5);
            assert!(mine.iter().zip(0..).all(|((_, batch), n)| *batch == sent(n)), "{got:?}");
        }
        orders.insert(got.into_iter().map(|(from, _)| from).collect::<Vec<_>>());
        assert_eq!(batches(&fixture.events(a)).len(), 5, "a's own batches are not echoed");
    }
    assert!(orders.len() > 5, "only {} orders in 20 seeds", orders.len());
}

#[test]
fn owned_records_end_with_their_member_and_can_be_read_directly() {
    let mut fixture = Fixture::new();
    let a = fixture.enter("a", 1);
    let b = fixture.enter("b", 2);
    fixture.publish(a, vec![set("x", "1"), set("y", "1")]);
    fixture.publish(a, vec![OwnedUpdate { key: key("x"), value: None }]);
    let id = fixture
        .events(b)
        .into_iter()
        .find_map(|e| if let Event::Owned(id, _) = e { Some(id) } else { None })
        .unwrap();
    let read = |fixture: &mut Fixture| {
        fixture.hub.owned(fixture.now.mono, b, &id, &[key("x"), key("y")]).unwrap()
    };
    assert_eq!(read(&mut fixture), [None, Some(Bytes::from_static(b"1"))]);
    fixture.hub.crash(fixture.now, a, Crash::Noticed);
    fixture.join("a", 3);
    assert_eq!(read(&mut fixture), [None, None]);
}

#[test]
fn snapshot_and_later_events_are_consistent_under_concurrent_writes() {
    for seed in 0..by_depth(5, 50) {
        let mut fixture = Fixture::with_delay(seed, 50);
        let a = fixture.join("a", 1);
        fixture.settle();
        for n in 0..2_500 {
            fixture.put(a, &format!("spec/{n}"), record(1, 1, Some("old")));
        }
        fixture.publish(a, vec![set("x", "old")]);
        let b = fixture.join("b", 2);
        fixture.put(a, "spec/7", record(2, 1, Some("new")));
        fixture.put(a, "spec/new", record(2, 1, Some("new")));
        fixture.publish(a, vec![set("x", "new"), set("y", "new")]);
        let mut replay = Replay::default();
        for _ in 0..20 {
            replay.read(&mut fixture, b);
            fixture.pass_millis(10);
        }
        replay.read(&mut fixture, b);
        let ClusterState { shared, owned, .. } = replay.state;
        assert_eq!(shared.len(), 2_501);
        assert_eq!(shared[&key("spec/7")].stamp.version.hlc, 2);
        let values: Vec<_> = owned.values().map(AsRef::as_ref).collect();
        assert_eq!(values, [b"new", b"new"]);
    }
}

#[test]
fn large_snapshot_comes_in_bounded_events() {
    let mut fixture = Fixture::new();
    let a = fixture.enter("a", 1);
    for n in 0..2_500 {
        fixture.put(a, &format!("spec/{n}"), record(1, 1, Some("")));
    }
    let b = fixture.join("b", 2);
    let sizes: Vec<_> = fixture
        .events(b)
        .iter()
        .filter_map(|e| if let Event::Shared(records) = e { Some(records.len()) } else { None })
        .collect();
    assert_eq!(sizes, [1_000, 1_000, 500]);
}
