//! How a run learns that its state is the latest (R38).

use super::*;

fn holder() -> TestNode {
    holder_after(Duration::ZERO)
}

/// Instances that start at different times write different branches.
fn holder_after(delay: Duration) -> TestNode {
    let mut config = Config::default();
    config.entities.insert(Kind::new("k").unwrap(), EntityMode::default());
    let mut solo = TestNode::with(&config);
    solo.enforces_cas = true;
    solo.advance(delay);
    solo.running("x");
    solo.keeps("x", 1, b"1");
    solo
}

fn is_confirmed(solo: &mut TestNode) -> bool {
    solo.input(Input::ChildConfirms { child: id("x"), run: solo.run_of("x"), number: 9 });
    let (number, refusal) = solo.checkpoint_results.pop().unwrap();
    assert_eq!(number, 9);
    refusal.is_none()
}

#[test]
fn current_instance_is_confirmed_without_a_write() {
    let mut solo = holder();
    let writes = solo.puts.len();
    assert!(is_confirmed(&mut solo));
    assert_eq!(solo.puts.len(), writes);
}

#[test]
fn instance_is_refused_and_stopped_if_its_feed_has_missed_a_checkpoint() {
    let mut successor = holder_after(Duration::from_secs(1));
    for number in 2..5 {
        successor.keeps("x", number, b"2");
    }
    let mut solo = holder();
    solo.store = successor.store.clone();
    assert!(!is_confirmed(&mut solo));
    assert_eq!(solo.stopped[0].2, StopReason::Superseded);
    assert!(successor.store.iter().all(|(key, record)| solo.store[key] == *record));
}

#[test]
fn entity_whose_life_has_ended_neither_confirms_nor_commits() {
    let mut solo = holder();
    solo.request(Request::Terminate(id("x")));
    assert!(!is_confirmed(&mut solo));
    solo.keeps("x", 10, b"2");
    assert!(matches!(solo.checkpoint_results.last(), Some((10, Some(_)))));
}

fn fail_writes(solo: &mut TestNode) {
    let reason = "no space".to_owned();
    solo.put_error = Some(membership::MembershipError::Unavailable { backend: "solo", reason });
}

#[test]
fn full_store_refuses_the_commit_of_an_entity_and_still_confirms_it() {
    for event in [membership::Event::Full, membership::Event::ReadOnly(true)] {
        let mut solo = holder();
        fail_writes(&mut solo);
        solo.keeps("x", 2, b"2");
        assert_eq!(solo.checkpoint_results, [(1, None)], "an outage delays the commit");

        solo.event(event);
        solo.advance(Duration::from_secs(1));
        let refusal = Some("solo is unavailable: no space".to_owned());
        assert_eq!(solo.checkpoint_results.pop(), Some((2, refusal)));
        assert!(is_confirmed(&mut solo));

        solo.put_error = None;
        solo.advance(Duration::from_secs(10));
        assert_eq!(checkpoints::stored_state(&solo, "x").unwrap(), "1");
        solo.keeps("x", 3, b"3");
        assert_eq!(solo.checkpoint_results.pop(), Some((3, None)));
    }
}

#[test]
fn full_store_does_not_refuse_a_commit_that_may_have_been_applied() {
    let mut solo = holder();
    let reason = "timeout".to_owned();
    solo.put_error = Some(membership::MembershipError::Ambiguous { backend: "solo", reason });
    solo.keeps("x", 2, b"2");
    fail_writes(&mut solo);
    solo.event(membership::Event::Full);
    solo.advance(Duration::from_secs(1));
    assert_eq!(solo.checkpoint_results, [(1, None)]);
}
